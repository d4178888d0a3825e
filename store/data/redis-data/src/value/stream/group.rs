//! Groups of consumers, which share the entries of a stream: each entry is delivered to one of
//! them, until that one acknowledges it or another one claims it.

use super::StreamId;
use super::blocks::RowState;
use super::pending::{PendingEntries, PendingEntry};
use crate::value::{allocated_bytes, digest};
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
    /// When it last tried to read or claim entries, in milliseconds since 1970.
    pub seen_ms: i64,
    /// When it last got entries to acknowledge.
    pub active_ms: Option<i64>,
    /// How many delivered entries it has not acknowledged.
    pub pending: usize,
}

/// When a consumer was seen, and when it was active.
pub(super) type Times = (i64, Option<i64>);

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
    /// The names of the consumers, and what long ones add to their pending entries.
    names_bytes: usize,
    pub(super) row: RowState,
}

fn of_consumer(name: &[u8], consumer: StreamConsumer) -> u64 {
    let active = consumer.active_ms.map_or(0, |at_ms| digest::link(at_ms as u64, 1));
    digest::under((consumer.seen_ms as u64).wrapping_add(active), name)
}

fn of_pending(entry: &PendingEntry) -> u64 {
    let delivery = digest::link(entry.delivered_ms as u64, entry.deliveries);
    digest::link(digest::of(&entry.id.to_bytes()), digest::under(delivery, &entry.consumer))
}

/// Rows and replies repeat the name of a consumer for each of its entries. That counts for a long
/// name.
fn repeated_bytes(entry: &PendingEntry) -> usize {
    const SHORT_BYTES: usize = 128;
    entry.consumer.len().saturating_sub(SHORT_BYTES)
}

/// The memory of a node of a map from names to `T`, which has space for eleven of them.
pub(super) fn node_bytes<T>() -> usize {
    allocated_bytes(11 * size_of::<(Bytes, T)>())
}

impl StreamGroup {
    /// About how much memory the group needs. Its map, and the blocks of its pending entries, are
    /// not full.
    pub(super) fn memory_bytes(&self, name: &[u8]) -> usize {
        const CONSUMER_BYTES: usize = 2 * size_of::<(Bytes, StreamConsumer)>() + 16;
        let consumers_bytes =
            node_bytes::<StreamConsumer>().max(self.consumers.len() * CONSUMER_BYTES);
        size_of::<StreamGroup>()
            + allocated_bytes(name.len())
            + consumers_bytes
            + self.names_bytes
            + self.pending_len() * size_of::<PendingEntry>() * 5 / 4
    }

    pub(super) fn new(number: u64, position: GroupPosition) -> StreamGroup {
        StreamGroup {
            number,
            position,
            consumers: BTreeMap::new(),
            pending: PendingEntries::default(),
            digest: 0,
            names_bytes: 0,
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

    /// Creates a consumer, or sets its times. Returns the old ones.
    pub(super) fn see(&mut self, name: &Bytes, (seen_ms, active_ms): Times) -> Option<Times> {
        self.row.touch();
        let old = self.consumers.get_mut(name).map(|consumer| {
            self.digest = self.digest.wrapping_sub(of_consumer(name, *consumer));
            let old =
                std::mem::replace(consumer, StreamConsumer { seen_ms, active_ms, ..*consumer });
            (old.seen_ms, old.active_ms)
        });
        if old.is_none() {
            let consumer = StreamConsumer { seen_ms, active_ms, pending: 0 };
            self.consumers.insert(Bytes::copy_from_slice(name), consumer);
            self.names_bytes += name.len();
        }
        self.digest = self.digest.wrapping_add(of_consumer(name, self.consumers[name]));
        old
    }

    /// Removes a consumer, whose pending entries must be removed first. Returns its times.
    pub(super) fn remove_consumer(&mut self, name: &[u8]) -> Option<Times> {
        self.row.touch();
        let consumer = self.consumers.remove(name)?;
        self.names_bytes -= name.len();
        assert_eq!(consumer.pending, 0, "a consumer takes no entries with it");
        self.digest = self.digest.wrapping_sub(of_consumer(name, consumer));
        Some((consumer.seen_ms, consumer.active_ms))
    }

    fn count(&mut self, entry: &PendingEntry, is_added: bool) {
        let consumer =
            self.consumers.get_mut(&entry.consumer).expect("entries belong to consumers");
        let element_digest = of_pending(entry);
        if is_added {
            consumer.pending += 1;
            self.names_bytes += repeated_bytes(entry);
            self.digest = self.digest.wrapping_add(element_digest);
        } else {
            consumer.pending -= 1;
            self.names_bytes -= repeated_bytes(entry);
            self.digest = self.digest.wrapping_sub(element_digest);
        }
    }

    /// Adds or replaces a pending entry of an existing consumer. Returns the old one.
    pub(super) fn set_pending(&mut self, mut entry: PendingEntry) -> Option<PendingEntry> {
        // All entries of a consumer share its name.
        let name =
            self.consumers.get_key_value(&entry.consumer).expect("entries belong to consumers").0;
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
        self.names_bytes = self.consumers.keys().map(Bytes::len).sum();
        self.digest = self
            .consumers
            .iter()
            .fold(0, |sum, (name, consumer)| sum.wrapping_add(of_consumer(name, *consumer)));
        for entry in self.pending.iter_from(StreamId::MIN) {
            self.consumers
                .get_mut(&entry.consumer)
                .expect("entries belong to consumers")
                .pending += 1;
            self.digest = self.digest.wrapping_add(of_pending(entry));
            self.names_bytes += repeated_bytes(entry);
        }
    }

    /// ```text
    /// name | last id | read, or 0 | count, (consumer | seen | active, if ever)*
    /// ```
    pub(super) fn put(&self, name: &[u8], out: &mut Vec<u8>) {
        out.put_bytes(name);
        self.position.encode(out);
        out.put_varint(self.consumers.len() as u64);
        for (name, consumer) in &self.consumers {
            out.put_bytes(name);
            (consumer.seen_ms, consumer.active_ms).encode(out);
        }
    }

    /// Reads what [`StreamGroup::put`] wrote.
    pub(super) fn read(
        number: u64,
        input: &mut Reader,
    ) -> Result<(Bytes, StreamGroup), DecodeError> {
        let name = Bytes::copy_from_slice(&input.bytes()?);
        let mut group = StreamGroup::new(number, input.read()?);
        let consumers: Vec<(Bytes, Times)> = input.read()?;
        consumers.into_iter().for_each(|(name, times)| {
            let _ = group.see(&name, times);
        });
        Ok((name, group))
    }
}
