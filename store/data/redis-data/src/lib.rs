//! The data behind Redis commands.
//!
//! A [`Dataset`] contains numbered databases with strings, hashes, sets, lists, sorted sets and
//! streams. The leader of a replicated keyspace [evaluates](Dataset::evaluate) each [`Command`].
//! The result is a list of [`Effect`]s, which the log contains and every replica
//! [applies](Dataset::apply). Replies are the same as in Redis 8.8, byte for byte where Redis is
//! deterministic.
//!
//! `docs/reference/redis.md` lists the commands and deviations. ADR 0012 describes who can see data
//! before it is committed.
//!
//! Effects that were evaluated but never committed are [undone](Dataset::retract). Changes are
//! [written](Dataset::stage) to tables from time to time, and [loaded](Dataset::load) at startup.
//! Replicas compare [`Dataset::state_hash`].
//!
//! | module | content |
//! |---|---|
//! | `table`, `spec` | the list of all commands, with their arguments, keys and flags |
//! | `commands`, `context` | the implementation of each command; its access to the data |
//! | `execution` | runs commands, transactions and scripts; blocked clients |
//! | `databases` | keys, the effects that change them, undo, and the stored rows |
//! | [`value`], `collections` | the data types; the containers that they are built from |
//! | `limits` | eviction, and the budgets for memory and work |
//! | `shards` | requests of routers, and transactions across shards |
//! | `lua` | the interpreter for scripts |
//! | [`pubsub`] | messages for subscribers, and the invalidation of client caches |
//! | [`rdb`], `dump` | the format of Redis' dump files; writes values in that format |
//! | [`transfer`] | copies the data of a keyspace to another one |
//!
//! **Invariant:** replicas that applied the same effects are equal. Time and random numbers are
//! only arguments of the evaluation.
//!
//! **Invariant:** a rejected command changes nothing. Its only possible effects remove expired
//! keys, or store its script.

#![forbid(unsafe_code)]

mod argument;
pub mod bugs;
mod call;
mod collections;
mod command;
mod commands;
mod context;
mod databases;
mod dataset;
mod dump;
mod execution;
mod failure;
mod inspect;
mod interpreter;
mod key_span;
mod limits;
mod lua;
mod number;
mod pieces;
mod published;
pub mod pubsub;
pub mod rdb;
mod refusal;
mod replica_stream;
mod request;
mod rights;
mod scope;
mod shards;
mod slices;
mod sorted_rows;
mod spec;
mod table;
pub mod transfer;
pub mod value;

pub use crate::lua::{STEPS_MAX, Supervisor, script_name};
pub use collections::hash_seed::{HashSeed, key_digest};
pub use collections::read_counter::elements_read;
pub use command::{Command, ResourceLimit};
pub use commands::hyper_log_log::{hyper_log_log_of, hyper_log_log_union};
pub use commands::leaderboard::{
    RULES_FIELD, Spread, declares_leaderboard, needs_one_shard, rules_merge,
};
pub use commands::scan::scan_cursor;
pub use databases::codec::{EncodedEffects, decode_effects, encode_effects};
pub use databases::database::DATABASES_DEFAULT;
pub use databases::effect::{Applied, Change, Effect, Expiry};
pub use databases::entry::{UnixMs, Version};
pub use databases::keys::{CURSOR_BUCKET_SHIFT, is_service_key};
pub use databases::locks::TransactionId;
pub use databases::pages::TABLES as PAGE_TABLES;
pub use databases::rows::{COVERAGE_POINTS, PageSink, TABLES};
pub use databases::slot::{SLOTS, bucket, has_tag, slot, slots_of};
pub use databases::undo::Savepoint;
pub use databases::usage::Lookups;
pub use dataset::Dataset;
pub use execution::evaluate::{Evaluated, Outcome, Transaction, is_costly};
pub use execution::permit::Denial;
pub use execution::prefetch::TOGETHER;
pub use execution::wait::{Served, Waiting};
pub use failure::known as errors;
pub use inspect::{DatabaseSize, Held};
pub use key_span::SpanningScript;
pub use limits::cache_budget::{
    CacheBudget, CacheShare, CacheUsage, ProcessMemory, ShardUsage, usable_memory_bytes,
};
pub use limits::eviction_policy::{Eviction, EvictionPolicy};
pub use limits::node_memory::{Footprint, MemoryMeter};
pub use limits::request_budget::RequestLimit;
pub use limits::write_limits::{ENTRY_LEN_MAX_BYTES, VALUE_LEN_MAX_BYTES};
pub use number::{add_decimals, parse_score};
pub use pieces::{PieceError, Pieces, Sort, SortPair, SortedPairs};
pub use refusal::{Lacking, Refusal};
pub use replica_stream::ReplicaStream;
pub use request::{Request, Response, Watched};
pub use rights::{Rights, Span};
pub use scope::Unshardable;
pub use shards::element_move::{ElementMove, MoveDecision};
pub use shards::in_shard::{WHOLE_VALUES_MAX_BYTES, too_large};
pub use shards::shard_request::{
    BarrierRequest, CrossShardTransaction, Decision, DryRun, DryRunInput, LockId, SESSION_LOST,
    ShardRequest, ShardResponse, Step, Vote,
};
pub use shards::transfer_steps::{ExportLost, LocalExport, as_commands};
pub use slices::{SlicesHash, divide_rows, join_slices, load_slice};
pub use sorted_rows::SortedRows;
pub use spec::{Group, Spec};
pub use table::{commands, find};
