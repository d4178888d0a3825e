//! The result of a check (holds, violated or unknown) and its proof.
//!
//! **Invariant:** every `Holds` or `Violated` has a certificate that can be verified from the
//! history alone, without trusting the checker. [`crate::explain`] does this.

use crate::history::{OpId, SessionId};
use crate::level::Level;
use crate::limits::Exhausted;
use std::fmt;

/// The result for one level.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// An execution of the model could have produced this history.
    Holds(Witness),
    /// No execution of the model could have produced this history.
    Violated(Box<Violation>),
    Unknown(Unknown),
}

impl Verdict {
    /// The result without its proof.
    pub fn kind(&self) -> VerdictKind {
        match self {
            Verdict::Holds(_) => VerdictKind::Holds,
            Verdict::Violated(_) => VerdictKind::Violated,
            Verdict::Unknown(_) => VerdictKind::Unknown,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub enum VerdictKind {
    Holds,
    Violated,
    Unknown,
}

impl fmt::Display for VerdictKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            VerdictKind::Holds => "holds",
            VerdictKind::Violated => "violated",
            VerdictKind::Unknown => "unknown",
        })
    }
}

/// The proof that a level holds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Witness {
    /// An order of the operations for each scope: one for all objects, or one per object. Missing
    /// operations had an unknown result and never happened.
    Orders(Vec<Sequence>),
    /// An order for each session or operation that needs its own.
    Views(Vec<View>),
    /// An argument that the verifier can check again, for example that a graph has no cycle.
    Argument(&'static str),
    Implied(Level),
}

/// An order of the operations on one object or on all objects.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Sequence {
    /// The name of the object. Empty for all objects.
    pub scope: String,
    pub ops: Vec<OpId>,
}

/// The order of operations from the point of view of a session or a single operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct View {
    pub session: SessionId,
    /// The operation, or `None` for all operations of the session.
    pub op: Option<OpId>,
    /// The observed operations in order. For operations of other sessions, only their effects
    /// matter, not their results.
    pub order: Vec<OpId>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// The name of the anomaly in the literature: `stale read`, `G-single`, `lost update`, …
    pub anomaly: &'static str,
    /// The operations involved, in ascending order. Without any other operations, they still
    /// violate the level.
    pub ops: Vec<OpId>,
    pub reason: String,
    pub refutation: Refutation,
}

impl Violation {
    /// Replaces each operation `n` by `ids[n]`. This converts a violation in a part of a history
    /// ([`crate::history::History::restrict`]) to one in the whole history.
    ///
    /// # Panics
    /// If it contains an operation beyond `ids`.
    #[must_use]
    pub fn renumber(mut self, ids: &[OpId]) -> Violation {
        let new = |id: &mut OpId| *id = ids[id.at()];
        self.ops.iter_mut().for_each(new);
        match &mut self.refutation {
            Refutation::Cycle(edges) => edges.iter_mut().for_each(|edge| {
                new(&mut edge.from);
                new(&mut edge.to);
            }),
            Refutation::Stuck(stuck) => {
                stuck.order.iter_mut().for_each(new);
                stuck.blocked.iter_mut().for_each(|(id, _)| new(id));
            }
            Refutation::Direct | Refutation::Implied(_) => {}
        }
        self
    }

    /// Converts this violation of `weaker` to the corresponding violation of a stronger level.
    #[must_use]
    pub fn implied_by(&self, weaker: Level) -> Violation {
        Violation { refutation: Refutation::Implied(weaker), ..self.clone() }
    }
}

/// The proof of a violation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Refutation {
    /// Each edge must point forward in any execution, but the edges form a cycle.
    Cycle(Vec<Edge>),
    /// A search has tried every order.
    Stuck(Stuck),
    /// The operations contradict the model directly, for example with a value that nobody wrote or
    /// a wrong total.
    Direct,
    Implied(Level),
}

/// One operation must come before another.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Edge {
    pub from: OpId,
    pub to: OpId,
    pub relation: Relation,
    /// An explanation.
    pub why: String,
}

/// Why one operation must come before another.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub enum Relation {
    /// Both belong to the same session (`so`, `process` in Elle).
    Session,
    /// The first one returned before the second one was called (`rt`).
    RealTime,
    /// The second one read what the first one wrote (`wr`).
    WriteRead,
    /// The second one overwrote what the first one wrote (`ww`).
    WriteWrite,
    /// The second one overwrote what the first one read (`rw`).
    ReadWrite,
    /// Follows from several other edges, or because the opposite order leads to a cycle.
    Derived,
}

impl fmt::Display for Relation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Relation::Session => "so",
            Relation::RealTime => "rt",
            Relation::WriteRead => "wr",
            Relation::WriteWrite => "ww",
            Relation::ReadWrite => "rw",
            Relation::Derived => "→",
        })
    }
}

/// The state in which a search could not continue.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Stuck {
    /// The name of the object. Empty for all objects.
    pub scope: String,
    /// The longest possible order.
    pub order: Vec<OpId>,
    /// A description of the state after this order.
    pub state: String,
    /// The operations of which one must come next, and why each of them cannot.
    pub blocked: Vec<(OpId, String)>,
}

/// Why a level could not be decided.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Unknown {
    pub cause: Cause,
    /// How much was decided, for example `1200 of 5000 operations placed, 3 of 7 keys decided`.
    pub progress: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    Exhausted(Exhausted),
    /// The level requires a real-time order, but the history has an order only within sessions.
    NoRealTime,
    /// A stronger level was requested and is violated, so the check spent little time on this one.
    NotPursued,
    /// No method decides this level for such a history. `progress` contains the reason.
    NoMethod,
    /// No operation of the history succeeded.
    NoSuccess,
}

impl fmt::Display for Unknown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.cause {
            Cause::Exhausted(what) => write!(f, "{what}")?,
            Cause::NoRealTime => f.write_str("the history has no real-time order")?,
            Cause::NotPursued => f.write_str("not checked")?,
            Cause::NoMethod => f.write_str("this check does not decide it")?,
            Cause::NoSuccess => {
                f.write_str("no operation succeeded, so there is nothing to check")?;
            }
        }
        if self.progress.is_empty() { Ok(()) } else { write!(f, "; {}", self.progress) }
    }
}

/// All results for a history.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Report {
    /// The model that was used.
    pub model: &'static str,
    /// Each level that applies to the model, the strongest first.
    pub levels: Vec<(Level, Verdict)>,
    /// The anomalies, whatever levels they violate.
    pub findings: Vec<Finding>,
    /// Statistics by name, such as `lost` → `3`.
    pub statistics: Vec<(String, String)>,
}

/// An anomaly and the levels that it excludes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Finding {
    pub violation: Violation,
    /// The weakest levels that do not permit the anomaly. All stronger levels are violated as well.
    pub rules_out: Vec<Level>,
}
