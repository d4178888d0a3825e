//! **Election safety:** a term has at most one leader (Raft §5.2).
//!
//! This is checked when a node becomes leader and after every step of a leader. A node that leads
//! the same term again after a restart counts as a second leader, because it must have forgotten
//! its vote.

use super::broken::{Check, broken};
use crate::violation::Invariant;
use quorate_types::{NodeId, Term, Time};
use std::collections::BTreeMap;

struct Leadership {
    by: NodeId,
    /// How often the node had started.
    incarnation: u64,
    since: Time,
}

#[derive(Default)]
pub(super) struct Elections {
    leaders: BTreeMap<Term, Leadership>,
    incarnations: BTreeMap<NodeId, u64>,
    /// A cache, because the same leader is usually checked again.
    last: Option<(Term, NodeId)>,
}

impl Elections {
    pub(super) fn on_started(&mut self, node: NodeId) {
        *self.incarnations.entry(node).or_default() += 1;
        self.last = None;
    }

    pub(super) fn on_leads(&mut self, now: Time, node: NodeId, term: Term) -> Check {
        if self.last == Some((term, node)) {
            return Ok(());
        }
        let incarnation = self.incarnations.get(&node).copied().unwrap_or_default();
        let led =
            self.leaders.entry(term).or_insert(Leadership { by: node, incarnation, since: now });
        if led.by != node {
            let description = format!("Nodes {} and {node} both lead in term {term}.", led.by);
            return broken(Invariant::ElectionSafety, description);
        }
        if led.incarnation != incarnation {
            let description = format!(
                "Node {node} leads in term {term} after start {incarnation}, and already did so after start {}.",
                led.incarnation
            );
            return broken(Invariant::ElectionSafety, description);
        }
        self.last = Some((term, node));
        Ok(())
    }

    /// When the leader of `term` was elected.
    pub(super) fn led_since(&self, term: Term) -> Option<Time> {
        self.leaders.get(&term).map(|led| led.since)
    }
}
