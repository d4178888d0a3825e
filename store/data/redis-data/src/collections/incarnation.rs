//! Incarnations: unique numbers that identify the rows of a database or a collection.
//!
//! The keys of rows contain the incarnation instead of a name. So renaming a large collection does
//! not touch its rows. After a deletion, the rows remain but are ignored, because nothing has their
//! incarnation anymore.
//!
//! **Invariant:** numbers are assigned in the same order on every replica, and never reused while
//! rows with them may exist.

/// The incarnation of a database or of a large collection.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct Incarnation(pub(crate) u64);

/// Assigns incarnations.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Incarnations {
    next: u64,
}

impl Incarnations {
    /// Continues with the next number, which the rows contain.
    pub(crate) fn since(next: Incarnation) -> Incarnations {
        Incarnations { next: next.0 }
    }

    pub(crate) fn begin(&mut self) -> Incarnation {
        self.next += 1;
        Incarnation(self.next - 1)
    }

    /// The next number.
    pub(crate) fn next(self) -> Incarnation {
        Incarnation(self.next)
    }

    /// Panics if an invariant is violated.
    pub(crate) fn check_invariants(self, mut alive: Vec<Incarnation>) {
        alive.sort_unstable();
        assert!(
            alive.is_sorted_by(|previous, next| previous < next),
            "an incarnation has one owner"
        );
        assert!(alive.last().is_none_or(|last| last.0 < self.next), "what is alive has begun");
    }
}
