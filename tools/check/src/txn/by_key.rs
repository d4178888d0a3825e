//! Groups reads and writes by key.
//!
//! **Idea.** One counting sort stores all accesses to a key next to each other, so that each key
//! can be processed separately. The writes of a key are sorted by value, so that a binary search
//! finds the writers of a value.
//!
//! **Invariant:** reads of a key are in transaction order, then in the order of micro-operations.

use super::{Mop, Txns};
use crate::history::Outcome;
use crate::limits::{Budget, Exhausted, Held};
use std::ops::Range;

/// A write of one key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Write {
    pub value: u32,
    pub txn: u32,
    pub mop: u32,
}

/// A read of one key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Read {
    pub txn: u32,
    pub mop: u32,
}

/// The writer of a value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Source {
    /// This transaction. An aborted one only if no other transaction wrote the value.
    Txn(u32),
    Nobody,
    /// Several transactions.
    Ambiguous,
}

impl Source {
    pub fn txn(self) -> Option<u32> {
        match self {
            Source::Txn(txn) => Some(txn),
            Source::Nobody | Source::Ambiguous => None,
        }
    }
}

/// All accesses by key.
pub struct ByKey {
    writes: Vec<Write>,
    write_starts: Vec<u32>,
    reads: Vec<Read>,
    read_starts: Vec<u32>,
    flags: Vec<u8>,
}

/// The transaction's last write of the key.
const LAST_WRITE: u8 = 1;
/// A read of a key before the transaction writes it.
const EXTERNAL: u8 = 2;

impl ByKey {
    /// Groups the reads and writes of a history.
    ///
    /// # Errors
    /// If the budget is exhausted.
    pub fn new(
        txns: &Txns,
        held: &mut Held<'_, '_>,
        budget: &Budget<'_>,
    ) -> Result<Self, Exhausted> {
        let count = txns.mops.len() as u64;
        held.grow(13 * count + 8 * txns.keys.len() as u64)?;
        budget.step(count)?;
        let mut write_starts = vec![0u32; txns.keys.len() + 1];
        let mut read_starts = vec![0u32; txns.keys.len() + 1];
        for mop in &txns.mops {
            match mop {
                Mop::Read { key, .. } => read_starts[*key as usize + 1] += 1,
                Mop::Write { key, .. } => write_starts[*key as usize + 1] += 1,
            }
        }
        add_up(&mut write_starts);
        add_up(&mut read_starts);
        let mut writes = vec![Write::default(); write_starts[txns.keys.len()] as usize];
        let mut reads = vec![Read::default(); read_starts[txns.keys.len()] as usize];
        let mut next_write = write_starts.clone();
        let mut next_read = read_starts.clone();
        for (txn, mop, access) in accesses(txns) {
            match *access {
                Mop::Write { key, value } => {
                    writes[next_write[key as usize] as usize] = Write { value, txn, mop };
                    next_write[key as usize] += 1;
                }
                Mop::Read { key, .. } => {
                    reads[next_read[key as usize] as usize] = Read { txn, mop };
                    next_read[key as usize] += 1;
                }
            }
        }
        for key in 0..txns.keys.len() {
            writes[range(&write_starts, key as u32)].sort_unstable();
        }
        budget.poll()?;
        Ok(ByKey { writes, write_starts, reads, read_starts, flags: flags(txns) })
    }

    /// The writes of a key, sorted by value.
    pub fn writes(&self, key: u32) -> &[Write] {
        &self.writes[range(&self.write_starts, key)]
    }

    pub fn reads(&self, key: u32) -> &[Read] {
        &self.reads[range(&self.read_starts, key)]
    }

    /// All writes of this value to this key, including those of aborted transactions.
    pub fn writes_of(&self, key: u32, value: u32) -> &[Write] {
        let writes = self.writes(key);
        let start = writes.partition_point(|write| write.value < value);
        let count = writes[start..].partition_point(|write| write.value == value);
        &writes[start..start + count]
    }

    /// The transaction that wrote this value to this key.
    pub fn source(&self, txns: &Txns, key: u32, value: u32) -> Source {
        let writes = self.writes_of(key, value);
        let mut source = Source::Nobody;
        for write in
            writes.iter().filter(|write| txns.txns[write.txn as usize].outcome != Outcome::Fail)
        {
            match source {
                Source::Txn(other) if other != write.txn => return Source::Ambiguous,
                _ => source = Source::Txn(write.txn),
            }
        }
        match (source, writes.first()) {
            (Source::Nobody, Some(aborted)) => Source::Txn(aborted.txn),
            _ => source,
        }
    }

    /// Whether a write is its transaction's last one to its key.
    pub fn is_last_write(&self, mop: u32) -> bool {
        self.flags[mop as usize] & LAST_WRITE != 0
    }

    /// Whether a read precedes all writes of its transaction to the same key.
    pub fn is_external(&self, mop: u32) -> bool {
        self.flags[mop as usize] & EXTERNAL != 0
    }
}

/// Transaction, index and access of each micro-operation.
fn accesses(txns: &Txns) -> impl Iterator<Item = (u32, u32, &Mop)> {
    txns.txns.iter().enumerate().flat_map(move |(txn, transaction)| {
        transaction.mops.clone().map(move |mop| (txn as u32, mop, &txns.mops[mop as usize]))
    })
}

fn flags(txns: &Txns) -> Vec<u8> {
    const NOT_YET: u32 = u32::MAX;
    let mut flags = vec![0; txns.mops.len()];
    let mut written_by = vec![NOT_YET; txns.keys.len()];
    for (txn, mop, access) in accesses(txns) {
        match access {
            Mop::Write { key, .. } => written_by[*key as usize] = txn,
            Mop::Read { key, .. } if written_by[*key as usize] != txn => {
                flags[mop as usize] |= EXTERNAL;
            }
            Mop::Read { .. } => {}
        }
    }
    written_by.fill(NOT_YET);
    for (txn, of) in txns.txns.iter().enumerate().rev() {
        for mop in of.mops.clone().rev() {
            if let Mop::Write { key, .. } = txns.mops[mop as usize]
                && written_by[key as usize] != txn as u32
            {
                written_by[key as usize] = txn as u32;
                flags[mop as usize] |= LAST_WRITE;
            }
        }
    }
    flags
}

fn add_up(counts: &mut [u32]) {
    let mut sum = 0;
    for count in counts {
        sum += *count;
        *count = sum;
    }
}

fn range(starts: &[u32], key: u32) -> Range<usize> {
    starts[key as usize] as usize..starts[key as usize + 1] as usize
}
