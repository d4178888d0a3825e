//! Verifies an order of commits by replaying it on simple maps.
//!
//! **Serializable:** each transaction runs alone on the state that the previous one left.
//! **Snapshot isolation:** each transaction reads the state after a prefix of the order, together
//! with its own writes. This prefix contains all earlier transactions that wrote the same keys
//! (first committer wins). For the strong forms, the prefix must contain all transactions that
//! returned before this one was called. For the strong session forms, it must contain the session's
//! earlier transactions.
//!
//! Source: Berenson et al. 1995 §4.2; Adya 1999 §4.3; Daudjee & Salem 2006 for the strong forms.

use super::Flaw;
use super::exhaust::Appendable;
use crate::explain::mops::{Mop, Txn, is_list, values_seen};
use crate::history::{OpId, Point, SessionId, Value};
use crate::level::Level;
use crate::verdict::Relation;
use rustc_hash::FxHashMap;

/// The commits so far.
#[derive(Clone)]
pub struct Commits<'t> {
    level: Level,
    txns: &'t [Txn<'t>],
    is_list: bool,
    count: usize,
    keys: FxHashMap<&'t Value, Key<'t>>,
    /// For each session, its last commit and the number of commits up to it.
    sessions: FxHashMap<SessionId, (OpId, Point, usize)>,
    /// The returns, with the number of commits up to each. Both are in ascending order.
    returned: Vec<(Point, usize)>,
    latest_call: Option<(Point, OpId)>,
}

/// All versions of a key.
#[derive(Clone, Default)]
struct Key<'t> {
    /// All appended elements.
    list: Vec<&'t Value>,
    /// For each version, the number of commits and the number of elements.
    versions: Vec<(usize, usize)>,
    /// For each value of a register, its version numbers.
    by_value: FxHashMap<&'t Value, Vec<usize>>,
    current: Option<&'t Value>,
}

/// A range of commit numbers, inclusive.
type Span = (usize, usize);

impl<'t> Commits<'t> {
    pub fn new(level: Level, txns: &'t [Txn<'t>]) -> Self {
        let keys = FxHashMap::default();
        let sessions = FxHashMap::default();
        Commits {
            level,
            txns,
            is_list: is_list(txns),
            count: 0,
            keys,
            sessions,
            returned: Vec::new(),
            latest_call: None,
        }
    }

    /// Adds the next commit.
    pub fn commit(&mut self, txn: &'t Txn<'t>) -> Result<(), Flaw> {
        let lowest = self.ordered(txn)?;
        let lowest =
            if is_serial(self.level) { self.count } else { lowest.max(self.conflicts(txn)) };
        self.read(txn, lowest)?;
        self.write(txn);
        self.count += 1;
        self.sessions.insert(txn.op.session, (txn.id, txn.op.call, self.count));
        // Transactions that returned later but committed earlier add no information.
        while self.returned.last().is_some_and(|(ret, _)| *ret >= txn.op.ret) {
            self.returned.pop();
        }
        self.returned.push((txn.op.ret, self.count));
        if self.latest_call.is_none_or(|(call, _)| call < txn.op.call) {
            self.latest_call = Some((txn.op.call, txn.id));
        }
        Ok(())
    }

    /// The minimum number of commits that must precede the transaction because of the order that
    /// the level requires.
    fn ordered(&self, txn: &Txn<'_>) -> Result<usize, Flaw> {
        let mut lowest = 0;
        let before = self.sessions.get(&txn.op.session).filter(|_| is_by_session(self.level));
        if let Some((first, call, count)) = before {
            if txn.op.call < *call {
                let first = *first;
                let second = txn.id;
                return Err(Flaw::OutOfOrder { first, second, relation: Relation::Session });
            }
            lowest = *count;
        }
        if is_by_time(self.level) {
            if let Some((_, first)) = self.latest_call.filter(|(call, _)| txn.op.ret < *call) {
                return Err(Flaw::OutOfOrder {
                    first,
                    second: txn.id,
                    relation: Relation::RealTime,
                });
            }
            let before = self.returned.partition_point(|(ret, _)| *ret < txn.op.call);
            lowest = lowest.max(before.checked_sub(1).map_or(0, |last| self.returned[last].1));
        }
        Ok(lowest)
    }

    /// The minimum number of commits that the transaction must have seen because they wrote the
    /// same keys.
    fn conflicts(&self, txn: &Txn<'_>) -> usize {
        let keys = txn
            .mops
            .iter()
            .filter_map(|mop| mop.written())
            .filter_map(|(key, _)| self.keys.get(key));
        keys.filter_map(|key| key.versions.last()).map(|(count, _)| *count).max().unwrap_or(0)
    }

    /// Checks that a number of commits, at least `lowest`, explains all reads of the transaction.
    fn read(&self, txn: &Txn<'t>, lowest: usize) -> Result<(), Flaw> {
        let mut spans: Vec<Span> = vec![(lowest, self.count)];
        let mut own: FxHashMap<&Value, Vec<&Value>> = FxHashMap::default();
        for mop in &txn.mops {
            match *mop {
                Mop::Append(key, value) => own.entry(key).or_default().push(value),
                Mop::Write(key, value) => drop(own.insert(key, vec![value])),
                Mop::Read(key, seen) => {
                    let mine = own.get(key).map_or(&[][..], Vec::as_slice);
                    let Some(fits) = self.spans(key, seen, mine) else {
                        return Err(Flaw::Illegal(txn.id));
                    };
                    spans = both(&spans, &fits);
                }
            }
        }
        if spans.is_empty() { Err(Flaw::Illegal(txn.id)) } else { Ok(()) }
    }

    /// After how many commits `key` has the value `seen` for a transaction that has written `mine`.
    /// `None` if never.
    fn spans(&self, key: &Value, seen: &Value, mine: &[&Value]) -> Option<Vec<Span>> {
        let nothing = Key::default();
        let known = self.keys.get(key).unwrap_or(&nothing);
        if self.is_list {
            known.list_span(values_seen(seen), mine, self.count).map(|span| vec![span])
        } else if let Some(last) = mine.last() {
            (*last == seen).then(|| vec![(0, self.count)])
        } else {
            known.register_spans(seen, self.count)
        }
    }

    fn write(&mut self, txn: &'t Txn<'t>) {
        for mop in &txn.mops {
            match *mop {
                Mop::Append(key, value) => self.keys.entry(key).or_default().list.push(value),
                Mop::Write(key, value) => self.keys.entry(key).or_default().current = Some(value),
                Mop::Read(..) => {}
            }
        }
        for (name, _) in txn.last_writes() {
            let key = self.keys.entry(name).or_default();
            key.versions.push((self.count + 1, key.list.len()));
            if let Some(value) = key.current {
                key.by_value.entry(value).or_default().push(key.versions.len() - 1);
            }
        }
    }
}

impl Key<'_> {
    fn list_span(&self, seen: &[Value], mine: &[&Value], count: usize) -> Option<Span> {
        let base = seen.len().checked_sub(mine.len())?;
        let is_mine = seen[base..].iter().eq(mine.iter().copied());
        let is_prefix =
            base <= self.list.len() && seen[..base].iter().eq(self.list[..base].iter().copied());
        (is_mine && is_prefix).then_some(())?;
        let at = self.versions.partition_point(|(_, len)| *len < base);
        let (from, next) = match base {
            0 => (0, at),
            _ => (self.versions.get(at).filter(|(_, len)| *len == base)?.0, at + 1),
        };
        Some((from, self.versions.get(next).map_or(count, |(next, _)| next - 1)))
    }

    fn register_spans(&self, seen: &Value, count: usize) -> Option<Vec<Span>> {
        let until = |version: usize| self.versions.get(version).map_or(count, |(next, _)| next - 1);
        let initial = seen.is_nil().then(|| (0, until(0)));
        let later = self.by_value.get(seen).into_iter().flatten();
        let later = later.map(|version| (self.versions[*version].0, until(version + 1)));
        let spans: Vec<Span> = initial.into_iter().chain(later).collect();
        (!spans.is_empty()).then_some(spans)
    }
}

impl Appendable for Commits<'_> {
    fn grow(&mut self, at: usize) -> bool {
        self.commit(&self.txns[at]).is_ok()
    }
}

/// The intersection of two ascending lists.
fn both(first: &[Span], second: &[Span]) -> Vec<Span> {
    let mut a = 0;
    let mut b = 0;
    let mut shared = Vec::new();
    while let (Some(x), Some(y)) = (first.get(a), second.get(b)) {
        let from = x.0.max(y.0);
        let until = x.1.min(y.1);
        if from <= until {
            shared.push((from, until));
        }
        if x.1 < y.1 { a += 1 } else { b += 1 }
    }
    shared
}

/// Whether transactions run one after another.
pub fn is_serial(level: Level) -> bool {
    matches!(
        level,
        Level::Serializable | Level::StrongSessionSerializable | Level::StrictSerializable
    )
}

/// Whether each transaction reads a snapshot.
pub fn is_snapshot(level: Level) -> bool {
    matches!(
        level,
        Level::SnapshotIsolation
            | Level::StrongSessionSnapshotIsolation
            | Level::StrongSnapshotIsolation
    )
}

/// Whether the order within sessions matters.
pub fn is_by_session(level: Level) -> bool {
    matches!(level, Level::StrongSessionSerializable | Level::StrongSessionSnapshotIsolation)
        || is_by_time(level)
}

/// Whether real time matters.
pub fn is_by_time(level: Level) -> bool {
    matches!(level, Level::StrictSerializable | Level::StrongSnapshotIsolation)
}
