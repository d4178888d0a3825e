//! The front end for Redis clients.
//!
//! **Problem.** Clients in many languages expect exactly Redis' behavior. They send hundreds of
//! commands at once or one at a time, and in both cases most of a command's cost is in this crate.
//! **Idea.** Everything that has arrived is parsed at once. Consecutive data commands go to the
//! [`Store`] as one batch, and all replies are sent with one write. Connection and server commands
//! are handled here; data and permissions are behind the store.
//!
//! **Invariants.** The commands of a connection take effect in the order of their arrival, and the
//! replies have the same order. Data commands of different connections share no lock in this crate.
//! Every queue or buffer that clients can fill is bounded.
//!
//! **Source.** The behavior of Redis 8.8, which tests compare byte for byte.
//! `docs/reference/redis.md` lists the deviations.

#![forbid(unsafe_code)]

mod accounts;
mod acl;
mod activity;
mod busy_time;
mod client_memory;
mod clients;
mod commands;
mod config;
mod connected;
mod connection;
mod failure;
mod info;
mod listener;
mod mailbox;
mod memory;
mod monitors;
mod outages;
mod pool;
mod port;
mod refused_watches;
mod reply_code;
mod separation;
mod server_command;
mod slow_log;
mod standby;
mod state;
mod statistics;
mod store;
mod table;
mod threads;
mod transaction;
mod visible_topics;
mod wire;

pub use accounts::{AccountUsage, Accounts, Charge, ConnectionLimit, Holder, Owner, PortKind};
pub use acl::Acl;
pub use commands::sentinel::{MASTER_NAME, sentinel_master};
pub use config::Config;
pub use failure::CommandFailure;
pub use info::{Address, DatabaseInfo, Info, NodeInfo, ShardInfo, Synced};
pub use listener::{ServeError, serve};
pub use memory::{Memory, Reserved};
pub use pool::{Pool, Purpose, WRITE_COPIES};
pub use quorate_redis_data::VALUE_LEN_MAX_BYTES;
pub use reply_code::{ReplyCode, is_maxmemory, root_error};
pub use separation::run_fairly;
pub use slow_log::{SLOW_ARGUMENTS_MAX, SlowLog};
pub use standby::{BeforeSleep, DiskWork};
pub use store::{AuthFailure, Client, DumpFile, Homes, Login, Quorum, Session, Store};
pub use threads::Threads;
