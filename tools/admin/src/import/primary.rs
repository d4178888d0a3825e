//! One server that an import copies: a single Redis, or a primary of a cluster.

use super::changes::Changes;
use super::cluster::{Cluster, SLOTS_MOVE, Slots};
use super::source::Source;
use super::spool::Spool;
use crate::load::dumps::Dump;
use crate::load::redis_port::info_field;
use crate::load::{dumps, on_thread};
use futures_util::future::try_join_all;
use quorate_backup::DumpReader;
use quorate_command::failure::Failure;
use quorate_redis_client::{JoinError, RedisLink, RedisReplica, ReplicationOffset, SyncKind};
use quorate_resp::Reply;
use quorate_tls::TlsOptions;
use std::cell::RefCell;
use std::io::{self, Write};
use std::time::{Duration, Instant};
use tempfile::NamedTempFile;

/// How often this replica sends the source a heartbeat.
const ACKNOWLEDGE_INTERVAL: Duration = Duration::from_secs(1);
/// How long the source can be unreachable.
const TIMEOUT: Duration = Duration::from_secs(300);
const PAUSE: Duration = Duration::from_secs(1);
/// What to do after an import has stopped halfway.
pub(super) const BEGIN_AGAIN: &str = "Run this command again";

/// Connects to the servers of the source.
pub(crate) struct Servers<'a> {
    pub source: &'a Source,
    pub tls: Option<TlsOptions>,
}

impl Servers<'_> {
    pub(crate) async fn ask(&self, address: &str, request: &[&[u8]]) -> io::Result<Reply> {
        self.connect(address).await?.send_request(request).await
    }

    pub(super) async fn connect(&self, address: &str) -> io::Result<RedisLink> {
        let mut link = RedisLink::open(address, self.tls.as_ref()).await?;
        if let Some(user) = &self.source.user {
            let name = Some(user.name.as_bytes()).filter(|name| !name.is_empty());
            let auth: Vec<_> =
                [&b"AUTH"[..]].into_iter().chain(name).chain([user.password.as_bytes()]).collect();
            if let Reply::Error(text) = link.send_request(&auth).await? {
                return Err(io::Error::other(format!(
                    "it responded: {}",
                    String::from_utf8_lossy(&text)
                )));
            }
        }
        Ok(link)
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
            Reply::Array(fields) if fields.contains(&Reply::text("cluster")) => {
                Err(io::Error::other(
                    "it is in a cluster, and refuses CLUSTER NODES: allow this command for the user",
                ))
            }
            _ => Ok(None),
        }
    }
}

/// The data of a server at one offset of its changes.
pub(crate) struct Fetched {
    pub file: NamedTempFile,
    pub at: ReplicationOffset,
    pub(super) slots: Option<Slots>,
}

impl Fetched {
    /// A replica passes on the changes of its primary without a `SELECT` of its own, so the file
    /// names the database.
    pub(super) fn later_changes(&self) -> Result<Changes, Failure> {
        Ok(Changes::new(self.at.offset, dumps::stream_database(self.file.path())?))
    }
}

/// A server, and its changes on their way to the destination.
pub(crate) struct Primary<'a> {
    servers: &'a Servers<'a>,
    /// It changes after a failover in a cluster.
    address: RefCell<String>,
    /// In a cluster: the slots of this primary, and the addresses of all nodes.
    cluster: Option<(Slots, &'a [String])>,
    pub(super) spool: Spool,
    /// The position behind everything in the spool.
    received: RefCell<ReplicationOffset>,
}

impl<'a> Primary<'a> {
    pub(crate) fn new(
        servers: &'a Servers<'a>,
        address: &str,
        cluster: Option<(Slots, &'a [String])>,
    ) -> io::Result<Primary<'a>> {
        Ok(Primary {
            servers,
            address: RefCell::new(address.to_owned()),
            cluster,
            spool: Spool::new()?,
            received: RefCell::new(ReplicationOffset { history: String::new(), offset: 0 }),
        })
    }

    pub(super) fn address(&self) -> String {
        self.address.borrow().clone()
    }

    pub(super) fn slots(&self) -> Option<Slots> {
        self.cluster.as_ref().map(|(slots, _)| slots.clone())
    }

    pub(super) fn received(&self) -> u64 {
        self.received.borrow().offset
    }

    pub(super) fn failure(&self, error: &impl std::fmt::Display) -> Failure {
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

    async fn join(
        &self,
        from: Option<&ReplicationOffset>,
    ) -> Result<(RedisReplica, SyncKind), JoinError> {
        let user = self.servers.source.user.as_ref().map(|user| (&*user.name, &*user.password));
        RedisReplica::join(&self.address(), self.servers.tls.as_ref(), user, from).await
    }

    /// Joins the server, and stores its dump file. `on_bytes` gets the length of each chunk.
    pub(crate) async fn fetch(
        &self,
        on_bytes: impl Fn(u64),
    ) -> Result<(RedisReplica, Fetched), JoinError> {
        let (mut replica, SyncKind::FromDump(at)) = self.join(None).await? else {
            return Err(io::Error::other("it did not send its data").into());
        };
        let mut file = NamedTempFile::new()?;
        let mut len_bytes = 0;
        let received = replica.dump(|bytes| {
            quorate_backup::check_temporary_space(len_bytes, bytes.len() as u64)?;
            len_bytes += bytes.len() as u64;
            on_bytes(bytes.len() as u64);
            file.write_all(bytes)
        });
        received.await?;
        Ok((replica, Fetched { file, at, slots: self.slots() }))
    }

    /// Receives changes, and connects again when the connection is lost. Ends only with a failure.
    pub(super) async fn receive(
        &self,
        mut replica: RedisReplica,
        from: ReplicationOffset,
    ) -> Failure {
        self.received.replace(from);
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
                cluster
                    .primary_of(slots)
                    .inspect(|found| drop(self.address.replace((*found).to_owned())));
                return;
            }
        }
    }

    /// The offset that the server has reached.
    pub(super) async fn offset(&self) -> Option<u64> {
        let info = self.servers.ask(&self.address(), &[b"INFO", b"replication"]).await.ok()?;
        info_field(&info, "master_repl_offset")?.parse().ok()
    }

    async fn check_link(&self) -> Result<(), Failure> {
        let info = self.servers.ask(&self.address(), &[b"INFO", b"replication"]).await;
        if info.is_ok_and(|info| info_field(&info, "master_link_status") == Some("down")) {
            return Err(self.failure(&"it is a replica that has lost its primary, so its data can be old. Import from the primary, or promote it"));
        }
        Ok(())
    }
}

/// Fails if the servers may not have all data: slots move, or a replica has lost its primary.
pub(super) async fn check_complete(primaries: &[Primary<'_>]) -> Result<(), Failure> {
    try_join_all(primaries.iter().map(Primary::check_link)).await?;
    try_join_all(primaries.iter().map(Primary::check_slots)).await.map(drop)
}

/// Reads the files of all primaries into `reader`. Changes are received meanwhile.
pub(super) async fn read_dumps(
    mut reader: DumpReader,
    files: Vec<Fetched>,
    skips_unsupported: bool,
) -> Result<Dump, Failure> {
    let reading = move || {
        for Fetched { file, slots, .. } in files {
            let is_own = |key: &[u8]| slots.as_ref().is_none_or(|slots| slots.has_key(key));
            let moved = || Failure::new(format!("nothing was imported: {SLOTS_MOVE}"));
            dumps::read(file.path(), &mut reader, |key| {
                is_own(key).then_some(()).ok_or_else(moved)
            })?;
        }
        Dump::of(reader, skips_unsupported)
    };
    on_thread(reading).await
}
