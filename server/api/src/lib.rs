//! The front end for clients: etcd's v3 API over gRPC and as JSON over HTTP, and HTTP for health, version and metrics,
//! on one port.
//!
//! **Problem.** Clients in many languages expect exactly etcd's messages, error codes and texts, and most of a small
//! request's cost is in this crate. **Idea.** Each call becomes one request to the node's
//! [`Handle`](quorate_driver::Handle), and the outcome is converted back. Between HTTP/2 and the handle, there is only
//! a small gRPC layer (`grpc`), which passes keys and values on without copying them.
//!
//! **Invariants.** Nothing is decided here that replicas must agree on. A write with an unknown outcome returns
//! `Unavailable` or `DeadlineExceeded`, never a code that means "not done". Every queue that clients can fill is
//! bounded.
//!
//! **Source.** etcd's API reference and the behavior of etcd 3.6. Modules name their deviations.

#![forbid(unsafe_code)]

mod access;
mod admission;
#[cfg(all(test, debug_assertions))]
mod amplification;
mod audit;
mod authority;
mod budget;
mod call;
mod client;
mod command_keys;
mod connections;
pub mod console;
mod copy;
mod counters;
mod error;
mod etcd;
mod flag;
#[doc(hidden)]
pub mod fuzzing;
mod grpc;
mod http_api;
mod initial_root;
#[cfg(test)]
mod isolation;
mod json_api;
mod large_requests;
mod leadership;
mod limits;
mod listener;
mod member_option;
mod monitor;
mod monitor_state;
mod numbered;
mod options;
mod overviews;
mod passwords;
mod redis;
mod renewals;
mod repair;
mod request_body;
mod request_trace;
mod response;
mod sagas;
mod server;
mod session;
mod slow_log;
mod staleness;
mod tls;
mod write_batching;

pub use access::{AuthOptions, AuthOptionsError, JwtKeys, TokenKind};
pub use connections::Connections;
pub use copy::{CopyMode, CopyPosition, CopyRequest, CopyResponse};
pub use counters::Counters;
pub use http_api::{
    AffectedShard, BackupInfo, BackupRequest, KeyspaceInfo, KeyspaceList, KeyspacePhase, METRICS,
    OpenTransaction, RecoveryPlan, RecoveryRequest, ShardOutcome, api_sections,
};
pub use initial_root::{Gate, InitialRoot, InitialRootError};
pub use listener::{ServeError, serve};
pub use monitor_state::Monitor;
pub use options::{COMPATIBILITY_VERSION, Port, ServerOptions, WRITE_OVERHEAD_LEN_BYTES};
pub use redis::{RedisSession, RedisStore};
pub use sagas::{NodeRecordStore, Sagas, start_sagas};
