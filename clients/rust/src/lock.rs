//! Locks whose holder can prove that it still holds them.
//!
//! **Problem.** A process that holds a lock can be paused until its lease has expired. Then it
//! continues to write, while another one holds the lock. **Idea.** Writes need the guard of the
//! lock. Writes to the cluster are transactions with the condition that the guard's key still
//! exists. Other receivers get the fencing token.
//! **Invariant.** The cluster rejects each write of a guard that has lost its lock.
//!
//! **Source.** The queue of keys is the one of etcd's package `concurrency`, so clients of both
//! exclude each other.

use crate::mvccpb::KeyValue;
use crate::mvccpb::event::EventType;
use crate::pb::range_request::{SortOrder, SortTarget};
use crate::pb::response_op::Response;
use crate::{Client, Compare, Error, Keys, Op, Txn, WatchOptions, pb};
use bytes::Bytes;
use quorate_types::FenceToken;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// How often to repeat a write whose response was lost.
const ATTEMPTS_MAX: u32 = 5;

/// A lock that this process holds, or has held. When it is dropped, the lock is free after its TTL;
/// [`Guard::release`] frees it at once.
pub struct Guard {
    client: Client,
    name: String,
    key: Bytes,
    token: FenceToken,
    lease: Lease,
}

/// A lease that is renewed in the background.
struct Lease {
    id: i64,
    /// Closed when the lease is lost.
    alive: watch::Receiver<()>,
    task: JoinHandle<()>,
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Guard {
    pub(crate) async fn acquire(
        client: &Client,
        name: &str,
        ttl: Duration,
    ) -> Result<Guard, Error> {
        let ttl_s = i64::try_from(ttl.as_secs()).unwrap_or(i64::MAX).max(1);
        let id = client.lease_grant(ttl_s, 0).await?.id;
        let (sender, alive) = watch::channel(());
        let mut renewals = client.keep_alive(id);
        let task = tokio::spawn(async move {
            // While the first renewals fail, the lease may still be alive; the queue's key shows
            // whether it is.
            while let Err(Error::Unavailable { .. }) = renewals.run(|_| ()).await {}
            drop(sender);
        });
        let lease = Lease { id, alive, task };
        let key = Bytes::from(format!("{name}/{id:x}"));
        let token = FenceToken::of_holder(enqueue(client, &key, id).await?);
        let guard = Guard { client: client.clone(), name: name.to_owned(), key, token, lease };
        while let Some((predecessor, seen)) = guard.predecessor().await? {
            let mut lease = guard.lease.alive.clone();
            tokio::select! {
                ended = wait_for_end(client, predecessor, seen) => ended?,
                _ = lease.changed() => return Err(guard.lost_error()),
            }
        }
        Ok(guard)
    }

    /// The key just before this one in the queue and the revision of this read, or `None` if this
    /// is the first one.
    async fn predecessor(&self) -> Result<Option<(KeyValue, i64)>, Error> {
        let Keys { key, range_end } = Keys::prefix(format!("{}/", self.name));
        let before = pb::RangeRequest {
            key,
            range_end,
            limit: 1,
            max_create_revision: self.token.number() - 1,
            sort_order: SortOrder::Descend.into(),
            sort_target: SortTarget::Create.into(),
            ..Default::default()
        };
        let found = self.client.txn(self.guarded(Txn::new().then(before.into()))).await?;
        if !found.succeeded {
            return Err(self.lost_error());
        }
        let seen = found.header.map_or(0, |header| header.revision);
        match found.responses.into_iter().next().and_then(|op| op.response) {
            Some(Response::ResponseRange(mut range)) => Ok(range.kvs.pop().map(|key| (key, seen))),
            _ => Ok(None),
        }
    }

    fn guarded(&self, txn: Txn) -> Txn {
        txn.when(Compare::create_revision(self.key.clone()).eq(self.token.number()))
    }

    fn lost_error(&self) -> Error {
        Error::LockLost { name: self.name.clone() }
    }

    /// The token for a receiver outside of the cluster, which must refuse tokens that are lower
    /// than the highest one it has seen. It has to check this in the same step as the write.
    ///
    /// # Errors
    /// [`Error::LockLost`] if this process already knows it. Otherwise it may still be lost before
    /// the write arrives.
    pub fn token(&self) -> Result<&FenceToken, Error> {
        if self.lease.alive.has_changed().is_err() {
            Err(self.lost_error())
        } else {
            Ok(&self.token)
        }
    }

    /// Returns when the lock is lost, or may be lost.
    pub async fn lost(&self) {
        let _ = self.lease.alive.clone().changed().await;
    }

    /// Executes a transaction while the lock is held.
    ///
    /// # Errors
    /// [`Error::LockLost`] if it is not held anymore, and all errors of [`Client::txn`]. The
    /// conditions of the transaction itself can also fail; then the response says so.
    pub async fn txn(&self, txn: Txn) -> Result<pb::TxnResponse, Error> {
        let mut response = self.client.txn(self.guarded(Txn::new().then(txn.into()))).await?;
        if !response.succeeded {
            return Err(self.lost_error());
        }
        match response.responses.pop().and_then(|op| op.response) {
            Some(Response::ResponseTxn(inner)) => {
                Ok(pb::TxnResponse { header: response.header, ..inner })
            }
            _ => Ok(response),
        }
    }

    /// Writes one key while the lock is held.
    ///
    /// # Errors
    /// As [`Guard::txn`].
    pub async fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<(), Error> {
        self.txn(Txn::new().then(Op::put(key, value))).await.map(drop)
    }

    /// Frees the lock.
    ///
    /// # Errors
    /// As [`Client::lease_revoke`]. Then the lock is free after its TTL.
    pub async fn release(self) -> Result<(), Error> {
        self.client.lease_revoke(self.lease.id).await.map(drop)
    }
}

/// Adds a key to the queue, and returns its create revision.
async fn enqueue(client: &Client, key: &Bytes, lease: i64) -> Result<i64, Error> {
    let put = pb::PutRequest { key: key.clone(), lease, ..Default::default() };
    let txn = Txn::new()
        .when(Compare::create_revision(key.clone()).eq(0))
        .then(put.into())
        .or_else(Op::get(key.clone()));
    let mut attempts = 1;
    let response = loop {
        match client.txn(txn.clone()).await {
            // If the key exists then, it is the one of the first attempt.
            Err(Error::OutcomeUnknown { .. } | Error::ResponseLost { .. })
                if attempts < ATTEMPTS_MAX =>
            {
                attempts += 1;
            }
            response => break response?,
        }
    };
    let revision = response.header.map_or(0, |header| header.revision);
    let existing = response.responses.into_iter().next().and_then(|op| op.response);
    Ok(match existing {
        Some(Response::ResponseRange(range)) if !response.succeeded => {
            range.kvs.first().map_or(revision, |kv| kv.create_revision)
        }
        _ => revision,
    })
}

/// Waits until a key is deleted, which existed at the revision `seen`. Its own revision may be
/// compacted by now.
async fn wait_for_end(client: &Client, key: KeyValue, seen: i64) -> Result<(), Error> {
    let options =
        WatchOptions { start_revision: seen + 1, without_puts: true, ..Default::default() };
    let mut watcher = client.watch(key.key, options);
    loop {
        match watcher.next().await {
            Ok(update) if update.events.iter().any(|event| event.r#type() == EventType::Delete) => {
                return Ok(());
            }
            Ok(_) => (),
            // The deletion may be among the compacted changes. The caller checks again.
            Err(Error::Compacted { .. }) => return Ok(()),
            Err(error) => return Err(error),
        }
    }
}
