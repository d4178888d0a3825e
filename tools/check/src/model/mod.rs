//! Sequential specifications: the behavior of an object without concurrency.
//!
//! **Idea.** A model parses each operation once into a call with small numbers instead of values,
//! and applies calls to states. [`Model::accesses`] describes what a call says about values in any
//! state, for methods that need no search.
//!
//! **Invariant:** `step` is deterministic. A call whose result is unknown is legal in every state.

mod calls;
mod chain;
mod counter;
mod fenced_lock;
mod intern;
mod kind;
mod kv;
mod leaderboard;
mod ordered;
mod queue;
mod register;
mod set;
mod unsupported;

pub use calls::{CallEffect, Calls, ErasedModel, Objects, States};
pub use counter::Counter;
pub use fenced_lock::FencedLock;
pub use intern::Interner;
pub use kind::{Kind, NoSuchKind};
pub use kv::Kv;
pub use leaderboard::Leaderboard;
pub use queue::Queue;
pub use register::Register;
pub use set::Set;

use crate::history::{Op, OpId, Point, SessionId, Value};
use std::fmt::Debug;
use std::hash::Hash;

/// A sequential specification. Implement it to check your own objects.
pub trait Model: Clone + Send + Sync + 'static {
    /// The state of one object.
    type State: Clone + Eq + Hash + Debug + Send + Sync;
    /// A parsed operation: its arguments and, if known, its result. The `Debug` form must contain
    /// all of it, as a derived one does, because calls with the same `Debug` form are treated as
    /// equal.
    type Call: Clone + Debug + Send + Sync;

    /// The name on the command line and in reports.
    const NAME: &'static str;

    /// Parses an operation that happened or may have happened.
    ///
    /// # Errors
    /// If the model does not support the operation or its values.
    fn parse(&mut self, op: &Op) -> Result<Self::Call, UnsupportedOp>;

    /// The object that a call uses, if it is a single one. Calls on different objects commute. With
    /// `None`, the whole history is about one object.
    fn object(&self, call: &Self::Call) -> Option<u32>;

    /// Sets the initial value of each object. Returns false if the model does not support initial
    /// values. Called once, before anything is parsed.
    fn start_from(&mut self, initial: &Value) -> bool {
        initial.is_nil()
    }

    /// The name of an object, for display.
    fn object_name(&self, object: u32) -> String;

    /// The initial state of each object.
    fn initial(&self) -> Self::State;

    /// The state after a call. `None` if the call cannot have its result in this state. If the
    /// result is not `seen`, every call is legal, and a call that would fail does not change the
    /// state.
    fn step(&self, state: &Self::State, call: &Self::Call, seen: bool) -> Option<Self::State>;

    /// Whether the call never changes the state. A wrong `false` only makes the search slower.
    fn reads_only(&self, call: &Self::Call, seen: bool) -> bool {
        let mut accesses = Vec::new();
        self.accesses(call, seen, &mut accesses)
            && accesses.iter().all(|access| {
                matches!(access, Access::Read { .. } | Access::Empty { .. } | Access::Saw { .. })
            })
    }

    /// Whether the call is legal in every state and always leads to the same one, for example a
    /// write of the whole state. A wrong `false` only makes the search slower.
    fn overwrites(&self, call: &Self::Call, seen: bool) -> bool {
        let _ = (call, seen);
        false
    }

    /// The approximate size of a state, for the memory limit.
    fn state_bytes(&self, state: &Self::State) -> usize {
        std::mem::size_of_val(state)
    }

    /// The state as text, for display.
    fn show_state(&self, state: &Self::State) -> String {
        format!("{state:?}")
    }

    /// The kind of object, for methods that use only accesses.
    fn discipline(&self) -> Discipline {
        Discipline::Other
    }

    /// Describes the call as [`Access`]es, which hold in any state. If its result is not `seen`,
    /// only its changes are included. Returns false if the accesses do not describe the call
    /// completely. Then only a search can decide.
    fn accesses(&self, call: &Self::Call, seen: bool, out: &mut Vec<Access>) -> bool {
        let _ = (call, seen, out);
        false
    }
}

/// The kind of object that a model describes. It determines which value an [`Access::Remove`] must
/// return.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub enum Discipline {
    /// Has one value.
    Register,
    /// Removes the oldest value. Only removals, including failed ones on an empty queue, read it.
    Fifo,
    /// Unordered elements without duplicates. Adding an element again has no effect.
    Set,
    /// Elements in the order in which they were added.
    List,
    Other,
}

/// A write or read by a call. Values are numbers of the model's interner, which all objects share.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Access {
    /// Replaces the whole state of an object with `value`.
    Write { object: u32, value: u32 },
    /// Read the whole state of an object; `None` is the initial state. Reads of a call happen
    /// before its writes.
    Read { object: u32, value: Option<u32> },
    /// Adds a value to a queue.
    Insert { object: u32, value: u32 },
    /// Removed this value from a queue.
    Remove { object: u32, value: u32 },
    /// Found a queue empty.
    Empty { object: u32 },
    /// Adds an element to a set or to the end of a list.
    Add { object: u32, value: u32 },
    /// Read all elements of a set or list.
    Saw {
        object: u32,
        /// In order for a list, ascending for a set.
        values: Box<[u32]>,
        ordered: bool,
    },
}

/// An operation that a model does not support.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum UnsupportedOp {
    #[error("a {model} has no operation {f:?}; it has {known}")]
    UnknownFunction {
        model: &'static str,
        f: String,
        /// The supported functions.
        known: &'static str,
    },
    #[error("{f} of a {model} needs {wanted}, not {given}")]
    WrongValue { model: &'static str, f: String, wanted: &'static str, given: String },
    #[error("a {model} cannot start as {given}")]
    InitialValue { model: &'static str, given: String },
}

/// An operation that happened or may have happened.
#[derive(Clone, Copy, Debug)]
pub struct Item<C = u32> {
    /// The id in the history.
    pub id: OpId,
    /// [`Model::Call`], or its number in [`Calls`].
    pub call: C,
    pub from: Point,
    pub until: Point,
    pub session: SessionId,
    /// Whether the operation certainly happened, so that its result is known.
    pub certain: bool,
}

/// An unsupported operation with its position.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{unsupported}")]
pub struct BadOperation {
    pub op: OpId,
    pub unsupported: UnsupportedOp,
}
