//! The clock that determines when leases expire, tested with a single state machine.

use quorate_consensus::raft::{Entry, Payload, ProposalId};
use quorate_kv::watch::{HubOptions, WatchHub};
use quorate_kv::{Command, Envelope, Kv};
use quorate_node::{Input, KeysMachine, Machine, MachineEffect, MachineInput, TableSpace};
use quorate_table::MemoryEngine;
use quorate_types::{GroupId, LeaseId, LogIndex, NodeId, Rng, Term, Time};
use std::sync::Arc;

const ME: NodeId = NodeId(1);
const LEASE: LeaseId = LeaseId(7);
const TTL_S: i64 = 2;

struct Rig {
    machine: Machine,
    index: u64,
}

impl Rig {
    fn new(now: Time) -> Rig {
        let space = TableSpace::new(Arc::new(MemoryEngine::new()), "1".to_owned());
        let kv = Kv::open(space.open().expect("memory")).expect("empty tables");
        let hub = WatchHub::new(HubOptions::default(), Rng::new(1));
        let machine = KeysMachine::new(ME, GroupId(1), space, kv, hub, now);
        let mut rig = Rig { machine: Machine::Keys(Box::new(machine)), index: 0 };
        assert_eq!(rig.step(now, MachineInput::Tick), None);
        rig
    }

    /// Returns the proposed command, if there is one.
    fn step(&mut self, now: Time, input: MachineInput) -> Option<Command> {
        let mut effects = Vec::new();
        self.machine.step(now, input, &mut effects).expect("memory");
        effects.into_iter().find_map(|effect| match effect {
            MachineEffect::ToNode(Input::Propose { command, .. }) => Some(command),
            _ => None,
        })
    }

    fn apply(&mut self, now: Time, term: u64, payload: Payload) {
        self.index += 1;
        let entry = Entry { term: Term(term), index: LogIndex(self.index), payload };
        assert_eq!(self.step(now, MachineInput::Apply { entries: vec![entry] }), None);
    }

    fn grant(&mut self, now: Time, term: u64, log_time_ns: u64) {
        let id = ProposalId { origin: NodeId(2), sequence: 1 };
        let command = Command::LeaseGrant { id: LEASE, ttl_s: TTL_S };
        let bytes = Envelope { id, log_time_ns, ..command.into() }.encode();
        self.apply(now, term, Payload::Command(bytes));
    }

    fn lead(&mut self, now: Time, term: u64) {
        assert_eq!(self.step(now, MachineInput::Role { term: Term(term), leads: true }), None);
    }
}

fn at(ms: u64) -> Time {
    Time::from_millis(ms)
}

#[test]
fn a_lease_lasts_its_whole_ttl_after_an_idle_time() {
    let mut rig = Rig::new(at(0));
    // There are no entries for ten minutes. Then this node becomes the leader, and the first lease
    // is granted by an entry without a time.
    rig.lead(at(600_000), 1);
    rig.apply(at(600_001), 1, Payload::NoOp);
    rig.grant(at(600_100), 1, 0);
    assert_eq!(rig.step(at(602_099), MachineInput::Tick), None, "its TTL is {TTL_S} s");
    let due = rig.machine.next_deadline().expect("there is a lease");
    assert!(at(602_100) <= due && due <= at(602_600), "{due}");
    let expected = Command::LeaseExpire { leases: vec![(LEASE, 0)], term: 1 };
    assert_eq!(rig.step(due, MachineInput::Tick), Some(expected));
}

#[test]
fn a_new_leader_continues_from_the_time_in_the_log() {
    let mut rig = Rig::new(at(0));
    rig.grant(at(10), 1, 5_000_000_000);
    // There is no leader for a minute, so the lease could not be renewed.
    rig.lead(at(60_000), 2);
    rig.apply(at(60_001), 2, Payload::NoOp);
    assert_eq!(rig.step(at(62_000), MachineInput::Tick), None);
    assert!(rig.step(at(62_600), MachineInput::Tick).is_some());
}

#[test]
fn a_new_leader_has_no_deadline_before_its_first_entry() {
    let mut rig = Rig::new(at(0));
    rig.grant(at(10), 1, 0);
    rig.lead(at(60_000), 2);
    assert_eq!(
        rig.machine.next_deadline(),
        None,
        "there is nothing to do before its first entry is applied"
    );
}
