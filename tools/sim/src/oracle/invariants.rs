//! All checks of a Raft group, and the data that they exchange.

use super::broken::Check;
use super::deadlines::Deadlines;
use super::disk::Disks;
use super::election::Elections;
use super::end;
use super::leases::{Done, Leases};
use super::logs::Logs;
use super::machine::Machines;
use super::numbered::{Executed, Numbered, StateVersion};
use super::reads::Reads;
use super::redis_data::RedisData;
use super::requests::Requests;
use super::watches::Watches;
use crate::client::RequestId;
use quorate_consensus::raft::{Entry, LogWrite, Raft, Role};
use quorate_kv::{Kv, View};
use quorate_node::{Group, ShardWorker, WriteResult};
use quorate_types::{GroupId, LogIndex, NodeId, Term, Time};
use std::time::Duration;

/// Whole logs are compared once per this many steps.
const WHOLE_LOGS_EVERY: u64 = 64;

pub(super) struct Invariants {
    pub(super) group: GroupId,
    pub(super) elections: Elections,
    pub(super) logs: Logs,
    pub(super) disks: Disks,
    pub(super) machines: Machines,
    /// `None` if the group has no Redis data.
    pub(super) redis_data: Option<RedisData>,
    pub(super) requests: Requests,
    pub(super) numbered: Numbered,
    pub(super) reads: Reads,
    pub(super) leases: Leases,
    pub(super) watches: Watches,
    pub(super) deadlines: Deadlines,
    /// The last entry that a forced recovery has applied without a majority.
    pub(super) forced: LogIndex,
    clocks_are_true: bool,
    drift_ppm: u64,
    steps: u64,
}

impl Invariants {
    pub(super) fn new(group: GroupId, kv: Kv, clocks_are_true: bool, drift_ppm: u64) -> Self {
        Invariants {
            group,
            elections: Elections::default(),
            logs: Logs::new(kv.applied().0),
            disks: Disks::default(),
            leases: Leases::new(&kv.view(), clocks_are_true, drift_ppm),
            machines: Machines::new(kv),
            redis_data: None,
            requests: Requests::default(),
            numbered: Numbered::default(),
            reads: Reads::default(),
            watches: Watches::default(),
            deadlines: Deadlines::default(),
            forced: LogIndex(0),
            clocks_are_true,
            drift_ppm,
            steps: 0,
        }
    }

    fn of<'a>(&self, node: &'a ShardWorker) -> Option<&'a Group> {
        node.groups().find(|group| group.id() == self.group)
    }

    /// The group's Raft core on a node.
    pub(super) fn raft<'a>(&self, node: &'a ShardWorker) -> Option<&'a Raft> {
        self.of(node).map(Group::raft)
    }

    /// The maximum simulated time until a node's clock has advanced by `duration`. `None` without
    /// reliable clocks.
    pub(super) fn longest(&self, duration: Duration) -> Option<Duration> {
        let slowest_ppm = 1_000_000u64
            .checked_sub(self.drift_ppm)
            .filter(|ppm| *ppm > 0 && self.clocks_are_true)?;
        let ns = duration.as_nanos().saturating_mul(1_000_000).div_ceil(slowest_ppm.into());
        Some(Duration::from_nanos(u64::try_from(ns).ok()?))
    }

    pub(super) fn on_started(
        &mut self,
        node: NodeId,
        state: &ShardWorker,
        stored: LogIndex,
        view: &View,
    ) -> Check {
        self.elections.on_started(node);
        let raft = self.raft(state);
        if let Some(raft) = raft {
            self.disks.on_started(node, raft, stored)?;
            self.logs.on_started(node, raft)?;
        }
        // A node without a configuration does not belong to the cluster yet.
        let is_member = raft.is_none_or(|raft| {
            !raft.configuration().voters().is_empty()
                && !raft.has_lost_state()
                && !raft.loss().is_some_and(|loss| loss.is_certain())
        });
        self.machines.on_started(node, stored, is_member)?;
        self.machines.check_view(format_args!("Node {node} starts"), view)
    }

    pub(super) fn on_crashed(&mut self, node: NodeId) {
        self.logs.on_crashed(node);
        self.machines.on_crashed(node);
        self.requests.on_crashed(node);
        self.reads.on_crashed(node);
        self.watches.on_crashed(node);
        self.deadlines.on_crashed(node);
    }

    pub(super) fn on_persisted(&mut self, node: NodeId, write: &LogWrite) -> Check {
        self.disks.on_persisted(node, write);
        self.logs.on_persisted(node, &write.entries)
    }

    pub(super) fn on_became(
        &mut self,
        now: Time,
        node: NodeId,
        role: Role,
        term: Term,
        state: &ShardWorker,
    ) -> Check {
        if role != Role::Leader {
            return Ok(());
        }
        self.elections.on_leads(now, node, term)?;
        match self.raft(state) {
            Some(raft) => self.logs.on_leads(node, term, raft),
            None => Ok(()),
        }
    }

    pub(super) fn on_stepped(&mut self, now: Time, node: NodeId, state: &ShardWorker) -> Check {
        self.steps += 1;
        if let Some(raft) = self.raft(state) {
            if raft.role() == Role::Leader {
                self.elections.on_leads(now, node, raft.term())?;
            }
            if let Some(truncated_from) = self.logs.on_stepped(node, raft)? {
                self.disks.on_truncated(node, truncated_from);
            }
            self.disks.on_stepped(node, raft);
            if self.steps.is_multiple_of(WHOLE_LOGS_EVERY) {
                self.logs.check_whole(node, raft)?;
            }
        }
        if self.clocks_are_true { self.deadlines.on_stepped(now, node) } else { Ok(()) }
    }

    pub(super) fn on_apply(&mut self, now: Time, node: NodeId, entry: &Entry) -> Check {
        let before = StateVersion::of(self.machines.view());
        let envelope = self.machines.on_apply(now, node, entry)?;
        self.logs.on_apply(node, entry)?;
        if let Some(redis_data) = &mut self.redis_data
            && redis_data.on_apply(now, entry)?
        {
            self.disks.on_relied_on(entry.index, entry.term)?;
        }
        let Some(envelope) = envelope else { return Ok(()) };
        self.requests.on_placed(entry.index, &envelope)?;
        let Some(placed) = self.machines.placed(entry.index) else { return Ok(()) };
        let after = StateVersion::of(self.machines.view());
        let did = self.numbered.on_placed(entry.index, &envelope, before, after, placed)?;
        let Executed::Command(command) = did else { return Ok(()) };
        let done = Done {
            index: entry.index,
            term: entry.term,
            command,
            outcome: placed.outcome.as_ref().ok(),
            requested_at: self.requests.requested_at(envelope.id.sequence),
        };
        self.leases.on_done(now, &done, self.machines.view())
    }

    pub(super) fn on_write_response(
        &mut self,
        node: NodeId,
        request: RequestId,
        response: &WriteResult,
    ) -> Check {
        let is_awaited = self.deadlines.is_open(request);
        self.deadlines.on_ended(request);
        let placed = self.machines.placed(response.index);
        self.requests.on_write_response(node, request, response, placed)?;

        // A forced recovery ends the requests first, so no client gets these responses.
        if !is_awaited && response.index <= self.forced {
            return Ok(());
        }
        self.disks.on_write_response(response.index, response.term)
    }

    pub(super) fn on_end(
        &mut self,
        now: Time,
        healed: Time,
        core: &[(NodeId, &ShardWorker, &View)],
    ) -> Check {
        let standing =
            core.iter().filter_map(|(id, node, view)| Some((*id, self.of(node)?, *view)));
        let core = &standing.collect::<Vec<_>>()[..];
        let nodes: Vec<NodeId> = core.iter().map(|(id, ..)| *id).collect();
        for (id, group, _) in core {
            self.logs.check_whole(*id, group.raft())?;
        }
        self.redis_data.as_ref().map_or(Ok(()), RedisData::check_end)?;
        end::check_known(core, self.requests.known())?;
        let term = end::check_leader(core)?;
        self.deadlines.check_all(now, &nodes)?;
        end::check_replicas(now, core, &self.machines, self.redis_data.is_some())?;
        self.watches.check_all(&nodes, &self.machines)?;
        let led_since = self.elections.led_since(term).unwrap_or(now).max(healed);
        self.leases.check_ended(now, led_since)
    }
}
