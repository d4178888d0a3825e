//! The shards whose keys this node lists for clients of Redis Cluster, which ask every primary.
//!
//! **Invariant.** While no leader changes, each shard belongs to exactly one node: its primary in
//! `CLUSTER SLOTS`.

use quorate_driver::{Keyspace, RequestFailure};
use quorate_redis_data::{Command, Request};

/// The shards that this node leads, if the request lists or counts the keys of several shards with
/// leaders.
///
/// # Errors
/// If a shard has no leader within the request timeout. No node would list its keys, and the client
/// would not notice.
pub(super) async fn own_shards(
    keyspace: &Keyspace,
    request: &Request,
) -> Result<Option<Vec<usize>>, RequestFailure> {
    let lists_keys =
        |command: &Command| matches!(command.spec().name, "dbsize" | "keys" | "randomkey" | "scan");
    let is_listing =
        matches!(request, Request::Commands(commands) if commands.iter().any(lists_keys));
    if is_listing { keyspace.led_shards().await } else { Ok(None) }
}
