//! Reads with their sources, and writes, by transaction.

use super::included::{INITIAL, Included, NONE};
use super::rows::Rows;
use crate::history::Outcome;
use crate::limits::{Budget, Exhausted, Held};
use crate::txn::{Mop, Seen};
use rustc_hash::FxHashMap;

/// A version that a transaction read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Source {
    pub key: u32,
    /// The writer, or [`INITIAL`].
    pub writer: u32,
    /// Position in the key's chain, starting at 1; 0 for the initial version, [`NONE`] if it is not
    /// in the chain.
    pub index: u32,
}

pub struct Reads {
    /// Sorted by key, may contain duplicates.
    pub sources: Rows<Source>,
    /// Keys, in ascending order.
    pub writes: Rows<u32>,
}

impl Reads {
    /// Regroups the versions of all keys by transaction.
    ///
    /// # Errors
    /// If the budget is exhausted.
    pub fn new(
        included: &Included<'_>,
        held: &mut Held<'_, '_>,
        budget: &Budget<'_>,
    ) -> Result<Self, Exhausted> {
        let _held = budget.hold(8 * included.len() as u64)?;
        budget.step(included.len() as u64)?;

        let mut indexes: Vec<(u32, u32)> = vec![(NONE, NONE); included.len()];
        let mut all: Vec<(u32, Source)> = Vec::new();
        for (key, known) in included.versions.iter().enumerate() {
            let key = key as u32;
            for (at, writer) in known.chain.iter().enumerate() {
                indexes[writer.0 as usize] = (key, at as u32 + 1);
            }
            for (reader, writer) in &known.reads {
                let source = match writer {
                    None => Source { key, writer: INITIAL, index: 0 },
                    Some(writer) if !included.has(writer.0) || writer == reader => continue,
                    Some(writer) => {
                        let (of, index) = indexes[writer.0 as usize];
                        Source {
                            key,
                            writer: writer.0,
                            index: if of == key { index } else { NONE },
                        }
                    }
                };
                if included.has(reader.0) {
                    all.push((reader.0, source));
                }
            }
        }

        held.grow(16 * all.len() as u64)?;
        let sources = Rows::build(included.len(), held, |emit| {
            for (reader, source) in &all {
                emit(*reader, *source);
            }
        })?;
        held.shrink(16 * all.len() as u64);
        drop(all);

        let writes = Rows::build(included.len(), held, |emit| {
            for (key, known) in included.versions.iter().enumerate() {
                let writers =
                    known.chain.iter().chain(&known.loose).filter(|writer| included.has(writer.0));
                for writer in writers {
                    emit(writer.0, key as u32);
                }
            }
        })?;
        Ok(Reads { sources, writes })
    }

    pub fn has_written(&self, txn: u32, key: u32) -> bool {
        self.writes.row(txn).binary_search(&key).is_ok()
    }
}

/// The writer of each value, to find the sources of reads in program order.
pub struct Writers {
    writers: FxHashMap<(u32, u32), u32>,
}

impl Writers {
    /// Indexes all values written by included transactions.
    ///
    /// # Errors
    /// If the budget is exhausted.
    pub fn new(
        included: &Included<'_>,
        held: &mut Held<'_, '_>,
        budget: &Budget<'_>,
    ) -> Result<Self, Exhausted> {
        let mops = &included.txns.mops;
        let count = mops.iter().filter(|mop| matches!(mop, Mop::Write { .. })).count();
        held.grow(32 * count as u64)?;
        budget.step(mops.len() as u64)?;
        let mut writers = FxHashMap::default();
        writers.reserve(count);
        for txn in included.members() {
            let mops = &included.txns.txns[txn as usize].mops;
            for mop in &included.txns.mops[mops.start as usize..mops.end as usize] {
                if let Mop::Write { key, value } = mop {
                    writers.insert((*key, *value), txn);
                }
            }
        }
        Ok(Writers { writers })
    }

    /// Returns the reads of a transaction in order: the key, and the version's writer or
    /// [`INITIAL`]. Reads of its own writes are omitted. If a list ends with the reader's own
    /// elements, its source is the writer of the element before them.
    pub fn reads(&self, included: &Included<'_>, txn: u32, out: &mut Vec<(u32, u32)>) {
        out.clear();
        let span = &included.txns.txns[txn as usize];
        if span.outcome != Outcome::Ok {
            return;
        }
        for mop in &included.txns.mops[span.mops.start as usize..span.mops.end as usize] {
            let Mop::Read { key, seen } = mop else { continue };
            let writer = |value: &u32| self.writers.get(&(*key, *value)).copied();
            let source = match seen {
                Seen::Nil => Some(INITIAL),
                Seen::Value(value) => writer(value),
                Seen::List { start, end } => {
                    let elements = &included.txns.elements[*start as usize..*end as usize];
                    let others =
                        elements.iter().rev().map(writer).find(|writer| *writer != Some(txn));
                    others.unwrap_or(Some(INITIAL))
                }
            };
            out.extend(source.filter(|source| *source != txn).map(|source| (*key, source)));
        }
    }
}
