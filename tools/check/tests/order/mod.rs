//! Compares the checkers of the order levels with the definitions, on random histories.

#![expect(clippy::unwrap_used, reason = "a test may")]

mod corpus;
mod models;
mod reference;

use models::{Elements, Silent, Totals};
use quorate_check::history::{Builder, History, Invoke, Order, Outcome, Return, Stamp, Value};
use quorate_check::level::Level;
use quorate_check::limits::Budget;
use quorate_check::model::{Calls, Kind, Model, Queue, Register};
use quorate_check::order::{ORDER_LEVELS, decide};
use quorate_check::verdict::{Refutation, Verdict, VerdictKind, Witness};
use quorate_testkit::{assert_coverage, seeds};
use quorate_types::Rng;
use reference::Tiny;
use std::collections::BTreeMap;

/// Session, function, key, input, output, outcome.
type Line = (usize, &'static str, i64, Value, Value, Outcome);

fn history(lines: &[Line]) -> History {
    let mut builder = Builder::new(Order::RealTime);
    for (at, (session, f, key, input, output, outcome)) in lines.iter().enumerate() {
        let process = format!("p{session}");
        let f = (*f).into();
        let key = Value::Int(*key);
        let input = input.clone();
        let line = at as u32 + 1;
        let session = None;
        let node = None;
        let time = None;
        let stamp = Stamp::Next;
        builder
            .call(Invoke { process: &process, session, node, f, key, input, at: stamp, line, time })
            .unwrap();
        let outcome = *outcome;
        let output = output.clone();
        builder.ret(&process, Return { outcome, output, at: stamp, line, time }).unwrap();
    }
    builder.finish().unwrap()
}

/// Session lengths. Operations are generated session by session, so lines are in session order.
const SHAPES: [&[usize]; 7] =
    [&[2, 2], &[3, 1], &[3, 2], &[2, 2, 1], &[4, 1], &[1, 1, 2], &[3, 1, 1]];

fn session_order(shape: &[usize]) -> Vec<u32> {
    let mut so = Vec::new();
    for length in shape {
        let first = so.len();
        so.extend((0..*length).map(|at| ((1_u32 << at) - 1) << first));
    }
    so
}

/// Writes of values 1, 2, … and reads of any of them. Some have an unknown outcome.
fn registers(rng: &mut Rng, shape: &[usize]) -> Vec<Line> {
    let count: usize = shape.iter().sum();
    let keys = rng.between(1, 2);
    let mut lines = Vec::new();
    let mut written = Vec::new();
    for (session, length) in shape.iter().enumerate() {
        for at in 0..*length {
            let is_write = rng.chance(1, 2);
            let key = rng.below(keys) as i64;
            let outcome =
                if at + 1 == *length && rng.chance(1, 8) { Outcome::Info } else { Outcome::Ok };
            if is_write {
                let value = Value::Int(written.len() as i64 + 1);
                written.push((key, value.clone()));
                lines.push((session, "write", key, value, Value::Nil, outcome));
            } else {
                lines.push((session, "read", key, Value::Nil, Value::Nil, outcome));
            }
        }
    }
    for line in &mut lines {
        let of_key: Vec<&Value> =
            written.iter().filter(|(key, _)| *key == line.2).map(|(_, value)| value).collect();
        if line.1 == "read" && line.5 == Outcome::Ok && !of_key.is_empty() && !rng.chance(1, 4) {
            line.4 = of_key[rng.below(of_key.len() as u64) as usize].clone();
        }
    }
    assert_eq!(lines.len(), count);
    lines
}

fn totals(rng: &mut Rng, shape: &[usize]) -> Vec<Line> {
    let mut lines = Vec::new();
    for (session, length) in shape.iter().enumerate() {
        for _ in 0..*length {
            let input = Value::Int(rng.below(3) as i64);
            let output =
                if rng.chance(1, 2) { Value::Int(rng.below(4) as i64) } else { Value::Nil };
            lines.push((session, "add", 0, input, output, Outcome::Ok));
        }
    }
    lines
}

/// Checks all levels, compares them with the definitions, and counts the verdicts.
fn compare<M: Model>(
    model: M,
    lines: &[Line],
    shape: &[usize],
    relations: &[Vec<u32>],
    tally: &mut BTreeMap<(Level, VerdictKind), u32>,
) -> BTreeMap<Level, VerdictKind> {
    let history = history(lines);
    let calls = Calls::parse(model, &history).unwrap();
    let tiny = Tiny::new(&calls, session_order(shape), relations);
    let mut verdict_kinds = BTreeMap::new();
    for level in ORDER_LEVELS {
        let verdict = decide(level, &calls, &history, &Budget::unlimited());
        let expect = if tiny.holds(level) { VerdictKind::Holds } else { VerdictKind::Violated };
        assert_eq!(verdict.kind(), expect, "{level}: {verdict:?}\n{}", shown(&history));
        witness(&calls, level, &verdict, &history);
        core(&calls, &history, level, &verdict);
        *tally.entry((level, expect)).or_default() += 1;
        verdict_kinds.insert(level, expect);
    }
    for (stronger, _) in
        verdict_kinds.iter().filter(|(_, verdict_kind)| **verdict_kind == VerdictKind::Holds)
    {
        for weaker in stronger.implies() {
            assert_eq!(
                verdict_kinds[weaker],
                VerdictKind::Holds,
                "{stronger} implies {weaker}\n{}",
                shown(&history)
            );
        }
    }
    verdict_kinds
}

fn shown(history: &History) -> String {
    history.iter().map(|(id, _)| history.describe(id) + "\n").collect()
}

/// Replays orders and views.
fn witness(calls: &Calls, level: Level, verdict: &Verdict, history: &History) {
    let replay = |order: &[quorate_check::history::OpId], observer: Option<_>| {
        let mut objects = calls.model.objects();
        let mut last = BTreeMap::new();
        for id in order {
            let item = calls.items.iter().find(|item| item.id == *id).unwrap();
            let object = calls.model.object(item.call).unwrap_or(0);
            let seen = item.certain && observer.is_none_or(|observer| observer == item.session);
            let is_legal = objects.apply(object, item.call, seen);
            assert!(is_legal, "{level}: {verdict:?} is not legal\n{}", shown(history));
            let before = last.insert(item.session, item.from);
            assert!(before.is_none_or(|before| before < item.from), "{level}: {verdict:?}");
        }
    };
    match verdict {
        Verdict::Holds(Witness::Orders(orders)) if level == Level::Sequential => {
            orders.iter().for_each(|order| replay(&order.ops, None));
        }
        Verdict::Holds(Witness::Views(views))
            if matches!(level, Level::Pram | Level::CausalMemory) =>
        {
            views.iter().for_each(|view| replay(&view.order, Some(view.session)));
        }
        _ => {}
    }
}

/// Checks that the operations of a violation violate the level by themselves.
fn core(calls: &Calls, history: &History, level: Level, verdict: &Verdict) {
    let Verdict::Violated(violation) = verdict else { return };
    assert!(!violation.reason.is_empty());
    if let Refutation::Cycle(edges) = &violation.refutation {
        for (edge, next) in edges.iter().zip(edges.iter().cycle().skip(1)) {
            assert_eq!(edge.to, next.from, "{violation:?}");
            assert!(violation.ops.contains(&edge.from));
        }
    }
    if violation.anomaly == "read of a value that was never written" {
        return;
    }
    let part = history.restrict(&violation.ops);
    let again = decide(level, &calls.model.parse(&part).unwrap(), &part, &Budget::unlimited());
    assert_eq!(again.kind(), VerdictKind::Violated, "{level}: {violation:?}\n{}", shown(history));
}

fn many<M: Model>(
    model: &M,
    count: u64,
    shapes: &[&[usize]],
    draw: impl Fn(&mut Rng, &[usize]) -> Vec<Line>,
) -> BTreeMap<(Level, VerdictKind), u32> {
    let relations: Vec<_> =
        shapes.iter().map(|shape| reference::partial_orders(&session_order(shape))).collect();
    let mut tally = BTreeMap::new();
    for seed in seeds(count) {
        let mut rng = Rng::new(seed);
        let at = rng.below(shapes.len() as u64) as usize;
        let lines = draw(&mut rng, shapes[at]);
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            compare(model.clone(), &lines, shapes[at], &relations[at], &mut tally);
        }));
        assert!(result.is_ok(), "seed {seed}");
    }
    tally
}

#[test]
fn unique_registers_agree_with_the_definitions() {
    let tally = many(&Register::default(), 2000, &SHAPES, registers);
    for level in ORDER_LEVELS {
        assert_coverage!(tally[&(level, VerdictKind::Holds)] > 50, "{tally:?}");
        // Single reads reveal little about the order of writes; the tests with sets cover this
        // level.
        if level != Level::MonotonicWrites {
            assert_coverage!(tally[&(level, VerdictKind::Violated)] > 20, "{tally:?}");
        }
    }
}

#[test]
fn counters_agree_with_the_definitions() {
    let tally = many(&Totals, 300, &SHAPES[..2], totals);
    for level in ORDER_LEVELS {
        assert_coverage!(tally[&(level, VerdictKind::Holds)] > 20, "{tally:?}");
        assert_coverage!(tally[&(level, VerdictKind::Violated)] > 20, "{tally:?}");
    }
}

fn elements(rng: &mut Rng, shape: &[usize]) -> Vec<Line> {
    let mut lines = Vec::new();
    let mut added = 0;
    for (session, length) in shape.iter().enumerate() {
        for _ in 0..*length {
            let mut f = "read";
            let mut input = Value::Nil;
            if rng.chance(1, 2) {
                f = "add";
                input = Value::Int(added);
                added += 1;
            }
            lines.push((session, f, 0, input, Value::Nil, Outcome::Ok));
        }
    }
    for line in lines.iter_mut().filter(|line| line.1 == "read") {
        line.4 = Value::set((0..added).filter(|_| rng.chance(1, 2)).map(Value::Int));
    }
    lines
}

#[test]
fn sets_agree_with_the_definitions() {
    let tally = many(&Elements, 800, &SHAPES, elements);
    for level in ORDER_LEVELS {
        assert_coverage!(tally[&(level, VerdictKind::Holds)] > 20, "{tally:?}");
        assert_coverage!(tally[&(level, VerdictKind::Violated)] > 20, "{tally:?}");
    }
}

fn verdict_kinds(lines: &[Line]) -> Vec<VerdictKind> {
    let history = history(lines);
    let calls = Kind::Register.parse(&history).unwrap();
    let decide = |level| decide(level, &calls, &history, &Budget::unlimited()).kind();
    ORDER_LEVELS.into_iter().map(decide).collect()
}

#[test]
fn names_and_the_order_of_sessions_do_not_matter() {
    for seed in seeds(1000) {
        let mut rng = Rng::new(seed);
        let shape = SHAPES[rng.below(SHAPES.len() as u64) as usize];
        let lines = registers(&mut rng, shape);
        let expect = verdict_kinds(&lines);
        let mut renamed = lines.clone();
        for line in &mut renamed {
            line.0 = 7 - line.0;
            line.2 += 100;
            for value in [&mut line.3, &mut line.4] {
                *value = value
                    .as_int()
                    .map_or(Value::Nil, |number| Value::text(&format!("v{}", 50 - number)));
            }
        }
        assert_eq!(verdict_kinds(&renamed), expect, "seed {seed}");
        // Interleaving the sessions differently does not change the history for these levels.
        let mut merged = Vec::new();
        let mut left: Vec<Vec<Line>> = (0..8)
            .map(|session| lines.iter().filter(|line| line.0 == session).rev().cloned().collect())
            .collect();
        while left.iter().any(|lines| !lines.is_empty()) {
            let at = rng.below(8) as usize;
            merged.extend(left[at].pop());
        }
        assert_eq!(verdict_kinds(&merged), expect, "seed {seed}");
    }
}

#[test]
fn a_small_budget_gives_no_verdict() {
    let history = history(&registers(&mut Rng::new(1), SHAPES[2]));
    let calls = Kind::Register.parse(&history).unwrap();
    for level in ORDER_LEVELS {
        let verdict = decide(level, &calls, &history, &Budget::of_steps(2));
        assert_eq!(verdict.kind(), VerdictKind::Unknown, "{level}");
    }
}

/// Each session has its own copy, which receives writes late and sometimes out of order.
fn replicas(rng: &mut Rng, count: usize) -> Vec<Line> {
    let sessions = rng.between(2, 4) as usize;
    let keys = rng.between(1, 2);
    let lag = rng.between(2, 8);
    let mut copies = vec![vec![Value::Nil; keys as usize]; sessions];
    let mut waiting: Vec<Vec<(usize, Value)>> = vec![Vec::new(); sessions];
    let mut lines = Vec::new();
    for at in 0..count {
        let session = rng.below(sessions as u64) as usize;
        while !waiting[session].is_empty() && !rng.chance(1, lag) {
            let first = if rng.chance(1, 4) { waiting[session].len() - 1 } else { 0 };
            let (key, value) = waiting[session].remove(first);
            copies[session][key] = value;
        }
        let key = rng.below(keys) as usize;
        if rng.chance(1, 2) {
            let value = Value::Int(at as i64);
            for (other, waiting) in waiting.iter_mut().enumerate() {
                if other == session {
                    copies[session][key] = value.clone();
                } else {
                    waiting.push((key, value.clone()));
                }
            }
            lines.push((session, "write", key as i64, value, Value::Nil, Outcome::Ok));
        } else {
            let value = copies[session][key].clone();
            lines.push((session, "read", key as i64, Value::Nil, value, Outcome::Ok));
        }
    }
    // In some histories, one read returns another value of its key.
    let at = rng.below(lines.len() as u64) as usize;
    if rng.chance(1, 2) && lines[at].1 == "read" {
        let writes = lines.iter().filter(|line| line.1 == "write" && line.2 == lines[at].2);
        let values: Vec<Value> = writes.map(|line| line.3.clone()).collect();
        if !values.is_empty() {
            lines[at].4 = values[rng.below(values.len() as u64) as usize].clone();
        }
    }
    lines
}

#[test]
fn graphs_agree_with_searches_on_longer_histories() {
    let mut tally: BTreeMap<(Level, VerdictKind), u32> = BTreeMap::new();
    for seed in seeds(300) {
        let mut rng = Rng::new(seed);
        let history = history(&replicas(&mut rng, 20));
        let calls = Kind::Register.parse(&history).unwrap();
        let silent = Calls::parse(Silent::default(), &history).unwrap();
        let mut held = Vec::new();
        for level in ORDER_LEVELS {
            let verdict = decide(level, &calls, &history, &Budget::unlimited());
            *tally.entry((level, verdict.kind())).or_default() += 1;
            witness(&calls, level, &verdict, &history);
            core(&calls, &history, level, &verdict);
            if matches!(level, Level::Sequential | Level::Pram) {
                let searched = decide(level, &silent, &history, &Budget::unlimited());
                assert_eq!(
                    searched.kind(),
                    verdict.kind(),
                    "seed {seed}, {level}\n{}",
                    shown(&history)
                );
                witness(&silent, level, &searched, &history);
            }
            held.extend((verdict.kind() == VerdictKind::Holds).then_some(level));
        }
        for weaker in held.iter().flat_map(|stronger| stronger.implies()) {
            assert!(held.contains(weaker), "seed {seed}, {weaker}\n{}", shown(&history));
        }
    }
    for level in [Level::Sequential, Level::CausalMemory, Level::CausalConvergence, Level::Pram] {
        for verdict_kind in [VerdictKind::Holds, VerdictKind::Violated] {
            assert_coverage!(
                tally.get(&(level, verdict_kind)).is_some_and(|count| *count > 20),
                "{tally:?}"
            );
        }
    }
}

/// Like [`registers`], but some writes are compare-and-set operations, whose effect is uncertain
/// for other sessions.
fn compare_and_set(rng: &mut Rng, shape: &[usize]) -> Vec<Line> {
    let mut lines = registers(rng, shape);
    let values: Vec<(i64, Value)> = lines
        .iter()
        .filter(|line| line.1 == "write")
        .map(|line| (line.2, line.3.clone()))
        .collect();
    for line in lines.iter_mut().filter(|line| line.1 == "write") {
        if rng.chance(1, 2) {
            line.1 = "cas";
            let (key, old) = values[rng.below(values.len() as u64) as usize].clone();
            let old = if key == line.2 && rng.chance(2, 3) { old } else { Value::Nil };
            line.3 = Value::list([old, line.3.clone()]);
            line.4 = Value::Bool(!rng.chance(1, 6));
        }
    }
    lines
}

#[test]
fn compare_and_set_agrees_with_the_definitions() {
    let tally = many(&Register::default(), 300, &SHAPES, compare_and_set);
    for level in ORDER_LEVELS {
        assert_coverage!(tally[&(level, VerdictKind::Holds)] > 20, "{tally:?}");
        assert_coverage!(tally[&(level, VerdictKind::Violated)] > 5, "{tally:?}");
    }
}

/// Insertions of new values, and removals that return any of them or nothing.
fn removals(rng: &mut Rng, shape: &[usize]) -> Vec<Line> {
    let mut lines = Vec::new();
    let mut inserted = 0;
    for (session, length) in shape.iter().enumerate() {
        for _ in 0..*length {
            let is_insert = rng.chance(1, 2);
            inserted += i64::from(is_insert);
            let (f, input) =
                if is_insert { ("enqueue", Value::Int(inserted)) } else { ("dequeue", Value::Nil) };
            lines.push((session, f, 0, input, Value::Nil, Outcome::Ok));
        }
    }
    for line in lines.iter_mut().filter(|line| line.1 == "dequeue" && inserted > 0) {
        if rng.chance(1, 2) {
            line.4 = Value::Int(rng.between(1, inserted as u64) as i64);
        }
    }
    lines
}

#[test]
fn queues_agree_with_the_definitions() {
    let tally = many(&Queue::default(), 300, &SHAPES[..2], removals);
    for level in ORDER_LEVELS.iter() {
        assert_coverage!(tally[&(*level, VerdictKind::Holds)] > 20, "{tally:?}");
        assert_coverage!(tally[&(*level, VerdictKind::Violated)] > 20, "{tally:?}");
    }
}
