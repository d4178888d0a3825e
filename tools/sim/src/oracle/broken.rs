//! How a check reports a violation.

use crate::violation::Invariant;

/// A violation without its time.
#[derive(Debug)]
pub(super) struct Broken {
    pub(super) invariant: Invariant,
    pub(super) description: String,
}

/// The result of a check.
pub(super) type Check<T = ()> = Result<T, Broken>;

/// Reports a violation. `description` includes the relevant numbers.
pub(super) fn broken<T>(invariant: Invariant, description: String) -> Check<T> {
    Err(Broken { invariant, description })
}
