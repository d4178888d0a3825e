//! Verifies results about operations on objects.
//!
//! **Idea.** The history shows which operations must come before others: by real time, by session
//! order, and by values that only one operation wrote. A cycle of such edges proves a violation.
//! All other proofs are verified by trying all orders of the named operations. The result applies
//! to the whole history only if these operations do not depend on others ([`Keep::is_closed`]).

use super::causes;
use super::exhaust::{some_order_of_objects, some_order_passes};
use super::guarantees::{Guarantees, is_guarantee};
use super::operations::Operations;
use super::{Check, Flaw, NotConfirmed, Why, implied, replay, views};
use crate::explain::keep::Keep;
use crate::history::{History, OpId, Order, Point};
use crate::level::Level;
use crate::limits::Budget;
use crate::model::{Access, Calls, Item};
use crate::verdict::{Edge, Refutation, Relation, Report, Verdict, Violation, Witness};
use rustc_hash::{FxHashMap, FxHashSet};

/// A history that was parsed again as operations on objects.
pub struct Objects<'h>(Operations<'h>);

impl<'h> Objects<'h> {
    /// `calls` must be the calls of `history`.
    pub fn new(calls: Calls, history: &'h History) -> Self {
        Objects(Operations::new(calls, history))
    }

    /// The dependencies that determine which operations can be removed from this history.
    pub fn keep(&self, level: Level) -> Keep {
        Keep::objects(&*self.0.model, &self.0.items, self.0.history, level)
    }

    /// Verifies all results of a report.
    pub fn report(&self, report: &Report, budget: &Budget<'_>) -> Vec<(Level, Check)> {
        super::report(report, &|level, verdict| self.verdict(level, verdict, budget))
    }

    /// Verifies the certificate of one result.
    pub fn verdict(&self, level: Level, verdict: &Verdict, budget: &Budget<'_>) -> Check {
        self.confirm(level, verdict, budget).into()
    }

    fn confirm(
        &self,
        level: Level,
        verdict: &Verdict,
        budget: &Budget<'_>,
    ) -> Result<(), NotConfirmed> {
        if let Some(result) = implied(level, verdict) {
            return result;
        }
        match verdict {
            Verdict::Unknown(_) => Err(Why::Undecided.into()),
            Verdict::Holds(Witness::Orders(sequences)) => match (level, &sequences[..]) {
                (Level::CausalConvergence, [one]) => causes::convergence(&self.0, &one.ops, budget),
                _ => replay::orders(&self.0, level, sequences, budget),
            },
            Verdict::Holds(Witness::Views(views)) if is_guarantee(level) => {
                Guarantees::of(&self.0, level, budget)?.views(views, budget)
            }
            Verdict::Holds(Witness::Views(views)) => views::views(&self.0, level, views, budget),
            // The argument itself is not checked. Instead, the level is decided again.
            Verdict::Holds(Witness::Argument(_)) if level == Level::Causal => {
                causes::causal(&self.0, budget)
            }
            Verdict::Holds(Witness::Argument(_) | Witness::Implied(_)) => Err(Why::Argument.into()),
            Verdict::Violated(violation) => self.violation(level, violation, budget),
        }
    }

    fn violation(
        &self,
        level: Level,
        violation: &Violation,
        budget: &Budget<'_>,
    ) -> Result<(), NotConfirmed> {
        violation.ops.iter().try_for_each(|op| self.0.known(*op))?;
        match &violation.refutation {
            Refutation::Cycle(edges) => {
                let mut all_seen = true;
                for (edge, next) in edges.iter().zip(edges.iter().cycle().skip(1)) {
                    if edge.to != next.from {
                        return Err(Flaw::NotClosed(edge.to).into());
                    }
                    named(violation, edge.from)?;
                    all_seen &= self.edge(level, edge)?;
                }
                if edges.is_empty() {
                    return Err(Flaw::WrongForm(level).into());
                }
                if all_seen && binds_all(level) {
                    Ok(())
                } else {
                    self.exhaust(level, &violation.ops, budget)
                }
            }
            Refutation::Stuck(stuck) => {
                stuck.order.iter().try_for_each(|op| self.0.known(*op))?;
                self.exhaust(level, &violation.ops, budget)
            }
            Refutation::Direct | Refutation::Implied(_) => {
                self.exhaust(level, &violation.ops, budget)
            }
        }
    }

    /// Verifies an edge with the history. Returns false if this is not possible.
    fn edge(&self, level: Level, edge: &Edge) -> Result<bool, NotConfirmed> {
        let from = edge.from;
        let to = edge.to;
        let relation = edge.relation;
        let no_such_edge = || Err(Flaw::NoSuchEdge { from, to, relation }.into());
        let first = self.0.item(from)?;
        let second = self.0.item(to)?;
        let has = match relation {
            Relation::Session => first.session == second.session && first.until < second.from,
            Relation::RealTime if self.0.history.order != Order::RealTime => {
                return Err(Flaw::NoRealTime.into());
            }
            Relation::RealTime if level != Level::Linearizable => {
                return Err(Flaw::Permitted(level).into());
            }
            Relation::RealTime => self.0.history.precedes(from, to),
            Relation::WriteRead => {
                return self.is_read_from(first, second).map_or_else(no_such_edge, Ok);
            }
            Relation::WriteWrite | Relation::ReadWrite | Relation::Derived => return Ok(false),
        };
        if has { Ok(true) } else { no_such_edge() }
    }

    /// Whether `reader` read a value that only `writer` wrote. `None` if it read no value of
    /// `writer`.
    fn is_read_from(&self, writer: &Item, reader: &Item) -> Option<bool> {
        let mut wrote = Vec::new();
        let mut saw = Vec::new();
        let is_known = self.0.model.accesses(writer.call, writer.certain, &mut wrote)
            & self.0.model.accesses(reader.call, reader.certain, &mut saw);
        if !is_known {
            return Some(false);
        }
        let mut seen = FxHashSet::default();
        for access in &saw {
            match access {
                Access::Read { object, value: Some(value) } | Access::Remove { object, value } => {
                    seen.insert((*object, *value));
                }
                Access::Saw { object, values, .. } => {
                    seen.extend(values.iter().map(|value| (*object, *value)));
                }
                _ => {}
            }
        }
        let shared: Vec<_> =
            wrote.iter().filter_map(written).filter(|value| seen.contains(value)).collect();
        if shared.is_empty() {
            return None;
        }
        let mut writers: FxHashMap<(u32, u32), u32> = FxHashMap::default();
        let mut accesses = Vec::new();
        for item in &self.0.items {
            accesses.clear();
            if !self.0.model.accesses(item.call, item.certain, &mut accesses) {
                return Some(false);
            }
            accesses
                .iter()
                .filter_map(written)
                .for_each(|value| *writers.entry(value).or_default() += 1);
        }
        Some(shared.iter().any(|value| writers[value] == 1))
    }

    /// Checks that no order explains the operations, and that the rest of the history does not
    /// matter. For linearizability, it is sufficient to consider the history until the last of them
    /// returned ([`History::until`]), which contains fewer dependencies.
    fn exhaust(&self, level: Level, ops: &[OpId], budget: &Budget<'_>) -> Result<(), NotConfirmed> {
        let returns =
            ops.iter().map(|op| self.0.history.op(*op).ret).filter(|ret| *ret != Point::NEVER);
        let (Level::Linearizable, Some(last)) = (level, returns.max()) else {
            return self.exhaust_closed(level, ops, budget);
        };
        let seen = self.0.history.until(last);
        let ops: Vec<OpId> = ops.iter().copied().filter(|op| op.at() < seen.ops.len()).collect();
        let Ok(calls) = self.0.model.parse(&seen) else { return Err(Why::NoMethod(level).into()) };
        Objects::new(calls, &seen).exhaust_closed(level, &ops, budget)
    }

    /// Like [`Self::exhaust`], for the whole history. Adds the operations that the given ones
    /// depend on.
    fn exhaust_closed(
        &self,
        level: Level,
        ops: &[OpId],
        budget: &Budget<'_>,
    ) -> Result<(), NotConfirmed> {
        let happened = |ops: &[OpId]| -> Vec<OpId> {
            ops.iter().copied().filter(|op| self.0.may_have_happened(*op)).collect()
        };
        let ops = happened(ops);
        if self.is_explained(level, &ops, budget)? {
            return Err(Flaw::OrderExists.into());
        }
        let keep = self.keep(level);
        if keep.is_closed(&ops) {
            return Ok(());
        }
        let is_explained = self.is_explained(level, &happened(&keep.with_support(&ops)), budget)?;
        if is_explained { Err(Why::NotClosed.into()) } else { Ok(()) }
    }

    /// Whether the level permits a history that consists of only these operations.
    fn is_explained(
        &self,
        level: Level,
        ops: &[OpId],
        budget: &Budget<'_>,
    ) -> Result<bool, NotConfirmed> {
        let mut ops = ops.to_vec();
        ops.sort_unstable();
        ops.dedup();
        let history = &self.0.history.restrict(&ops);
        let Ok(calls) = self.0.model.parse(history) else {
            return Err(Why::NoMethod(level).into());
        };
        let part = Operations::new(calls, history);
        let in_session = |a: OpId, b: OpId| history.op(a).session == history.op(b).session && a < b;
        let result = match level {
            Level::Linearizable if history.order != Order::RealTime => {
                return Err(Flaw::NoRealTime.into());
            }
            Level::Linearizable => {
                return some_order(&part, &|a, b| history.precedes(a, b), budget);
            }
            Level::Sequential => return some_order(&part, &in_session, budget),
            Level::Pram => return each_session(&part, &in_session, budget),
            Level::Causal => causes::causal(&part, budget),
            Level::CausalConvergence => converges(&part, budget),
            Level::CausalMemory => match causes::Known::of(&part, level, budget) {
                Ok(known) => return each_session(&part, &|a, b| known.is_cause(a, b), budget),
                Err(not_confirmed) => Err(not_confirmed),
            },
            level if is_guarantee(level) => is_guaranteed(&part, level, budget),
            _ => return Err(Why::NoMethod(level).into()),
        };
        match result {
            Ok(()) => Ok(true),
            Err(NotConfirmed::Flaw(_)) => Ok(false),
            Err(unconfirmed) => Err(unconfirmed),
        }
    }
}

/// Whether there is a legal order of all operations.
fn some_order(
    part: &Operations<'_>,
    precedes: &dyn Fn(OpId, OpId) -> bool,
    budget: &Budget<'_>,
) -> Result<bool, NotConfirmed> {
    let ops: Vec<OpId> = part.items.iter().map(|item| item.id).collect();
    some_order_of_objects(part, &ops, precedes, None, budget)
}

/// Whether each session has its own legal order, in which the results of other sessions do not
/// count.
fn each_session(
    part: &Operations<'_>,
    precedes: &dyn Fn(OpId, OpId) -> bool,
    budget: &Budget<'_>,
) -> Result<bool, NotConfirmed> {
    let ops: Vec<OpId> = part.items.iter().map(|item| item.id).collect();
    let mut sessions: Vec<_> = part.items.iter().map(|item| item.session).collect();
    sessions.sort_unstable();
    sessions.dedup();
    for session in sessions {
        if !some_order_of_objects(part, &ops, precedes, Some(session), budget)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Tries every order of all operations.
fn converges(part: &Operations<'_>, budget: &Budget<'_>) -> Result<(), NotConfirmed> {
    let ops: Vec<OpId> = part.items.iter().map(|item| item.id).collect();
    let in_session =
        |a: OpId, b: OpId| part.history.op(a).session == part.history.op(b).session && a < b;
    let check = |order: &[OpId]| causes::convergence(part, order, budget);
    // If a problem affects every order, such as values that do not determine the causes, it affects
    // the first one.
    if let Err(NotConfirmed::Unconfirmed(why)) = check(&ops) {
        return Err(why.into());
    }
    let exists = some_order_passes(&ops, &in_session, &check, budget)?;
    if exists { Ok(()) } else { Err(Flaw::Illegal(ops[0]).into()) }
}

/// Tries every order of all writes for each session.
fn is_guaranteed(
    part: &Operations<'_>,
    level: Level,
    budget: &Budget<'_>,
) -> Result<(), NotConfirmed> {
    let guarantees = Guarantees::of(part, level, budget)?;
    let writes = guarantees.all_writes();
    for item in &part.items {
        let check = |order: &[OpId]| guarantees.view(item.session, order, budget);
        if !some_order_passes(&writes, &|_, _| false, &check, budget)? {
            return Err(Flaw::Illegal(item.id).into());
        }
    }
    Ok(())
}

/// Whether the edges from a session's operations apply to all sessions. Only then does a cycle
/// prove a violation.
fn binds_all(level: Level) -> bool {
    use Level::{Causal, CausalConvergence, CausalMemory, Linearizable, Sequential};
    matches!(level, Linearizable | Sequential | CausalMemory | CausalConvergence | Causal)
}

/// Checks that the violation names the operation.
pub(super) fn named(violation: &Violation, op: OpId) -> Result<(), Flaw> {
    if violation.ops.contains(&op) { Ok(()) } else { Err(Flaw::NotNamed(op)) }
}

fn written(access: &Access) -> Option<(u32, u32)> {
    match access {
        Access::Write { object, value }
        | Access::Insert { object, value, .. }
        | Access::Add { object, value } => Some((*object, *value)),
        _ => None,
    }
}
