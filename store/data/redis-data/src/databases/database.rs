//! A numbered database: keys with their values, expiry and versions.
//!
//! Deleted keys leave nothing behind, but a client that watches a missing key must notice if it was
//! created and deleted. So missing keys share a table of counters, selected by the hash of their
//! name. A watcher may see the change of another key, and then tries again, but it never misses
//! one.
//!
//! **Invariant:** every change is recorded in the undo log.

use crate::databases::effect::{Applied, Change};
use crate::databases::entry::{Entry, Position, Record, UnixMs, Version};
use crate::databases::keys::{Absent, Keys};
use crate::databases::undo_log::{Before, Step, UndoLog, ValueUndoLog};
use crate::databases::usage::Usage;
use crate::value::{Body, Editor, Value};
use bytes::Bytes;
use std::mem::replace;
use xxhash_rust::xxh3::xxh3_64;

/// The number of databases that clients cannot select.
pub(crate) const HIDDEN_DATABASES: usize = 3;
/// The default number of databases, as in Redis.
pub const DATABASES_DEFAULT: u16 = 16;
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
        self.keys.len()
    }

    /// The position of `key`.
    pub(crate) fn find(&self, key: &[u8]) -> Option<Position> {
        self.keys.find(key).ok()
    }

    #[inline]
    pub(crate) fn get(&self, key: &[u8]) -> Option<Entry<'_>> {
        self.find(key).map(|position| self.keys.at(position).entry())
    }

    /// The key at `index`, in arbitrary order.
    pub(crate) fn at(&self, index: usize) -> Option<Entry<'_>> {
        self.keys.nth(index).map(Record::entry)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Entry<'_>> {
        self.keys.iter().map(|(_, record)| record.entry())
    }

    /// As [`Keys::walk`].
    pub(crate) fn walk<'a>(
        &'a self,
        cursor: u64,
        count: usize,
        mut each: impl FnMut(Entry<'a>),
    ) -> u64 {
        self.keys.walk(cursor, count, |record| each(record.entry()))
    }

    /// The keys with an expiry, the earliest first.
    pub(crate) fn by_expiry(&self) -> impl Iterator<Item = (i64, Entry<'_>)> {
        self.keys
            .deadlines()
            .iter()
            .map(|(at_ms, position)| (at_ms, self.keys.at(position).entry()))
    }

    /// The hashes that have a field with an expiry, the earliest first.
    pub(crate) fn by_field_expiry(&self) -> impl Iterator<Item = (i64, Entry<'_>)> {
        self.keys
            .field_deadlines()
            .iter()
            .map(|(at_ms, position)| (at_ms, self.keys.at(position).entry()))
    }

    /// The change that removes the key if it has expired, or else its expired fields. This is cheap
    /// if nothing in the database is due.
    pub(crate) fn overdue(&self, key: &Bytes, now: UnixMs) -> Option<Change> {
        self.next_deadline_ms().filter(|at_ms| now.0 > *at_ms)?;
        match self.get(key)? {
            entry if entry.is_due(now) => Some(Change::Expire { key: key.clone() }),
            Entry { value: Value::Hash(hash), .. } if now.0 > hash.first_expiry_ms()? => {
                Some(Change::ExpireFields {
                    key: key.clone(),
                    now_ms: now.0,
                    count_max: u32::MAX as usize,
                })
            }
            _ => None,
        }
    }

    /// When the next key or field expires.
    pub(crate) fn next_deadline_ms(&self) -> Option<i64> {
        self.keys.next_deadline_ms()
    }

    /// The version of `key` for a watcher.
    pub(crate) fn version(&self, key: &[u8], now: UnixMs) -> Version {
        let absent = self.absent.get(counter(key)).copied().unwrap_or(0);
        let Some(entry) = self.get(key) else { return Version { number: absent, is_there: false } };
        let number = entry.record.version;
        match entry.at_time(now).map(|entry| entry.value) {
            None => Version { number: absent.max(number), is_there: false },
            // A field that expires is a change, even before it is removed. No version reaches the
            // highest bits.
            Some(Value::Hash(hash)) => {
                Version { number: number ^ (hash.expired() as u64).reverse_bits(), is_there: true }
            }
            Some(_) => Version { number, is_there: true },
        }
    }

    /// Changes a part of the value of `key` with `work`. If the key does not exist, it gets the
    /// value `fresh` first; without one, nothing happens. An empty collection is deleted.
    pub(crate) fn change(
        &mut self,
        key: &[u8],
        fresh: impl FnOnce() -> Option<Body>,
        undo_log: &mut UndoLog,
        work: impl FnOnce(&mut Editor<'_>) -> Applied,
    ) -> Applied {
        let version = undo_log.version();
        let position = match self.keys.find(key) {
            Ok(position) => position,
            Err(absent) => {
                let Some(mut body) = fresh() else { return Applied::NOTHING };
                let applied =
                    undo_log.silently(|recorder| work(&mut Editor::new(&mut body, recorder)));
                if !body.value().is_empty() {
                    self.add(absent, body, undo_log);
                }
                return applied;
            }
        };
        let (applied, is_empty) = self.keys.change(position, |record| {
            let mut recorder =
                ValueUndoLog { undo_log, database: self.number, position, version: record.version };
            let applied = work(&mut Editor::new(&mut record.body, &mut recorder));
            if applied.changed {
                record.version = version;
                recorder.undo_log.uses.note(&record.usage);
            }
            (applied, record.body.value().is_empty())
        });
        if is_empty {
            self.delete(position, undo_log);
        }
        applied
    }

    fn add(&mut self, absent: Absent, body: Body, undo_log: &mut UndoLog) {
        let usage = Usage::default();
        undo_log.uses.note(&usage);
        let position = self.keys.push(absent, body, undo_log.version(), usage);
        undo_log.step(self.number, position, 0, || Before::Absent);
    }

    /// Sets the value and the expiry of a key.
    pub(crate) fn put(&mut self, body: Body, undo_log: &mut UndoLog) -> Applied {
        match self.keys.find(body.name()) {
            Err(absent) => self.add(absent, body, undo_log),
            Ok(position) => {
                let (version, old) = self.keys.change(position, |record| {
                    undo_log.uses.note(&record.usage);
                    (replace(&mut record.version, undo_log.version()), record.body.replace(body))
                });
                undo_log.step(self.number, position, version, || Before::Value(old));
            }
        }
        Applied::CHANGED
    }

    /// The expiry of the key at `position`.
    pub(crate) fn expiry_ms(&self, position: Position) -> Option<i64> {
        self.keys.at(position).body.open().expires_at_ms
    }

    /// Sets or removes the expiry of the key at `position`.
    pub(crate) fn set_expiry(
        &mut self,
        position: Position,
        at_ms: Option<i64>,
        undo_log: &mut UndoLog,
    ) {
        let (version, old_ms) = self.keys.change(position, |record| {
            (replace(&mut record.version, undo_log.version()), record.body.set_expiry(at_ms))
        });
        undo_log.step(self.number, position, version, || Before::Expiry(old_ms));
    }

    /// Deletes the key at `position`.
    pub(crate) fn delete(&mut self, position: Position, undo_log: &mut UndoLog) {
        let record = self.keys.take(position);
        let version = self.count_absent(record.body.name(), undo_log.version());
        undo_log.step(self.number, position, version, || Before::Present(record));
    }

    /// Deletes the expired key at `position`. Watchers that saw it as expired see no change.
    pub(crate) fn expire(&mut self, position: Position, undo_log: &mut UndoLog) {
        let record = self.keys.take(position);
        let version = self.count_absent(record.body.name(), record.version);
        undo_log.step(self.number, position, version, || Before::Present(record));
    }

    /// Removes a key, to use its value and expiry elsewhere.
    pub(crate) fn lift(&mut self, key: &[u8], undo_log: &mut UndoLog) -> Option<Body> {
        let position = self.find(key)?;
        let record = self.keys.take(position);
        let version = self.count_absent(key, undo_log.version());
        undo_log
            .step(self.number, position, version, || Before::Lifted(key.into(), record.version));
        Some(record.body)
    }

    /// Watchers of missing keys see this version or a newer one. Returns the one that they saw
    /// before.
    fn count_absent(&mut self, key: &[u8], version: u64) -> u64 {
        if self.absent.is_empty() {
            self.absent = vec![0; ABSENT_COUNTERS];
        }
        let counter = &mut self.absent[counter(key)];
        replace(counter, version.max(*counter))
    }

    /// Removes all keys, except [service keys](crate::databases::keys::is_service_key). Returns
    /// their number.
    pub(crate) fn flush(&mut self, undo_log: &mut UndoLog) -> usize {
        let count = self.len() - self.keys.service().len;
        if count == 0 {
            return 0;
        }
        let kept: Vec<Body> = self.keys.service_keys().map(|record| record.body.clone()).collect();
        let gone =
            replace(&mut self.keys, Keys::new(undo_log.incarnations.begin(), undo_log.hash_seed));
        let absent = replace(&mut self.absent, vec![undo_log.version(); ABSENT_COUNTERS]);
        undo_log
            .step(self.number, Position::default(), 0, || Before::Keys(Box::new((gone, absent))));
        for body in kept {
            self.put_copy(body, undo_log);
        }
        count
    }

    /// Like [`Database::put`], for a clone of a stored value. It gets rows of its own.
    pub(crate) fn put_copy(&mut self, mut body: Body, undo_log: &mut UndoLog) -> Applied {
        if let Some(parts) = body.parts_mut() {
            parts.renew(undo_log.incarnations.begin());
        }
        self.put(body, undo_log)
    }

    /// Undoes the last step. Returns the value that this step had added. If it came from another
    /// key, the next call restores it there.
    pub(crate) fn restore(&mut self, step: Step, lifted: Option<Body>) -> Option<Body> {
        let Step { position, version, before, .. } = step;
        match before {
            Before::Absent => return Some(self.keys.take(position).body),
            Before::Value(old) => {
                return Some(self.revert(position, version, |body| replace(body, old)));
            }
            Before::Part(before) => self.revert(position, version, |body| body.restore(before)),
            Before::Expiry(at_ms) => {
                self.revert(position, version, |body| body.set_expiry(at_ms));
            }
            Before::Present(record) => {
                self.absent[counter(record.body.name())] = version;
                self.keys.put_back(position, record.body, record.version, record.usage);
            }
            Before::Lifted(name, own_version) => {
                let body = lifted.expect("a value that was lifted was put somewhere at once");
                self.absent[counter(&name)] = version;
                self.keys.put_back(position, body.renamed(&name), own_version, Usage::default());
            }
            Before::Keys(all) => (self.keys, self.absent) = *all,
        }
        None
    }

    /// Gives the key at `position` an earlier version, and changes it with `work`.
    fn revert<T>(
        &mut self,
        position: Position,
        version: u64,
        work: impl FnOnce(&mut Body) -> T,
    ) -> T {
        self.keys.change(position, |record| {
            record.version = version;
            work(&mut record.body)
        })
    }

    pub(crate) fn keys(&self) -> &Keys {
        &self.keys
    }

    /// The keys, to write their rows.
    pub(crate) fn keys_mut(&mut self) -> &mut Keys {
        &mut self.keys
    }
}

fn counter(key: &[u8]) -> usize {
    (xxh3_64(key) % ABSENT_COUNTERS as u64) as usize
}
