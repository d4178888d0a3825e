//! The entry of a key: value, expiry and version.

use crate::usage::Usage;
use crate::value::Value;

/// Wall-clock time in milliseconds since 1970. The caller passes it in.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct UnixMs(pub i64);

/// The version of a key for a watcher: equal as long as nothing has changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Version {
    /// The number of its last change, or of the last change that shares its counter.
    pub(crate) number: u64,
    /// Whether the key existed.
    pub(crate) is_there: bool,
}

/// A key's value, its expiry, and its last change.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) value: Value,
    pub(crate) expires_at_ms: Option<i64>,
    /// The number of the last change to it.
    pub(crate) version: u64,
    pub(crate) usage: Usage,
}

impl Entry {
    /// Whether it has expired.
    pub(crate) fn is_expired(&self, now: UnixMs) -> bool {
        self.expires_at_ms.is_some_and(|at_ms| now.0 > at_ms)
    }
}
