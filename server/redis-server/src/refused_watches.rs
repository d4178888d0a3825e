//! Remembers that a `WATCH` was refused, so that the next `EXEC` fails.
//!
//! A client that sends `WATCH`, `MULTI` and `EXEC` together sees the refusal too late. Otherwise,
//! its transaction would run without its condition.

use bytes::Bytes;
use std::hash::{DefaultHasher, Hash, Hasher};

/// The refused `WATCH` commands since the last `EXEC`, `DISCARD`, `UNWATCH` or `RESET`.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum RefusedWatches {
    #[default]
    None,
    /// The hash of its database and keys. A client may repeat it with success.
    One(u64),
    Several,
}

impl RefusedWatches {
    pub(crate) fn on_refused(&mut self, database: u16, keys: &[Bytes]) {
        let this = RefusedWatches::one(database, keys);
        let is_only_one = *self == RefusedWatches::None || *self == this;
        *self = if is_only_one { this } else { RefusedWatches::Several };
    }

    pub(crate) fn on_accepted(&mut self, database: u16, keys: &[Bytes]) {
        if !self.is_empty() && *self == RefusedWatches::one(database, keys) {
            *self = RefusedWatches::None;
        }
    }

    pub(crate) fn is_empty(self) -> bool {
        self == RefusedWatches::None
    }

    fn one(database: u16, keys: &[Bytes]) -> RefusedWatches {
        let mut hasher = DefaultHasher::new();
        (database, keys).hash(&mut hasher);
        RefusedWatches::One(hasher.finish())
    }
}

#[cfg(test)]
mod tests {
    use super::{Bytes, RefusedWatches};

    #[test]
    fn only_the_same_watch_makes_up_for_a_refused_one() {
        let [a, b] = ["a", "b"].map(|key| [Bytes::from(key)]);
        let mut refused = RefusedWatches::default();
        refused.on_refused(0, &a);
        refused.on_refused(0, &a);
        refused.on_accepted(0, &b);
        refused.on_accepted(1, &a);
        assert!(!refused.is_empty());
        refused.on_accepted(0, &a);
        assert!(refused.is_empty());

        refused.on_refused(0, &a);
        refused.on_refused(0, &b);
        refused.on_accepted(0, &b);
        assert!(!refused.is_empty());
    }
}
