//! What a leader knows about another member.
//!
//! Problem: a follower should get entries without a pause for each response. But the amount of
//! unacknowledged data must have a limit, and a leader with a wrong guess must find the right
//! position quickly.
//!
//! Idea: three states. *Probe*: one message at a time until one is accepted. *Replicate*: many
//! messages, within a window of messages and bytes. *Snapshot*: the entries that the member needs
//! are gone, also from the disk.
//!
//! **Invariant:** `matched < next`. `matched` never decreases within one leadership, unless the
//! member has lost entries.
//!
//! Source: dissertation §10.2.1 (pipelining), §10.2.2 (flow control).

mod meter;
mod outgoing;

use super::catch_up::CatchUp;
use super::config::{Config, next_multiple};
use meter::Meter;
pub(super) use outgoing::OutgoingSnapshot;
use quorate_types::{LogIndex, NodeId, Time};
use std::collections::VecDeque;
use std::time::Duration;

/// After this many rejections of an acknowledged entry in a row, the member has lost it. Fewer can
/// be old messages.
const MAX_DENIALS: u32 = 3;

/// How a leader sends to a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProgressState {
    /// One `Append` at a time, because the last common entry is unknown.
    Probe,
    /// Many `Append`s at a time.
    Replicate,
    /// A snapshot, chunk by chunk.
    Snapshot,
}

/// What a leader knows about another member.
#[derive(Clone, Debug)]
pub struct Progress {
    matched: LogIndex,
    next: LogIndex,
    state: ProgressState,
    /// Unacknowledged `Append`s: the last entry and the size of each one.
    in_flight: VecDeque<(LogIndex, usize)>,
    in_flight_bytes: usize,
    /// Whether the single message of `Probe` is unacknowledged.
    is_probing: bool,
    /// When the oldest unacknowledged message was sent or the last response arrived. After a
    /// timeout, the leader sends again.
    waiting_since: Time,
    /// The newest commit index that was sent to this member.
    commit_sent: LogIndex,
    /// Until when its clients probably wait for new commit indexes.
    reads_until: Time,
    /// When the last `Append` was sent, and until when the next one waits for more entries.
    sent_at: Time,
    deferred_until: Option<Time>,
    /// How often this member has rejected an entry that it had acknowledged, since its last
    /// acknowledgment.
    denials: u32,
    last_contact: Time,
    /// The newest round of heartbeats that this member confirmed.
    confirmed_round: u64,
    /// When that response arrived. At first, when the leader began to track this member.
    confirmed_at: Time,
    /// When that round was sent; 0 if there is none.
    confirmed_sent_at: Time,
    /// Only in state `Snapshot`.
    snapshot: Option<OutgoingSnapshot>,
    /// The first entry that is being read from the disk. Only in state `Replicate`.
    reading: Option<LogIndex>,
    /// When the member last acknowledged something new.
    progressed_at: Time,
    meter: Option<Meter>,
    /// Until when the member counts as damaged, unless it says so again.
    damaged_until: Time,
}

impl Progress {
    pub(super) fn new(next: LogIndex, now: Time) -> Self {
        Progress {
            matched: LogIndex(0),
            next,
            state: ProgressState::Probe,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            is_probing: false,
            waiting_since: now,
            commit_sent: LogIndex(0),
            reads_until: Time(0),
            sent_at: now,
            deferred_until: None,
            denials: 0,
            last_contact: now,
            confirmed_round: 0,
            confirmed_at: now,
            confirmed_sent_at: Time(0),
            snapshot: None,
            reading: None,
            progressed_at: now,
            meter: None,
            damaged_until: Time(0),
        }
    }

    /// The log of this member is durable and equal to that of the leader up to here.
    #[must_use]
    pub fn matched(&self) -> LogIndex {
        self.matched
    }

    /// The last entry that this member does not need, after the installation of its snapshot if
    /// there is one. `None` while that snapshot is not yet selected.
    pub(super) fn unneeded_up_to(&self) -> Option<LogIndex> {
        match &self.snapshot {
            Some(snapshot) => snapshot.index(),
            None => Some(self.matched),
        }
    }

    /// The next entry to send.
    #[must_use]
    pub fn next(&self) -> LogIndex {
        self.next
    }

    #[must_use]
    pub fn state(&self) -> ProgressState {
        self.state
    }

    #[must_use]
    pub fn in_flight_appends(&self) -> usize {
        self.in_flight.len()
    }

    /// When the leader last heard from this member.
    #[must_use]
    pub fn last_contact(&self) -> Time {
        self.last_contact
    }

    pub(super) fn on_contact(&mut self, now: Time) {
        self.last_contact = now;
    }

    /// Whether the leader heard from this member within `timeout`.
    pub(super) fn is_active(&self, now: Time, timeout: Duration) -> bool {
        now < self.last_contact + timeout
    }

    /// The member has confirmed a round of heartbeats. Returns whether it is newer than the last
    /// one. `sent_at` is `None` if that is long ago.
    pub(super) fn on_round_confirmed(
        &mut self,
        now: Time,
        round: u64,
        sent_at: Option<Time>,
    ) -> bool {
        let is_newer = round > self.confirmed_round;
        if is_newer {
            self.confirmed_round = round;
            self.confirmed_at = now;
            self.confirmed_sent_at = self.confirmed_sent_at.max(sent_at.unwrap_or_default());
        }
        is_newer
    }

    /// Whether this member has confirmed a round within `timeout`. A keepalive confirms none.
    pub(super) fn confirms(&self, now: Time, timeout: Duration) -> bool {
        now < self.confirmed_at + timeout
    }

    pub(super) fn confirmed_round(&self) -> u64 {
        self.confirmed_round
    }

    pub(super) fn confirmed_sent_at(&self) -> Time {
        self.confirmed_sent_at
    }

    /// A commit index was sent to this member. Returns whether it is newer than the last one.
    pub(super) fn on_commit_sent(&mut self, commit: LogIndex) -> bool {
        let is_newer = commit > self.commit_sent;
        self.commit_sent = self.commit_sent.max(commit);
        is_newer
    }

    pub(super) fn on_read(&mut self, until: Time) {
        self.reads_until = until;
        self.deferred_until = None;
    }

    /// The whole log is committed. If the others have done that sooner, this member gets one
    /// `Append` in each `delay`. So it syncs less often. A commit that takes longer than `delay`
    /// defers nothing.
    pub(super) fn on_all_committed(&mut self, now: Time, commit: LogIndex, delay: Duration) {
        let is_slower =
            self.state == ProgressState::Replicate && self.matched < commit && self.next > commit;
        let until = next_multiple(self.sent_at, delay);
        if is_slower && !self.is_reading(now) && now < until {
            self.deferred_until = Some(until);
        }
    }

    /// When deferred entries up to `last` must be sent, if there are any.
    pub(super) fn deferred_until(&self, last: LogIndex) -> Option<Time> {
        self.deferred_until.filter(|_| self.next <= last)
    }

    /// Ends the deferral if it is over. Returns whether it continues.
    pub(super) fn check_deferral(&mut self, now: Time) -> bool {
        self.deferred_until.take_if(|until| *until <= now);
        self.deferred_until.is_some()
    }

    pub(super) fn is_reading(&self, now: Time) -> bool {
        now < self.reads_until
    }

    /// Whether the member has the entry at `index`, and was told that it is committed.
    pub(super) fn knows_committed(&self, index: LogIndex) -> bool {
        self.commit_sent.min(self.matched) >= index
    }

    /// The member has rejected the last entry that it had acknowledged.
    pub(super) fn on_denied(&mut self) {
        self.denials = self.denials.saturating_add(1);
        if self.state == ProgressState::Replicate {
            self.become_probe(self.matched.next());
        }
    }

    /// Whether the member has lost acknowledged entries.
    pub(super) fn has_lost_log(&self) -> bool {
        self.denials >= MAX_DENIALS
    }

    pub(super) fn on_damaged(&mut self, until: Time) {
        self.damaged_until = until;
    }

    pub(super) fn is_damaged(&self, now: Time) -> bool {
        now < self.damaged_until
    }

    /// Whether a damaged member still needs the snapshot that is being sent, whichever entries it
    /// acknowledges.
    pub(super) fn awaits_repair(&self, now: Time) -> bool {
        let chunk = self.snapshot.as_ref().and_then(OutgoingSnapshot::unacknowledged);
        self.is_damaged(now) && !chunk.is_some_and(|(_, (_, _, is_last))| is_last)
    }

    /// Whether another `Append` can be sent now.
    pub(super) fn may_send(&self, config: &Config) -> bool {
        match self.state {
            ProgressState::Probe => !self.is_probing,
            ProgressState::Replicate => {
                self.in_flight.len() < config.max_inflight_appends
                    && self.in_flight_bytes < config.max_inflight_bytes
            }
            ProgressState::Snapshot => false,
        }
    }

    /// Whether an `Append` is unacknowledged.
    pub(super) fn is_waiting(&self) -> bool {
        self.is_probing || !self.in_flight.is_empty()
    }

    /// Whether the oldest unacknowledged message has had no response for `timeout`.
    pub(super) fn is_overdue(&self, now: Time, timeout: Duration) -> bool {
        now >= self.waiting_since + timeout
    }

    /// Something was sent again.
    pub(super) fn wait_again(&mut self, now: Time) {
        self.waiting_since = now;
    }

    pub(super) fn on_sent(&mut self, last: LogIndex, len_bytes: usize, now: Time) {
        self.sent_at = now;
        match self.state {
            ProgressState::Probe => {
                self.is_probing = true;
                self.waiting_since = now;
            }
            ProgressState::Replicate => {
                if self.in_flight.is_empty() {
                    self.waiting_since = now;
                }
                self.next = last.next();
                self.in_flight.push_back((last, len_bytes));
                self.in_flight_bytes += len_bytes;
            }
            ProgressState::Snapshot => panic!("no entries are sent during a snapshot"),
        }
    }

    /// The log of this member is durable and equal up to `matched`.
    pub(super) fn on_accepted(&mut self, matched: LogIndex, now: Time) {
        let is_news = matched > self.matched;
        if matched >= self.matched {
            self.denials = 0;
        }
        self.matched = self.matched.max(matched);
        match self.state {
            ProgressState::Probe if is_news || matched.next() >= self.next => {
                self.become_replicate();
            }
            ProgressState::Probe => {}
            ProgressState::Snapshot => self.next = self.next.max(matched.next()),
            ProgressState::Replicate => {
                self.next = self.next.max(matched.next());
                while self.in_flight.front().is_some_and(|(last, _)| *last <= matched) {
                    let (_, len_bytes) =
                        self.in_flight.pop_front().expect("the front was checked above");
                    self.in_flight_bytes -= len_bytes;
                    self.on_received(len_bytes, now);
                }
            }
        }
        if is_news {
            self.waiting_since = now;
            self.progressed_at = now;
        }
    }

    /// The member has acknowledged entries or a chunk of a snapshot.
    pub(super) fn on_received(&mut self, len_bytes: usize, now: Time) {
        self.progressed_at = now;
        if let Some(meter) = &mut self.meter {
            meter.received_bytes += len_bytes as u64;
        }
    }

    pub(super) fn progressed_at(&self) -> Time {
        self.progressed_at
    }

    /// Whether to read the next entries from the disk now: no read is in progress, and the window
    /// is not full.
    pub(super) fn begin_read(&mut self, window_bytes: usize) -> bool {
        let begins = self.reading != Some(self.next) && self.in_flight_bytes < window_bytes;
        if begins {
            self.reading = Some(self.next);
            self.meter.get_or_insert_default();
        }
        begins
    }

    /// Entries from `first` on were read. Returns whether they must be sent next.
    pub(super) fn end_read(&mut self, first: LogIndex) -> bool {
        self.reading.take_if(|reading| *reading == first).is_some_and(|first| first == self.next)
    }

    /// The member has all entries that are only on the disk.
    pub(super) fn on_caught_up(&mut self) {
        self.meter = None;
    }

    /// Measures the speed of a member that catches up, over `interval`.
    pub(super) fn measure(&mut self, now: Time, interval: Duration, appended_bytes: u64) {
        self.meter.iter_mut().for_each(|meter| meter.measure(now, interval, appended_bytes));
    }

    /// `None` unless this member is catching up.
    pub(super) fn catch_up(&self, member: NodeId, commit: LogIndex) -> Option<CatchUp> {
        let meter = self.meter.as_ref()?;
        let snapshot = self.snapshot.as_ref().and_then(OutgoingSnapshot::index);
        Some(CatchUp {
            member,
            snapshot,
            lag: commit.0.saturating_sub(snapshot.unwrap_or(self.matched).0),
            received_bytes: meter.received_bytes,
            received_bytes_per_s: meter.rates.map(|(received, _)| received),
            written_bytes_per_s: meter.rates.map_or(0, |(_, written)| written),
        })
    }

    /// Whether a rejection of the entry at `rejected` is new information. An old message must not
    /// undo later progress.
    pub(super) fn accepts_rejection(&self, rejected: LogIndex) -> bool {
        match self.state {
            ProgressState::Probe => self.is_probing && rejected.next() == self.next,
            ProgressState::Replicate => rejected > self.matched,
            ProgressState::Snapshot => false,
        }
    }

    /// Sends entries from `next` on, one message at a time.
    pub(super) fn become_probe(&mut self, next: LogIndex) {
        self.enter(ProgressState::Probe);
        self.next = next.max(self.matched.next());
    }

    /// The logs are equal up to `matched`, so many messages can be sent at a time.
    pub(super) fn become_replicate(&mut self) {
        self.enter(ProgressState::Replicate);
        self.next = self.matched.next();
    }

    /// The log no longer contains the entries that this member needs.
    pub(super) fn become_snapshot(&mut self, now: Time) {
        self.enter(ProgressState::Snapshot);
        self.waiting_since = now;
        self.snapshot = Some(OutgoingSnapshot::default());
        self.meter.get_or_insert_default();
    }

    pub(super) fn snapshot(&mut self) -> Option<&mut OutgoingSnapshot> {
        self.snapshot.as_mut()
    }

    /// Whether the member already has everything in the snapshot that is being sent.
    pub(super) fn has_outgrown_snapshot(&self) -> bool {
        let index = self.snapshot.as_ref().and_then(OutgoingSnapshot::index);
        index.is_some_and(|index| index <= self.matched)
    }

    fn enter(&mut self, state: ProgressState) {
        self.state = state;
        self.in_flight.clear();
        self.in_flight_bytes = 0;
        self.is_probing = false;
        self.snapshot = None;
        self.reading = None;
    }

    pub(super) fn check_invariants(&self, last_index: LogIndex) {
        assert!(
            self.matched < self.next && self.matched <= last_index,
            "`matched` is before `next` and in the log"
        );
        assert!(self.next <= last_index.next(), "only entries in the log are sent");
        assert_eq!(
            self.in_flight.iter().map(|(_, len)| len).sum::<usize>(),
            self.in_flight_bytes,
            "the size of the entries in flight is correct"
        );
        assert_eq!(
            self.snapshot.is_some(),
            self.state == ProgressState::Snapshot,
            "a snapshot is sent exactly in state `Snapshot`"
        );
    }
}
