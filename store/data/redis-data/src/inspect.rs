//! Reads the state of a dataset without a command: for metrics, backups, watches and the removal of
//! expired keys.

use crate::databases::database::Database;
use crate::databases::effect::{Change, Effect};
use crate::databases::entry::{Entry, UnixMs, Version};
use crate::databases::usage::Lookups;
use crate::dataset::Dataset;
use crate::interpreter;
use crate::pubsub::ChangedKeys;
use crate::value::Value;
use bytes::Bytes;
use quorate_types::StateHash;

/// The size of a database.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct DatabaseSize {
    /// All keys, including expired ones that were not removed yet.
    pub keys: usize,
    /// Keys with an expiry.
    pub expiring: usize,
}

/// The value of a key, to write it elsewhere.
#[derive(Clone, Copy, Debug)]
pub struct Held<'a> {
    pub key: &'a [u8],
    pub value: Value<'a>,
    /// Its expiry, in milliseconds since 1970.
    pub expires_at_ms: Option<i64>,
}

impl<'a> Held<'a> {
    pub(crate) fn of(entry: Entry<'a>) -> Held<'a> {
        Held { key: entry.name, value: entry.value, expires_at_ms: entry.expires_at_ms }
    }

    /// About how much memory the key needs, with its value and its place in a table.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        const PLACE_BYTES: usize = 16;
        (PLACE_BYTES + self.key.len() + self.value.memory_bytes()) as u64
    }
}

/// One effect removes this many expired fields for each key that it may stand for.
const FIELDS_PER_KEY: usize = 16;

impl Dataset {
    /// How many databases clients can select.
    #[must_use]
    pub fn databases(&self) -> u16 {
        let count = self.state().selectable().len();
        u16::try_from(count).expect("the number of databases came as 16 bits")
    }

    /// The number of the database with the libraries. It follows those that clients can select.
    #[must_use]
    pub fn library_database(&self) -> u16 {
        self.databases()
    }

    /// The texts of the libraries, ordered by name.
    #[must_use]
    pub fn library_codes(&self) -> Vec<Bytes> {
        interpreter::codes(self.state().library())
    }

    /// The size of each database, in order. This is cheap.
    pub fn sizes(&self) -> impl Iterator<Item = DatabaseSize> {
        let size = |database: &Database| DatabaseSize {
            keys: database.len(),
            expiring: database.keys().deadlines().len(),
        };
        self.state().selectable().iter().map(size)
    }

    /// The lookups on this replica since it was created.
    #[must_use]
    pub fn lookups(&self) -> Lookups {
        self.state().uses().lookups()
    }

    /// Returns to earlier counts, because a request will be executed again.
    pub fn restore_lookups(&self, lookups: Lookups) {
        self.state().uses().set_lookups(lookups);
    }

    /// Counts a key that has expired, and that is removed in another way than by
    /// [`Change::Expire`](crate::Change::Expire).
    pub fn count_expired(&self) {
        self.state().uses().count_expired();
    }

    /// About how much memory the data needs. This is cheap.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        self.state().memory_bytes()
    }

    /// The part of that which [`Dataset::split_off`] would remove.
    #[must_use]
    pub fn memory_bytes_from(&self, at: u8) -> u64 {
        self.state()
            .selectable()
            .iter()
            .map(|database| database.keys().memory_bytes_from(at) as u64)
            .sum()
    }

    /// The size of the strings that [`Dataset::stage`] would copy.
    #[must_use]
    pub fn unwritten_len_bytes(&self) -> usize {
        self.state().unwritten_len_bytes()
    }

    /// Whether [`Dataset::forget`] can take long, because large data was deleted.
    #[must_use]
    pub fn has_large_to_forget(&self) -> bool {
        self.state().has_large_to_forget()
    }

    /// The key's value and expiry, unless it has expired.
    #[inline]
    pub(crate) fn live(&self, database: u16, key: &[u8], now: UnixMs) -> Option<Entry<'_>> {
        self.database(database).get(key)?.at_time(now)
    }

    /// The version for `WATCH`. It is only valid on this replica.
    #[must_use]
    pub fn version(&self, database: u16, key: &[u8], now: UnixMs) -> Version {
        self.database(database).version(key, now)
    }

    /// Up to `limit` effects that remove expired keys and fields, the oldest of each database
    /// first. Locked keys stay. Only the leader may propose them, after applying them like all its
    /// effects.
    #[must_use]
    pub fn due(&self, now: UnixMs, limit: usize) -> Vec<Effect> {
        if self.state().prepared_transactions().lock_all() {
            return Vec::new();
        }
        let is_due = |(at_ms, _): &(i64, Entry<'_>)| now.0 > *at_ms;
        let free = |(_, entry): (i64, Entry<'_>)| {
            self.state().is_free(entry.name).then(|| Bytes::copy_from_slice(entry.name))
        };
        let mut effects = Vec::new();
        for (number, database) in self.state().with_expiries() {
            let keys = database
                .by_expiry()
                .take_while(is_due)
                .filter_map(free)
                .take(limit - effects.len());
            effects.extend(
                keys.map(|key| Effect { database: number, change: Change::Expire { key } }),
            );
            let hashes = database
                .by_field_expiry()
                .take_while(is_due)
                .filter(|(_, entry)| !entry.is_due(now));
            let hashes: Vec<_> = hashes.filter_map(free).take(limit - effects.len()).collect();
            let count_max = FIELDS_PER_KEY.saturating_mul(limit / hashes.len().max(1));
            let changes = hashes.into_iter().map(|key| Change::ExpireFields {
                key,
                now_ms: now.0,
                count_max,
            });
            effects.extend(changes.map(|change| Effect { database: number, change }));
        }
        effects
    }

    /// The keys of clients that these effects change.
    #[must_use]
    pub fn changed_keys(&self, effects: &[Effect]) -> ChangedKeys {
        let databases = self.databases();
        let of_clients = effects.iter().filter(|effect| effect.database < databases);
        let mut keys: Vec<Bytes> = of_clients
            .flat_map(|effect| effect.change.keys())
            .map(Option::<&Bytes>::cloned)
            .collect::<Option<_>>()?;
        keys.dedup();
        Some(keys)
    }

    /// When the next key or field expires.
    #[must_use]
    pub fn next_expiry(&self) -> Option<UnixMs> {
        self.state().all().iter().filter_map(Database::next_deadline_ms).min().map(UnixMs)
    }

    /// When the next key or field expires that is not locked, so that [`Dataset::due`] removes it.
    #[must_use]
    pub fn next_removal(&self) -> Option<UnixMs> {
        if !self.has_locks() {
            return self.next_expiry();
        }
        let of_keys = self.state().next_to_expire().map(|(at_ms, ..)| at_ms);
        of_keys.into_iter().chain(self.state().next_field_expiry_ms()).min().map(UnixMs)
    }

    /// A hash of everything that replicas must agree on. It is updated with each change, so reading
    /// it is cheap.
    #[must_use]
    pub fn state_hash(&self) -> StateHash {
        self.state().hash()
    }

    /// Panics if an invariant is violated. For tests and simulations.
    pub fn check_invariants(&self) {
        self.state().check_invariants();
    }

    /// The value of a key, even if it has expired.
    #[must_use]
    pub fn get(&self, database: u16, key: &[u8]) -> Option<Held<'_>> {
        self.database(database).get(key).map(Held::of)
    }

    /// The entries of a database at `now`, in arbitrary order.
    pub fn entries(&self, database: u16, now: UnixMs) -> impl Iterator<Item = Held<'_>> {
        self.database(database).iter().filter_map(move |entry| entry.at_time(now)).map(Held::of)
    }

    /// The keys of a database at `now`.
    pub fn keys(&self, database: u16, now: UnixMs) -> impl Iterator<Item = &[u8]> {
        self.entries(database, now).map(|held| held.key)
    }
}
