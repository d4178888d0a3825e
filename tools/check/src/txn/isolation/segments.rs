//! Groups the versions of each key into runs with a known order.
//!
//! **Idea.** At snapshot isolation and above, a transaction that read a version and overwrote it
//! wrote the version directly after it. Otherwise, it would have overwritten a version in between
//! without seeing it. So versions form runs, and only the order of runs is open. The first run of a
//! key starts with its initial version and precedes all others. Cobra (OSDI 2020, §4) combines
//! writes in the same way. For lists, the first run is the chain that was read, and each append
//! that was never read is a separate run.
//!
//! **Invariant:** each version is in exactly one run. Neighbours in a run are neighbours in every
//! execution of the level. A reader has one source per key.

use super::super::{TxnId, Versions};
use super::included::{INITIAL, Included, NONE};
use super::rows::Rows;
use crate::limits::{Budget, Exhausted, Held};

/// All runs of all keys.
pub struct Segments {
    /// Writers, run by run.
    versions: Vec<u32>,
    /// Start of each run in `versions`, and the end of the last one.
    starts: Vec<u32>,
    /// First run of each key, and the end of the last key's runs.
    keys: Vec<u32>,
    /// By index in `versions`: the readers, without duplicates.
    readers: Rows<u32>,
    /// Further pairs of versions (indices in `versions`) with known order.
    pub ordered: Vec<(u32, u32)>,
}

/// A contradiction in every version order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Contradiction {
    /// A transaction read two versions of a key.
    TwoVersions {
        key: u32,
        reader: u32,
        /// Writer of one version, or [`INITIAL`].
        first: u32,
        /// Writer of the other version, never [`INITIAL`].
        second: u32,
    },
    /// Two transactions read the same version and overwrote it.
    LostUpdate {
        key: u32,
        /// The version's writer, or [`INITIAL`].
        source: u32,
        first: u32,
        second: u32,
    },
}

/// The versions of one key while its runs are built. The first version is the initial one.
#[derive(Default)]
struct Key {
    writers: Vec<u32>,
    /// By version: the one directly after it.
    next: Vec<u32>,
    has_previous: Vec<bool>,
    /// Readers and the versions that they read.
    reads: Vec<(u32, u32)>,
    /// By version: its index in `Segments::versions`.
    placed: Vec<u32>,
}

/// A number per transaction, valid for one key only.
struct Notes {
    key: Vec<u32>,
    number: Vec<u32>,
}

impl Notes {
    fn new(count: usize) -> Self {
        Notes { key: vec![NONE; count], number: vec![0; count] }
    }

    fn get(&self, key: u32, txn: u32) -> Option<u32> {
        (self.key[txn as usize] == key).then(|| self.number[txn as usize])
    }

    fn set(&mut self, key: u32, txn: u32, number: u32) {
        self.key[txn as usize] = key;
        self.number[txn as usize] = number;
    }
}

impl Segments {
    /// Builds the runs of all keys.
    ///
    /// # Errors
    /// If the budget is exhausted.
    pub fn new(
        included: &Included<'_>,
        held: &mut Held<'_, '_>,
        budget: &Budget<'_>,
    ) -> Result<Result<Self, Contradiction>, Exhausted> {
        let reads: usize = included.versions.iter().map(|key| key.reads.len()).sum();
        let writes: usize =
            included.versions.iter().map(|key| key.chain.len() + key.loose.len() + 1).sum();
        let _held = budget.hold(16 * included.len() as u64 + 8 * reads as u64)?;
        held.grow(8 * writes as u64 + 8 * included.versions.len() as u64)?;

        let mut versions = Vec::with_capacity(writes);
        let mut starts = vec![0];
        let mut keys = vec![0];
        let mut readings: Vec<(u32, u32)> = Vec::with_capacity(reads);
        let mut ordered = Vec::new();
        let mut slots = Notes::new(included.len());
        let mut sources = Notes::new(included.len());

        for (number, known) in included.versions.iter().enumerate() {
            budget.step(1 + (known.reads.len() + known.chain.len() + known.loose.len()) as u64)?;
            let number = number as u32;
            let mut key = Key::new(included, known, number, &mut slots);
            if let Err(contradiction) = key.link(number, &slots, &mut sources) {
                return Ok(Err(contradiction));
            }

            key.lay_out(&mut versions, &mut starts);
            keys.push(starts.len() as u32 - 1);
            readings.extend(
                key.reads.iter().map(|(reader, slot)| (key.placed[*slot as usize], *reader)),
            );

            let slot = |writer: TxnId| slots.get(number, writer.0);
            let pairs =
                known_pairs(known).filter_map(|(earlier, later)| slot(earlier).zip(slot(later)));
            let pairs = pairs.filter(|(earlier, later)| key.next[*earlier as usize] != *later);
            ordered.extend(pairs.map(|(a, b)| (key.placed[a as usize], key.placed[b as usize])));
        }

        readings.sort_unstable();
        readings.dedup();
        let readers = Rows::build(versions.len(), held, |emit| {
            for (index, reader) in &readings {
                emit(*index, *reader);
            }
        })?;
        held.grow(8 * ordered.len() as u64)?;
        Ok(Ok(Segments { versions, starts, keys, readers, ordered }))
    }

    pub fn key_count(&self) -> u32 {
        self.keys.len() as u32 - 1
    }

    /// The run that starts with a key's initial version.
    pub fn first(&self, key: u32) -> u32 {
        self.keys[key as usize]
    }

    /// All other runs of a key.
    pub fn others(&self, key: u32) -> std::ops::Range<u32> {
        self.keys[key as usize] + 1..self.keys[key as usize + 1]
    }

    pub fn indexes(&self, run: u32) -> std::ops::Range<u32> {
        self.starts[run as usize]..self.starts[run as usize + 1]
    }

    /// The writer of the version at `index`, or [`INITIAL`].
    pub fn writer(&self, index: u32) -> u32 {
        self.versions[index as usize]
    }

    /// The readers of the version at `index`.
    pub fn readers(&self, index: u32) -> &[u32] {
        self.readers.row(index)
    }

    /// The first writer of a run.
    pub fn head(&self, run: u32) -> u32 {
        self.writer(self.starts[run as usize])
    }

    /// The last index of a run.
    pub fn tail(&self, run: u32) -> u32 {
        self.starts[run as usize + 1] - 1
    }

    /// The run that contains a place.
    pub fn run_of(&self, index: u32) -> u32 {
        self.starts.partition_point(|start| *start <= index) as u32 - 1
    }

    pub fn key_of(&self, run: u32) -> u32 {
        self.keys.partition_point(|first| *first <= run) as u32 - 1
    }
}

/// Whether neighbours in the chain have no other versions between them.
fn is_gapless(known: &Versions) -> bool {
    known.loose.is_empty() || known.loose_after_chain
}

fn known_pairs(known: &Versions) -> impl Iterator<Item = (TxnId, TxnId)> + '_ {
    let chain = known.chain.windows(2).map(|pair| (pair[0], pair[1]));
    let chain = chain.filter(|_| !is_gapless(known));
    known.known.iter().copied().chain(chain)
}

impl Key {
    fn new(included: &Included<'_>, known: &Versions, number: u32, slots: &mut Notes) -> Self {
        let mut key = Key { writers: vec![INITIAL], ..Key::default() };
        for writer in known.chain.iter().chain(&known.loose).map(|writer| writer.0) {
            if included.has(writer) && slots.get(number, writer).is_none() {
                slots.set(number, writer, key.writers.len() as u32);
                key.writers.push(writer);
            }
        }
        key.next = vec![NONE; key.writers.len()];
        key.has_previous = vec![false; key.writers.len()];
        if is_gapless(known) {
            let chain = known.chain.iter().filter_map(|writer| slots.get(number, writer.0));
            let mut last = 0;
            for slot in chain {
                key.join(last, slot);
                last = slot;
            }
        }
        let reads = known.reads.iter().filter(|(reader, _)| included.has(reader.0));
        key.reads.extend(reads.filter_map(|(reader, source)| {
            let slot = source.map_or(Some(0), |source| slots.get(number, source.0))?;
            (*source != Some(*reader)).then_some((reader.0, slot))
        }));
        key
    }

    fn join(&mut self, earlier: u32, later: u32) {
        if self.next[earlier as usize] == NONE && !self.has_previous[later as usize] {
            self.next[earlier as usize] = later;
            self.has_previous[later as usize] = true;
        }
    }

    /// Connects each transaction that read and overwrote a version with this version.
    fn link(
        &mut self,
        number: u32,
        slots: &Notes,
        sources: &mut Notes,
    ) -> Result<(), Contradiction> {
        // A transaction must read only one version of the key.
        for (reader, slot) in &self.reads {
            match sources.get(number, *reader) {
                Some(other) if other != *slot => {
                    let first = other.min(*slot);
                    let second = other.max(*slot);
                    let [first, second] = [first, second].map(|slot| self.writers[slot as usize]);
                    return Err(Contradiction::TwoVersions {
                        key: number,
                        reader: *reader,
                        first,
                        second,
                    });
                }
                _ => sources.set(number, *reader, *slot),
            }
        }

        // Only one of the transactions that read a version can overwrite it directly.
        for at in 0..self.reads.len() {
            let (reader, source) = self.reads[at];
            let Some(slot) = slots.get(number, reader) else { continue };
            let next = self.next[source as usize];
            if next == NONE || next == slot {
                self.join(source, slot);
                continue;
            }

            let first = self.writers[next as usize];
            if sources.get(number, first) == Some(source) {
                let source = self.writers[source as usize];
                return Err(Contradiction::LostUpdate {
                    key: number,
                    source,
                    first,
                    second: reader,
                });
            }
        }
        Ok(())
    }

    /// Stores the runs, starting with the initial version's. If writers read from each other in a
    /// cycle, each becomes a separate run. The cycle is then found in the graph.
    fn lay_out(&mut self, versions: &mut Vec<u32>, starts: &mut Vec<u32>) {
        self.placed = vec![NONE; self.writers.len()];
        let heads = (0..self.writers.len()).filter(|slot| !self.has_previous[*slot]);
        for head in heads.chain(0..self.writers.len()) {
            if self.placed[head] != NONE {
                continue;
            }
            let in_cycle = self.has_previous[head];
            let mut slot = head as u32;
            while slot != NONE {
                self.placed[slot as usize] = versions.len() as u32;
                versions.push(self.writers[slot as usize]);
                slot = if in_cycle { NONE } else { self.next[slot as usize] };
            }
            starts.push(versions.len() as u32);
        }
    }
}
