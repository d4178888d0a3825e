//! Tests the workloads with examples and simple reference implementations.

use super::generate::Rng;
use quorate_check::history::{
    Builder, History, Invoke, OpId, Order, Outcome, Return, Stamp, Value,
};
use quorate_check::level::Level;
use quorate_check::limits::Budget;
use quorate_check::verdict::{Report, Verdict, VerdictKind};
use quorate_check::workload::{self, Bank, SetFull, Workload};
use quorate_testkit::seeds;

/// A client's operation with its call and return times.
struct Operation<'a>(&'a str, &'a str, Value, Value, Outcome, i64, i64);

use Outcome::{Fail, Info, Ok as Done};

fn history(ops: &[Operation<'_>]) -> History {
    let mut builder = Builder::new(Order::RealTime);
    for (at, Operation(process, f, input, output, outcome, from, until)) in ops.iter().enumerate() {
        let line = at as u32 + 1;
        let call = Invoke {
            process,
            session: None,
            node: None,
            f: (*f).into(),
            key: Value::Nil,
            input: input.clone(),
            at: Stamp::At(*from),
            line,
            time: None,
        };
        builder.call(call).expect("each process has one call at a time");
        let outcome = *outcome;
        let output = output.clone();
        let at = Stamp::At(*until);
        let ret = Return { outcome, output, at, line, time: None };
        builder.ret(process, ret).expect("it has called");
    }
    builder.finish().expect("no two overlap")
}

/// Consecutive operations, each by another client.
fn in_turn(ops: &[(&str, Value, Value, Outcome)]) -> History {
    let processes: Vec<String> = (0..ops.len()).map(|at| at.to_string()).collect();
    let operations = ops.iter().zip(&processes).enumerate().map(
        |(at, ((f, input, output, outcome), process))| {
            let at = at as i64 * 10;
            Operation(process, f, input.clone(), output.clone(), *outcome, at, at + 5)
        },
    );
    history(&operations.collect::<Vec<_>>())
}

fn judge(kind: Workload, history: &History) -> Report {
    workload::check(kind, history, &Budget::unlimited()).expect("the workload has all operations")
}

fn verdict_kind(report: &Report) -> VerdictKind {
    report.levels[0].1.kind()
}

fn anomalies(report: &Report) -> Vec<&'static str> {
    report.findings.iter().map(|finding| finding.violation.anomaly).collect()
}

/// Checks the verdict and the anomalies, and that each violation's operations violate the invariant by themselves.
fn check(kind: Workload, history: &History, expect: VerdictKind, names: &[&str]) {
    let report = judge(kind, history);
    assert_eq!((verdict_kind(&report), &*anomalies(&report)), (expect, names), "{report:?}");
    confirm(kind, history, &report);
}

fn confirm(kind: Workload, history: &History, report: &Report) {
    for finding in &report.findings {
        let alone = judge(kind, &history.restrict(&finding.violation.ops));
        assert_eq!(verdict_kind(&alone), VerdictKind::Violated, "{kind}: {finding:?}");
    }
    assert_eq!(
        report.findings.is_empty(),
        !matches!(report.levels[0], (Level::Invariant, Verdict::Violated(_)))
    );
}

fn int(number: i64) -> Value {
    Value::Int(number)
}

fn ints(numbers: &[i64]) -> Value {
    Value::list(numbers.iter().copied().map(int))
}

const NIL: Value = Value::Nil;

#[test]
fn a_counter_stays_within_its_bounds() {
    let add = |delta, outcome| ("add", int(delta), NIL, outcome);
    let read = |value| ("read", NIL, int(value), Done);
    let check = |ops: &[_], expect, names: &[&str]| {
        check(Workload::CounterBounds, &in_turn(ops), expect, names);
    };
    check(&[add(2, Done), add(3, Info), read(2), read(5)], VerdictKind::Holds, &[]);
    check(&[add(2, Done), add(3, Done), read(4)], VerdictKind::Violated, &["read too low"]);
    check(&[add(2, Done), add(3, Fail), read(5)], VerdictKind::Violated, &["read too high"]);
    check(
        &[add(-2, Done), add(5, Info), add(-1, Info), read(4), read(-3)],
        VerdictKind::Violated,
        &["read too high"],
    );
    check(
        &[add(-2, Done), add(5, Info), add(-1, Info), read(3), read(-3)],
        VerdictKind::Holds,
        &[],
    );
    check(&[read(1), add(1, Done)], VerdictKind::Violated, &["read too high"]);
    check(&[add(1, Done)], VerdictKind::Unknown, &[]);
}

#[test]
fn a_bank_keeps_its_total() {
    let balances =
        |pairs: &[(i64, Value)]| Value::map(pairs.iter().map(|(k, v)| (int(*k), v.clone())));
    let read = |pairs: &[(i64, Value)]| ("read", NIL, balances(pairs), Done);
    let good = || read(&[(0, int(4)), (1, int(6))]);
    let check =
        |ops: &[_], expect, names: &[&str]| check(Workload::Bank, &in_turn(ops), expect, names);
    check(
        &[good(), ("transfer", NIL, NIL, Info), read(&[(0, int(1)), (1, int(9))])],
        VerdictKind::Holds,
        &[],
    );
    check(
        &[read(&[(0, int(1)), (1, int(10))]), good(), good()],
        VerdictKind::Violated,
        &["wrong total"],
    );
    check(
        &[good(), read(&[(0, int(-1)), (1, int(11))])],
        VerdictKind::Violated,
        &["negative balance"],
    );
    check(&[good(), read(&[(0, int(10)), (1, NIL)])], VerdictKind::Violated, &["nil balance"]);
    check(&[("transfer", NIL, NIL, Done)], VerdictKind::Unknown, &[]);

    let history = in_turn(&[good(), read(&[(0, int(-1)), (2, int(11))])]);
    let judge = |bank: &Bank| {
        let report = bank.check(&history, &Budget::unlimited()).expect("reads only");
        anomalies(&report)
    };
    let accounts = Some(vec![int(0), int(1)]);
    assert_eq!(judge(&Bank { accounts, ..Bank::default() }), ["unexpected account"]);
    assert_eq!(judge(&Bank { negative_balances: true, ..Bank::default() }), [""; 0]);
    assert_eq!(
        judge(&Bank { total: Some(9), negative_balances: true, accounts: None }),
        ["wrong total"; 2]
    );
}

#[test]
fn an_element_that_was_added_stays() {
    let add = |value, outcome| ("add", int(value), NIL, outcome);
    let read = |values: &[i64]| ("read", NIL, ints(values), Done);
    let check =
        |ops: &[_], expect, names: &[&str]| check(Workload::SetFull, &in_turn(ops), expect, names);
    check(
        &[read(&[]), add(1, Done), read(&[1]), add(2, Done), read(&[2, 1])],
        VerdictKind::Holds,
        &[],
    );
    check(&[add(1, Done), read(&[])], VerdictKind::Violated, &["lost element"]);
    check(&[add(1, Info), read(&[1]), read(&[])], VerdictKind::Violated, &["lost element"]);
    check(&[add(1, Info), read(&[])], VerdictKind::Unknown, &[]);
    check(&[add(1, Done), read(&[1, 1])], VerdictKind::Violated, &["duplicate element"]);
    check(
        &[add(1, Done), add(2, Fail), read(&[1, 2])],
        VerdictKind::Violated,
        &["unexpected element"],
    );
    check(&[read(&[7])], VerdictKind::Violated, &["unexpected element"]);
    // Temporarily missing elements are stale, which only linearizable sets forbid.
    let stale = in_turn(&[add(1, Done), read(&[]), read(&[1])]);
    let report = judge(Workload::SetFull, &stale);
    assert_eq!(verdict_kind(&report), VerdictKind::Holds);
    assert!(report.statistics.contains(&("stale".to_owned(), "1".to_owned())), "{report:?}");
    let strict =
        SetFull { linearizable: true }.check(&stale, &Budget::unlimited()).expect("adds and reads");
    assert_eq!(anomalies(&strict), ["stale read"]);
    // Either of two concurrent reads may have been first.
    let operations = [
        Operation("0", "add", int(1), NIL, Done, 0, 1),
        Operation("1", "read", NIL, ints(&[1]), Done, 10, 20),
        Operation("2", "read", NIL, ints(&[]), Done, 12, 14),
    ];
    assert_eq!(verdict_kind(&judge(Workload::SetFull, &history(&operations))), VerdictKind::Holds);
}

/// Random operations of a few clients.
fn random(
    rng: &mut Rng,
    ops: usize,
    draw: impl Fn(&mut Rng) -> (&'static str, Value, Value),
) -> History {
    let mut ends = [0i64; 4];
    let names = ["a", "b", "c", "d"];
    let operations = (0..ops).map(|_| {
        let client = rng.index(4);
        let from = ends[client] + 1 + rng.below(6) as i64;
        ends[client] = from + rng.below(12) as i64;
        let (f, input, output) = draw(rng);
        let outcome = [Done, Done, Done, Done, Info, Fail][rng.index(6)];
        Operation(names[client], f, input, output, outcome, from, ends[client])
    });
    history(&operations.collect::<Vec<_>>())
}

#[test]
fn counter_bounds_are_those_of_the_definition() {
    for seed in seeds(200) {
        let mut rng = Rng::new(seed);
        let history = random(&mut rng, 14, |rng| match rng.below(2) {
            0 => ("add", int(rng.below(7) as i64 - 2), NIL),
            _ => ("read", NIL, int(rng.below(12) as i64 - 3)),
        });
        let adds = || history.iter().filter(|(_, op)| &*op.f == "add" && op.outcome != Fail);
        let is_wrong = |id: OpId| {
            let read = history.op(id);
            let mut low = 0;
            let mut high = 0;
            for (add, op) in adds().filter(|(_, op)| op.call < read.ret) {
                let delta = op.input.as_int().unwrap_or_default();
                let is_sure = history.precedes(add, id);
                low += if is_sure { delta } else { delta.min(0) };
                high += if is_sure { delta } else { delta.max(0) };
            }
            !(low..=high).contains(&read.output.as_int().unwrap_or_default())
        };
        let reads = history.iter().filter(|(_, op)| &*op.f == "read" && op.outcome == Done);
        let wrong: Vec<OpId> = reads.map(|(id, _)| id).filter(|id| is_wrong(*id)).collect();
        let report = judge(Workload::CounterBounds, &history);
        let found = report.findings.iter().map(|finding| {
            let is_read = |id: &&OpId| &*history.op(**id).f == "read";
            *finding.violation.ops.iter().find(is_read).expect("a read is wrong")
        });
        assert_eq!(found.collect::<Vec<_>>(), wrong, "seed {seed}");
        confirm(Workload::CounterBounds, &history, &report);
    }
}

#[test]
fn set_full_counts_what_the_definition_says() {
    for seed in seeds(300) {
        let mut rng = Rng::new(seed);
        let history = random(&mut rng, 14, |rng| match rng.below(2) {
            0 => ("add", int(rng.below(5) as i64), NIL),
            _ => (
                "read",
                NIL,
                Value::set((0..5).filter(|_| rng.percent(70)).map(int).collect::<Vec<_>>()),
            ),
        });
        let certain = |f: &'static str| {
            history.ops.iter().filter(move |op| &*op.f == f && op.outcome == Done)
        };
        let has = |op: &quorate_check::history::Op, value: &Value| {
            op.output.elements().is_some_and(|elements| elements.contains(value))
        };
        let mut lost = 0;
        let mut stable = 0;
        let mut stale = 0;
        let mut never = 0;
        for value in (0..5).map(int) {
            let mut attempts =
                history.ops.iter().filter(|op| &*op.f == "add" && op.outcome != Fail);
            if !attempts.any(|op| op.input == value) {
                continue;
            }
            let seen: Vec<_> = certain("read").filter(|op| has(op, &value)).collect();
            let added = certain("add").filter(|op| op.input == value);
            let known = added.chain(seen.iter().copied()).map(|op| op.ret).min();
            let missing: Vec<_> = certain("read")
                .filter(|op| !has(op, &value) && known.is_some_and(|known| known < op.call))
                .collect();
            let is_lost = missing.iter().any(|miss| seen.iter().all(|there| there.ret < miss.call));
            lost += u64::from(is_lost);
            stable += u64::from(!is_lost && !seen.is_empty());
            stale += u64::from(!is_lost && !seen.is_empty() && !missing.is_empty());
            never += u64::from(!is_lost && seen.is_empty());
        }
        let report = judge(Workload::SetFull, &history);
        for (name, expect) in
            [("lost", lost), ("stable", stable), ("stale", stale), ("never read", never)]
        {
            let figure = report
                .statistics
                .iter()
                .find(|(direct_violation, _)| direct_violation == name)
                .map(|(_, figure)| figure.clone());
            assert_eq!(figure, Some(expect.to_string()), "{name}, seed {seed}");
        }
        confirm(Workload::SetFull, &history, &report);
    }
}

#[test]
fn a_limit_makes_the_verdict_unknown() {
    let history = in_turn(&[("add", int(1), NIL, Done), ("read", NIL, ints(&[]), Done)]);
    let report =
        workload::check(Workload::SetFull, &history, &Budget::of_steps(1)).expect("adds and reads");
    assert_eq!(verdict_kind(&report), VerdictKind::Unknown);
    assert!(workload::check(Workload::Bank, &history, &Budget::unlimited()).is_err());
}
