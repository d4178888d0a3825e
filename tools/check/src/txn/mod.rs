//! Finds anomalies and decides isolation levels for transactions.
//!
//! **Idea.** If each value is written only once per key, a read identifies the transaction that it
//! is from, and a list of appends contains the order of all earlier versions. These facts form a
//! graph, whose cycles are the anomalies known from the literature. Where the facts are incomplete,
//! a search decides.
//!
//! Source: Adya 1999; Kingsbury & Alvaro, *Elle*, VLDB 2020; Biswas & Enea, OOPSLA 2019.

mod analyse;
mod assume;
mod by_key;
mod components;
mod cycles;
mod cyclic;
mod descriptions;
mod direct;
mod graph;
mod infer;
pub mod isolation;
mod names;
mod parse;
mod tally;

#[cfg(test)]
mod tests;

pub use analyse::{Analysis, analyse, analyse_with};
pub use assume::Assumptions;
pub use parse::{BadTxn, Flaw, MAX_MOPS, parse};
pub use tally::MAX_FINDINGS_PER_NAME;

use crate::history::{OpId, Outcome, Point, SessionId};
use crate::model::Interner;
use std::ops::Range;

/// How values reveal the order of versions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// `[:append k v]` appends to the list at `k`. A read returns the whole list.
    ListAppend,
    /// `[:w k v]` replaces the value. A read returns one value.
    RwRegister,
}

/// Index of a transaction in [`Txns::txns`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub struct TxnId(pub u32);

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Txn {
    /// The operation in the history.
    pub op: OpId,
    pub session: SessionId,
    /// The point of its call.
    pub from: Point,
    pub until: Point,
    /// Committed, aborted or unknown. Reads are only known for committed transactions.
    pub outcome: Outcome,
    /// Its micro-operations, as a range of [`Txns::mops`].
    pub mops: Range<u32>,
}

/// One read or write of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mop {
    /// Returned a version: the register's value, or the list's elements as a range of
    /// [`Txns::elements`]. The initial version is `Nil` for a register and the empty range for a
    /// list. Reads with unknown results are not in `mops`.
    Read { key: u32, seen: Seen },
    /// Wrote or appended a value.
    Write { key: u32, value: u32 },
}

/// The result of a read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Seen {
    /// The initial version of a register.
    Nil,
    /// This value of a register.
    Value(u32),
    /// These elements of a list, `start..end` in [`Txns::elements`].
    List {
        /// Index of the first element.
        start: u32,
        /// Index after the last element.
        end: u32,
    },
}

/// A history of transactions, with numbered keys and values.
#[derive(Clone, Debug)]
pub struct Txns {
    pub kind: Kind,
    /// In the order of the history, including aborted ones.
    pub txns: Vec<Txn>,
    /// All reads and writes, in the order of transactions.
    pub mops: Vec<Mop>,
    /// The elements of all lists that were read. The longest list of each key is stored once, and
    /// its prefixes share its elements.
    pub elements: Vec<u32>,
    pub keys: Interner,
    /// The values of all keys.
    pub values: Interner,
    pub session_count: u32,
}

/// Known facts about the versions of one key, for deciding levels. Writers are only transactions
/// that committed or whose writes were read. Only the last write of each transaction to the key
/// counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Versions {
    /// Writers in their known order.
    pub chain: Vec<TxnId>,
    /// All other writers.
    pub loose: Vec<TxnId>,
    /// Whether all loose writers follow the whole chain, as for lists.
    pub loose_after_chain: bool,
    /// Further pairs of writers with known order: the second read the first's version and overwrote
    /// it, or the order follows from the user's [`Assumptions`].
    pub known: Vec<(TxnId, TxnId)>,
    /// Reads of versions from other transactions: the reader and the writer (`None` for the initial
    /// version), in the order of transactions and their reads. If a list ends with the reader's own
    /// elements, its source is the writer of the element before them.
    pub reads: Vec<(TxnId, Option<TxnId>)>,
}
