//! Parses a history of transactions.
//!
//! **Problem.** A million transactions may have read forty million list elements, most of them
//! repeatedly.
//!
//! **Idea.** The longest list read from each key is stored once. Each read that is a prefix of it
//! becomes a range of the same elements; in a correct history these are all reads. Only reads that
//! contradict the longest list are stored separately.
//!
//! **Invariant:** if the ranges of two reads of a key have the same start, one is a prefix of the
//! other.
//!
//! Source: the micro-operations of Jepsen's transactional workloads, as used by Elle.

use super::{Kind, Mop, Seen, Txn, Txns};
use crate::history::{History, Op, OpId, Outcome, Value};
use crate::model::Interner;

/// An operation that is not a valid transaction of this kind.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{flaw}")]
pub struct BadTxn {
    pub op: OpId,
    pub flaw: Flaw,
}

/// Why an operation is not a valid transaction.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Flaw {
    /// Neither a list of micro-operations nor a single operation on a key.
    #[error("a transaction is a list of micro-operations such as [:r k v], not {0}")]
    NoList(String),
    /// Not a list of three items that starts with a word.
    #[error("a micro-operation is [function key value], not {0}")]
    NoMicroOperation(String),
    /// A function that this kind does not support.
    #[error("{kind} has no micro-operation {given:?}; it has {known}")]
    UnknownFunction {
        kind: &'static str,
        given: String,
        /// The supported functions.
        known: &'static str,
    },
    /// A read of a list returned something else.
    #[error("a read of a list gives a list, not {0}")]
    NotAList(String),
    /// A write of a register's initial value. Its readers could not be distinguished from readers
    /// of the initial version.
    #[error("{0} cannot be written: it is every register's initial value")]
    WritesInitial(String),
    /// A read of nil, although registers start with another value.
    #[error("nil was read, but every register starts as {0} and nil cannot be written")]
    ReadsNil(String),
    /// Lists always start empty.
    #[error("a list starts empty, not as {0}")]
    ListStartsAs(String),
    /// Too many micro-operations to be numbered.
    #[error("a history has at most {MAX_MOPS} micro-operations")]
    TooMany,
}

/// Maximum number of micro-operations in a history, and of list elements that were read, not
/// counting prefixes of each key's longest list. Both are numbered, and some numbers are reserved.
pub const MAX_MOPS: usize = 1 << 29;

impl Kind {
    /// The name on the command line and in reports.
    pub fn name(self) -> &'static str {
        match self {
            Kind::ListAppend => "list-append",
            Kind::RwRegister => "rw-register",
        }
    }
}

/// Parses all operations as transactions: lists of `[:r k v]`, `[:append k v]` and `[:w k v]`, or
/// single reads, writes and appends of a key. The names `read` and `write`, and text instead of
/// keywords, are accepted too.
///
/// The output describes a committed transaction. For others it is the input, without reads. A list
/// that was never written is read as nil or as empty.
///
/// # Errors
/// At the first invalid operation.
pub fn parse(history: &History, kind: Kind) -> Result<Txns, BadTxn> {
    let mut reader = Reader::new(history, kind);
    for (id, op) in history.iter() {
        reader.txn(id, op).map_err(|flaw| BadTxn { op: id, flaw })?;
    }
    reader.finish()
}

/// A list that was read. Its elements are numbered once the longest list of its key is known.
struct ListRead<'h> {
    mop: u32,
    op: OpId,
    elements: &'h [Value],
}

struct Reader<'h> {
    txns: Txns,
    lists: Vec<ListRead<'h>>,
    /// By key.
    longest: Vec<&'h [Value]>,
    initial: &'h Value,
}

/// One micro-operation in the history.
struct Written<'h> {
    word: &'h str,
    key: &'h Value,
    value: &'h Value,
    /// Whether a read's value is its result, rather than a placeholder.
    seen: bool,
}

/// Passes on the micro-operations of an operation until one is not accepted.
fn each_written<'h>(
    op: &'h Op,
    accept: &mut dyn FnMut(Written<'h>) -> Result<(), Flaw>,
) -> Result<(), Flaw> {
    let done = op.outcome == Outcome::Ok;
    if is_single(op) {
        let value = if is_read(&op.f) { &op.output } else { &op.input };
        let (key, value) = match (&op.key, value.as_pair()) {
            (Value::Nil, Some(pair)) => pair,
            (Value::Nil, None) => return Err(Flaw::NoList(value.to_string())),
            (key, _) => (key, value),
        };
        return accept(Written { word: &op.f, key, value, seen: done });
    }
    let seen = done && !op.output.is_nil();
    let value = if seen { &op.output } else { &op.input };
    let mops = value.as_list().ok_or_else(|| Flaw::NoList(value.to_string()))?;
    for mop in mops {
        let Some([word, key, value]) = mop.as_list() else {
            return Err(Flaw::NoMicroOperation(mop.to_string()));
        };
        let word = word.as_word().ok_or_else(|| Flaw::NoMicroOperation(mop.to_string()))?;
        accept(Written { word, key, value, seen })?;
    }
    Ok(())
}

/// The list that a read returned, as in the history. If `txns` contains only a part of the history,
/// the list may have more elements than `txns`. Empty for anything but a read of a list.
pub fn list_seen(txns: &Txns, history: &History, mop: u32) -> Vec<Value> {
    let Mop::Read { key, seen: Seen::List { start, end } } = txns.mops[mop as usize] else {
        return Vec::new();
    };
    let txn = &txns.txns[txns.txns.partition_point(|txn| txn.mops.end <= mop)];
    let is_read_of_key =
        |at: &u32| matches!(txns.mops[*at as usize], Mop::Read { key: of, .. } if of == key);
    let mut earlier = (txn.mops.start..mop).filter(is_read_of_key).count();
    let name = txns.keys.value(key);
    let mut found = None;
    let looked = each_written(history.op(txn.op), &mut |written| {
        if written.seen && is_read(written.word) && written.key == name {
            if earlier == 0 && found.is_none() {
                found = Some(written.value.as_list().unwrap_or_default().to_vec());
            }
            earlier = earlier.saturating_sub(1);
        }
        Ok(())
    });
    let numbered = || {
        txns.elements[start as usize..end as usize].iter().map(|id| txns.values.value(*id).clone())
    };
    found.filter(|_| looked.is_ok()).unwrap_or_else(|| numbered().collect())
}

impl<'h> Reader<'h> {
    fn new(history: &'h History, kind: Kind) -> Self {
        let txns = Txns {
            kind,
            txns: Vec::with_capacity(history.ops.len()),
            mops: Vec::with_capacity(2 * history.ops.len()),
            elements: Vec::new(),
            keys: Interner::default(),
            values: Interner::default(),
            session_count: history.sessions.len() as u32,
        };
        Reader { txns, lists: Vec::new(), longest: Vec::new(), initial: &history.initial }
    }

    fn txn(&mut self, id: OpId, op: &'h Op) -> Result<(), Flaw> {
        let start = self.txns.mops.len() as u32;
        each_written(op, &mut |written| self.mop(id, &written))?;
        self.txns.txns.push(Txn {
            op: id,
            session: op.session,
            from: op.call,
            until: op.ret,
            outcome: op.outcome,
            mops: start..self.txns.mops.len() as u32,
        });
        Ok(())
    }

    fn mop(&mut self, op: OpId, written: &Written<'h>) -> Result<(), Flaw> {
        let kind = self.txns.kind;
        let at = self.txns.mops.len();
        if at >= MAX_MOPS {
            return Err(Flaw::TooMany);
        }
        let key = self.txns.keys.id(written.key);
        self.longest.resize(self.txns.keys.len(), &[]);
        let mop = match (kind, written.word) {
            (_, word) if is_read(word) => {
                if !written.seen {
                    return Ok(());
                }
                Mop::Read { key, seen: self.seen(op, key, written.value)? }
            }
            (Kind::RwRegister, "w" | "write")
                if written.value == self.initial || written.value.is_nil() =>
            {
                return Err(Flaw::WritesInitial(written.value.to_string()));
            }
            (Kind::RwRegister, "w" | "write") | (Kind::ListAppend, "append") => {
                Mop::Write { key, value: self.txns.values.id(written.value) }
            }
            _ => return Err(unknown_function(kind, written.word)),
        };
        self.txns.mops.push(mop);
        Ok(())
    }

    fn seen(&mut self, op: OpId, key: u32, value: &'h Value) -> Result<Seen, Flaw> {
        if self.txns.kind == Kind::RwRegister {
            return match value {
                value if value == self.initial => Ok(Seen::Nil),
                Value::Nil => Err(Flaw::ReadsNil(self.initial.to_string())),
                value => Ok(Seen::Value(self.txns.values.id(value))),
            };
        }
        if !self.initial.is_nil() {
            return Err(Flaw::ListStartsAs(self.initial.to_string()));
        }
        let elements = match value {
            Value::Nil => &[],
            _ => value.as_list().ok_or_else(|| Flaw::NotAList(value.to_string()))?,
        };
        let longest = &mut self.longest[key as usize];
        if elements.len() > longest.len() {
            *longest = elements;
        }
        self.lists.push(ListRead { mop: self.txns.mops.len() as u32, op, elements });
        Ok(Seen::List { start: 0, end: 0 })
    }

    fn finish(mut self) -> Result<Txns, BadTxn> {
        let txns = &mut self.txns;
        let mut starts = Vec::with_capacity(self.longest.len());
        for longest in &self.longest {
            starts.push(txns.elements.len() as u32);
            txns.elements.extend(longest.iter().map(|value| txns.values.id(value)));
        }
        for read in &self.lists {
            let Mop::Read { key, seen } = &mut txns.mops[read.mop as usize] else {
                unreachable!("only reads are recorded");
            };
            let longest = self.longest[*key as usize];
            let count = read.elements.len();
            let start = if longest[..count] == *read.elements {
                starts[*key as usize]
            } else {
                let start = txns.elements.len() as u32;
                txns.elements.extend(read.elements.iter().map(|value| txns.values.id(value)));
                start
            };
            if txns.elements.len() > MAX_MOPS {
                return Err(BadTxn { op: read.op, flaw: Flaw::TooMany });
            }
            *seen = Seen::List { start, end: start + count as u32 };
        }
        Ok(self.txns)
    }
}

fn is_read(word: &str) -> bool {
    matches!(word, "r" | "read")
}

/// Whether the operation is a single read or write of one key. A function with such a name may also
/// contain a whole transaction.
fn is_single(op: &Op) -> bool {
    if !matches!(&*op.f, "r" | "read" | "w" | "write" | "append") {
        return false;
    }
    let is_mop = |mop: &Value| match mop.as_list() {
        Some([word, _, _]) => {
            matches!(word.as_word(), Some("r" | "read" | "w" | "write" | "append"))
        }
        _ => false,
    };
    let is_txn = |value: &Value| {
        value.as_list().is_some_and(|mops| !mops.is_empty() && mops.iter().all(is_mop))
    };
    !op.key.is_nil() || !(is_txn(&op.input) || is_txn(&op.output))
}

fn unknown_function(kind: Kind, given: &str) -> Flaw {
    let known = match kind {
        Kind::ListAppend => "r, append",
        Kind::RwRegister => "r, w",
    };
    Flaw::UnknownFunction { kind: kind.name(), given: given.to_owned(), known }
}

#[cfg(test)]
mod tests {
    use super::parse;
    use crate::history::{Builder, History, Invoke, Order, Outcome, Return, Stamp, Value};
    use crate::txn::{Kind, Mop, Seen, Txns};

    fn word(word: &str) -> Value {
        Value::Keyword(word.into())
    }

    fn list(values: &[i64]) -> Value {
        Value::list(values.iter().copied().map(Value::Int))
    }

    fn mop(f: &str, key: &str, value: Value) -> Value {
        Value::list([word(f), word(key), value])
    }

    /// Consecutive operations: function, key, input, output, outcome.
    fn history(ops: &[(&str, Value, Value, Value, Outcome)]) -> History {
        let mut builder = Builder::new(Order::RealTime);
        for (f, key, input, output, outcome) in ops {
            let call = Invoke {
                process: "0",
                session: None,
                node: None,
                f: (*f).into(),
                key: key.clone(),
                input: input.clone(),
                at: Stamp::Next,
                line: 0,
                time: None,
            };
            builder.call(call).unwrap();
            let output = output.clone();
            builder
                .ret(
                    "0",
                    Return { outcome: *outcome, output, at: Stamp::Next, line: 0, time: None },
                )
                .unwrap();
        }
        builder.finish().unwrap()
    }

    fn shown(txns: &Txns) -> Vec<String> {
        let show = |mop: &Mop| match mop {
            Mop::Write { key, value } => {
                format!("w {} {}", txns.keys.value(*key), txns.values.value(*value))
            }
            Mop::Read { key, seen } => {
                let seen = match seen {
                    Seen::Nil => "nil".to_owned(),
                    Seen::Value(value) => txns.values.value(*value).to_string(),
                    Seen::List { start, end } => {
                        let ids = &txns.elements[*start as usize..*end as usize];
                        Value::list(ids.iter().map(|id| txns.values.value(*id).clone())).to_string()
                    }
                };
                format!("r {} {seen}", txns.keys.value(*key))
            }
        };
        let of_txn = |range: std::ops::Range<u32>| {
            let mops = &txns.mops[range.start as usize..range.end as usize];
            mops.iter().map(show).collect::<Vec<_>>().join(", ")
        };
        txns.txns.iter().map(|txn| of_txn(txn.mops.clone())).collect()
    }

    #[test]
    fn transactions_keep_what_their_outcome_makes_known() {
        let input = Value::list([mop("r", "x", Value::Nil), mop("append", "x", 1.into())]);
        let output = Value::list([mop("r", "x", Value::Nil), mop("append", "x", 1.into())]);
        let txn =
            |output: &Value, outcome| ("txn", Value::Nil, input.clone(), output.clone(), outcome);
        let history = history(&[
            txn(&output, Outcome::Ok),
            txn(&Value::Nil, Outcome::Fail),
            txn(&Value::Nil, Outcome::Info),
            txn(&Value::Nil, Outcome::Ok),
        ]);
        let txns = parse(&history, Kind::ListAppend).unwrap();
        assert_eq!(shown(&txns), ["r :x [], w :x 1", "w :x 1", "w :x 1", "w :x 1"]);
    }

    #[test]
    fn long_names_text_and_single_operations_are_accepted() {
        let input = Value::list([Value::list(["read".into(), "x".into(), 4.into()])]);
        let history = history(&[
            ("txn", Value::Nil, Value::Nil, input, Outcome::Ok),
            ("write", "x".into(), 5.into(), 5.into(), Outcome::Ok),
            ("read", "x".into(), Value::Nil, Value::Nil, Outcome::Ok),
            ("read", "x".into(), Value::Nil, Value::Nil, Outcome::Info),
            ("read", Value::Nil, Value::Nil, Value::list([word("y"), 7.into()]), Outcome::Ok),
            (
                "write",
                Value::Nil,
                Value::list([mop("w", "z", 8.into())]),
                Value::Nil,
                Outcome::Info,
            ),
        ]);
        let txns = parse(&history, Kind::RwRegister).unwrap();
        assert_eq!(shown(&txns), ["r \"x\" 4", "w \"x\" 5", "r \"x\" nil", "", "r :y 7", "w :z 8"]);
    }

    #[test]
    fn prefixes_are_stored_once() {
        let read = |values: &[i64]| {
            let mops = Value::list([mop("r", "x", list(values))]);
            ("txn", Value::Nil, Value::Nil, mops, Outcome::Ok)
        };
        let history =
            history(&[read(&[1]), read(&[1, 2, 3]), read(&[]), read(&[1, 3]), read(&[1, 2])]);
        let txns = parse(&history, Kind::ListAppend).unwrap();
        assert_eq!(
            shown(&txns),
            ["r :x [1]", "r :x [1 2 3]", "r :x []", "r :x [1 3]", "r :x [1 2]"]
        );
        assert_eq!(txns.elements.len(), 5);
    }

    #[test]
    fn invalid_transactions_are_rejected() {
        let check = |kind, value: Value, expect: &str| {
            let history = history(&[("txn", Value::Nil, Value::Nil, value, Outcome::Ok)]);
            assert_eq!(parse(&history, kind).unwrap_err().to_string(), expect);
        };
        let one = |mop: Value| Value::list([mop]);
        check(
            Kind::ListAppend,
            5.into(),
            "a transaction is a list of micro-operations such as [:r k v], not 5",
        );
        check(
            Kind::ListAppend,
            one(Value::list([word("r"), 1.into()])),
            "a micro-operation is [function key value], not [:r 1]",
        );
        check(
            Kind::ListAppend,
            one(mop("w", "x", 1.into())),
            "list-append has no micro-operation \"w\"; it has r, append",
        );
        check(
            Kind::ListAppend,
            one(mop("r", "x", 1.into())),
            "a read of a list gives a list, not 1",
        );
        check(
            Kind::RwRegister,
            one(mop("w", "x", Value::Nil)),
            "nil cannot be written: it is every register's initial value",
        );
    }
}
