//! A CRDT for Redis commands: every replica accepts writes, and all replicas converge.
//!
//! **Problem.** In a keyspace without a leader, each replica executes commands by itself. The other
//! replicas learn of the writes later, and each in a different order. They must still end up with
//! the same data.
//!
//! **Idea.** Each string, hash field, set member and score has a *register*: its value and the
//! timestamp of its last write. A command is evaluated on one replica. Its writes become an
//! [`Update`], a list of *deltas* (small units of state). Other replicas merge these by keeping the
//! newer timestamp, so the order of updates does not matter, and neither does receiving one twice.
//!
//! | concurrent commands on | result |
//! |---|---|
//! | a string, hash field, set member, score or time to live | the last write or removal wins |
//! | a counter (`INCR`, `HINCRBY`, `ZINCRBY`, …) | all increments add up |
//! | a counter, one of them a write or removal | the write or removal wins, sometimes over later increments too |
//! | a score with `GT` or `LT`, a HyperLogLog, a bitmap | the best score; all elements; all bits |
//! | a key, while a replica evicts it or finds it expired | only what that replica has seen is deleted |
//! | a leaderboard | its `MERGE` rule: `max`, `min`, `sum` or `last` |
//! | a key, one of them `DEL` or `FLUSHDB` | everything older is deleted, everything newer stays |
//! | a key, as different types | the type of the last write replaces the other |
//!
//! "Last" means the highest [`Timestamp`](quorate_types::Timestamp). It follows the writer's wall
//! clock, but is always later than all timestamps that the writer had seen. `tests/scenarios.txt`
//! has an example of each rule. [`refusal`] says which commands cannot be merged, and why.
//!
//! The modules, from the bottom up: `register` is the CRDT for a single element, and `state` merges
//! all of them. `registers` shows them in a [`Dataset`](quorate_redis_data::Dataset), where clients
//! read, and keeps only recent ones in memory. A plain `SET` needs none (`direct_writes`). `write`
//! and `update_builder` turn commands into deltas.
//!
//! **Invariant:** replicas that have the same updates show the same data, whatever order the
//! updates came in.
//!
//! **Invariant:** after each call, the dataset shows exactly what the registers contain.
//!
//! **Limit:** changed registers and tombstones stay in memory until their rows are written, at
//! about 400 bytes each. Tombstones and expired values leave it only by [`MergedData::spill`], or
//! when every replica has them.
//!
//! Sources: Shapiro et al., "A comprehensive study of convergent and commutative replicated data
//! types" (2011); Almeida, Shoker, Baquero, "Delta state replicated data types" (2018).

#![forbid(unsafe_code)]

mod bitmap;
pub mod bugs;
mod codec;
mod data;
mod delta;
mod direct_writes;
mod register;
mod register_map;
mod registers;
mod rows;
mod scripts;
mod show;
mod sorted;
mod stamp;
mod state;
mod supported;
mod update_builder;
mod update_size;
mod value;
mod write;

pub use codec::EMPTY_UPDATE;
pub use data::{DecodedUpdate, Evaluated, MergedData};
pub use rows::{Chunk, TABLES, divide_chunk, rows_since};
pub use sorted::SortedRegisters;
pub use supported::{Terms, refusal};
pub use update_builder::Update;
pub use update_size::{UPDATE_LEN_MAX_BYTES, update_len_bytes};
