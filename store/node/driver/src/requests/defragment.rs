//! Frees the disk space of replaced and deleted rows on request.

use crate::runtime::handle::Handle;
use quorate_table::TableError;
use std::time::Duration;
use tokio::sync::oneshot;

/// How often to check whether a machine has deleted its compacted history.
const PURGE_CHECK_INTERVAL: Duration = Duration::from_millis(20);

impl Handle {
    /// Merges the files of all keyspaces on this node, and returns when the compacted history and
    /// all replaced or deleted rows have left them. Clients continue meanwhile. The work continues
    /// if the caller stops waiting.
    ///
    /// # Errors
    /// [`TableError::Full`] if the disk has no space for a merge. No data is lost.
    pub async fn defragment(&self) -> Result<(), TableError> {
        let turn = self.inner.shared.defragmenting.clone().lock_owned().await;

        // A merge frees only rows that are deleted, and machines delete their history in steps.
        let mut tables = Vec::new();
        for keyspace in self.hosted_keyspaces() {
            let group = &keyspace.first_shard().group;
            let compacted = group.view().compacted();
            while group.view().purged() < compacted && self.inner.shared.failure.borrow().is_none()
            {
                tokio::time::sleep(PURGE_CHECK_INTERVAL).await;
            }
            // The shards of a keyspace share their tables.
            tables.push(group.persist_handle());
        }

        let (sender, done) = oneshot::channel();
        let defragment = move || {
            let _ = sender.send(tables.iter().try_for_each(|tables| tables.defragment()));
            drop(turn);
        };
        let failed = |detail: String| TableError::Io { detail: detail.into() };
        // This is a thread and not a blocking task, which would delay the end of the process.
        let thread = std::thread::Builder::new().name("defragment".to_owned()).spawn(defragment);
        thread.map_err(|source| failed(format!("cannot start a thread: {source}")))?;
        done.await.map_err(|_| failed("the thread that defragments has panicked".to_owned()))?
    }
}
