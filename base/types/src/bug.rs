//! Known bugs that can be injected, to prove that the simulator finds them.
//!
//! A simulator that finds no bugs may be unable to find any. So known bugs are in the code next to
//! the correct version: `bug!(VOTE_TWICE, return true)`. [`inject`] enables one of them for a
//! thread. The compiler removes all bugs, except in a build with the feature `injected-bugs`, and
//! those of a crate in its own unit tests.
//!
//! Each crate declares its own bugs, so a new one does not rebuild the crates below it.

use std::any::Any;
use std::cell::Cell;
use std::fmt;
use std::panic::{UnwindSafe, catch_unwind};

/// A known bug.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Bug {
    name: &'static str,
    about: &'static str,
}

/// Declares the bugs of a crate, in its module `bugs`: a constant for each, and the list `ALL`.
#[macro_export]
macro_rules! bugs {
    ($($constant:ident, $name:literal, $about:literal;)*) => {
        $(
            #[doc = $about]
            pub const $constant: $crate::Bug = $crate::Bug::new($name, $about);
        )*

        /// All bugs of this crate.
        pub const ALL: &[$crate::Bug] = &[$($constant),*];
    };
}

impl fmt::Debug for Bug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

impl Bug {
    #[doc(hidden)]
    #[must_use]
    pub const fn new(name: &'static str, about: &'static str) -> Bug {
        Bug { name, about }
    }

    /// Its name on the command line and in scenario files.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.name
    }

    /// What the code does wrong.
    #[must_use]
    pub const fn about(self) -> &'static str {
        self.about
    }

    /// Runs `run` with this bug, and returns its panic if it finds the bug.
    ///
    /// # Errors
    /// The panic.
    pub fn inject_into<T>(
        self,
        run: impl FnOnce() -> T + UnwindSafe,
    ) -> Result<T, Box<dyn Any + Send>> {
        inject(Some(self));
        let outcome = catch_unwind(run);
        inject(None);
        outcome
    }
}

/// Does `$wrong` if a bug is injected. **Invariant:** it is a statement and has no value, so that
/// the correct condition stands alone.
#[macro_export]
#[expect(clippy::crate_in_macro_def, reason = "the calling crate declares the bug")]
macro_rules! bug {
    ($bug:ident, $wrong:expr) => {
        if (cfg!(test) || $crate::bug::ARE_BUILT_IN) && $crate::bug::is_injected(crate::bugs::$bug)
        {
            $wrong;
        }
    };
}

/// Whether this build contains the bugs of all crates.
pub const ARE_BUILT_IN: bool = cfg!(feature = "injected-bugs");

thread_local! {
    static INJECTED: Cell<Option<Bug>> = const { Cell::new(None) };
}

/// Enables a bug on this thread, or none.
pub fn inject(bug: Option<Bug>) {
    INJECTED.set(bug);
}

#[doc(hidden)]
#[must_use]
pub fn is_injected(bug: Bug) -> bool {
    INJECTED.get() == Some(bug)
}

/// The `bugs` that `simulate` does not find with the first seeds. `simulate` panics if it finds
/// one.
#[must_use]
pub fn missed(bugs: &[Bug], seeds: u64, simulate: fn(u64)) -> Vec<Bug> {
    let is_missed = |bug: &Bug| (0..seeds).all(|seed| bug.inject_into(|| simulate(seed)).is_ok());
    bugs.iter().copied().filter(is_missed).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::missed;

    crate::bugs! {
        VOTE_TWICE, "vote-twice", "The test injects it.";
        QUORUM_OF_HALF, "quorum-of-half", "No code has it.";
    }

    #[test]
    fn only_the_injected_bug_does_harm() {
        let simulate = |seed| {
            let mut is_right = true;
            bug!(VOTE_TWICE, is_right = seed < 3);
            assert!(is_right);
        };
        (0..5).for_each(simulate);
        assert_eq!(missed(ALL, 5, simulate), [QUORUM_OF_HALF]);
        assert_eq!(missed(&[VOTE_TWICE], 3, simulate), [VOTE_TWICE]);
    }
}
