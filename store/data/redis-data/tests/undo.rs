//! A dataset that undoes effects is indistinguishable from one that never had them.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic")]

use quorate_redis_data::{Command, Dataset, Evaluated, Savepoint, Transaction, UnixMs};
use quorate_redis_oracle::{Step, sequence};
use quorate_types::Rng;

/// Evaluates one step. Invalid commands are skipped.
fn evaluate(dataset: &mut Dataset, step: &Step, now: UnixMs, seed: u64) -> Option<Evaluated> {
    match step {
        Step::One(args) => Some(dataset.evaluate(now, seed, &Command::parse(args.clone(), 0).ok()?)),
        Step::Together(all) => {
            let commands = all.iter().filter_map(|args| Command::parse(args.clone(), 0).ok()).collect();
            Some(dataset.evaluate_transaction(now, seed, &Transaction { watched: Vec::new(), commands }))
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

    /// Randomly sets a savepoint, forgets one, or rolls back. After a rollback, returns the copy that the dataset must
    /// equal.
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
    for seed in 0..120 {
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
    assert!(returns > 100, "{returns}");
}

#[test]
fn large_collections_come_back() {
    let mut returns = 0;
    for seed in 0..25 {
        let mut pair = Pair::new();
        let mut rng = Rng::new(seed);
        let mut copy: Option<Dataset> = None;
        for moment in 0..300 {
            let command = crate::large::command(&mut rng);
            let chance = rng.next_u64();
            let now = UnixMs(moment);
            let actual = pair.dataset.evaluate(now, chance, &command);
            if let Some(copy) = &mut copy {
                assert_eq!(actual, copy.evaluate(now, chance, &command), "seed {seed}: {command:?}");
                assert_eq!(pair.dataset.state_hash(), copy.state_hash(), "seed {seed}: {command:?}");
            }
            if let Some(other) = pair.turn(&mut rng) {
                copy = Some(other);
                returns += 1;
            }
        }
    }
    assert!(returns > 100, "{returns}");
}

#[test]
#[should_panic(expected = "not taken back")]
fn what_is_forgotten_stays() {
    let mut dataset = Dataset::new(1);
    dataset.record();
    let start = dataset.savepoint();
    dataset.evaluate(UnixMs(0), 0, &Command::parse(vec!["SET".into(), "a".into(), "b".into()], 0).unwrap());
    let end = dataset.savepoint();
    dataset.forget(end);
    dataset.retract(start);
}
