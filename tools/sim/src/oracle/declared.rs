//! The level in force: which declarations of a keyspace a request may be served under.
//!
//! Members learn of a change at different times. So a request may get the declaration of the last
//! change that was complete when it started, or any later one. The oracle does not ask the product
//! which of two is stronger.

use quorate_types::NodeId;
use std::collections::BTreeSet;

/// The declarations that a keyspace has had, or what they guarantee.
#[derive(Clone, Debug)]
pub struct Declared<T> {
    /// Oldest first, and never empty.
    all: Vec<T>,
    complete: Position,
    /// No change waits for these nodes, so they may serve any declaration until they stop.
    removed: BTreeSet<NodeId>,
}

/// One of the declarations.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct Position(usize);

impl<T> Declared<T> {
    pub(super) fn new(first: T) -> Self {
        Declared { all: vec![first], complete: Position(0), removed: BTreeSet::new() }
    }

    pub(crate) fn newest(&self) -> &T {
        self.all.last().expect("there is a first declaration")
    }

    /// Takes the state of the catalog after a log entry.
    pub(super) fn update(&mut self, newest: T, is_complete: bool, removed: BTreeSet<NodeId>)
    where
        T: PartialEq,
    {
        if *self.newest() != newest {
            self.all.push(newest);
        }
        if is_complete {
            self.complete = Position(self.all.len() - 1);
        }
        self.removed = removed;
    }

    pub(super) fn map<U>(&self, convert: impl Fn(&T) -> U) -> Declared<U> {
        let all = self.all.iter().map(convert).collect();
        Declared { all, complete: self.complete, removed: self.removed.clone() }
    }

    pub(super) fn is_removed(&self, node: NodeId) -> bool {
        self.removed.contains(&node)
    }

    /// The oldest declaration that a request may get which starts at `node` now.
    pub(super) fn oldest_at(&self, node: NodeId) -> Position {
        if self.is_removed(node) { Position::default() } else { self.complete }
    }

    /// The declarations from `oldest` on. There is at least one.
    pub(super) fn since(&self, oldest: Position) -> &[T] {
        &self.all[oldest.0..]
    }

    /// The declarations that a member may serve now.
    pub(super) fn in_force(&self) -> &[T] {
        self.since(self.complete)
    }
}

#[cfg(test)]
mod tests {
    use super::{Declared, NodeId};

    #[test]
    fn a_request_may_get_the_last_complete_declaration_or_a_later_one() {
        let mut declared = Declared::new("sequential");
        declared.update("linearizable", false, [].into());
        let early = declared.oldest_at(NodeId(1));
        declared.update("linearizable", true, [NodeId(2)].into());
        let late = declared.oldest_at(NodeId(1));
        assert_eq!(declared.since(early), ["sequential", "linearizable"]);
        assert_eq!(declared.since(late), ["linearizable"]);
        assert_eq!(declared.oldest_at(NodeId(2)), early);
        declared.update("sequential", true, [].into());
        assert_eq!(declared.since(late), ["linearizable", "sequential"]);
    }
}
