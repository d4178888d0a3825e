//! A numbered database: keys with their values, expiry and versions.
//!
//! Deleted keys leave nothing behind, but a client that watches a missing key must notice if it was created and
//! deleted. So missing keys share a table of counters, selected by the hash of their name. A watcher may see the change
//! of another key, and then tries again, but it never misses one.
//!
//! **Invariant:** every change is recorded in the undo log.

use crate::effect::Applied;
use crate::entry::{Entry, UnixMs, Version};
use crate::keys::Keys;
use crate::name_table::Absent;
use crate::undo_log::{Before, Step, UndoLog, ValueUndoLog};
use crate::usage::Usage;
use crate::value::Value;
use bytes::Bytes;
use std::mem::replace;
use xxhash_rust::xxh3::xxh3_64;

/// The number of counters for missing keys.
const ABSENT_COUNTERS: usize = 1024;

/// One database.
#[derive(Clone, Debug)]
pub(crate) struct Database {
    number: u16,
    keys: Keys,
    absent: Vec<u64>,
}

impl Database {
    pub(crate) fn new(number: u16, keys: Keys) -> Database {
        Database { number, keys, absent: Vec::new() }
    }

    /// The number of keys, including expired ones.
    pub(crate) fn len(&self) -> usize {
        self.keys.all().len()
    }

    /// The position of `key`.
    pub(crate) fn find(&self, key: &[u8]) -> Option<usize> {
        self.keys.all().find(key).ok()
    }

    /// Whether the key exists, and its row must be written.
    pub(crate) fn is_unwritten(&self, key: &[u8]) -> bool {
        self.find(key).is_some_and(|position| self.keys.all().is_changed(position))
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&Entry> {
        self.keys.all().get(key)
    }

    /// The key at `index`, in arbitrary order.
    pub(crate) fn at(&self, index: usize) -> Option<(&Bytes, &Entry)> {
        self.keys.all().at(index)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Bytes, &Entry)> {
        self.keys.all().iter()
    }

    /// As [`crate::name_table::NameTable::walk`].
    pub(crate) fn walk<'a>(
        &'a self,
        cursor: u64,
        count: usize,
        each: impl FnMut(&'a Bytes, &'a Entry),
    ) -> u64 {
        self.keys.all().walk(cursor, count, each)
    }

    /// Expired keys, the oldest first.
    pub(crate) fn due(&self, now: UnixMs) -> impl Iterator<Item = &Bytes> {
        self.keys.due(now)
    }

    /// Whether the key exists but has expired. This is cheap if no key has an expiry.
    pub(crate) fn is_overdue(&self, key: &[u8], now: UnixMs) -> bool {
        self.next_deadline_ms().is_some_and(|at_ms| now.0 > at_ms)
            && self.get(key).is_some_and(|entry| entry.is_expired(now))
    }

    /// When the next key expires.
    pub(crate) fn next_deadline_ms(&self) -> Option<i64> {
        self.keys.next_deadline_ms()
    }

    /// The version of `key` for a watcher.
    pub(crate) fn version(&self, key: &[u8], now: UnixMs) -> Version {
        let absent = self.absent.get(counter(key)).copied().unwrap_or(0);
        match self.get(key) {
            Some(entry) if entry.is_expired(now) => {
                Version { number: absent.max(entry.version), is_there: false }
            }
            Some(entry) => Version { number: entry.version, is_there: true },
            None => Version { number: absent, is_there: false },
        }
    }

    /// Changes a part of the value of `key` with `work`. If the key does not exist, it gets the value `fresh` first;
    /// without one, nothing happens. An empty collection is deleted.
    pub(crate) fn change(
        &mut self,
        key: &Bytes,
        fresh: impl FnOnce() -> Option<Value>,
        undo_log: &mut UndoLog,
        work: impl FnOnce(&mut Value, &mut ValueUndoLog<'_>) -> Applied,
    ) -> Applied {
        let version = undo_log.version();
        let position = match self.keys.all().find(key) {
            Ok(position) => position,
            Err(absent) => {
                let Some(mut value) = fresh() else { return Applied::NOTHING };
                let applied = undo_log.silently(|undo_log| work(&mut value, undo_log));
                if !value.is_empty() {
                    self.add(absent, key, value, undo_log);
                }
                return applied;
            }
        };
        let (applied, is_empty) = self.keys.change(position, |entry| {
            let mut parts =
                ValueUndoLog { undo_log, database: self.number, position, version: entry.version };
            let applied = work(&mut entry.value, &mut parts);
            if applied.changed {
                entry.version = version;
                parts.undo_log.uses.note(&entry.usage);
            }
            (applied, entry.value.is_empty())
        });
        if is_empty {
            self.delete(position, undo_log);
        }
        applied
    }

    fn add(&mut self, absent: Absent, key: &Bytes, value: Value, undo_log: &mut UndoLog) -> usize {
        let usage = Usage::default();
        undo_log.uses.note(&usage);
        let entry = Entry { value, expires_at_ms: None, version: undo_log.version(), usage };
        let position = self.keys.push(absent, key, entry);
        undo_log.step(self.number, position, 0, || Before::Absent);
        position
    }

    /// Sets the value of `key` and keeps its expiry. Returns its position.
    pub(crate) fn put(&mut self, key: &Bytes, value: Value, undo_log: &mut UndoLog) -> usize {
        let position = match self.keys.all().find(key) {
            Ok(position) => position,
            Err(absent) => return self.add(absent, key, value, undo_log),
        };
        let (version, old) = self.keys.change(position, |entry| {
            undo_log.uses.note(&entry.usage);
            (replace(&mut entry.version, undo_log.version()), replace(&mut entry.value, value))
        });
        undo_log.step(self.number, position, version, || Before::Value(old));
        position
    }

    /// The expiry of the key at `position`.
    pub(crate) fn expiry_ms(&self, position: usize) -> Option<i64> {
        self.at(position).and_then(|(_, entry)| entry.expires_at_ms)
    }

    /// Sets or removes the expiry of the key at `position`.
    pub(crate) fn set_expiry(&mut self, position: usize, at_ms: Option<i64>, undo_log: &mut UndoLog) {
        let old_ms = self.keys.set_expiry(position, at_ms);
        let version = self.keys.set_version(position, undo_log.version());
        undo_log.step(self.number, position, version, || Before::Expiry(old_ms));
    }

    /// Deletes the key at `position`.
    pub(crate) fn delete(&mut self, position: usize, undo_log: &mut UndoLog) {
        let (name, entry) = self.keys.take(position);
        let version = self.count_absent(&name, undo_log.version());
        undo_log.step(self.number, position, version, || Before::Present(Box::new((name, entry))));
    }

    /// Deletes the expired key at `position`. Watchers that saw it as expired see no change.
    pub(crate) fn expire(&mut self, position: usize, undo_log: &mut UndoLog) {
        let (name, entry) = self.keys.take(position);
        let version = self.count_absent(&name, entry.version);
        undo_log.step(self.number, position, version, || Before::Present(Box::new((name, entry))));
    }

    /// Removes a key, to use its value elsewhere.
    pub(crate) fn lift(&mut self, key: &[u8], undo_log: &mut UndoLog) -> Option<Entry> {
        let position = self.find(key)?;
        let (name, entry) = self.keys.take(position);
        let version = self.count_absent(&name, undo_log.version());
        undo_log.step(self.number, position, version, || {
            Before::Lifted(name, entry.expires_at_ms, entry.version)
        });
        Some(entry)
    }

    /// Watchers of missing keys see this version or a newer one. Returns the one that they saw before.
    fn count_absent(&mut self, key: &[u8], version: u64) -> u64 {
        if self.absent.is_empty() {
            self.absent = vec![0; ABSENT_COUNTERS];
        }
        let counter = &mut self.absent[counter(key)];
        replace(counter, version.max(*counter))
    }

    /// Removes all keys. Returns their number.
    pub(crate) fn flush(&mut self, undo_log: &mut UndoLog) -> usize {
        let count = self.len();
        if count > 0 {
            let gone = replace(&mut self.keys, Keys::new(undo_log.incarnations.begin()));
            let absent = replace(&mut self.absent, vec![undo_log.version(); ABSENT_COUNTERS]);
            undo_log.step(self.number, 0, 0, || Before::Keys(Box::new((gone, absent))));
        }
        count
    }

    /// Undoes the last step. Returns the value that this step had added. If it came from another key, the next call
    /// restores it there.
    pub(crate) fn restore(&mut self, step: Step, lifted: Option<Value>) -> Option<Value> {
        let Step { position, version, before, .. } = step;
        match &before {
            Before::Value(_) | Before::Part(_) | Before::Expiry(_) => {
                self.keys.set_version(position, version);
            }
            Before::Present(removed) => self.absent[counter(&removed.0)] = version,
            Before::Lifted(name, ..) => self.absent[counter(name)] = version,
            Before::Absent | Before::Keys(_) => {}
        }
        match before {
            Before::Absent => return Some(self.keys.take(position).1.value),
            Before::Value(value) => {
                return Some(self.keys.change(position, |entry| replace(&mut entry.value, value)));
            }
            Before::Part(before) => self.keys.change(position, |entry| entry.value.restore(before)),
            Before::Expiry(at_ms) => drop(self.keys.set_expiry(position, at_ms)),
            Before::Present(present) => self.keys.put_back(position, present.0, present.1),
            Before::Lifted(name, expires_at_ms, version) => {
                let value = lifted.expect("a value that was lifted was put somewhere at once");
                self.keys.put_back(
                    position,
                    name,
                    Entry { value, expires_at_ms, version, usage: Usage::default() },
                );
            }
            Before::Keys(all) => (self.keys, self.absent) = *all,
        }
        None
    }

    pub(crate) fn keys(&self) -> &Keys {
        &self.keys
    }

    /// The keys, to write their rows.
    pub(crate) fn keys_mut(&mut self) -> &mut Keys {
        &mut self.keys
    }

    /// Panics if an invariant is violated.
    pub(crate) fn check_invariants(&self) {
        self.keys.check_invariants();
    }
}

fn counter(key: &[u8]) -> usize {
    (xxh3_64(key) % ABSENT_COUNTERS as u64) as usize
}
