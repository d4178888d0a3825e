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
mod admission;
pub mod audit;
mod blame;
pub mod budget;
mod call;
pub mod client;
pub mod command_keys;
pub mod connections;
pub mod counters;
mod credentials;
pub mod error;
pub mod etcd;
mod exchange;
mod flag;
pub mod gate;
pub mod grpc;
pub mod home;
pub mod http_request;
pub mod initial_root;
pub mod large_requests;
mod leadership;
pub mod limits;
mod member_option;
pub mod monitor_state;
mod numbered;
pub mod options;
pub mod overviews;
pub mod page;
mod passwords;
mod pipe;
pub mod record_store;
pub mod redis;
mod renewals;
pub mod request_body;
mod request_trace;
pub mod response;
pub mod sagas;
pub mod server;
pub mod session;
mod slow_log;
pub mod staleness;
pub mod tls;
pub mod unread_input;

pub use access::{AuthOptions, AuthOptionsError, JwtKeys, Principal, TokenKind};
pub use connections::Connections;
pub use counters::Counters;
pub use initial_root::{InitialRoot, InitialRootError, StartBarrier};
pub use monitor_state::Monitor;
pub use options::{COMPATIBILITY_VERSION, Port, ServerOptions, WRITE_OVERHEAD_LEN_BYTES};
pub use record_store::NodeRecordStore;
pub use redis::{RedisSession, RedisStore};
pub use sagas::{Sagas, start_sagas};
