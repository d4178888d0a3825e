//! The keys that a dataset is responsible for, if it is a shard of a keyspace.

use crate::refusal::Refusal;
use crate::slot::{has_tag, slot};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

/// The keys that scripts can use. The default is all keys.
#[derive(Clone, Default, Debug)]
pub(crate) struct KeyScope {
    slots: Option<RangeInclusive<u16>>,
    /// The keys of a dry run. They can belong to other shards, so they replace the slots.
    named_keys: Option<BTreeSet<(u16, Bytes)>>,
    /// The first thing that a script has lacked.
    missing: Option<Refusal>,
}

impl KeyScope {
    pub(crate) fn set_slots(&mut self, slots: Option<RangeInclusive<u16>>) {
        self.slots = slots;
    }

    pub(crate) fn slots(&self) -> Option<&RangeInclusive<u16>> {
        self.slots.as_ref()
    }

    pub(crate) fn set_named_keys(&mut self, keys: Option<BTreeSet<(u16, Bytes)>>) {
        self.named_keys = keys;
    }

    pub(crate) fn is_dry_run(&self) -> bool {
        self.named_keys.is_some()
    }

    /// Notes what a script lacks. Later scripts of its transaction do not count, because they miss its changes.
    pub(crate) fn note_missing(&mut self, missing: Refusal) {
        self.missing.get_or_insert(missing);
    }

    pub(crate) fn take_missing(&mut self) -> Option<Refusal> {
        self.missing.take()
    }

    /// Whether keys that begin with this one can be in other shards of the keyspace.
    pub(crate) fn may_scatter(&self, key: &[u8]) -> bool {
        self.slots.is_some() && !has_tag(key)
    }

    /// Whether some keys are elsewhere.
    pub(crate) fn is_limited(&self) -> bool {
        self.slots.is_some() || self.named_keys.is_some()
    }

    pub(crate) fn contains(&self, database: u16, key: &Bytes) -> bool {
        match &self.named_keys {
            Some(named) => named.contains(&(database, key.clone())),
            None => self.slots().is_none_or(|slots| slots.contains(&slot(key))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{KeyScope, slot};

    #[test]
    fn named_keys_replace_the_slots() {
        let allowed = |scope: &KeyScope| ["a", "b"].map(|key| scope.contains(0, &key.into()));
        let mut scope = KeyScope::default();
        assert_eq!(allowed(&scope), [true, true]);
        scope.set_slots(Some(slot(b"a")..=slot(b"a")));
        assert_eq!(allowed(&scope), [true, false]);
        scope.set_named_keys(Some([(0, "b".into())].into()));
        assert_eq!(allowed(&scope), [false, true]);
    }
}
