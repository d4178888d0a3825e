//! A priority queue, or many of them by key.

use super::ordered::Ordered;
use super::{Access, Discipline, Interner, Model, UnsupportedOp};
use crate::history::{Op, Value};

/// The lowest priority number is removed first. Initially empty.
///
/// | operation | input | output |
/// |---|---|---|
/// | `insert` (`enqueue`, `push`, `add`, `offer`) | `[priority value]`, or a number that is its own priority | |
/// | `delete-min` (`dequeue`, `pop`, `pop-min`, `extract-min`, `poll`, `remove-min`) | | `[priority value]`, or the value; nil if the queue was empty |
///
/// Values with equal priority are removed in any order. So after an operation with an unknown
/// result, the queue can have one of several contents. A state includes all of them.
#[derive(Clone, Debug, Default)]
pub struct PriorityQueue {
    objects: Interner,
    values: Interner,
    /// The priority with which each value was inserted.
    priorities: Vec<Inserted>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Inserted {
    Never,
    With(i64),
    WithSeveral,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HeapCall {
    object: u32,
    what: Function,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Function {
    Insert { priority: i64, value: u32 },
    DeleteMin(Returned),
}

/// The result of a removal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Returned {
    Empty,
    Value { value: u32, priority: Option<i64> },
}

/// The number of copies of each value, by priority and value.
type Content = Ordered<Entry, u32>;
/// A priority and a value.
type Entry = (i64, u32);

/// The possible contents of the queue: at least one, sorted by hash, without duplicates.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Contents(Box<[Content]>);

const FUNCTIONS: &str = "insert and delete-min";

fn insert(content: &Content, entry: Entry) -> Content {
    content.with(entry, content.get(&entry).map_or(1, |count| count + 1))
}

fn remove(content: &Content, entry: Entry) -> Content {
    match content.get(&entry) {
        Some(count) if *count > 1 => content.with(entry, count - 1),
        _ => content.without(&entry),
    }
}

impl PriorityQueue {
    fn note(&mut self, value: u32, priority: i64) {
        let needed = self.priorities.len().max(value as usize + 1);
        self.priorities.resize(needed, Inserted::Never);
        let inserted = &mut self.priorities[value as usize];
        *inserted = match *inserted {
            Inserted::Never => Inserted::With(priority),
            Inserted::With(before) if before == priority => Inserted::With(priority),
            Inserted::With(_) | Inserted::WithSeveral => Inserted::WithSeveral,
        };
    }

    fn returned(&mut self, output: &Value) -> Returned {
        match output {
            Value::Nil => Returned::Empty,
            Value::List(pair) => match &**pair {
                [Value::Int(priority), value] => {
                    Returned::Value { value: self.values.id(value), priority: Some(*priority) }
                }
                _ => Returned::Value { value: self.values.id(output), priority: None },
            },
            value => Returned::Value { value: self.values.id(value), priority: None },
        }
    }
}

/// The possible contents after a removal.
fn removed(content: &Content, returned: Option<Returned>, out: &mut Vec<Content>) {
    let Some(((least, _), _)) = content.first() else {
        if matches!(returned, None | Some(Returned::Empty)) {
            out.push(content.clone());
        }
        return;
    };
    match returned {
        Some(Returned::Empty) => {}
        Some(Returned::Value { value, priority }) => {
            let entry = (*least, value);
            if priority.is_none_or(|priority| priority == *least) && content.get(&entry).is_some() {
                out.push(remove(content, entry));
            }
        }
        None => {
            let ties = content
                .iter()
                .map(|(entry, _)| *entry)
                .take_while(|(priority, _)| priority == least);
            out.extend(ties.map(|entry| remove(content, entry)));
        }
    }
}

impl Model for PriorityQueue {
    type State = Contents;
    type Call = HeapCall;

    const NAME: &'static str = "priority-queue";

    fn parse(&mut self, op: &Op) -> Result<HeapCall, UnsupportedOp> {
        let what = match &*op.f {
            "insert" | "enqueue" | "push" | "add" | "offer" => {
                match (&op.input, op.input.as_pair()) {
                    (_, Some((Value::Int(priority), value))) if !value.is_nil() => {
                        Function::Insert { priority: *priority, value: self.values.id(value) }
                    }
                    (Value::Int(priority), _) => {
                        Function::Insert { priority: *priority, value: self.values.id(&op.input) }
                    }
                    _ => {
                        return Err(UnsupportedOp::value::<Self>(
                            op,
                            "[priority value] or a number",
                            &op.input,
                        ));
                    }
                }
            }
            "delete-min" | "dequeue" | "pop" | "pop-min" | "extract-min" | "poll"
            | "remove-min" => Function::DeleteMin(self.returned(&op.output)),
            _ => return Err(UnsupportedOp::function::<Self>(op, FUNCTIONS)),
        };
        if let Function::Insert { priority, value } = what {
            self.note(value, priority);
        }
        Ok(HeapCall { object: self.objects.id(&op.key), what })
    }

    fn object(&self, call: &HeapCall) -> Option<u32> {
        Some(call.object)
    }

    fn object_name(&self, object: u32) -> String {
        self.objects.name(object)
    }

    fn initial(&self) -> Contents {
        Contents([Content::default()].into())
    }

    fn step(&self, state: &Contents, call: &HeapCall, seen: bool) -> Option<Contents> {
        let mut after: Vec<Content> = Vec::with_capacity(state.0.len());
        for content in &state.0 {
            match call.what {
                Function::Insert { priority, value } => {
                    after.push(insert(content, (priority, value)))
                }
                Function::DeleteMin(returned) => {
                    removed(content, seen.then_some(returned), &mut after)
                }
            }
        }
        if after.len() > 1 {
            after.sort_by_cached_key(|content| {
                (content.hash(), content.iter().map(|(k, n)| (*k, *n)).collect::<Vec<_>>())
            });
            after.dedup();
        }
        (!after.is_empty()).then(|| Contents(after.into()))
    }

    fn discipline(&self) -> Discipline {
        Discipline::Priority
    }

    fn show_state(&self, state: &Contents) -> String {
        let show = |content: &Content| {
            let entries = content.iter().flat_map(|((priority, value), count)| {
                let entry = Value::list([Value::Int(*priority), self.values.value(*value).clone()]);
                std::iter::repeat_n(entry, *count as usize)
            });
            Value::list(entries).to_string()
        };
        state.0.iter().map(show).collect::<Vec<_>>().join(" or ")
    }

    fn accesses(&self, call: &HeapCall, seen: bool, out: &mut Vec<Access>) -> bool {
        let object = call.object;
        out.push(match call.what {
            Function::Insert { priority, value } => Access::Insert { object, value, priority },
            // It removes an unknown value.
            Function::DeleteMin(_) if !seen => return false,
            Function::DeleteMin(Returned::Value { value, priority: None }) => {
                Access::Remove { object, value }
            }
            // If the value was inserted with only one priority, the priority in the result adds no
            // information.
            Function::DeleteMin(Returned::Value { value, priority: Some(priority) }) => {
                match self.priorities.get(value as usize) {
                    Some(Inserted::With(only)) if *only == priority => {
                        Access::Remove { object, value }
                    }
                    _ => return false,
                }
            }
            Function::DeleteMin(Returned::Empty) => Access::Empty { object },
        });
        true
    }
}
