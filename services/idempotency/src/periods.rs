//! How long attempts may run.
//!
//! **Idea.** Attempts that begin within a few seconds share one key, which exists as long as they
//! may run. So an attempt needs no key of its own.

use crate::leases::Leases;
use quorate_record_store::{Commit, Committed, Condition, RecordStore, RecordStoreError, Write};
use quorate_types::Bytes;
use std::time::Duration;
use tokio::sync::Mutex;

pub(crate) struct Periods {
    leases: Leases,
    /// The current period: its lease, and the condition that it has not ended.
    current: Mutex<Option<(i64, Condition)>>,
}

impl Periods {
    /// Each attempt may run for this time.
    pub(crate) fn new(lifetime: Duration) -> Periods {
        Periods { leases: Leases::new(lifetime), current: Mutex::const_new(None) }
    }

    /// The condition that the period of a new attempt has not ended. Its key starts with `prefix`.
    ///
    /// # Errors
    /// If the record store does not respond.
    pub(crate) async fn take(
        &self,
        record_store: &dyn RecordStore,
        prefix: &str,
    ) -> Result<Condition, RecordStoreError> {
        let mut current = self.current.lock().await;
        let lease = self.leases.take(record_store).await?;
        if let Some((_, condition)) = current.as_ref().filter(|(known, _)| *known == lease) {
            return Ok(condition.clone());
        }
        let key = format!("{prefix}periods/{lease:x}");
        let write = Write::Put { key: key.clone(), value: Bytes::new(), lease: Some(lease) };
        let Committed::At(revision) =
            record_store.commit(Commit { conditions: Vec::new(), writes: vec![write] }).await?
        else {
            return Err(RecordStoreError::Refused(
                "a commit without conditions was rejected".to_owned(),
            ));
        };
        let condition = Condition { key, revision };
        *current = Some((lease, condition.clone()));
        Ok(condition)
    }

    /// The next attempt begins another period.
    pub(crate) async fn forget(&self) {
        self.leases.forget().await;
        *self.current.lock().await = None;
    }
}
