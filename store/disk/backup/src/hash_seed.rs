//! The seed for data that this crate loads into memory. Its names come from clients, too.

use quorate_redis_data::HashSeed;
use std::hash::{BuildHasher, RandomState};

/// Another seed with each call.
#[must_use]
pub fn random_hash_seed() -> HashSeed {
    HashSeed(RandomState::new().hash_one(()))
}
