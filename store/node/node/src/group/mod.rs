//! The replication side of a group: its Raft core, and the requests of this node's clients.

mod backup_reach;
pub(crate) mod checkpoint;
mod clock;
mod cut_off;
mod declared;
mod forwarding;
mod invalid_messages;
mod log;
mod members;
mod nearby_reads;
pub(crate) mod non_members;
mod pending;
mod preferred_leader;
mod quiescence;
mod reads;
mod recovery;
mod redis;
pub(crate) mod restore;
mod split;
mod unsynced;
mod vote_timer;

use crate::coverage_points;
use crate::group::checkpoint::Checkpoints;
use crate::group::forwarding::Forwarding;
use crate::group::non_members::NonMembers;
use crate::group::pending::Pending;
use crate::group::reads::Reads;
use crate::group::unsynced::Unsynced;
use crate::input::{
    ChunkRequest, Effect, Input, LogRequest, ReadRequest, SnapshotChunk, WriteRequest,
};
use crate::messages::peer::PeerMessage;
use crate::messages::worker::Topic;
use crate::status::ShardStatus;
use quorate_consensus::raft::{self, Proposal, ProposalId, Raft, Rejection, Retention, Role};
use quorate_kv::{Command, Envelope};
use quorate_membership::{ClusterVersion, HandoverTurns, MembershipReconciler, PreferredLeader};
use quorate_types::{GroupId, LogIndex, NO_WAITER, NodeId, RequestFailure, Term, Time, bug};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// How often deadlines are checked.
const SWEEP_INTERVAL: Duration = Duration::from_millis(100);
/// The delay before a rejected request is sent again to the same leader.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Maximum size of the commands that are proposed together, unless a single one is larger.
const BATCH_LEN_BYTES: usize = 4 << 20;

pub struct Group {
    pub(crate) id: GroupId,
    pub(crate) me: NodeId,
    pub(crate) raft: Raft,
    pending: Pending,
    reads: Reads,
    checkpoints: Checkpoints,
    disk_failed: bool,
    applied_term: Term,
    /// Log time minus this node's time, in ns. The leader of this term knows it after its machine
    /// has applied an entry of the term.
    pub(crate) clock_offset_ns: Option<(Term, i64)>,
    /// A time of this node and the wall clock then, while there is a continuous backup.
    wall_clock: Option<(Time, i64)>,
    /// The content of the last [`Effect::CompactLog`].
    compacted: (LogIndex, Retention),
    /// When the next [`Effect::RecordCommit`] is due.
    record_commit_at: Option<Time>,
    retry_at: Option<Time>,
    sweep_at: Option<Time>,
    reconciler: MembershipReconciler,
    preferred_leader: Option<PreferredLeader>,
    backup_reach: backup_reach::BackupReach,
    votes: vote_timer::VoteTimer,
    turns: HandoverTurns,
    /// Present if entries are acknowledged before they are on disk.
    unsynced: Option<Unsynced>,
    /// Forwards requests of Redis clients, if the keyspace has Redis data.
    pub(crate) forwarding: Option<Forwarding>,
    non_members: NonMembers,
    splits: split::Splits,
    quiescence: quiescence::Quiescence,
    /// The members that this node has not reached for seconds.
    unreachable: Arc<BTreeSet<NodeId>>,
    /// Their messages are ignored, also those that the transport has already accepted.
    lost: BTreeSet<NodeId>,
    scratch: Vec<raft::Effect>,
}

impl Group {
    /// Continues from the restored state of `raft`.
    #[must_use]
    pub fn new(id: GroupId, raft: Raft) -> Self {
        let me = raft.id();
        let compacted = (raft.droppable_index(), raft.retention().clone());
        Group {
            id,
            me,
            raft,
            pending: Pending::new(me),
            reads: Reads::default(),
            checkpoints: Checkpoints::default(),
            disk_failed: false,
            applied_term: Term(0),
            clock_offset_ns: None,
            wall_clock: None,
            compacted,
            record_commit_at: None,
            retry_at: None,
            sweep_at: None,
            reconciler: MembershipReconciler::default(),
            preferred_leader: None,
            backup_reach: Default::default(),
            votes: vote_timer::VoteTimer::default(),
            turns: HandoverTurns::default(),
            unsynced: None,
            forwarding: None,
            non_members: NonMembers::default(),
            splits: split::Splits::default(),
            quiescence: quiescence::Quiescence::default(),
            unreachable: Arc::default(),
            lost: BTreeSet::new(),
            scratch: Vec::new(),
        }
    }

    /// The id of the group, equal on all nodes.
    #[must_use]
    pub fn id(&self) -> GroupId {
        self.id
    }

    /// The state of the group for operators.
    #[must_use]
    pub fn status(&self) -> ShardStatus {
        let members = self.members();
        let (term, leader) = self.leader();
        ShardStatus {
            group: self.id,
            role: Some(self.raft.role()),
            term,
            leader,
            last_index: self.raft.last_index(),
            commit: self.raft.commit(),
            applied: self.raft.applied(),
            pending_requests: self.pending.len() + self.reads.len(),
            agreed: self.checkpoints.agreed(),
            caught_up: members
                .learners()
                .iter()
                .copied()
                .filter(|id| self.raft.has_caught_up(*id))
                .collect(),
            members,
            followers: self.raft.followers(),
            damage: self.damage(),
            catching_up: self.raft.catching_up(),
            recovery: Some(self.report()),
        }
    }

    /// When the group needs the next [`Input::Tick`].
    #[must_use]
    pub fn next_deadline(&self) -> Option<Time> {
        let forwarding = self.forwarding.as_ref().and_then(|forwarding| forwarding.check_at);
        let own = [
            self.retry_at,
            self.sweep_at,
            self.record_commit_at,
            forwarding,
            self.reconciler.next_deadline(),
        ];
        let announcement =
            self.non_members.next_deadline().filter(|_| !self.is_quiescent(Topic::Leaders));
        let others = [self.raft_deadline(), announcement, self.splits.due_at];
        own.into_iter().chain(others).flatten().min()
    }

    /// The Raft core, for observers.
    #[must_use]
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// Checks the invariants in O(log length), for tests and the simulator.
    pub fn check_invariants(&self) {
        self.raft.check_invariants();
    }

    pub fn step(&mut self, now: Time, input: Input, out: &mut Vec<Effect>) {
        match input {
            Input::Peer { from, .. } if self.lost.contains(&from) => {}
            Input::Peer { from, message: PeerMessage::Raft(message), sent_at, .. } => {
                if !self.holds_back(now, from, &message) {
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
            Input::Persisted { write, .. } => self.on_synced(now, write, out),
            Input::DiskFailed | Input::MachineFailed { .. } => self.on_failed(now, out),
            Input::Applied { index, term, responded, clock_offset_ns, .. } => {
                if self.raft.role() == Role::Leader && self.raft.term() == term {
                    self.clock_offset_ns = Some((term, clock_offset_ns));
                }
                self.on_applied(now, index, term, &responded, out);
            }
            Input::Checkpoint { index, hash, .. } => self.on_checkpoint(index, hash, out),
            Input::Propose { command, term, .. } => self.on_propose(now, command, term, out),
            Input::Durable { index, .. } => self.on_durable(now, index, out),
            Input::LogRead { to, first, entries, .. } => {
                self.raft_step(now, raft::Input::LogRead { to, first, entries }, out);
            }
            Input::SnapshotRead { to, chunk, .. } => {
                let input =
                    match chunk.filter(|chunk| chunk.sequence > 0 || !self.splits.is_unsettled()) {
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
            Input::Recover(order) => self.on_recover(now, order, out),
            Input::Members { list } => self.on_members(now, &list, out),
            Input::Distances { members } => {
                if let Some(forwarding) = &mut self.forwarding {
                    forwarding.nearby.proximity.set_distances(members);
                }
            }
            Input::Unreachable { members } => self.on_unreachable(now, members, out),
            Input::Stalled { duration } => {
                self.raft_step(now, raft::Input::Stalled { duration }, out)
            }
            Input::Tick { .. } => self.on_tick(now, out),
        }
    }

    fn on_requests(
        &mut self,
        now: Time,
        mut writes: Vec<WriteRequest>,
        reads: Vec<ReadRequest>,
        out: &mut Vec<Effect>,
    ) {
        writes.iter_mut().for_each(|write| {
            write.envelope.unix_ms = self.unix_ms(now).or(write.envelope.unix_ms)
        });
        let refusal = |this: &Self, require_leader: bool| {
            if this.checkpoints.has_diverged() {
                Some(RequestFailure::Corrupt)
            } else if this.disk_failed {
                coverage_points::REFUSED_DISK_FAILED.reach();
                Some(RequestFailure::DiskFailed)
            } else if this.raft.has_lost_state() {
                Some(RequestFailure::Loading)
            } else if require_leader && this.raft.leader().is_none() {
                coverage_points::REFUSED_NO_LEADER.reach();
                Some(RequestFailure::NoLeader)
            } else {
                None
            }
        };
        for WriteRequest { envelope, deadline, require_leader } in writes {
            let ProposalId { origin, sequence } = envelope.id;
            assert!(
                origin == self.me && sequence != NO_WAITER,
                "the outcome of a write needs its request"
            );
            if let Some(failure) = refusal(self, require_leader) {
                out.push(Effect::Fail { sequence, failure });
                continue;
            }
            if !self.pending.insert(sequence, envelope.encode(), deadline) {
                coverage_points::REFUSED_OVERLOADED.reach();
                out.push(Effect::Fail { sequence, failure: RequestFailure::Overloaded });
            }
        }
        for read in reads {
            let sequence = read.sequence;
            if !self.checkpoints.has_diverged() && self.reads.is_ready(now, &read) {
                self.serve_reads(vec![sequence], out);
            } else if let Some(failure) = refusal(self, read.require_leader) {
                out.push(Effect::Fail { sequence, failure });
            } else if !self.reads.insert(read) {
                out.push(Effect::Fail { sequence, failure: RequestFailure::Overloaded });
            }
        }
        if self.sweep_at.is_none() {
            self.sweep_at = Some(now + SWEEP_INTERVAL);
        }
        self.submit(now, out);
    }

    /// Passes waiting requests to the core, if there is a leader.
    fn submit(&mut self, now: Time, out: &mut Vec<Effect>) {
        if self.raft.leader().is_none() || self.is_cut_off() {
            return;
        }
        self.retry_at = None;
        if self.pending.has_unsent() {
            let mut rest = self.pending.send_all(self.raft.term(), self.log_time_ns(now));
            while !rest.is_empty() {
                let mut len_bytes = 0;
                let fitting = rest.iter().take_while(|proposal| {
                    len_bytes += proposal.command.len();
                    len_bytes <= BATCH_LEN_BYTES
                });
                let after = rest.split_off(fitting.count().max(1));
                let proposals = std::mem::replace(&mut rest, after);
                self.raft_step(now, raft::Input::Propose { proposals }, out);
            }
        }
        if let Some(id) = self.reads.next_batch(now) {
            self.raft_step(now, raft::Input::Read { id }, out);
        }
    }

    pub(crate) fn raft_step(&mut self, now: Time, input: raft::Input, out: &mut Vec<Effect>) {
        let mut effects = std::mem::take(&mut self.scratch);
        self.raft.step(now, input, &mut effects);
        self.update_sole_leader();
        let mut leader_changed = false;
        for effect in effects.drain(..) {
            leader_changed |= matches!(effect, raft::Effect::Became { leader: Some(_), .. });
            self.on_raft_effect(now, effect, out);
        }
        self.scratch = effects;
        if *self.raft.retention() != self.compacted.1 {
            self.compact_log(out);
        }
        self.report_acknowledged(now, out);
        if leader_changed {
            let leads = self.raft.role() == Role::Leader;
            self.preferred_leader
                .iter_mut()
                .for_each(|preferred| preferred.on_new_leader(now, leads));
            self.on_new_leader(now, out);
            self.check_forwarded(now, out);
            bug!(RETRY_WITHOUT_PROOF, self.pending.requeue_before(self.raft.term()));
            self.submit(now, out);
        }
    }

    fn on_raft_effect(&mut self, now: Time, effect: raft::Effect, out: &mut Vec<Effect>) {
        let group = self.id;
        match effect {
            raft::Effect::Append { write, log, then } => self.append(now, write, log, then, out),
            raft::Effect::Send { to, message } => {
                out.push(Effect::Send { to, group, message: PeerMessage::Raft(message) });
            }
            raft::Effect::Apply { entries } => {
                self.quiescence.on_committed(now, &entries);
                out.push(Effect::Apply { group, entries });
            }
            raft::Effect::ReadReady { id, .. } => {
                if !self.on_round_ready(id, out) {
                    let sequences = self.reads.serve(now, id);
                    self.serve_reads(sequences, out);
                }
            }
            raft::Effect::ReadRejected { id, reason } => {
                self.on_read_rejected(now, id, reason, out)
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
                self.forwarding.iter_mut().for_each(Forwarding::on_snapshot);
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
        for id in ids.iter().filter(|id| id.origin == self.me && id.sequence != NO_WAITER) {
            match reason {
                Rejection::Overloaded => {
                    coverage_points::REFUSED_OVERLOADED.reach();
                    if self.pending.remove(id.sequence) {
                        out.push(Effect::Fail {
                            sequence: id.sequence,
                            failure: RequestFailure::Overloaded,
                        });
                    }
                }
                Rejection::NotLeader { .. } | Rejection::Transferring | Rejection::DiskFailed => {
                    coverage_points::REJECTED_AND_RETRIED.reach();
                    self.pending.requeue(id.sequence);
                    self.retry_at = Some(now + RETRY_INTERVAL);
                }
            }
        }
    }

    fn on_applied(
        &mut self,
        now: Time,
        index: LogIndex,
        term: Term,
        responded: &[u64],
        out: &mut Vec<Effect>,
    ) {
        for sequence in responded {
            let _ = self.pending.remove(*sequence);
        }
        if term > self.applied_term {
            self.applied_term = term;
            self.pending.requeue_before(term);
            self.reconciler.wake(now);
            self.hurry_split(now);
        }
        self.raft_step(now, raft::Input::Applied { index }, out);
        self.plan_commit_record(now);
        self.announce_members(now, out);
        bug!(COMPACT_BEFORE_DURABLE, self.on_durable(now, index, out));
        if self.pending.has_unsent() && self.retry_at.is_none() {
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
            let me = self.me;
            let message =
                PeerMessage::Checkpoint { index, hash, version: ClusterVersion::SUPPORTED };
            let others = self.raft.configuration().members().filter(|to| *to != me);
            out.extend(others.map(|to| Effect::Send { to, group, message: message.clone() }));
        }
    }

    fn on_comparison(
        &mut self,
        verdict: Result<(), crate::group::checkpoint::Diverged>,
        out: &mut Vec<Effect>,
    ) {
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
        let id = ProposalId { origin: self.me, sequence: NO_WAITER };
        let log_time_ns = self.log_time_ns(now).unwrap_or(0);
        let command =
            Envelope { id, log_time_ns, unix_ms: self.unix_ms(now), ..Envelope::by_node(command) }
                .encode();
        self.raft_step(
            now,
            raft::Input::Propose { proposals: vec![Proposal { id, command }] },
            out,
        );
    }

    fn on_archived(
        &mut self,
        now: Time,
        upto: Option<LogIndex>,
        unix_ms: i64,
        out: &mut Vec<Effect>,
    ) {
        self.wall_clock = upto.map(|_| (now, unix_ms));
        self.raft.set_archived(upto);
        self.compact_log(out);
    }

    fn unix_ms(&self, now: Time) -> Option<i64> {
        self.wall_clock.map(|(at, unix_ms)| unix_ms + now.since(at).as_millis() as i64)
    }

    fn on_durable(&mut self, now: Time, index: LogIndex, out: &mut Vec<Effect>) {
        self.raft_step(now, raft::Input::Compactable { index }, out);
        self.compact_log(out);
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
        if self.raft.applied() > applied {
            bug!(RETRY_AFTER_SNAPSHOT, self.pending.requeue_before(Term(u64::MAX)));
            self.fail_sent(out);
        }
        self.compact_log(out);
    }

    /// Ends the requests whose outcomes can no longer be known.
    fn fail_sent(&mut self, out: &mut Vec<Effect>) {
        for sequence in self.pending.take_sent() {
            coverage_points::GIVEN_UP_FOR_SNAPSHOT.reach();
            out.push(Effect::Fail { sequence, failure: RequestFailure::TimedOut });
        }
    }

    /// Without a disk, this member cannot accept entries, so it cannot learn the outcome of any
    /// request, even if another leader executes it. The same applies if the machine has failed: the
    /// log would grow without limit.
    fn on_failed(&mut self, now: Time, out: &mut Vec<Effect>) {
        self.disk_failed = true;
        self.raft_step(now, raft::Input::DiskFailed, out);
        self.expire(Time(u64::MAX), out);
    }

    /// Ends the requests whose deadline has passed.
    fn expire(&mut self, now: Time, out: &mut Vec<Effect>) {
        let unsent =
            if self.disk_failed { RequestFailure::DiskFailed } else { RequestFailure::NotApplied };
        for expired in self.pending.expire(now) {
            let (failure, coverage_point) = if expired.may_be_done {
                (RequestFailure::TimedOut, coverage_points::EXPIRED_MAYBE_DONE)
            } else {
                (unsent, coverage_points::EXPIRED_UNSENT)
            };
            if !self.disk_failed {
                coverage_point.reach();
            }
            out.push(Effect::Fail { sequence: expired.sequence, failure });
        }
        let reads = self.reads.expire(now).into_iter();
        out.extend(reads.map(|sequence| Effect::Fail { sequence, failure: unsent }));
    }

    fn on_tick(&mut self, now: Time, out: &mut Vec<Effect>) {
        self.raft_step(now, raft::Input::Tick, out);
        self.record_commit(now, out);
        self.reconcile_members(now, out);
        self.advance_split(now, out);
        self.move_leadership(now, out);
        if !self.is_quiescent(Topic::Leaders) {
            self.announce_leader(now, out);
        }
        self.delete_data(now, out);
        if self.forwarding.as_ref().is_some_and(|forwarding| forwarding.is_due(now)) {
            self.check_forwarded(now, out);
        }
        if self.sweep_at.is_some_and(|at| at <= now) {
            self.expire(now, out);
            self.refuse_if_cut_off(out);
            let idle = self.pending.is_empty() && self.reads.is_empty();
            self.sweep_at = (!idle).then(|| now + SWEEP_INTERVAL);
        }
        if self.retry_at.is_some_and(|at| at <= now) {
            self.retry_at = Some(now + RETRY_INTERVAL);
            self.submit(now, out);
        }
    }
}
