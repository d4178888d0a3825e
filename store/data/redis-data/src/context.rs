//! The state for the implementation of commands: [`View`] to read, [`Edit`] to change.
//!
//! A change is applied immediately, and recorded for the log if it changed anything. So later
//! commands see it, and the leader's state always corresponds to the recorded effects.

use crate::databases::database::Database;
use crate::databases::effect::{Applied, Change, Effect};
use crate::databases::entry::{Entry, UnixMs};
use crate::dataset::Dataset;
use crate::failure::Failure;
use crate::limits::request_budget::{RequestBudget, STEP_LEN_BYTES};
use crate::value::{Content, Hash, List, Set, SortedSet, Stream, StringValue, Value};
use bytes::Bytes;
use quorate_types::Rng;

/// The state at a given time, and a command's arguments.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub(crate) dataset: &'a Dataset,
    pub(crate) database: u16,
    pub(crate) now: UnixMs,
    pub(crate) seed: u64,
    pub(crate) arguments: &'a [Bytes],
    /// Whether looking up a key counts as a use. Changes record their own.
    pub(crate) counts: bool,
}

impl<'a> View<'a> {
    pub(crate) fn argument(&self, index: usize) -> &'a Bytes {
        &self.arguments[index]
    }

    pub(crate) fn count(&self) -> usize {
        self.arguments.len()
    }

    pub(crate) fn budget(&self) -> &'a RequestBudget {
        self.dataset.budget()
    }

    /// The random numbers for this command.
    pub(crate) fn rng(&self) -> Rng {
        Rng::new(self.seed)
    }

    /// The wall-clock time.
    pub(crate) fn calendar(&self) -> UnixMs {
        UnixMs(self.now.0.saturating_add(self.dataset.ahead_ms()))
    }

    pub(crate) fn keys(&self) -> &'a Database {
        self.dataset.database(self.database)
    }

    pub(crate) fn entry(&self, key: &[u8]) -> Option<Entry<'a>> {
        let entry = self.peek(key);
        if self.counts
            && let Some(entry) = entry
        {
            self.dataset.state().uses().note_read(&entry.record.usage);
        }
        entry
    }

    /// The entry of a key. This does not count as a use of the key.
    pub(crate) fn peek(&self, key: &[u8]) -> Option<Entry<'a>> {
        self.dataset.scope().note_use(self.database, key);
        let entry = self.dataset.live(self.database, key, self.now);

        if let Some(Content::Packed(_, content)) =
            entry.map(|entry| entry.record.body.open().content)
        {
            // Searching a packed value, or changing it, reads all of it.
            self.budget().note_steps((content.len() / STEP_LEN_BYTES) as u64);
        }
        if self.counts {
            self.dataset.state().uses().count_lookup(entry.is_some());
        }
        entry
    }

    pub(crate) fn exists(&self, key: &[u8]) -> bool {
        self.peek(key).is_some()
    }

    /// The string under `key`.
    pub(crate) fn text(&self, key: &[u8]) -> Result<Option<StringValue<'a>>, Failure> {
        self.of_kind(key, |value| if let Value::String(text) = value { Some(text) } else { None })
    }

    /// The hash under `key`.
    pub(crate) fn hash(&self, key: &[u8]) -> Result<Option<Hash<'a>>, Failure> {
        self.of_kind(key, |value| if let Value::Hash(hash) = value { Some(hash) } else { None })
    }

    /// The set under `key`.
    pub(crate) fn set(&self, key: &[u8]) -> Result<Option<Set<'a>>, Failure> {
        self.of_kind(key, |value| if let Value::Set(set) = value { Some(set) } else { None })
    }

    /// The list under `key`.
    pub(crate) fn list(&self, key: &[u8]) -> Result<Option<List<'a>>, Failure> {
        self.of_kind(key, |value| if let Value::List(list) = value { Some(list) } else { None })
    }

    /// The sorted set under `key`.
    pub(crate) fn sorted_set(&self, key: &[u8]) -> Result<Option<SortedSet<'a>>, Failure> {
        self.of_kind(key, |value| if let Value::SortedSet(set) = value { Some(set) } else { None })
    }

    /// The stream under `key`.
    pub(crate) fn stream(&self, key: &[u8]) -> Result<Option<&'a Stream>, Failure> {
        self.of_kind(
            key,
            |value| if let Value::Stream(stream) = value { Some(stream) } else { None },
        )
    }

    /// The value of `key`, which must have the type that `of` accepts.
    fn of_kind<T>(&self, key: &[u8], of: fn(Value<'a>) -> Option<T>) -> Result<Option<T>, Failure> {
        let value = self.entry(key).map(|entry| entry.value);
        value.map(|value| of(value).ok_or(Failure::WRONG_TYPE)).transpose()
    }
}

/// A mutable state, and a command's arguments.
pub(crate) struct Edit<'a> {
    pub(crate) dataset: &'a mut Dataset,
    pub(crate) database: u16,
    pub(crate) now: UnixMs,
    pub(crate) seed: u64,
    pub(crate) arguments: &'a [Bytes],
    pub(crate) effects: &'a mut Vec<Effect>,
}

impl<'a> Edit<'a> {
    pub(crate) fn argument(&self, index: usize) -> &'a Bytes {
        &self.arguments[index]
    }

    pub(crate) fn count(&self) -> usize {
        self.arguments.len()
    }

    pub(crate) fn budget(&self) -> &RequestBudget {
        self.dataset.budget()
    }

    /// Does `work`, and undoes its changes if it fails.
    pub(crate) fn atomically<T, E>(
        &mut self,
        work: impl FnOnce(&mut Edit<'_>) -> Result<T, E>,
    ) -> Result<T, E> {
        let Edit { database, now, seed, arguments, .. } = *self;
        let count = self.effects.len();
        let effects = &mut *self.effects;
        let result = self.dataset.atomically(|dataset| {
            work(&mut Edit { dataset, database, now, seed, arguments, effects })
        });

        if result.is_err() {
            // The changes were undone, so their effects must not enter the log.
            self.effects.truncate(count);
        }
        result
    }

    pub(crate) fn view(&self) -> View<'_> {
        View {
            dataset: self.dataset,
            database: self.database,
            now: self.now,
            seed: self.seed,
            arguments: self.arguments,
            counts: false,
        }
    }

    /// Applies a change to the command's database.
    pub(crate) fn make(&mut self, change: Change) -> Applied {
        self.make_in(self.database, change)
    }

    pub(crate) fn make_in(&mut self, database: u16, change: Change) -> Applied {
        let effect = Effect { database, change };
        let applied = self.dataset.apply(&effect);
        if applied.changed {
            self.dataset.note_logged(&effect);
            self.effects.push(effect);
        }
        applied
    }

    /// Removes `key` or its fields if they have expired, so that a change does not use its old
    /// value.
    pub(crate) fn expire(&mut self, database: u16, key: &Bytes) {
        if let Some(change) = self.dataset.database(database).overdue(key, self.now) {
            self.make_in(database, change);
        }
    }
}
