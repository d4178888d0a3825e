//! Replaces most of the members at once, with faults at the same time.
//!
//! **Problem:** a membership change takes milliseconds. If members change one by one, a wrong step
//! rarely does harm, and independently drawn faults rarely hit the critical moment. **Idea:** in
//! some seeds with new members, these replace at least half of the initial members almost at once,
//! after the log contains the initial members. Many faults occur right after this moment, or when
//! the leader starts its next change. Partitions often separate old members from new ones.
//! **Invariant:** this module has its own random stream.

use super::choice::{Range, banded, some, within};
use super::membership::{OPERATOR, add_calls, spread};
use super::partitions;
use crate::scenario::{ApiCall, Fault, FaultKind, Operation, Shape, Target};
use quorate_types::Rng;

/// 1 of this many runs with new members has such an exchange.
const EXCHANGES_ONE_OF: u64 = 2;
/// By this time, the first leader has usually written the initial members to the log.
const RECORDED_US: u64 = 600_000;
/// Time between two changes. Each change has its own operator.
const PAUSE_US: Range = (0, 1_000);

/// Of 10 faults, this many occur around the exchange, `AFTER_US` after it starts.
const GATHERED_OF_TEN: u64 = 6;
const AFTER_US: [(u64, Range); 2] = [(3, (0, 100_000)), (1, (100_000, 500_000))];
/// Of 10 of these that affect one node, this many affect a leader that is changing the members.
const IN_STEP_OF_TEN: u64 = 5;
/// Of 10 of these that block links, this many separate old members from new ones.
const PARTED_OF_TEN: u64 = 7;
/// The seed of this module's random stream.
const OWN: u64 = 0x6578_6368_616e_6765;

/// The nodes and the time of an exchange.
pub struct Exchange {
    rng: Rng,
    nodes: u64,
    new_members: u64,
    faulty_us: u64,
    at_us: u64,
}

impl Exchange {
    /// The exchange of a seed, if it has one.
    pub fn of(
        seed: u64,
        request: Option<bool>,
        nodes: u64,
        new_members: u64,
        faulty_us: u64,
    ) -> Option<Exchange> {
        let mut rng = Rng::new(Rng::new(seed ^ OWN).next_u64());
        let drawn = rng.chance(1, EXCHANGES_ONE_OF);
        let earliest_us = RECORDED_US.min(faulty_us / 2);
        let at_us = within(&mut rng, (earliest_us, earliest_us.max(faulty_us / 3 * 2)));
        request.unwrap_or(drawn).then_some(Exchange { rng, nodes, new_members, faulty_us, at_us })
    }

    /// Inserts the calls of the operators, and moves some of the other calls to new members.
    pub fn draw(&mut self, mut operations: Vec<Operation>) -> Vec<Operation> {
        let mut at_us = self.at_us;
        for (operator, call) in (OPERATOR..).zip(self.changes()) {
            add_calls(
                &mut self.rng,
                self.nodes,
                self.faulty_us,
                at_us,
                operator,
                &call,
                &mut operations,
            );
            at_us += within(&mut self.rng, PAUSE_US);
        }
        spread(&mut self.rng, self.nodes, self.new_members, self.at_us, operations)
    }

    /// Adds all new members and removes at least half of the initial ones, either random ones or
    /// the first ones.
    fn changes(&mut self) -> Vec<ApiCall> {
        let rng = &mut self.rng;
        let initial_members: Vec<u64> = (1..=self.nodes).collect();
        let count = within(rng, (self.nodes.div_ceil(2), self.nodes)) as usize;
        let leaving = if rng.chance(1, 2) {
            some(rng, &initial_members, count)
        } else {
            initial_members[..count].to_vec()
        };
        let arriving = (self.nodes + 1..=self.nodes + self.new_members)
            .map(|member| ApiCall::AddMember { member });
        arriving.chain(leaving.into_iter().map(|member| ApiCall::RemoveMember { member })).collect()
    }

    /// Moves many of the faults to the time of the exchange.
    pub fn gather(mut self, mut faults: Vec<Fault>) -> Vec<Fault> {
        for fault in &mut faults {
            if self.rng.chance(GATHERED_OF_TEN, 10) {
                let at_us = self.at_us + banded(&mut self.rng, &AFTER_US);
                fault.at_us = at_us.min(self.faulty_us - 1);
                self.aim(&mut fault.kind);
            }
        }
        faults.sort_by_key(|fault| fault.at_us);
        faults
    }

    fn aim(&mut self, kind: &mut FaultKind) {
        let rng = &mut self.rng;
        if let FaultKind::Partition { shape, links } = kind {
            if rng.chance(PARTED_OF_TEN, 10) {
                // Initial members have the lower ids.
                let hosts: Vec<u64> = (1..=self.nodes + self.new_members).collect();
                *links = partitions::links(rng, Shape::Halves, &hosts);
                if *shape == Shape::OneWay {
                    let old_are_heard = rng.chance(1, 2);
                    links.retain(|(from, to)| (from < to) == old_are_heard);
                } else {
                    *shape = Shape::Halves;
                }
            }
        } else if !kind.moves_clock()
            && let Some(target) = kind.target_mut()
            && rng.chance(IN_STEP_OF_TEN, 10)
        {
            // Faults that move clocks keep their nodes, because each clock has its own limit.
            *target = Target::ChangingLeader;
        }
    }
}
