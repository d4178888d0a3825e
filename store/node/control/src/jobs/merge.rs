//! Writes loaded etcd keys into a keyspace that serves clients, as new writes.
//!
//! A *pass* reads the selected keys of both keyspaces page by page, and collects what differs. It
//! writes that as one revision, or page by page if the preview has said that it is too large. The
//! merge is complete when a pass finds no difference. Missing keys get a single pass, because
//! clients keep deleting. Each of its writes is read back instead.
//!
//! **Invariant:** each write can be repeated or late (see `quorate_kv::MergeStep`), so any runner
//! can continue.
//!
//! Source: ADR 51 and 81.

use super::keys::read_page;
use super::loader::shown;
use super::runner::Context;
use super::stop::Stop;
use super::transfer::ANNOUNCE_MAX;
use crate::interface::{Outcome, Work};
use quorate_kv::{
    Command, Copied, KeyRange, KeyValue, MergeState, MergeStep, RangeRequest, ReadError, Refusal,
    View, change_len_bytes,
};
use quorate_membership::{KeyChanges, Merge, MergeMode, Preview, Selection};
use quorate_types::{Bytes, GroupId, LeaseId, Time, bug};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// A key that loses its lease during a pass needs another one.
const PASSES_MAX: u32 = 8;
/// How many leases one entry imports.
const LEASES_PER_WRITE: usize = 8_192;
/// The keys and new values of one revision. Its entry must fit into a message between members.
const REVISION_LEN_MAX_BYTES: u64 = 24 << 20;
/// The memory with which each replica applies one revision. It includes the replaced values.
/// Between these two, the member with the least room decides.
const REVISION_MEMORY_MIN_BYTES: u64 = 64 << 20;
const REVISION_MEMORY_MAX_BYTES: u64 = 256 << 20;
/// How many written keys are read back in one step, so that other work gets its turn.
const CHECKS_PER_STEP: usize = 512;

/// A key as it was loaded, and as it is.
#[derive(Default)]
struct Sides {
    loaded: Option<KeyValue>,
    present: Option<KeyValue>,
}

/// Keys with their new values. `None` deletes a key.
type Changes = Vec<(Bytes, Option<Bytes>)>;

/// What a difference costs as one revision.
#[derive(Default)]
struct Size {
    len_bytes: u64,
    memory_bytes: u64,
}

impl Size {
    fn add(&mut self, key: &[u8], Sides { loaded, present }: &Sides) {
        let value_bytes = loaded.as_ref().map_or(0, |pair| pair.value.len());
        self.len_bytes += (key.len() + value_bytes) as u64;

        // The rows of a created key take about as much as those of a replaced one.
        let pair = present.as_ref().or(loaded.as_ref()).expect("one side has the key");
        self.memory_bytes += change_len_bytes(pair) + value_bytes as u64;
    }

    fn fits(&self, room_bytes: u64) -> bool {
        let memory_bytes = room_bytes.clamp(REVISION_MEMORY_MIN_BYTES, REVISION_MEMORY_MAX_BYTES);
        self.len_bytes <= REVISION_LEN_MAX_BYTES && self.memory_bytes <= memory_bytes
    }
}

pub(super) struct KeysMerge {
    to: GroupId,
    merge: Merge,
    loaded: Arc<View>,
    /// The range that begins with the next page; `None` at the end of a pass.
    next: Option<KeyRange>,
    /// The size of the difference that this pass has found so far.
    size: Size,
    /// The room of the fullest member, as the preview has assumed it. A runner that takes over
    /// after the approval has no limit here.
    room_bytes: u64,
    /// The pages of the difference that are not written yet. None is empty.
    unwritten: VecDeque<Changes>,
    passes: u32,
    /// The first key that this pass has written.
    first_difference: Option<Bytes>,
    /// What the preview has found so far, and the keys that it has skipped for their leases.
    planned: Preview,
    leased: u64,
    growth_bytes: i64,
    /// After the preview: the size that the keys will have, if it is larger than now.
    pub grown_bytes: Option<u64>,
    /// The leases of an import that are not written yet, in portions. There is one even without
    /// leases.
    leases: Vec<Vec<LeaseId>>,
    /// The missing keys of the last write.
    unchecked: VecDeque<Bytes>,
    /// Why the job fails once the keys are released.
    failure: Option<String>,
    /// Until when the first write waits for members that do not know of the merge. They would not
    /// repeat held writes.
    announced_until: Option<Time>,
}

impl KeysMerge {
    pub fn new(to: GroupId, merge: Merge, loaded: Arc<View>) -> KeysMerge {
        let mut leases = Vec::new();
        if merge.mode == MergeMode::Import {
            leases.extend(loaded.leases().chunks(LEASES_PER_WRITE).map(<[LeaseId]>::to_vec));
            leases.push(Vec::new());
        }
        KeysMerge {
            to,
            next: selected_range(&merge.selection, Bytes::new()),
            size: Size::default(),
            room_bytes: u64::MAX,
            unwritten: VecDeque::new(),
            merge,
            loaded,
            passes: 0,
            first_difference: None,
            planned: Preview::default(),
            leased: 0,
            growth_bytes: 0,
            grown_bytes: None,
            leases,
            unchecked: VecDeque::new(),
            failure: None,
            announced_until: None,
        }
    }

    /// A new view of the serving keyspace, after the last write. `None` while it is on its way.
    fn present(&self, context: &mut Context<'_>) -> Result<Option<Arc<View>>, Stop> {
        match context.attempt.calls.take() {
            Some((_, Outcome::View(view))) => return Ok(Some(view)),
            Some((_, Outcome::Written(Err(reason)))) => {
                return Err(Stop::Again(format!("the keyspace refuses writes: {reason}")));
            }
            _ => {}
        }
        if context.attempt.calls.is_idle() {
            context.call(0, Work::View { keyspace: self.to });
        }
        Ok(None)
    }

    /// Returns what the merge would change, after a pass that writes nothing. The details are then
    /// in the progress.
    pub fn preview(&mut self, context: &mut Context<'_>) -> Result<Option<KeyChanges>, Stop> {
        if self.merge.mode == MergeMode::Import {
            let Some(present) = self.present(context)? else { return Ok(None) };
            check_empty(&present)?;
            let created = self.loaded.key_count();
            return Ok(Some(KeyChanges { created, ..KeyChanges::default() }));
        }

        while self.next.is_some() {
            let Some(present) = self.present(context)? else { return Ok(None) };
            for (key, sides) in self.next_differences(context, &present)? {
                self.planned.count(0, &key, sides.present.is_some(), sides.loaded.is_some());
                self.size.add(&key, &sides);
                self.growth_bytes +=
                    len_bytes(sides.loaded.as_ref()) - len_bytes(sides.present.as_ref());
            }
            self.grown_bytes = (self.growth_bytes > 0)
                .then(|| present.live_len_bytes() + self.growth_bytes.unsigned_abs());
        }

        // A small difference needs no survey.
        let room_bytes = if self.size.fits(0) { Some(0) } else { least_room_bytes(context) };
        let Some(room_bytes) = room_bytes else { return Ok(None) };
        self.room_bytes = room_bytes;
        self.planned.shows_parts = !self.size.fits(room_bytes);
        self.rewind();

        context.attempt.progress.preview.clone_from(&self.planned);
        context.attempt.progress.skipped = self.leased;
        Ok(Some(self.planned.total()))
    }

    /// Goes back to the first selected key.
    fn rewind(&mut self) {
        self.next = selected_range(&self.merge.selection, Bytes::new());
        self.size = Size::default();
    }

    /// The keys of the next page that must be written.
    fn next_differences(
        &mut self,
        context: &mut Context<'_>,
        present: &View,
    ) -> Result<BTreeMap<Bytes, Sides>, ReadError> {
        let Some(range) = self.next.take() else { return Ok(BTreeMap::new()) };
        let (loaded, after_loaded) = read_page(&self.loaded, range.clone())?;
        let (present, after_present) = read_page(present, range.clone())?;
        let end = after_loaded.into_iter().chain(after_present).min();
        let mut keys: BTreeMap<Bytes, Sides> = BTreeMap::new();
        for pair in loaded {
            keys.entry(pair.key.clone()).or_default().loaded.replace(pair);
        }
        for pair in present {
            keys.entry(pair.key.clone()).or_default().present.replace(pair);
        }
        keys.retain(|key, _| end.as_ref().is_none_or(|end| key < end));
        context.attempt.progress.compared += keys.len() as u64;
        keys.retain(|_, sides| self.must_write(sides));

        let rest = end.or_else(|| end_of(range));
        self.next = rest.and_then(|first| selected_range(&self.merge.selection, first));
        Ok(keys)
    }

    fn must_write(&mut self, Sides { loaded, present }: &Sides) -> bool {
        bug!(
            UNDO_REVIVES_LOCKS,
            if present.is_none() {
                return true;
            }
        );
        let has_lease = loaded.iter().chain(present).any(|pair| pair.lease.is_some());
        self.leased += u64::from(has_lease);
        let [wanted, found] = [loaded, present].map(|pair| pair.as_ref().map(|pair| &pair.value));
        match self.merge.mode {
            MergeMode::Undo => !has_lease && wanted != found,
            MergeMode::Missing => !has_lease && found.is_none(),
            MergeMode::Import => loaded != present,
        }
    }

    /// Returns the changes once all keys are written, compared and released.
    ///
    /// # Errors
    /// [`Stop::Fail`] only after the keys were released.
    pub fn advance(&mut self, context: &mut Context<'_>) -> Result<Option<KeyChanges>, Stop> {
        let until = *self.announced_until.get_or_insert(context.now + ANNOUNCE_MAX);
        if context.now < until && !context.is_known(context.cluster.metadata.catalog.version) {
            return Ok(None);
        }
        self.announced_until = Some(Time(0));
        while let Some(present) = self.present(context)? {
            let state = present.merge_state().map_err(ReadError::from)?;
            let step = if state.job < context.id {
                Some(MergeStep::Begin(self.merge.clone()))
            } else if state.is_refused {
                let is_import = self.merge.mode == MergeMode::Import;
                return Err(if is_import { not_empty() } else { has_grown() });
            } else if state.running.is_none() {
                context.attempt.progress.unchanged_revision = Some(state.unchanged.0);
                return self
                    .failure
                    .take()
                    .map_or(Ok(Some(state.changes)), |reason| Err(Stop::Fail(reason)));
            } else if !self.unchecked.is_empty() {
                self.check_written(&present, &state)?;
                None
            } else {
                self.next_step(context, &present, &state)?
            };
            if let Some(step) = step {
                let command = Box::new(Command::Merge { job: context.id, step: Box::new(step) });
                context.call(0, Work::Write { keyspace: self.to, command });
            }
        }
        Ok(None)
    }

    fn next_step(
        &mut self,
        context: &mut Context<'_>,
        present: &View,
        state: &MergeState,
    ) -> Result<Option<MergeStep>, ReadError> {
        if let Some(ids) = self.leases.pop() {
            return Ok(Some(MergeStep::Copy(self.copied(ids, Vec::new())?)));
        } else if self.failure.is_some() {
            return Ok(Some(MergeStep::End));
        }

        if !self.size.fits(self.room_bytes) && !context.attempt.progress.preview.shows_parts {
            // The operator has approved a single revision.
            if state.changes == KeyChanges::default() {
                return Ok(Some(MergeStep::Refuse));
            }
            context.attempt.progress.preview.shows_parts = true;
        }
        if let Some(changes) = self.next_write(context.attempt.progress.preview.shows_parts) {
            let is_last = self.next.is_none() && self.unwritten.is_empty();
            return Ok(Some(MergeStep::Write { changes, is_last }));
        } else if self.next.is_none() && !self.begin_pass() {
            return Ok(Some(MergeStep::End));
        }

        let mut differences = self.next_differences(context, present)?;
        if self.merge.mode == MergeMode::Missing {
            differences.retain(|key, _| *key > state.last_key);
        }
        let Some(first) = differences.keys().next() else { return Ok(None) };
        self.first_difference.get_or_insert(first.clone());
        if self.merge.mode == MergeMode::Import {
            let pairs = differences.into_values().filter_map(|sides| sides.loaded).collect();
            return Ok(Some(MergeStep::Copy(self.copied(Vec::new(), pairs)?)));
        }
        self.collect(differences);
        Ok(None)
    }

    /// Keeps the differences of a page until they are written.
    fn collect(&mut self, differences: BTreeMap<Bytes, Sides>) {
        let mut page = Changes::new();
        for (key, sides) in differences {
            self.size.add(&key, &sides);
            // Copies, because a pair shares its memory with its neighbors in the table.
            let value = sides.loaded.map(|pair| Bytes::copy_from_slice(&pair.value));
            page.push((Bytes::copy_from_slice(&key), value));
        }
        self.unwritten.push_back(page);
    }

    /// Takes the next page, or the whole difference once the pass has found all of it.
    fn next_write(&mut self, shows_parts: bool) -> Option<Changes> {
        let mut is_by_page = shows_parts;
        bug!(UNDO_WRITES_EACH_PAGE, is_by_page = true);
        if !is_by_page && self.next.is_some() {
            return None;
        }

        let mut changes = self.unwritten.pop_front()?;
        if !is_by_page {
            assert!(
                self.size.fits(self.room_bytes),
                "a larger difference is refused, or written in parts"
            );
            changes.extend(self.unwritten.drain(..).flatten());
        }
        if self.merge.mode == MergeMode::Missing {
            self.unchecked = changes.iter().map(|(key, _)| key.clone()).collect();
        }
        Some(changes)
    }

    /// Returns whether another pass is needed.
    fn begin_pass(&mut self) -> bool {
        self.passes += 1;
        match self.first_difference.take().filter(|_| self.merge.mode != MergeMode::Missing) {
            Some(key) if self.passes == PASSES_MAX => self.failure = Some(stays_different(&key)),
            Some(_) => self.rewind(),
            None => {}
        }
        self.next.is_some()
    }

    /// These leases, and these pairs with theirs.
    fn copied(&self, mut ids: Vec<LeaseId>, pairs: Vec<KeyValue>) -> Result<Copied, ReadError> {
        ids.extend(pairs.iter().filter_map(|pair| pair.lease));
        let mut leases = Vec::new();
        for id in ids {
            leases.extend(self.loaded.lease(id, false, 0)?.map(|lease| (id, lease.granted_ttl_s)));
        }
        Ok(Copied { revision: self.loaded.revision(), leases, pairs, ..Copied::default() })
    }

    /// Checks that some more missing keys of the last write existed at its revision.
    fn check_written(&mut self, present: &View, state: &MergeState) -> Result<(), ReadError> {
        // A late write of an earlier runner has come after it, so its revision is not known.
        if self.unchecked.back().is_some_and(|last| *last < state.last_key) {
            self.unchecked.clear();
        }

        for key in self.unchecked.drain(..self.unchecked.len().min(CHECKS_PER_STEP)) {
            let range = KeyRange::one(key.clone());
            match present.range(&RangeRequest {
                range,
                revision: state.revision.0,
                ..RangeRequest::default()
            }) {
                Ok(found) if found.kvs.is_empty() => self.failure = Some(stays_different(&key)),
                Ok(_) | Err(ReadError::Refused(Refusal::Compacted { .. })) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// The room of the fullest member that responds. `None` while the survey is on its way.
fn least_room_bytes(context: &mut Context<'_>) -> Option<u64> {
    if context.attempt.calls.is_idle() {
        context.call(0, Work::Survey);
    }
    let (_, Outcome::Survey(survey)) = context.attempt.calls.take()? else { return None };
    Some(survey.values().map(|report| report.capacity.free_bytes).min().unwrap_or(0))
}

/// The first range from the key `first` on that has only selected keys.
fn selected_range(selection: &Selection, first: Bytes) -> Option<KeyRange> {
    let after = |prefix: &Bytes| end_of(KeyRange::prefix(prefix));

    let mut key = selection.skip_to(first.max(KeyRange::all().key))?;
    while let Some(excluded) = selection.excluded.iter().find(|prefix| key.starts_with(prefix)) {
        key = selection.skip_to(after(excluded)?)?;
    }

    let own = selection.prefixes.iter().filter(|prefix| key.starts_with(prefix));
    let later_excluded = selection.excluded.iter().filter(|prefix| **prefix > key).cloned();
    let end = own.filter_map(after).chain(later_excluded).min();
    Some(KeyRange { key, end: end.unwrap_or(KeyRange::all().end) })
}

/// The first key after the range, if there is one.
fn end_of(range: KeyRange) -> Option<Bytes> {
    (!range.is_open()).then_some(range.end)
}

fn len_bytes(pair: Option<&KeyValue>) -> i64 {
    pair.map_or(0, |pair| (pair.key.len() + pair.value.len()) as i64)
}

fn stays_different(key: &[u8]) -> String {
    format!(
        "key {} differs from the source after it was written. The keys that were written so far stay",
        shown(key)
    )
}

fn has_grown() -> Stop {
    Stop::Fail(
        "the difference has grown since the preview, and no longer fits into one revision. Nothing was changed: run the \
         command again"
            .to_owned(),
    )
}

fn not_empty() -> Stop {
    Stop::Fail(
        "an import keeps the revisions of its source, so it needs a keyspace without keys and leases: delete them, or \
         choose another keyspace with --keyspace. Nothing was changed"
            .to_owned(),
    )
}

pub(super) fn check_empty(view: &View) -> Result<(), Stop> {
    if view.key_count() == 0 && view.lease_count() == 0 { Ok(()) } else { Err(not_empty()) }
}

#[cfg(test)]
mod tests {
    use super::{Sides, Size, end_of, selected_range};
    use quorate_kv::KeyValue;
    use quorate_membership::Selection;
    use quorate_types::Bytes;

    #[test]
    fn the_ranges_of_a_pass_have_exactly_the_selected_keys() {
        let words = [&b"\0"[..], b"a", b"ab", b"abc", b"ac", b"b", b"\xff", b"\xff\xff"];
        let words = words.map(Bytes::from_static);
        let subset = |bits: u32| -> Vec<Bytes> {
            let chosen = (0..).zip(&words).filter(|(at, _)| bits >> at & 1 == 1);
            chosen.map(|(_, word)| word.clone()).collect()
        };

        for bits in (0..1 << 16).filter(|bits: &u32| bits.count_ones() <= 4) {
            let prefixes = subset(bits);
            let excluded = subset(bits >> 8);
            let selection = Selection { prefixes, excluded, ..Selection::default() };
            let first = selected_range(&selection, Bytes::new());
            let ranges: Vec<_> = std::iter::successors(first, |last| {
                selected_range(&selection, end_of(last.clone())?)
            })
            .collect();

            for key in &words {
                let times = ranges.iter().filter(|range| range.contains(key)).count();
                assert_eq!(times, usize::from(selection.contains(key)), "{key:?} {selection:?}");
            }
        }
    }

    #[test]
    fn a_revision_is_limited_by_its_entry_and_by_its_memory() {
        let pair = |len_bytes: usize| KeyValue {
            key: vec![0; 32].into(),
            value: vec![0; len_bytes].into(),
            ..KeyValue::default()
        };

        for (keys, loaded, present, room_bytes, fits) in [
            (16, Some(1 << 20), Some(1 << 20), 0, true),
            (16_000, Some(1024), Some(1024), 0, true),
            (170_000, Some(68), Some(68), u64::MAX, true),
            (170_000, Some(68), Some(68), 100 << 20, false),
            (24, Some(1 << 20), None, u64::MAX, false),
            (256, None, Some(1 << 20), u64::MAX, false),
            (300_000, Some(1), None, u64::MAX, false),
        ] {
            let sides = Sides { loaded: loaded.map(pair), present: present.map(pair) };
            let mut size = Size::default();
            (0..keys).for_each(|_| size.add(&[0; 32], &sides));
            assert_eq!(size.fits(room_bytes), fits, "{keys} keys");
        }
    }
}
