//! The messages that producers have added recently, so that `XADD IDMP` recognizes a repetition.
//!
//! Each producer has a row with its last messages. A new message removes a few producers that have
//! been silent for longer than a message is remembered.

use super::StreamId;
use super::blocks::RowState;
use crate::value::{PutRow, digest};
use bytes::Bytes;
use quorate_types::codec::{Codec, DecodeError, decode_whole};
use quorate_types::layout;
use std::collections::{BTreeMap, BTreeSet};

/// The name of a row is this letter and the producer's name.
pub(super) const PRODUCER: u8 = b'm';
/// How long a message is remembered, and how many of each producer. These are the defaults of
/// Redis.
const REMEMBERED_MS: i64 = 100_000;
const RECEIPTS_MAX: usize = 100;
/// How many silent producers one message removes.
const REMOVED_MAX: usize = 4;
/// About how much memory a producer needs beside its name and its receipts.
const PRODUCER_LEN_BYTES: usize = 200;

/// A message has become an entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Receipt {
    /// The name that its producer gave it.
    pub message: Bytes,
    pub id: StreamId,
    /// Milliseconds since 1970.
    pub at_ms: i64,
}

layout! {
    struct Receipt { message, id, at_ms }
}

impl Receipt {
    fn digest(&self, producer: &[u8]) -> u64 {
        let when = digest::under(self.at_ms as u64, &self.id.to_bytes());
        digest::link(digest::of(producer), digest::under(when, &self.message))
    }

    fn memory_bytes(&self) -> usize {
        size_of::<Receipt>() + self.message.len()
    }
}

fn is_recent(at_ms: i64, now_ms: i64) -> bool {
    now_ms.saturating_sub(at_ms) < REMEMBERED_MS
}

#[derive(Clone, Debug)]
struct Producer {
    /// At least one, the oldest first.
    receipts: Vec<Receipt>,
    row: RowState,
}

/// The data that a new message replaced.
#[derive(Clone, Debug)]
pub(super) struct Before {
    producer: Bytes,
    oldest: Option<Receipt>,
    removed: Vec<(Bytes, Producer)>,
}

/// Producers by name.
#[derive(Clone, Default, Debug)]
pub(super) struct Producers {
    all: BTreeMap<Bytes, Producer>,
    /// The time of each producer's last message.
    by_time: BTreeSet<(i64, Bytes)>,
    /// The sums over all producers.
    digest: u64,
    memory_bytes: usize,
    /// Removed producers that may have rows.
    gone: Vec<Bytes>,
}

impl Producers {
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// The digest, computed from all receipts.
    pub fn count_digest(&self) -> u64 {
        let all = self.all.iter().flat_map(|(name, producer)| {
            producer.receipts.iter().map(|receipt| receipt.digest(name))
        });
        all.fold(0, u64::wrapping_add)
    }

    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// The entry that a message has become, if it is remembered.
    pub fn find(&self, producer: &[u8], message: &[u8], now_ms: i64) -> Option<StreamId> {
        let receipt =
            self.all.get(producer)?.receipts.iter().rfind(|receipt| receipt.message == message)?;
        is_recent(receipt.at_ms, now_ms).then_some(receipt.id)
    }

    pub fn recent(&self, now_ms: i64) -> impl Iterator<Item = (&Bytes, &Receipt)> {
        let all = self.all.iter().flat_map(|(name, producer)| {
            producer.receipts.iter().map(move |receipt| (name, receipt))
        });
        all.filter(move |(_, receipt)| is_recent(receipt.at_ms, now_ms))
    }

    /// Adds a receipt to the sums, or subtracts it.
    fn count(&mut self, name: &[u8], receipt: &Receipt, is_added: bool) {
        if is_added {
            self.digest = self.digest.wrapping_add(receipt.digest(name));
            self.memory_bytes += receipt.memory_bytes();
        } else {
            self.digest = self.digest.wrapping_sub(receipt.digest(name));
            self.memory_bytes -= receipt.memory_bytes();
        }
    }

    /// Takes a producer out. Its receipts still count.
    fn take(&mut self, name: &[u8]) -> Option<(Bytes, Producer)> {
        let (name, producer) = self.all.remove_entry(name)?;
        let last = producer.receipts.last().expect("a producer has a receipt");
        self.by_time.remove(&(last.at_ms, name.clone()));
        self.memory_bytes -= PRODUCER_LEN_BYTES + name.len();
        Some((name, producer))
    }

    /// Puts a producer in whose receipts are counted. Without any, it is gone.
    fn put(&mut self, name: Bytes, mut producer: Producer) {
        let Some(last) = producer.receipts.last() else {
            self.gone.extend(producer.row.is_stored().then_some(name));
            return;
        };
        self.by_time.insert((last.at_ms, name.clone()));
        self.memory_bytes += PRODUCER_LEN_BYTES + name.len();
        producer.row.touch();
        self.all.insert(name, producer);
    }

    fn insert(&mut self, name: Bytes, producer: Producer) {
        producer.receipts.iter().for_each(|receipt| self.count(&name, receipt, true));
        self.put(name, producer);
    }

    pub fn remember(&mut self, name: &[u8], receipt: &Receipt) -> Before {
        let mut removed = Vec::new();
        while removed.len() < REMOVED_MAX
            && let Some((_, silent)) =
                self.by_time.first().filter(|(at, _)| !is_recent(*at, receipt.at_ms))
        {
            let (silent, producer) =
                self.take(&silent.clone()).expect("each time is that of a producer");
            producer.receipts.iter().for_each(|old| self.count(&silent, old, false));
            self.gone.extend(producer.row.is_stored().then(|| silent.clone()));
            removed.push((silent, producer));
        }
        let new = || {
            (Bytes::copy_from_slice(name), Producer { receipts: Vec::new(), row: RowState::NEW })
        };
        let (name, mut producer) = self.take(name).unwrap_or_else(new);
        let oldest = (producer.receipts.len() >= RECEIPTS_MAX).then(|| producer.receipts.remove(0));
        oldest.iter().for_each(|oldest| self.count(&name, oldest, false));
        self.count(&name, receipt, true);
        producer
            .receipts
            .push(Receipt { message: Bytes::copy_from_slice(&receipt.message), ..*receipt });
        self.put(name.clone(), producer);
        Before { producer: name, oldest, removed }
    }

    /// Undoes the last change.
    pub fn restore(&mut self, Before { producer: name, oldest, removed }: Before) {
        let (name, mut producer) = self.take(&name).expect("the producer that was changed exists");
        let newest = producer.receipts.pop().expect("a producer has a receipt");
        self.count(&name, &newest, false);
        if let Some(oldest) = oldest {
            self.count(&name, &oldest, true);
            producer.receipts.insert(0, oldest);
        }
        self.put(name, producer);
        removed.into_iter().for_each(|(name, producer)| self.insert(name, producer));
    }
}

/// The rows of the producers. These methods correspond to those of `Parts`.
impl Producers {
    pub fn renew(&mut self) {
        self.gone.clear();
        self.all.values_mut().for_each(|producer| producer.row.renew());
    }

    pub fn turn(&mut self) {
        self.all.values_mut().for_each(|producer| producer.row.turn());
    }

    pub fn left(&self) -> usize {
        self.all.values().filter(|producer| producer.row.is_left()).count()
    }

    pub fn carry(&mut self, capacity: &mut usize) {
        for producer in self.all.values_mut().filter(|producer| producer.row.is_left()) {
            if *capacity == 0 {
                return;
            }
            *capacity = capacity.saturating_sub(producer.receipts.len());
            producer.row.touch();
        }
    }

    pub fn save(&mut self, row: &mut PutRow<'_>) {
        let row_name = |name: &[u8]| [&[PRODUCER], name].concat();
        self.gone.drain(..).for_each(|name| row(&row_name(&name), None));
        for (name, producer) in
            self.all.iter_mut().filter(|(_, producer)| producer.row.is_changed())
        {
            row(&row_name(name), Some(&producer.receipts.encoded()));
            producer.row.save();
        }
    }

    pub fn has(&self, name: &[u8]) -> bool {
        self.all.contains_key(name)
    }

    /// Adds a producer from its row, unless there is one with this name.
    pub fn load(&mut self, name: &[u8], row: &[u8]) -> Result<(), DecodeError> {
        if !self.has(name) {
            let receipts: Vec<Receipt> = decode_whole(Bytes::copy_from_slice(row))?;
            if !(1..=RECEIPTS_MAX).contains(&receipts.len()) {
                return Err(DecodeError::Invalid { field: "messages of a producer" });
            }
            self.insert(Bytes::copy_from_slice(name), Producer { receipts, row: RowState::NEW });
        }
        Ok(())
    }

    pub fn end_load(&mut self, are_old: bool) {
        self.all.values_mut().for_each(|producer| producer.row.load(are_old));
    }
}

#[cfg(test)]
mod tests {
    use super::{Producers, RECEIPTS_MAX, REMEMBERED_MS, Receipt, StreamId};

    fn receipt(number: u64, at_ms: i64) -> Receipt {
        Receipt { message: number.to_string().into(), id: StreamId { ms: 1, number }, at_ms }
    }

    #[test]
    fn old_messages_and_silent_producers_are_forgotten() {
        let mut producers = Producers::default();
        producers.remember(b"slow", &receipt(0, 0));
        (0..=RECEIPTS_MAX as u64)
            .for_each(|number| drop(producers.remember(b"fast", &receipt(number, 5))));
        let found =
            |name: &[u8], message: &[u8], now_ms| producers.find(name, message, now_ms).is_some();
        assert!(!found(b"fast", b"0", 5) && found(b"fast", b"1", 5));
        assert!(found(b"slow", b"0", REMEMBERED_MS - 1) && !found(b"slow", b"0", REMEMBERED_MS));
        let sums = (producers.digest(), producers.memory_bytes());
        let before = producers.remember(b"fast", &receipt(999, REMEMBERED_MS));
        assert!(!producers.has(b"slow") && producers.digest() == producers.count_digest());
        producers.restore(before);
        assert_eq!((producers.count_digest(), producers.memory_bytes()), sums);
    }
}
