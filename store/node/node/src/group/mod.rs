//! The replication side of a group: its Raft core, and the requests of this node's clients.
//!
//! [`Group`] has the control flow, and only it steps the core. The flow for Redis data is in
//! `redis`. Each part owns its state, and returns what should happen:
//!
//! | part | what it owns |
//! |---|---|
//! | `requests` | the writes and reads of etcd clients that wait |
//! | `write_queue` | the writes among them for which the machine has no time yet |
//! | `log` | writes to the log, their acknowledgment, and compaction |
//! | `clock` | the times in log entries |
//! | `checkpoint` | the state hashes that replicas compare |
//! | `handover` | the reasons why another member should lead |
//! | `reachability` | the members that are unreachable or lost |
//! | `pause` | whether this replica takes no entries, because it is full |
//! | `non_members` | announcements to the nodes that have no copy |
//! | `split` | the steps of a split |
//! | `quiescence` | the claims that replace the heartbeats of an idle group |
//! | `forwarding` | the requests of Redis clients on their way to the leader |
//! | `machine_link` | the proposals and rounds of the Redis machine |

mod backup_reach;
pub(crate) mod checkpoint;
mod clock;
mod forwarding;
mod handover;
mod invalid_messages;
mod log;
mod machine_link;
mod nearby_reads;
pub(crate) mod non_members;
mod pause;
mod pending;
mod quiescence;
mod reachability;
mod reads;
mod redis;
mod requests;
pub(crate) mod restore;
mod split;
#[cfg(test)]
mod three_voters;
mod unsynced;
mod vote_timer;
mod write_queue;

use crate::coverage_points;
use crate::declaration::{DEFAULT_GROUP, Data, Keyspace, Level};
use crate::forced_recovery::{GroupReport, Order};
use crate::input::{
    ChunkRequest, Effect, Input, InvalidMessage, LogRequest, ReadRequest, SnapshotChunk,
    WriteRequest,
};
use crate::messages::peer::PeerMessage;
use crate::messages::redis_messages::{ToGroup, ToMachine};
use crate::messages::worker::{Claim, ROUND_MAX, ReadRound, Topic};
use crate::room::Rooms;
use crate::status::{Damage, ShardStatus};
use crate::workers::heartbeats::{Heard, Heartbeats};
use checkpoint::Checkpoints;
use clock::Clock;
use forwarding::Forwarding;
use handover::Handover;
use log::LogWriter;
use machine_link::MachineLink;
use non_members::NonMembers;
use pause::Pause;
use quiescence::Quiescence;
use quorate_consensus::raft::{
    self, Body, Config, Configuration, Contradiction, LossKind, Message, Proposal, ProposalId,
    Raft, Rejection, Role, SnapshotMeta, WriteId,
};
use quorate_kv::{Command, Envelope};
use quorate_membership::{
    ClusterMetadata, ClusterVersion, HandoverTurns, InitialVoters, MembershipReconciler,
};
use quorate_types::{GroupId, LogIndex, NO_WAITER, NodeId, RequestFailure, Term, Time, bug, reach};
use reachability::Reachability;
use requests::Requests;
use split::Splits;
use std::sync::Arc;
use std::time::Duration;
use write_queue::Batch;

pub struct Group {
    id: GroupId,
    pub(crate) raft: Raft,
    /// The term of the last entry that the machine has applied.
    applied_term: Term,
    /// Whether the disk or the machine has failed.
    disk_failed: bool,
    requests: Requests,
    log: LogWriter,
    clock: Clock,
    checkpoints: Checkpoints,
    reconciler: MembershipReconciler,
    handover: Handover,
    reachability: Reachability,
    pause: Pause,
    non_members: NonMembers,
    splits: Splits,
    quiescence: Quiescence,
    /// Present if the keyspace has Redis data.
    forwarding: Option<Forwarding>,
    machine: MachineLink,
    /// An empty buffer for the effects of the core, so that a step need not allocate one.
    scratch: Vec<raft::Effect>,
}

impl Group {
    /// Continues from the restored state of `raft`.
    #[must_use]
    pub fn new(id: GroupId, raft: Raft) -> Self {
        Group {
            id,
            applied_term: Term(0),
            disk_failed: false,
            requests: Requests::new(id, raft.id()),
            log: LogWriter::new(id, &raft),
            clock: Clock::default(),
            checkpoints: Checkpoints::default(),
            reconciler: MembershipReconciler::default(),
            handover: Handover::default(),
            reachability: Reachability::default(),
            pause: Pause::default(),
            non_members: NonMembers::new(id),
            splits: Splits::new(id),
            quiescence: Quiescence::new(id),
            forwarding: None,
            machine: MachineLink::default(),
            scratch: Vec::new(),
            raft,
        }
    }

    /// The settings of a group of this keyspace, from those of its node.
    #[must_use]
    pub fn raft_config(of_node: Config, keyspace: &Keyspace) -> Config {
        // Followers serve watches and sequential reads without asking the leader, so these need
        // each commit at once.
        let followers_ask = keyspace.data == Data::Redis && keyspace.level == Level::Linearizable;
        Config {
            batching_delay: if followers_ask { ROUND_MAX } else { Duration::ZERO },
            defers_appends: followers_ask && keyspace.shard_count() == 1,
            read_hedge_delay: Some(ROUND_MAX),
            ..of_node.one_of(keyspace.shard_count().into())
        }
    }

    /// Sets the first declaration. All groups of a node share the `turns`.
    ///
    /// With [`Durability::Memory`](crate::declaration::Durability::Memory), the core must be
    /// informed after a crash that entries [may be
    /// lost](quorate_consensus::raft::Restored::complete_since).
    pub fn set_up(&mut self, keyspace: &Keyspace, turns: HandoverTurns) {
        self.log.set_up(keyspace.durability);
        self.handover.set_up(self.id, keyspace, turns);
    }

    /// The keyspace has another declaration. The group needs the list of members again.
    pub(crate) fn declare(&mut self, now: Time, keyspace: &Keyspace) {
        self.raft.set_batching(&Group::raft_config(self.raft.config().clone(), keyspace));
        self.log.declare(keyspace.durability);
        self.handover.declare(now, self.id, keyspace, &self.raft);
    }

    /// The id of the group, equal on all nodes.
    #[must_use]
    pub fn id(&self) -> GroupId {
        self.id
    }

    /// The state of the group for operators.
    #[must_use]
    pub fn status(&self) -> ShardStatus {
        let members = self.non_members.members(&self.raft);
        let (term, leader) = self.leader();
        ShardStatus {
            group: self.id,
            role: Some(self.raft.role()),
            term,
            leader,
            last_index: self.raft.last_index(),
            commit: self.raft.commit(),
            applied: self.raft.applied(),
            pending_requests: self.requests.len(),
            agreed: self.checkpoints.agreed(),
            caught_up: members
                .learners()
                .iter()
                .copied()
                .filter(|id| self.raft.has_caught_up(*id))
                .collect(),
            resigned: members.all_voters().filter(|id| self.raft.has_resigned(*id)).collect(),
            members,
            followers: self.raft.followers(),
            damage: self.damage(),
            is_paused: self.is_paused(),
            refuses_copy: self.refuses_copy(),
            catching_up: self.raft.catching_up(),
            recovery: Some(self.report()),
        }
    }

    /// When the group needs the next [`Input::Tick`].
    #[must_use]
    pub fn next_deadline(&self) -> Option<Time> {
        let forwarding = self.forwarding.as_ref().and_then(Forwarding::next_deadline);
        let own = [
            self.requests.next_deadline(),
            self.log.next_deadline(),
            forwarding,
            self.reconciler.next_deadline(),
        ];
        let announcement =
            self.non_members.next_deadline().filter(|_| !self.is_quiescent(Topic::Leaders));
        let others = [self.raft_deadline(), announcement, self.splits.next_deadline()];
        own.into_iter().chain(others).flatten().min()
    }

    /// The Raft core, for observers.
    #[must_use]
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// Whether this node neither has a copy nor should have one.
    #[must_use]
    pub fn is_elsewhere(&self) -> bool {
        self.non_members.is_elsewhere(&self.raft)
    }

    /// As [`NonMembers::needed_elsewhere`].
    pub(crate) fn needed_elsewhere(&self) -> Vec<NodeId> {
        self.non_members.needed_elsewhere()
    }

    /// The newest known term, and its leader. The term of a core that is not a member says nothing
    /// about the group.
    #[must_use]
    pub fn leader(&self) -> (Term, Option<NodeId>) {
        self.non_members.leader(&self.raft)
    }

    /// Whether its worker sends the periodic messages of this topic for it.
    #[must_use]
    pub fn is_quiescent(&self, topic: Topic) -> bool {
        self.quiescence.is_quiescent(topic)
    }

    /// Whether this replica takes no entries, because its node is full.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.pause.is_paused(&self.raft)
    }

    /// Whether this node takes no copy yet, because it lacks the memory. Its leader sees a learner
    /// that is down, and keeps the old replicas. A replica that may count for a quorum never waits.
    fn refuses_copy(&self) -> bool {
        self.reachability.rooms().refused_shards.contains(&self.id)
            && !self.raft.configuration().contains(self.raft.id())
            && !self.raft.is_installing()
    }

    fn is_cut_off(&self) -> bool {
        self.is_paused() || self.reachability.is_cut_off(&self.raft, &self.non_members)
    }

    /// Whether this node leads, and its machine has applied all entries of earlier leaders.
    fn is_established_leader(&self) -> bool {
        self.raft.role() == Role::Leader && self.applied_term == self.raft.term()
    }

    fn leads_in(&self, term: Term) -> bool {
        self.raft.role() == Role::Leader
            && self.raft.term() == term
            && !self.checkpoints.has_diverged()
    }

    /// Checks the invariants in O(log length), for tests and the simulator.
    pub fn check_invariants(&self) {
        self.raft.check_invariants();
    }

    pub fn step(&mut self, now: Time, input: Input, out: &mut Vec<Effect>) {
        match input {
            Input::Peer { from, .. } if self.reachability.is_lost(from) => {}
            Input::Peer { from, message: PeerMessage::Raft(message), sent_at, .. } => {
                if !self.splits.holds_back(now, &self.raft, from, &message) {
                    self.on_raft_message(now, from, sent_at, message, out);
                }
            }
            Input::Peer { message: PeerMessage::Checkpoint { index, hash, version }, .. } => {
                let verdict = self.checkpoints.record_of_leader(index, hash, version);
                self.on_comparison(verdict, out);
            }
            Input::Peer { from, message: PeerMessage::Redis(message), sent_at, .. } => {
                self.on_redis_message(now, from, sent_at, message, out);
            }
            // For shards without a leader.
            Input::Peer { .. }
            | Input::Wait { .. }
            | Input::Suspected { .. }
            | Input::LogGrown { .. } => {}

            Input::FromMachine { message, .. } => self.on_machine_message(now, message, out),
            Input::Redis { requests, .. } => self.on_redis_requests(now, requests, out),
            Input::Requests { writes, reads, .. } => self.on_requests(now, writes, reads, out),
            Input::Abandoned { sequence, .. } => self.requests.on_abandoned(sequence),
            Input::Persisted { write, .. } => self.on_synced(now, write, out),
            Input::DiskFailed | Input::MachineFailed { .. } => self.on_failed(now, out),

            Input::Applied { index, term, responded, clock_offset_ns, steps, .. } => {
                self.clock.on_applied(&self.raft, term, clock_offset_ns);
                self.on_applied(now, index, term, &responded, steps, out);
            }
            Input::Checkpoint { index, hash, .. } => self.on_checkpoint(index, hash, out),
            Input::Propose { command, term, .. } => self.on_propose(now, command, term, out),
            Input::Durable { index, .. } => self.on_durable(now, index, out),
            Input::LogRead { to, first, entries, .. } => {
                self.raft_step(now, raft::Input::LogRead { to, first, entries }, out);
            }
            Input::SnapshotRead { to, chunk, .. } => {
                // No snapshot begins while a split is unsettled, because its receiver would skip
                // the split.
                let chunk = chunk.filter(|chunk| chunk.sequence > 0 || !self.splits.is_unsettled());
                let input = match chunk {
                    Some(SnapshotChunk { meta, sequence, data, last }) => {
                        raft::Input::SnapshotRead { to, meta, sequence, data, last }
                    }
                    None => raft::Input::SnapshotReadFailed { to },
                };
                self.raft_step(now, input, out);
            }
            Input::SnapshotStored { index, sequence, .. } => {
                self.on_snapshot_stored(now, index, sequence, out);
            }

            Input::TransferLeadership { to, .. } => {
                self.raft_step(now, raft::Input::TransferLeadership { to }, out);
            }
            Input::InformRemoved { id, .. } => {
                self.raft_step(now, raft::Input::InformRemoved { id }, out);
            }
            Input::Archived { upto, unix_ms, .. } => self.on_archived(now, upto, unix_ms, out),
            Input::BackupLacksLog { .. } => {
                if let Some(to) = self.handover.next_in_turn(&self.raft) {
                    self.raft_step(now, raft::Input::TransferLeadership { to }, out);
                }
            }
            Input::Recover(order) => self.on_recover(now, order, out),

            Input::Members { list } => self.on_members(now, &list, out),
            Input::Distances { members } => {
                if let Some(forwarding) = &mut self.forwarding {
                    forwarding.nearby.proximity.set_distances(members);
                }
            }
            Input::Unreachable { members } => {
                self.reachability.set_unreachable(members);
                self.submit(now, out);
            }
            Input::Rooms { rooms } => self.on_rooms(now, rooms, out),
            Input::Stalled { duration } => {
                self.raft_step(now, raft::Input::Stalled { duration }, out);
            }
            Input::Tick { .. } => self.on_tick(now, out),
        }
    }

    fn on_rooms(&mut self, now: Time, rooms: Arc<Rooms>, out: &mut Vec<Effect>) {
        self.pause.set_room(rooms.of(self.raft.id()));
        self.pause.update(&rooms, &self.raft);
        self.reachability.set_rooms(rooms);
        self.submit(now, out);
    }

    fn on_requests(
        &mut self,
        now: Time,
        writes: Vec<WriteRequest>,
        reads: Vec<ReadRequest>,
        out: &mut Vec<Effect>,
    ) {
        for mut write in writes {
            let ProposalId { origin, sequence } = write.envelope.id;
            assert!(
                origin == self.raft.id() && sequence != NO_WAITER,
                "the outcome of a write needs its request"
            );
            write.envelope.unix_ms = self.clock.unix_ms(now).or(write.envelope.unix_ms);
            match self.refusal(write.require_leader) {
                Some(failure) => out.push(Effect::Fail { sequence, failure }),
                None => self.requests.add_write(&write, out),
            }
        }

        for read in reads {
            // A view that is recent enough needs neither a disk nor a leader.
            if !self.checkpoints.has_diverged() && self.requests.serve_if_ready(now, &read, out) {
                continue;
            }
            match self.refusal(read.require_leader) {
                Some(failure) => out.push(Effect::Fail { sequence: read.sequence, failure }),
                None => self.requests.add_read(read, out),
            }
        }

        self.requests.schedule_sweep(now);
        self.submit(now, out);
    }

    /// Why a new request fails at once, if it does.
    fn refusal(&self, require_leader: bool) -> Option<RequestFailure> {
        if self.checkpoints.has_diverged() {
            Some(RequestFailure::Corrupt)
        } else if self.disk_failed {
            coverage_points::REFUSED_DISK_FAILED.reach();
            Some(RequestFailure::DiskFailed)
        } else if self.raft.has_lost_state() {
            Some(RequestFailure::Loading)
        } else if require_leader && self.raft.leader().is_none() {
            coverage_points::REFUSED_NO_LEADER.reach();
            Some(RequestFailure::NoLeader)
        } else {
            None
        }
    }

    /// Passes waiting requests to the core, if there is a leader.
    fn submit(&mut self, now: Time, out: &mut Vec<Effect>) {
        // A node that is cut off keeps its writes unsent, so that it can still refuse them.
        if self.raft.leader().is_none() || self.is_cut_off() {
            return;
        }

        let unapplied = self.raft.commit().0.saturating_sub(self.raft.applied().0);
        self.requests.release_writes(now, unapplied, out);

        let log_time_ns = self.clock.log_time_ns(now, &self.raft);
        let mut unsent = self.requests.send_writes(self.raft.term(), log_time_ns);
        while let Some(proposals) = requests::take_batch(&mut unsent) {
            self.raft_step(now, raft::Input::Propose { proposals }, out);
        }

        if let Some(id) = self.requests.send_reads(now) {
            self.raft_step(now, raft::Input::Read { id }, out);
        }
    }

    fn raft_step(&mut self, now: Time, input: raft::Input, out: &mut Vec<Effect>) {
        let mut effects = std::mem::take(&mut self.scratch);
        self.raft.step(now, input, &mut effects);
        self.machine.update_sole_leader(&self.raft);
        self.pause.update(self.reachability.rooms(), &self.raft);

        let mut leader_changed = false;
        for effect in effects.drain(..) {
            leader_changed |= matches!(effect, raft::Effect::Became { leader: Some(_), .. });
            self.on_raft_effect(now, effect, out);
        }
        self.scratch = effects;

        if self.log.has_old_retention(&self.raft) {
            self.log.compact(&self.raft, out);
        }
        if let Some(write) = self.log.take_acknowledged() {
            self.raft_step(now, raft::Input::Persisted { write }, out);
        }

        if leader_changed {
            self.handover.on_new_leader(now, &self.raft);
            self.non_members.on_new_leader(now, &self.raft, out);
            self.check_forwarded(now, out);
            bug!(RETRY_WITHOUT_PROOF, self.requests.requeue_before(self.raft.term()));
            self.submit(now, out);
        }
    }

    fn on_raft_effect(&mut self, now: Time, effect: raft::Effect, out: &mut Vec<Effect>) {
        let group = self.id;
        match effect {
            raft::Effect::Append { write, log, then } => {
                self.handover.on_written(now, write, log.hard_state.is_some());
                self.log.append(now, &self.raft, write, log, then, out);
            }
            // The transport drops these for a dead member. Heartbeats show when it has resumed.
            raft::Effect::Send {
                to,
                message: Message { body: Body::Append { .. } | Body::SnapshotChunk { .. }, .. },
            } if self.reachability.has_paused(&self.raft, to) => {}
            raft::Effect::Send { to, message } => {
                out.push(Effect::Send { to, group, message: PeerMessage::Raft(message) });
            }
            raft::Effect::Apply { entries } => {
                self.quiescence.on_committed(now, &entries);
                self.requests.on_committed(now);
                out.push(Effect::Apply { group, entries });
            }

            raft::Effect::ReadReady { id, .. } => {
                if !self.on_round_ready(id, out) {
                    self.requests.on_read_ready(now, id, out);
                }
            }
            raft::Effect::ReadRejected { id, reason } => {
                if !self.on_round_rejected(now, id, reason) {
                    self.requests.on_read_rejected(now, id, reason, out);
                }
            }
            raft::Effect::Rejected { ids, reason } => self.on_rejected(now, &ids, reason, out),

            raft::Effect::ReadLog { to, first, last, max_bytes } => {
                out.push(Effect::ReadLog {
                    group,
                    request: LogRequest { to, first, last, max_bytes },
                });
            }
            raft::Effect::ReadSnapshot { to, index, sequence } => {
                let members = self.raft.first_configuration();
                let request = ChunkRequest { to, index, sequence, members };
                out.push(Effect::ReadSnapshot { group, request });
            }
            raft::Effect::StoreSnapshot { meta, sequence, data, last } => {
                if let Some(forwarding) = &mut self.forwarding {
                    forwarding.on_snapshot();
                }
                let chunk = SnapshotChunk { meta, sequence, data, last };
                out.push(Effect::StoreSnapshot { group, chunk });
            }

            raft::Effect::Contradicted { from, what } => self.on_contradiction(from, what, out),
            raft::Effect::Became { role, term, leader } => {
                out.push(Effect::Became { group, role, term, leader });
            }
        }
    }

    fn on_rejected(
        &mut self,
        now: Time,
        ids: &[ProposalId],
        reason: Rejection,
        out: &mut Vec<Effect>,
    ) {
        if ids.iter().any(|id| id.sequence == NO_WAITER) {
            self.on_internal_rejected(out);
        }

        let me = self.raft.id();
        for id in ids.iter().filter(|id| id.origin == me && id.sequence != NO_WAITER) {
            self.requests.on_write_rejected(now, id.sequence, reason, out);
        }
    }

    fn on_applied(
        &mut self,
        now: Time,
        index: LogIndex,
        term: Term,
        responded: &[u64],
        steps: u64,
        out: &mut Vec<Effect>,
    ) {
        let entries = index.0.saturating_sub(self.raft.applied().0);
        let has_more = self.raft.commit() > index;
        let batch = Batch { entries, steps, responses: responded.len() as u64, has_more };
        self.requests.on_applied(now, batch, responded);

        // The entries of earlier terms are final now. A write that is not among them is lost.
        if term > self.applied_term {
            self.applied_term = term;
            self.requests.requeue_before(term);
            self.reconciler.wake(now);
            self.splits.hurry(now);
        }

        self.raft_step(now, raft::Input::Applied { index }, out);
        self.log.plan_commit_record(now);
        self.non_members.announce_members(now, &self.raft, out);
        bug!(COMPACT_BEFORE_DURABLE, self.on_durable(now, index, out));

        if self.requests.has_writes_to_send() {
            self.submit(now, out);
        }

        bug!(READ_WAITS_FOR_DELETED_COPY, return);
        self.delete_data(now, out);
    }

    fn on_checkpoint(
        &mut self,
        index: LogIndex,
        hash: quorate_types::StateHash,
        out: &mut Vec<Effect>,
    ) {
        let verdict = self.checkpoints.record_own(index, hash);
        self.on_comparison(verdict, out);

        if self.raft.role() == Role::Leader {
            let group = self.id;
            let me = self.raft.id();
            let message =
                PeerMessage::Checkpoint { index, hash, version: ClusterVersion::SUPPORTED };
            let others = self.raft.configuration().members().filter(|to| *to != me);
            for to in others {
                out.push(Effect::Send { to, group, message: message.clone() });
            }
        }
    }

    fn on_comparison(&mut self, verdict: Result<(), checkpoint::Diverged>, out: &mut Vec<Effect>) {
        if let Err(diverged) = verdict
            && self.checkpoints.diverge()
        {
            out.push(Effect::Diverged { group: self.id, index: diverged.index });
        }
    }

    fn on_propose(&mut self, now: Time, command: Command, term: Term, out: &mut Vec<Effect>) {
        if !self.leads_in(term) {
            return;
        }

        let id = ProposalId { origin: self.raft.id(), sequence: NO_WAITER };
        let log_time_ns = self.clock.log_time_ns(now, &self.raft).unwrap_or(0);
        let unix_ms = self.clock.unix_ms(now);
        let command = Envelope { id, log_time_ns, unix_ms, ..Envelope::by_node(command) }.encode();
        let proposals = vec![Proposal { id, command }];
        self.raft_step(now, raft::Input::Propose { proposals }, out);
    }

    fn on_archived(
        &mut self,
        now: Time,
        upto: Option<LogIndex>,
        unix_ms: i64,
        out: &mut Vec<Effect>,
    ) {
        self.clock.set_wall_clock(now, upto.map(|_| unix_ms));
        self.raft.set_archived(upto);
        self.log.compact(&self.raft, out);
    }

    fn on_durable(&mut self, now: Time, index: LogIndex, out: &mut Vec<Effect>) {
        self.raft_step(now, raft::Input::Compactable { index }, out);
        self.log.compact(&self.raft, out);
    }

    /// The log is on disk up to and including `write`.
    fn on_synced(&mut self, now: Time, write: WriteId, out: &mut Vec<Effect>) {
        self.handover.on_synced(now, write, &self.raft);
        self.log.on_synced(write);
        self.raft_step(now, raft::Input::Persisted { write }, out);
    }

    fn on_snapshot_stored(
        &mut self,
        now: Time,
        index: LogIndex,
        sequence: u64,
        out: &mut Vec<Effect>,
    ) {
        let applied = self.raft.applied();
        self.raft_step(now, raft::Input::SnapshotStored { index, sequence }, out);

        // The snapshot is installed. It may contain writes that were sent, but not their outcomes.
        if self.raft.applied() > applied {
            bug!(RETRY_AFTER_SNAPSHOT, self.requests.requeue_before(Term(u64::MAX)));
            self.requests.fail_sent(out);
        }

        self.log.compact(&self.raft, out);
    }

    /// Without a disk, this member cannot accept entries, so it cannot learn the outcome of any
    /// request, even if another leader executes it. The same applies if the machine has failed: the
    /// log would grow without limit.
    fn on_failed(&mut self, now: Time, out: &mut Vec<Effect>) {
        self.disk_failed = true;
        self.raft_step(now, raft::Input::DiskFailed, out);
        self.requests.expire(Time(u64::MAX), self.disk_failed, out);
    }

    fn on_tick(&mut self, now: Time, out: &mut Vec<Effect>) {
        if self.is_paused() && self.raft.is_election_due(now) {
            self.raft.skip_election(now);
        }
        self.raft_step(now, raft::Input::Tick, out);
        self.log.record_commit(now, &self.raft, self.disk_failed, out);

        self.reconcile_members(now, out);
        self.splits.advance(now, self.is_established_leader(), out);
        let successor = if self.pause.is_due() {
            self.pause.successor(now, self.reachability.rooms(), &self.raft)
        } else {
            self.handover.successor(now, &self.raft)
        };
        if let Some(to) = successor {
            self.raft_step(now, raft::Input::TransferLeadership { to }, out);
        }

        if !self.is_quiescent(Topic::Leaders) {
            self.non_members.announce_leader(now, &self.raft, out);
        }
        self.delete_data(now, out);

        if self.forwarding.as_ref().is_some_and(|forwarding| forwarding.is_due(now)) {
            self.check_forwarded(now, out);
        }

        if self.requests.is_sweep_due(now) {
            self.requests.expire(now, self.disk_failed, out);
            if self.is_cut_off() {
                self.requests.fail_unsent(out);
            }
            self.requests.end_sweep(now);
            if self.requests.has_held_writes() {
                self.submit(now, out);
            }
        }
        if self.requests.begin_retry(now) {
            self.submit(now, out);
        }
    }

    /// Processes a message from the Raft core of another member.
    fn on_raft_message(
        &mut self,
        now: Time,
        from: NodeId,
        sent_at: Time,
        mut message: raft::Message,
        out: &mut Vec<Effect>,
    ) {
        if let Some(what) =
            invalid_messages::find_impossible(&self.raft, self.forwarding.is_some(), from, &message)
        {
            out.push(Effect::Ignored { group: self.id, from, what });
            return;
        }
        if invalid_messages::is_late(now, sent_at, &message) {
            coverage_points::REQUEST_LATE.reach();
            return;
        }
        if self.pause.ignores(&self.raft, &message.body)
            || self.refuses_copy() && message.body.is_of_leader()
        {
            return;
        }

        self.clock.stamp_forwarded(now, &self.raft, &mut message);
        self.raft_step(now, raft::Input::Message { from, message }, out);
    }

    /// Members have lost writes or votes. If this replica has what its leader lacks, their data
    /// differs, and only this one may be complete.
    fn on_contradiction(&mut self, from: NodeId, what: Contradiction, out: &mut Vec<Effect>) {
        let group = self.id;
        let differs_at = match what {
            Contradiction::Committed(_) if !self.checkpoints.diverge() => return,
            Contradiction::Committed(index) => Some(index),
            Contradiction::Acknowledged(_) | Contradiction::Leader(_) => None,
        };

        out.push(Effect::Ignored { group, from, what: InvalidMessage::Contradiction(what) });
        if let Some(index) = differs_at {
            out.push(Effect::Diverged { group, index });
        }
    }

    fn on_members(&mut self, now: Time, list: &Arc<ClusterMetadata>, out: &mut Vec<Effect>) {
        self.reachability.add_lost(&list.lost);
        self.non_members.set_members(now, &self.raft, list);
        self.splits.follow_catalog(now, &self.raft, &self.reachability, list, out);
        if let Some(forwarding) = &mut self.forwarding {
            forwarding.nearby.set_members(list, self.id, self.raft.id());
        }

        if let Some(InitialVoters { first_candidate, voters, .. }) = list.groups.get(&self.id) {
            let members = Configuration::of_voters(voters.clone());
            let campaigns = *first_candidate == self.raft.id();
            self.raft_step(now, raft::Input::InitialMembers { members, campaigns }, out);
        }
        self.handover.set_members(now, self.id, list);

        // The list does not contain a group that is being closed.
        let is_listed = self.id == DEFAULT_GROUP || list.groups.contains_key(&self.id);
        if is_listed && let Some(target) = list.configuration(self.id) {
            self.reconciler.set_target(now, target);
            self.reconcile_members(now, out);
        }
    }

    /// Does the next step of a membership change, if one is due.
    fn reconcile_members(&mut self, now: Time, out: &mut Vec<Effect>) {
        let is_established = self.is_established_leader();
        if let Some(target) = self.reconciler.step(now, is_established, self.raft.configuration())
            && !self.splits.is_unsettled()
        {
            let next = self.non_members.step_towards(&self.raft, target);
            self.raft_step(now, next, out);
        }
    }

    /// Deletes the copy of this node if other nodes keep the group now, and no quorum needs this
    /// one.
    fn delete_data(&mut self, now: Time, out: &mut Vec<Effect>) {
        let raft = &self.raft;
        let has_applied_all = raft.applied() == raft.commit() && raft.commit() > LogIndex(0);
        if self.is_elsewhere() && has_applied_all && !raft.lacks_data() && !raft.is_installing() {
            // After a forced recovery of its parent, this can be the only copy.
            if self.splits.is_new_child() {
                reach!("node: the only copy of a new shard was not on its members");
                return;
            }

            self.raft_step(now, raft::Input::DataDeleted, out);
            let appended = self.machine.appended();
            out.push(Effect::Redis { group: self.id, message: ToMachine::DeleteData { appended } });
        }
    }

    /// `from` announces that it leads.
    fn on_leads(
        &mut self,
        now: Time,
        from: NodeId,
        term: Term,
        members: Configuration,
        out: &mut Vec<Effect>,
    ) {
        let before = self.leader();
        if !self.non_members.on_leads(now, &self.raft, from, term, members, out) {
            return;
        }

        if self.leader() != before {
            self.check_forwarded(now, out);
        }
        self.delete_data(now, out);
    }

    /// A node without a copy has responded. If it still believes that it is a member, it gets the
    /// entry without it.
    fn on_present(&mut self, now: Time, from: NodeId, is_uninformed: bool, out: &mut Vec<Effect>) {
        self.non_members.on_response(from, now);
        if is_uninformed {
            self.raft_step(now, raft::Input::InformRemoved { id: from }, out);
        }
    }

    /// The machine has the first state of this shard on disk.
    fn on_accepted(
        &mut self,
        now: Time,
        meta: SnapshotMeta,
        campaigns: bool,
        out: &mut Vec<Effect>,
    ) {
        self.raft_step(now, raft::Input::FirstState { meta, campaigns }, out);
        if let Some((from, message)) = self.splits.take_held() {
            self.on_raft_message(now, from, now, message, out);
        }
        self.log.compact(&self.raft, out);
    }

    /// What this replica still needs from others. A node that has left the group needs nothing.
    #[must_use]
    pub fn damage(&self) -> Option<Damage> {
        let damage = match self.raft.loss().map(|loss| loss.kind) {
            _ if self.raft.has_lost_state() => Damage::Tables,
            _ if self.raft.is_damaged() => Damage::Entries,
            Some(LossKind::Certain) => Damage::Entries,
            Some(LossKind::Doubtful) => Damage::LastBatch,
            Some(LossKind::Torn) | None => return None,
        };
        (!self.is_elsewhere()).then_some(damage)
    }

    fn report(&self) -> GroupReport {
        let raft = &self.raft;
        let last_index = self.raft.last_index();
        GroupReport {
            term: raft.term().max(self.leader().0),
            last: (raft.term_at(last_index).unwrap_or_default(), last_index),
            members: raft.configuration().clone(),
            has_committed_members: raft.configuration_index() <= raft.commit(),
            is_redis: self.forwarding.is_some(),
            has_copy: last_index > LogIndex(0) && !raft.lacks_data() && !raft.is_damaged(),
            range_end: self.splits.range_end(),
            leads: self.is_established_leader(),
            has_gap: raft.has_gap(),
            can_campaign: raft.can_campaign(),
            is_stranded: raft.is_stranded(),
            rejected: self.reachability.lost_count(),
            is_paused: self.is_paused(),
        }
    }

    /// Does the part of this node in a [forced recovery](crate::forced_recovery).
    fn on_recover(&mut self, now: Time, order: Box<Order>, out: &mut Vec<Effect>) {
        // An order is valid only for the state that this replica has reported.
        let own = self.report();
        let (term, index) = order.start;
        let mut is_valid =
            own.is_stranded && own.last == order.last && own.term < term && own.last.1 < index;
        bug!(LATE_RECOVERY_ORDER, is_valid = true);
        if !is_valid || order.node != self.raft.id() {
            return;
        }

        // The rest of the log is applied without a majority, so no client may get its results.
        self.requests.fail_sent(out);
        if let Some(forwarding) = &mut self.forwarding {
            forwarding.on_snapshot();
        }
        self.raft_step(now, raft::Input::ContinueAlone { meta: order.meta() }, out);
        out.push(Effect::Recover(order));
    }

    fn raft_deadline(&self) -> Option<Time> {
        let deadline = self.raft.next_deadline()?;
        if self.is_quiescent(Topic::Replication) {
            let has_better_leader = self.handover.has_better_leader(&self.raft);
            return quiescence::delayed_tick(deadline, &self.raft, has_better_leader);
        }

        (!(self.raft.is_dormant() && self.is_elsewhere())).then_some(deadline)
    }

    /// Call this before each step.
    pub(crate) fn prepare_step(
        &mut self,
        now: Time,
        input: &Input,
        heartbeats: &mut [Heartbeats; 2],
    ) {
        let mut needs_contact = self.quiescence.claim(Topic::Replication).is_some();
        match input {
            Input::Requests { .. }
            | Input::FromMachine {
                message: ToGroup::Propose { .. } | ToGroup::ConfirmRead { .. },
                ..
            } => {
                self.quiescence.on_request(now);
            }
            Input::Peer {
                message:
                    PeerMessage::Raft(Message {
                        body: Body::PreVote { .. } | Body::Vote { .. }, ..
                    }),
                ..
            } => needs_contact = true,
            Input::Tick { .. } | Input::Members { .. } => {
                needs_contact = true;
                self.hear_partners(now, Topic::Leaders, heartbeats);
            }
            _ => {}
        }

        if needs_contact {
            self.hear_partners(now, Topic::Replication, heartbeats);
        }
        if matches!(input, Input::Members { .. }) {
            // The claim can stay the same, while other nodes need it.
            self.set_claim(Topic::Leaders, None, heartbeats);
        }
    }

    /// Call this after each step.
    pub(crate) fn finish_step(&mut self, now: Time, heartbeats: &mut [Heartbeats; 2]) {
        for topic in Topic::ALL {
            // A claim would tell the leader that this replica takes part.
            let may_claim = topic == Topic::Leaders || !self.pause.is_due();
            let claim = self.quiescence.possible_claim(now, topic, &self.raft, &self.non_members);
            let claim = claim.filter(|_| may_claim);
            let has_changed = claim != self.quiescence.claim(topic);
            if has_changed {
                self.set_claim(topic, claim, heartbeats);
            }

            // A busy leader has a claim for all other nodes, and its steps do not concern them.
            if claim.is_some()
                && (has_changed || topic == Topic::Replication || self.non_members.take_announced())
            {
                self.review(now, topic, heartbeats);
            }
        }
    }

    pub(crate) fn hear_partners(&mut self, now: Time, topic: Topic, heartbeats: &[Heartbeats; 2]) {
        for id in quiescence::partners(topic, &self.raft, &self.non_members) {
            self.hear(now, topic, id, heartbeats[topic as usize].heard(id, self.id));
        }
    }

    /// Counts the last claim of a peer as a message of this group.
    pub(crate) fn hear(&mut self, now: Time, topic: Topic, from: NodeId, heard: Option<Heard>) {
        let Some(Heard { claim: Some(claim), at, .. }) =
            heard.filter(|_| !self.reachability.is_lost(from))
        else {
            return;
        };
        match topic {
            Topic::Replication if self.is_paused() => {}
            Topic::Replication => self.raft.on_heard(now, from, claim.term, at),
            Topic::Leaders => self.non_members.on_heard(from, claim.term, at),
        }
    }

    pub(crate) fn set_claim(
        &mut self,
        topic: Topic,
        claim: Option<Claim>,
        heartbeats: &mut [Heartbeats; 2],
    ) {
        self.quiescence.set_claim(topic, claim, &self.raft, &self.non_members, heartbeats);
    }

    /// Decides whether the group is quiescent.
    pub(crate) fn review(&mut self, now: Time, topic: Topic, heartbeats: &[Heartbeats; 2]) {
        self.hear_partners(now, topic, heartbeats);
        let Group { quiescence, raft, non_members, reachability, .. } = self;
        quiescence.review(now, topic, raft, non_members, reachability, heartbeats);
    }

    /// Confirms a round of the leader without a step. Returns false if it must be handled as a
    /// heartbeat.
    pub(crate) fn confirm(&mut self, now: Time, from: NodeId, round: ReadRound) -> bool {
        let mut confirms = self.raft.only_confirms(from, round.term, round.commit)
            && !self.reachability.is_lost(from)
            && !self.is_paused();
        reach!("worker: a former leader asked to confirm a read", if round.term < self.raft.term());
        bug!(CONFIRMATION_HIDES_TERM, confirms |= round.term < self.raft.term());
        if confirms {
            self.raft.on_heard(now, from, round.term, now);
        }
        confirms
    }
}
