//! The front end with a dataset in memory, as its clients see it.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic")]

mod administration;
mod amplification;
mod closing;
mod cluster;
mod commands;
#[path = "../in_memory/mod.rs"]
mod in_memory;
mod limits;
mod order;
mod outages;
mod pubsub;
mod redis;
mod secure;
mod server;
mod waiting;
