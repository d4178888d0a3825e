//! A dataset that undoes effects is indistinguishable from one that never had them.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic")]

use quorate_redis_data::{Command, Dataset, Evaluated, Outcome, Savepoint, Transaction, UnixMs};
use quorate_redis_oracle::{Step, sequence};
use quorate_table::{Batch, MemoryTables, Tables};
use quorate_testkit::{assert_coverage, seeds};
use quorate_types::Rng;

/// Evaluates one step. Invalid commands are skipped.
fn evaluate(dataset: &mut Dataset, step: &Step, now: UnixMs, seed: u64) -> Option<Evaluated> {
    match step {
        Step::One(args) => {
            Some(dataset.evaluate(now, seed, &Command::parse(args.clone(), 0).ok()?))
        }
        Step::Together(all) => {
            let commands =
                all.iter().filter_map(|args| Command::parse(args.clone(), 0).ok()).collect();
            Some(dataset.evaluate_transaction(
                now,
                seed,
                &Transaction { watched: Vec::new(), commands },
            ))
        }
    }
}

/// A dataset that rolls back, and copies of it from its savepoints. They must not differ.
struct Pair {
    dataset: Dataset,
    savepoints: Vec<(Savepoint, Dataset)>,
}

impl Pair {
    fn new() -> Pair {
        let mut dataset = Dataset::new(2);
        dataset.record();
        Pair { dataset, savepoints: Vec::new() }
    }

    /// Randomly sets a savepoint, forgets one, or rolls back. After a rollback, returns the copy
    /// that the dataset must equal.
    fn turn(&mut self, rng: &mut Rng) -> Option<Dataset> {
        match rng.below(12) {
            0..=3 => self.savepoints.push((self.dataset.savepoint(), self.dataset.clone())),
            4 if !self.savepoints.is_empty() => {
                let upto = rng.below(self.savepoints.len() as u64) as usize;
                self.dataset.forget(self.savepoints[upto].0);
                self.savepoints.drain(..upto);
            }
            5 if !self.savepoints.is_empty() => {
                let to = rng.below(self.savepoints.len() as u64) as usize;
                let (savepoint, copy) = self.savepoints.drain(to..).next().unwrap();
                self.dataset.retract(savepoint);
                self.dataset.check_invariants();
                assert_eq!(self.dataset.state_hash(), copy.state_hash());
                return Some(copy);
            }
            _ => {}
        }
        None
    }
}

#[test]
fn a_rollback_leaves_no_trace() {
    let mut returns = 0;
    for seed in seeds(120) {
        let mut pair = Pair::new();
        let mut rng = Rng::new(seed);
        let mut copy: Option<Dataset> = None;
        let mut now = UnixMs(4_000_000_000_000 - 1_000_000);
        for step in sequence(seed).into_iter().chain(sequence(seed + 1_000_000)) {
            now.0 += rng.below(100_000) as i64;
            let chance = rng.next_u64();
            let actual = evaluate(&mut pair.dataset, &step, now, chance);
            // After a rollback, both continue, and must give the same replies for the same seed.
            if let Some(copy) = &mut copy {
                assert_eq!(actual, evaluate(copy, &step, now, chance), "seed {seed}: {step:?}");
            }
            if let Some(other) = pair.turn(&mut rng) {
                copy = Some(other);
                returns += 1;
            }
        }
    }
    assert_coverage!(returns > 100, "{returns}");
}

#[test]
fn large_collections_come_back() {
    let mut returns = 0;
    for seed in seeds(25) {
        let mut pair = Pair::new();
        let mut rng = Rng::new(seed);
        let mut copy: Option<Dataset> = None;
        for moment in 0..300 {
            let command = crate::large::command(&mut rng);
            let chance = rng.next_u64();
            let now = UnixMs(moment);
            let actual = pair.dataset.evaluate(now, chance, &command);
            if let Some(copy) = &mut copy {
                assert_eq!(
                    actual,
                    copy.evaluate(now, chance, &command),
                    "seed {seed}: {command:?}"
                );
                assert_eq!(
                    pair.dataset.state_hash(),
                    copy.state_hash(),
                    "seed {seed}: {command:?}"
                );
            }
            if let Some(other) = pair.turn(&mut rng) {
                copy = Some(other);
                returns += 1;
            }
        }
    }
    assert_coverage!(returns > 100, "{returns}");
}

#[test]
#[should_panic(expected = "not taken back")]
fn what_is_forgotten_stays() {
    let mut dataset = Dataset::new(1);
    dataset.record();
    let start = dataset.savepoint();
    dataset.evaluate(
        UnixMs(0),
        0,
        &Command::parse(vec!["SET".into(), "a".into(), "b".into()], 0).unwrap(),
    );
    let end = dataset.savepoint();
    dataset.forget(end);
    dataset.retract(start);
}

/// Commands on large values, or on small ones of all types.
fn commands(seed: u64, rng: &mut Rng) -> Vec<Command> {
    if seed.is_multiple_of(4) {
        return (0..200).map(|_| crate::large::command(rng)).collect();
    }
    let args = |step| match step {
        Step::One(args) => vec![args],
        Step::Together(commands) => commands,
    };
    sequence(seed)
        .into_iter()
        .flat_map(args)
        .filter_map(|args| Command::parse(args, 0).ok())
        .collect()
}

#[test]
fn the_next_rows_correct_those_of_undone_effects() {
    let mut corrections = 0;
    for seed in seeds(160) {
        let mut rng = Rng::new(seed);
        let mut dataset = Pair::new().dataset;
        let mut tables = MemoryTables::new();
        for round in commands(seed, &mut rng).chunks(4) {
            let mut savepoints = Vec::new();
            let mut batch = Batch::new();
            let staged_after = rng.below(4) as usize;
            for (at, command) in round.iter().enumerate() {
                savepoints.push(dataset.savepoint());
                dataset.evaluate(UnixMs(1), rng.next_u64(), command);
                if at == staged_after && dataset.can_stage_beyond(savepoints[0]) {
                    dataset.stage(&mut batch, u64::MAX);
                }
            }
            let undone_from = rng.below(6) as usize;
            if let Some(savepoint) = savepoints.get(undone_from) {
                dataset.retract(*savepoint);
                corrections += usize::from(!batch.is_empty() && undone_from <= staged_after);
            }
            dataset.forget(dataset.savepoint());
            dataset.stage(&mut batch, u64::MAX);
            tables.commit(batch).unwrap();
            let loaded = Dataset::load(&tables, 2).unwrap();
            loaded.check_invariants();
            assert_eq!(loaded.state_hash(), dataset.state_hash(), "seed {seed}: {round:?}");
        }
    }
    assert_coverage!(corrections > 200, "{corrections}");
}

#[test]
fn an_allowance_changes_no_result_without_saying_so() {
    let mut exceeded = 0;
    for seed in seeds(40) {
        let mut rng = Rng::new(seed);
        let mut dataset = Pair::new().dataset;
        for command in commands(seed, &mut rng) {
            let before = dataset.savepoint();
            dataset.set_allowance(Some(1 << rng.below(12)));
            let limited = dataset.evaluate(UnixMs(1), seed, &command);
            let is_exceeded = dataset.is_over_allowance();
            dataset.set_allowance(None);
            dataset.retract(before);
            let unlimited = dataset.evaluate(UnixMs(1), seed, &command);
            assert!(is_exceeded || limited == unlimited, "seed {seed}: {command:?}");
            exceeded += usize::from(is_exceeded);
        }
    }
    assert_coverage!(exceeded > 200, "{exceeded}");
}

#[test]
fn long_work_stops_before_it_exceeds_an_allowance() {
    let parse = |line: &str| {
        Command::parse(line.split('|').map(|arg| arg.to_owned().into()).collect(), 0).unwrap()
    };
    let mut dataset = Pair::new().dataset;
    for number in 1..2_000 {
        for line in ["RPUSH|l|N", "ZADD|z|N|N", "HSET|h|N|N", "XADD|x|N|f|N"] {
            dataset.evaluate(UnixMs(1), 1, &parse(&line.replace('N', &number.to_string())));
        }
    }
    for line in [
        "LTRIM|l|0|0",
        "ZREMRANGEBYSCORE|z|2|inf",
        "XTRIM|x|MAXLEN|1",
        "HSCAN|h|0|MATCH|no|COUNT|10000",
        "EVAL|local s = 'x' for i = 1, 20 do s = s .. s end|0",
        "EVAL|return pcall(string.rep, 'x', 1e6)|0",
        "EVAL|return coroutine.resume(coroutine.create(function() return ('x'):rep(1e6) end))|0",
        "EVAL|local s = ('x'):rep(5e4) return pcall(cjson.encode, {s, s, s, s, s, s})|0",
        "EVAL|local s = ('x'):rep(5e4) return pcall(cmsgpack.pack, {s, s, s, s, s, s})|0",
        "EVAL|local s = ('x'):rep(5e4) return xpcall(function() return s..s..s..s..s..s end, tostring)|0",
    ] {
        let before = dataset.savepoint();
        dataset.set_allowance(Some(10_000));
        let limited = dataset.evaluate(UnixMs(1), 1, &parse(line));
        assert!(dataset.is_over_allowance(), "{line}: {:?}", limited.outcome);
        assert!(line.starts_with("EVAL") || limited.effects.is_empty(), "{line}");
        dataset.retract(before);
        dataset.set_allowance(None);
        let outcome = dataset.evaluate(UnixMs(1), 1, &parse(line)).outcome;
        assert!(matches!(outcome, Outcome::Reply(reply) if !reply.is_error()), "{line}");
    }
}

#[test]
fn a_function_is_not_tried_with_an_allowance() {
    let parse = |args: [&'static str; 3]| Command::parse(args.map(Into::into).into(), 0).unwrap();
    let library =
        "#!lua name=l\nlocal n = 0 redis.register_function('f', function() n = n + 1 return n end)";
    let call = parse(["FCALL", "f", "0"]);
    let mut dataset = Pair::new().dataset;
    dataset.evaluate(UnixMs(1), 1, &parse(["FUNCTION", "LOAD", library]));
    for calls in 1..3 {
        dataset.set_allowance(Some(1_000_000));
        dataset.evaluate(UnixMs(1), 1, &call);
        assert!(dataset.is_over_allowance());
        dataset.set_allowance(None);
        assert_eq!(
            dataset.evaluate(UnixMs(1), 1, &call).outcome,
            Outcome::Reply(quorate_resp::Reply::Integer(calls))
        );
    }
}
