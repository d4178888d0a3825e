//! Connections to Redis servers, with or without TLS: as a client, and as a replica that gets all
//! data and every change.

#![forbid(unsafe_code)]

mod link;
mod replica;

pub use link::RedisLink;
pub use replica::{JoinError, RedisReplica, ReplicationOffset, SyncKind};
