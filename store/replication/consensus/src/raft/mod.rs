//! Raft: the members elect a leader, and the leader keeps the same log on all of them.
//!
//! Problem: a few members must agree on one sequence of commands, although messages are lost,
//! repeated or reordered and members crash.
//!
//! Idea: [`Raft`] is one member, as a state machine without I/O. [`Raft::step`] takes an input and
//! appends the effects to execute. The type of an effect says what must be durable before a message
//! may be sent ([`Effect::Append`]).
//!
//! **Invariants:**
//! - A term has at most one leader.
//! - If two logs have the same term at an index, they are equal up to that index.
//! - The log of a leader contains every committed entry.
//! - All members apply the same entry at the same index.
//!
//! Source: Ongaro, Ousterhout: "In Search of an Understandable Consensus Algorithm" (extended
//! version; "Raft §n"); Ongaro: "Consensus: Bridging Theory and Practice" ("dissertation §n"). Each
//! file and `docs/internals/raft.md` name the deviations.

mod apply;
mod catch_up;
mod compacted_terms;
mod config;
mod configuration;
mod contradiction;
mod coverage_points;
mod disk;
mod election;
mod following;
mod forced;
mod idle;
mod input;
mod leadership;
mod log;
mod loss;
mod membership;
mod message;
mod progress;
mod proposal;
mod read;
mod repair;
mod replication;
mod resignation;
mod retention;
mod snapshot;
mod stall;
mod transfer;
mod wire;

pub use catch_up::{CatchUp, Need, Retention};
pub use compacted_terms::CompactedTerms;
pub use config::{Config, InvalidConfig, MAX_DRIFT_PPM};
pub use configuration::Configuration;
pub use contradiction::Contradiction;
pub use coverage_points::COVERAGE_POINTS;
pub use input::{Effect, Input, LogWrite, Restored, Role, WriteId};
pub use loss::{Loss, LossKind};
pub use message::{
    Body, Entry, ForwardId, HardState, Message, Payload, Proposal, ProposalId, ReadId, Rejection,
    SnapshotMeta,
};
pub use progress::{Progress, ProgressState};
pub use proposal::SeenForwards;

use apply::ApplyQueue;
use disk::Disk;
use election::Election;
use following::Following;
use leadership::Leadership;
use log::Log;
use proposal::Forwards;
use quorate_types::{LogIndex, NodeId, Rng, Term, Time, bug};
use read::ReadQueue;
use resignation::Resignations;
use snapshot::IncomingSnapshot;

/// One member of one group.
///
/// **Invariant:** `leadership` is `Some` exactly while `role` is [`Role::Leader`]. Term and commit
/// index never decrease.
pub struct Raft {
    config: Config,
    rng: Rng,
    /// The latest time that was passed to a step.
    now: Time,
    hard_state: HardState,
    role: Role,
    leader: Option<NodeId>,
    /// The content of the last [`Effect::Became`].
    announced: (Role, Term, Option<NodeId>),
    log: Log,
    disk: Disk,
    commit: LogIndex,
    apply: ApplyQueue,
    election: Election,
    /// Acknowledged entries of earlier terms may be lost ([`Restored::complete_since`]).
    complete_since: Term,
    following: Following,
    leadership: Option<Leadership>,
    reads: ReadQueue,
    forwards: Forwards,
    incoming: IncomingSnapshot,
    repair: repair::Repair,
    resignations: Resignations,
}

impl Raft {
    /// A member after a start or restart. `seed` must be different for each start.
    ///
    /// `restored.snapshot` can be ahead of the restored entries or disagree with them, after a
    /// crash between storing a snapshot and resetting the log. Then the entries are dropped, and
    /// the first step resets the log on disk. `restored.applied` may be ahead of the log.
    ///
    /// # Panics
    /// If `config` is invalid.
    #[must_use]
    pub fn new(config: Config, restored: Restored, now: Time, seed: u64) -> Raft {
        assert_eq!(config.validate(), Ok(()), "the configuration was checked by the caller");

        let mut rng = Rng::new(seed);
        let commit = restored.snapshot.index.max(restored.committed);
        let (log, needs_reset) =
            restore_log(restored.snapshot, restored.entries, restored.compacted_terms);
        assert!(commit <= log.last_index(), "the log contains every committed entry");

        let mut disk = Disk::new(log.last_index());
        if restored.applied > log.last_index() {
            coverage_points::MACHINE_AHEAD_OF_LOG.reach();
        }
        if needs_reset {
            coverage_points::LOG_RESET_AT_START.reach();
            disk.stage_reset(log.snapshot().clone());
        }

        let mut following = Following::default();
        following.reset(commit);
        let mut raft = Raft {
            announced: (Role::Follower, restored.hard_state.term, None),
            apply: ApplyQueue::new(restored.applied, restored.lacks_data),
            election: Election::new(now, config.lease_reads.is_some()),
            reads: ReadQueue::new(&mut rng),
            forwards: Forwards::new(&mut rng),
            hard_state: restored.hard_state,
            complete_since: restored.complete_since,
            role: Role::Follower,
            leader: None,
            leadership: None,
            incoming: IncomingSnapshot::default(),
            repair: repair::Repair::new(restored.loss, restored.hard_state.term),
            resignations: Resignations::default(),
            config,
            rng,
            now,
            log,
            disk,
            commit,
            following,
        };

        if raft.config.reads_log_from_disk {
            // Until a leader says which entries other members need, the disk keeps its old entries.
            raft.apply.retention = Retention::unknown();
        }
        raft.role = raft.passive_role();
        raft.restart_election_timer();

        let is_alone =
            |members: &Configuration| members.has_quorum(|voter| voter == raft.config.id);
        let before = raft.log.previous_configuration();
        if is_alone(raft.log.configuration()) && (before.voters().is_empty() || is_alone(before)) {
            // This member is the only voter, even without the last change of members, so it need
            // not wait for another leader.
            raft.election.hurry(now);
        }
        raft
    }

    /// Processes one input and appends the effects to `out`.
    ///
    /// # Panics
    /// On a bug in this member, or if the driver or another member violates the protocol.
    pub fn step(&mut self, now: Time, input: Input, out: &mut Vec<Effect>) {
        self.now = self.now.max(now);
        let term = self.hard_state.term;
        let commit = self.commit;

        match input {
            Input::Message { from, message } => self.on_message(from, message, out),
            Input::Propose { proposals } => self.on_propose(proposals, out),
            Input::Read { id } => self.on_read(id, out),
            Input::Persisted { write } => self.on_persisted(write, out),
            Input::DiskFailed => self.on_disk_failed(out),
            Input::Applied { index } => self.on_applied(index, out),
            Input::Compactable { index } => self.on_compactable(index, out),
            Input::LogRead { to, first, entries } => self.on_log_read(to, first, entries, out),
            Input::SnapshotRead { to, meta, sequence, data, last } => {
                self.on_snapshot_read(to, meta, sequence, data, last, out);
            }
            Input::SnapshotReadFailed { to } => self.on_snapshot_read_failed(to),
            Input::SnapshotStored { index, sequence } => {
                self.on_snapshot_stored(index, sequence, out);
            }
            Input::FirstState { meta, campaigns } => self.on_first_state(meta, campaigns, out),
            Input::TransferLeadership { to } => self.on_transfer_leadership(to, out),
            Input::ChangeMembers { target } => self.on_change_members(&target, out),
            Input::InformRemoved { id } => self.inform_former_member(id, out),
            Input::ContinueAlone { meta } => self.on_continue_alone(&meta, out),
            Input::DataDeleted => self.on_data_deleted(),
            Input::InitialMembers { members, campaigns } => {
                self.on_initial_members(members, campaigns);
            }
            Input::Stalled { duration } => self.on_stalled(duration),
            Input::Tick => self.on_tick(out),
        }

        self.disk.flush(self.now, self.hard_state, &self.log, out);
        self.announce(out);

        let mut keeps_both = self.hard_state.term >= term && self.commit >= commit;
        bug!(SNAPSHOT_OVER_NEWER, keeps_both = self.hard_state.term >= term);
        assert!(keeps_both, "term and commit index never decrease");
        assert_eq!(
            self.leadership.is_some(),
            self.role == Role::Leader,
            "only a leader has the state of one"
        );
    }

    /// Changes [`Config::batching_delay`] and [`Config::defers_appends`] to those of `config`.
    pub fn set_batching(&mut self, config: &Config) {
        self.config.batching_delay = config.batching_delay;
        self.config.defers_appends = config.defers_appends;
    }

    /// When to send the next [`Input::Tick`]. Always `Some` while the member works.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Time> {
        let Some(leadership) = &self.leadership else {
            let replay = self.must_replay().then_some(self.now);
            return [Some(self.election.deadline()), self.reads_deadline(), replay]
                .into_iter()
                .flatten()
                .min();
        };

        [Some(leadership.next_deadline()), self.hedge_deadline(), self.deferral_deadline()]
            .into_iter()
            .flatten()
            .min()
    }

    fn on_tick(&mut self, out: &mut Vec<Effect>) {
        if self.leadership.is_some() {
            self.on_leader_tick(out);
        } else {
            self.emit_committed(out);
            if self.now >= self.election.deadline() {
                self.on_election_timeout(out);
            }
            self.on_reads_tick(out);
        }
    }

    fn on_persisted(&mut self, write: WriteId, out: &mut Vec<Effect>) {
        if self.disk.has_failed() {
            return;
        }

        self.disk.on_persisted(self.now, write);
        if let Some(leadership) = &mut self.leadership {
            leadership.timer.on_stored(self.now, self.disk.durable());
        }

        // Each of these steps may have waited for this write.
        self.allow_for_slow_votes();
        self.on_own_vote_persisted(out);
        self.send_delayed_acknowledgment(out);
        self.advance_commit(out);
    }

    fn on_message(&mut self, from: NodeId, message: Message, out: &mut Vec<Effect>) {
        let Message { term, body } = message;
        // These messages are handled without adopting the term of their sender.
        match body {
            Body::PreVote { last_index, last_term } => {
                return self.on_pre_vote(from, term, last_index, last_term, out);
            }
            Body::Vote { transfer, .. } if self.ignores_vote(term, transfer) => {
                return coverage_points::VOTE_IGNORED_FOR_LEADER.reach();
            }
            _ if from == self.config.id => return,
            // Equal indexes and terms mean equal entries, so the term of the sender is irrelevant.
            Body::RepairRequest { first, last, has_lost_state } => {
                return self.on_repair_request(from, (first, last), has_lost_state, out);
            }
            Body::RepairResponse { entries } => return self.on_repair_response(entries, out),
            // The next leader needs it most, and may be in its own term already.
            Body::Resign { in_a_row } => return self.on_resign(from, term, in_a_row),
            // A voter in an earlier term can also grant or refuse a pre-vote. It raises its term
            // only for a real election.
            Body::PreVoteReply { granted, gap_before } if term < self.hard_state.term => {
                if granted {
                    coverage_points::PRE_VOTE_FROM_EARLIER_TERM.reach();
                }
                return self.on_pre_vote_reply(from, granted, gap_before);
            }
            _ => {}
        }

        let mut is_stale = term < self.hard_state.term;
        bug!(ACCEPT_STALE_TERM, is_stale = false);
        if is_stale {
            return self.on_stale_message(from, &body, out);
        }

        if let Some(what) = self.contradiction(from, term, &body) {
            return out.push(Effect::Contradicted { from, what });
        }
        if term > self.hard_state.term {
            self.become_follower(term);
        }
        self.on_current_message(from, body, out);
    }

    /// The sender is in an older term. If it leads or is a candidate, this informs it of the newer
    /// term.
    fn on_stale_message(&mut self, from: NodeId, body: &Body, out: &mut Vec<Effect>) {
        match body {
            body if body.is_of_leader() => {
                self.send(from, Body::HeartbeatReply { round: 0 }, out);
            }
            Body::Vote { .. } => self.refuse_vote(from, out),
            _ => {}
        }
    }

    /// A message of the current term.
    fn on_current_message(&mut self, from: NodeId, body: Body, out: &mut Vec<Effect>) {
        if body.is_of_leader() {
            self.follow(from, out);
        }

        match body {
            Body::PreVote { .. }
            | Body::RepairRequest { .. }
            | Body::RepairResponse { .. }
            | Body::Resign { .. } => {
                unreachable!("handled before the term was checked")
            }
            Body::PreVoteReply { granted, gap_before } => {
                self.on_pre_vote_reply(from, granted, gap_before);
            }
            Body::Vote { last_index, last_term, .. } => {
                self.on_vote(from, last_index, last_term, out);
            }
            Body::VoteReply { granted, gap_before } => {
                self.on_vote_reply(from, granted, gap_before, out);
            }
            Body::Append { previous_index, previous_term, entries, commit } => {
                self.on_append(from, previous_index, previous_term, entries, commit, out);
            }
            Body::AppendAccepted { matched } => self.on_append_accepted(from, matched, out),
            Body::AppendRejected { rejected, hint_index, hint_term } => {
                self.on_append_rejected(from, rejected, hint_index, hint_term, out);
            }
            Body::Heartbeat { commit, round } => self.on_heartbeat(from, commit, round, out),
            Body::HeartbeatReply { round } => self.on_heartbeat_reply(from, round, out),
            Body::SnapshotChunk { meta, sequence, data, last } => {
                self.on_snapshot_chunk(from, meta, sequence, data, last, out);
            }
            Body::SnapshotProgress { index, next } => {
                self.on_snapshot_progress(from, index, next, out);
            }
            Body::Forward { forward, proposals } => self.on_forward(from, forward, proposals, out),
            Body::ForwardRejected { forward, ids, reason } => {
                self.on_forward_rejected(forward, ids, reason, out);
            }
            Body::ReadIndex { id } => self.on_read_index(from, id, out),
            Body::ReadIndexReply { id, index } => self.on_read_index_reply(id, index, out),
            Body::Retain { retention } => self.on_retain(retention),
            Body::TimeoutNow => self.on_timeout_now(from),
        }
    }

    fn send(&self, to: NodeId, body: Body, out: &mut Vec<Effect>) {
        out.push(Effect::Send { to, message: Message { term: self.hard_state.term, body } });
    }

    fn announce(&mut self, out: &mut Vec<Effect>) {
        let present = (self.role, self.hard_state.term, self.leader);
        if present != self.announced {
            self.announced = present;
            let (role, term, leader) = present;
            out.push(Effect::Became { role, term, leader });
        }
    }
}

/// The log in memory, from the log on disk and the snapshot. True if the log on disk must be reset
/// to match.
fn restore_log(snapshot: SnapshotMeta, entries: Vec<Entry>, terms: CompactedTerms) -> (Log, bool) {
    let after = snapshot.index.next();
    // The restored entries are valid only if they continue the snapshot.
    let reaches_snapshot = match entries.iter().find(|entry| entry.index >= snapshot.index) {
        Some(entry) if entry.index == snapshot.index => entry.term == snapshot.term,
        Some(entry) => entry.index == after,
        // A reset would drop the compacted entries that the disk keeps for other members and for
        // the backup.
        None => {
            entries.is_empty()
                && (snapshot.index == LogIndex(0) || terms != CompactedTerms::default())
        }
    };

    let mut log = Log::with_terms(snapshot, terms);
    if reaches_snapshot {
        for entry in entries.into_iter().filter(|entry| entry.index >= after) {
            log.append(entry);
        }
    }
    (log, !reaches_snapshot)
}

/// Getters for drivers, metrics and tests.
impl Raft {
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.config.id
    }

    #[must_use]
    pub fn config(&self) -> &Config {
        &self.config
    }

    #[must_use]
    pub fn role(&self) -> Role {
        self.role
    }

    #[must_use]
    pub fn term(&self) -> Term {
        self.hard_state.term
    }

    #[must_use]
    pub fn hard_state(&self) -> HardState {
        self.hard_state
    }

    /// The leader of the current term, if known.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// The last entry that this member knows to be committed.
    #[must_use]
    pub fn commit(&self) -> LogIndex {
        self.commit
    }

    /// The last entry that the state machine has applied.
    #[must_use]
    pub fn applied(&self) -> LogIndex {
        self.apply.applied()
    }

    /// The first position after the compaction point, whether or not it has an entry yet.
    #[must_use]
    pub fn first_index(&self) -> LogIndex {
        self.log.first_index()
    }

    /// A restart does not need the entries up to here, and no unfinished write contains or replaces
    /// them. The log on disk can drop them, except for its [retention](Raft::retention).
    #[must_use]
    pub fn droppable_index(&self) -> LogIndex {
        let compacted = if self.config.reads_log_from_disk {
            self.log.compactable()
        } else {
            self.first_index().previous()
        };
        // An unfinished write can still contain the entries after the durable index.
        if compacted <= self.disk.durable() { compacted } else { LogIndex(0) }
    }

    #[must_use]
    pub fn last_index(&self) -> LogIndex {
        self.log.last_index()
    }

    /// The log is on disk up to here.
    #[must_use]
    pub fn durable_index(&self) -> LogIndex {
        self.disk.durable()
    }

    /// The term of the entry at `index`; `None` if the entry is compacted or does not exist yet.
    #[must_use]
    pub fn term_at(&self, index: LogIndex) -> Option<Term> {
        self.log.term_at(index)
    }

    /// The newest configuration in the log, committed or not.
    #[must_use]
    pub fn configuration(&self) -> &Configuration {
        self.log.configuration()
    }

    /// What a leader knows about the other members. Empty on other members.
    pub fn progress(&self) -> impl Iterator<Item = (NodeId, &Progress)> + '_ {
        self.leadership.iter().flat_map(Leadership::followers)
    }

    /// Size of the entries that the leader has not committed yet, in bytes. 0 on other members.
    #[must_use]
    pub fn uncommitted_bytes(&self) -> usize {
        self.leadership.as_ref().map_or(0, Leadership::uncommitted_bytes)
    }

    /// Whether the log may lack entries that this member has acknowledged: see
    /// [`Restored::complete_since`]. A torn batch is no such gap: it only delays an election.
    #[must_use]
    pub fn has_gap(&self) -> bool {
        self.log.last_term() < self.complete_since
            || self.loss().is_some_and(|loss| loss.kind != LossKind::Torn)
    }

    /// Checks the invariants that hold between steps, for tests and the simulator. O(log).
    ///
    /// # Panics
    /// If an invariant does not hold.
    pub fn check_invariants(&self) {
        self.log.check_invariants();
        self.disk.check_invariants(self.last_index());
        assert!(
            self.first_index().previous() <= self.commit,
            "only committed entries are compacted"
        );
        assert!(self.commit <= self.last_index(), "the log contains every committed entry");
        assert!(self.applied() <= self.apply.emitted(), "only emitted entries are applied");
        assert!(
            self.following.verified() <= self.last_index(),
            "the log contains every verified entry"
        );
        assert!(self.log.last_term() <= self.term(), "no entry has a future term");
        assert_eq!(
            self.leadership.is_some(),
            self.role == Role::Leader,
            "only a leader has the state of one"
        );
        if let Some(leadership) = &self.leadership {
            assert_eq!(self.leader, Some(self.id()), "a leader knows that it leads");
            leadership.check_invariants(self.last_index());
        }
    }
}
