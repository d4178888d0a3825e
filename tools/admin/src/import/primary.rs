//! One server that an import copies: a single Redis, or a primary of a cluster.

use super::changes::{Batch, Changes};
use super::cluster::{Cluster, SLOTS_MOVE, Slots};
use super::destination::Destination;
use super::source::Source;
use super::spool::Spool;
use super::translate::Translator;
use crate::snapshot::redis_file;
use quorate_command::failure::Failure;
use quorate_redis_client::{JoinError, RedisLink, RedisReplica, ReplicationOffset, SyncKind};
use quorate_resp::Reply;
use quorate_tls::TlsOptions;
use std::cell::{Cell, RefCell};
use std::io::{self, Write};
use std::time::{Duration, Instant};
use tempfile::NamedTempFile;
use tokio::sync::{Mutex, Notify};

/// How often this replica sends the source a heartbeat.
const ACKNOWLEDGE_INTERVAL: Duration = Duration::from_secs(1);
/// How long the source can be unreachable.
const TIMEOUT: Duration = Duration::from_secs(300);
const PAUSE: Duration = Duration::from_secs(1);
/// What to do after an import has stopped halfway.
pub(super) const BEGIN_AGAIN: &str = "Delete the imported data, and run this command again";

/// Connects to the servers of the source.
pub(super) struct Servers<'a> {
    pub source: &'a Source,
    pub tls: Option<TlsOptions>,
}

impl Servers<'_> {
    async fn ask(&self, address: &str, request: &[&[u8]]) -> io::Result<Reply> {
        let mut link = RedisLink::open(address, self.tls.as_ref()).await?;
        if let Some(user) = &self.source.user {
            let name = Some(user.name.as_bytes()).filter(|name| !name.is_empty());
            let auth: Vec<_> =
                [&b"AUTH"[..]].into_iter().chain(name).chain([user.password.as_bytes()]).collect();
            if let Reply::Error(text) = link.send_request(&auth).await? {
                return Err(io::Error::other(format!("it responded: {}", String::from_utf8_lossy(&text))));
            }
        }
        link.send_request(request).await
    }

    /// What a server knows about its cluster. `None` if it is in none.
    pub(super) async fn cluster(&self, address: &str) -> io::Result<Option<Cluster>> {
        if let Reply::Bulk(nodes) = self.ask(address, &[b"CLUSTER", b"NODES"]).await? {
            let cluster = Cluster::parse(&String::from_utf8_lossy(&nodes), address);
            return cluster
                .map(Some)
                .ok_or_else(|| io::Error::other("its reply to CLUSTER NODES is invalid"));
        }
        // The user may lack the permission. Everybody may use `HELLO`, which names the mode.
        match self.ask(address, &[b"HELLO", b"2"]).await? {
            Reply::Array(fields) if fields.contains(&Reply::text("cluster")) => Err(io::Error::other(
                "it is in a cluster, and refuses CLUSTER NODES: allow this command for the user",
            )),
            _ => Ok(None),
        }
    }
}

/// A server, and its changes on their way to the destination.
pub(super) struct Primary<'a> {
    servers: &'a Servers<'a>,
    /// It changes after a failover in a cluster.
    address: RefCell<String>,
    /// In a cluster: the slots of this primary, and the addresses of all nodes.
    cluster: Option<(Slots, &'a [String])>,
    spool: Spool,
    /// The offset of the dump file.
    start: Cell<u64>,
    /// The database of the first change. A replica passes on the stream of its primary, without a `SELECT` of its own.
    database: Cell<u64>,
    /// The position behind everything in the spool.
    received: RefCell<ReplicationOffset>,
    /// Where to end.
    end: Cell<Option<u64>>,
    has_end: Notify,
}

impl<'a> Primary<'a> {
    pub(super) fn new(
        servers: &'a Servers<'a>,
        address: &str,
        cluster: Option<(Slots, &'a [String])>,
    ) -> io::Result<Primary<'a>> {
        Ok(Primary {
            servers,
            address: RefCell::new(address.to_owned()),
            cluster,
            spool: Spool::new()?,
            start: Cell::new(0),
            database: Cell::new(0),
            received: RefCell::new(ReplicationOffset { history: String::new(), offset: 0 }),
            end: Cell::new(None),
            has_end: Notify::new(),
        })
    }

    pub(super) fn address(&self) -> String {
        self.address.borrow().clone()
    }

    pub(super) fn slots(&self) -> Option<Slots> {
        self.cluster.as_ref().map(|(slots, _)| slots.clone())
    }

    fn received(&self) -> u64 {
        self.received.borrow().offset
    }

    fn failure(&self, error: &impl std::fmt::Display) -> Failure {
        Failure::new(format!("cannot import from {}: {error}", self.address()))
    }

    /// In a cluster, checks that the server still has the same slots, and moves none.
    pub(super) async fn check_slots(&self) -> Result<(), Failure> {
        let Some((slots, _)) = &self.cluster else { return Ok(()) };
        match self.servers.cluster(&self.address()).await.map_err(|error| self.failure(&error))? {
            Some(cluster) if !cluster.is_migrating && cluster.primary_of(slots).is_some() => Ok(()),
            _ => Err(self.failure(&SLOTS_MOVE)),
        }
    }

    async fn join(&self, from: Option<&ReplicationOffset>) -> Result<(RedisReplica, SyncKind), JoinError> {
        let user = self.servers.source.user.as_ref().map(|user| (&*user.name, &*user.password));
        RedisReplica::join(&self.address(), self.servers.tls.as_ref(), user, from).await
    }

    /// Joins the server, and stores its dump file. `on_bytes` gets the length of each chunk.
    pub(super) async fn fetch(
        &self,
        on_bytes: impl Fn(u64),
    ) -> Result<(RedisReplica, NamedTempFile), Failure> {
        let (mut replica, joined) = self.join(None).await.map_err(|error| self.failure(&error))?;
        let SyncKind::FromDump(start) = joined else { return Err(self.failure(&"it did not send its data")) };
        self.start.set(start.offset);
        self.received.replace(start);
        let mut file = NamedTempFile::new()?;
        let received = replica.dump(|bytes| {
            on_bytes(bytes.len() as u64);
            file.write_all(bytes)
        });
        received.await.map_err(|error| self.failure(&error))?;
        self.database.set(redis_file::stream_database(file.path())?);
        Ok((replica, file))
    }

    /// Receives changes, and connects again when the connection is lost. Ends only with a failure.
    pub(super) async fn receive(&self, mut replica: RedisReplica) -> Failure {
        let mut ticks = tokio::time::interval(ACKNOWLEDGE_INTERVAL);
        loop {
            let done = tokio::select! {
                bytes = replica.changes() => match bytes {
                    Ok(bytes) => {
                        self.received.borrow_mut().offset += bytes.len() as u64;
                        if let Err(error) = self.spool.push(&bytes) {
                            return Failure::new(format!("cannot store changes in a temporary file: {error}"));
                        }
                        Ok(())
                    }
                    Err(error) => Err(error),
                },
                _ = ticks.tick() => replica.acknowledge(self.received()).await,
            };
            if let Err(error) = done {
                eprintln!("lost the connection to {}: {error}; connecting again", self.address());
                match self.join_again().await {
                    Ok(joined) => replica = joined,
                    Err(failure) => return failure,
                }
            }
        }
    }

    async fn join_again(&self) -> Result<RedisReplica, Failure> {
        let lost_at = Instant::now();
        loop {
            let from = self.received.borrow().clone();
            match self.join(Some(&from)).await {
                Ok((replica, SyncKind::Continued { history })) => {
                    self.received.borrow_mut().history = history.unwrap_or(from.history);
                    return Ok(replica);
                }
                Ok((_, SyncKind::FromDump(_))) => {
                    let what = "it no longer has the changes since the connection was lost";
                    return Err(self.failure(&format!("{what}. {BEGIN_AGAIN}")));
                }
                Err(error) if lost_at.elapsed() > TIMEOUT => return Err(self.failure(&error)),
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
            self.find_successor().await;
        }
    }

    /// After a failover in a cluster, switches to the node that has the slots now.
    async fn find_successor(&self) {
        let Some((slots, addresses)) = &self.cluster else { return };
        for address in addresses.iter().filter(|address| **address != self.address()) {
            if let Ok(Some(cluster)) = self.servers.cluster(address).await {
                cluster.primary_of(slots).inspect(|found| drop(self.address.replace((*found).to_owned())));
                return;
            }
        }
    }

    /// Applies changes until the end, and returns their number. Calls `on_caught_up` when none is waiting for the first
    /// time.
    pub(super) async fn apply(
        &self,
        translator: &mut Translator,
        destination: &Mutex<Destination>,
        on_caught_up: impl FnOnce(),
    ) -> Result<u64, Failure> {
        let mut changes = Changes::new(self.start.get(), self.database.get());
        let mut count = 0;
        let mut on_caught_up = Some(on_caught_up);
        let stop = |why: String| self.failure(&format!("{why}. Later changes are missing. {BEGIN_AGAIN}"));
        loop {
            while let Some(Batch { database, transactions }) = changes.next().map_err(stop)? {
                let mut translated = Vec::new();
                for transaction in transactions {
                    let commands: Result<Vec<_>, _> =
                        transaction.into_iter().map(|args| translator.translate(args)).collect();
                    translated.push(commands.map_err(stop)?.into_iter().flatten().collect::<Vec<_>>());
                }
                count += translated.iter().map(Vec::len).sum::<usize>() as u64;
                destination.lock().await.apply(Batch { database, transactions: translated }).await?;
            }
            let applied = changes.taken();
            if let Some(notify) = on_caught_up.take_if(|_| applied == self.received()) {
                notify();
            }
            if self.end.get().is_some_and(|end| applied >= end) {
                return Ok(count);
            }
            tokio::select! {
                bytes = self.spool.next() => changes.feed(&bytes?),
                () = self.has_end.notified() => {}
            }
        }
    }

    /// Lets [`Primary::apply`] end with the changes that the server has now.
    pub(super) async fn end_here(&self) {
        let end = self.offset().await;
        if end.is_none() {
            eprintln!(
                "{} does not respond to INFO: ending with the changes that have arrived",
                self.address()
            );
        }
        self.end.set(Some(end.unwrap_or(self.received())));
        self.has_end.notify_one();
    }

    /// The offset that the server has reached.
    async fn offset(&self) -> Option<u64> {
        let Reply::Bulk(text) = self.servers.ask(&self.address(), &[b"INFO", b"replication"]).await.ok()?
        else {
            return None;
        };
        super::info_number(&text, "master_repl_offset")
    }
}
