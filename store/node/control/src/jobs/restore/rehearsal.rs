//! Loads the keys of a difference one at a time, before any shard gets them.
//!
//! So a damaged page is found before the commit point, and the memory that the keys need does not
//! depend on what a command claims.

use super::staged::incomplete;
use crate::jobs::stop::Stop;
use quorate_node::declaration::DATABASES_MAX;
use quorate_redis_data::transfer::{Piece, TransferResponse, Values};
use quorate_redis_data::{Change, Dataset, Effect, UnixMs};
use quorate_types::Bytes;
use quorate_types::codec::Codec;

/// Of a larger value, only this many encoded bytes are loaded. Its shard compares it.
const LOADED_MAX_BYTES: u64 = 2 << 20;
/// A dataset remembers changed names until it writes its rows, which this one never does.
const KEYS_PER_DATASET: u64 = 4_096;

pub(super) struct Rehearsal {
    /// It has at most the current key.
    dataset: Dataset,
    /// The encoded effects of that key: all so far, and those that were loaded.
    len_bytes: u64,
    loaded_bytes: u64,
    /// The number of all complete keys, and their memory.
    keys: u64,
    memory_bytes: u64,
}

impl Rehearsal {
    pub fn new() -> Rehearsal {
        let dataset = Dataset::new(DATABASES_MAX);
        Rehearsal { dataset, len_bytes: 0, loaded_bytes: 0, keys: 0, memory_bytes: 0 }
    }

    pub fn memory_bytes(&self) -> u64 {
        self.memory_bytes
    }

    /// # Errors
    /// [`Stop::Fail`] if the effects of a key do not lead to its check.
    pub fn add(&mut self, piece: Piece) -> Result<(), Stop> {
        let check = match piece {
            Piece::Effect(effect) => return self.add_effect(effect),
            Piece::Check { check, .. } => check,
        };

        let [len_bytes, loaded_bytes] =
            [&mut self.len_bytes, &mut self.loaded_bytes].map(std::mem::take);
        if len_bytes == loaded_bytes && !self.dataset.passes(&check) {
            return Err(incomplete());
        }
        let loaded = self.dataset.get(check.database, &check.key);
        let memory_bytes = u128::from(loaded.map_or(0, |held| held.memory_bytes()));
        self.memory_bytes +=
            (memory_bytes * u128::from(len_bytes) / u128::from(loaded_bytes.max(1))) as u64;

        self.delete(check.database, check.key);
        Ok(())
    }

    fn add_effect(&mut self, effect: Effect) -> Result<(), Stop> {
        self.len_bytes += effect.encoded().len() as u64;
        if self.loaded_bytes >= LOADED_MAX_BYTES {
            return Ok(());
        }

        self.loaded_bytes = self.len_bytes;
        self.dataset.begin_entry();
        let values = Values { effects: vec![effect], is_absolute: true, ..Values::default() };
        match self.dataset.load_values(UnixMs(0), &values, &mut Vec::new()) {
            TransferResponse::Loaded => Ok(()),
            _ => Err(incomplete()),
        }
    }

    fn delete(&mut self, database: u16, key: Bytes) {
        self.dataset.apply(&Effect { database, change: Change::Delete { key } });
        self.keys += 1;
        if self.keys.is_multiple_of(KEYS_PER_DATASET) {
            self.dataset = Dataset::new(DATABASES_MAX);
        }
    }
}
