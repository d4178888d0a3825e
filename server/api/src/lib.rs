//! A client port: gRPC, etcd's calls as JSON, and the HTTP API.
//!
//! This crate accepts connections, routes requests, and handles the HTTP requests for data.
//! [`quorate_front_end`] has the state that connections share, and etcd's calls.
//! [`quorate_management`] has the pages for operators.

#![forbid(unsafe_code)]

#[cfg(all(test, debug_assertions))]
mod amplification;
mod authority;
mod charged_response;
#[doc(hidden)]
pub mod fuzzing;
mod http_api;
#[cfg(test)]
mod isolation;
mod json_api;
mod listener;
mod starting;
mod write_batching;

pub use http_api::api_sections;
pub use listener::{ServeError, serve};
pub use quorate_front_end::{
    AuthOptions, AuthOptionsError, COMPATIBILITY_VERSION, Connections, Counters, InitialRoot,
    InitialRootError, JwtKeys, Monitor, NodeRecordStore, Port, RedisSession, RedisStore, Sagas,
    ServerOptions, StartBarrier, TokenKind, WRITE_OVERHEAD_LEN_BYTES, start_sagas,
};
pub use starting::{PortProtocol, StartingPort};
