//! Leases that many keys share, so that a key with a TTL costs no write of its own.

use quorate_record_store::{RecordStore, RecordStoreError};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// Each lease is handed out for the first tenth of its lifetime.
const PARTS: u32 = 10;

/// Leases for the keys of a record store.
pub struct Leases {
    lifetime: Duration,
    /// The current lease, and when it was created.
    current: Mutex<Option<(Instant, i64)>>,
}

impl Leases {
    #[must_use]
    pub fn new(lifetime: Duration) -> Leases {
        Leases { lifetime, current: Mutex::const_new(None) }
    }

    /// A lease that lasts for at least the lifetime, and up to a tenth longer.
    ///
    /// # Errors
    /// If the record store does not respond.
    pub async fn take(&self, record_store: &dyn RecordStore) -> Result<i64, RecordStoreError> {
        let mut current = self.current.lock().await;
        let share = self.lifetime / PARTS;
        if let Some((_, lease)) = current.filter(|(created, _)| created.elapsed() < share) {
            return Ok(lease);
        }
        let created = Instant::now();
        let lease = record_store.lease(self.lifetime + share).await?;
        *current = Some((created, lease));
        Ok(lease)
    }

    /// Drops the current lease after the record store refused a write. The lease may be gone, so the next write gets a
    /// new one.
    pub async fn forget(&self) {
        *self.current.lock().await = None;
    }
}
