//! Transactions under faults.

use super::{Blocking, DATABASES, Event, TIMEOUT, World, blocking, id};
use crate::bugs;
use crate::coordinator::Outcome;
use crate::record::{Branch, RECORDS};
use quorate_testkit::seeds;
use quorate_types::bug::missed;
use std::time::Duration;

const SEEDS: u64 = 200;
const TRANSACTIONS: usize = 12;

impl World {
    fn check(&self) {
        assert!(
            self.has_ended(),
            "not everything has ended: {:?}",
            self.record_store.entries(RECORDS, "", 9)
        );
        for transaction in 0..TRANSACTIONS {
            let has_committed = |number: usize| {
                self.databases[number].committed.contains(&Branch { id: id(transaction), number })
            };
            let committed = (0..DATABASES).filter(|number| has_committed(*number)).count();
            let expect: &[usize] = match self.outcomes.get(&transaction) {
                Some(Outcome::Committed) => &[DATABASES],
                Some(Outcome::Aborted) => &[0],
                Some(Outcome::Unknown) | None => &[0, DATABASES],
            };
            assert!(
                expect.contains(&committed),
                "transaction {transaction}: {committed} databases committed"
            );
        }
    }
}

fn simulate(seed: u64) {
    let mut world = World::new(seed);
    for transaction in 0..TRANSACTIONS {
        let start = world.rng.below(30_000);
        world.after(start, Event::Start(transaction));
    }
    world.run();
    world.check();
}

#[test]
fn every_transaction_commits_everywhere_or_nowhere() {
    seeds(SEEDS).for_each(simulate);
}

#[test]
fn every_injected_bug_is_found() {
    assert_eq!(missed(bugs::ALL, SEEDS, simulate), []);
}

#[test]
fn a_textbook_coordinator_blocks_until_it_returns() {
    for Blocking { moment, textbook, replicated } in blocking() {
        assert!(textbook > Duration::from_secs(59), "{moment}: {textbook:?}");
        assert!(replicated < TIMEOUT + Duration::from_secs(3), "{moment}: {replicated:?}");
    }
}
