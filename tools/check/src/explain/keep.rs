//! Determines what can be removed from a history without creating a new violation.
//!
//! **Problem.** If the write of a value is removed but a read of it stays, the read returns a value
//! that nobody wrote. The remaining history then violates every level, but this says nothing about
//! the whole history.
//!
//! **Idea.** [`Model::accesses`](crate::model::Model::accesses) shows which operations depend on
//! others. A read depends on the writes of its value. A dequeue depends on the enqueue, and the
//! enqueue on the dequeue. A part of a history is *closed* if it contains everything that its
//! operations depend on. An operation whose values are unknown depends on all others, and all
//! observing operations depend on it.
//!
//! **Invariant:** take a legal execution of the whole history and remove everything outside a
//! closed part. The result is legal. So if a closed part violates a level, the whole history does.
//! Reads do not depend on other reads. A write of a register replaces any previous value. What a
//! queue or set does with a value depends on the other values only through their order.

use super::mops::{Mop, txns, values_seen};
use crate::history::{History, OpId, Value};
use crate::level::Level;
use crate::model::{Access, ErasedModel, Item};
use rustc_hash::{FxHashMap, FxHashSet};

/// Determines which operations must be removed together.
#[derive(Clone, Debug, Default)]
pub struct Keep {
    op_count: usize,
    /// For each node, the nodes that must be removed with it. The first `op_count` nodes are
    /// operations. The others represent all operations that use a value.
    dependents: Vec<Vec<u32>>,
    /// For each operation, the nodes that it depends on.
    depends_on: Vec<Vec<u32>>,
    /// For each node, the operations that it represents.
    members: Vec<Vec<u32>>,
}

/// The effect of an operation on its object.
struct OpEffect {
    op: u32,
    object: u32,
    accesses: Vec<Access>,
    /// Whether its effects are unknown, or its result contains no values.
    is_opaque: bool,
    /// Whether it never changes the object.
    is_read: bool,
}

impl Keep {
    /// No dependencies: everything can be removed.
    pub fn anything(history: &History) -> Keep {
        Keep::of_size(history.ops.len())
    }

    /// The dependencies of operations on objects. Below sequential consistency, a session sees only
    /// the effects of other sessions' operations, not their results. So the same dequeue can remove
    /// different elements in different views.
    pub fn objects(
        model: &dyn ErasedModel,
        items: &[Item],
        history: &History,
        level: Level,
    ) -> Keep {
        let is_whole = items.iter().any(|item| model.object(item.call).is_none());
        let all_results_count = level.is_at_least(Level::Sequential);
        let effects: Vec<OpEffect> = items
            .iter()
            .map(|item| OpEffect::of(model, item, is_whole, all_results_count))
            .collect();
        let mut kinds: FxHashMap<u32, (bool, bool)> = FxHashMap::default();
        for one in &effects {
            let kinds = kinds.entry(one.object).or_default();
            for access in &one.accesses {
                kinds.0 |= matches!(access, Access::Write { .. });
                kinds.1 |= matches!(
                    access,
                    Access::Insert { .. } | Access::Remove { .. } | Access::Add { .. }
                );
            }
        }
        let mut keep = Keep::of_size(history.ops.len());
        let mut hubs: FxHashMap<(u32, Hub), u32> = FxHashMap::default();
        for mut one in effects {
            // If an object has both writes of the whole state and changes of single elements,
            // values do not identify the operations that created the state.
            one.is_opaque |= kinds[&one.object] == (true, true) && !one.is_read;
            keep.link(&one, &mut hubs);
        }
        keep
    }

    /// The dependencies of transactions with list appends and register writes.
    pub fn txns(history: &History) -> Keep {
        let mut keep = Keep::of_size(history.ops.len());
        let mut hubs: FxHashMap<(&Value, &Value), u32> = FxHashMap::default();
        let txns = txns(history);
        for txn in &txns {
            for written in txn.mops.iter().filter_map(|mop| mop.written()) {
                let hub = *hubs.entry(written).or_insert_with(|| keep.new_hub());
                keep.add_member(hub, txn.id.0);
            }
        }
        for txn in &txns {
            for mop in &txn.mops {
                let Mop::Read(key, seen) = *mop else { continue };
                for hub in values_seen(seen).iter().filter_map(|value| hubs.get(&(key, value))) {
                    keep.add_dependency(txn.id.0, *hub);
                }
            }
        }
        keep
    }

    /// The largest closed part of `ops`, in ascending order.
    pub fn closed_part(&self, ops: &[OpId]) -> Vec<OpId> {
        let mut is_in = vec![false; self.op_count];
        ops.iter().for_each(|op| is_in[op.at()] = true);
        let mut is_gone = vec![false; self.dependents.len()];
        let mut next: Vec<u32> =
            (0..self.op_count as u32).filter(|op| !is_in[*op as usize]).collect();
        while let Some(node) = next.pop() {
            if !std::mem::replace(&mut is_gone[node as usize], true) {
                next.extend(&self.dependents[node as usize]);
            }
        }
        (0..self.op_count).filter(|op| !is_gone[*op]).map(|op| OpId(op as u32)).collect()
    }

    /// Whether `ops` contains everything that its operations depend on.
    pub fn is_closed(&self, ops: &[OpId]) -> bool {
        self.closed_part(ops).len() == ops.iter().collect::<FxHashSet<_>>().len()
    }

    /// The smallest closed part that contains `ops`, in ascending order.
    pub fn with_support(&self, ops: &[OpId]) -> Vec<OpId> {
        let mut is_in = vec![false; self.op_count];
        let mut is_hub_in = vec![false; self.dependents.len()];
        let mut next: Vec<u32> = ops.iter().map(|op| op.0).collect();
        while let Some(op) = next.pop() {
            if std::mem::replace(&mut is_in[op as usize], true) {
                continue;
            }
            for hub in &self.depends_on[op as usize] {
                if !std::mem::replace(&mut is_hub_in[*hub as usize], true) {
                    next.extend(&self.members[*hub as usize - self.op_count]);
                }
            }
        }
        (0..self.op_count).filter(|op| is_in[*op]).map(|op| OpId(op as u32)).collect()
    }

    fn of_size(op_count: usize) -> Keep {
        let empty = vec![Vec::new(); op_count];
        Keep { op_count, dependents: empty.clone(), depends_on: empty, members: Vec::new() }
    }

    fn new_hub(&mut self) -> u32 {
        self.dependents.push(Vec::new());
        self.members.push(Vec::new());
        self.dependents.len() as u32 - 1
    }

    fn add_member(&mut self, hub: u32, op: u32) {
        self.dependents[op as usize].push(hub);
        self.members[hub as usize - self.op_count].push(op);
    }

    fn add_dependency(&mut self, op: u32, hub: u32) {
        self.dependents[hub as usize].push(op);
        self.depends_on[op as usize].push(hub);
    }

    fn link(&mut self, one: &OpEffect, hubs: &mut FxHashMap<(u32, Hub), u32>) {
        // The hubs that need this operation, and the hubs that it needs.
        let mut member_of = Vec::new();
        let mut needed = Vec::new();
        if !one.is_read {
            member_of.push(Hub::Changed);
        }
        if one.is_opaque {
            needed.push(Hub::Changed);
            if !one.is_read {
                member_of.push(Hub::Opaque);
            }
        }

        let mut observes = one.is_opaque;
        for access in &one.accesses {
            match access {
                Access::Write { object, value } => member_of.push(Hub::Value(*object, *value)),
                Access::Read { object, value } => {
                    observes = true;
                    if let Some(value) = value {
                        needed.push(Hub::Value(*object, *value));
                    }
                }
                Access::Insert { object, value } | Access::Add { object, value } => {
                    member_of.push(Hub::Value(*object, *value));
                    needed.push(Hub::Value(*object, *value));
                }
                Access::Remove { object, value } => {
                    observes = true;
                    member_of.push(Hub::Value(*object, *value));
                    needed.push(Hub::Value(*object, *value));
                }
                Access::Empty { .. } => observes = true,
                Access::Saw { object, values, .. } => {
                    observes = true;
                    needed.extend(values.iter().map(|value| Hub::Value(*object, *value)));
                }
            }
        }
        if observes {
            needed.push(Hub::Opaque);
        }

        for hub in member_of {
            let hub = *hubs.entry((one.object, hub)).or_insert_with(|| self.new_hub());
            self.add_member(hub, one.op);
        }
        for hub in needed {
            let hub = *hubs.entry((one.object, hub)).or_insert_with(|| self.new_hub());
            self.add_dependency(one.op, hub);
        }
    }
}

/// A node of the dependency graph that represents a group of operations on one object.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
enum Hub {
    /// The operations that write, add or remove this value of this object.
    Value(u32, u32),
    /// The operations that change the object.
    Changed,
    /// The operations that may change the object in an unknown way.
    Opaque,
}

impl OpEffect {
    fn of(
        model: &dyn ErasedModel,
        item: &Item,
        is_whole: bool,
        all_results_count: bool,
    ) -> OpEffect {
        let mut accesses = Vec::new();
        let mut masked = Vec::new();
        let is_known_masked = model.accesses(item.call, false, &mut masked);
        let mut is_known = model.accesses(item.call, item.certain, &mut accesses);
        if !is_known && !item.certain {
            // A compare-and-set of unknown outcome either found its old value, or it can be
            // omitted.
            accesses.clear();
            is_known = model.accesses(item.call, true, &mut accesses)
                && accesses.iter().any(|access| matches!(access, Access::Write { .. }));
        }
        let mut is_read = model.reads_only(item.call, item.certain)
            || is_known_masked && masked.is_empty() && !accesses.iter().any(changes);
        if !all_results_count {
            // A successful compare-and-set writes its value or nothing, from every point of view.
            is_known &= is_known_masked
                || accesses.iter().any(|access| matches!(access, Access::Write { .. }));
            is_read &= model.reads_only(item.call, false);
        }
        if !is_known {
            accesses.clear();
        }
        let object = model.object(item.call).filter(|_| !is_whole).unwrap_or(0);
        OpEffect { op: item.id.0, object, accesses, is_opaque: !is_known, is_read }
    }
}

fn changes(access: &Access) -> bool {
    !matches!(access, Access::Read { .. } | Access::Empty { .. } | Access::Saw { .. })
}
