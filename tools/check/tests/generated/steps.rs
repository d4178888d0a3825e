//! Which steps each model accepts and rejects.

use super::generate::{Fault, Transactions, transactions};
use quorate_check::history::{Builder, History, Invoke, Order, Outcome, Return, Stamp, Value};
use quorate_check::limits::Budget;
use quorate_check::model::{Access, Calls, Kind};
use quorate_check::txn;

/// Process, function, input, output.
type Step<'a> = (u32, &'a str, Value, Value);

fn history(steps: &[Step<'_>]) -> History {
    let mut builder = Builder::new(Order::RealTime);
    for (process, f, input, output) in steps {
        let process = process.to_string();
        let session = None;
        let node = None;
        let key = Value::Nil;
        let at = Stamp::Next;
        let line = 0;
        let time = None;
        let f = (*f).into();
        let input = input.clone();
        let call = Invoke { process: &process, session, node, f, key, input, at, line, time };
        builder.call(call).expect("it is idle");
        let ret = Return { outcome: Outcome::Ok, output: output.clone(), at, line, time };
        builder.ret(&process, ret).expect("it has called");
    }
    builder.finish().expect("nothing overlaps")
}

/// The number of the first step that the model rejects, starting at 1; 0 if it accepts all.
fn refused(Calls { model, items }: &Calls) -> usize {
    let mut objects = model.objects();
    items.iter().position(|item| !objects.apply(0, item.call, true)).map_or(0, |at| at + 1)
}

fn parse(kind: Kind, steps: &[Step<'_>]) -> Calls {
    kind.parse(&history(steps)).expect("the model has all operations")
}

fn check(kind: Kind, steps: &[Step<'_>], expect: usize) {
    assert_eq!(refused(&parse(kind, steps)), expect, "{kind}: {steps:?}");
}

const NIL: Value = Value::Nil;
const YES: Value = Value::Bool(true);
const NO: Value = Value::Bool(false);

fn n(number: i64) -> Value {
    Value::Int(number)
}

fn t(text: &str) -> Value {
    Value::text(text)
}

fn l<const N: usize>(values: [Value; N]) -> Value {
    Value::list(values)
}

#[test]
fn registers() {
    let write = |value| (0, "write", value, NIL);
    let read = |value| (0, "read", NIL, value);
    let cas = |old, new, done| (0, "cas", l([old, new]), done);
    check(
        Kind::Register,
        &[read(NIL), write(n(1)), read(n(1)), write(NIL), read(NIL), read(n(1))],
        6,
    );
    check(
        Kind::Register,
        &[cas(NIL, n(1), YES), cas(NIL, n(2), NO), read(n(1)), cas(n(1), n(2), NO)],
        4,
    );
    check(
        Kind::Register,
        &[write(n(1)), cas(n(1), n(2), NIL), read(n(2)), cas(n(1), n(3), NIL)],
        4,
    );
}

#[test]
fn accesses_of_calls() {
    fn accesses(kind: Kind, step: Step<'_>, seen: bool) -> Option<Vec<Access>> {
        let mut out = Vec::new();
        parse(kind, &[step]).model.accesses(0, seen, &mut out).then_some(out)
    }
    let register = |step, seen| accesses(Kind::Register, step, seen);
    let object = 0;
    let one = Value::Int(1);
    let write = Access::Write { object, value: 0 };
    assert_eq!(register((0, "write", one.clone(), NIL), false), Some(vec![write.clone()]));
    assert_eq!(register((0, "read", NIL, one.clone()), false), Some(vec![]));
    assert_eq!(
        register((0, "read", NIL, NIL), true),
        Some(vec![Access::Read { object, value: None }])
    );
    let read = Access::Read { object, value: None };
    assert_eq!(register((0, "cas", l([NIL, one.clone()]), YES), true), Some(vec![read, write]));
    // With an unknown outcome it may not write. If it failed, it only says which value the register did not have. Nil
    // is also the initial value.
    assert_eq!(register((0, "cas", l([NIL, one.clone()]), YES), false), None);
    assert_eq!(register((0, "cas", l([NIL, one]), NO), true), None);
    assert_eq!(register((0, "write", NIL, NIL), true), None);
    assert_eq!(accesses(Kind::Kv, (0, "append", t("a"), NIL), true), None);
}

#[test]
fn equal_texts_are_equal_states_however_they_were_written() {
    let put = |value| (0, "put", value, NIL);
    let append = |value| (0, "append", value, NIL);
    let get = |value| (0, "get", NIL, value);
    check(
        Kind::Kv,
        &[get(NIL), get(t("")), put(t("ab")), append(t("c")), get(t("abc")), get(t("acb"))],
        6,
    );
    check(
        Kind::Kv,
        &[append(n(1)), append(t("2")), get(n(12)), (0, "delete", NIL, NIL), get(t("1"))],
        5,
    );
    let steps = [put(t("ab")), append(t("c")), put(t("a")), append(t("bc")), append(t("cb"))];
    let kv = parse(Kind::Kv, &steps).model;
    let budget = Budget::unlimited();
    let mut states = kv.states(&budget).unwrap();
    let mut after = |calls: [u32; 2]| {
        calls.into_iter().fold(0, |state, call| states.step(state, call, true).unwrap().unwrap())
    };
    assert_eq!(after([0, 1]), after([2, 3]));
    assert_ne!(after([0, 1]), after([2, 4]));
}

#[test]
fn counters_and_sets() {
    let add = (0, "add", n(5), n(5));
    let inc = (0, "inc", NIL, n(6));
    check(
        Kind::Counter,
        &[add.clone(), inc, (0, "read", NIL, n(6)), (0, "fetch-and-add", n(2), n(6))],
        0,
    );
    check(Kind::Counter, &[add, (0, "add-and-get", n(2), n(8))], 2);
    let read = |values: &[i64]| (0, "read", NIL, Value::list(values.iter().copied().map(n)));
    check(
        Kind::Set,
        &[(0, "add", n(1), YES), (0, "add", n(1), NO), (0, "add", n(2), n(2)), read(&[2, 1])],
        0,
    );
    check(Kind::Set, &[(0, "add", n(1), NIL), read(&[1]), read(&[1, 1])], 3);
    check(
        Kind::Set,
        &[(0, "remove", n(1), NO), (0, "contains", n(1), NO), (0, "remove", n(1), YES)],
        3,
    );
}

#[test]
fn queues() {
    let step = |f, input, output| (0, f, input, output);
    let put = |value| step("enqueue", n(value), NIL);
    let take = |value| step("dequeue", NIL, value);
    check(
        Kind::Queue,
        &[put(1), put(2), take(n(1)), put(3), take(n(2)), take(n(3)), take(NIL), take(n(1))],
        8,
    );
}

#[test]
fn locks() {
    let step = |process, f, output| (process, f, NIL, output);
    let fence = |token| Value::map([(Value::Keyword("fence".into()), n(token))]);
    let taken = [step(0, "acquire", fence(4)), step(0, "release", NIL), step(1, "acquire", n(5))];
    check(Kind::FencedLock, &taken, 0);
    check(
        Kind::FencedLock,
        &[step(0, "acquire", n(4)), step(0, "release", NIL), step(1, "acquire", n(4))],
        3,
    );
    let guarded = |token, output| (0, "guarded", n(token), output);
    check(
        Kind::FencedLock,
        &[guarded(3, YES), guarded(3, YES), guarded(2, NO), guarded(2, YES)],
        4,
    );
}

#[test]
fn leaderboards_break_ties_by_member() {
    let add = |name, score| (0, "add", l([t(name), n(score)]), NIL);
    let rank = |name, rank| (0, "rank", t(name), rank);
    let top = |names| (0, "top", n(2), names);
    let three = || [add("ann", 5), add("bea", 5), add("cy", 9)];
    let then = |last| [&three()[..], &[last]].concat();
    check(Kind::Leaderboard, &then(top(l([t("cy"), t("bea")]))), 0);
    check(Kind::Leaderboard, &then(top(l([t("cy"), t("ann")]))), 4);
    check(Kind::Leaderboard, &then(rank("ann", n(2))), 0);
    check(Kind::Leaderboard, &then(rank("dee", NIL)), 0);
    check(Kind::Leaderboard, &then((0, "incr", l([t("ann"), n(5)]), n(11))), 4);
    check(Kind::Leaderboard, &[add("ann", 1), add("ann", 2), top(l([l([t("ann"), n(2)])]))], 0);
}

#[test]
fn errors_name_unsupported_operations() {
    let wrong = |step| Kind::Register.parse(&history(&[step])).err().unwrap().to_string();
    assert_eq!(
        wrong((0, "dance", NIL, NIL)),
        "a register has no operation \"dance\"; it has read, write, cas and delete"
    );
    assert_eq!(wrong((0, "cas", n(1), NIL)), "cas of a register needs [old new], not 1");
}

#[test]
fn generated_transactions_follow_their_options() {
    for kind in [txn::Kind::ListAppend, txn::Kind::RwRegister] {
        let options =
            Transactions { info_permille: 50, fail_permille: 50, ..Transactions::new(kind, 3) };
        let made = transactions(&options);
        assert_eq!(made, transactions(&options));
        assert_eq!(made.ops.len(), 100);
        let faults = [
            (Fault::LostUpdate, 2),
            (Fault::WriteSkew, 2),
            (Fault::LongFork, 4),
            (Fault::StaleSnapshot, 2),
            (Fault::DirtyRead, 2),
        ];
        for (fault, txns) in faults {
            let made = transactions(&Transactions { fault: Some((fault, 3)), ..options });
            assert_eq!(made.ops.len(), 100 + 3 * txns, "{fault:?}");
        }
    }
}
