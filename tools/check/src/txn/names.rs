//! Names cycles as in the literature, and determines the levels that they rule out.
//!
//! **Idea.** The name depends only on the labels. A cycle of dependencies contradicts every level
//! from read committed on. With anti-dependencies that do not follow each other directly, it
//! contradicts snapshots, because a transaction that overwrites a value commits after the snapshot
//! of the value's reader. With any anti-dependencies, it contradicts serializability. If the cycle
//! contains edges of session order or real time, it rules out only levels that respect these
//! orders.
//!
//! Source: Adya 1999 §4 and §5.4; Elle (VLDB 2020) §6.1 for the `-process` and `-realtime`
//! variants; Cerone & Gotsman 2018 for G-nonadjacent. A cycle of dependencies and session order
//! rules out transactional causal consistency, which respects both.

use super::cycles::Step;
use super::graph::Label;
use crate::level::Level;

/// The anti-dependencies in a cycle.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Kind {
    /// None, and only writes.
    G0,
    /// None.
    G1c,
    Single,
    /// Several, but no two in a row.
    Nonadjacent,
    /// Several, some in a row.
    G2,
}

/// The strongest order that a cycle uses.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Variant {
    /// Only reads and writes.
    Plain,
    /// Also session order.
    Process,
    /// Also real time.
    RealTime,
}

pub fn classify(cycle: &[Step]) -> (Kind, Variant) {
    let count = |label| cycle.iter().filter(|step| step.label == label).count();
    let is_rw = |at: usize| cycle[at % cycle.len()].label == Label::Rw;
    let kind = match count(Label::Rw) {
        0 if count(Label::Wr) == 0 => Kind::G0,
        0 => Kind::G1c,
        1 => Kind::Single,
        _ if (0..cycle.len()).any(|at| is_rw(at) && is_rw(at + 1)) => Kind::G2,
        _ => Kind::Nonadjacent,
    };
    let variant = match (count(Label::So), count(Label::Rt)) {
        (0, 0) => Variant::Plain,
        (_, 0) => Variant::Process,
        _ => Variant::RealTime,
    };
    (kind, variant)
}

/// The weakest level that forbids the cycle.
pub fn rules_out(kind: Kind, variant: Variant) -> Level {
    match (kind, variant) {
        (Kind::G0 | Kind::G1c, Variant::Plain) => Level::ReadCommitted,
        (Kind::G0 | Kind::G1c, Variant::Process) => Level::TransactionalCausal,
        (Kind::Single | Kind::Nonadjacent, Variant::Plain) => Level::SnapshotIsolation,
        (Kind::Single | Kind::Nonadjacent, Variant::Process) => {
            Level::StrongSessionSnapshotIsolation
        }
        (Kind::G0 | Kind::G1c | Kind::Single | Kind::Nonadjacent, Variant::RealTime) => {
            Level::StrongSnapshotIsolation
        }
        (Kind::G2, Variant::Plain) => Level::Serializable,
        (Kind::G2, Variant::Process) => Level::StrongSessionSerializable,
        (Kind::G2, Variant::RealTime) => Level::StrictSerializable,
    }
}

/// The name of a cycle. Two shapes have special names: write skew, where two transactions each
/// overwrote a value that the other had read, and long fork, where two readers saw two writes in
/// opposite orders.
pub fn name(cycle: &[Step]) -> &'static str {
    let (kind, variant) = classify(cycle);
    let labels: Vec<Label> = cycle.iter().map(|step| step.label).collect();
    match (kind, variant) {
        (Kind::G2, Variant::Plain) if cycle.len() == 2 => "write skew",
        (Kind::Nonadjacent, Variant::Plain)
            if labels == [Label::Rw, Label::Wr, Label::Rw, Label::Wr]
                || labels == [Label::Wr, Label::Rw, Label::Wr, Label::Rw] =>
        {
            "long fork"
        }
        (Kind::G0, Variant::Plain) => "G0",
        (Kind::G0, Variant::Process) => "G0-process",
        (Kind::G0, Variant::RealTime) => "G0-realtime",
        (Kind::G1c, Variant::Plain) => "G1c",
        (Kind::G1c, Variant::Process) => "G1c-process",
        (Kind::G1c, Variant::RealTime) => "G1c-realtime",
        (Kind::Single, Variant::Plain) => "G-single",
        (Kind::Single, Variant::Process) => "G-single-process",
        (Kind::Single, Variant::RealTime) => "G-single-realtime",
        (Kind::Nonadjacent, Variant::Plain) => "G-nonadjacent",
        (Kind::Nonadjacent, Variant::Process) => "G-nonadjacent-process",
        (Kind::Nonadjacent, Variant::RealTime) => "G-nonadjacent-realtime",
        (Kind::G2, Variant::Plain) => "G2-item",
        (Kind::G2, Variant::Process) => "G2-item-process",
        (Kind::G2, Variant::RealTime) => "G2-item-realtime",
    }
}
