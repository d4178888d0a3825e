//! The data behind Redis commands.
//!
//! A [`Dataset`] contains numbered databases with strings, hashes, sets, lists and sorted sets. The
//! leader of a replicated keyspace [evaluates](Dataset::evaluate) each [`Command`]. The result is a
//! list of [`Effect`]s, which the log contains and every replica [applies](Dataset::apply). Replies
//! are the same as in Redis 8.8, byte for byte where Redis is deterministic.
//! `docs/reference/redis.md` lists the commands and deviations. ADR 0012 describes who can see data
//! before it is committed.
//!
//! Effects that were evaluated but never committed are [undone](Dataset::retract). Changes are
//! [written](Dataset::stage) to tables from time to time, and [loaded](Dataset::load) at startup.
//! Replicas compare [`Dataset::state_hash`].
//!
//! `lua` runs scripts, [`pubsub`] delivers messages to subscribers, and [`rdb`] reads and writes
//! Redis' dump files.
//!
//! **Invariant:** replicas that applied the same effects are equal. Time and random numbers are
//! only arguments of the evaluation.
//!
//! **Invariant:** a rejected command changes nothing. Its only possible effects remove expired
//! keys, or store its script.

#![forbid(unsafe_code)]

mod apply;
mod argument;
pub mod bugs;
mod cache_budget;
mod call;
mod change;
mod claims;
mod codec;
mod command;
mod commands;
mod context;
mod database;
mod dataset;
mod deadlines;
mod dirty_set;
mod dry_run;
mod dump;
mod effect;
mod element_move;
mod entry;
mod evaluate;
mod eviction;
mod eviction_policy;
mod failure;
mod functions;
mod growth;
mod hash_seed;
mod in_shard;
mod incarnation;
mod inspect;
mod interpreter;
mod keys;
mod locks;
mod lua;
mod name_table;
mod notify;
mod number;
mod pages;
mod permit;
mod prefetch;
mod prepare;
mod published;
pub mod pubsub;
pub mod rdb;
mod read_counter;
mod refusal;
mod request;
mod request_budget;
mod request_codec;
mod requeue;
mod reserve;
mod rights;
mod rows;
mod scope;
mod script;
mod shard_request;
mod slot;
mod spec;
mod state;
mod stored_scripts;
mod table;
mod taken_expiries;
mod tracked;
pub mod transfer;
mod transfer_steps;
mod undo;
mod undo_log;
mod usage;
pub mod value;
mod wait;
mod wall_clock;
mod write_limits;

pub use crate::lua::{STEPS_MAX, Supervisor, script_name};
pub use cache_budget::{CacheBudget, CacheShare, CacheUsage, ProcessMemory, ShardUsage};
pub use codec::{EncodedEffects, decode_effects, encode_effects};
pub use command::{Command, DATABASES_DEFAULT, ResourceLimit};
pub use commands::hyper_log_log::{hyper_log_log_of, hyper_log_log_union};
pub use commands::leaderboard::{
    OTHER_SCORES, RULES_FIELD, Spread, declares_leaderboard, needs_one_shard, rules_merge,
};
pub use commands::scan::scan_cursor;
pub use dataset::Dataset;
pub use effect::{Applied, Change, Effect, Expiry};
pub use element_move::{ElementMove, MoveDecision};
pub use entry::{UnixMs, Version};
pub use evaluate::{Evaluated, Outcome, Transaction, is_costly};
pub use eviction_policy::{Eviction, EvictionPolicy};
pub use failure::known as errors;
pub use hash_seed::{HashSeed, key_digest};
pub use in_shard::{WHOLE_VALUES_MAX_BYTES, too_large};
pub use inspect::{DatabaseSize, Held};
pub use keys::{CURSOR_BUCKET_SHIFT, is_service_key};
pub use locks::TransactionId;
pub use number::{add_decimals, parse_score};
pub use pages::TABLES as PAGE_TABLES;
pub use permit::Denial;
pub use prefetch::TOGETHER;
pub use read_counter::elements_read;
pub use refusal::{Lacking, Refusal};
pub use request::{Request, Response, Watched};
pub use request_budget::RequestLimit;
pub use rights::{Rights, Span};
pub use rows::{COVERAGE_POINTS, TABLES};
pub use scope::Unshardable;
pub use shard_request::{
    BarrierRequest, CrossShardTransaction, Decision, DryRun, DryRunInput, LockId, SESSION_LOST,
    ShardRequest, ShardResponse, Step, Vote,
};
pub use slot::{SLOTS, bucket, has_tag, slot, slots_of};
pub use spec::{Group, Spec};
pub use table::{commands, find};
pub use transfer_steps::{ExportLost, LocalExport, as_commands};
pub use undo::Savepoint;
pub use usage::Lookups;
pub use wait::{Served, Waiting};
pub use write_limits::{ENTRY_LEN_MAX_BYTES, MemoryMeter, Reservations, VALUE_LEN_MAX_BYTES};
