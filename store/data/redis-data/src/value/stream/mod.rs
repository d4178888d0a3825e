//! Streams: entries with increasing ids, and what groups of consumers have read.
//!
//! A stream can be long and is mostly appended to. So its entries are in [blocks](Entries) of up to
//! a hundred, and each block has its own row. Unlike other collections, a stream can be empty.

mod blocks;
mod change;
mod entries;
mod group;
mod groups;
mod id;
mod packed_len;
mod parts;
mod pending;
mod producers;
mod progress;
mod trim;

pub use change::StreamChange;
pub use entries::StreamEntry;
pub use group::{GroupPosition, StreamConsumer, StreamGroup};
pub use groups::GroupChange;
pub use id::StreamId;
pub use pending::PendingEntry;
pub use producers::Receipt;
pub(crate) use trim::{Trim, TrimTo};

use super::{allocated_bytes, digest};
use crate::collections::incarnation::Incarnation;
use blocks::{Blocks, NameTable};
use bytes::Bytes;
use entries::{Drained, Entries, Size};
use groups::Groups;
use producers::Producers;
use std::ops::RangeInclusive;

/// A stream's counters, which cover all its entries, including removed ones.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct StreamCounters {
    /// The highest id so far. New entries have higher ones.
    pub last: StreamId,
    /// The highest id that was deleted on its own, not by trimming.
    pub last_deleted: StreamId,
    /// How many entries were added.
    pub added: u64,
}

/// A stream.
#[derive(Clone, Debug)]
pub struct Stream {
    /// `None` before its first change.
    incarnation: Option<Incarnation>,
    totals: Totals,
    entries: Blocks<Entries>,
    groups: Groups,
    producers: Producers,
    /// The newest generation with a row.
    generation: u64,
}

/// The totals that change with each entry.
#[derive(Clone, Copy, Default, Debug)]
struct Totals {
    counters: StreamCounters,
    len: usize,
    /// The total size of all names and values.
    len_bytes: usize,
    /// The sum over all entries.
    digest: u64,
}

/// Entries that were removed from the block at a position, and the block if it became empty.
#[derive(Clone, Debug)]
struct Removed {
    at: usize,
    drained: Drained,
    block: Option<NameTable<Entries>>,
}

/// The data that a change replaced.
#[derive(Clone, Debug)]
pub(crate) struct Before {
    totals: Totals,
    parts: BeforeParts,
}

#[derive(Clone, Debug)]
enum BeforeParts {
    /// The counters only.
    Same,
    /// The last block had this size, or did not exist.
    Shorter(Option<Size>),
    /// In the order of their removal.
    Longer(Vec<Removed>),
    /// A group with this name was changed.
    Group(Bytes, groups::Before),
    Producer(producers::Before),
}

impl Stream {
    /// An empty stream, before its first change.
    pub(crate) fn new() -> Stream {
        Stream {
            incarnation: None,
            totals: Totals::default(),
            entries: Blocks::default(),
            groups: Groups::default(),
            producers: Producers::default(),
            generation: 0,
        }
    }

    /// How many entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.totals.len
    }

    /// About how much memory it needs.
    pub(crate) fn memory_bytes(&self) -> usize {
        // The names of the fields, and spare capacity.
        const BLOCK_BYTES: usize = size_of::<NameTable<Entries>>() + 192;
        let entries_bytes = self.entries.len() * BLOCK_BYTES + self.totals.len_bytes;
        allocated_bytes(size_of::<Stream>())
            + entries_bytes
            + self.groups.memory_bytes()
            + self.producers.memory_bytes()
    }

    /// Whether it has no entries.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    #[must_use]
    pub fn counters(&self) -> StreamCounters {
        self.totals.counters
    }

    /// All entries, grouped by block.
    pub fn blocks(&self) -> impl ExactSizeIterator<Item = impl Iterator<Item = StreamEntry<'_>>> {
        self.entries.iter().map(Entries::iter)
    }

    /// The first entry.
    #[must_use]
    pub fn first(&self) -> Option<StreamEntry<'_>> {
        self.iter_from(StreamId::MIN).next()
    }

    /// The last entry.
    #[must_use]
    pub fn last(&self) -> Option<StreamEntry<'_>> {
        self.iter_back_from(StreamId::MAX).next()
    }

    /// The entries from `start` on.
    pub fn iter_from(&self, start: StreamId) -> impl Iterator<Item = StreamEntry<'_>> {
        let at = self.entries.count_up_to(start).saturating_sub(1);
        let entries = self.entries.iter_from(at.min(self.entries.len())).flat_map(Entries::iter);
        entries.skip_while(move |entry| entry.id < start)
    }

    /// The entries up to `end`, the last one first.
    pub fn iter_back_from(&self, end: StreamId) -> impl Iterator<Item = StreamEntry<'_>> {
        let blocks = self.entries.iter_back_from(self.entries.count_up_to(end));
        let backwards = |block| {
            let mut entries: Vec<StreamEntry<'_>> = Entries::iter(block).collect();
            entries.reverse();
            entries
        };
        blocks.flat_map(backwards).skip_while(move |entry| entry.id > end)
    }

    /// The entry with this id.
    #[must_use]
    pub fn get(&self, id: StreamId) -> Option<StreamEntry<'_>> {
        let at = self.entries.count_up_to(id).checked_sub(1)?;
        self.entries.at(at).iter().find(|entry| entry.id == id)
    }

    /// The groups in the order of their names.
    pub fn groups(&self) -> impl ExactSizeIterator<Item = (&Bytes, &StreamGroup)> {
        self.groups.iter()
    }

    #[must_use]
    pub fn group(&self, name: &[u8]) -> Option<&StreamGroup> {
        self.groups.get(name)
    }

    /// The entry that a producer's message has become, if that was recently.
    pub(crate) fn receipt(&self, producer: &[u8], message: &[u8], now_ms: i64) -> Option<StreamId> {
        self.producers.find(producer, message, now_ms)
    }

    /// The messages that it would recognize as repetitions, by producer, the oldest first.
    pub(crate) fn receipts(&self, now_ms: i64) -> impl Iterator<Item = (&Bytes, &Receipt)> {
        self.producers.recent(now_ms)
    }

    /// Adds an entry, whose id is higher than all before. `pairs` are names and values in turn.
    fn add(&mut self, id: StreamId, pairs: &[Bytes]) -> BeforeParts {
        let last = self.entries.len().checked_sub(1);
        let last = last.filter(|last| self.entries.at(*last).has_capacity(pairs));
        let before = last.map(|last| self.entries.at(last).size());
        match last {
            Some(last) => self.entries.at_mut(last).add(id, pairs),
            None => {
                self.entries
                    .insert(self.entries.len(), NameTable::new(id, Entries::new(id, pairs)));
            }
        }
        let Totals { counters, len, len_bytes, digest } = &mut self.totals;
        counters.last = id;
        counters.added = counted_on(counters.added, 1);
        *len += 1;
        *len_bytes += pairs.iter().map(Bytes::len).sum::<usize>();
        *digest = digest.wrapping_add(entries::digest(id, pairs));
        BeforeParts::Shorter(before)
    }

    /// Removes the entries with these ids from the block that can contain the lowest of them.
    fn remove(&mut self, at: usize, ids: &RangeInclusive<StreamId>) -> Option<Removed> {
        let inside = self.entries.at(at).iter().filter(|entry| ids.contains(&entry.id));
        let (count, len_bytes, digest) =
            inside.fold((0, 0, 0u64), |(count, len_bytes, digest), entry| {
                (count + 1, len_bytes + entry.len_bytes(), digest.wrapping_add(entry.digest()))
            });
        if count == 0 {
            return None;
        }
        self.totals.len -= count;
        self.totals.len_bytes -= len_bytes;
        self.totals.digest = self.totals.digest.wrapping_sub(digest);
        let block = self.entries.at_mut(at);
        let drained = block.drain(ids)?;
        let is_empty = block.len == 0;
        Some(Removed { at, drained, block: is_empty.then(|| self.entries.remove(at)) })
    }

    /// Removes all entries up to `upto`.
    fn trim(&mut self, upto: StreamId) -> Vec<Removed> {
        let ids = StreamId::MIN..=upto;
        let mut all = Vec::new();
        while self.entries.len() > 0
            && let Some(removed) = self.remove(0, &ids)
        {
            let is_whole = removed.block.is_some();
            all.push(removed);
            if !is_whole {
                break;
            }
        }
        all
    }

    /// Removes these entries.
    fn delete(&mut self, ids: &[StreamId]) -> Vec<Removed> {
        let mut all = Vec::new();
        for id in ids {
            let removed = self
                .entries
                .count_up_to(*id)
                .checked_sub(1)
                .and_then(|at| self.remove(at, &(*id..=*id)));
            if removed.is_some() {
                let counters = &mut self.totals.counters;
                counters.last_deleted = counters.last_deleted.max(*id);
            }
            all.extend(removed);
        }
        all
    }

    /// Applies a change. Returns how many entries it concerns; `None` if it changes nothing.
    pub(crate) fn change(
        &mut self,
        change: &StreamChange,
        begin: impl FnOnce() -> Incarnation,
    ) -> Option<(usize, Before)> {
        self.incarnation.get_or_insert_with(begin);
        let totals = self.totals;
        let parts = match change {
            // It is there already.
            StreamChange::Add { id, .. } if *id <= totals.counters.last => return None,
            StreamChange::Add { id, pairs } => self.add(*id, pairs),
            StreamChange::Trim { upto } => BeforeParts::Longer(self.trim(*upto)),
            StreamChange::Delete { ids } => BeforeParts::Longer(self.delete(ids)),
            StreamChange::SetCounters(counters) => {
                self.totals.counters = *counters;
                BeforeParts::Same
            }
            StreamChange::Group { group, change } => {
                BeforeParts::Group(group.clone(), self.groups.change(group, change)?)
            }
            StreamChange::Remember { producer, receipt } => {
                BeforeParts::Producer(self.producers.remember(producer, receipt))
            }
        };
        let count = match &parts {
            BeforeParts::Longer(removed) if removed.is_empty() => return None,
            BeforeParts::Longer(removed) => {
                removed.iter().map(|removed| removed.drained.count()).sum()
            }
            BeforeParts::Group(_, groups::Before::Pending(gone, _)) => gone.len(),
            _ => 1,
        };
        Some((count, Before { totals, parts }))
    }

    /// Undoes the last change.
    pub(crate) fn restore(&mut self, Before { totals, parts }: Before) {
        self.totals = totals;
        match parts {
            BeforeParts::Same => {}
            BeforeParts::Shorter(None) => drop(self.entries.remove(self.entries.len() - 1)),
            BeforeParts::Shorter(Some(size)) => {
                self.entries.at_mut(self.entries.len() - 1).take_back(size);
            }
            BeforeParts::Longer(all) => {
                for Removed { at, drained, block } in all.into_iter().rev() {
                    block.into_iter().for_each(|block| self.entries.insert(at, block));
                    self.entries.at_mut(at).put_back(drained);
                }
            }
            BeforeParts::Group(name, before) => self.groups.restore(&name, before),
            BeforeParts::Producer(before) => self.producers.restore(before),
        }
    }

    /// The digest of the content.
    pub(crate) fn digest(&self) -> u64 {
        let StreamCounters { last, last_deleted, added } = self.totals.counters;
        let ids = [last, last_deleted].map(StreamId::to_bytes).concat();
        let parts = digest::link(
            self.totals.digest,
            self.groups.digest().wrapping_add(self.producers.digest()),
        );
        digest::link(digest::under(added, &ids), parts)
    }

    /// The digest, computed from the whole content. Panics if it differs.
    pub(crate) fn count_digest(&self) -> u64 {
        assert_eq!(self.totals.digest, self.sum(), "the digest is that of the entries");
        assert_eq!(
            self.totals.len_bytes,
            self.count_len_bytes(),
            "the size is that of the entries"
        );
        assert_eq!(
            self.groups.digest(),
            self.groups.count_digest(),
            "the digest is that of the groups"
        );
        assert_eq!(
            self.producers.digest(),
            self.producers.count_digest(),
            "and that of the producers"
        );
        self.digest()
    }

    fn count_len_bytes(&self) -> usize {
        self.entries.iter().flat_map(Entries::iter).map(|entry| entry.len_bytes()).sum()
    }

    fn sum(&self) -> u64 {
        self.entries
            .iter()
            .flat_map(Entries::iter)
            .map(|entry| entry.digest())
            .fold(0, u64::wrapping_add)
    }
}

/// Counts on, up to the highest number that commands and replies have. So `XSETID` and `XCLAIM` can
/// restore any counter.
pub(crate) fn counted_on(count: u64, more: u64) -> u64 {
    count.saturating_add(more).min(i64::MAX.unsigned_abs())
}
