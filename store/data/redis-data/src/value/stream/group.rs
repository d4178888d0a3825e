//! Groups of consumers, which share the entries of a stream: each entry is delivered to one of them, until that one
//! acknowledges it or another one claims it.

use super::StreamId;
use super::blocks::RowState;
use super::pending::{PendingEntries, PendingEntry};
use crate::value::digest;
use bytes::Bytes;
use quorate_types::codec::{Codec, DecodeError, Reader, Write};
use std::collections::BTreeMap;

/// How far a group has read.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct GroupPosition {
    /// The last entry that was delivered.
    pub last: StreamId,
    /// How many entries of the stream were delivered or skipped, if this is known.
    pub read: Option<u64>,
}

/// A consumer of a group.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct StreamConsumer {
    /// When it last read or claimed entries, in milliseconds since 1970.
    pub seen_ms: i64,
    /// How many delivered entries it has not acknowledged.
    pub pending: usize,
}

/// A group.
#[derive(Clone, Debug)]
pub struct StreamGroup {
    /// Identifies its rows. No two groups of a stream ever have the same.
    pub(super) number: u64,
    position: GroupPosition,
    consumers: BTreeMap<Bytes, StreamConsumer>,
    pub(super) pending: PendingEntries,
    /// The sum over consumers and pending entries.
    digest: u64,
    pub(super) row: RowState,
}

fn of_consumer(name: &[u8], consumer: StreamConsumer) -> u64 {
    digest::under(consumer.seen_ms as u64, name)
}

fn of_pending(entry: &PendingEntry) -> u64 {
    let delivery = digest::link(entry.delivered_ms as u64, entry.deliveries);
    digest::link(digest::of(&entry.id.to_bytes()), digest::under(delivery, &entry.consumer))
}

impl StreamGroup {
    pub(super) fn new(number: u64, position: GroupPosition) -> StreamGroup {
        StreamGroup {
            number,
            position,
            consumers: BTreeMap::new(),
            pending: PendingEntries::default(),
            digest: 0,
            row: RowState::NEW,
        }
    }

    #[must_use]
    pub fn position(&self) -> GroupPosition {
        self.position
    }

    pub(super) fn set_position(&mut self, position: GroupPosition) -> GroupPosition {
        self.row.touch();
        std::mem::replace(&mut self.position, position)
    }

    /// The consumers in the order of their names.
    pub fn consumers(&self) -> impl ExactSizeIterator<Item = (&Bytes, StreamConsumer)> {
        self.consumers.iter().map(|(name, consumer)| (name, *consumer))
    }

    #[must_use]
    pub fn consumer(&self, name: &[u8]) -> Option<StreamConsumer> {
        self.consumers.get(name).copied()
    }

    /// How many delivered entries are not acknowledged.
    #[must_use]
    pub fn pending_len(&self) -> usize {
        self.pending.len
    }

    /// The pending entries from `start` on.
    pub fn pending_from(&self, start: StreamId) -> impl Iterator<Item = &PendingEntry> {
        self.pending.iter_from(start)
    }

    /// The pending entries of each consumer that has any.
    pub(crate) fn pending_by_consumer(&self) -> BTreeMap<&Bytes, Vec<&PendingEntry>> {
        let mut all = BTreeMap::<_, Vec<_>>::new();
        self.pending_from(StreamId::MIN)
            .for_each(|entry| all.entry(&entry.consumer).or_default().push(entry));
        all
    }

    #[must_use]
    pub fn pending(&self, id: StreamId) -> Option<&PendingEntry> {
        self.pending.get(id)
    }

    #[must_use]
    pub fn last_pending(&self) -> Option<&PendingEntry> {
        self.pending.last()
    }

    /// Creates a consumer, or sets when it was seen. Returns the old time.
    pub(super) fn see(&mut self, name: &Bytes, seen_ms: i64) -> Option<i64> {
        self.row.touch();
        let old = self.consumers.get_mut(name).map(|consumer| {
            self.digest = self.digest.wrapping_sub(of_consumer(name, *consumer));
            std::mem::replace(&mut consumer.seen_ms, seen_ms)
        });
        if old.is_none() {
            let consumer = StreamConsumer { seen_ms, pending: 0 };
            self.consumers.insert(Bytes::copy_from_slice(name), consumer);
        }
        self.digest = self.digest.wrapping_add(of_consumer(name, self.consumers[name]));
        old
    }

    /// Removes a consumer, whose pending entries must be removed first. Returns when it was seen.
    pub(super) fn remove_consumer(&mut self, name: &[u8]) -> Option<i64> {
        self.row.touch();
        let consumer = self.consumers.remove(name)?;
        assert_eq!(consumer.pending, 0, "a consumer takes no entries with it");
        self.digest = self.digest.wrapping_sub(of_consumer(name, consumer));
        Some(consumer.seen_ms)
    }

    fn count(&mut self, entry: &PendingEntry, is_added: bool) {
        let consumer = self.consumers.get_mut(&entry.consumer).expect("entries belong to consumers");
        let element_digest = of_pending(entry);
        if is_added {
            consumer.pending += 1;
            self.digest = self.digest.wrapping_add(element_digest);
        } else {
            consumer.pending -= 1;
            self.digest = self.digest.wrapping_sub(element_digest);
        }
    }

    /// Adds or replaces a pending entry of an existing consumer. Returns the old one.
    pub(super) fn set_pending(&mut self, mut entry: PendingEntry) -> Option<PendingEntry> {
        // All entries of a consumer share its name.
        let name = self.consumers.get_key_value(&entry.consumer).expect("entries belong to consumers").0;
        entry.consumer = name.clone();
        self.count(&entry, true);
        let old = self.pending.set(entry);
        old.iter().for_each(|old| self.count(old, false));
        old
    }

    pub(super) fn remove_pending(&mut self, id: StreamId) -> Option<PendingEntry> {
        let old = self.pending.remove(id);
        old.iter().for_each(|old| self.count(old, false));
        old
    }

    /// The digest of the group's content.
    pub(super) fn digest(&self, name: &[u8]) -> u64 {
        let GroupPosition { last, read } = self.position;
        let position = digest::under(read.map_or(0, |read| read + 1), &last.to_bytes());
        digest::link(digest::of(name), digest::link(position, self.digest))
    }

    /// Whether all pending entries are in order, and belong to consumers.
    pub(super) fn is_consistent(&self) -> bool {
        let entries = || self.pending.iter_from(StreamId::MIN);
        entries().all(|entry| self.consumers.contains_key(&entry.consumer))
            && entries().is_sorted_by(|entry, next| entry.id < next.id)
    }

    /// Computes what is not in the rows.
    pub(super) fn recount(&mut self) {
        self.consumers.values_mut().for_each(|consumer| consumer.pending = 0);
        self.digest = self
            .consumers
            .iter()
            .fold(0, |sum, (name, consumer)| sum.wrapping_add(of_consumer(name, *consumer)));
        for entry in self.pending.iter_from(StreamId::MIN) {
            self.consumers.get_mut(&entry.consumer).expect("entries belong to consumers").pending += 1;
            self.digest = self.digest.wrapping_add(of_pending(entry));
        }
    }

    /// ```text
    /// name | last id | read, or 0 | count, (consumer | seen)*
    /// ```
    pub(super) fn put(&self, name: &[u8], out: &mut Vec<u8>) {
        out.put_bytes(name);
        self.position.encode(out);
        out.put_varint(self.consumers.len() as u64);
        for (name, consumer) in &self.consumers {
            out.put_bytes(name);
            out.put_signed(consumer.seen_ms);
        }
    }

    /// Reads what [`StreamGroup::put`] wrote.
    pub(super) fn read(number: u64, input: &mut Reader) -> Result<(Bytes, StreamGroup), DecodeError> {
        let name = Bytes::copy_from_slice(&input.bytes()?);
        let mut group = StreamGroup::new(number, input.read()?);
        let consumers: Vec<(Bytes, i64)> = input.read()?;
        consumers.into_iter().for_each(|(name, seen_ms)| {
            let _ = group.see(&name, seen_ms);
        });
        Ok((name, group))
    }
}
