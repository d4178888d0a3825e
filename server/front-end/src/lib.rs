//! What the client ports of a node share: logins, budgets, etcd's v3 calls, and the sessions of
//! Redis clients.
//!
//! **Problem.** Clients in many languages expect exactly etcd's messages, error codes and texts,
//! and most of a small request's cost is in this crate. **Idea.** Each call becomes one request to
//! the node's [`Handle`](quorate_driver::Handle), and the outcome is converted back. Between HTTP/2
//! and the handle, there is only a small gRPC layer (`grpc`), which passes keys and values on
//! without copying them.
//!
//! **Invariants.** Nothing is decided here that replicas must agree on. A write with an unknown
//! outcome returns `Unavailable` or `DeadlineExceeded`, never a code that means "not done". Every
//! queue that clients can fill is bounded.
//!
//! **Source.** etcd's API reference and the behavior of etcd 3.6. Modules name their deviations.

#![forbid(unsafe_code)]

mod access;
pub mod budget;
mod call_error;
pub mod client;
pub mod connections;
pub mod error;
pub mod etcd;
mod failure;
mod flag;
pub mod grpc;
pub mod initial_root;
pub mod limits;
mod metadata;
mod observe;
pub mod options;
mod outcome;
pub mod page;
mod password_hash;
mod passwords;
mod pipe;
pub mod redis;
mod renewals;
pub mod request_body;
mod requests;
pub mod server;
mod services;
pub mod tls;
pub mod unread_input;

pub use access::{AuthOptions, AuthOptionsError, JwtKeys, Principal, TokenKind};
pub use connections::Connections;
pub use initial_root::{InitialRoot, InitialRootError, StartBarrier};
pub use metadata::session;
pub use metadata::staleness;
pub use observe::audit;
pub use observe::counters;
pub use observe::counters::Counters;
pub use observe::monitor_state;
pub use observe::monitor_state::Monitor;
pub use observe::overviews;
pub use observe::rotations::rotations;
pub use options::{COMPATIBILITY_VERSION, Port, ServerOptions, WRITE_OVERHEAD_LEN_BYTES};
pub use redis::{RedisSession, RedisStore};
pub use requests::gate;
pub use requests::home;
pub use requests::http_request;
pub use requests::large_requests;
pub use requests::response;
pub use services::command_keys;
pub use services::record_store;
pub use services::record_store::NodeRecordStore;
pub use services::sagas;
pub use services::sagas::{Sagas, start_sagas};
