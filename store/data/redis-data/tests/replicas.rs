//! A replica that applies the effects has the same state as the one that evaluated the commands,
//! for any time and seed.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic")]

use bytes::Bytes;
use quorate_redis_data::{
    Change, Command, Dataset, Effect, Evaluated, Outcome, Transaction, UnixMs, decode_effects,
    encode_effects,
};
use quorate_redis_oracle::{Step, sequence};
use quorate_resp::Reply;
use quorate_testkit::{assert_coverage, seeds};
use quorate_types::codec::Reader;
use quorate_types::{Rng, StateHash};

const SEQUENCES: u64 = 150;

/// A leader that evaluates, and a follower that has the log only.
struct Group {
    leader: Dataset,
    follower: Dataset,
    log: Vec<u8>,
}

impl Group {
    fn new() -> Group {
        Group { leader: Dataset::new(2), follower: Dataset::new(2), log: Vec::new() }
    }

    /// The follower gets what the log carries.
    fn replicate(&mut self, effects: &[Effect]) {
        let start = self.log.len();
        encode_effects(effects, &mut self.log);
        let mut reader = Reader::new(Bytes::copy_from_slice(&self.log[start..]));
        for effect in decode_effects(&mut reader).unwrap() {
            assert!(self.follower.apply(&effect).changed, "{effect:?} changes nothing");
        }
    }

    fn step(&mut self, step: &Step, now: UnixMs, seed: u64) {
        let parse = |args: &Vec<Bytes>| Command::parse(args.clone(), 0).ok();
        let Evaluated { outcome, effects } = match step {
            Step::One(args) => match parse(args) {
                Some(command) => self.leader.evaluate(now, seed, &command),
                None => return,
            },
            Step::Together(commands) => {
                let commands = commands.iter().filter_map(parse).collect();
                self.leader.evaluate_transaction(
                    now,
                    seed,
                    &Transaction { watched: Vec::new(), commands },
                )
            }
        };
        let has_done =
            !matches!(outcome, Outcome::Reply(Reply::Error(_)) | Outcome::WouldBlock { .. });
        let is_expiry = |effect: &Effect| {
            matches!(effect.change, Change::Expire { .. } | Change::ExpireFields { .. })
        };
        // As in Redis, a script is stored even if it fails.
        let is_allowed =
            |effect: &Effect| is_expiry(effect) || effect.database == self.leader.script_database();
        assert!(
            has_done || effects.iter().all(is_allowed),
            "{step:?} was refused and did {effects:?}"
        );
        self.replicate(&effects);
    }
}

/// Runs a sequence in which time passes quickly. Returns the log and the state hash.
fn run(seed: u64) -> (Vec<u8>, StateHash) {
    let mut group = Group::new();
    let mut rng = Rng::new(seed);
    let mut now = UnixMs(4_000_000_000_000 - 1_000_000);
    for step in sequence(seed) {
        now.0 += rng.below(100_000) as i64;
        group.step(&step, now, rng.next_u64());
        if rng.chance(1, 5) {
            let due = group.leader.due(now, 2);
            due.iter().for_each(|effect| assert!(group.leader.apply(effect).changed));
            group.replicate(&due);
        }
        group.leader.check_invariants();
        assert_eq!(
            group.leader.state_hash(),
            group.follower.state_hash(),
            "seed {seed} at {step:?}"
        );
    }
    group.follower.check_invariants();
    (group.log, group.follower.state_hash())
}

#[test]
fn followers_are_equal() {
    let logged: usize = seeds(SEQUENCES).map(|seed| run(seed).0.len()).sum();
    assert_coverage!(
        logged > 1_000 * SEQUENCES as usize / 10,
        "the sequences change too little: {logged} bytes"
    );
}

#[test]
fn a_seed_decides_all() {
    seeds(50).for_each(|seed| assert_eq!(run(seed), run(seed), "seed {seed}"));
}

/// Effects are idempotent, except those that shift a list or move a value to another key.
#[test]
fn effects_can_be_repeated() {
    let mut repeated = 0;
    for seed in seeds(SEQUENCES) {
        let mut dataset = Dataset::new(2);
        for step in sequence(seed) {
            let Step::One(args) = step else { continue };
            let Ok(command) = Command::parse(args, 0) else { continue };
            for effect in dataset.clone().evaluate(UnixMs(1_000), seed, &command).effects {
                dataset.apply(&effect);
                let shifts = matches!(
                    effect.change,
                    Change::Push { .. }
                        | Change::Pop { .. }
                        | Change::Insert { .. }
                        | Change::RemoveAt { .. }
                        | Change::Keep { .. }
                );
                if !shifts {
                    let once = dataset.state_hash();
                    dataset.apply(&effect);
                    assert_eq!(dataset.state_hash(), once, "{effect:?}");
                    repeated += 1;
                }
            }
        }
    }
    assert_coverage!(repeated > 500, "{repeated}");
}
