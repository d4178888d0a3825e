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
//! machine.
//!
//! | folder | task | threads |
//! |---|---|---|
//! | `requests` | the calls of front ends and embedding programs | those of the callers; `defragment` |
//! | `replication` | runs the cores of the shards, and the log | an `executor` for each worker; `log`, `catalog`, `keepalive` |
//! | `runtime` | queues, shared state and state machines | an `apply` thread for each busy machine; `timers`, `pubsub` |
//! | `transport` | messages between nodes | those of the executors |
//! | `maintenance` | durable tables, repairs, the controller and the backup | `tables`, `scrub`, `backup` |
//! | `observe` | what a node measures and records | those of the callers |
//! | `startup` | starts and stops a node | `load`, `disk`, `memory` |
//!
//! A node has about one worker for every two cores, and at most eight. Keyspaces without a leader
//! get as many again. The header of each folder names its locks and their order.
//!
//! No executor waits for a disk, so a slow disk does not delay heartbeats. Short work needs no
//! other thread: a Redis connection executes its own requests, and a thread runs the actors that it
//! has sent messages to (`actors`).
//!
//! Front ends and embedding programs use a [`Handle`] from any thread. A program that wants its own
//! store without a port opens [`Quorate`].

#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod bugs;
mod clock;
mod config;
mod embedded;
mod maintenance;
mod observe;
mod peer_auth;
mod replication;
mod requests;
mod runtime;
mod start_error;
mod startup;
mod transport;

pub use clock::set_clock_ahead;
pub use config::{CrashLoopOptions, NodeConfig, StorageOptions, Timing, node_id};
pub use embedded::{Error, LeaseKeeper, Quorate, Watched, Watcher};
pub use maintenance::members_file::members_text;
pub use observe::audit::{AuditEvent, AuditKind, AuditLog, AuditRecord, audit_name};
pub use observe::backup_progress::{BackupProgress, KeyspaceProgress};
pub use observe::client_meters::{ClientMeters, Requester, SLOW_CALL, SlowRequest};
pub use observe::disk_space::is_disk_low;
pub use observe::history::{Availability, KeyspaceSample, OutcomeCounts, Resolution, Sample};
pub use observe::integrity::ScrubReport;
pub use observe::meters::{Meters, PeerTraffic, Traffic};
pub use observe::monitoring::StatusSource;
pub use observe::password_uses::{PasswordUse, PasswordUses};
pub use observe::recovery_report::{PreparedTransaction, RecoveryReport};
pub use observe::responses::{ResponseOutcome, Responses};
pub use observe::user_meters::{UserCounts, UserMeter};
pub use observe::wait_times::{Cause, Evidence, LongestWait, Pressure};
pub use peer_auth::{PeerSecret, PeerTransition, SecretError};
pub use quorate_control::monitor::MemberHealth;
pub use quorate_kv::Quota;
pub use quorate_membership::Member;
pub use quorate_membership::failure_detector::{MemberState, PhiThreshold};
pub use quorate_node::links::LinkStatus;
pub use quorate_node::{AutoCompaction, EntryId, MaintenanceOptions};
pub use quorate_recovery::{
    LoadCounts, LoadProgress, OpenError, RESTORED, RestoreError, RestoredData,
};
pub use quorate_router::{
    BackupFailure, BackupStep, ReplyBudget, RoutedResponse, SeenConversions, SeenUpdates,
    ShardPositions,
};
pub use quorate_storage::{SNAPSHOT_SOCKET, check_data_dir};
pub use quorate_table::TableError;
pub use quorate_types::RequestFailure;
pub use replication::peers::is_exposed;
pub use requests::activity::{
    CLIENT_SAMPLED_ONE_IN, counted_if, is_counted, is_error_counted, without_client,
};
pub use requests::catalog::{ChangeError, Changed};
pub use requests::jobs::IncompatibleKeys;
pub use requests::keyspace::{Freshness, Keyspace, RequestOptions};
pub use requests::quota::ConnectionPermits;
pub use requests::redis::{Backup, Pending, RedisOptions, SessionPosition};
pub use requests::room::FullReplica;
pub use requests::watch_stream::{WatchSender, WatchStream};
pub use runtime::actors::{help_before_sleep, help_if_overdue};
pub use runtime::handle::{Handle, LogCounters};
pub use runtime::notifications_file::restore_notifications;
pub use runtime::pubsub::PubSub;
pub use runtime::shard_handle::ShardHandle;
pub use runtime::shared::NodeFailure;
pub use runtime::turns::note_steps;
pub use start_error::StartError;
pub use startup::open::restore;
pub use startup::open::{allow_move, fork};
pub use startup::start::{Running, start, start_on};
#[doc(hidden)]
pub use transport::fuzzing;
pub use transport::{DIALER_LEN_BYTES, dialer};
