//! Coverage points: rare situations that simulations must reach.
//!
//! A simulation without failures proves nothing if nothing unusual happened. So when a core handles
//! a rare situation, it reaches a [`CoveragePoint`]. After the run, the caller can read which
//! points were reached. **Invariant:** no decision depends on coverage points. They are counted for
//! each thread, because a simulation runs in one thread. On all other threads, a point costs one
//! branch.
//!
//! Campaigns must reach the points in [`coverage_points!`](crate::coverage_points). A point that
//! only one saved scenario must reach is written in place, with [`reach!`](crate::reach).

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

/// A rare situation with its description: `"raft: a leader stepped down for its slow disk"`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct CoveragePoint(pub &'static str);

/// Declares a constant for each coverage point, and `COVERAGE_POINTS` with all of them.
#[macro_export]
macro_rules! coverage_points {
    ($($name:ident, $about:literal;)*) => {
        $(pub(crate) const $name: $crate::CoveragePoint = $crate::CoveragePoint($about);)*

        /// All coverage points of this module.
        pub const COVERAGE_POINTS: &[$crate::CoveragePoint] = &[$($name,)*];
    };
}

/// Reaches the coverage point that a saved scenario names:
/// `reach!("raft: a vote came late", if is_late)`.
///
/// Only a simulation evaluates the condition, so it must have no effects.
#[macro_export]
macro_rules! reach {
    ($about:literal) => {
        $crate::CoveragePoint($about).reach()
    };
    ($about:literal, if $condition:expr) => {
        $crate::CoveragePoint($about).reach_if(|| $condition)
    };
}

thread_local! {
    static IS_COUNTING: Cell<bool> = const { Cell::new(false) };
    static REACHED: RefCell<BTreeMap<&'static str, u64>> = const { RefCell::new(BTreeMap::new()) };
}

impl CoveragePoint {
    /// Counts an occurrence, if this thread counts coverage points.
    #[inline]
    pub fn reach(self) {
        if IS_COUNTING.get() {
            self.count();
        }
    }

    /// As [`Self::reach`], if the condition holds. Other threads do not evaluate it.
    #[inline]
    pub fn reach_if(self, condition: impl FnOnce() -> bool) {
        if IS_COUNTING.get() && condition() {
            self.count();
        }
    }

    #[cold]
    fn count(self) {
        REACHED.with_borrow_mut(|reached| *reached.entry(self.0).or_default() += 1);
    }
}

/// How often this thread has reached each coverage point since the last call, without those that
/// were never reached. The first call starts counting.
pub fn take_reached() -> BTreeMap<&'static str, u64> {
    IS_COUNTING.set(true);
    REACHED.take()
}

#[cfg(test)]
mod tests {
    use super::{CoveragePoint, take_reached};

    #[test]
    fn coverage_points_are_counted_until_they_are_taken() {
        let point = CoveragePoint("test: something rare");
        point.reach();
        assert!(take_reached().is_empty(), "nothing was counted before");
        point.reach();
        reach!("test: something rare", if point.0.starts_with("test"));
        reach!("test: something rare", if point.0.is_empty());
        assert_eq!(take_reached().get(point.0), Some(&2));
        assert!(take_reached().is_empty());
    }
}
