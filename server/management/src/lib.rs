//! What a node serves to operators: health, status, metrics, the console, and changes of keyspaces
//! and backups.
//!
//! **Invariant.** No request for data passes through this crate, so a release build spends little
//! time on it. An `async fn` is compiled in the crate that awaits it, so only boxed futures leave
//! this one.

#![forbid(unsafe_code)]

mod audit_log;
mod backup;
mod catalog;
pub mod console;
mod health;
mod jobs;
mod locks;
mod metrics;
mod monitor;
mod owned;
mod recovery;
mod request;
pub mod routes;
mod scrub;
mod status;
mod vars;

pub use backup::{BackupInfo, BackupRequest};
pub use catalog::transfer::{
    Conversion, ConvertRequest, CopyRequest, IncompatibleKeyInfo, LIMITS_OF_SHARDS,
};
pub use catalog::{KeyspaceInfo, KeyspaceList, KeyspacePhase};
pub use jobs::preview::{ChangeKind, DatabaseChanges, PreviewInfo, SampleInfo};
pub use jobs::{JobInfo, JobKind, JobList, JobPhase, LoadRequest, ReplaceRequest};
pub use metrics::METRICS;
pub use recovery::{AffectedShard, OpenTransaction, RecoveryPlan, RecoveryRequest, ShardOutcome};
pub use scrub::{MemberScrub, ScrubProgress, ScrubRequest};

use quorate_front_end::server::Server;
use std::sync::Arc;
use tokio::task::JoinSet;

/// Adds the task that observes a node. Of several ports of a node, only one runs it.
pub fn start(server: &Arc<Server>, tasks: &mut JoinSet<()>) {
    tasks.spawn(monitor::observe(server.clone()));
}
