//! Finds the source of each read: the write whose value it returned.
//!
//! **Idea.** If each value that was read has exactly one writer, the reads-from relation is known
//! without a search. A set whose elements are added only once is treated as one register per
//! element: adding an element sets its register, and reading the set reads all registers. So sets
//! need no separate method.
//!
//! **Invariant:** with [`ReadWriteSets::complete`], an order of operations is legal if and only if
//! each read of `x` comes after its source, without another write of `x` in between. Otherwise,
//! this is necessary only for writes that are `sure`: an operation such as compare-and-set by
//! another session, whose result is not checked, may have left the object unchanged.

use super::case::Case;
use crate::limits::{Exhausted, Held};
use crate::model::Access;
use rustc_hash::FxHashMap;

/// The source of reads of the initial value.
pub(super) const INITIAL: u32 = u32::MAX;

/// A read of an object by an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Read {
    pub object: u32,
    /// The operation that wrote the value, or [`INITIAL`].
    pub source: u32,
}

/// Reads and writes of all operations.
pub(super) struct ReadWriteSets {
    /// By operation.
    pub reads: Vec<Vec<Read>>,
    /// By operation: the objects that it writes in any state.
    pub writes: Vec<Vec<u32>>,
    /// By object and session: the operations that write the object in any state, in session order.
    pub writers: Vec<Vec<(u32, Vec<u32>)>>,
    /// Whether all writes are `sure`.
    pub complete: bool,
}

pub(super) enum Found<'a> {
    /// The facts, and the memory reserved for them.
    ReadWriteSets(ReadWriteSets, Held<'a, 'a>),
    /// This operation read a value that was never written.
    Unwritten(u32),
    /// The values do not identify the sources.
    Nothing,
}

/// Which results must be explained.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Results {
    /// All known results: one order explains all sessions.
    All,
    /// Only the results of the session in question. For others, an operation has only its effect.
    Own,
}

/// Maximum number of reads. Reads of absent set elements count too.
const MAX_READS: usize = 1 << 25;

/// Writers by object and value. An element of a set is an object.
type Writers = FxHashMap<(u32, u32), Writer>;

#[derive(Clone, Copy)]
enum Writer {
    One(u32),
    Several,
}

struct Collector {
    writers: Writers,
    /// Numbers of objects and set elements.
    objects: FxHashMap<(u32, Option<u32>), u32>,
    /// By set: its added elements.
    elements: FxHashMap<u32, Vec<u32>>,
    rw_sets: ReadWriteSets,
}

impl ReadWriteSets {
    /// Collects the reads and writes of all operations.
    ///
    /// # Errors
    /// If the budget is exhausted.
    pub fn find<'a>(case: &Case<'a>, results: Results) -> Result<Found<'a>, Exhausted> {
        let blank = || vec![Vec::new(); case.len()];
        let rw_sets = ReadWriteSets {
            reads: vec![Vec::new(); case.len()],
            writes: blank(),
            writers: Vec::new(),
            complete: true,
        };
        let mut collector = Collector {
            writers: Writers::default(),
            objects: FxHashMap::default(),
            elements: FxHashMap::default(),
            rw_sets,
        };

        let mut seen: Vec<Vec<Access>> = Vec::with_capacity(case.len());
        for (at, item) in case.items.iter().enumerate() {
            case.budget.step(1)?;
            let mut own = Vec::new();
            let mut others = Vec::new();
            if !case.model.accesses(item.call, item.certain, &mut own) {
                return Ok(Found::Nothing);
            }
            let sure = !item.certain
                || results == Results::All
                || case.model.accesses(item.call, false, &mut others);
            collector.rw_sets.complete &= sure;
            if !collector.writes(at as u32, &own, sure) {
                return Ok(Found::Nothing);
            }
            seen.push(own);
        }
        collector.group(case);

        let mut held = case.budget.hold(0)?;
        let mut total = 0;
        for (at, accesses) in seen.iter().enumerate() {
            case.budget.step(1)?;
            if let Some(end) = collector.reads(at as u32, accesses) {
                return Ok(end);
            }
            let count = collector.rw_sets.reads[at].len();
            held.grow((count * size_of::<Read>()) as u64)?;
            total += count;
            if total > MAX_READS {
                return Ok(Found::Nothing);
            }
        }
        Ok(Found::ReadWriteSets(collector.rw_sets, held))
    }
}

impl Collector {
    fn object(&mut self, object: u32, element: Option<u32>) -> u32 {
        let next = self.objects.len() as u32;
        *self.objects.entry((object, element)).or_insert(next)
    }

    /// Records the writes of an operation. Returns false if it has an access that is not supported.
    fn writes(&mut self, op: u32, accesses: &[Access], sure: bool) -> bool {
        for access in accesses {
            let (object, value) = match access {
                Access::Write { object, value } => (self.object(*object, None), *value),
                Access::Add { object, value } => {
                    self.elements.entry(*object).or_default().push(*value);
                    (self.object(*object, Some(*value)), *value)
                }
                Access::Read { .. } | Access::Saw { ordered: false, .. } => continue,
                _ => return false,
            };
            let writer = self.writers.entry((object, value)).or_insert(Writer::One(op));
            if !matches!(writer, Writer::One(first) if *first == op) {
                *writer = Writer::Several;
            }
            let writes = &mut self.rw_sets.writes[op as usize];
            if writes.contains(&object) {
                return false;
            }
            if sure {
                writes.push(object);
            }
        }
        true
    }

    fn group(&mut self, case: &Case<'_>) {
        for elements in self.elements.values_mut() {
            elements.sort_unstable();
            elements.dedup();
        }
        self.rw_sets.writers = vec![Vec::new(); self.objects.len()];
        for (session, ops) in case.sessions.ops.iter().enumerate() {
            for op in ops {
                for object in &self.rw_sets.writes[*op as usize] {
                    let writers = &mut self.rw_sets.writers[*object as usize];
                    match writers.last_mut() {
                        Some((last, ops)) if *last == session as u32 => ops.push(*op),
                        _ => writers.push((session as u32, vec![*op])),
                    }
                }
            }
        }
    }

    /// Records the reads of an operation. If they end the search, returns its outcome.
    fn reads(&mut self, op: u32, accesses: &[Access]) -> Option<Found<'static>> {
        for access in accesses {
            match access {
                Access::Read { object, value } => {
                    let object = self.object(*object, None);
                    let source = match value.map(|value| self.writers.get(&(object, value))) {
                        None => INITIAL,
                        Some(Some(Writer::One(writer))) => *writer,
                        Some(Some(Writer::Several)) => return Some(Found::Nothing),
                        Some(None) => return Some(Found::Unwritten(op)),
                    };
                    let reads = &self.rw_sets.reads[op as usize];
                    if reads.iter().any(|read| read.object == object && read.source != source) {
                        return Some(Found::Nothing);
                    }
                    self.note(op, object, source);
                }
                Access::Saw { .. } if accesses.len() > 1 => return Some(Found::Nothing),
                Access::Saw { object: set, values, .. } => {
                    let elements = self.elements.get(set).cloned().unwrap_or_default();
                    if values.iter().any(|value| elements.binary_search(value).is_err()) {
                        return Some(Found::Unwritten(op));
                    }
                    for value in elements {
                        let object = self.object(*set, Some(value));
                        let source = match self.writers[&(object, value)] {
                            _ if values.binary_search(&value).is_err() => INITIAL,
                            Writer::One(writer) => writer,
                            Writer::Several => return Some(Found::Nothing),
                        };
                        self.note(op, object, source);
                    }
                }
                _ => {}
            }
        }
        None
    }

    fn note(&mut self, op: u32, object: u32, source: u32) {
        if object as usize >= self.rw_sets.writers.len() {
            self.rw_sets.writers.resize(object as usize + 1, Vec::new());
        }
        let read = Read { object, source };
        let reads = &mut self.rw_sets.reads[op as usize];
        if reads.last() != Some(&read) {
            reads.push(read);
        }
    }
}
