//! Tools for operators: they set up, inspect, change, back up and measure a cluster.
//!
//! The options of each tool are a struct `Args`, whose fields are also the flags of its command.

#![forbid(unsafe_code)]

mod api;
pub mod audit;
pub mod backup;
pub mod bench;
pub mod check_limits;
mod checkup;
pub mod collector;
mod findings;
pub mod import;
pub mod init;
pub mod job;
pub mod keyspace;
mod load;
pub mod member;
mod preview;
pub mod redis;
pub mod redis_keys;
pub mod role;
mod rotations;
pub mod saga;
pub mod snapshot;
pub mod status;
pub mod survey;
mod time_text;
pub mod user;
