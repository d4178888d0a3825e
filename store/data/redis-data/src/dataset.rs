//! The state: numbered databases.

use crate::database::Database;
use crate::effect::{Change, Effect};
use crate::entry::{Entry, UnixMs, Version};
use crate::eviction_policy::Eviction;
use crate::incarnation::Incarnations;
use crate::interpreter::{Interpreter, ScriptClock};
use crate::keys::Keys;
use crate::locks::Promises;
use crate::pages::Pages;
use crate::published::Published;
use crate::room::Room;
use crate::taken_expiries::TakenExpiries;
use crate::undo_log::UndoLog;
use crate::value::Value;
use bytes::Bytes;
use quorate_pubsub::{Audience, Message};
use quorate_redis_script::Supervisor;
use quorate_types::{RowHash, StateHash};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The default number of databases, as in Redis.
pub const DATABASES_DEFAULT: u16 = 16;

/// The size of a database.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct DatabaseSize {
    /// All keys, including expired ones that were not removed yet.
    pub keys: usize,
    /// Keys with an expiry.
    pub expiring: usize,
}

/// How many keys commands that only read have found, and how many were missing.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Lookups {
    pub hits: u64,
    pub misses: u64,
}

/// The value of a key, to write it elsewhere.
#[derive(Clone, Copy, Debug)]
pub struct Held<'a> {
    pub key: &'a Bytes,
    pub value: &'a Value,
    /// Its expiry, in milliseconds since 1970.
    pub expires_at_ms: Option<i64>,
}

/// All data of a replicated keyspace.
///
/// Replicas that applied the same effects are equal, whichever of them evaluated the commands. There is no clock
/// inside. Readers pass in the time, and do not see keys that have expired by then. But only an effect removes a key.
#[derive(Clone, Debug)]
pub struct Dataset {
    pub(crate) databases: Vec<Database>,
    pub(crate) undo_log: UndoLog,
    /// What the database of the libraries says about transactions across parts.
    pub(crate) promises: Promises,
    /// Where its rows are stored.
    pub(crate) pages: Pages,
    /// See [`Dataset::set_wall_clock_ahead`].
    pub(crate) ahead_ms: i64,
    /// Not part of the state, either.
    pub(crate) taken_expiries: TakenExpiries,
    pub(crate) interpreter: Interpreter,
    pub(crate) script_clock: ScriptClock,
    pub(crate) published: Published,
    pub(crate) eviction: Option<Eviction>,
    /// See [`Dataset::set_slots`].
    pub(crate) slots: Option<RangeInclusive<u16>>,
    /// During a [dry run](Dataset::dry_run), scripts can only use these.
    pub(crate) named_keys: Option<BTreeSet<(u16, Bytes)>>,
    pub(crate) room: Room,
    /// On this replica, since it was started.
    pub(crate) lookups: Cell<Lookups>,
}

impl Dataset {
    /// An empty dataset.
    ///
    /// # Panics
    /// If the number of databases is 0.
    #[must_use]
    pub fn new(databases: u16) -> Dataset {
        Dataset::of(Vec::new(), databases, Incarnations::default())
    }

    /// Takes the place of a dataset that a script owns while it runs. It has no database.
    pub(crate) fn nowhere() -> Dataset {
        Dataset {
            databases: Vec::new(),
            undo_log: UndoLog::default(),
            promises: Promises::default(),
            pages: Pages::default(),
            ahead_ms: 0,
            taken_expiries: TakenExpiries::default(),
            interpreter: Interpreter::default(),
            script_clock: ScriptClock::default(),
            published: Published::default(),
            eviction: None,
            slots: None,
            named_keys: None,
            room: Room::default(),
            lookups: Cell::default(),
        }
    }

    /// Creates a state whose first databases have these keys.
    pub(crate) fn of(keys: Vec<Keys>, databases: u16, mut incarnations: Incarnations) -> Dataset {
        assert!(databases > 0, "a dataset has a database");
        // The last one has the libraries of functions.
        let missing = (usize::from(databases) + 1).saturating_sub(keys.len());
        let more: Vec<_> = (0..missing).map(|_| Keys::new(incarnations.begin())).collect();
        let all = (0..).zip(keys.into_iter().chain(more));
        let databases: Vec<_> = all.map(|(number, keys)| Database::new(number, keys)).collect();
        let promises = databases.last().map(Promises::of).unwrap_or_default();
        Dataset { databases, promises, undo_log: UndoLog::new(incarnations), ..Dataset::nowhere() }
    }

    /// Sets how far the wall clock is ahead of the time that commands are evaluated with. It is used to interpret
    /// absolute times from clients, and is not part of the state.
    pub fn set_wall_clock_ahead(&mut self, ahead_ms: i64) {
        self.ahead_ms = ahead_ms;
    }

    /// Sets who can stop scripts. Without a supervisor, only their instructions are limited.
    pub fn set_supervisor(&mut self, supervisor: Option<Arc<dyn Supervisor>>) {
        self.interpreter.set_supervisor(supervisor);
    }

    /// Sets who gets what commands publish. Without it, nothing is published.
    pub fn set_audience(&mut self, audience: Option<Arc<dyn Audience>>) {
        self.published.audience = audience;
    }

    /// See [`Dataset::set_audience`].
    #[must_use]
    pub fn audience(&self) -> Option<&Arc<dyn Audience>> {
        self.published.audience.as_ref()
    }

    /// Takes the messages since the last call. They may be sent once all effects since then are committed.
    pub fn take_published(&mut self) -> Vec<Message> {
        self.published.take()
    }

    /// How many databases clients can select.
    #[must_use]
    pub fn databases(&self) -> u16 {
        let count = self.databases.len().saturating_sub(1);
        u16::try_from(count).expect("the number of databases came as 16 bits")
    }

    /// The size of each database, in order. This is cheap.
    pub fn sizes(&self) -> impl Iterator<Item = DatabaseSize> {
        let size =
            |database: &Database| DatabaseSize { keys: database.len(), expiring: database.keys().expiring() };
        self.databases[..usize::from(self.databases())].iter().map(size)
    }

    /// The lookups on this replica since it was created.
    #[must_use]
    pub fn lookups(&self) -> Lookups {
        self.lookups.get()
    }

    pub(crate) fn database(&self, number: u16) -> &Database {
        &self.databases[usize::from(number)]
    }

    /// The key's value and expiry, unless it has expired.
    pub(crate) fn live(&self, database: u16, key: &[u8], now: UnixMs) -> Option<&Entry> {
        self.database(database).get(key).filter(|entry| !entry.is_expired(now))
    }

    /// The version for `WATCH`. It is only valid on this replica.
    #[must_use]
    pub fn version(&self, database: u16, key: &[u8], now: UnixMs) -> Version {
        self.database(database).version(key, now)
    }

    /// Effects that remove up to `limit` expired keys, starting with the oldest in each database. Locked keys stay.
    /// Only the leader may propose them, after applying them like all its effects.
    #[must_use]
    pub fn due(&self, now: UnixMs, limit: usize) -> Vec<Effect> {
        let in_one = |(number, database): (u16, _)| {
            let keys = Database::due(database, now).filter(|key| self.promises.lock(key).is_none());
            keys.map(move |key| Effect { database: number, change: Change::Expire { key: key.clone() } })
        };
        (0..).zip(&self.databases).flat_map(in_one).take(limit).collect()
    }

    /// When the next key expires.
    #[must_use]
    pub fn next_expiry(&self) -> Option<UnixMs> {
        self.databases.iter().filter_map(Database::next_deadline_ms).min().map(UnixMs)
    }

    /// When the next key expires that is not locked, so that [`Dataset::due`] removes it.
    #[must_use]
    pub fn next_removal(&self) -> Option<UnixMs> {
        self.next_to_expire().map(|(at_ms, ..)| UnixMs(at_ms))
    }

    /// The expiry, the database and the name of the next key that expires and is not locked.
    pub(crate) fn next_to_expire(&self) -> Option<(i64, u16, &Bytes)> {
        let next = (0..).zip(&self.databases).filter_map(|(number, database)| {
            let (at_ms, key) = database.keys().next_to_expire(|key| self.promises.lock(key).is_some())?;
            Some((at_ms, number, key))
        });
        next.min()
    }

    /// A hash of everything that replicas must agree on. It is updated with each change, so reading it is cheap.
    #[must_use]
    pub fn state_hash(&self) -> StateHash {
        let mut hash = StateHash::default();
        for (number, database) in (0u16..).zip(&self.databases).filter(|(_, database)| database.len() > 0) {
            let of_keys = database.keys().hash().0.to_le_bytes();
            hash.add(&RowHash::new().part(&number.to_le_bytes()).part(&of_keys));
        }
        hash
    }

    /// Panics if an invariant is violated. For tests and simulations.
    pub fn check_invariants(&self) {
        self.databases.iter().for_each(Database::check_invariants);
        self.undo_log
            .incarnations
            .check_invariants(self.databases.iter().flat_map(|database| database.keys().incarnations()));
    }

    /// The value of a key, even if it has expired.
    #[must_use]
    pub fn get(&self, database: u16, key: &[u8]) -> Option<Held<'_>> {
        let database = self.database(database);
        let (key, entry) = database.at(database.find(key)?)?;
        Some(Held { key, value: &entry.value, expires_at_ms: entry.expires_at_ms })
    }

    /// The entries of a database at `now`, in arbitrary order.
    pub fn entries(&self, database: u16, now: UnixMs) -> impl Iterator<Item = Held<'_>> {
        let there = self.database(database).iter().filter(move |(_, entry)| !entry.is_expired(now));
        there.map(|(key, entry)| Held { key, value: &entry.value, expires_at_ms: entry.expires_at_ms })
    }

    /// The keys of a database at `now`.
    pub fn keys(&self, database: u16, now: UnixMs) -> impl Iterator<Item = &Bytes> {
        self.database(database).iter().filter(move |(_, entry)| !entry.is_expired(now)).map(|(key, _)| key)
    }
}
