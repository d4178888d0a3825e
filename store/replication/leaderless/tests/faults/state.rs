//! The state that the updates of these tests change: a last-writer-wins map.

use quorate_leaderless::Update;
use quorate_types::codec::{Codec, DecodeError, Reader, Write};
use quorate_types::{Bytes, Dot, Timestamp, VersionVector};
use std::collections::BTreeMap;

/// Keys that are written; few, so that writes conflict.
pub const KEYS: u64 = 3;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Entry {
    at: Timestamp,
    dot: Dot,
    /// A tombstone has none.
    value: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Registers {
    entries: BTreeMap<u64, Entry>,
}

/// The body of an update that writes `key`, or removes it.
pub fn body(key: u64, value: Option<u64>) -> Bytes {
    let mut out = Vec::new();
    out.put_varint(key);
    out.put_varint(value.unwrap_or(0));
    Bytes::from(out)
}

impl Registers {
    pub fn apply(&mut self, update: &Update) {
        let mut reader = Reader::new(update.body.clone());
        let mut number = || reader.varint().expect("these tests write bodies of two numbers");
        let key = number();
        let value = number();
        let at = Timestamp { time: update.time, replica: update.dot.replica };
        self.put(key, Entry { at, dot: update.dot, value: (value > 0).then_some(value) });
    }

    fn put(&mut self, key: u64, entry: Entry) {
        let known = self.entries.entry(key).or_insert(entry);
        if entry.at > known.at {
            *known = entry;
        }
    }

    /// The pairs that clients see.
    pub fn visible(&self) -> BTreeMap<u64, u64> {
        self.entries.iter().filter_map(|(key, entry)| Some((*key, entry.value?))).collect()
    }

    pub fn tombstones(&self) -> usize {
        self.entries.values().filter(|entry| entry.value.is_none()).count()
    }

    pub fn forget_tombstones(&mut self, stable: &VersionVector) {
        self.entries.retain(|_, entry| entry.value.is_some() || !stable.contains(entry.dot));
    }

    /// The rows of chunk `chunk` of `chunks`.
    pub fn encode(&self, chunk: u64, chunks: u64) -> Bytes {
        let mut out = Vec::new();
        for (key, entry) in self.entries.iter().filter(|(key, _)| *key % chunks == chunk) {
            out.put_varint(*key);
            entry.at.encode(&mut out);
            out.put_varint(entry.dot.sequence);
            out.put_varint(entry.value.unwrap_or(0));
        }
        Bytes::from(out)
    }

    pub fn merge(&mut self, rows: &Bytes) {
        let mut reader = Reader::new(rows.clone());
        while reader.remaining() > 0 {
            let (key, entry) = read_row(&mut reader).expect("rows are what `encode` wrote");
            self.put(key, entry);
        }
    }

    /// Replaces this state with `rows`, but keeps its updates that are not in `version`.
    pub fn replace(&mut self, rows: &[Bytes], version: &VersionVector) {
        let before = std::mem::take(self);
        rows.iter().for_each(|rows| self.merge(rows));
        let own = before.entries.into_iter().filter(|(_, entry)| !version.contains(entry.dot));
        own.for_each(|(key, entry)| self.put(key, entry));
    }

    /// The newest time in it.
    pub fn last_time(&self) -> u64 {
        self.entries.values().map(|entry| entry.at.time).max().unwrap_or(0)
    }
}

fn read_row(reader: &mut Reader) -> Result<(u64, Entry), DecodeError> {
    let key = reader.varint()?;
    let at = Timestamp::decode(reader)?;
    let dot = Dot { replica: at.replica, sequence: reader.varint()? };
    let value = reader.varint()?;
    Ok((key, Entry { at, dot, value: (value > 0).then_some(value) }))
}
