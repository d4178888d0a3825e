//! Detects what kind of data a history describes.
//!
//! **Problem.** Users have a history but rarely specify its model. **Idea.** The function names and
//! the shape of the values distinguish most models. If several fit, the table at [`Subject::infer`]
//! determines the choice. The result includes the reason.
//!
//! **Invariant:** detection only selects the model, it never influences the result. Callers can
//! always specify another model.

use crate::history::{History, Op, Value};
use crate::model::{Kind, NoSuchKind};
use crate::txn;
use crate::workload::Workload;
use std::fmt;
use std::str::FromStr;

const INCREMENTS: [&str; 11] = [
    "inc",
    "increment",
    "incr",
    "dec",
    "decrement",
    "decr",
    "sub",
    "add-and-get",
    "increment-and-get",
    "fetch-and-add",
    "get-and-add",
];

const LOCK_FUNCTIONS: [&str; 8] = [
    "acquire",
    "lock",
    "release",
    "unlock",
    "expire",
    "guarded",
    "write-with-token",
    "guarded-write",
];

const REGISTER_FUNCTIONS: [&str; 10] =
    ["read", "r", "get", "write", "w", "set", "put", "cas", "compare-and-set", "delete"];

/// A sequential model, a kind of transactions, or a workload with an invariant.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Subject {
    Objects(Kind),
    Txns(txn::Kind),
    Workload(Workload),
}

/// A detected subject.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Inferred {
    pub subject: Subject,
    /// The reason, for example `reads and writes of single values`.
    pub because: &'static str,
}

/// For example `register: reads and writes of single values`.
impl fmt::Display for Inferred {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.subject.name(), self.because)
    }
}

/// No subject supports all functions of the history.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("no known model has the operations {}; specify one of {}", .functions.join(", "), names())]
pub struct NotInferred {
    pub functions: Vec<String>,
}

/// There is no subject with this name.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("there is no model named {given:?}; the models are {}", names())]
pub struct NoSuchSubject {
    pub given: String,
}

fn names() -> String {
    Subject::all().map(Subject::name).collect::<Vec<_>>().join(", ")
}

impl Subject {
    pub fn all() -> impl Iterator<Item = Subject> {
        let txns = [txn::Kind::ListAppend, txn::Kind::RwRegister].map(Subject::Txns);
        let objects = Kind::ALL.into_iter().map(Subject::Objects);
        objects.chain(txns).chain(Workload::ALL.into_iter().map(Subject::Workload))
    }

    /// The name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Subject::Objects(kind) => kind.name(),
            Subject::Txns(txn::Kind::ListAppend) => "list-append",
            Subject::Txns(txn::Kind::RwRegister) => "rw-register",
            Subject::Workload(workload) => workload.name(),
        }
    }

    /// Detects the subject from functions and values. The first matching row applies:
    ///
    /// | functions | values | subject |
    /// |---|---|---|
    /// | `txn`, `read`, `write` | lists of reads and `append`s, or reads of lists and no writes | list-append |
    /// | the same | lists of reads and writes | rw-register |
    /// | `transfer`, `read` | | bank |
    /// | `acquire`, `release`, `guarded`, `write-with-token`, `expire` | | fenced-lock |
    /// | `enqueue`, `dequeue` | | queue |
    /// | `rank`, `top`, `score`, `zadd`, … | | leaderboard |
    /// | `inc`, `dec`, `add-and-get`, `fetch-and-add`, `read` | | counter |
    /// | `add`, `read`, optionally `remove` and `contains` | lists or sets are read | set; set-full must be specified |
    /// | `add`, `read` | numbers are read | counter; counter-bounds must be specified |
    /// | only `read` | lists or sets are read | set |
    /// | `get`, `put`, `append`, `delete` | | kv |
    /// | only `get` | empty texts are read | kv |
    /// | `read`, `write`, `cas` | | register |
    ///
    /// # Errors
    /// If no row matches.
    pub fn infer(history: &History) -> Result<Inferred, NotInferred> {
        let mut functions: Vec<&str> = history.ops.iter().map(|op| &*op.f).collect();
        functions.sort_unstable();
        functions.dedup();
        let transactions = infer_transactions(history, &functions);
        let inferred = transactions.or_else(|| infer_by_function(history, &functions));
        inferred.ok_or_else(|| NotInferred {
            functions: functions.into_iter().map(str::to_owned).collect(),
        })
    }
}

fn only(functions: &[&str], allowed: &[&str]) -> bool {
    !functions.is_empty() && functions.iter().all(|f| allowed.contains(f))
}

fn micro_operations(op: &Op) -> Option<impl Iterator<Item = &str>> {
    let list = [&op.output, &op.input].into_iter().find_map(|value| value.as_list())?;
    let is_micro = |mop: &Value| {
        mop.as_list().is_some_and(|mop| matches!(mop, [f, _, _] | [f, _] if f.as_word().is_some()))
    };
    list.iter()
        .all(is_micro)
        .then(|| list.iter().filter_map(|mop| mop.as_list()?.first()?.as_word()))
}

/// Whether a transaction has read a list.
fn reads_list(op: &Op) -> bool {
    let mops = op.output.as_list().unwrap_or_default().iter().filter_map(Value::as_list);
    mops.into_iter().any(|mop| matches!(mop, [_, _, Value::List(_)]))
}

fn infer_transactions(history: &History, functions: &[&str]) -> Option<Inferred> {
    let is_named = functions.iter().any(|f| matches!(*f, "txn" | "transaction"));
    if !only(functions, &["txn", "transaction", "read", "write", "r", "w"]) {
        return None;
    }
    // Registers also have these functions, so the values must be transactions.
    let mut words: Vec<&str> = Vec::new();
    for op in &history.ops {
        match micro_operations(op) {
            Some(found) => {
                for word in found {
                    if !matches!(word, "r" | "read" | "w" | "write" | "append") {
                        return None;
                    }
                    if !words.contains(&word) {
                        words.push(word);
                    }
                }
            }
            None if is_named => {}
            None => return None,
        }
    }
    let writes =
        words.iter().any(|word| matches!(*word, "w" | "write")) || functions.contains(&"write");
    let (kind, because) = if words.contains(&"append") {
        (txn::Kind::ListAppend, "transactions that append to lists")
    } else if !writes && history.ops.iter().any(reads_list) {
        (txn::Kind::ListAppend, "transactions that read lists")
    } else if is_named || !words.is_empty() {
        (txn::Kind::RwRegister, "transactions of reads and writes")
    } else {
        return None;
    };
    Some(Inferred { subject: Subject::Txns(kind), because })
}

fn infer_by_function(history: &History, functions: &[&str]) -> Option<Inferred> {
    let is = |allowed: &[&str]| only(functions, allowed);
    let (subject, because) = if is(&["transfer", "read"]) && functions.contains(&"transfer") {
        (Subject::Workload(Workload::Bank), "transfers, and reads of all accounts")
    } else if is(&LOCK_FUNCTIONS) {
        (Subject::Objects(Kind::FencedLock), "a lock that gives tokens")
    } else if is(&["enqueue", "enq", "dequeue", "deq"]) {
        (Subject::Objects(Kind::Queue), "enqueues and dequeues")
    } else {
        let is_read = |op: &&Op| matches!(&*op.f, "read" | "read-all" | "members" | "r" | "get");
        let results = history.ops.iter().filter(is_read).map(|op| &op.output);
        return infer_data(functions, results.filter(|result| !result.is_nil()));
    };
    Some(Inferred { subject, because })
}

fn infer_data<'a>(functions: &[&str], read: impl Iterator<Item = &'a Value>) -> Option<Inferred> {
    let is = |allowed: &[&str]| only(functions, allowed);
    let has = |any: &[&str]| any.iter().any(|f| functions.contains(f));
    let mut read = read.peekable();

    let (kind, because) =
        if has(&["rank", "top", "score", "zadd", "zscore", "zrevrank", "zrevrange", "top-n"]) {
            (Kind::Leaderboard, "scores, ranks and tops")
        } else if is(&[&["read", "r", "get", "add"], &INCREMENTS[..]].concat()) && has(&INCREMENTS)
        {
            (Kind::Counter, "increments and reads")
        } else if is(&["read", "read-all", "members", "add", "remove", "contains"])
            && (has(&["add", "remove", "contains"])
                || read.peek().is_some_and(|read| read.elements().is_some()))
        {
            match read.peek() {
                Some(Value::Int(_)) => (Kind::Counter, "additions, and reads of a number"),
                _ => (Kind::Set, "additions, and reads of all elements"),
            }
        } else if is(&["get", "put", "append", "delete", "del", "cas", "read", "write", "set"])
            && (has(&["append", "put"]) || is(&["get"]) && read.peek() == Some(&&Value::text("")))
        {
            (Kind::Kv, "gets and puts of texts by key")
        } else if is(&REGISTER_FUNCTIONS) {
            (
                Kind::Register,
                if has(&["cas", "compare-and-set"]) {
                    "reads, writes and compare-and-set of single values"
                } else {
                    "reads and writes of single values"
                },
            )
        } else {
            return None;
        };

    Some(Inferred { subject: Subject::Objects(kind), because })
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

impl FromStr for Subject {
    type Err = NoSuchSubject;

    fn from_str(given: &str) -> Result<Self, NoSuchSubject> {
        let named = Subject::all().find(|subject| subject.name() == given);
        let known_by_alias = || given.parse().map(Subject::Objects);
        named
            .map_or_else(known_by_alias, Ok)
            .map_err(|NoSuchKind { given }| NoSuchSubject { given })
    }
}

#[cfg(test)]
mod tests {
    use super::Subject;
    use crate::history::{Builder, History, Invoke, Order, Outcome, Return, Stamp, Value};
    use crate::model::Kind;

    fn history(ops: &[(&str, Value, Value)]) -> History {
        let mut builder = Builder::new(Order::RealTime);
        for (f, input, output) in ops {
            let key = Value::Nil;
            let input = input.clone();
            let f = (*f).into();
            let process = "0";
            let session = None;
            let node = None;
            let at = Stamp::Next;
            let line = 0;
            let time = None;
            builder.call(Invoke { process, session, node, f, key, input, at, line, time }).unwrap();
            let outcome = Outcome::Ok;
            let output = output.clone();
            builder.ret("0", Return { outcome, output, at, line, time }).unwrap();
        }
        builder.finish().unwrap()
    }

    fn check(ops: &[(&str, Value, Value)], expect: &str) {
        let inferred = Subject::infer(&history(ops));
        assert_eq!(
            inferred.as_ref().map_or("", |inferred| inferred.subject.name()),
            expect,
            "{ops:?}"
        );
    }

    #[test]
    fn names_can_be_parsed() {
        for subject in Subject::all() {
            assert_eq!(subject.name().parse(), Ok(subject));
        }
        assert_eq!("cas-register".parse(), Ok(Subject::Objects(Kind::Register)));
        assert!("kafka".parse::<Subject>().unwrap_err().to_string().contains("list-append"));
    }

    #[test]
    fn values_decide_if_functions_are_ambiguous() {
        let nil = Value::Nil;
        let one = Value::Int(1);
        let list = Value::list([one.clone()]);
        let ops = |f, input: &Value, output: &Value| (f, input.clone(), output.clone());
        check(&[ops("add", &one, &nil), ops("read", &nil, &list)], "set");
        check(&[ops("add", &one, &nil), ops("read", &nil, &one)], "counter");
        check(&[ops("enqueue", &one, &nil), ops("dequeue", &nil, &one)], "queue");
        check(&[ops("acquire", &nil, &one), ops("release", &nil, &nil)], "fenced-lock");
        check(&[ops("read", &nil, &one)], "register");
        check(&[ops("read", &nil, &list)], "set");
        check(&[ops("get", &nil, &Value::text(""))], "kv");
        check(&[ops("transfer", &nil, &nil)], "bank");
        let mop = Value::list([Value::list([Value::Keyword("w".into()), one.clone(), one])]);
        check(&[ops("write", &mop, &mop)], "rw-register");
        let read = |seen: Value| {
            Value::list([Value::list([Value::Keyword("r".into()), Value::Int(1), seen])])
        };
        check(&[ops("txn", &nil, &read(Value::list([])))], "list-append");
        check(&[ops("txn", &nil, &read(nil.clone()))], "rw-register");
        check(&[ops("dance", &nil, &nil)], "");
        check(&[], "");
    }
}
