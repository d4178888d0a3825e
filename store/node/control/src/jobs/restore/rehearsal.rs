//! Loads the keys of a difference one at a time, before any shard gets them.
//!
//! So a damaged page, or a value that the keyspace can no longer hold, is found before the commit
//! point. And the memory that the keys need does not depend on what a command claims.

use super::staged::incomplete;
use crate::jobs::loader::shown;
use crate::jobs::stop::Stop;
use quorate_node::declaration::{DATABASES_MAX, Keyspace};
use quorate_redis_data::transfer::{Obstacle, Piece, Target, TransferResponse, Values};
use quorate_redis_data::{Change, Dataset, Effect, HashSeed, UnixMs, as_commands};
use quorate_types::Bytes;

/// A larger value is loaded in parts of this size. Its shard compares it.
const PART_LEN_BYTES: u64 = 2 << 20;
/// A dataset remembers changed names until it writes its rows, which this one never does. So it is
/// replaced after this many keys, or after names of this size.
const KEYS_PER_DATASET: u64 = 4_096;
const NAMES_PER_DATASET_BYTES: usize = 1 << 20;
/// An effect that needs an earlier part, as for a consumer group, counts with its size times this.
const UNAPPLIED_FACTOR: u64 = 8;
/// The job has checked the size that the command claims. So only forged keys need more than this
/// multiple of the quota, and these further bytes.
const QUOTA_FACTOR: u64 = 3;
const QUOTA_SLACK_BYTES: u64 = 1 << 20;

pub(super) struct Rehearsal {
    /// It has at most the last part of the current key.
    dataset: Dataset,
    seed: HashSeed,
    target: Target,
    /// The keys that it has had, and the size of their names.
    keys: u64,
    names_bytes: usize,
    /// The size of the effects of that part, and whether the key has an earlier one.
    part_bytes: u64,
    is_later_part: bool,
    /// The memory of all complete parts.
    memory_bytes: u64,
    quota_bytes: Option<u64>,
}

impl Rehearsal {
    /// No client may know `seed`, or it could choose names with the same hash.
    pub fn new(into: &Keyspace, quota_bytes: Option<u64>, seed: u64) -> Rehearsal {
        let seed = HashSeed(seed);
        Rehearsal {
            dataset: Dataset::with_seed(DATABASES_MAX, seed),
            seed,
            target: into.target(),
            keys: 0,
            names_bytes: 0,
            part_bytes: 0,
            is_later_part: false,
            memory_bytes: 0,
            quota_bytes,
        }
    }

    pub fn memory_bytes(&self) -> u64 {
        self.memory_bytes
    }

    /// # Errors
    /// [`Stop::Fail`] if the effects of a key do not lead to its check, if the keyspace cannot hold
    /// it, or if the keys are far above the quota.
    pub fn add(&mut self, piece: Piece) -> Result<(), Stop> {
        match piece {
            Piece::Effect(effect) => self.add_effect(effect)?,
            Piece::Check { check, .. } => {
                if !std::mem::take(&mut self.is_later_part) && !self.dataset.passes(&check) {
                    return Err(incomplete());
                }
                self.end_part(check.database, check.key)?;
            }
        }

        let counted_bytes = self.memory_bytes.saturating_sub(QUOTA_SLACK_BYTES) / QUOTA_FACTOR;
        match self.quota_bytes {
            Some(quota_bytes) if counted_bytes > quota_bytes => Err(Stop::Fail(format!(
                "the keys need far more memory than the quota of {quota_bytes} bytes"
            ))),
            _ => Ok(()),
        }
    }

    fn add_effect(&mut self, effect: Effect) -> Result<(), Stop> {
        if self.part_bytes >= PART_LEN_BYTES {
            self.end_part(effect.database, effect.change.key().cloned().unwrap_or_default())?;
            self.is_later_part = true;
        }

        let values = Values { effects: vec![effect], is_absolute: true, ..Values::default() };
        let len_bytes = values.len_bytes() as u64;
        self.part_bytes += len_bytes;

        let mut applied = Vec::new();
        self.dataset.begin_entry();
        if self.dataset.load_values(UnixMs(0), &values, &mut applied) != TransferResponse::Loaded {
            return Err(incomplete());
        }
        // The deadline of a field can come in another part than the field.
        if self.is_later_part && !self.target.has_leader {
            as_commands(&values).map_err(|key| unfit(&key, Obstacle::FieldExpiry))?;
        }
        if self.is_later_part && applied.is_empty() {
            self.memory_bytes += len_bytes * UNAPPLIED_FACTOR;
        }
        Ok(())
    }

    /// Checks and measures the loaded part, and deletes it.
    fn end_part(&mut self, database: u16, key: Bytes) -> Result<(), Stop> {
        if let Some(held) = self.dataset.get(database, &key) {
            if let Some(obstacle) = self.dataset.obstacle(self.target, database, held) {
                return Err(unfit(&key, obstacle));
            }
            self.memory_bytes += held.memory_bytes();
        }
        self.part_bytes = 0;

        self.keys += 1;
        self.names_bytes += key.len();
        self.dataset.apply(&Effect { database, change: Change::Delete { key } });
        if self.keys >= KEYS_PER_DATASET || self.names_bytes >= NAMES_PER_DATASET_BYTES {
            self.dataset = Dataset::with_seed(DATABASES_MAX, self.seed);
            self.keys = 0;
            self.names_bytes = 0;
        }
        Ok(())
    }
}

/// The keyspace was converted after the moment of the backup.
fn unfit(key: &Bytes, obstacle: Obstacle) -> Stop {
    Stop::Fail(format!(
        "the keyspace can no longer hold {}: {obstacle}. Leave it out with --exclude or --database, or restore with --as",
        shown(key)
    ))
}

#[cfg(test)]
mod tests {
    use super::{Bytes, Change, Effect, Keyspace, Piece, Rehearsal};
    use quorate_node::declaration::Data;

    #[test]
    fn the_start_of_a_value_does_not_hide_the_size_of_its_rest() {
        let key = Bytes::from(vec![b'k'; 1 << 10]);
        let mut rehearsal = Rehearsal::new(&Keyspace::plain("k", Data::Redis), Some(1 << 10), 0);
        let mut add = |change| rehearsal.add(Piece::Effect(Effect { database: 0, change })).is_ok();
        assert!((0..2_002).all(|_| add(Change::Delete { key: key.clone() })));

        let members = |byte| vec![Bytes::from(vec![byte; 64 << 10])];
        assert!(
            !(0..100)
                .all(|byte| add(Change::AddMembers { key: key.clone(), members: members(byte) }))
        );
    }
}
