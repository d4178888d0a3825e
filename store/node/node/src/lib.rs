//! A complete node without I/O. Production and the simulator run the same code.
//!
//! **Problem:** the many components of a node must agree on one order of events, but disks, sockets
//! and clocks respond in any order.
//!
//! **Idea:** two kinds of state machines without I/O. [`ShardWorker`] replicates: it contains
//! Raft groups and the requests that wait for them. [`Machine`] executes: it owns the data of one
//! group and its watchers. A driver executes their effects and passes the results back. The two
//! sides communicate only through it, so neither waits for the other.
//!
//! **Invariant:** whatever order or delay the driver chooses between effects, no acknowledged write
//! is lost and no read is stale.

#![forbid(unsafe_code)]

pub mod bugs;
mod coverage_points;
mod crash_loop;
pub mod declaration;
mod early_messages;
pub mod forced_recovery;
mod forwarded;
mod forwarder;
mod group;
mod input;
mod latencies;
pub mod links;
mod machine;
mod messages;
mod overload;
pub mod plan;
mod proximity;
mod read_rounds;
mod replica;
mod restored;
mod room;
mod serving;
mod shard;
pub mod shard_policy;
mod shard_worker;
mod staleness;
mod stall;
mod status;
mod stored_configuration;
mod wall_clocks;
mod workers;

pub use coverage_points::COVERAGE_POINTS;
pub use crash_loop::entry_id::{EntryId, InvalidEntryId};
pub use crash_loop::summary::EntrySummary;
pub use crash_loop::{CrashRecovery, EntryGuard, EntryRecorder};
pub use early_messages::EarlyMessages;
pub use group::Group;
pub use group::restore::{RecoveredLog, restore};
pub use input::{
    ChunkRequest, Effect, Input, InvalidMessage, LogRequest, ReadRequest, SnapshotChunk,
    WriteRequest,
};
pub use latencies::Latencies;
pub use machine::Machine;
pub use machine::auto_compaction::AutoCompaction;
pub use machine::failure::MachineFailure;
pub use machine::input::{CHECKPOINT_INTERVAL, MachineEffect, MachineInput, WriteResult};
pub use machine::keys::KeysMachine;
pub use machine::maintenance::MaintenanceOptions;
pub use machine::redis::{
    CONFIRMATION_INTERVAL, Causes, EndedScript, EntrySequence, EntryStamp, INLINE_STEPS,
    LocalReads, Offers, RangeEnd, RedisEntry, RedisMachine, RedisOptions, RedisStatus,
    ScriptSupervisor, SoleLeader, Split, WhileBusy, is_deleted, last_entry, shown_ahead_ms, splits,
    wall_clock_ahead_ms,
};
pub use machine::snapshot::SnapshotReader;
pub use machine::tables::{StoredState, TableSpace};
pub use machine::ticket::{Executed, Ticket, TicketOutcome};
pub use messages::peer::PeerMessage;
pub use messages::priority::Priority;
pub use messages::redis_messages::{
    ForwardedRequest, Origin, Quorum, RedisMessage, RedisRequest, RedisResponse, ToGroup, ToMachine,
};
pub use messages::worker::{Claim, Heartbeat, ReadRound, Topic, WorkerId, WorkerMessage};
pub use overload::Overload;
pub use quorate_consensus::raft::CatchUp;
pub use quorate_redis_data::PAGE_TABLES;
pub use replica::status::ReplicaStatus;
pub use replica::{RecoveredReplica, Replica, ReplicaOptions};
pub use restored::{RestoredRedis, RestoredRedisError};
pub use room::{Growth, Room, Rooms};
pub use serving::{RequestKind, ServingState};
pub use shard::Shard;
pub use shard_worker::{OffloadedShard, ShardWorker};
pub use staleness::Staleness;
pub use stall::StallDetector;
pub use status::{Damage, RefusalCause, ShardStatus};
pub use stored_configuration::kept_configuration;
pub use wall_clocks::{ClockBounds, WallClocks, WallTime};
