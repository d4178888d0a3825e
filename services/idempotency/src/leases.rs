//! Leases that many keys share, so that a key with a TTL costs no write of its own.

use quorate_record_store::{RecordStore, RecordStoreError};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// Each lease is handed out for the first tenth of its lifetime.
const PARTS: u32 = 10;
/// A lease gets about this many keys. Its end deletes them in one write, and all other writes wait
/// for that.
pub const LEASE_KEYS_MAX: usize = 1_000;

/// Leases for the keys of a record store.
pub struct Leases {
    lifetime: Duration,
    current: Mutex<Option<Lease>>,
}

struct Lease {
    id: i64,
    created_at: Instant,
    /// How often it was handed out.
    keys: usize,
}

impl Leases {
    #[must_use]
    pub fn new(lifetime: Duration) -> Leases {
        Leases { lifetime, current: Mutex::const_new(None) }
    }

    /// A lease for one key. It lasts for at least the lifetime, and up to a tenth longer.
    ///
    /// # Errors
    /// If the record store does not respond.
    pub async fn take(&self, record_store: &dyn RecordStore) -> Result<i64, RecordStoreError> {
        let mut current = self.current.lock().await;
        let share = self.lifetime / PARTS;
        let has_room =
            |lease: &&mut Lease| lease.created_at.elapsed() < share && lease.keys < LEASE_KEYS_MAX;
        if let Some(lease) = current.as_mut().filter(has_room) {
            lease.keys += 1;
            return Ok(lease.id);
        }
        let created_at = Instant::now();
        let id = record_store.lease(self.lifetime + share).await?;
        *current = Some(Lease { id, created_at, keys: 1 });
        Ok(id)
    }

    /// Drops the current lease after the record store refused a write. The lease may be gone, so
    /// the next write gets a new one.
    pub async fn forget(&self) {
        *self.current.lock().await = None;
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, LEASE_KEYS_MAX, Leases};
    use quorate_record_store::MemoryRecordStore;

    #[tokio::test]
    async fn no_lease_gets_many_keys() {
        let record_store = MemoryRecordStore::default();
        let leases = Leases::new(Duration::from_secs(24 * 60 * 60));
        let mut taken = Vec::new();
        for _ in 0..=2 * LEASE_KEYS_MAX {
            taken.push(leases.take(&record_store).await.unwrap());
        }
        let sizes: Vec<usize> =
            taken.chunk_by(|first, second| first == second).map(<[i64]>::len).collect();
        assert_eq!(sizes, [LEASE_KEYS_MAX, LEASE_KEYS_MAX, 1]);
    }
}
