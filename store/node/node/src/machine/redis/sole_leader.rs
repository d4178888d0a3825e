//! Whether this node leads and is the only voter.
//!
//! **Problem:** before a leader serves a read, it confirms that no other node leads by now. This
//! takes two thread switches, even if there is no other node. **Idea:** while this node is the only
//! voter, the group stores its term in a cell that the machine reads. **Invariant:** while the cell
//! contains a term, no other node can be elected. It is cleared before any message leaves the node
//! that could change that.

use quorate_types::{Term, bug};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Copies share one cell.
#[derive(Clone, Default)]
pub struct SoleLeader(Arc<AtomicU64>);

impl SoleLeader {
    /// Sets the term in which this node leads as the only voter, if it does.
    pub(crate) fn set(&self, term: Option<Term>) {
        bug!(SOLE_VOTER_ASSUMED, {
            if term.is_none() {
                return;
            }
        });
        self.0.store(term.map_or(0, |term| term.0), Ordering::SeqCst);
    }

    /// Whether this node certainly leads in `term` at this moment.
    pub(super) fn is_in(&self, term: Term) -> bool {
        self.0.load(Ordering::SeqCst) == term.0
    }
}
