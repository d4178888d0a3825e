//! Loads a snapshot of a shard, and applies the log after it.
//!
//! **Invariant:** the result is compared with each state hash that the leader has stored on the
//! way.

use crate::history::{Snapshot, Span};
use crate::redis_shard::RedisShard;
use crate::source::{ObjectError, Objects, ReadError};
use quorate_consensus::raft::{Entry, Payload};
use quorate_kv::{Command, Envelope, Event, Kv};
use quorate_node::declaration::Data;
use quorate_node::{EntrySequence, RedisEntry, Split, last_entry};
use quorate_table::{SnapshotError, SnapshotWriter, TableError};
use quorate_types::{LogIndex, Revision, StateHash, bug};
use std::collections::BTreeMap;

/// Changes of etcd keys are committed when they have this size.
const BATCH_LEN_BYTES: usize = 16 << 20;
/// The number of compacted rows that are removed at a time.
const COMPACTED_ROWS: usize = 10_000;

/// The data of a shard at a log index.
pub enum Restored {
    Keys(Box<Kv>),
    Redis(Box<RedisShard>),
}

/// The undo or import that has written a part of its etcd keys to this store, but has not ended.
///
/// # Errors
/// [`TableError`].
pub fn unfinished_job(kv: &Kv) -> Result<Option<u64>, TableError> {
    let state = kv.view().merge_state()?;
    Ok(state.is_partial.then_some(state.job))
}

impl Restored {
    /// etcd keys must be committed.
    fn unfinished_job(&self) -> Result<Option<u64>, TableError> {
        match self {
            Restored::Keys(kv) => unfinished_job(kv),
            Restored::Redis(shard) => Ok(shard.unfinished_job()),
        }
    }

    /// Completes all comparisons, and returns the state hash.
    pub(crate) fn into_state_hash(self) -> Result<StateHash, ReadError> {
        match self {
            Restored::Keys(kv) => Ok(kv.state_hash()),
            Restored::Redis(shard) => shard.read(&mut |_| Ok(())),
        }
    }

    /// Fails with `error` unless the present state has this hash. Redis data fails only when it is
    /// read.
    pub(crate) fn expect(&mut self, hash: StateHash, error: ReadError) -> Result<(), ReadError> {
        match self {
            Restored::Keys(kv) if kv.state_hash() == hash => Ok(()),
            Restored::Keys(_) => Err(error),
            Restored::Redis(shard) => shard.expect(hash, error),
        }
    }
}

pub(crate) struct Replay<'a> {
    pub data: Restored,
    objects: Objects<'a>,
    snapshot: &'a Snapshot,
    /// Whether the last applied entry is a split.
    has_split: bool,
    applied: LogIndex,
    pub last: EntrySequence,
    /// The first segment that can have entries which are not applied.
    pub segment: u64,
    /// The times of the revisions that are not committed yet.
    times_ms: BTreeMap<Revision, i64>,
    /// The job that has written a part of its keys, and the last moment that may have none of them.
    unfinished: Option<(u64, i64)>,
}

impl<'a> Replay<'a> {
    /// `snapshot` is one of `span`.
    pub fn load(
        objects: Objects<'a>,
        span: &Span,
        snapshot: &'a Snapshot,
        data: Data,
    ) -> Result<Replay<'a>, ReadError> {
        let damaged = |part| objects.part_error(snapshot, part, ObjectError::Damaged);
        let mut rows = SnapshotWriter::new(objects.source.tables(data)?);
        for (number, part) in (0..).zip(objects.parts(snapshot)) {
            rows.store(&part?.rows).map_err(|error| match error {
                SnapshotError::Tables(error) => error.into(),
                _ => damaged(number),
            })?;
        }
        let tables = rows.finish().map_err(|_| damaged(0))?;
        let (last, _) = last_entry(&*tables)?;
        let data = match data {
            Data::Keys => Restored::Keys(Box::new(Kv::open(tables).map_err(|_| damaged(0))?)),
            Data::Redis => {
                let len_bytes = span.len_bytes_from(snapshot);
                let limits = objects.source.memory_limits();
                Restored::Redis(Box::new(RedisShard::new(tables, len_bytes, limits, damaged(0))?))
            }
        };
        let unfinished = data.unfinished_job()?.map(|job| (job, snapshot.at_ms - 1));
        Ok(Replay {
            data,
            unfinished,
            objects,
            snapshot,
            has_split: false,
            applied: snapshot.index,
            last,
            segment: snapshot.number,
            times_ms: BTreeMap::new(),
        })
    }

    /// Applies the entries of `span` up to the index `upto`, or until the store has `revision`.
    /// `observe` gets the changes of each revision, with its time.
    pub fn run(
        mut self,
        span: &Span,
        upto: LogIndex,
        revision: Option<Revision>,
        observe: &mut dyn FnMut(i64, &[Event]),
    ) -> Result<Restored, ReadError> {
        self.advance(span, upto, revision, observe).map(|()| self.data)
    }

    /// Applies the entries of `span` up to the index `upto`.
    pub fn until(mut self, span: &Span, upto: LogIndex) -> Result<Replay<'a>, ReadError> {
        self.advance(span, upto, None, &mut |_, _| {}).map(|()| self)
    }

    /// Fails in the middle of a job.
    pub fn into_whole(self) -> Result<Restored, ReadError> {
        bug!(HALF_A_JOB_RESTORED, return Ok(self.data));
        match self.unfinished {
            Some((job, before_ms)) => Err(ReadError::Unfinished { job: Some(job), before_ms }),
            None => Ok(self.data),
        }
    }

    /// Applies the entries of `span` up to a split, and returns the first state of its child.
    pub fn split(mut self, span: &Span, split: Split) -> Result<Replay<'a>, ReadError> {
        self.advance(span, split.index, None, &mut |_, _| {})?;
        let (true, Restored::Redis(shard)) = (std::mem::take(&mut self.has_split), &mut self.data)
        else {
            return Err(ReadError::NotCovered);
        };
        shard.follow_child()?;
        Ok(self)
    }

    /// Continues the result of [`Replay::split`] with the history of the child.
    pub fn continued(self, objects: Objects<'a>, snapshot: &'a Snapshot) -> Replay<'a> {
        Replay { objects, snapshot, segment: snapshot.number, ..self }
    }

    fn advance(
        &mut self,
        span: &Span,
        upto: LogIndex,
        revision: Option<Revision>,
        observe: &mut dyn FnMut(i64, &[Event]),
    ) -> Result<(), ReadError> {
        let is_done = |replay: &Replay<'_>| {
            replay.applied >= upto
                || matches!(&replay.data, Restored::Keys(kv) if revision.is_some_and(|at| kv.revision() >= at))
        };
        let objects = self.objects;
        let numbers = self.snapshot.number..span.end;
        let mut segments = numbers.clone().zip(objects.segments(numbers));
        while !is_done(self) {
            let Some((number, segment)) = segments.next() else {
                return Err(objects.segment_error(span.end.saturating_sub(1), ObjectError::Damaged));
            };
            let segment = segment?;
            if segment.after > self.applied {
                return Err(objects.segment_error(number, ObjectError::Damaged));
            }
            for (at_ms, entry) in &segment.entries {
                if entry.index > self.applied && !is_done(self) {
                    if entry.index != self.applied.next() {
                        return Err(objects.segment_error(number, ObjectError::Damaged));
                    }
                    let may_be_of_job = self.apply(*at_ms, entry)?;
                    self.commit(if may_be_of_job { 0 } else { BATCH_LEN_BYTES }, observe)?;
                    if may_be_of_job {
                        // A restore to the time of an entry does not have it.
                        let before_ms = self.unfinished.map_or(*at_ms, |(_, before_ms)| before_ms);
                        self.unfinished = self.data.unfinished_job()?.map(|job| (job, before_ms));
                    }
                }
            }
            self.segment = number + u64::from(segment.last() <= self.applied);
            let wrong = objects.segment_error(number, ObjectError::WrongHash);
            self.compare(segment.last(), segment.hash, wrong)?;
        }
        self.commit(0, observe)?;
        let wrong = objects.part_error(self.snapshot, 0, ObjectError::WrongHash);
        self.compare(span.last.index, span.hash, wrong)
    }

    /// Compares the state with `hash`, if `index` is the last applied entry.
    fn compare(
        &mut self,
        index: LogIndex,
        hash: Option<StateHash>,
        wrong: ReadError,
    ) -> Result<(), ReadError> {
        hash.filter(|_| self.applied == index).map_or(Ok(()), |hash| self.data.expect(hash, wrong))
    }

    /// As on a replica, an entry that cannot be decoded changes nothing. Returns whether it can be
    /// a step of a job.
    fn apply(&mut self, at_ms: i64, entry: &Entry) -> Result<bool, ReadError> {
        self.applied = entry.index;
        self.has_split = false;
        match &mut self.data {
            Restored::Keys(kv) => {
                let envelope = match &entry.payload {
                    Payload::Command(command) => Envelope::decode(command.clone()).ok(),
                    _ => None,
                };
                kv.apply_for(false, entry.index, entry.term, envelope.as_ref())?;
                self.times_ms.entry(kv.revision()).or_insert(at_ms);
                Ok(envelope
                    .is_some_and(|envelope| matches!(envelope.command, Command::Merge { .. })))
            }
            Restored::Redis(shard) => {
                let split_at = if let Payload::Command(command) = &entry.payload {
                    RedisEntry::split_at(command)
                } else {
                    None
                };
                if let Some(entry) =
                    redis_entry(entry).filter(|entry| entry.sequence.follows(self.last))
                {
                    self.last = entry.sequence;
                    // Unlike the entry's own stamp, this time is between two rounds of the backup.
                    shard.ahead_ms = at_ms.saturating_sub(entry.at.0);
                    entry.effects.into_iter().try_for_each(|effect| shard.apply(effect))?;
                    // The next manifest lists it. Without that, half of the keys would be missing.
                    if split_at
                        .is_some_and(|at| !self.objects.history.splits.contains_key(&at.into()))
                    {
                        return Err(ReadError::Unfinished { job: None, before_ms: at_ms });
                    }
                    self.has_split = split_at.is_some();
                    split_at.map_or(Ok(()), |at| shard.split(at))?;
                }
                Ok(true)
            }
        }
    }

    /// Commits the changes of etcd keys, if they have at least this size.
    fn commit(
        &mut self,
        len_bytes: usize,
        observe: &mut dyn FnMut(i64, &[Event]),
    ) -> Result<(), TableError> {
        let Restored::Keys(kv) = &mut self.data else { return Ok(()) };
        if kv.pending_len_bytes() < len_bytes {
            return Ok(());
        }
        let times_ms = std::mem::take(&mut self.times_ms);
        for events in
            kv.commit()?.events.chunk_by(|previous, next| previous.revision() == next.revision())
        {
            let (_, at_ms) = times_ms
                .range(events[0].revision()..)
                .next()
                .expect("an entry has made the revision");
            observe(*at_ms, events);
        }
        while kv.has_garbage() {
            kv.compact_slice(COMPACTED_ROWS)?;
            kv.commit()?;
        }
        Ok(())
    }
}

pub(crate) fn redis_entry(entry: &Entry) -> Option<RedisEntry> {
    if let Payload::Command(command) = &entry.payload {
        RedisEntry::decode(command.clone()).ok()
    } else {
        None
    }
}
