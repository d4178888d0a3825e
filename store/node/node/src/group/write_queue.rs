//! The writes of etcd clients that wait until the state machine has time for them.
//!
//! **Problem:** a write in the log must be applied, even after its client has given up. If writes
//! arrive faster than the machine applies them, all responses are late.
//!
//! **Idea:** the log gets only as many writes as the machine has recently applied in [`BACKLOG`].
//! The others wait here, where they can still be [refused](crate::overload) or dropped.
//!
//! **Invariants:** only the work of the machine counts as waiting time, so a slow disk or an
//! election causes no refusal. Writes of keys leave in the order of their arrival. Other commands,
//! such as renewals of leases and changes of members or users, never wait here.
//!
//! Source: ADR 76.

use super::pending::Pending;
use crate::input::{Effect, WriteRequest};
use crate::overload::Overload;
use quorate_kv::{By, Command};
use quorate_types::{RequestFailure, Time};
use std::collections::VecDeque;
use std::time::Duration;

/// How much work the log may contain for the machine.
const BACKLOG: Duration = Duration::from_millis(100);
/// A shorter batch says little about the speed of the machine, which keeps up anyway.
const BATCH_MIN: Duration = Duration::from_millis(10);
/// A write that is not committed after this time waits for a disk or the network. It no longer
/// keeps others back.
const COMMIT_WAIT_MAX: Duration = Duration::from_millis(50);
/// A step needs less even on a busy machine. If a batch takes longer, it has waited for a disk.
const STEP_TIME_MAX_NS: u64 = 4_000;

struct Waiting {
    sequence: u64,
    deadline: Time,
    /// The value of `busy_time` at its arrival. `None` for a write of the node itself, which is
    /// never refused.
    arrival: Option<Duration>,
}

pub(super) struct WriteQueue {
    /// It can contain writes that have ended, until the next [`WriteQueue::sweep`].
    waiting: VecDeque<Waiting>,
    /// How many entries the machine applies in [`BACKLOG`]; at least one.
    limit: u64,
    /// The unanswered writes that were released since `counted_since`.
    released: u64,
    counted_since: Time,
    /// How long the machine has worked in all, and since when it works on its current batch.
    busy_time: Duration,
    busy_since: Option<Time>,
    overload: Overload,
}

/// A batch of entries that the machine has applied.
#[derive(Clone, Copy)]
pub(super) struct Batch {
    pub entries: u64,
    pub steps: u64,
    /// How many of the entries are requests of this node.
    pub responses: u64,
    /// Whether more committed entries wait for the machine.
    pub has_more: bool,
}

impl WriteQueue {
    pub fn new() -> WriteQueue {
        WriteQueue {
            waiting: VecDeque::new(),
            limit: u64::MAX,
            released: 0,
            counted_since: Time(0),
            busy_time: Duration::ZERO,
            busy_since: None,
            overload: Overload::default(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Adds a write that `writes` holds, or releases it at once.
    pub fn push(&mut self, write: &WriteRequest, writes: &mut Pending) {
        let WriteRequest { envelope, deadline, .. } = write;
        let sequence = envelope.id.sequence;
        if !matches!(envelope.command, Command::Put(_) | Command::Delete(_) | Command::Txn(_)) {
            writes.release(sequence);
            return;
        }

        let arrival = (!matches!(envelope.by, Some(By::Node))).then_some(self.busy_time);
        self.waiting.push_back(Waiting { sequence, deadline: *deadline, arrival });
    }

    /// Releases the writes for which the machine has time, and ends those that have waited too
    /// long. `unapplied` is the number of committed entries that wait for the machine.
    pub fn release(
        &mut self,
        now: Time,
        unapplied: u64,
        writes: &mut Pending,
        out: &mut Vec<Effect>,
    ) {
        if now.since(self.counted_since) >= COMMIT_WAIT_MAX {
            (self.released, self.counted_since) = (0, now);
        }
        let backlog = unapplied.saturating_sub(self.progress(now)).max(self.released);
        // Other nodes can keep the machine busy. Then this one still sends a write at a time.
        let room_min = u64::from(!writes.has_sent() && !writes.has_unsent());
        let mut room = self.limit.saturating_sub(backlog).max(room_min);

        while let Some(&Waiting { sequence, deadline, arrival }) = self.waiting.front() {
            let failure = if deadline <= now {
                Some(RequestFailure::NotApplied)
            } else {
                let waited = arrival.map(|arrival| self.busy_time.saturating_sub(arrival));
                let is_refused = waited.is_some_and(|waited| self.overload.refuses(now, waited));
                is_refused.then_some(RequestFailure::Overloaded)
            };

            match failure {
                Some(failure) if writes.remove(sequence) => {
                    out.push(Effect::Fail { sequence, failure });
                }
                None if room == 0 => return,
                None if writes.release(sequence) => {
                    room -= 1;
                    self.released += 1;
                }
                // It has ended meanwhile.
                _ => {}
            }
            self.waiting.pop_front();
        }
    }

    /// How many entries of its current batch the machine has probably applied. Their successors are
    /// committed meanwhile, so that it need not wait for the disk.
    fn progress(&self, now: Time) -> u64 {
        let Some(since) = self.busy_since.filter(|_| self.limit < u64::MAX) else { return 0 };
        let elapsed = now.since(since).min(2 * BACKLOG);
        (u128::from(self.limit) * elapsed.as_nanos() / BACKLOG.as_nanos()) as u64
    }

    /// The machine has got entries.
    pub fn on_committed(&mut self, now: Time) {
        self.busy_since.get_or_insert(now);
    }

    pub fn on_applied(&mut self, now: Time, batch: Batch) {
        let elapsed = self.busy_since.map_or(Duration::ZERO, |since| now.since(since));
        let took = elapsed.min(Duration::from_nanos(batch.steps.saturating_mul(STEP_TIME_MAX_NS)));
        self.busy_time += took;
        self.busy_since = batch.has_more.then_some(now);
        self.released = self.released.saturating_sub(batch.responses);

        // The limit grows in steps, because one cheap batch can be among many costly ones.
        self.limit = self.limit.saturating_mul(2);
        if took >= BATCH_MIN {
            let fitting = u128::from(batch.entries) * BACKLOG.as_nanos() / took.as_nanos();
            self.limit = u64::try_from(fitting).unwrap_or(u64::MAX).clamp(1, self.limit);
        }
    }

    /// Forgets the writes that have ended.
    pub fn sweep(&mut self, writes: &Pending) {
        self.waiting.retain(|waiting| writes.is_held(waiting.sequence));
        if self.waiting.is_empty() {
            self.waiting = VecDeque::new();
        }
    }
}
