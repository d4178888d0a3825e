//! All integration tests of this crate. One program is built faster than one for each file.

mod ahead;
mod codec;
mod document;
mod eviction;
mod large;
mod leaderboard;
mod model;
mod pubsub;
mod rdb;
mod redis;
mod replicas;
mod row_layout;
mod rows;
mod sandbox;
mod scenarios;
mod scripts;
mod state_hash;
mod transactions;
mod undo;
