//! How a check reports a violation.

use crate::violation::Invariant;

/// A violation without its time.
#[derive(Debug)]
pub(super) struct Broken {
    pub(super) invariant: Invariant,
    pub(super) words: String,
}

/// The result of a check.
pub(super) type Check<T = ()> = Result<T, Broken>;

/// Reports a violation. `words` describe it, with the relevant numbers.
pub(super) fn broken<T>(invariant: Invariant, words: String) -> Check<T> {
    Err(Broken { invariant, words })
}
