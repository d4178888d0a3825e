//! The shards whose keys this node lists for clients of Redis Cluster, which ask every primary.
//!
//! **Invariant.** While no leader changes, each shard belongs to exactly one node: its primary in
//! `CLUSTER SLOTS`.

use quorate_driver::{Handle, Keyspace, RequestFailure};
use quorate_redis_data::{Command, Request};

/// The shards that this node leads, if the request lists or counts the keys of several shards with
/// leaders.
///
/// # Errors
/// If a shard has no leader within the request timeout. No node would list its keys, and the client
/// would not notice.
pub(super) async fn own_shards(
    handle: &Handle,
    keyspace: &Keyspace,
    request: &Request,
) -> Result<Option<Vec<usize>>, RequestFailure> {
    let lists_keys =
        |command: &Command| matches!(command.spec().name, "dbsize" | "keys" | "randomkey" | "scan");
    let is_listing =
        matches!(request, Request::Commands(commands) if commands.iter().any(lists_keys));
    if is_listing { led_shards(handle, keyspace).await } else { Ok(None) }
}

/// The shards that this node leads. `None` unless the keyspace has several ones with a leader.
pub(super) async fn led_shards(
    handle: &Handle,
    keyspace: &Keyspace,
) -> Result<Option<Vec<usize>>, RequestFailure> {
    if !keyspace.level().has_leader() || keyspace.shards().nth(1).is_none() {
        return Ok(None);
    }
    let find = async {
        let mut own = Vec::new();
        for shard in keyspace.shards() {
            let mut status = shard.status();
            let led = status.wait_for(|status| status.leader.is_some()).await;
            if led.map_err(|_| RequestFailure::NoLeader)?.leader == Some(handle.node_id()) {
                own.push(shard.number());
            }
        }
        Ok(Some(own))
    };
    // The timer is large, and most requests do not need it.
    let found = Box::pin(tokio::time::timeout(handle.timing().request_timeout(), find)).await;
    found.unwrap_or(Err(RequestFailure::NoLeader))
}
