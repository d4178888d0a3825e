//! Follows a keyspace with Redis data in its backup, and says what a Redis replica must execute.
//!
//! **Problem:** a replica needs one ordered stream of commands. A keyspace has a log for each
//! shard, and their leaders change.
//!
//! **Idea:** a restore that does not end. The follower keeps the shards in memory, and advances
//! from one [consistent cut](crate::cut) to the next. The changes between two cuts are one
//! transaction.
//!
//! **Invariant:** a replica that has loaded a [whole copy](Follower::whole_copy), and executed all
//! later commands, equals a restore of the same cut. So it never has half of a transaction or job.
//!
//! Source: ADR 93.

use crate::cut::Cut;
use crate::followed_shard::{Cursor, FollowedShard, Unapplied};
use crate::history::{History, Window};
use crate::manifest::{ArchivedKeyspace, Manifest};
use crate::reader::{Reader, check_merged};
use crate::replay::Restored;
use crate::restorer::Restorer;
use crate::source::{MemoryLimits, ObjectError, Objects, ReadError, Source};
use quorate_node::declaration::{Data, Keyspace};
use quorate_redis_data::{Dataset, ReplicaStream};
use quorate_table::{TableError, Tables};
use quorate_types::{Bytes, GroupId, LogIndex};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// A step applies about this many segments of a shard at most, which limits its memory.
const STEP_SEGMENTS: u64 = 4;
/// But it covers this much time, because many segments can have the same one.
const STEP_MIN_MS: i64 = 250;
/// Data needs at most this many times the size of its snapshot in memory.
const MEMORY_FACTOR_MAX: u64 = 16;
/// Replaced shards still log their expiries. That makes the follower read the catalog this often.
const CATALOG_INTERVAL_MS: i64 = 30_000;

/// What a step has done.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Progress {
    /// The backup has no later moment yet.
    CaughtUp,
    /// Replicas must execute these commands, which are one transaction. There can be none.
    Advanced(Bytes),
    /// Replicas must load the [whole copy](Follower::whole_copy), as after the first step.
    Copied,
    /// Replicas keep their data until a later step has [`Progress::Copied`].
    Paused(Pause),
}

/// Why the commands so far have no continuation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Pause {
    #[error("an undo or import is writing to the keyspace")]
    Job,
    #[error("the backup does not continue the log that was followed")]
    Gap,
    #[error("the keyspace has new shards, as after a conversion or an import")]
    Replaced,
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum FollowError {
    #[error("the backup has no complete snapshot of the keyspace yet")]
    NoMoment,
    #[error("the keyspace has etcd keys: `quorate snapshot save` writes them in etcd's format")]
    NoRedisData,
    #[error(
        "the backup has no log of a causal or eventual keyspace: convert it first, with `quorate keyspace alter {0} --level linearizable`"
    )]
    NoLog(String),
    #[error(transparent)]
    Read(#[from] ReadError),
}

impl FollowError {
    /// Whether a later step can succeed. Objects can arrive late, and the cluster replaces a lost
    /// one with a new snapshot.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        match self {
            FollowError::NoMoment => true,
            FollowError::NoRedisData | FollowError::NoLog(_) => false,
            FollowError::Read(error) => match error {
                ReadError::Object { error, .. } => *error != ObjectError::WrongHash,
                ReadError::NotCovered | ReadError::Unfinished { .. } | ReadError::TooEarly => true,
                ReadError::NoMemory { .. } | ReadError::Catalog(_) | ReadError::Tables(_) => false,
            },
        }
    }
}

/// Follows the keyspace that has a name, whichever shards that is.
pub struct Follower {
    name: String,
    /// `None` until a step has loaded it.
    copy: Option<KeyspaceCopy>,
    stream: ReplicaStream,
    /// Whether the commands so far lead to the copy.
    is_continuous: bool,
    /// The other keyspaces with this name when the catalog was last read, with their sizes. The
    /// time is the moment of the copy then.
    namesakes: (BTreeMap<GroupId, u64>, i64),
}

/// All shards at one cut.
struct KeyspaceCopy {
    keyspace: Keyspace,
    shards: BTreeMap<usize, FollowedShard>,
    /// It has all writes that were acknowledged before this time.
    at_ms: i64,
    /// The segments around the cursors, by name.
    fetched: BTreeMap<String, Bytes>,
}

impl Follower {
    /// No client may know `secret`.
    #[must_use]
    pub fn new(name: &str, secret: u64) -> Follower {
        Follower {
            name: name.to_owned(),
            copy: None,
            stream: ReplicaStream::new(secret),
            is_continuous: false,
            namesakes: Default::default(),
        }
    }

    /// Loads the newest moment, or advances the copy toward `until_ms`. Repeat this until it has
    /// [caught up](Progress::CaughtUp), and then again with a newer manifest.
    ///
    /// # Errors
    /// After a [temporary](FollowError::is_temporary) one, nothing has changed. After another one,
    /// there is no copy.
    pub fn step(
        &mut self,
        source: &dyn Source,
        manifest: &Manifest,
        until_ms: i64,
    ) -> Result<Progress, FollowError> {
        let progress = self.try_step(source, manifest, until_ms);
        if progress.as_ref().is_err_and(|error| !error.is_temporary()) {
            self.copy = None;
        }
        progress
    }

    /// The shards, each with what must be added to its times. `None` while replicas are
    /// [paused](Progress::Paused).
    pub fn whole_copy(&self) -> Option<impl Iterator<Item = (&Dataset, i64)>> {
        let copy = self.copy.as_ref().filter(|_| self.is_continuous)?;
        Some(copy.shards.values().map(|shard| (&shard.dataset, shard.shift_ms)))
    }

    /// The declaration of the copy, and the time before which it has all acknowledged writes.
    #[must_use]
    pub fn moment(&self) -> Option<(&Keyspace, i64)> {
        self.copy.as_ref().map(|copy| (&copy.keyspace, copy.at_ms))
    }

    /// The last entry of each shard that the copy has.
    pub fn cut(&self) -> impl Iterator<Item = (usize, LogIndex)> {
        let shards = self.copy.iter().flat_map(|copy| &copy.shards);
        shards.map(|(number, shard)| (*number, shard.cursor.applied))
    }

    fn try_step(
        &mut self,
        source: &dyn Source,
        manifest: &Manifest,
        until_ms: i64,
    ) -> Result<Progress, FollowError> {
        if self.is_replaced(source, manifest)? {
            return Ok(self.drop_copy(Pause::Replaced));
        }

        let Some(copy) = &mut self.copy else {
            let (keyspace, at_ms) = self.find(source, manifest)?;
            self.copy = Some(KeyspaceCopy::load(source, manifest, keyspace, at_ms)?);
            self.namesakes = (self.namesakes_in(manifest), at_ms);
            return self.publish(source);
        };

        match copy.advance(source, manifest, until_ms, &mut self.stream) {
            Ok(true) => self.publish(source),
            Ok(false) => Ok(Progress::CaughtUp),
            Err(error) if is_gap(manifest, &error) => Ok(self.drop_copy(Pause::Gap)),
            Err(error) => Err(error.into()),
        }
    }

    /// Frees the memory for the next copy.
    fn drop_copy(&mut self, pause: Pause) -> Progress {
        self.copy = None;
        self.is_continuous = false;
        Progress::Paused(pause)
    }

    /// Completes the cut that the copy has reached.
    fn publish(&mut self, source: &dyn Source) -> Result<Progress, FollowError> {
        let copy = self.copy.as_mut().expect("it was just loaded or advanced");
        let datasets = || copy.shards.values().map(|shard| &shard.dataset);
        check_memory(source, datasets().map(Dataset::memory_bytes).sum())?;

        let records = Vec::from_iter(datasets().filter_map(Dataset::merge_record).cloned());
        let is_whole = !datasets().any(Dataset::is_partly_merged)
            && check_merged(&records, copy.at_ms).is_ok();

        let decided: BTreeSet<_> = datasets().flat_map(Dataset::decisions).map(|it| it.0).collect();
        for shard in copy.shards.values_mut() {
            shard.complete(&decided, &mut self.stream);
            self.is_continuous &= !std::mem::take(&mut shard.has_sent_too_much);
        }

        let commands = self.stream.take_transaction();
        Ok(match (std::mem::replace(&mut self.is_continuous, is_whole), is_whole) {
            (true, true) => Progress::Advanced(commands),
            (false, true) => Progress::Copied,
            (_, false) => Progress::Paused(Pause::Job),
        })
    }

    /// The keyspace that has the name now, and its newest moment.
    fn find(
        &self,
        source: &dyn Source,
        manifest: &Manifest,
    ) -> Result<(Keyspace, i64), FollowError> {
        let restorer = Restorer { source, manifest };
        let found = restorer
            .named(&self.name, None)
            .and_then(|candidates| restorer.restore(candidates, None, false, &mut |_, _| Ok(())));
        let found = found.map_err(|failure| failure.error)?.ok_or(FollowError::NoMoment)?;

        let keyspace = found.keyspace.declaration;
        if keyspace.data != Data::Redis {
            return Err(FollowError::NoRedisData);
        } else if !keyspace.level.has_leader() {
            return Err(FollowError::NoLog(keyspace.name));
        }
        Ok((keyspace, found.at_ms))
    }

    /// Only the catalog knows which shards serve, and reading it takes time. So this is done only
    /// if other shards with the same name have appeared, or have changed.
    fn is_replaced(
        &mut self,
        source: &dyn Source,
        manifest: &Manifest,
    ) -> Result<bool, FollowError> {
        let Some(copy) = &self.copy else { return Ok(false) };
        let (known, read_ms) = &self.namesakes;
        let namesakes = self.namesakes_in(manifest);

        let has_new = namesakes.keys().any(|id| !known.contains_key(id));
        if !has_new && (namesakes == *known || copy.at_ms < read_ms + CATALOG_INTERVAL_MS) {
            return Ok(false);
        }

        let (serving, _) = self.find(source, manifest)?;
        self.namesakes = (namesakes, copy.at_ms);
        Ok(serving.id != copy.keyspace.id)
    }

    fn namesakes_in(&self, manifest: &Manifest) -> BTreeMap<GroupId, u64> {
        let own = self.copy.as_ref().map(|copy| copy.keyspace.id);
        let is_other = |ArchivedKeyspace { declaration, windows, .. }: &ArchivedKeyspace| {
            declaration.name == self.name && Some(declaration.id) != own && !windows.is_empty()
        };
        let others = manifest.keyspaces().filter(is_other);
        others.map(|keyspace| (keyspace.declaration.id, keyspace.len_bytes)).collect()
    }
}

/// Whether only a new copy helps: the log has ended, or a later snapshot replaces a lost segment.
fn is_gap(manifest: &Manifest, error: &ReadError) -> bool {
    match error {
        ReadError::NotCovered => true,
        ReadError::Object {
            group,
            number,
            error: ObjectError::Missing | ObjectError::Damaged,
            ..
        } => manifest.shards[group].snapshots().any(|snapshot| snapshot.number > *number),
        _ => false,
    }
}

/// A quarter of the memory stays free for the changes on their way.
fn check_memory(source: &dyn Source, data_bytes: u64) -> Result<(), ReadError> {
    source.memory_limits().check(data_bytes + data_bytes / 3)
}

impl KeyspaceCopy {
    fn load(
        source: &dyn Source,
        manifest: &Manifest,
        keyspace: Keyspace,
        at_ms: i64,
    ) -> Result<KeyspaceCopy, ReadError> {
        // If the copy may not fit, a first pass measures it slice by slice.
        let reader = Reader::new(source, manifest, &keyspace)?;
        if check_memory(source, MEMORY_FACTOR_MAX * reader.len_bytes(at_ms)).is_err() {
            check_memory(source, measure(&reader, at_ms)?)?;
        }

        let fetched = BTreeMap::new();
        let unsliced = Unsliced { source, fetched: &fetched };
        let shards = Reader::new(&unsliced, manifest, &keyspace)?.followed_shards(at_ms)?;
        Ok(KeyspaceCopy { keyspace, shards, at_ms, fetched })
    }

    /// Applies the entries up to the next cut. Returns false if there is none yet. All objects are
    /// read first, so only a wrong state hash can leave the shards between two cuts.
    fn advance(
        &mut self,
        source: &dyn Source,
        manifest: &Manifest,
        until_ms: i64,
        stream: &mut ReplicaStream,
    ) -> Result<bool, ReadError> {
        let Some(window) = self.newest_window(manifest)? else { return Ok(false) };
        let wanted_ms = until_ms.clamp(window.from_ms, window.until_ms);
        if wanted_ms <= self.at_ms {
            return Ok(false);
        }

        let ahead = self.segments_ahead(manifest);
        self.fetch(source, &ahead);
        let unsliced = Unsliced { source, fetched: &self.fetched };
        let limit_ms = step_end_ms(&unsliced, &ahead)?.max(self.at_ms + STEP_MIN_MS);
        let mut at_ms = wanted_ms.min(limit_ms.max(window.from_ms));

        let reader = Reader::new(&unsliced, manifest, &self.keyspace)?;
        let segments = self.shards.iter().map(|(number, shard)| (*number, shard.cursor.segment));
        let segments = segments.collect();
        let cut = loop {
            match reader.cut_at(at_ms, &segments) {
                // The snapshots for the cut have expired, or a clock was wrong.
                Err(ReadError::TooEarly) if at_ms < wanted_ms => at_ms = wanted_ms,
                Err(ReadError::TooEarly) => return Ok(false),
                cut => break cut?,
            }
        };

        let changes = self.read(&reader, &cut, at_ms)?;
        let is_idle = changes.iter().all(|(_, unapplied, _)| unapplied.is_empty());

        // A child has a higher number than its parent, so it exists when its turn comes.
        for (number, unapplied, to) in changes {
            let shard =
                self.shards.get_mut(&number).expect("a cut has a child only with its split");
            let children = shard.advance(unapplied, to, stream)?;
            self.shards.extend(children);
        }

        // The next manifest lists a new shard. Until then, this moment may lack its writes.
        if self.shards.keys().all(|number| reader.has_shard(*number)) {
            self.at_ms = at_ms;
        }
        Ok(!is_idle || self.at_ms == at_ms)
    }

    /// [`ReadError::NotCovered`] if it is in another span of any shard.
    fn newest_window(&self, manifest: &Manifest) -> Result<Option<Window>, ReadError> {
        let keyspace = manifest.keyspace(self.keyspace.id);
        let Some(window) = keyspace.and_then(|keyspace| keyspace.windows.last().copied()) else {
            return Ok(None);
        };

        for (number, shard) in &self.shards {
            let history = manifest.shards.get(&self.keyspace.id.shard(*number));
            let span = history.and_then(|history| history.span_at(window.until_ms));
            if span.is_some_and(|span| !shard.cursor.is_in(span)) {
                return Err(ReadError::NotCovered);
            }
        }
        Ok(Some(window))
    }

    fn segments_ahead<'a>(&self, manifest: &'a Manifest) -> Vec<SegmentsAhead<'a>> {
        let of_shard = |(number, shard): (&usize, &FollowedShard)| {
            let history = manifest.shards.get(&self.keyspace.id.shard(*number))?;
            let span = history.spans.iter().rfind(|span| shard.cursor.is_in(span))?;
            let first = shard.cursor.first_segment(span);
            let end = span.end.min(first + STEP_SEGMENTS);
            Some(SegmentsAhead { history, numbers: first..end, has_more: end < span.end })
        };
        self.shards.iter().filter_map(of_shard).collect()
    }

    /// Requests the segments all at once. The step reads those again that have failed, and so it
    /// gets their errors.
    fn fetch(&mut self, source: &dyn Source, ahead: &[SegmentsAhead<'_>]) {
        let mut wanted = BTreeSet::new();
        for SegmentsAhead { history, numbers, .. } in ahead {
            wanted.extend(numbers.clone().map(|number| history.segment_name(number)));
        }

        self.fetched.retain(|name, _| wanted.remove(name));
        let contents = source.read(wanted.iter().cloned().collect()).map_while(Result::ok);
        self.fetched.extend(wanted.into_iter().zip(contents));
    }

    /// The segments of each shard up to the cut, and its cursor after them.
    fn read(
        &self,
        reader: &Reader<'_>,
        cut: &Cut,
        at_ms: i64,
    ) -> Result<Vec<(usize, Unapplied, Cursor)>, ReadError> {
        let mut changes = Vec::new();
        for (number, upto) in cut {
            let cursor = match self.shards.get(number) {
                Some(shard) => shard.cursor.clone(),
                None => Cursor::after_split(reader.origin(*number)?.index),
            };
            match reader.span_at(*number, at_ms) {
                Some((objects, span)) => {
                    let (unapplied, to) = cursor.read(objects, span, *upto)?;
                    changes.push((*number, unapplied, to));
                }
                None => assert!(*upto <= cursor.applied, "a cut has only entries of the history"),
            }
        }
        Ok(changes)
    }
}

/// The segments of one shard that the next step can apply.
struct SegmentsAhead<'a> {
    history: &'a History,
    numbers: Range<u64>,
    has_more: bool,
}

/// The last moment that these segments complete.
fn step_end_ms(source: &dyn Source, ahead: &[SegmentsAhead<'_>]) -> Result<i64, ReadError> {
    let mut end_ms = i64::MAX;
    for SegmentsAhead { history, numbers, .. } in ahead.iter().filter(|ahead| ahead.has_more) {
        end_ms = end_ms.min(Objects { source, history }.segment(numbers.end - 1)?.until_ms);
    }
    Ok(end_ms)
}

/// The memory that the data of a moment needs.
fn measure(reader: &Reader<'_>, at_ms: i64) -> Result<u64, ReadError> {
    let mut memory_bytes = 0;
    for shard in reader.shards_at(at_ms)? {
        let Restored::Redis(shard) = shard?.2 else { unreachable!("it has Redis data") };
        shard.read(&mut |slice| {
            memory_bytes += slice.memory_bytes();
            Ok(())
        })?;
    }
    Ok(memory_bytes)
}

/// A source whose shards are restored in one slice, and some of whose objects are at hand.
struct Unsliced<'a> {
    source: &'a dyn Source,
    fetched: &'a BTreeMap<String, Bytes>,
}

impl Source for Unsliced<'_> {
    fn read(
        &self,
        names: Vec<String>,
    ) -> Box<dyn Iterator<Item = Result<Bytes, ObjectError>> + '_> {
        let fetched = names.iter().map(|name| self.fetched.get(name).cloned());
        match fetched.collect::<Option<Vec<_>>>() {
            Some(contents) => Box::new(contents.into_iter().map(Ok)),
            None => self.source.read(names),
        }
    }

    fn tables(&self, data: Data) -> Result<Box<dyn Tables>, TableError> {
        self.source.tables(data)
    }

    fn memory_limits(&self) -> MemoryLimits {
        MemoryLimits { slice_len_bytes: u64::MAX, ..self.source.memory_limits() }
    }

    fn on_fallback(&self, error: &ReadError) {
        self.source.on_fallback(error);
    }
}
