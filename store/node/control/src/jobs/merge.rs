//! Writes loaded etcd keys into a keyspace that serves clients, as new writes.
//!
//! A *pass* reads both keyspaces page by page, and writes what differs. The merge is complete when
//! a pass finds no difference. Missing keys get a single pass, because clients keep deleting. Each
//! of its writes is read back instead.
//!
//! **Invariant:** each write can be repeated or late (see `quorate_kv::MergeStep`), so any runner
//! can continue.

use super::keys::read_page;
use super::loader::shown;
use super::runner::Context;
use super::stop::Stop;
use super::transfer::ANNOUNCE_MAX;
use crate::interface::{Outcome, Work};
use quorate_kv::{
    Command, Copied, KeyRange, KeyValue, MergeState, MergeStep, RangeRequest, ReadError, Refusal,
    View,
};
use quorate_membership::{KeyChanges, Merge, MergeMode};
use quorate_types::{Bytes, GroupId, LeaseId, Time, bug};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A key that loses its lease during a pass needs another one.
const PASSES_MAX: u32 = 8;
/// How many leases one entry imports.
const LEASES_PER_WRITE: usize = 8_192;

/// A key as it was loaded, and as it is.
#[derive(Default)]
struct Sides {
    loaded: Option<KeyValue>,
    present: Option<KeyValue>,
}

pub(super) struct KeysMerge {
    to: GroupId,
    merge: Merge,
    loaded: Arc<View>,
    /// Where the next page begins; `None` at the end of a pass.
    next: Option<Bytes>,
    passes: u32,
    /// The first key that this pass has written.
    first_difference: Option<Bytes>,
    /// What the preview has found so far, and the keys that it has skipped for their leases.
    planned: KeyChanges,
    leased: u64,
    growth_bytes: i64,
    /// After the preview: the size that the keys will have, if it is larger than now.
    pub grown_bytes: Option<u64>,
    /// The leases of an import that are not written yet, in portions. There is one even without
    /// leases.
    leases: Vec<Vec<LeaseId>>,
    /// The missing keys of the last write.
    unchecked: Vec<Bytes>,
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
            next: merge.selection.skip_to(Bytes::new()),
            merge,
            loaded,
            passes: 0,
            first_difference: None,
            planned: KeyChanges::default(),
            leased: 0,
            growth_bytes: 0,
            grown_bytes: None,
            leases,
            unchecked: Vec::new(),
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

    /// Returns what the merge would change, after a pass that writes nothing.
    pub fn preview(&mut self, context: &mut Context<'_>) -> Result<Option<KeyChanges>, Stop> {
        while let Some(present) = self.present(context)? {
            if self.merge.mode == MergeMode::Import {
                check_empty(&present)?;
                return Ok(Some(KeyChanges {
                    created: self.loaded.key_count(),
                    ..KeyChanges::default()
                }));
            }
            for sides in self.next_differences(context, &present)?.values() {
                self.planned.count(sides.present.is_some(), sides.loaded.is_some());
                self.growth_bytes +=
                    len_bytes(sides.loaded.as_ref()) - len_bytes(sides.present.as_ref());
            }
            if self.next.is_none() {
                self.next = self.merge.selection.skip_to(Bytes::new());
                context.attempt.progress.skipped = self.leased;
                self.grown_bytes = (self.growth_bytes > 0)
                    .then(|| present.live_len_bytes() + self.growth_bytes.unsigned_abs());
                return Ok(Some(self.planned));
            }
        }
        Ok(None)
    }

    /// The keys of the next page that must be written.
    fn next_differences(
        &mut self,
        context: &mut Context<'_>,
        present: &View,
    ) -> Result<BTreeMap<Bytes, Sides>, ReadError> {
        let first = self.next.take().expect("the pass has not ended");
        let (loaded, after_loaded) = read_page(&self.loaded, &first)?;
        let (present, after_present) = read_page(present, &first)?;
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
        keys.retain(|key, sides| self.merge.selection.contains(key) && self.must_write(sides));
        self.next = end.and_then(|end| self.merge.selection.skip_to(end));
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
                return Err(not_empty());
            } else if state.running.is_none() {
                context.attempt.progress.unchanged_revision = Some(state.unchanged.0);
                return self
                    .failure
                    .take()
                    .map_or(Ok(Some(state.changes)), |reason| Err(Stop::Fail(reason)));
            } else {
                self.check_written(&present, &state)?;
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
        } else if self.failure.is_some() || self.next.is_none() && !self.begin_pass() {
            return Ok(Some(MergeStep::End));
        }
        let mut differences = self.next_differences(context, present)?;
        if self.merge.mode == MergeMode::Missing {
            differences.retain(|key, _| *key > state.last_key);
            self.unchecked = differences.keys().cloned().collect();
        }
        let Some(first) = differences.keys().next() else { return Ok(None) };
        self.first_difference.get_or_insert(first.clone());
        if self.merge.mode == MergeMode::Import {
            let pairs = differences.into_values().filter_map(|sides| sides.loaded).collect();
            return Ok(Some(MergeStep::Copy(self.copied(Vec::new(), pairs)?)));
        }
        let changes =
            differences.into_iter().map(|(key, sides)| (key, sides.loaded.map(|pair| pair.value)));
        Ok(Some(MergeStep::Write(changes.collect())))
    }

    /// Returns whether another pass is needed.
    fn begin_pass(&mut self) -> bool {
        self.passes += 1;
        match self.first_difference.take().filter(|_| self.merge.mode != MergeMode::Missing) {
            Some(key) if self.passes == PASSES_MAX => self.failure = Some(stays_different(&key)),
            Some(_) => self.next = self.merge.selection.skip_to(Bytes::new()),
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

    /// Checks that the missing keys of the last write existed at its revision.
    fn check_written(&mut self, present: &View, state: &MergeState) -> Result<(), ReadError> {
        let keys = std::mem::take(&mut self.unchecked);
        // A late write of an earlier runner has come after it, so its revision is not known.
        if keys.last().is_none_or(|last| *last < state.last_key) {
            return Ok(());
        }
        for key in keys {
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

fn len_bytes(pair: Option<&KeyValue>) -> i64 {
    pair.map_or(0, |pair| (pair.key.len() + pair.value.len()) as i64)
}

fn stays_different(key: &[u8]) -> String {
    format!(
        "key {} differs from the source after it was written. The keys that were written so far stay",
        shown(key)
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
