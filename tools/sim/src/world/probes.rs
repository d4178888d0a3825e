//! The last requests of a run: a write and a read for each shard of Redis data.

use super::environment::Environment;
use super::keyspaces::Keyspaces;
use super::requests::PROBE_TIMEOUT;
use crate::client::{RedisCall, RedisWork};
use crate::scenario::Keyspace;
use quorate_redis_data::{Command, Request};
use quorate_types::{Bytes, GroupId, LogIndex, NodeId};

/// The number of candidate keys, enough for each shard to have some.
const PROBE_KEYS: u64 = 10_000;

/// The requests for a shard. No client waits for elements of queues any more, so new elements must stay there.
#[must_use]
pub fn for_shard(keyspace: Keyspace, group: GroupId, keyspaces: &Keyspaces) -> [RedisCall; 2] {
    let shards = keyspaces.shard_map(keyspace);
    let is_here = |key: &&str| keyspaces.shards(keyspace)[shards.of(key.as_bytes())] == group;
    let others = (0..PROBE_KEYS).map(|number| format!("probe/{number}"));
    let others: Vec<String> = others.filter(|key| is_here(&key.as_str())).take(2).collect();
    let mut others = others.iter().map(String::as_str);
    let mut other = || others.next().expect("each shard has some of the candidate keys");
    let requests = if keyspace.has_leader() {
        let queues: Vec<&str> = ["queue/1", "queue/2"].into_iter().filter(is_here).collect();
        let read = Some("register/1").filter(is_here).unwrap_or_else(&mut other);
        let lists = if queues.is_empty() { vec![other()] } else { queues };
        let put = |list| [["RPUSH", list, "last"].to_vec(), ["LLEN", list].to_vec()];
        [request(lists.into_iter().flat_map(put)), request([vec!["GET", read]])]
    } else {
        let key = other();
        [request([vec!["SET", key, "last"]]), request([vec!["GET", key]])]
    };
    let (seen, timeout) = (LogIndex(0), Some(PROBE_TIMEOUT));
    requests.map(|body| RedisCall {
        keyspace,
        work: RedisWork::Execute(body),
        seen,
        max_staleness: None,
        timeout,
    })
}

fn request<'a>(commands: impl IntoIterator<Item = Vec<&'a str>>) -> Request {
    let command = |args: Vec<&str>| {
        let args = args.iter().map(|arg| Bytes::copy_from_slice(arg.as_bytes()));
        Command::parse(args.collect(), 0).expect("all are commands")
    };
    Request::Commands(commands.into_iter().map(command).collect())
}

/// Whether enough replicas of a shard are in `healed`. A sharded keyspace needs all of them, because a node can still
/// send requests to one that is down.
#[must_use]
pub fn can_serve(keyspace: Keyspace, group: GroupId, healed: &[NodeId], env: &Environment) -> bool {
    let Some(placement) = env.checks.members().replicas.get(&group) else {
        return false;
    };
    let nodes = placement.replicas.next.keys();
    let working = nodes.clone().filter(|node| healed.contains(node)).count();
    let needed = env.keyspaces.needed(keyspace).min(nodes.len());
    working >= if placement.replication_factor.is_some() { nodes.len() } else { needed }
}
