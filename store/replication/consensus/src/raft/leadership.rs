//! The state that exists only while this member leads.
//!
//! Problem: replication, reads, transfers and membership changes depend on each other's state. For
//! example, a transfer ends all leases, and a read needs the first commit.
//!
//! Idea: one type owns this state and keeps these rules. It sends nothing, and knows neither the
//! log nor the disk.

use super::configuration::Configuration;
use super::coverage_points;
use super::message::ForwardId;
use super::progress::Progress;
use super::proposal::SeenForwards;
use super::read::{FastestQuorum, ReadRounds, Waiter};
use super::resignation::CommitTimer;
use quorate_types::{LogIndex, NodeId, Time, bug};
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) struct Leadership {
    /// All other members, and former ones that still get the log. Ordered, because messages are
    /// sent in this order.
    progress: BTreeMap<NodeId, Progress>,
    /// The first entry of this leadership. Until it is committed, the commit index may be old (Raft
    /// §8).
    no_op: LogIndex,
    heartbeat_due: Time,
    /// The size of the entries after the commit index. A running sum, because each proposal needs
    /// it.
    uncommitted_bytes: usize,
    /// The size of all entries that this leader has appended.
    appended_bytes: u64,
    retention_due: Time,
    reads: ReadRounds,
    /// When members get the commit index, unless an `Append` carries it before.
    commit_notice_due: Option<Time>,
    pub(super) fastest: FastestQuorum,
    /// Whether another leader may be elected at any moment, because a member may have started an
    /// election that ignores leases. It is never reset.
    leases_are_invalid: bool,
    transfer: Option<Transfer>,
    pub(super) timer: CommitTimer,
    /// Set once this leader has resigned: when it steps down unless a successor has taken over.
    pub(super) steps_down_at: Option<Time>,
    /// Separate from `progress`, because a repeated message of a former member may still arrive.
    forwards: BTreeMap<NodeId, SeenForwards>,
}

struct Transfer {
    to: NodeId,
    /// When the transfer is aborted.
    deadline: Time,
    /// When the successor was last told to start an election.
    notified_at: Option<Time>,
}

impl Leadership {
    /// A leadership without followers, whose first entry will be `no_op`.
    pub(super) fn new(
        now: Time,
        no_op: LogIndex,
        heartbeat_due: Time,
        uncommitted_bytes: usize,
    ) -> Leadership {
        Leadership {
            progress: BTreeMap::new(),
            no_op,
            heartbeat_due,
            uncommitted_bytes,
            appended_bytes: 0,
            retention_due: heartbeat_due,
            reads: ReadRounds::default(),
            commit_notice_due: None,
            fastest: FastestQuorum::default(),
            leases_are_invalid: false,
            transfer: None,
            timer: CommitTimer::new(now),
            steps_down_at: None,
            forwards: BTreeMap::new(),
        }
    }

    /// Whether an entry of this leadership is committed.
    pub(super) fn has_committed(&self, commit: LogIndex) -> bool {
        commit >= self.no_op
    }

    /// The commit index grows when a quorum has this entry.
    pub(super) fn next_to_commit(&self, commit: LogIndex) -> LogIndex {
        commit.next().max(self.no_op)
    }

    /// Whether reads can use `commit`, because it is not older than the commit index of earlier
    /// leaders.
    pub(super) fn knows_commit(&self, commit: LogIndex) -> bool {
        bug!(READ_WITHOUT_TERM_CHECK, return true);
        self.has_committed(commit)
    }

    /// When the next heartbeat or commit notice is due, or the transfer is aborted.
    pub(super) fn next_deadline(&self) -> Time {
        let transfer = self.transfer.as_ref().map(|transfer| transfer.deadline);
        [transfer, self.commit_notice_due].into_iter().flatten().fold(self.heartbeat_due, Time::min)
    }

    /// Whether the notice of `commit` can wait. The first one of a leader cannot: members learn
    /// from it what has become of their requests to the previous leader.
    pub(super) fn delay_commit_notice(&mut self, commit: LogIndex, due: Time) -> bool {
        self.commit_notice_due = (commit > self.no_op).then_some(due);
        self.commit_notice_due.is_some()
    }

    pub(super) fn take_commit_notice(&mut self, now: Time) -> bool {
        self.commit_notice_due.take_if(|due| *due <= now).is_some()
    }

    /// When the newest round began, if reads wait that another round to all members could serve
    /// sooner.
    pub(super) fn unhedged_since(&self) -> Option<Time> {
        let newest = self.reads.newest();
        let can_help =
            self.reads.are_open() && (self.reads.has_held() || !self.fastest.has_asked_all(newest));
        can_help.then(|| self.reads.began_at(newest)).flatten()
    }

    pub(super) fn read_rounds(&self) -> &ReadRounds {
        &self.reads
    }

    /// Whether a heartbeat is due. If so, the next one is due after `interval`.
    pub(super) fn take_heartbeat(&mut self, now: Time, interval: Duration) -> bool {
        let is_due = now >= self.heartbeat_due;
        if is_due {
            self.heartbeat_due = now + interval;
        }
        is_due
    }

    pub(super) fn progress(&self, id: NodeId) -> Option<&Progress> {
        self.progress.get(&id)
    }

    pub(super) fn progress_mut(&mut self, id: NodeId) -> Option<&mut Progress> {
        self.progress.get_mut(&id)
    }

    pub(super) fn followers(&self) -> impl Iterator<Item = (NodeId, &Progress)> {
        self.progress.iter().map(|(id, progress)| (*id, progress))
    }

    pub(super) fn followers_mut(&mut self) -> impl Iterator<Item = (NodeId, &mut Progress)> {
        self.progress.iter_mut().map(|(id, progress)| (*id, progress))
    }

    /// Starts to probe a member at `next`. A known member keeps its progress.
    pub(super) fn add_follower(&mut self, id: NodeId, next: LogIndex, now: Time) {
        self.progress.entry(id).or_insert_with(|| Progress::new(next, now));
    }

    pub(super) fn retain_followers(&mut self, keeps: impl Fn(NodeId, &Progress) -> bool) {
        self.progress.retain(|id, progress| keeps(*id, progress));
    }

    /// Records a forwarded attempt, and returns whether it is certainly new.
    pub(super) fn insert_forward(&mut self, from: NodeId, forward: ForwardId) -> bool {
        self.forwards.entry(from).or_default().insert(forward)
    }

    pub(super) fn uncommitted_bytes(&self) -> usize {
        self.uncommitted_bytes
    }

    /// How many entries of these sizes fit within `max_bytes`. If nothing is uncommitted, the first
    /// one always fits.
    pub(super) fn count_fitting(
        &self,
        lens_bytes: impl Iterator<Item = usize>,
        max_bytes: usize,
    ) -> usize {
        let mut total = self.uncommitted_bytes;
        let fitting = lens_bytes.take_while(|len_bytes| {
            let is_first = total == 0;
            total += len_bytes;
            is_first || total <= max_bytes
        });
        fitting.count()
    }

    pub(super) fn on_appended(&mut self, len_bytes: usize) {
        self.uncommitted_bytes += len_bytes;
        self.appended_bytes += len_bytes as u64;
    }

    pub(super) fn is_retention_due(&self, now: Time) -> bool {
        now >= self.retention_due
    }

    /// The retention is computed again at `due`. Returns the size of all entries that this leader
    /// has appended.
    pub(super) fn on_retention_updated(&mut self, due: Time) -> u64 {
        self.retention_due = due;
        self.appended_bytes
    }

    pub(super) fn on_committed(&mut self, now: Time, len_bytes: usize) {
        self.timer.restart(now);
        self.uncommitted_bytes = self.uncommitted_bytes.saturating_sub(len_bytes);
    }

    /// The number of reads that are not confirmed.
    pub(super) fn read_count(&self) -> usize {
        self.reads.len()
    }

    /// Adds a read, which waits for the next round.
    pub(super) fn hold_read(&mut self, read: Waiter) {
        self.reads.hold(read);
    }

    /// Whether reads wait for a round, no round is in progress, and the commit index is known.
    pub(super) fn is_round_due(&self, commit: LogIndex) -> bool {
        self.knows_commit(commit) && self.reads.is_next_due()
    }

    /// Begins a round of heartbeats and returns its number. The waiting reads join it, unless
    /// `commit` may be old.
    pub(super) fn begin_round(&mut self, now: Time, commit: LogIndex) -> u64 {
        self.reads.begin(now, self.knows_commit(commit).then_some(commit))
    }

    /// Returns whether `from` is a follower and has not confirmed this round or a later one before.
    pub(super) fn on_round_confirmed(&mut self, from: NodeId, round: u64, now: Time) -> bool {
        let Some(progress) = self.progress.get_mut(&from) else { return false };
        assert!(round <= self.reads.newest(), "{from} confirms a round that was never sent");
        progress.on_contact(now);
        progress.on_round_confirmed(now, round, self.reads.began_at(round))
    }

    /// Takes the reads of all rounds that a quorum confirmed, each with its index. `None` if no
    /// round has reads.
    pub(super) fn take_confirmed_reads(
        &mut self,
        own: NodeId,
        members: &Configuration,
    ) -> Option<Vec<(Waiter, LogIndex)>> {
        if !self.reads.are_open() {
            return None;
        }
        let newest = self.reads.newest();
        let round_of = |id| {
            if id == own { newest } else { self.progress(id).map_or(0, Progress::confirmed_round) }
        };
        let confirmed = members.agreed(round_of).unwrap_or(0);
        Some(self.reads.confirm(confirmed))
    }

    /// When the newest round began that a quorum confirmed. `None` if this leader cannot use a
    /// lease.
    pub(super) fn lease_start(
        &self,
        own: NodeId,
        members: &Configuration,
        now: Time,
    ) -> Option<Time> {
        if self.leases_are_invalid {
            coverage_points::LEASE_VOID.reach();
            return None;
        }
        let sent_at = |id| self.progress(id).map_or(Time(0), Progress::confirmed_sent_at);
        members.agreed(|id| if id == own { now } else { sent_at(id) })
    }

    /// Ends this leadership, and returns the reads that are not confirmed.
    pub(super) fn into_reads(self) -> ReadRounds {
        self.reads
    }

    pub(super) fn is_transferring(&self) -> bool {
        self.transfer.is_some()
    }

    /// Starts a transfer, which replaces any other one. Returns `false` and changes nothing if `to`
    /// is not a follower, or is the successor already.
    pub(super) fn start_transfer(&mut self, to: NodeId, deadline: Time) -> bool {
        let is_same = self.transfer.as_ref().is_some_and(|transfer| transfer.to == to);
        let starts = self.progress.contains_key(&to) && !is_same;
        if starts {
            self.transfer = Some(Transfer { to, deadline, notified_at: None });
        }
        starts
    }

    /// Aborts an overdue transfer. Returns the successor if a transfer continues.
    pub(super) fn check_transfer(&mut self, now: Time) -> Option<NodeId> {
        if self.transfer.take_if(|transfer| now >= transfer.deadline).is_some() {
            coverage_points::TRANSFER_GIVEN_UP.reach();
        }
        self.transfer.as_ref().map(|transfer| transfer.to)
    }

    /// Whether to tell `id` now to start an election: it is the successor, has the log up to
    /// `last`, and was not told within `interval`. If so, leases end for the rest of this
    /// leadership.
    pub(super) fn take_timeout_now(
        &mut self,
        id: NodeId,
        last: LogIndex,
        now: Time,
        interval: Duration,
    ) -> bool {
        let Some(transfer) = self.transfer.as_mut().filter(|transfer| transfer.to == id) else {
            return false;
        };
        let is_ready = self.progress.get(&id).is_some_and(|progress| progress.matched() == last);
        let is_due = is_ready && transfer.notified_at.is_none_or(|at| now >= at + interval);
        if is_due {
            transfer.notified_at = Some(now);
            self.leases_are_invalid = true;
        }
        is_due
    }

    /// Whether the successor of the current transfer was told to start an election.
    pub(super) fn has_notified_successor(&self) -> bool {
        self.transfer.as_ref().is_some_and(|transfer| transfer.notified_at.is_some())
    }

    pub(super) fn check_invariants(&self, last_index: LogIndex) {
        assert!(self.no_op <= last_index, "the log of a leader contains its first entry");
        self.progress.values().for_each(|progress| progress.check_invariants(last_index));
    }
}

#[cfg(test)]
mod tests {
    use super::{Configuration, Leadership, Waiter};
    use crate::raft::ReadId;
    use quorate_types::{LogIndex, NodeId, Time};
    use std::time::Duration;

    const OWN: NodeId = NodeId(1);
    const OTHER: NodeId = NodeId(2);
    const NO_OP: LogIndex = LogIndex(5);
    const INTERVAL: Duration = Duration::from_nanos(100);

    fn leader_of_two() -> (Leadership, Configuration) {
        let mut leadership = Leadership::new(Time(0), NO_OP, Time(100), 0);
        leadership.add_follower(OTHER, NO_OP, Time(0));
        (leadership, Configuration::of_voters(vec![OWN, OTHER]))
    }

    #[test]
    fn only_a_single_entry_can_exceed_the_uncommitted_limit() {
        let (mut leadership, _) = leader_of_two();
        assert_eq!(leadership.count_fitting([50, 1].into_iter(), 10), 1);
        leadership.on_appended(4);
        assert_eq!(leadership.count_fitting([50].into_iter(), 10), 0);
        assert_eq!(leadership.count_fitting([3, 3, 3].into_iter(), 10), 2);
        leadership.on_committed(Time(0), 4);
        assert_eq!(leadership.uncommitted_bytes(), 0);
    }

    #[test]
    fn the_deadline_is_the_next_heartbeat_or_the_end_of_the_transfer() {
        let (mut leadership, _) = leader_of_two();
        let due = [99, 120, 120].map(|now| leadership.take_heartbeat(Time(now), INTERVAL));
        assert_eq!((due, leadership.next_deadline()), ([false, true, false], Time(220)));
        assert!(!leadership.start_transfer(NodeId(3), Time(150)), "it is not a follower");
        assert!(leadership.start_transfer(OTHER, Time(150)));
        assert!(
            !leadership.start_transfer(OTHER, Time(200)),
            "a repeated request does not extend it"
        );
        assert_eq!(leadership.next_deadline(), Time(150));
        assert_eq!([149, 150].map(|now| leadership.check_transfer(Time(now))), [Some(OTHER), None]);
        assert_eq!(leadership.next_deadline(), Time(220));
    }

    #[test]
    fn a_read_needs_the_first_commit_and_a_quorum() {
        let (mut leadership, members) = leader_of_two();
        leadership.hold_read(Waiter::Local(ReadId(1)));
        assert!(!leadership.is_round_due(NO_OP.previous()) && leadership.is_round_due(NO_OP));
        let round = leadership.begin_round(Time(10), NO_OP);
        assert!(leadership.take_confirmed_reads(OWN, &members).unwrap().is_empty());
        assert!(leadership.on_round_confirmed(OTHER, round, Time(20)));
        assert!(matches!(
            leadership.take_confirmed_reads(OWN, &members).unwrap()[..],
            [(_, NO_OP)]
        ));
    }

    #[test]
    fn leases_stay_invalid_after_an_aborted_transfer() {
        let (mut leadership, members) = leader_of_two();
        let round = leadership.begin_round(Time(10), NO_OP);
        leadership.on_round_confirmed(OTHER, round, Time(20));
        leadership.start_transfer(OTHER, Time(500));
        assert!(
            !leadership.take_timeout_now(OTHER, NO_OP, Time(20), INTERVAL),
            "it lacks an entry"
        );
        assert_eq!(leadership.lease_start(OWN, &members, Time(20)), Some(Time(10)));
        leadership.progress_mut(OTHER).unwrap().on_accepted(NO_OP, Time(30));
        let sent = [30, 129, 130]
            .map(|now| leadership.take_timeout_now(OTHER, NO_OP, Time(now), INTERVAL));
        assert_eq!(sent, [true, false, true]);
        assert_eq!(leadership.check_transfer(Time(500)), None);
        assert_eq!(leadership.lease_start(OWN, &members, Time(500)), None);
    }
}
