//! Reads the pages of an export.

use super::pieces;
use crate::databases::effect::{Change, Effect};
use crate::databases::entry::UnixMs;
use crate::dataset::Dataset;
use crate::inspect::Held;
use crate::transfer::export::{Changed, Export, Key, PARTIAL_LEN_MIN, Progress};
use crate::transfer::{
    Check, Counts, Cursor, ITEM_LEN_BYTES, IncompatibleKey, Page, Pass, Read, TransferResponse,
    effect_len_bytes, selects,
};
use bytes::Bytes;
use quorate_membership::Merge;
use quorate_types::codec::decode_whole;
use quorate_types::{GroupId, bug};
use std::collections::BTreeSet;

/// A page ends at this size. The shard executes nothing else while it reads one.
const PAGE_LEN_BYTES: usize = 256 << 10;
/// Reading this many elements for a digest counts as one byte of a page.
const DIGEST_LEN_BYTES: usize = 4;
/// Reading a key that is not selected counts as this many bytes.
const SKIPPED_KEY_LEN_BYTES: usize = 16;
/// How many keys a scan reads before it looks at the size of the page.
const SCAN_STEP: usize = 16;

impl Export {
    fn read(&mut self, dataset: &Dataset, now: UnixMs, pass: Pass) -> Page {
        if self.last.as_ref().is_none_or(|(_, page)| page.counts.is_some()) {
            self.progress = match pass {
                Pass::Copy | Pass::CopyChecked | Pass::Compare => {
                    Progress::Scan(Cursor { database: self.first_database, position: 0 })
                }
                Pass::Follow | Pass::Final => {
                    Progress::Sweep { from: Key::default(), left: self.changed.len() }
                }
            };
        }
        if self.effects.is_empty() {
            self.fill(dataset, now, pass);
        }
        let mut page = Page { token: self.token, ..std::mem::take(&mut self.next) };
        let mut len_bytes = 0;
        while len_bytes < 2 * PAGE_LEN_BYTES
            && let Some(effect) = self.effects.pop_front()
        {
            len_bytes += effect_len_bytes(&effect);
            page.values.effects.push(effect);
        }
        if self.effects.is_empty() {
            page.values.checks = std::mem::take(&mut self.checks);
            if self.has_ended(dataset, pass) {
                page.counts = Some(self.counts(dataset));
                self.is_sealed = pass == Pass::Final;
            }
        }
        page
    }

    fn has_ended(&self, dataset: &Dataset, pass: Pass) -> bool {
        if pass != Pass::Final {
            return matches!(self.progress, Progress::Ended);
        }
        let is_prepared = dataset.prepared_transactions().next().is_some();
        self.changed.is_empty() && !is_prepared
    }

    /// Reads the content of the next page, all from one state. So its checks hold after all of its
    /// effects.
    fn fill(&mut self, dataset: &Dataset, now: UnixMs, pass: Pass) {
        self.spent_bytes = 0;
        while self.spent_bytes < PAGE_LEN_BYTES {
            let changed = match &mut self.progress {
                _ if pass == Pass::Final => self.changed.keys().next().cloned(),
                Progress::Ended => None,
                Progress::Scan(cursor) => {
                    let from = *cursor;
                    let next = dataset.walk_all(from, SCAN_STEP, |database, held| {
                        self.scan_key(dataset, now, pass, database, held);
                    });
                    self.progress = next.map_or(Progress::Ended, Progress::Scan);
                    continue;
                }
                Progress::Sweep { from, left } => {
                    let next = self.changed.range(&*from..).next().filter(|_| *left > 0);
                    *left = left.saturating_sub(1);
                    next.map(|(key, _)| key.clone()).inspect(|key| *from = key.clone())
                }
            };
            let Some(key) = changed else { return self.progress = Progress::Ended };
            let has_digest = self.send_changes(dataset, now, &key);
            self.add_check(dataset, now, key, has_digest);
        }
    }

    fn scan_key(
        &mut self,
        dataset: &Dataset,
        now: UnixMs,
        pass: Pass,
        database: u16,
        held: Held<'_>,
    ) {
        let key = (database, Bytes::copy_from_slice(held.key));
        self.next.keys += u64::from(database < dataset.databases());
        if pass == Pass::Compare {
            self.send_changes(dataset, now, &key);
        } else {
            self.take_changed(&key);
            self.send(dataset, now, &key, &Changed::Whole);
        }
        if pass != Pass::Copy {
            self.add_check(dataset, now, key, true);
        }
    }

    /// Returns whether the whole value was sent.
    fn send_changes(&mut self, dataset: &Dataset, now: UnixMs, key: &Key) -> bool {
        self.take_changed(key).is_some_and(|changed| self.send(dataset, now, key, &changed))
    }

    /// Returns whether the whole value was sent.
    fn send(&mut self, dataset: &Dataset, now: UnixMs, key: &Key, changed: &Changed) -> bool {
        let (database, name) = key;
        self.spent_bytes += ITEM_LEN_BYTES + name.len();
        // Scripts are only a cache, which a keyspace without a leader does not need.
        if *database == dataset.script_database() && !self.target.has_leader {
            return true;
        }

        let was_incompatible = self.incompatible_keys.remove(key).is_some();
        let mut held = dataset.get(*database, name);
        if let Some(found) = held
            && let Some(obstacle) = dataset.obstacle(self.target, *database, found)
        {
            self.incompatible_keys.insert(key.clone(), found.expires_at_ms.is_some());
            let incompatible = IncompatibleKey { database: *database, key: name.clone(), obstacle };
            if !was_incompatible {
                self.next.incompatible_keys.push(incompatible);
            }
            held = None;
        }

        // The target lacks a key that was incompatible, so it needs the whole value.
        let names =
            held.filter(|_| !was_incompatible).and_then(|held| self.only_elements(held, changed));
        let mut changes = Vec::new();
        if let Changed::Edits { edits, .. } = changed
            && names.is_some()
        {
            let decoded = |edit: &Bytes| {
                decode_whole::<Change>(edit.clone()).expect("the export has encoded it")
            };
            changes.extend(edits.iter().map(decoded));
        }
        match (held, names) {
            (Some(held), Some(names)) => pieces::elements(held, names, &mut changes),
            (Some(held), None) => pieces::whole(held, now, &mut changes),
            (None, _) => {
                bug!(EXPORT_SKIPS_DELETES, return true);
                let can_exist = *database < dataset.databases() || self.target.has_leader;
                if can_exist {
                    changes.push(Change::Delete { key: name.clone() });
                }
            }
        }

        for mut change in changes {
            pieces::shift(&mut change, now.0.saturating_neg());
            let effect = Effect { database: *database, change };
            self.spent_bytes += effect_len_bytes(&effect);
            self.effects.push_back(effect);
        }
        names.is_none()
    }

    /// The changed elements, if the destination needs only these and the edits of the value.
    fn only_elements<'a>(
        &self,
        held: Held<'_>,
        changed: &'a Changed,
    ) -> Option<&'a BTreeSet<Bytes>> {
        static NONE: BTreeSet<Bytes> = BTreeSet::new();
        let (kind, names, has_new_expiry) = match changed {
            Changed::Whole => return None,
            Changed::Edits { .. } => return Some(&NONE),
            Changed::Elements { kind, names, has_new_expiry } => (kind, names, has_new_expiry),
        };
        // A hidden keyspace without a leader cannot stop its expiry, so it may have lost the value.
        let may_be_gone =
            !self.target.has_leader && (*has_new_expiry || held.expires_at_ms.is_some());
        let is_same_kind = kind.is_none_or(|kind| kind == held.value.kind());
        (is_same_kind && !may_be_gone && pieces::len(held.value) >= PARTIAL_LEN_MIN)
            .then_some(names)
    }

    fn add_check(&mut self, dataset: &Dataset, now: UnixMs, key: Key, has_digest: bool) {
        // Several shards can have a script, each with its own mark of how it was stored.
        let is_compared = key.0 < dataset.databases() + u16::from(self.target.has_leader);
        if !is_compared {
            return;
        }
        let held =
            dataset.get(key.0, &key.1).filter(|_| !self.incompatible_keys.contains_key(&key));
        let summary = held.map(|held| pieces::summary(held, now, has_digest));
        let digested = summary.filter(|_| has_digest).map_or(0, |summary| summary.len as usize);
        self.spent_bytes += ITEM_LEN_BYTES + key.1.len() + digested / DIGEST_LEN_BYTES;
        self.checks.push(Check { database: key.0, key: key.1, summary });
    }

    fn counts(&self, dataset: &Dataset) -> Counts {
        let mut counts = dataset.counts();
        for ((database, _), expires) in
            self.incompatible_keys.range(..(dataset.databases(), Bytes::new()))
        {
            let keys = &mut counts.keys[usize::from(*database)];
            *keys = keys.saturating_sub(1);
            let expiring = &mut counts.expiring[usize::from(*database)];
            *expiring = expiring.saturating_sub(u64::from(*expires));
        }
        counts
    }
}

impl Dataset {
    /// Executes [`TransferRequest::Read`](crate::transfer::TransferRequest::Read). `seed` is
    /// random.
    pub fn export(&mut self, now: UnixMs, seed: u64, read: &Read) -> TransferResponse {
        let running = self.take_export().filter(|export| export.to == read.to);
        let Some(mut export) =
            running.or_else(|| (read.page == 0).then(|| Box::new(Export::new(read, seed))))
        else {
            return TransferResponse::Lost;
        };
        let is_same = read.page == 0 || read.token == export.token;
        let next = export.last.as_ref().map_or(0, |(number, _)| number + 1);
        if is_same && read.page == next {
            let page = export.read(self, now, read.pass);
            export.last = Some((next, page));
            export.read_at = self.state().is_recorded().then(|| self.state().position());
        }
        let page = export.last.as_ref().filter(|(number, _)| is_same && *number == read.page);
        let response = page.map_or(TransferResponse::Lost, |(_, page)| {
            TransferResponse::Page(page.clone().into())
        });
        self.set_export(Some(export));
        response
    }

    /// Executes [`TransferRequest::Summarize`](crate::transfer::TransferRequest::Summarize).
    #[must_use]
    pub fn summarize(&self, merge: &Merge, has_digests: bool, from: Cursor) -> TransferResponse {
        let epoch = UnixMs(self.ahead_ms().saturating_neg());
        let mut checks = Vec::new();
        let mut memory_bytes = 0;
        let mut spent_bytes = 0;
        let mut summarize = |database, held: Held<'_>| {
            if !selects(merge, database, held.key) {
                return SKIPPED_KEY_LEN_BYTES;
            }
            let summary = pieces::summary(held, epoch, has_digests);
            let key = Bytes::copy_from_slice(held.key);
            checks.push(Check { database, key, summary: Some(summary) });
            memory_bytes += held.memory_bytes();

            let digested = if has_digests { summary.len as usize } else { 0 };
            ITEM_LEN_BYTES + held.key.len() + digested / DIGEST_LEN_BYTES
        };

        let mut next = Some(from);
        while let Some(from) = next.filter(|_| spent_bytes < PAGE_LEN_BYTES) {
            if from.database < self.databases() && !merge.selection.has_database(from.database) {
                next = Some(Cursor { database: from.database + 1, position: 0 });
                continue;
            }
            next = self.walk_all(from, SCAN_STEP, |database, held| {
                spent_bytes += summarize(database, held);
            });
        }
        TransferResponse::Summarized { checks, memory_bytes, next }
    }

    /// Ends the export, unless it is for the keyspace with this id.
    pub fn keep_export_to(&mut self, to: Option<GroupId>) {
        let export = self.take_export().filter(|export| Some(export.to) == to);
        self.set_export(export);
    }

    /// Whether a change would still reach the destination of an export.
    #[must_use]
    pub fn is_exporting(&self) -> bool {
        self.running_export().is_some_and(|export| !export.is_sealed)
    }
}
