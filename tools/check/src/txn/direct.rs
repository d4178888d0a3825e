//! Finds anomalies that are visible in a single transaction or key, without cycles.
//!
//! **Idea.** One pass compares the reads of each transaction with its own earlier reads and writes.
//! Another pass checks the writers of all values that were read from each key.
//!
//! A read that contradicts the transaction's own writes rules out read committed: for Adya (1999,
//! §4.2) and Biswas & Enea (2019, §2.1), such a history is not even well-formed. Read atomic
//! forbids a second read of a key that returns another version.
//!
//! Source: Adya 1999 for G1a and G1b; Elle (VLDB 2020) §6.1 for the others.

use super::by_key::{Read, Source};
use super::descriptions::Describer;
use super::infer::{Inference, list_range};
use super::tally::Tally;
use super::{Kind, Mop, Seen, TxnId, Txns};
use crate::history::Outcome;
use crate::level::Level;
use crate::limits::{Budget, Exhausted};

/// Finds all anomalies that need no cycle.
///
/// # Errors
/// If the budget is exhausted.
pub fn find(
    describer: &Describer<'_>,
    tally: &mut Tally,
    budget: &Budget<'_>,
) -> Result<(), Exhausted> {
    let mut direct =
        Direct { describer, txns: describer.txns, inference: describer.inference, tally };
    for txn in 0..direct.txns.txns.len() as u32 {
        // Each read is compared with all operations of its transaction. This is quadratic, but
        // transactions are usually short.
        let mops = direct.txns.txns[txn as usize].mops.len() as u64;
        budget.step(1 + mops * mops / 64)?;
        direct.txn(txn);
    }
    for key in 0..direct.txns.keys.len() as u32 {
        direct.key(key);
        budget.step(1 + direct.inference.by_key.reads(key).len() as u64)?;
    }
    Ok(())
}

struct Direct<'a> {
    describer: &'a Describer<'a>,
    txns: &'a Txns,
    inference: &'a Inference,
    tally: &'a mut Tally,
}

/// The value that a transaction must read from a key, according to its earlier operations.
struct Expected {
    key: u32,
    /// The last version that it read, without its own elements at the end.
    read: Option<Seen>,
    /// Whether it had written the key before that read.
    is_own: bool,
    /// Its own writes: the last value of a register, or all elements appended to a list.
    written: Vec<u32>,
}

/// How a read contradicts earlier operations of its transaction.
#[derive(PartialEq, Eq)]
enum Mismatch {
    /// The transaction's own write is missing.
    Write,
    /// The transaction had read its own version, which has changed.
    Version,
    /// An earlier read returned another version.
    Other,
}

impl Direct<'_> {
    fn txn(&mut self, txn: u32) {
        let mut all: Vec<Expected> = Vec::new();
        for mop in self.txns.txns[txn as usize].mops.clone() {
            let (Mop::Read { key, .. } | Mop::Write { key, .. }) = self.txns.mops[mop as usize];
            let at = all.iter().position(|expected| expected.key == key).unwrap_or_else(|| {
                all.push(Expected { key, read: None, is_own: false, written: Vec::new() });
                all.len() - 1
            });
            match self.txns.mops[mop as usize] {
                Mop::Write { value, .. } if self.txns.kind == Kind::RwRegister => {
                    all[at].written = vec![value];
                }
                Mop::Write { value, .. } => all[at].written.push(value),
                Mop::Read { seen, .. } => {
                    if !self.reads_future(txn, key, mop)
                        && let Some(mismatch) = self.mismatch(&all[at], seen)
                    {
                        self.internal(txn, mop, &all[at], &mismatch);
                    }
                    all[at].read = Some(self.without_own(&all[at], seen));
                    all[at].is_own = !all[at].written.is_empty();
                }
            }
        }
    }

    fn mismatch(&self, expected: &Expected, seen: Seen) -> Option<Mismatch> {
        if let Seen::List { .. } = seen {
            let rest = self.without_own(expected, seen);
            if rest == seen && !expected.written.is_empty() {
                return Some(Mismatch::Write);
            }
            let is_same =
                expected.read.is_none_or(|read| self.elements(read) == self.elements(rest));
            let mismatch = if expected.is_own { Mismatch::Version } else { Mismatch::Other };
            return (!is_same).then_some(mismatch);
        }
        match (expected.written.last(), expected.read) {
            (Some(value), _) => (seen != Seen::Value(*value)).then_some(Mismatch::Write),
            (None, Some(read)) => (seen != read).then_some(Mismatch::Other),
            (None, None) => None,
        }
    }

    /// A list without the elements that its reader had appended, if they are at the end.
    fn without_own(&self, expected: &Expected, seen: Seen) -> Seen {
        match seen {
            Seen::List { start, end } if self.elements(seen).ends_with(&expected.written) => {
                Seen::List { start, end: end - expected.written.len() as u32 }
            }
            _ => seen,
        }
    }

    fn elements(&self, seen: Seen) -> &[u32] {
        match seen {
            Seen::List { start, end } => &self.txns.elements[start as usize..end as usize],
            _ => &[],
        }
    }

    fn internal(&mut self, txn: u32, mop: u32, expected: &Expected, mismatch: &Mismatch) {
        if !self.tally.count("internal") {
            return;
        }
        let name = self.describer.name(txn);
        let key = self.describer.key(expected.key);
        let seen = self.describer.seen(mop);
        let level =
            if *mismatch == Mismatch::Other { Level::ReadAtomic } else { Level::ReadCommitted };
        let reason = match (mismatch, expected.written.last()) {
            (Mismatch::Write, Some(value)) => {
                let value = self.describer.value(*value);
                format!("{name} read {key}={seen} although it had written {value} there itself")
            }
            _ => {
                format!(
                    "{name} read {key}={seen} although an earlier read of its own had seen another version"
                )
            }
        };
        self.tally.direct_violation("internal", level, vec![self.describer.op(txn)], reason);
    }

    /// Whether a read returned a value that its transaction wrote later.
    fn reads_future(&mut self, txn: u32, key: u32, mop: u32) -> bool {
        let mut later = self.txns.txns[txn as usize].mops.clone().filter(|at| *at > mop);
        let future = later.find_map(|at| match self.txns.mops[at as usize] {
            Mop::Write { key: of, value } if of == key && self.saw(mop, value) => Some(value),
            _ => None,
        });
        let Some(value) = future else { return false };
        let writes = self.inference.by_key.writes_of(key, value);
        if writes.iter().any(|write| write.txn != txn || write.mop < mop) {
            return false;
        }
        if self.tally.count("future read") {
            let name = self.describer.name(txn);
            let key = self.describer.key(key);
            let seen = self.describer.seen(mop);
            let reason = format!(
                "{name} read {key}={seen} before it wrote {} itself",
                self.describer.value(value)
            );
            self.tally.direct_violation(
                "future read",
                Level::ReadCommitted,
                vec![self.describer.op(txn)],
                reason,
            );
        }
        true
    }

    fn saw(&self, mop: u32, value: u32) -> bool {
        match self.txns.mops[mop as usize] {
            Mop::Read { seen: Seen::Value(seen), .. } => seen == value,
            Mop::Read { seen: Seen::List { .. }, .. } => {
                self.txns.elements[list_range(self.txns, mop)].contains(&value)
            }
            _ => false,
        }
    }

    fn key(&mut self, key: u32) {
        match self.txns.kind {
            Kind::ListAppend => self.list(key),
            Kind::RwRegister => self.register(key),
        }
        self.lost_update(key);
    }

    fn list(&mut self, key: u32) {
        let order = &self.inference.orders[key as usize];
        let reads = self.inference.by_key.reads(key);
        let start = order.start as usize;
        let longest = start..start + order.writers.len();
        let first_with = |at: usize| {
            let has = |read: &&Read| {
                let range = list_range(self.txns, read.mop);
                range.start == start && range.len() > at
            };
            reads.iter().find(has).copied().expect("the longest list was read")
        };

        // Elements of the longest list without a valid writer.
        let chain: Vec<(usize, u32)> = self.inference.chain(key).collect();
        for (at, writer) in order.writers.iter().enumerate() {
            if self.is_sound(*writer) {
                continue;
            }
            let element = self.txns.elements[start + at];
            self.unsound(key, || first_with(at), element, *writer);
            let next = chain.get(chain.partition_point(|(before, _)| *before < at));
            if let (Source::Txn(aborted), Some((_, writer))) = (*writer, next) {
                self.dirty_update(key, aborted, element, *writer);
            }
        }

        if !longest.is_empty() {
            let read = first_with(longest.len() - 1);
            self.duplicates(key, read);
            for (at, writer) in order.writers.iter().enumerate() {
                if let Source::Txn(writer) = *writer {
                    self.own_order(key, read, at, writer);
                }
            }
        }

        // Reads that are not a prefix of the longest list.
        for at in &order.strays {
            let stray = reads[*at as usize];
            let txns = self.txns;
            for element in &txns.elements[list_range(txns, stray.mop)] {
                let element = *element;
                let writer = self.inference.by_key.source(self.txns, key, element);
                if !self.is_sound(writer) {
                    self.unsound(key, || stray, element, writer);
                }
            }
            self.duplicates(key, stray);
            self.incompatible(key, stray, first_with(longest.len() - 1));
        }

        for read in reads {
            self.intermediate_element(key, *read);
        }
    }

    fn register(&mut self, key: u32) {
        let order = &self.inference.orders[key as usize];
        for (read, source) in self.inference.by_key.reads(key).iter().zip(&order.sources) {
            let (Some(source), Mop::Read { seen: Seen::Value(value), .. }) =
                (*source, self.txns.mops[read.mop as usize])
            else {
                continue;
            };
            if !self.is_sound(source) {
                self.unsound(key, || *read, value, source);
                if let Source::Txn(aborted) = source
                    && self.inference.writes_key(self.txns, read.txn, key)
                {
                    self.dirty_update(key, aborted, value, read.txn);
                }
            }
            self.intermediate(key, *read, value, source);
        }
    }

    fn is_sound(&self, source: Source) -> bool {
        match source {
            Source::Txn(txn) => self.txns.txns[txn as usize].outcome != Outcome::Fail,
            Source::Nobody => false,
            Source::Ambiguous => true,
        }
    }

    /// Reports a read of a value that was never written, or that an aborted transaction wrote.
    fn unsound(&mut self, key: u32, read: impl FnOnce() -> Read, value: u32, source: Source) {
        let (anomaly, writer) = match source {
            Source::Txn(txn) => ("G1a", Some(txn)),
            _ => ("garbage read", None),
        };
        if !self.tally.count(anomaly) {
            return;
        }
        let read = read();
        let name = self.describer.name(read.txn);
        let key = self.describer.key(key);
        let seen = self.describer.seen(read.mop);
        let value = self.describer.value(value);
        let mut ops = vec![self.describer.op(read.txn)];
        let reason = match writer {
            Some(txn) => {
                ops.push(self.describer.op(txn));
                format!(
                    "{name} read {key}={seen}, but {}, which wrote {value}, aborted",
                    self.describer.name(txn)
                )
            }
            None => format!("{name} read {key}={seen}, but {value} was never written"),
        };
        self.tally.direct_violation(anomaly, Level::ReadCommitted, ops, reason);
    }

    fn dirty_update(&mut self, key: u32, aborted: u32, value: u32, writer: u32) {
        if self.tally.count("dirty update") {
            let reason = format!(
                "{} updated {}={}, which {} wrote before it aborted",
                self.describer.name(writer),
                self.describer.key(key),
                self.describer.value(value),
                self.describer.name(aborted)
            );
            let ops = vec![self.describer.op(aborted), self.describer.op(writer)];
            // The operation that proves the order of the list is evidence too.
            let ops = match self.txns.kind {
                Kind::ListAppend => self.with_longest_reader(key, ops),
                Kind::RwRegister => ops,
            };
            self.tally.direct_violation("dirty update", Level::ReadCommitted, ops, reason);
        }
    }

    fn with_longest_reader(
        &self,
        key: u32,
        mut ops: Vec<crate::history::OpId>,
    ) -> Vec<crate::history::OpId> {
        let len = self.inference.orders[key as usize].writers.len();
        let mut reads = self.inference.by_key.reads(key).iter();
        let longest = reads.find(|read| list_range(self.txns, read.mop).len() == len);
        ops.extend(longest.map(|read| self.describer.op(read.txn)));
        ops
    }

    fn intermediate_element(&mut self, key: u32, read: Read) {
        let version = self.inference.list_version(self.txns, key, read);
        if let Some(source) = version.source {
            let at = list_range(self.txns, read.mop).start + version.len as usize - 1;
            self.intermediate(key, read, self.txns.elements[at], source);
        }
    }

    /// Reports a read of a value that its writer later overwrote or appended to in the same
    /// transaction.
    fn intermediate(&mut self, key: u32, read: Read, value: u32, source: Source) {
        let Source::Txn(writer) = source else { return };
        let mut writes =
            self.inference.by_key.writes_of(key, value).iter().filter(|write| write.txn == writer);
        if writer == read.txn || writes.any(|write| self.inference.by_key.is_last_write(write.mop))
        {
            return;
        }
        if self.tally.count("G1b") {
            let reason = format!(
                "{} read {}={}, but {} wrote again after {}",
                self.describer.name(read.txn),
                self.describer.key(key),
                self.describer.seen(read.mop),
                self.describer.name(writer),
                self.describer.value(value)
            );
            let ops = vec![self.describer.op(read.txn), self.describer.op(writer)];
            self.tally.direct_violation("G1b", Level::ReadCommitted, ops, reason);
        }
    }

    /// Reports elements that occur in a list more often than they were appended.
    fn duplicates(&mut self, key: u32, read: Read) {
        let mut elements = self.txns.elements[list_range(self.txns, read.mop)].to_vec();
        elements.sort_unstable();
        for same in elements.chunk_by(|a, b| a == b).filter(|same| same.len() > 1) {
            let writes = self.inference.by_key.writes_of(key, same[0]);
            if same.len() <= writes.len() || !self.tally.count("duplicate elements") {
                continue;
            }
            let reason = format!(
                "{} read {}={} with {} {} times, but it was appended {} times",
                self.describer.name(read.txn),
                self.describer.key(key),
                self.describer.seen(read.mop),
                self.describer.value(same[0]),
                same.len(),
                writes.len()
            );
            let mut ops: Vec<_> = writes.iter().map(|write| self.describer.op(write.txn)).collect();
            ops.push(self.describer.op(read.txn));
            self.tally.direct_violation("duplicate elements", Level::ReadCommitted, ops, reason);
        }
    }

    /// Elements must appear in a list in the order in which their transaction appended them,
    /// whatever the order of transactions.
    fn own_order(&mut self, key: u32, read: Read, at: usize, writer: u32) {
        let list = &self.txns.elements[list_range(self.txns, read.mop)];
        let own = self.txns.txns[writer as usize].mops.clone();
        let mut before = None;
        for mop in &self.txns.mops[own.start as usize..own.end as usize] {
            match *mop {
                Mop::Write { key: other, value } if other == key && value == list[at] => break,
                Mop::Write { key: other, value } if other == key => before = Some(value),
                _ => {}
            }
        }
        let Some(before) = before else { return };
        let is_next = at > 0 && list[at - 1] == before;
        if is_next || list[..at].contains(&before) || !self.tally.count("incompatible order") {
            return;
        }
        let reason = format!(
            "{} read {}={}, but {} had appended {} before {}",
            self.describer.name(read.txn),
            self.describer.key(key),
            self.describer.seen(read.mop),
            self.describer.name(writer),
            self.describer.value(before),
            self.describer.value(list[at]),
        );
        let ops = vec![self.describer.op(writer), self.describer.op(read.txn)];
        self.tally.direct_violation("incompatible order", Level::ReadCommitted, ops, reason);
    }

    fn incompatible(&mut self, key: u32, stray: Read, longest: Read) {
        if !self.tally.count("incompatible order") {
            return;
        }
        let reason = format!(
            "{} read {key}={}, and {} read {key}={}: neither list starts with the other",
            self.describer.name(stray.txn),
            self.describer.seen(stray.mop),
            self.describer.name(longest.txn),
            self.describer.seen(longest.mop),
            key = self.describer.key(key),
        );
        let ops = vec![self.describer.op(stray.txn), self.describer.op(longest.txn)];
        self.tally.direct_violation("incompatible order", Level::ReadCommitted, ops, reason);
    }

    /// Finds transactions that read the same version of a key and wrote the next one.
    fn lost_update(&mut self, key: u32) {
        let reads = &self.inference.versions[key as usize].reads;
        let mut updates: Vec<(Option<TxnId>, TxnId)> = reads
            .iter()
            .filter(|(reader, _)| self.inference.writes_key(self.txns, reader.0, key))
            .map(|(reader, version)| (*version, *reader))
            .collect();
        updates.sort_unstable();
        updates.dedup();
        for same in updates.chunk_by(|a, b| a.0 == b.0).filter(|same| same.len() > 1) {
            if !self.tally.count("lost update") {
                continue;
            }
            let [first, second] = [same[0].1.0, same[1].1.0];
            let reason = self.lost_reason(key, first, second, same[0].0, same.len() - 2);
            let mut ops = vec![self.describer.op(first), self.describer.op(second)];
            ops.extend(same[0].0.map(|writer| self.describer.op(writer.0)));
            self.tally.direct_violation("lost update", Level::SnapshotIsolation, ops, reason);
        }
    }

    fn lost_reason(
        &self,
        key: u32,
        first: u32,
        second: u32,
        version: Option<TxnId>,
        more: usize,
    ) -> String {
        let more = if more == 0 { String::new() } else { format!(" (and {more} more did)") };
        let [one, other] = [first, second].map(|txn| self.describer.name(txn));
        let name = self.describer.key(key);
        if self.txns.kind == Kind::ListAppend {
            let seen = |txn: u32| {
                let read = self.inference.by_key.reads(key).iter().find(|read| read.txn == txn);
                read.map_or_else(String::new, |read| self.describer.seen(read.mop))
            };
            return format!(
                "{one} read {name}={} and {other} read {name}={}, and both then appended to it{more} without what the \
                 other appended: one update is lost",
                seen(first),
                seen(second),
            );
        }
        let version = match version {
            Some(writer) => format!("what {} wrote", self.describer.name(writer.0)),
            None => "the initial version".to_owned(),
        };
        format!(
            "{one} and {other} both read {version} at {name} and then wrote it{more}: one update is lost"
        )
    }
}
