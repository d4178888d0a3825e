//! Runs a node on real threads, disks and sockets.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let dir = tempfile::tempdir()?;
//! let store = quorate_driver::Quorate::open(dir.path())?;
//! store.put("greeting", "hello").await?;
//! let pair = store.get("greeting").await?.expect("just written");
//! assert_eq!(pair.value, "hello");
//! store.close().await;
//! # Ok(()) }
//! ```
//!
//! `quorate-node` and `quorate-control` make all decisions. This crate connects them with the
//! machine. Each node has:
//! - executors: one loop per core (at most one per shard), with some of the Raft groups and the
//!   sockets to their peers;
//! - an apply thread for each group that is busy, with its state machine: etcd keys or Redis data;
//! - one thread that opens and closes keyspaces when the catalog changes;
//! - one log thread, which syncs the write-ahead log for all groups together;
//! - one maintenance thread for slow work;
//! - one thread that delivers published messages of other nodes.
//!
//! No executor waits for a disk, so a slow disk does not delay heartbeats. Short work needs no
//! other thread: a Redis connection executes its own requests, and a thread runs the actors that it
//! has sent messages to (`actors`).
//!
//! Front ends and embedding programs use a [`Handle`] from any thread. A program that wants its own
//! store without a port opens [`Quorate`].

#![forbid(unsafe_code)]

mod activity;
mod actors;
mod apply_thread;
mod archiving;
mod audit;
mod backup_progress;
mod bootstrapping;
mod busy_leader;
mod by_shard;
mod catalog;
mod client_meters;
mod clock;
mod config;
mod configured_keyspaces;
mod control;
mod crash_file;
mod crash_loop;
mod defragment;
mod deliveries;
mod disk_space;
mod embedded;
mod executor;
mod executor_thread;
mod executors;
mod handle;
mod healing;
mod history;
mod host;
mod inbox;
mod integrity;
mod job_queue;
mod jobs;
mod keepalive;
mod keyspace;
mod lanes;
mod load_meter;
mod loans;
mod log_thread;
mod maintenance;
mod maintenance_job;
mod member_statuses;
mod members_file;
mod membership;
mod meters;
mod monitoring;
mod node_identity;
mod notifications_file;
mod open;
mod peer_auth;
mod peer_clock;
mod peer_directory;
mod peer_monitor;
mod peers;
mod pool;
mod publish_order;
mod pubsub;
mod quota;
mod recovery_report;
mod recovery_survey;
mod redis;
mod registry;
mod responses;
mod round_trips;
mod sampling;
mod script_memory;
mod scrub;
mod shard_handle;
mod shard_status;
mod shared;
mod shared_executor;
mod start;
mod start_error;
mod threads;
mod tickets;
mod traced;
mod transport;
mod turns;
mod usage;
mod wait_times;
mod waiters;
mod watch_stream;

pub use activity::{CLIENT_SAMPLED_ONE_IN, counted_if, is_counted, without_client};
pub use actors::{help_before_sleep, help_if_overdue};
pub use audit::{AuditEvent, AuditKind, AuditLog, AuditRecord, audit_name};
pub use backup_progress::{BackupProgress, KeyspaceProgress};
pub use catalog::{ChangeError, Changed};
pub use client_meters::{ClientMeters, Requester, SLOW_CALL, SlowRequest};
pub use clock::set_clock_ahead;
pub use config::{CrashLoopOptions, NodeConfig, StorageOptions, Timing, node_id};
pub use embedded::{Error, LeaseKeeper, Quorate, Watched, Watcher};
pub use handle::{Handle, LogCounters};
pub use history::{Availability, KeyspaceSample, Sample};
pub use integrity::ScrubReport;
pub use jobs::Misfits;
pub use keyspace::{Freshness, Keyspace, RequestOptions};
pub use members_file::members_text;
pub use meters::{Meters, PeerTraffic, Traffic};
pub use monitoring::StatusSource;
pub use notifications_file::restore_notifications;
pub use open::restore;
pub use open::{allow_move, fork};
pub use peer_auth::{PeerSecret, PeerTransition, SecretError};
pub use peers::is_exposed;
pub use pubsub::PubSub;
pub use quorate_control::monitor::MemberHealth;
pub use quorate_kv::Quota;
pub use quorate_membership::Member;
pub use quorate_membership::failure_detector::{MemberState, PhiThreshold};
pub use quorate_node::links::LinkStatus;
pub use quorate_node::{AutoCompaction, EntryId, MaintenanceOptions};
pub use quorate_recovery::{OpenError, RESTORED, RestoreError, RestoredData};
pub use quorate_router::{
    BackupFailure, BackupStep, ReplyBudget, RoutedResponse, SeenUpdates, ShardPositions,
};
pub use quorate_storage::check_data_dir;
pub use quorate_table::TableError;
pub use quorate_types::RequestFailure;
pub use quota::ConnectionPermits;
pub use recovery_report::{PreparedTransaction, RecoveryReport};
pub use redis::{Backup, Pending, RedisOptions, RedisShard, SessionPosition};
pub use responses::{ResponseOutcome, Responses};
pub use shared::NodeFailure;
pub use start::{Running, start, start_on};
pub use start_error::StartError;
#[doc(hidden)]
pub use transport::fuzzing;
pub use transport::{DIALER_LEN_BYTES, dialer};
pub use wait_times::{Cause, Evidence, LongestWait, Pressure};
pub use watch_stream::{WatchSender, WatchStream};
