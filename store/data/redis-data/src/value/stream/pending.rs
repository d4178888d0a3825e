//! Entries that a group has delivered but that are not acknowledged, in the order of their ids.
//!
//! They are in blocks, so that a change touches only its neighbors, in memory and in rows.
//!
//! ```text
//! row   count, consumer* | (ms | number | number of the consumer | delivered at | deliveries) to the end
//! ```

use super::StreamId;
use super::blocks::{Block, Blocks, NameTable};
use crate::collections::read_counter::note_read;
use bytes::Bytes;
use quorate_types::codec::{Codec, DecodeError, Reader, Write};

/// The maximum number of entries in a block.
const BLOCK_LEN_MAX: usize = 128;

/// An entry that was delivered but not acknowledged.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PendingEntry {
    pub id: StreamId,
    /// The consumer that got it last.
    pub consumer: Bytes,
    /// When that was, in milliseconds since 1970.
    pub delivered_ms: i64,
    pub deliveries: u64,
}

#[derive(Clone, Debug)]
pub(super) struct PendingBlock(Vec<PendingEntry>);

impl Block for PendingBlock {
    fn weight(&self) -> usize {
        self.0.len()
    }

    fn put(&self, out: &mut Vec<u8>) {
        let mut consumers: Vec<&Bytes> = self.0.iter().map(|entry| &entry.consumer).collect();
        consumers.sort_unstable();
        consumers.dedup();
        out.put_varint(consumers.len() as u64);
        consumers.iter().for_each(|name| out.put_bytes(name));
        for entry in &self.0 {
            let number =
                consumers.binary_search(&&entry.consumer).expect("all consumers are listed");
            (entry.id, number).encode(out);
            (entry.delivered_ms, entry.deliveries).encode(out);
        }
    }

    fn read(first: StreamId, input: &mut Reader) -> Result<PendingBlock, DecodeError> {
        let consumers = input.list(|input| Ok(Bytes::copy_from_slice(&input.bytes()?)))?;
        let mut all: Vec<PendingEntry> = Vec::new();
        while input.remaining() > 0 {
            let id = input.read()?;
            let consumer =
                usize::try_from(input.varint()?).ok().and_then(|number| consumers.get(number));
            let consumer = consumer.ok_or(DecodeError::Invalid { field: "consumer" })?.clone();
            if id < first || all.last().is_some_and(|last| last.id >= id) {
                return Err(DecodeError::Invalid { field: "pending entry" });
            }
            all.push(PendingEntry {
                id,
                consumer,
                delivered_ms: input.signed()?,
                deliveries: input.varint()?,
            });
        }
        if all.is_empty() { Err(DecodeError::Truncated) } else { Ok(PendingBlock(all)) }
    }
}

/// The pending entries of a group.
#[derive(Clone, Default, Debug)]
pub(super) struct PendingEntries {
    pub blocks: Blocks<PendingBlock>,
    pub len: usize,
}

impl PendingEntries {
    /// The block that can contain `id`, and the position in it.
    fn find(&self, id: StreamId) -> Option<(usize, Result<usize, usize>)> {
        let at = self.blocks.count_up_to(id).saturating_sub(1);
        let block = (at < self.blocks.len()).then(|| self.blocks.at(at))?;
        Some((at, block.0.binary_search_by_key(&id, |entry| entry.id)))
    }

    pub fn get(&self, id: StreamId) -> Option<&PendingEntry> {
        match self.find(id)? {
            (at, Ok(position)) => self.blocks.at(at).0.get(position),
            _ => None,
        }
    }

    pub fn iter_from(&self, start: StreamId) -> impl Iterator<Item = &PendingEntry> {
        let (at, position) = self.find(start).unwrap_or((self.blocks.len(), Ok(0)));
        let (Ok(position) | Err(position)) = position;
        self.blocks.iter_from(at).flat_map(|block| &block.0).skip(position).inspect(|_| note_read())
    }

    pub fn last(&self) -> Option<&PendingEntry> {
        self.blocks.iter().next_back()?.0.last()
    }

    /// Adds or replaces an entry. Returns the old one.
    pub fn set(&mut self, entry: PendingEntry) -> Option<PendingEntry> {
        let id = entry.id;
        let (at, position) = match self.find(id) {
            Some((at, Ok(position))) => {
                return Some(std::mem::replace(&mut self.blocks.at_mut(at).0[position], entry));
            }
            Some((at, Err(position))) => (at, position),
            None => (0, 0),
        };
        self.len += 1;
        let is_full = self.blocks.len() == 0 || self.blocks.at(at).0.len() >= BLOCK_LEN_MAX;
        if is_full
            && at + 1 >= self.blocks.len()
            && (self.blocks.len() == 0 || position == BLOCK_LEN_MAX)
        {
            self.blocks.insert(self.blocks.len(), NameTable::new(id, PendingBlock(vec![entry])));
            return None;
        }
        if at == 0 && position == 0 {
            // The name of a block is not higher than the ids in it.
            let block = self.blocks.remove(0).block;
            self.blocks.insert(0, NameTable::new(id, block));
        }
        let block = self.blocks.at_mut(at);
        block.0.insert(position, entry);
        if block.0.len() > BLOCK_LEN_MAX {
            let upper = PendingBlock(block.0.split_off(BLOCK_LEN_MAX / 2));
            self.blocks.insert(at + 1, NameTable::new(upper.0[0].id, upper));
        }
        None
    }

    pub fn remove(&mut self, id: StreamId) -> Option<PendingEntry> {
        let (at, Ok(position)) = self.find(id)? else { return None };
        self.len -= 1;
        let block = self.blocks.at_mut(at);
        let entry = block.0.remove(position);
        if block.0.is_empty() {
            self.blocks.remove(at);
        }
        Some(entry)
    }

    /// All rows were read.
    pub fn end_load(&mut self, are_old: bool) {
        self.blocks.end_load(are_old);
        self.len = self.blocks.iter().map(|block| block.0.len()).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::{PendingEntries, PendingEntry, StreamId};
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        #![proptest_config(quorate_testkit::cases(256))]

        #[test]
        fn blocks_are_a_sorted_map(steps in prop::collection::vec((0..5u8, 0..600u64), 0..900)) {
            let mut pending = PendingEntries::default();
            let mut model = BTreeMap::new();
            let mut next = 600;
            for (kind, number) in steps {
                next += u64::from(kind < 2);
                let id = StreamId { ms: if kind < 2 { next } else { number + next.saturating_sub(900) }, number: 0 };
                if kind == 4 {
                    prop_assert_eq!(pending.remove(id), model.remove(&id));
                } else {
                    let entry = PendingEntry { id, consumer: "c".into(), delivered_ms: 0, deliveries: number };
                    prop_assert_eq!(pending.set(entry.clone()), model.insert(id, entry));
                }
                prop_assert_eq!(pending.get(id), model.get(&id));
                prop_assert_eq!(pending.len, model.len());
                prop_assert!(pending.iter_from(id).take(3).eq(model.range(id..).map(|(_, entry)| entry).take(3)));
            }
            prop_assert!(pending.iter_from(StreamId::MIN).eq(model.values()));
            prop_assert_eq!(pending.last(), model.values().next_back());
        }
    }
}
