//! The secret that the hashes of names depend on.
//!
//! **Problem:** whoever chooses the keys or members of an application can choose thousands with one
//! hash. Each lookup then compares all of them. **Idea:** without the seed, nobody knows which
//! names collide.
//!
//! **Invariant:** only cursors and the order of scans depend on the seed. Replicas have the same
//! one, so that a scan can continue on another node. Source: Crosby and Wallach, *Denial of Service
//! via Algorithmic Complexity Attacks* (2003).

use sha1::{Digest, Sha1};
use std::hash::{BuildHasher, Hasher};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The seed of a keyspace. The default is no secret.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HashSeed(pub u64);

impl HashSeed {
    /// Derives it from the secret of the cluster. The seed of one keyspace reveals nothing about
    /// another one.
    #[must_use]
    pub fn of_keyspace(secret: u64, keyspace: quorate_types::GroupId) -> HashSeed {
        HashSeed(key_digest(&secret.to_le_bytes(), keyspace.0.into()) as u64)
    }

    #[inline]
    #[must_use]
    pub fn hash(self, name: &[u8]) -> u64 {
        xxh3_64_with_seed(name, self.0)
    }
}

impl BuildHasher for HashSeed {
    type Hasher = HashSeed;

    fn build_hasher(&self) -> HashSeed {
        *self
    }
}

/// The hash of each part is the seed for the next one.
impl Hasher for HashSeed {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = self.hash(bytes);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// Stands for a key in sets that keep no names. No client can choose two keys with the same digest.
#[must_use]
pub fn key_digest(key: &[u8], database: u64) -> u128 {
    let digest = Sha1::new().chain_update(database.to_le_bytes()).chain_update(key).finalize();
    u128::from_le_bytes(std::array::from_fn(|at| digest[at]))
}
