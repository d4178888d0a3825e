//! All integration tests of this crate. One program is built faster than one for each file.

mod codec;
mod costs;
mod document;
mod eviction;
mod field_expiry;
mod large;
mod leaderboard;
mod model;
mod prefetch;
mod pubsub;
mod rdb;
mod redis;
mod replica_stream;
mod replicas;
mod row_layout;
mod rows;
mod sandbox;
mod scenarios;
mod scripts;
mod state_hash;
mod transactions;
mod undo;
mod untrusted;
