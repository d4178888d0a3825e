//! An embedded store: without ports and clients, but with the same guarantees on disk.
//!
//! [`Quorate::open`] starts a cluster of one node in a directory. Acknowledged writes were synced
//! to disk, and reads are linearizable by default. The types of requests and responses come from
//! `quorate-kv`.

use crate::config::{NodeConfig, node_id};
use crate::requests::keyspace::{Freshness, Keyspace, RequestOptions};
use crate::requests::watch_stream::WatchStream;
use crate::start_error::StartError;
use crate::startup::start::{Running, start};
use quorate_kv::watch::{EventRef, WatchMessage, WatchRequest, WatchSpec};
use quorate_kv::{
    Command, DeleteRequest, Envelope, Event, KeyRange, KeyValue, LeaseStatus, Outcome, PutRequest,
    RangeRequest, RangeResponse, ReadError, Refusal, TxnRequest, TxnResponse,
};
use quorate_membership::Member;
use quorate_node::declaration::Declarations;
use quorate_types::{Bytes, LeaseId, RequestFailure, Revision};
use std::path::{Path, PathBuf};
use std::time::Duration;

const NODE_NAME: &str = "embedded";
/// The number of renewals during the time to live of a lease.
const RENEWALS_PER_TTL: u32 = 3;

/// Why an operation failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The store rejected the request, which has had no effect.
    #[error("refused: {0}")]
    Refused(Refusal),
    /// There is no outcome. The error says whether a write may have been executed.
    #[error(transparent)]
    Request(#[from] RequestFailure),
    /// The tables could not be read.
    #[error("cannot read the tables: {0}")]
    Tables(quorate_table::TableError),
    /// The keyspace is not declared.
    #[error("keyspace \"{0}\" is not declared")]
    NoKeyspace(String),
}

impl From<ReadError> for Error {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Refused(refusal) => Error::Refused(refusal),
            ReadError::Tables(source) => Error::Tables(source),
        }
    }
}

/// An embedded store. Many tasks can share a reference to it.
pub struct Quorate {
    running: Running,
    keyspace: Keyspace,
}

impl Quorate {
    /// Opens the store in `dir`, or creates it. Requests wait until the node has elected itself.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn open(dir: impl AsRef<Path>) -> Result<Quorate, StartError> {
        Self::open_with(Some(dir.as_ref().to_path_buf()), Declarations::default())
    }

    /// Creates a store in memory. Its data is lost when it is dropped.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn in_memory() -> Result<Quorate, StartError> {
        Self::open_with(None, Declarations::default())
    }

    /// Like [`Quorate::open`], with the keyspaces of a new store.
    /// [`crate::Handle::create_keyspace`] adds others later.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn open_with(
        data_dir: Option<PathBuf>,
        declarations: Declarations,
    ) -> Result<Quorate, StartError> {
        let member = Member::new(node_id(NODE_NAME, NODE_NAME), NODE_NAME, "");
        let running = start(&NodeConfig {
            name: NODE_NAME.to_owned(),
            cluster_token: NODE_NAME.to_owned(),
            members: vec![member],
            data_dir,
            declarations,
            ..NodeConfig::default()
        })?;
        let default = quorate_node::declaration::DEFAULT_KEYSPACE;
        let keyspace =
            running.handle().keyspace(default).expect("the default keyspace always exists");
        Ok(Quorate { running, keyspace })
    }

    /// Uses another keyspace of the same store from now on.
    ///
    /// # Errors
    /// [`Error::NoKeyspace`].
    pub fn use_keyspace(&mut self, name: &str) -> Result<(), Error> {
        self.keyspace = self
            .running
            .handle()
            .keyspace(name)
            .ok_or_else(|| Error::NoKeyspace(name.to_owned()))?;
        Ok(())
    }

    /// Makes all data durable and stops the store. Dropping it does the same, but blocks the
    /// thread.
    pub async fn close(self) {
        self.running.shut_down().await;
    }

    /// The handle of the node, for all other functions.
    #[must_use]
    pub fn handle(&self) -> &crate::Handle {
        self.running.handle()
    }

    /// Writes a pair and returns its revision.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn put(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
    ) -> Result<Revision, Error> {
        self.put_with(PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() })
            .await
            .map(|(revision, _)| revision)
    }

    /// Writes a pair with the options of the request. Returns the revision, and the old pair if the
    /// request asks for it.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn put_with(
        &self,
        request: PutRequest,
    ) -> Result<(Revision, Option<KeyValue>), Error> {
        match self.execute(Command::Put(request)).await? {
            (revision, Outcome::Put { prev_kv }) => Ok((revision, prev_kv)),
            other => unreachable!("unexpected outcome of a put: {other:?}"),
        }
    }

    /// The pair of `key`.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<KeyValue>, Error> {
        let range = KeyRange { key: key.into(), end: Bytes::new() };
        Ok(self.range(RangeRequest { range, ..RangeRequest::default() }).await?.kvs.pop())
    }

    /// Reads a range. Linearizable.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Error> {
        let view = self.keyspace.view(Freshness::Linearizable, RequestOptions::default()).await?;
        Ok(view.range(&request)?)
    }

    /// Deletes a range and returns the number of deleted keys.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn delete(&self, range: KeyRange) -> Result<i64, Error> {
        match self.execute(Command::Delete(DeleteRequest { range, prev_kv: false })).await? {
            (_, Outcome::Delete { deleted, .. }) => Ok(deleted),
            other => unreachable!("unexpected outcome of a delete: {other:?}"),
        }
    }

    /// Executes a transaction: conditions and operations, atomically in one revision.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn txn(&self, request: TxnRequest) -> Result<TxnResponse, Error> {
        if quorate_kv::is_read_only(&request) {
            quorate_kv::validate_txn(&request).map_err(Error::Refused)?;
            let view =
                self.keyspace.view(Freshness::Linearizable, RequestOptions::default()).await?;
            return Ok(view.read_txn(&request, quorate_kv::Cost::ANY)?);
        }
        match self.execute(Command::Txn(request)).await? {
            (_, Outcome::Txn(response)) => Ok(response),
            other => unreachable!("unexpected outcome of a transaction: {other:?}"),
        }
    }

    /// Watches a range from a revision on. 0 means new events only.
    #[must_use]
    pub fn watch(&self, range: KeyRange, from: Revision) -> Watcher {
        let stream = self.keyspace.watch();
        let spec =
            WatchSpec { range, start_revision: from.0, prev_kv: true, ..WatchSpec::default() };
        let is_queued = stream.sender.try_request(WatchRequest::Create(spec));
        assert!(is_queued, "the queue of a new stream is empty");
        Watcher { stream }
    }

    /// Creates a lease with a time to live of `ttl_s` seconds (at least 2).
    ///
    /// # Errors
    /// [`Error`].
    pub async fn lease_grant(&self, ttl_s: i64) -> Result<LeaseId, Error> {
        let id = LeaseId(((getrandom::u64().unwrap_or_default() >> 1) as i64).max(1));
        match self.execute(Command::LeaseGrant { id, ttl_s }).await? {
            (_, Outcome::LeaseGranted { id, .. }) => Ok(id),
            other => unreachable!("unexpected outcome of a grant: {other:?}"),
        }
    }

    /// Renews a lease. Returns its time to live in seconds, or `None` if it no longer exists.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn lease_renew(&self, id: LeaseId) -> Result<Option<i64>, Error> {
        match self.execute(Command::LeaseRenew { ids: vec![id] }).await? {
            (_, Outcome::LeaseRenewed { ttls_s }) => Ok(ttls_s.first().copied().flatten()),
            other => unreachable!("unexpected outcome of a renewal: {other:?}"),
        }
    }

    /// Ends a lease and deletes its keys.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn lease_revoke(&self, id: LeaseId) -> Result<(), Error> {
        self.execute(Command::LeaseRevoke { id }).await.map(|_| ())
    }

    /// The state of a lease and its keys; `None` if it does not exist.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn lease(&self, id: LeaseId) -> Result<Option<LeaseStatus>, Error> {
        let view = self.keyspace.view(Freshness::Linearizable, RequestOptions::default()).await?;
        view.lease(id, true, self.keyspace.log_time_ns()).map_err(Error::Tables)
    }

    /// Renews a lease while [`LeaseKeeper::run`] is running.
    #[must_use]
    pub fn keep_alive(&self, id: LeaseId, ttl_s: i64) -> LeaseKeeper<'_> {
        LeaseKeeper { store: self, id, ttl: Duration::from_secs(ttl_s.max(1).unsigned_abs()) }
    }

    async fn execute(&self, command: Command) -> Result<(Revision, Outcome), Error> {
        quorate_kv::validate(&command).map_err(Error::Refused)?;
        // The program is the node, so its commands need no user.
        let response =
            self.keyspace.execute(Envelope::by_node(command), RequestOptions::default()).await?;
        response.outcome.map(|outcome| (response.revision, outcome)).map_err(Error::Refused)
    }
}

/// The events of a range, in order and without gaps.
pub struct Watcher {
    stream: WatchStream,
}

/// The next result of a watcher.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Watched {
    /// All changes of one or more revisions.
    Events(Vec<Event>),
    /// The next events were compacted, and the watcher has ended. Read the range again, and watch
    /// it from this revision on.
    Compacted(Revision),
}

impl Watcher {
    /// The next changes. `None` if the store was closed or the watcher could not be created.
    pub async fn next(&mut self) -> Option<Watched> {
        loop {
            let message = self.stream.next().await?;
            self.stream.sender.consumed(message.len_bytes());
            match message {
                WatchMessage::Events { events, .. } => {
                    return Some(Watched::Events(events.iter().map(to_event).collect()));
                }
                WatchMessage::Compacted { compact_revision, .. } => {
                    return Some(Watched::Compacted(compact_revision));
                }
                WatchMessage::Created { .. } | WatchMessage::Progress { .. } => {}
                WatchMessage::Refused { .. }
                | WatchMessage::Canceled { .. }
                | WatchMessage::Ended { .. } => {
                    return None;
                }
            }
        }
    }
}

fn to_event(event: EventRef<'_>) -> Event {
    Event { kind: event.kind, kv: event.kv.clone(), prev_kv: event.prev_kv.cloned() }
}

/// Renews a lease regularly.
pub struct LeaseKeeper<'a> {
    store: &'a Quorate,
    id: LeaseId,
    ttl: Duration,
}

impl LeaseKeeper<'_> {
    /// Renews the lease until it no longer exists. Run this in parallel with the work that the
    /// lease protects, and stop that work when this returns.
    ///
    /// # Errors
    /// [`Error`] if a renewal has no outcome. The lease may then expire.
    pub async fn run(self) -> Result<(), Error> {
        while self.store.lease_renew(self.id).await?.is_some() {
            tokio::time::sleep(self.ttl / RENEWALS_PER_TTL).await;
        }
        Ok(())
    }
}
