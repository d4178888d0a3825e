//! Converts the order that a search finds to the order in the result.
//!
//! **Idea.** A search appends operations at the end. But an overwrite that was free when it had to
//! be placed belongs immediately before the last overwrite, where no operation observes it.

use super::timeline::{Kind, Timeline};

/// Marks an operation that belongs before the last overwrite. [`MAX_OPS`](crate::history::MAX_OPS)
/// keeps this bit unused.
pub const HIDDEN: u32 = 1 << 31;

/// Moves hidden operations to their positions.
pub fn straighten(timeline: &Timeline<'_>, found: &[u32]) -> Vec<u32> {
    let mut order = Vec::with_capacity(found.len());
    // In reverse order, hidden operations come before the overwrite that hides them.
    let mut hidden = Vec::new();
    for op in found.iter().rev() {
        if op & HIDDEN != 0 {
            hidden.push(op & !HIDDEN);
            continue;
        }
        order.push(*op);
        if timeline.kind(*op) == Kind::Overwrite {
            order.append(&mut hidden);
        }
    }
    debug_assert!(hidden.is_empty(), "only an overwrite frees another");
    order.reverse();
    order
}
