//! The reads and writes of transactions, directly from the values of a history.
//!
//! **Idea.** The checkers of transactions use numbers and indexes. Explanations and verification
//! parse the values again, so that a mistake in the numbering cannot go unnoticed.

use crate::history::{History, Op, OpId, Outcome, Value};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mop<'a> {
    /// Key and value that were read; nil is the initial version.
    Read(&'a Value, &'a Value),
    /// Replaced the value of a key.
    Write(&'a Value, &'a Value),
    /// Appended to the list of a key.
    Append(&'a Value, &'a Value),
}

impl<'a> Mop<'a> {
    pub fn key(self) -> &'a Value {
        match self {
            Mop::Read(key, _) | Mop::Write(key, _) | Mop::Append(key, _) => key,
        }
    }

    /// The key and the value of a write or append.
    pub fn written(self) -> Option<(&'a Value, &'a Value)> {
        match self {
            Mop::Read(..) => None,
            Mop::Write(key, value) | Mop::Append(key, value) => Some((key, value)),
        }
    }
}

/// A transaction with its reads and writes.
#[derive(Clone, Debug)]
pub struct Txn<'a> {
    /// The id in the history.
    pub id: OpId,
    pub op: &'a Op,
    /// In order. Reads with unknown results are omitted.
    pub mops: Vec<Mop<'a>>,
}

impl<'a> Txn<'a> {
    /// Whether it certainly happened.
    pub fn is_certain(&self) -> bool {
        self.op.outcome == Outcome::Ok
    }

    /// The reads before the transaction's own first write to the same key. They show its snapshot.
    pub fn external_reads(&self) -> impl Iterator<Item = (&'a Value, &'a Value)> {
        let reads = self.mops.iter().enumerate();
        reads.filter_map(|(at, mop)| match *mop {
            Mop::Read(key, seen) => {
                let own =
                    self.mops[..at].iter().any(|mop| mop.written().is_some_and(|(k, _)| k == key));
                (!own).then_some((key, seen))
            }
            _ => None,
        })
    }

    /// The last value written to each key, in the order of the first writes.
    pub fn last_writes(&self) -> Vec<(&'a Value, &'a Value)> {
        let mut last: Vec<(&Value, &Value)> = Vec::new();
        for (key, value) in self.mops.iter().filter_map(|mop| mop.written()) {
            match last.iter_mut().find(|(known, _)| *known == key) {
                Some(entry) => entry.1 = value,
                None => last.push((key, value)),
            }
        }
        last
    }

    pub fn wrote(&self, key: &Value, value: &Value) -> bool {
        self.mops.iter().any(|mop| mop.written() == Some((key, value)))
    }

    /// Whether a read contradicts the transaction's own previous writes, whatever the initial
    /// state.
    pub fn contradicts_itself(&self) -> bool {
        self.mops.iter().enumerate().any(|(at, mop)| {
            let Mop::Read(key, seen) = *mop else { return false };
            let own = self.mops[..at].iter().filter(|mop| mop.key() == key);
            let mut appended: Vec<&Value> = Vec::new();
            let mut replaced = None;
            for mop in own {
                match *mop {
                    Mop::Append(_, value) => appended.push(value),
                    Mop::Write(_, value) => replaced = Some(value),
                    Mop::Read(..) => {}
                }
            }
            let seen_values = values_seen(seen);
            let base = seen_values.len().checked_sub(appended.len());
            let ends = base.is_some_and(|base| seen_values[base..].iter().eq(appended));
            !ends || replaced.is_some_and(|last| last != seen)
        })
    }

    pub fn writes_key(&self, key: &Value) -> bool {
        self.mops.iter().any(|mop| mop.written().is_some_and(|(k, _)| k == key))
    }
}

/// Parses an operation as a transaction: a list of `[f key value]`, or a single read, write or
/// append. `None` if it is not a transaction.
pub fn txn(id: OpId, op: &Op) -> Option<Txn<'_>> {
    let is_done = op.outcome == Outcome::Ok;
    let result = if is_done { op.output.as_list() } else { None };
    if let Some(mops) = result.and_then(|listed| listed_mops(listed, true)) {
        return Some(Txn { id, op, mops });
    }
    if let Some(mops) = op.input.as_list().and_then(|listed| listed_mops(listed, false)) {
        return Some(Txn { id, op, mops });
    }
    let is_read = matches!(&*op.f, "r" | "read");
    let value = if is_read { &op.output } else { &op.input };
    let (key, value) = if op.key.is_nil() { value.as_pair()? } else { (&op.key, value) };
    let mops = mop(&op.f, key, value, is_done)?.into_iter().collect();
    Some(Txn { id, op, mops })
}

/// The operations in a list. `None` if one of them is not a read or write.
fn listed_mops(listed: &[Value], is_seen: bool) -> Option<Vec<Mop<'_>>> {
    let mut mops = Vec::with_capacity(listed.len());
    for entry in listed {
        let [f, key, value] = entry.as_list()? else { return None };
        mops.extend(mop(f.as_word()?, key, value, is_seen)?);
    }
    Some(mops)
}

/// A read or write. `Some(None)` is a read with an unknown result.
fn mop<'a>(f: &str, key: &'a Value, value: &'a Value, is_seen: bool) -> Option<Option<Mop<'a>>> {
    match f {
        "r" | "read" => Some(is_seen.then_some(Mop::Read(key, value))),
        "w" | "write" => Some(Some(Mop::Write(key, value))),
        "append" => Some(Some(Mop::Append(key, value))),
        _ => None,
    }
}

/// All transactions of a history, including aborted ones.
pub fn txns(history: &History) -> Vec<Txn<'_>> {
    const INITIAL: &Value = &Value::Nil;
    let mut txns: Vec<Txn<'_>> = history.iter().filter_map(|(id, op)| txn(id, op)).collect();
    if !history.initial.is_nil() {
        // No transaction can have read nil: such a history is rejected earlier.
        for mop in txns.iter_mut().flat_map(|txn| &mut txn.mops) {
            if let Mop::Read(_, seen) = mop
                && **seen == history.initial
            {
                *seen = INITIAL;
            }
        }
    }
    txns
}

/// Whether the transactions use lists: there are appends, or reads of lists and no writes.
pub fn is_list(txns: &[Txn<'_>]) -> bool {
    let has = |is: fn(&Mop<'_>) -> bool| txns.iter().flat_map(|txn| &txn.mops).any(is);
    has(|mop| matches!(mop, Mop::Append(..)))
        || has(|mop| matches!(mop, Mop::Read(_, Value::List(_))))
            && !has(|mop| matches!(mop, Mop::Write(..)))
}

/// The values in the result of a read: the elements of a list, or the value of a register. Empty
/// for nil.
pub fn values_seen(seen: &Value) -> &[Value] {
    match seen {
        Value::Nil => &[],
        Value::List(elements) => elements,
        other => std::slice::from_ref(other),
    }
}
