//! Finds the changes of a key in the log.
//!
//! **Invariant:** a restore to the time of a change does not contain it. So a part of a cross-shard
//! transaction has the time when it was prepared.

use crate::replay::redis_entry;
use quorate_consensus::raft::Entry;
use quorate_kv::{Event, EventKind};
use quorate_node::EntrySequence;
use quorate_node::declaration::DATABASES_MAX;
use quorate_redis_data::{Change, Dataset, Effect};
use quorate_types::{Bytes, Revision};
use std::collections::BTreeMap;

/// A change of one key, or the deletion of many.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyChange {
    pub at_ms: i64,
    /// `changed`, `deleted`, `expired`, `renamed`, `moved` or `flushed`.
    pub kind: &'static str,
    /// Only with Redis data.
    pub database: Option<u16>,
    /// Only with etcd keys: the revision, and the number of keys that it has deleted.
    pub revision: Option<(Revision, usize)>,
    /// Only with etcd keys: how all these deleted keys begin.
    pub prefix: Bytes,
}

/// What one revision has done to `key`. Without a key, only the deletion of several keys counts.
pub(crate) fn of_revision(at_ms: i64, events: &[Event], key: Option<&[u8]>) -> Option<KeyChange> {
    let deleted = events.iter().filter(|event| event.kind == EventKind::Delete).count();
    let kind = match key {
        Some(key) => events.iter().rfind(|event| event.key() == key)?.kind,
        None => (deleted > 1).then_some(EventKind::Delete)?,
    };
    let kind = if kind == EventKind::Delete { "deleted" } else { "changed" };
    let revision = Some((events[0].revision(), deleted));
    Some(KeyChange { at_ms, kind, database: None, revision, prefix: deleted_prefix(events) })
}

fn deleted_prefix(events: &[Event]) -> Bytes {
    let deleted = events.iter().filter(|event| event.kind == EventKind::Delete);
    let common = deleted.map(|event| &event.kv.key[..]).reduce(|common, key| {
        &common[..common.iter().zip(key).take_while(|(left, right)| left == right).count()]
    });
    Bytes::copy_from_slice(common.unwrap_or_default())
}

/// Finds flushes, and the changes of a key, in the entries of a shard with Redis data.
pub(crate) struct RedisLog<'a> {
    key: Option<&'a [u8]>,
    /// Only knows the numbers of the hidden databases.
    layout: Dataset,
    last: Option<EntrySequence>,
    /// The times and effects of prepared transactions, by the keys of their records.
    prepared: BTreeMap<Bytes, (i64, Vec<Effect>)>,
}

impl<'a> RedisLog<'a> {
    pub fn new(key: Option<&'a [u8]>) -> RedisLog<'a> {
        RedisLog { key, layout: Dataset::new(DATABASES_MAX), last: None, prepared: BTreeMap::new() }
    }

    pub fn read(&mut self, entry_ms: i64, entry: &Entry, found: &mut dyn FnMut(KeyChange)) {
        let valid = redis_entry(entry)
            .filter(|entry| self.last.is_none_or(|last| entry.sequence.follows(last)));
        let Some(entry) = valid else { return };
        self.last = Some(entry.sequence);
        // The effects before this position belong to a transaction that was prepared at this time.
        let mut end = 0;
        let mut prepared_ms = entry_ms;
        for (position, effect) in entry.effects.iter().enumerate() {
            if effect.database < DATABASES_MAX {
                let at_ms = if position < end { prepared_ms } else { entry_ms };
                if let Some((kind, database)) = self.kind(effect) {
                    found(KeyChange {
                        at_ms,
                        kind,
                        database: Some(database),
                        revision: None,
                        prefix: Bytes::new(),
                    });
                }
            } else if let Some((record, effects)) =
                effect.change.key().zip(self.layout.prepared_effects(effect))
            {
                self.prepared.insert(record.clone(), (entry_ms, effects));
            } else if let Some((at_ms, effects)) =
                effect.change.key().and_then(|record| self.prepared.remove(record))
                && entry.effects[position + 1..].starts_with(&effects)
            {
                end = position + 1 + effects.len();
                prepared_ms = at_ms;
            }
        }
    }

    fn kind(&self, Effect { database, change }: &Effect) -> Option<(&'static str, u16)> {
        let is_meant = |key: &Bytes| self.key == Some(key);
        let kind = match change {
            Change::Flush => "flushed",
            Change::Copy { to, to_database, .. } => {
                return is_meant(to).then_some(("changed", *to_database));
            }
            Change::Rename { to, .. } if is_meant(to) => "changed",
            _ if !change.key().is_some_and(is_meant) => return None,
            Change::Delete { .. } => "deleted",
            Change::Expire { .. } => "expired",
            Change::Rename { .. } => "renamed",
            Change::Move { .. } => "moved",
            _ => "changed",
        };
        Some((kind, *database))
    }
}
