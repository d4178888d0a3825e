//! Strings that a plain `SET` has written straight to the dataset, without a cached register.
//!
//! **Problem:** a cached register waits until every replica has its write. Putting it in the cache,
//! and taking it out again, costs more than the write itself.
//!
//! **Idea:** such a string is released at once. Its write waits here only until its row is staged.
//! After that, a fixed table keeps the newest time for each hash of a key. So a concurrent write of
//! another replica almost never has to read a row, unless it is for the same key.
//!
//! **Invariant:** [`DirectWrites::are_before`] can err only toward `false`, which costs a read.
//!
//! Source: ADR 92. CockroachDB's timestamp cache keeps such upper bounds, too.

use crate::delta::{Delta, Key, RegisterId};
use crate::register::Register;
use crate::stamp::Stamp;
use crate::state::entry_bytes;
use crate::value::Value;
use indexmap::IndexMap;
use quorate_redis_data::HashSeed;
use std::hash::BuildHasher;

/// With 30,000 writes a second and 50 ms between the replicas, 5% of their writes read a row.
const TIMES_MAX: usize = 32_768;
/// The table of times takes at most an eighth of the cache limit.
const CACHE_BYTES_PER_TIME: usize = 64;

#[derive(Clone, Debug)]
pub struct DirectWrites {
    /// The writes whose rows are not up to date.
    unstaged: IndexMap<Key, (Stamp, Value), HashSeed>,
    unstaged_bytes: usize,
    /// By the hash of the key: no staged write has a later time. Empty if there are none.
    staged_times: Vec<u64>,
    newest: Stamp,
}

impl DirectWrites {
    pub fn new(hash_seed: HashSeed) -> DirectWrites {
        DirectWrites {
            unstaged: IndexMap::with_hasher(hash_seed),
            unstaged_bytes: 0,
            staged_times: Vec::new(),
            newest: Stamp::NEVER,
        }
    }

    /// The stamp of the newest write. [`Stamp::NEVER`] if there is none.
    pub fn newest(&self) -> Stamp {
        self.newest
    }

    /// Whether all writes to this key are known to be before `stamp`.
    pub fn are_before(&self, key: &Key, stamp: Stamp) -> bool {
        if stamp > self.newest {
            return true;
        }

        // An unstaged write has replaced the staged one.
        match self.unstaged.get(key) {
            Some((written, _)) => *written < stamp,
            None => self.slot(key).is_none_or(|at| self.staged_times[at] < stamp.timestamp.time),
        }
    }

    pub fn add(&mut self, key: Key, written: Stamp, value: Value) {
        self.newest = self.newest.max(written);
        self.unstaged_bytes += value.heap_bytes();

        let key_bytes = key.heap_bytes();
        match self.unstaged.insert(key, (written, value)) {
            Some((_, replaced)) => self.unstaged_bytes -= replaced.heap_bytes(),
            None => self.unstaged_bytes += key_bytes,
        }
    }

    /// The register with this name, if its row is not up to date.
    pub fn get(&self, id: &RegisterId) -> Option<Register> {
        let (written, value) = self.unstaged.get(&id.key).filter(|_| id.is_string())?;
        Some(Register::replacing(*written, value.clone()))
    }

    /// As [`DirectWrites::get`], but the caller must now write or delete the row.
    pub fn take(&mut self, id: &RegisterId) -> Option<Register> {
        if !id.is_string() {
            return None;
        }
        let (written, value) = self.unstaged.swap_remove(&id.key)?;
        self.unstaged_bytes -= id.key.heap_bytes() + value.heap_bytes();
        Some(Register::replacing(written, value))
    }

    /// The writes whose rows are not up to date.
    pub fn unstaged(&self) -> impl ExactSizeIterator<Item = Delta> {
        let delta = |(key, (written, value)): (&Key, &(Stamp, Value))| Delta::Register {
            id: RegisterId::string(key.clone()),
            register: Register::replacing(*written, value.clone()),
        };
        self.unstaged.iter().map(delta)
    }

    /// Passes the writes to `put_row`, and keeps only their times.
    pub fn stage(&mut self, cache_max_bytes: usize, mut put_row: impl FnMut(&Delta)) {
        let empty = IndexMap::with_hasher(*self.unstaged.hasher());
        let unstaged = std::mem::replace(&mut self.unstaged, empty);
        self.unstaged_bytes = 0;

        if self.staged_times.is_empty() && !unstaged.is_empty() {
            let len = (cache_max_bytes / CACHE_BYTES_PER_TIME).clamp(1, TIMES_MAX);
            self.staged_times = vec![0; len];
        }

        for (key, (written, value)) in unstaged {
            let slot = self.slot(&key).expect("the table exists");
            self.staged_times[slot] = self.staged_times[slot].max(written.timestamp.time);

            let id = RegisterId::string(key);
            put_row(&Delta::Register { id, register: Register::replacing(written, value) });
        }
    }

    /// Frees the table of times. Returns a stamp that no staged write exceeds.
    #[must_use]
    pub fn forget_staged(&mut self) -> Stamp {
        self.staged_times = Vec::new();
        if self.unstaged.is_empty() { std::mem::take(&mut self.newest) } else { self.newest }
    }

    /// About how much memory it needs.
    pub fn memory_bytes(&self) -> usize {
        let entries_bytes = self.unstaged.len() * entry_bytes::<(u64, Key, Stamp, Value)>();
        entries_bytes + self.unstaged_bytes + size_of_val(&self.staged_times[..])
    }

    fn slot(&self, key: &Key) -> Option<usize> {
        (self.unstaged.hasher().hash_one(key) as usize).checked_rem(self.staged_times.len())
    }
}
