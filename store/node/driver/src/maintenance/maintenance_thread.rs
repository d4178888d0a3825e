//! The maintenance thread does slow work that is not urgent.
//!
//! It regularly makes the tables durable, so that the log before them can be dropped. It reads
//! snapshots and old entries for followers that are far behind, and limits the space that these
//! entries take.

use crate::observe::disk_space::CHECK_INTERVAL;
use crate::replication::log_thread::{LogJob, LogSender};
use crate::replication::maintenance_job::MaintenanceJob;
use crate::runtime::handle::HandleInner;
use crate::runtime::inbox::Event;
use crate::runtime::peer_directory::PeerDirectory;
use crate::runtime::shard_handle::ShardHandle;
use crate::runtime::shared::NodeShared;
use quorate_node::{ChunkRequest, Input, LogRequest, SnapshotReader};
use quorate_storage::{Location, RetentionLimits, WalReader};
use quorate_table::TableError;
use quorate_types::{GroupId, LogIndex};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

/// Tables are made durable when the log has grown by a segment, or after this time if anything has
/// changed.
const PERSIST_INTERVAL: Duration = Duration::from_secs(30);
/// The same while the log has a damaged segment.
const REPAIR_INTERVAL: Duration = Duration::from_secs(1);
/// How often the limits of the log are computed.
const LIMIT_INTERVAL: Duration = Duration::from_millis(250);
/// The same while nothing is written. It looks at the tables of each keyspace.
const IDLE_LIMIT_INTERVAL: Duration = Duration::from_secs(5);
/// A snapshot is released if nobody has read from it for this time, or up to twice as long.
const FORGET_INTERVAL: Duration = Duration::from_secs(30);

/// The state of one shard in this thread.
struct Maintained {
    shard: Arc<ShardHandle>,
    /// Snapshots that are being sent.
    snapshots: SnapshotReader,
    /// The tables are durable up to here.
    durable: LogIndex,
}

/// The state of the thread.
pub struct Maintenance {
    node: Arc<HandleInner>,
    groups: BTreeMap<GroupId, Maintained>,
    log: LogSender,
    /// `None` for a node in memory.
    reader: Option<WalReader>,
    /// The limits that the log has, and when they were computed.
    limits: (RetentionLimits, Instant),
    /// How much the log had written then.
    limited_at_bytes: u64,
    /// When the tables were last made durable, and how much the log had written then.
    persisted: (Instant, u64),
    forgot_at: Instant,
}

impl Maintenance {
    pub fn new(node: Arc<HandleInner>, log: LogSender, reader: Option<WalReader>) -> Maintenance {
        let now = Instant::now();
        let limits = (RetentionLimits::NONE, now);
        let persisted = (now, 0);
        Maintenance {
            node,
            groups: BTreeMap::new(),
            log,
            reader,
            limits,
            limited_at_bytes: u64::MAX,
            persisted,
            forgot_at: now,
        }
    }

    /// Runs until [`MaintenanceJob::Stop`], and then makes the tables durable once more.
    pub fn run(mut self, jobs: &mpsc::Receiver<MaintenanceJob>) {
        loop {
            let done = match jobs.recv_timeout(CHECK_INTERVAL) {
                Ok(MaintenanceJob::ReadSnapshot { group, request }) => {
                    if let Some(maintained) = self.groups.get_mut(&group) {
                        read_snapshot(maintained, &request, &self.node.peer_directory);
                    }
                    Ok(())
                }
                Ok(MaintenanceJob::ReadLog { group, request, location }) => {
                    self.read_log(group, request, location);
                    Ok(())
                }
                Ok(MaintenanceJob::Persist { group, index }) => self
                    .groups
                    .get(&group)
                    .map_or(Ok(()), |maintained| persist_one(maintained, index, &self.node.shared)),
                Ok(MaintenanceJob::Open { shard, durable }) => {
                    let group = shard.group.id;
                    let snapshots = SnapshotReader::default();
                    self.groups.insert(group, Maintained { shard, snapshots, durable });
                    Ok(())
                }
                Ok(MaintenanceJob::Close { group, done }) => {
                    // The sender deletes the tables once `done` is dropped.
                    self.groups.remove(&group);
                    drop(done);
                    Ok(())
                }
                Err(RecvTimeoutError::Timeout) => Ok(()),
                Ok(MaintenanceJob::Stop) | Err(RecvTimeoutError::Disconnected) => {
                    let _ = persist(&mut self.groups, &self.node.shared);
                    return;
                }
            };

            self.forget_idle();
            self.limit_log();
            let done = done.and_then(|()| self.persist_if_due());
            // Any thread may have found the tables full. Nothing could be dropped from the log now.
            if self.node.shared.has_full_tables() {
                self.log.stop();
            }
            // After an error of the tables, the node has failed.
            if done.is_err() {
                return;
            }
        }
    }

    fn read_log(&mut self, group: GroupId, request: LogRequest, location: Option<Location>) {
        let Some(Maintained { shard, .. }) = self.groups.get(&group) else { return };
        let LogRequest { to, first, max_bytes, .. } = request;
        let read = self
            .reader
            .as_mut()
            .zip(location)
            .map(|(reader, location)| reader.read(location, max_bytes));
        let entries = read.unwrap_or(Ok(Vec::new())).unwrap_or_else(|error| {
            tracing::error!(
                keyspace = shard.group.name(),
                group = group.0,
                member = self.node.peer_directory.name_of(to),
                %error,
                "cannot read the log for a member"
            );
            Vec::new()
        });
        shard.inbox.complete(Event::Input(Input::LogRead { group, to, first, entries }));
    }

    fn forget_idle(&mut self) {
        if self.forgot_at.elapsed() >= FORGET_INTERVAL {
            self.forgot_at = Instant::now();
            self.reader.iter_mut().for_each(WalReader::clear);
            for Maintained { shard, snapshots, .. } in self.groups.values_mut() {
                snapshots.forget_idle(*shard.group.applied.borrow());
            }
        }
    }

    fn limit_log(&mut self) {
        let shared = &self.node.shared;
        let written_bytes = shared.log_written_bytes.load(Ordering::Relaxed);
        let is_idle = written_bytes == self.limited_at_bytes && !shared.disk_space.is_low_here();
        if self.limits.1.elapsed() < if is_idle { IDLE_LIMIT_INTERVAL } else { LIMIT_INTERVAL } {
            return;
        }
        self.limited_at_bytes = written_bytes;
        // The shards of a keyspace share their tables.
        let registry = self.node.registry.load_full();
        let tables = registry
            .keyspaces
            .values()
            .map(|hosted| hosted.shards[0].group.persist_handle().len_bytes());
        let limits = shared
            .disk_space
            .retention_limits(shared.log_disk_bytes.load(Ordering::Relaxed), tables.sum());
        if std::mem::replace(&mut self.limits, (limits, Instant::now())).0 != limits {
            self.log.send(LogJob::Limit(limits));
        }
    }

    fn persist_if_due(&mut self) -> Result<(), ()> {
        let shared = &self.node.shared;
        let elapsed = self.persisted.0.elapsed();
        let written_bytes = shared.log_written_bytes.load(Ordering::Relaxed);
        // The log can delete a damaged segment only when the tables have its entries.
        let has_damage = shared.integrity.has_damaged_segments.load(Ordering::Relaxed)
            && elapsed >= REPAIR_INTERVAL;
        let has_grown = has_damage
            || written_bytes - self.persisted.1 >= self.node.config.storage.segment_bytes;
        let is_awaited = shared.disk_space.awaits_flush() && elapsed >= CHECK_INTERVAL;
        if !(has_grown || is_awaited || elapsed >= PERSIST_INTERVAL) {
            return Ok(());
        }
        self.persisted = (Instant::now(), written_bytes);
        for Maintained { shard, .. } in self
            .groups
            .values()
            .filter(|maintained| has_grown && !maintained.shard.group.has_leader)
        {
            shard.inbox.complete(Event::Input(Input::LogGrown { group: shard.group.id }));
        }
        persist(&mut self.groups, shared)?;
        shared.disk_space.on_flushed();
        shared.log_persisted_bytes.store(written_bytes, Ordering::Relaxed);
        Ok(())
    }
}

fn read_snapshot(
    maintained: &mut Maintained,
    request: &ChunkRequest,
    peer_directory: &PeerDirectory,
) {
    let to = request.to;
    let keyspace = maintained.shard.group.name();
    let group = maintained.shard.group.id.0;
    let member = peer_directory.name_of(to);

    let read = maintained.snapshots.read(&maintained.shard.group.stored(), request);
    let chunk = read.unwrap_or_else(|error| {
        tracing::error!(keyspace, group, member, %error, "cannot read a snapshot");
        None
    });
    if let Some(chunk) = chunk.as_ref().filter(|_| request.index.is_none()) {
        let index = chunk.meta.index.0;
        tracing::info!(keyspace, group, member, index, "sending a snapshot to a member");
    }
    if chunk.as_ref().is_some_and(|chunk| chunk.last) {
        tracing::info!(keyspace, group, member, "sent the last chunk of a snapshot");
    }

    let input = Input::SnapshotRead { group: maintained.shard.group.id, to, chunk };
    maintained.shard.inbox.complete(Event::Input(input));
}

/// Makes the tables of all changed groups durable.
fn persist(groups: &mut BTreeMap<GroupId, Maintained>, shared: &NodeShared) -> Result<(), ()> {
    for maintained in groups.values_mut() {
        let applied = *maintained.shard.group.applied.borrow();
        if applied <= maintained.durable {
            continue;
        }
        persist_one(maintained, applied, shared)?;
        maintained.durable = applied;
    }
    Ok(())
}

/// Makes the tables of one group durable. Their state has `index` or a later one.
fn persist_one(maintained: &Maintained, index: LogIndex, shared: &NodeShared) -> Result<(), ()> {
    let group = maintained.shard.group.id;
    let tables = maintained.shard.group.persist_handle();
    let written_bytes = shared.log_written_bytes.load(Ordering::Relaxed);
    let on_progress = || shared.table_sync.on_progress(Instant::now());
    let persisted = shared.table_sync.run(written_bytes, || tables.persist_reporting(&on_progress));
    let input = match &persisted {
        Ok(()) => Input::Durable { group, index },
        Err(error) => {
            let is_full = matches!(error, TableError::Full);
            shared.fail_tables(&maintained.shard.group.name(), &error.to_string(), is_full);
            Input::MachineFailed { group }
        }
    };
    maintained.shard.inbox.complete(Event::Input(input));
    persisted.map_err(drop)
}
