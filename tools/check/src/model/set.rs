//! A set, or many of them by key.

use super::ordered::Ordered;
use super::{Access, Discipline, Interner, Model, UnsupportedOp};
use crate::history::{Op, Outcome, Value};

/// A set of elements. Initially empty.
///
/// | operation | input | output |
/// |---|---|---|
/// | `add` (`insert`) | an element | `true` if it was new, `false` if it was present; other values are ignored |
/// | `remove` (`delete`, `del`) | an element | `true` if it was present, `false` if not; other values are ignored |
/// | `contains` (`contains?`, `member?`, `has`) | an element | `true` or `false` |
/// | `read` (`read-all`, `members`, `elements`) | | all elements, as a set or a list in any order; nil if there are none |
///
/// If the elements are booleans, a result of `add` or `remove` could be an echo of the input, so it
/// is ignored.
#[derive(Clone, Debug, Default)]
pub struct Set {
    objects: Interner,
    elements: Interner,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SetCall {
    object: u32,
    what: Function,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Function {
    Add { element: u32, was_new: Option<bool> },
    Remove { element: u32, was_there: Option<bool> },
    Contains { element: u32, is_there: bool },
    Read(Content),
}

/// The result of a read. It must be cheap to build: reducing a violation parses a history hundreds
/// of times.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Content {
    /// In ascending order.
    elements: Box<[u32]>,
    /// `false` if the read returned an element twice, which is never correct.
    is_set: bool,
}

impl Content {
    fn equals(&self, state: &Ordered<u32>) -> bool {
        // States of the same size mostly differ in their newest elements, which have the highest
        // numbers.
        let stored = state.iter_back().map(|(element, ())| element);
        state.len() == self.elements.len() && stored.eq(self.elements.iter().rev())
    }
}

const FUNCTIONS: &str = "add, remove, contains and read";

impl Set {
    fn content(&mut self, op: &Op) -> Result<Content, UnsupportedOp> {
        let given: &[Value] = match &op.output {
            Value::Nil => &[],
            output => {
                let wrong =
                    || UnsupportedOp::value::<Self>(op, "a set or a list as its result", output);
                output.elements().ok_or_else(wrong)?
            }
        };
        let mut elements: Vec<u32> =
            given.iter().map(|element| self.elements.id(element)).collect();
        elements.sort_unstable();
        let is_set = elements.windows(2).all(|pair| pair[0] != pair[1]);
        Ok(Content { elements: elements.into(), is_set })
    }
}

pub(super) fn truth(op: &Op) -> Option<bool> {
    match op.output {
        Value::Bool(truth) if !matches!(op.input, Value::Bool(_)) => Some(truth),
        _ => None,
    }
}

impl Model for Set {
    type State = Ordered<u32>;
    type Call = SetCall;

    const NAME: &'static str = "set";

    fn parse(&mut self, op: &Op) -> Result<SetCall, UnsupportedOp> {
        let what = match &*op.f {
            "add" | "insert" => {
                Function::Add { element: self.elements.id(&op.input), was_new: truth(op) }
            }
            "remove" | "delete" | "del" => {
                Function::Remove { element: self.elements.id(&op.input), was_there: truth(op) }
            }
            "contains" | "contains?" | "member?" | "has" => {
                let is_there = match op.output {
                    Value::Bool(is_there) => is_there,
                    _ if op.outcome != Outcome::Ok => false,
                    _ => {
                        return Err(UnsupportedOp::value::<Self>(
                            op,
                            "true or false as its result",
                            &op.output,
                        ));
                    }
                };
                Function::Contains { element: self.elements.id(&op.input), is_there }
            }
            "read" | "read-all" | "members" | "elements" => Function::Read(self.content(op)?),
            _ => return Err(UnsupportedOp::function::<Self>(op, FUNCTIONS)),
        };
        Ok(SetCall { object: self.objects.id(&op.key), what })
    }

    fn object(&self, call: &SetCall) -> Option<u32> {
        Some(call.object)
    }

    fn object_name(&self, object: u32) -> String {
        self.objects.name(object)
    }

    fn initial(&self) -> Ordered<u32> {
        Ordered::default()
    }

    fn step(&self, state: &Ordered<u32>, call: &SetCall, seen: bool) -> Option<Ordered<u32>> {
        let fits = |returned: Option<bool>, is: bool| {
            !seen || returned.is_none_or(|returned| returned == is)
        };
        match &call.what {
            Function::Add { element, was_new } => {
                let is_new = state.get(element).is_none();
                let after = || if is_new { state.with(*element, ()) } else { state.clone() };
                fits(*was_new, is_new).then(after)
            }
            Function::Remove { element, was_there } => {
                fits(*was_there, state.get(element).is_some()).then(|| state.without(element))
            }
            Function::Contains { element, is_there } => {
                fits(Some(*is_there), state.get(element).is_some()).then(|| state.clone())
            }
            Function::Read(content) => (!seen || content.equals(state)).then(|| state.clone()),
        }
    }

    fn reads_only(&self, call: &SetCall, _: bool) -> bool {
        matches!(call.what, Function::Contains { .. } | Function::Read(_))
    }

    fn discipline(&self) -> Discipline {
        Discipline::Set
    }

    fn show_state(&self, state: &Ordered<u32>) -> String {
        Value::set(state.iter().map(|(element, ())| self.elements.value(*element).clone()))
            .to_string()
    }

    fn accesses(&self, call: &SetCall, seen: bool, out: &mut Vec<Access>) -> bool {
        let object = call.object;
        match &call.what {
            Function::Add { element, was_new } if !seen || was_new.is_none() => {
                out.push(Access::Add { object, value: *element });
                true
            }
            Function::Contains { .. } | Function::Read(_) if !seen => true,
            Function::Read(Content { elements, is_set: true }) => {
                out.push(Access::Saw { object, values: elements.clone(), ordered: false });
                true
            }
            // Removals, and results that depend on the previous state.
            Function::Add { .. }
            | Function::Remove { .. }
            | Function::Contains { .. }
            | Function::Read(_) => false,
        }
    }
}
