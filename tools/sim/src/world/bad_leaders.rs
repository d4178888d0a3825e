//! Checks that a leader goes if it cannot send its entries, and that slow disks cause no series of
//! elections. Such a run has no other faults.
//!
//! Each node gets a write and a read for every shard with a leader once per second, because a
//! leader notices neither fault while it is idle.
//!
//! If the links of a node drop large packets, only the other nodes get these requests, and large
//! writes. So that node learns nothing from its own entries.

use crate::client::RequestId;
use crate::scenario::{Direction, Fault, FaultKind, Scenario, Settings, Target};
use crate::violation::Invariant;
use crate::world::clients::requests::{FIRST_LINK_PROBE, PROBE_TIMEOUT};
use crate::world::{MS, World};
use quorate_consensus::raft::{Raft, Role};
use quorate_kv::{Command, PutRequest};
use quorate_node::Group;
use quorate_types::{GroupId, NodeId, Term, Time};
use std::collections::BTreeSet;

/// Before this time, a new cluster still moves its leaders.
const BALANCED_MS: u64 = 4_000;
/// The leaders are noted at this interval. No leadership with a fault ends sooner.
const LOOK_MS: u64 = 200;
const PROBE_MS: u64 = 1_000;
/// For how long the leaders are noted.
const LOSS_MS: u64 = 7_000;
const SLOW_MS: u64 = 19_000;
/// After the loss has lasted that long, each request succeeds within this time.
const RESPONSE_MS: u64 = 500;
/// A node whose links drop large packets leads nothing after this time.
const DEPOSED_MS: u64 = 2_000;
/// This does not fit into a packet of such a link.
const LARGE_VALUE_BYTES: usize = 2_000;
/// The backoff outlasts the slowest simulated sync after this many new leaders.
const NEW_LEADERS_MAX: usize = 2;
const SYNC_MAX_US: u64 = 1_100_000;

/// A group, a term, and its leader.
type Leadership = (GroupId, Term, NodeId);

/// When the faults begin, if they all begin together and last for `check_ms`, and the cluster is
/// otherwise as in production.
fn begins_at(scenario: &Scenario, check_ms: u64) -> Option<Time> {
    let at_us = scenario.faults.first()?.at_us;
    let check_us = 1_000 * check_ms;
    let lasts = |fault: &Fault| fault.at_us == at_us && check_us < fault.for_us;

    let Settings { detours, failure_detector, ref network, .. } = scenario.settings;
    let is_calm = detours && failure_detector && network.loss_per_mille == 0;
    let is_checked = is_calm
        && scenario.nodes > 2
        && scenario.hosts() == scenario.nodes
        && scenario.catalog.is_empty()
        && scenario.faults.iter().all(lasts)
        && at_us >= 1_000 * BALANCED_MS
        && at_us + check_us <= 1_000 * scenario.faulty_ms;
    is_checked.then_some(Time(1_000 * at_us))
}

impl World {
    /// Runs the world until the check is over, if this run has one.
    pub(super) fn check_bad_leaders(&mut self) {
        let scenario = &self.env.scenario;
        let is_slow = |fault: &Fault| {
            matches!(fault.kind, FaultKind::SlowDisk { extra_us: ..=SYNC_MAX_US, .. })
        };
        let loses_entries = matches!(
            scenario.faults[..],
            [Fault {
                kind: FaultKind::LoseLarge {
                    target: Target::Leader,
                    direction: Direction::Out | Direction::Both,
                    ..
                },
                ..
            }]
        );

        let checked = if loses_entries {
            begins_at(scenario, LOSS_MS + RESPONSE_MS).map(|at| self.check_leader_goes(at))
        } else if let [Fault { kind: FaultKind::SmallMtu { target, .. }, .. }] = scenario.faults[..]
        {
            begins_at(scenario, LOSS_MS + RESPONSE_MS).map(|at| self.check_small_mtu(at, target))
        } else if scenario.faults.iter().all(is_slow) {
            begins_at(scenario, SLOW_MS).map(|at| self.check_calm(at))
        } else {
            None
        };
        if let Some(Err(description)) = checked {
            self.env.report_violation(Invariant::Leaders, description);
        }
    }

    fn check_leader_goes(&mut self, begins_at: Time) -> Result<(), String> {
        self.run_until(begins_at);
        let Some(bad) = self.leader() else { return Ok(()) };
        let mut next = FIRST_LINK_PROBE;
        let all = self.note_leaders(begins_at, LOSS_MS, &mut next);

        let mut led = BTreeSet::new();
        if let Some((group, ..)) =
            all.iter().find(|(group, _, id)| *id == bad && !led.insert(*group))
        {
            return Err(format!("Node {bad} cannot send entries, but leads shard {group} again."));
        }

        let others = self.hosts.ids().into_iter().filter(|id| *id != bad);
        let sent = others.map(|id| (id, self.probe(id, &[], &mut next))).collect();
        self.check_served(begins_at, bad, sent)
    }

    fn check_small_mtu(&mut self, begins_at: Time, target: Target) -> Result<(), String> {
        self.run_until(begins_at);
        let bad = if let Target::Node(id) = target { Some(NodeId(id)) } else { self.leader() };
        let Some(bad) = bad else { return Ok(()) };
        let good: Vec<Leadership> =
            self.leaders().map(leadership).filter(|(.., id)| *id != bad).collect();

        let mut next = FIRST_LINK_PROBE;
        for elapsed_ms in (0..LOSS_MS / LOOK_MS).map(|looks| looks * LOOK_MS) {
            if elapsed_ms.is_multiple_of(PROBE_MS) {
                let _ = self.probe_others(bad, &mut next);
            }

            let all: Vec<Leadership> = self.leaders().map(leadership).collect();
            if let Some((group, ..)) = all.iter().find(|(.., id)| *id == bad)
                && elapsed_ms >= DEPOSED_MS
            {
                return Err(format!("Node {bad} drops large packets, but leads shard {group}."));
            }
            if let Some((group, _, id)) = good.iter().find(|led| !all.contains(led)) {
                return Err(format!(
                    "Node {bad} drops large packets, and {id} loses shard {group}."
                ));
            }
            self.run_until(Time(begins_at.0 + (elapsed_ms + LOOK_MS) * MS));
        }

        let sent = self.probe_others(bad, &mut next);
        self.check_served(begins_at, bad, sent)
    }

    /// Sends a large write and the usual requests to each node except `bad`.
    fn probe_others(&mut self, bad: NodeId, next: &mut RequestId) -> Vec<(NodeId, Vec<RequestId>)> {
        let others = self.hosts.ids().into_iter().filter(|id| *id != bad);
        let probe = |id| {
            let first = *next;
            let value = vec![b' '; LARGE_VALUE_BYTES].into();
            let put = PutRequest { key: "probe/large".into(), value, ..PutRequest::default() };
            self.kv(id).write(first, Command::Put(put).into(), PROBE_TIMEOUT);
            *next += 1;

            let _ = self.probe(id, &[], next);
            (id, (first..*next).collect())
        };
        others.map(probe).collect()
    }

    /// Checks that the requests succeed that were `sent` after the loss had lasted for a while.
    fn check_served(
        &mut self,
        begins_at: Time,
        bad: NodeId,
        sent: Vec<(NodeId, Vec<RequestId>)>,
    ) -> Result<(), String> {
        self.run_until(Time(begins_at.0 + (LOSS_MS + RESPONSE_MS) * MS));
        for (id, requests) in sent {
            if let Some(kind) = self.requests.open_among(&requests) {
                return Err(format!(
                    "Node {bad} loses large messages, and a {kind} at {id} waits."
                ));
            }
            if let Some(response) = self.requests.failed_among(&requests) {
                return Err(format!("A request at node {id} fails: {response}."));
            }
        }
        Ok(())
    }

    fn check_calm(&mut self, begins_at: Time) -> Result<(), String> {
        self.run_until(begins_at);
        let first: Vec<Leadership> = self.leaders().map(leadership).collect();

        // An entry that one disk has stored quickly makes the others seem slow. So does one that
        // is acknowledged from memory.
        let is_writing = |raft: &Raft| raft.commit().min(raft.durable_index()) < raft.last_index();
        let are_equal = self.hosts.iter().all(|host| host.disk.is_slow())
            && !self.leaders().map(Group::raft).any(is_writing)
            && self.env.checks.catalog().in_memory().next().is_none();
        let allowed = if are_equal { 0 } else { NEW_LEADERS_MAX };

        let all = self.note_leaders(begins_at, SLOW_MS, &mut { FIRST_LINK_PROBE });
        for (group, term, _) in first {
            let count = all.iter().filter(|(of, later, _)| *of == group && *later > term).count();
            if count > allowed {
                return Err(format!("On slow disks, shard {group} gets {count} new leaders."));
            }
        }
        Ok(())
    }

    /// Runs the world for `ms` with requests at all nodes, and returns all leaderships meanwhile.
    fn note_leaders(&mut self, from: Time, ms: u64, next: &mut RequestId) -> BTreeSet<Leadership> {
        let mut all = BTreeSet::new();
        for elapsed_ms in (0..ms / LOOK_MS).map(|looks| looks * LOOK_MS) {
            if elapsed_ms.is_multiple_of(PROBE_MS) {
                for id in self.hosts.ids() {
                    let _ = self.probe(id, &[], next);
                }
            }
            all.extend(self.leaders().map(leadership));
            self.run_until(Time(from.0 + (elapsed_ms + LOOK_MS) * MS));
        }
        all
    }

    fn leaders(&self) -> impl Iterator<Item = &Group> {
        let running = self.hosts.iter().filter_map(|host| self.hosts.running(host.id));
        let groups = running.flat_map(|running| running.workers.groups());
        groups.filter(|group| group.raft().role() == Role::Leader)
    }
}

fn leadership(group: &Group) -> Leadership {
    (group.id(), group.raft().term(), group.raft().id())
}
