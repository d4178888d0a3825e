//! Restores, searches and verifies one keyspace of a backup. Nothing here changes the backup or a
//! cluster.

use crate::cut::{self, Cut};
use crate::followed_shard::{Cursor, FollowedShard};
use crate::history::{History, Snapshot, Span};
use crate::key_log::{self, KeyChange, RedisLog};
use crate::manifest::Manifest;
use crate::merged_shards;
use crate::replay::{Replay, Restored};
use crate::slices::SliceSink;
use crate::source::{ObjectError, Objects, ReadError, Source};
use quorate_kv::Kv;
use quorate_node::Split;
use quorate_node::declaration::{Data, Keyspace};
use quorate_redis_data::bucket;
use quorate_redis_data::transfer::MergeRecord;
use quorate_types::{LogIndex, Revision, ShardSet, bug};
use std::collections::BTreeMap;

/// All methods fail with a [`ReadError`].
pub struct Reader<'a> {
    keyspace: &'a Keyspace,
    manifest: &'a Manifest,
    /// The shards with a history, by their numbers.
    shards: BTreeMap<usize, Objects<'a>>,
    /// The splits, by child.
    origins: BTreeMap<usize, Split>,
}

impl<'a> Reader<'a> {
    pub fn new(
        source: &'a dyn Source,
        manifest: &'a Manifest,
        keyspace: &'a Keyspace,
    ) -> Result<Reader<'a>, ReadError> {
        let mut shards = BTreeMap::new();
        let mut origins = BTreeMap::new();
        for (group, origin) in manifest.groups(keyspace) {
            let number = (group.0 - keyspace.id.0) as usize;
            let history = manifest.shards.get(&group);
            if history.is_none() && origin.is_none() {
                return Err(ReadError::NotCovered);
            }
            shards.extend(history.map(|history| (number, Objects { source, history })));
            origins.extend(origin.map(|split| (number, split)));
        }
        Ok(Reader { keyspace, manifest, shards, origins })
    }

    /// About how much a restore to this moment reads at most.
    #[must_use]
    pub fn len_bytes(&self, at_ms: i64) -> u64 {
        let of_shard = |objects: &Objects<'_>| {
            let span = objects.history.span_at(at_ms)?;
            let base = span.snapshots.iter().rfind(|snapshot| snapshot.at_ms <= at_ms)?;
            Some(span.len_bytes_from(base))
        };
        self.shards.values().filter_map(of_shard).sum()
    }

    /// The shards of a keyspace with a leader at a moment, with their numbers and last entries. The
    /// last shard comes first, as [`RedisShard::finish_all`](crate::RedisShard::finish_all) needs
    /// them. Each one is fetched when it is taken.
    pub fn shards_at(
        &self,
        at_ms: i64,
    ) -> Result<impl Iterator<Item = Result<(usize, LogIndex, Restored), ReadError>>, ReadError>
    {
        let replays = self.replays_at(at_ms)?;
        Ok(replays.map(|replay| replay.map(|(shard, upto, replay)| (shard, upto, replay.data))))
    }

    /// As [`Reader::shards_at`], but a shard in the middle of a job is [`ReadError::Unfinished`].
    pub fn whole_shards_at(
        &self,
        at_ms: i64,
    ) -> Result<impl Iterator<Item = Result<(usize, LogIndex, Restored), ReadError>>, ReadError>
    {
        let mut records = Vec::new();
        Ok(self.replays_at(at_ms)?.map(move |replay| {
            let (shard, upto, replay) = replay?;
            let restored = replay.into_whole()?;
            if let Restored::Redis(restored) = &restored {
                records.extend(restored.merge_record().cloned());
            }
            // Shard 0 comes last.
            if shard == 0 {
                check_merged(&records, at_ms)?;
            }
            Ok((shard, upto, restored))
        }))
    }

    fn replays_at(
        &self,
        at_ms: i64,
    ) -> Result<impl Iterator<Item = Result<(usize, LogIndex, Replay<'a>), ReadError>>, ReadError>
    {
        let cut = self.cut_at(at_ms, &BTreeMap::new())?;
        Ok(cut.into_iter().rev().map(move |(shard, upto)| {
            let fits = |snapshot: &Snapshot| snapshot.index <= upto;
            let replay = match self.span_with_base(shard, at_ms, upto) {
                Some((objects, span)) => self.load(objects, span, fits)?.until(span, upto)?,
                None => self.first_state(shard)?,
            };
            Ok((shard, upto, replay))
        }))
    }

    /// Loads the shards of a moment. Their source must not divide them into slices.
    pub(crate) fn followed_shards(
        &self,
        at_ms: i64,
    ) -> Result<BTreeMap<usize, FollowedShard>, ReadError> {
        let mut shards = BTreeMap::new();
        for replay in self.replays_at(at_ms)? {
            let (number, upto, Replay { data, last, segment, .. }) = replay?;
            let cursor = match self.span_with_base(number, at_ms, upto) {
                Some((_, span)) => Cursor::new(span, upto, segment),
                None => Cursor::after_split(upto),
            };

            let Restored::Redis(shard) = data else { unreachable!("it has Redis data") };
            let ahead_ms = shard.ahead_ms;
            let dataset = shard.into_dataset()?;
            shards.insert(number, FollowedShard::new(number, dataset, cursor, last, ahead_ms));
        }
        Ok(shards)
    }

    /// As [`cut::find`].
    pub(crate) fn cut_at(
        &self,
        at_ms: i64,
        first_segments: &BTreeMap<usize, u64>,
    ) -> Result<Cut, ReadError> {
        cut::find(&self.shards, &self.origins, at_ms, first_segments)
    }

    /// Whether the manifest lists this shard, or the split that creates it.
    pub(crate) fn has_shard(&self, shard: usize) -> bool {
        self.shards.contains_key(&shard) || self.origins.contains_key(&shard)
    }

    pub(crate) fn origin(&self, shard: usize) -> Result<Split, ReadError> {
        self.origins.get(&shard).copied().ok_or(ReadError::NotCovered)
    }

    pub(crate) fn span_at(&self, shard: usize, at_ms: i64) -> Option<(Objects<'a>, &'a Span)> {
        let objects = *self.shards.get(&shard)?;
        Some((objects, objects.history.span_at(at_ms)?))
    }

    /// The same, if it has a snapshot from which the log leads to `upto`.
    fn span_with_base(
        &self,
        shard: usize,
        at_ms: i64,
        upto: LogIndex,
    ) -> Option<(Objects<'a>, &'a Span)> {
        let has_base = |span: &Span| span.snapshots.iter().any(|snapshot| snapshot.index <= upto);
        self.span_at(shard, at_ms).filter(|(_, span)| has_base(span))
    }

    /// The state with which a split has created a shard.
    fn first_state(&self, shard: usize) -> Result<Replay<'a>, ReadError> {
        let split = self.origin(shard)?;
        let parent = *self.shards.get(&split.parent).ok_or(ReadError::TooEarly)?;
        let span = parent.history.span_with(split.index).ok_or(ReadError::TooEarly)?;
        self.load(parent, span, |snapshot| snapshot.index < split.index)?.split(span, split)
    }

    fn load_snapshot(
        &self,
        objects: Objects<'a>,
        span: &Span,
        snapshot: &'a Snapshot,
    ) -> Result<Replay<'a>, ReadError> {
        if snapshot.parts > 0 {
            return Replay::load(objects, span, snapshot, self.keyspace.data);
        }
        Ok(self.first_state(objects.history.group.number())?.continued(objects, snapshot))
    }

    /// A keyspace with etcd keys at a revision.
    pub fn keys_at(&self, revision: Revision) -> Result<Kv, ReadError> {
        let objects = self.shards[&0];
        let fits = |snapshot: &Snapshot| snapshot.revision <= revision;
        let span = objects.history.spans.iter().rfind(|span| span.snapshots.iter().any(fits));
        let span = span.ok_or(ReadError::NotCovered)?;
        match self.load(objects, span, fits)?.run(
            span,
            span.last.index,
            Some(revision),
            &mut |_, _| {},
        )? {
            Restored::Keys(kv) if kv.revision() == revision => Ok(*kv),
            _ => Err(ReadError::NotCovered),
        }
    }

    /// Loads the newest intact snapshot that `fits`.
    fn load(
        &self,
        objects: Objects<'a>,
        span: &'a Span,
        fits: impl Fn(&Snapshot) -> bool,
    ) -> Result<Replay<'a>, ReadError> {
        let mut last_error = None;
        for snapshot in span.snapshots.iter().rev().filter(|snapshot| fits(snapshot)) {
            last_error.iter().for_each(|error| objects.source.on_fallback(error));
            match self.load_snapshot(objects, span, snapshot) {
                Err(ReadError::TooEarly) if last_error.is_some() => {}
                Err(error) if error.is_damage() => last_error = Some(error),
                loaded => return loaded,
            }
        }
        Err(last_error.unwrap_or(ReadError::NotCovered))
    }

    /// Passes the snapshot of this moment to `sink`, for a keyspace without a leader. It includes
    /// the keys that have expired.
    pub fn read_without_leader(&self, at_ms: i64, sink: SliceSink<'_>) -> Result<(), ReadError> {
        let span = self.shards[&0].history.span_at(at_ms).ok_or(ReadError::NotCovered)?;
        merged_shards::read(self.shards[&0], &span.snapshots[0], sink)
    }

    /// The last moment before a damaged object, and the first one after it that does not need it.
    /// These moments can have other damage.
    #[must_use]
    pub fn moments_around(&self, error: &ReadError) -> (Option<i64>, Option<i64>) {
        let ReadError::Object { name, group, number, .. } = error else { return (None, None) };
        let Some(objects) = self.shards.values().find(|objects| objects.history.group == *group)
        else {
            return (None, None);
        };
        let history: &History = objects.history;
        let before = history.spans.iter().rev().find_map(|span| {
            let window = span.window()?;
            if span.end < *number {
                return Some(window.until_ms);
            }
            let intact = (span.snapshots[0].number..*number)
                .rev()
                .find_map(|earlier| objects.segment(earlier).ok());
            let idle = span
                .snapshots
                .iter()
                .filter(|snapshot| snapshot.number <= *number && name.ends_with(".log"));
            idle.map(|snapshot| snapshot.complete_ms)
                .chain(intact.map(|segment| segment.until_ms))
                .max()
                .filter(|at_ms| window.contains(*at_ms))
        });
        (
            before,
            history
                .snapshots()
                .find(|snapshot| snapshot.number > *number)
                .map(|snapshot| snapshot.at_ms),
        )
    }

    /// Passes the flushes and the changes of `key` since a time to `found`, in a keyspace with a
    /// leader. It can pass some older ones.
    pub fn log(
        &self,
        key: Option<&[u8]>,
        since_ms: i64,
        found: &mut dyn FnMut(KeyChange),
    ) -> Result<(), ReadError> {
        // A shard that is empty logs no flush.
        let last =
            key.map(|key| self.shards.keys().copied().collect::<ShardSet>().owner(bucket(key)));
        let owners: ShardSet =
            std::iter::successors(last, |shard| Some(self.origins.get(shard)?.parent)).collect();

        for (_, objects) in
            self.shards.iter().filter(|(shard, _)| key.is_none() || owners.contains(**shard))
        {
            for span in objects.history.spans.iter().filter(|span| span.until_ms >= since_ms) {
                let base = span.snapshots.iter().rfind(|snapshot| snapshot.at_ms <= since_ms);
                let Some(base) = base.or(span.snapshots.first()) else { continue };

                if self.keyspace.data == Data::Keys {
                    Replay::load(*objects, span, base, Data::Keys)?.run(
                        span,
                        span.last.index,
                        None,
                        &mut |at_ms, events| {
                            if let Some(change) = key_log::of_revision(at_ms, events, key) {
                                found(change);
                            }
                        },
                    )?;
                    continue;
                }

                let mut log = RedisLog::new(key);
                for segment in objects.segments(base.number..span.end) {
                    for (at_ms, entry) in &segment?.entries {
                        log.read(*at_ms, entry, found);
                    }
                }
            }
        }
        Ok(())
    }

    /// Restores each snapshot of a keyspace with a leader, and applies the log up to the next one,
    /// which must have the same state. Returns the first error after each snapshot.
    #[must_use]
    pub fn verify(&self) -> Vec<ReadError> {
        let mut errors = Vec::new();
        for (objects, span) in self
            .shards
            .values()
            .flat_map(|shard| shard.history.spans.iter().map(|span| (*shard, span)))
        {
            let mut reached = None;
            for (position, snapshot) in span.snapshots.iter().enumerate() {
                let upto =
                    span.snapshots.get(position + 1).map_or(span.last.index, |next| next.index);
                if !self.manifest.can_load(objects.history, snapshot) {
                    continue;
                }
                let hash = self.load_snapshot(objects, span, snapshot).and_then(|mut replay| {
                    if let Some(hash) = reached {
                        let wrong = objects.part_error(snapshot, 0, ObjectError::WrongHash);
                        replay.data.expect(hash, wrong)?;
                    }
                    replay.run(span, upto, None, &mut |_, _| {})?.into_state_hash()
                });
                reached = hash.map_err(|error| errors.push(error)).ok();
                if errors.last().is_some_and(|error| !error.is_damage()) {
                    return errors;
                }
            }
        }
        errors
    }
}

/// Fails if one shard has ended an undo at this moment, and another one has not begun to write it,
/// because its clock was ahead.
pub(crate) fn check_merged(records: &[MergeRecord], at_ms: i64) -> Result<(), ReadError> {
    /// Clocks differ by less. Later, a shard can lack its record only after a forced recovery.
    const SKEW_MAX_MS: i64 = 10_000;

    bug!(HALF_A_JOB_RESTORED, return Ok(()));
    let is_running = |job| records.iter().any(|record| record.job == job && !record.has_ended);
    match MergeRecord::partial_since(records) {
        Some((job, before_ms)) if is_running(job) || at_ms - before_ms < SKEW_MAX_MS => {
            Err(ReadError::Unfinished { job: Some(job), before_ms })
        }
        _ => Ok(()),
    }
}
