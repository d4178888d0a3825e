//! One shard in the memory of a [`Follower`](crate::Follower).
//!
//! **Problem:** a cut can have the decision for a transaction that this shard has only prepared.
//! Replicas need its effects now, but the state hashes in the log do not include them yet.
//!
//! **Idea:** those effects are applied *early*, and undone before the next entry. When the log
//! finishes the transaction, they are applied again, but not sent again.
//!
//! **Invariant:** between two steps, the dataset has all effects of the committed transactions of
//! the cut, and each was sent once.

use crate::history::Span;
use crate::replay::redis_entry;
use crate::segment::Segment;
use crate::source::{ObjectError, Objects, ReadError};
use quorate_consensus::raft::{Entry, Payload};
use quorate_node::{EntrySequence, RedisEntry, shown_ahead_ms};
use quorate_redis_data::{Dataset, Effect, ReplicaStream, Savepoint, TransactionId};
use quorate_types::{LogIndex, bug, reach};
use std::collections::BTreeSet;

/// All deadlines are sent again when the clock of the shard has moved this far from the wall clock.
const DRIFT_MAX_MS: u64 = 750;

/// How far the history of a shard was followed.
#[derive(Clone)]
pub(crate) struct Cursor {
    pub applied: LogIndex,
    /// The segment that probably has the next entry. A new leader can divide the log in another
    /// way.
    pub segment: u64,
    /// The ids of the snapshots of the span. They tell it from a span with another log.
    snapshots: BTreeSet<u64>,
}

/// Segments that were read, each with the error for a wrong state hash after it.
pub(crate) type Unapplied = Vec<(Segment, ReadError)>;

impl Cursor {
    pub fn new(span: &Span, applied: LogIndex, segment: u64) -> Cursor {
        let snapshots = span.snapshots.iter().map(|snapshot| snapshot.id).collect();
        Cursor { applied, segment, snapshots }
    }

    /// For a shard that the split at this index has created. Its first state has the id 0.
    pub fn after_split(applied: LogIndex) -> Cursor {
        Cursor { applied, segment: 0, snapshots: [0].into() }
    }

    pub fn is_in(&self, span: &Span) -> bool {
        span.snapshots.iter().any(|snapshot| self.snapshots.contains(&snapshot.id))
    }

    /// The segment of its span at which reading begins.
    pub fn first_segment(&self, span: &Span) -> u64 {
        self.segment.min(span.end.saturating_sub(1)).max(span.snapshots[0].number)
    }

    /// Reads the segments with the entries up to `upto`, and returns the cursor after that entry.
    /// [`ReadError::NotCovered`] if the span does not continue here.
    pub fn read(
        &self,
        objects: Objects<'_>,
        span: &Span,
        upto: LogIndex,
    ) -> Result<(Unapplied, Cursor), ReadError> {
        if !self.is_in(span) {
            return Err(ReadError::NotCovered);
        } else if upto <= self.applied {
            return Ok((Vec::new(), Cursor::new(span, self.applied, self.segment)));
        }

        let mut first = self.first_segment(span);
        while first == span.end || objects.segment(first)?.after > self.applied {
            if first == span.snapshots[0].number {
                return Err(ReadError::NotCovered);
            }
            first -= 1;
        }

        let mut unapplied = Unapplied::new();
        let mut reached = self.applied;
        for number in first..span.end {
            let segment = objects.segment(number)?;
            if segment.after > reached {
                return Err(objects.segment_error(number, ObjectError::Damaged));
            }
            reached = reached.max(segment.last());
            unapplied.push((segment, objects.segment_error(number, ObjectError::WrongHash)));

            if reached >= upto {
                let next = number + u64::from(reached == upto);
                return Ok((unapplied, Cursor::new(span, upto, next)));
            }
        }
        Err(ReadError::NotCovered)
    }
}

pub(crate) struct FollowedShard {
    pub dataset: Dataset,
    pub cursor: Cursor,
    /// What was added to the deadlines that replicas have.
    pub shift_ms: i64,
    /// Only one shard sends the functions, because all have the same ones.
    has_functions: bool,
    last: EntrySequence,
    /// As [`RedisShard::ahead_ms`](crate::RedisShard::ahead_ms).
    ahead_ms: i64,
    /// The prepared transactions whose effects were sent, and the state before these.
    early: BTreeSet<TransactionId>,
    before_early: Option<Savepoint>,
    /// Whether such a transaction was aborted after all, as by a forced recovery.
    pub has_sent_too_much: bool,
}

impl FollowedShard {
    pub fn new(
        number: usize,
        dataset: Dataset,
        cursor: Cursor,
        last: EntrySequence,
        ahead_ms: i64,
    ) -> FollowedShard {
        FollowedShard {
            dataset,
            cursor,
            shift_ms: shown_ahead_ms(ahead_ms),
            has_functions: number == 0,
            last,
            ahead_ms,
            early: BTreeSet::new(),
            before_early: None,
            has_sent_too_much: false,
        }
    }

    /// Applies the entries up to the cursor `to`. Returns the shards that splits have created.
    /// After an error, the data must not be used.
    pub fn advance(
        &mut self,
        unapplied: Unapplied,
        to: Cursor,
        stream: &mut ReplicaStream,
    ) -> Result<Vec<(usize, FollowedShard)>, ReadError> {
        let mut children = Vec::new();
        for (segment, wrong_hash) in unapplied {
            self.undo_early();
            for (at_ms, entry) in &segment.entries {
                if entry.index == self.cursor.applied.next() && entry.index <= to.applied {
                    children.extend(self.apply(*at_ms, entry, stream));
                }
            }

            let hash = segment.hash.filter(|_| segment.last() == self.cursor.applied);
            if hash.is_some_and(|hash| hash != self.dataset.state_hash()) {
                return Err(wrong_hash);
            }
        }
        stream.send_stale(&self.dataset);

        assert_eq!(self.cursor.applied, to.applied, "the segments have no hole");
        self.cursor = to;
        Ok(children)
    }

    /// As on a replica of the shard, an entry that is void or cannot be decoded changes nothing.
    fn apply(
        &mut self,
        at_ms: i64,
        entry: &Entry,
        stream: &mut ReplicaStream,
    ) -> Option<(usize, FollowedShard)> {
        self.cursor.applied = entry.index;
        let valid = redis_entry(entry).filter(|next| next.sequence.follows(self.last))?;
        self.last = valid.sequence;
        self.ahead_ms = at_ms.saturating_sub(valid.at.0);

        let mut sent = 0;
        for (position, effect) in valid.effects.iter().enumerate() {
            if sent > 0 {
                sent -= 1;
                self.dataset.apply(effect);
            } else {
                sent = self.count_sent(effect, &valid.effects[position + 1..]);
                self.send(effect, stream);
            }
        }

        let Payload::Command(command) = &entry.payload else { return None };
        let at = RedisEntry::split_at(command)?;
        reach!("follower: a shard was split");
        stream.send_stale(&self.dataset);
        let dataset = self.dataset.split_off(at);
        let cursor = Cursor::after_split(entry.index);
        let child = FollowedShard::new(at.into(), dataset, cursor, self.last, self.ahead_ms);
        Some((at.into(), FollowedShard { shift_ms: self.shift_ms, ..child }))
    }

    /// How many of the `later` effects were sent early, because `effect` finishes their
    /// transaction.
    fn count_sent(&mut self, effect: &Effect, later: &[Effect]) -> usize {
        let finished = self.dataset.finished_by(effect);
        let Some(id) = finished.filter(|id| self.early.remove(id)) else { return 0 };

        let sent = self.dataset.effects_of_prepared(id);
        if later.starts_with(&sent) {
            return sent.len();
        }
        self.has_sent_too_much = true;
        0
    }

    fn send(&mut self, effect: &Effect, stream: &mut ReplicaStream) {
        if effect.database == self.dataset.library_database() && !self.has_functions {
            self.dataset.apply(effect);
        } else {
            stream.apply(&mut self.dataset, effect, self.shift_ms);
        }
    }

    /// Completes a cut in which these transactions are decided.
    pub fn complete(&mut self, decided: &BTreeSet<TransactionId>, stream: &mut ReplicaStream) {
        self.undo_early();

        let prepared = self.dataset.prepared_transactions();
        let mut committed = Vec::from_iter(prepared.filter(|id| decided.contains(id)));
        bug!(FOLLOWER_WAITS_FOR_FINISH, committed.clear());
        if !committed.is_empty() {
            reach!("follower: a cut had a decided transaction that a shard had only prepared");
            self.dataset.record();
            self.before_early = Some(self.dataset.savepoint());
        }
        for id in committed {
            let is_unsent = self.early.insert(id);
            for effect in self.dataset.effects_of_prepared(id) {
                if is_unsent {
                    self.send(&effect, stream);
                } else {
                    self.dataset.apply(&effect);
                }
            }
        }
        stream.send_stale(&self.dataset);

        let shift_ms = shown_ahead_ms(self.ahead_ms);
        if shift_ms.abs_diff(self.shift_ms) > DRIFT_MAX_MS {
            self.shift_ms = shift_ms;
            stream.renew_deadlines(&self.dataset, shift_ms);
        }
    }

    fn undo_early(&mut self) {
        if let Some(savepoint) = self.before_early.take() {
            self.dataset.retract(savepoint);
            self.dataset.stop_recording();
        }
    }
}
