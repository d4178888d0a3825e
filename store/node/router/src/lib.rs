//! Routes the requests of Redis clients to the shards of a keyspace.
//!
//! **Problem:** each shard has only its own keys, but clients expect one Redis. **Idea:** the node
//! of the client runs a [`Router`] for each request. It sends requests to shards in *rounds*: all
//! requests of a round at once, and the next round after their responses. Most requests need one
//! round with one shard. So does a keyspace that is not sharded.
//!
//! | module | what it routes |
//! |---|---|
//! | `shortcut` | what one shard of this node executes at once, without a router |
//! | `pipeline`, `batch`, `fan_out` | commands that arrived together |
//! | `plan`, `transaction`, `commit` | `MULTI`, and a command with keys in several shards |
//! | `strict` | `EXEC.STRICT`, which does nothing if a command fails |
//! | `optimistic` | commands and scripts that need the values of several shards at once |
//! | `script_search` | `EVALSHA` of a script that another shard has |
//! | `blocking` | `BLPOP` and similar commands, and their elements if the client disconnects |
//! | `leaderboard` | leaderboards whose players are in several shards |
//! | `backup` | the rows of all shards |
//!
//! Each of them is a state machine with a function `advance`. It reads the responses of the last
//! round, and either begins the next round or returns its result.
//!
//! **Invariant:** a write is sent again only if its shard has responded that it did nothing.
//!
//! **Invariant:** the commands of a client for one key take effect in their order.
//!
//! **Splits:** a router plans with the shards that its node knows. Each request names the range
//! that it assumes. A shard with another range refuses it, and the router plans again (ADR 0046).
//!
//! Source: ADR 0036.

#![forbid(unsafe_code)]

mod backup;
mod batch;
mod blocking;
pub mod bugs;
mod commit;
mod context;
mod conversions;
mod coverage_points;
mod fan_out;
mod interface;
mod leaderboard;
mod leaderboard_commands;
mod optimistic;
mod pipeline;
mod plan;
mod rank_histogram;
mod remainder;
mod reply_budget;
mod retry;
mod router;
mod script_search;
mod shard_map;
mod shard_positions;
mod shortcut;
mod strict;
#[cfg(test)]
mod tests;
mod transaction;

pub use conversions::SeenConversions;
pub use coverage_points::COVERAGE_POINTS;
pub use interface::{
    BackupFailure, BackupStep, CallId, Effect, Input, RoutedResponse, Routing, SeenUpdates,
    Session, ShardCall, Warning,
};
pub use remainder::Remainder;
pub use reply_budget::ReplyBudget;
pub use retry::Retry;
pub use router::Router;
pub use shard_map::{ShardMap, UNSHARDED};
pub use shard_positions::ShardPositions;
pub use shortcut::Shortcut;
