//! The requests that check whether a node serves clients: a write and a read for each shard.

use crate::client::{RedisCall, RedisWork, RequestId};
use crate::scenario::Keyspace;
use crate::world::World;
use crate::world::clients::requests::{FIRST_LINK_PROBE, PROBE_TIMEOUT};
use crate::world::environment::Environment;
use crate::world::environment::keyspaces::Keyspaces;
use quorate_kv::PutRequest;
use quorate_node::declaration::{self, Level};
use quorate_redis_data::{Command, Request, bucket};
use quorate_types::{Bytes, GroupId, LogIndex, NodeId, ShardSet};
use std::time::Duration;

/// The number of candidate keys, enough for each shard to have some.
const PROBE_KEYS: u64 = 10_000;
/// The number of keys in a write to several shards.
const ACROSS_KEYS: u64 = 8;

impl World {
    /// Sends a write and a read to each serving keyspace at `node`, and returns their ids, which
    /// begin with `next`. Skips leaderless keyspaces unless this node and enough others are
    /// `healed`.
    pub(crate) fn probe(
        &mut self,
        node: NodeId,
        healed: &[NodeId],
        next: &mut RequestId,
    ) -> Vec<RequestId> {
        let is_served = |world: &World, declared: &declaration::Keyspace, group| {
            declared.level.has_leader()
                || healed.contains(&node) && can_serve(declared, group, healed, false, &world.env)
        };
        self.probe_if(node, next, true, &is_served)
    }

    /// As [`World::probe`], for the shards that `is_wanted` selects, and for the default keyspace
    /// if `with_default` is set.
    pub(crate) fn probe_if(
        &mut self,
        node: NodeId,
        next: &mut RequestId,
        with_default: bool,
        is_wanted: &dyn Fn(&World, &declaration::Keyspace, GroupId) -> bool,
    ) -> Vec<RequestId> {
        let first = *next;
        if with_default {
            let put = PutRequest { key: format!("probe/{node}").into(), ..PutRequest::default() };
            self.kv(node).write(first, quorate_kv::Command::Put(put).into(), PROBE_TIMEOUT);
            self.kv(node).read(first + 1, PROBE_TIMEOUT, Duration::ZERO);
            *next += 2;
        }
        for keyspace in Keyspace::ALL.into_iter().filter(|keyspace| *keyspace != Keyspace::Default)
        {
            let Some(declared) = self.env.checks.catalog().serving(keyspace.name()).cloned() else {
                continue;
            };
            for group in declared.shards() {
                if !is_wanted(self, &declared, group) {
                    continue;
                }
                let is_last = first < FIRST_LINK_PROBE;
                for (request, call) in (*next..).zip(for_shard(
                    keyspace,
                    group.number(),
                    is_last,
                    declared.shard_set(),
                )) {
                    self.redis().request(node, request, call);
                }
                *next += 2;
            }
        }
        (first..*next).collect()
    }
}

/// A write to several shards with leaders, if there are any. Its keys are its own, so it waits for
/// no locks.
#[must_use]
pub fn across_shards(id: RequestId, keyspaces: &Keyspaces) -> Option<RedisCall> {
    keyspaces.declarations.get(Keyspace::Redis.name()).filter(|declared| declared.is_sharded())?;
    let keys = (0..ACROSS_KEYS).map(|number| format!("probe/{id}/{number}")).collect::<Vec<_>>();
    let pairs = keys.iter().flat_map(|key| [key.as_str(), "1"]);
    Some(call(Keyspace::Redis, request([["MSET"].into_iter().chain(pairs).collect()])))
}

/// The requests for a shard. In the end, no client waits for elements of queues, so new elements
/// must stay there.
fn for_shard(keyspace: Keyspace, shard: usize, is_last: bool, shards: ShardSet) -> [RedisCall; 2] {
    let is_here = |key: &&str| shards.owner(bucket(key.as_bytes())) == shard;
    let others = (0..PROBE_KEYS).map(|number| format!("probe/{number}"));
    let others: Vec<String> = others.filter(|key| is_here(&key.as_str())).take(2).collect();
    let mut others = others.iter().map(String::as_str);
    let mut other = || others.next().expect("each shard has some of the candidate keys");
    let requests = if keyspace.has_leader() {
        let queues: Vec<&str> =
            ["queue/1", "queue/2"].into_iter().filter(|key| is_last && is_here(key)).collect();
        let read = Some("register/1").filter(is_here).unwrap_or_else(&mut other);
        let lists = if queues.is_empty() { vec![other()] } else { queues };
        let put = |list| [["RPUSH", list, "last"].to_vec(), ["LLEN", list].to_vec()];
        [request(lists.into_iter().flat_map(put)), request([vec!["GET", read]])]
    } else {
        let key = other();
        [request([vec!["SET", key, "last"]]), request([vec!["GET", key]])]
    };
    requests.map(|body| call(keyspace, body))
}

pub(crate) fn call(keyspace: Keyspace, body: Request) -> RedisCall {
    let seen = LogIndex(0);
    let timeout = Some(PROBE_TIMEOUT);
    RedisCall { keyspace, work: RedisWork::Execute(body), seen, max_staleness: None, timeout }
}

pub(crate) fn request<'a>(commands: impl IntoIterator<Item = Vec<&'a str>>) -> Request {
    let command = |args: Vec<&str>| {
        let args = args.iter().map(|arg| Bytes::copy_from_slice(arg.as_bytes()));
        Command::parse(args.collect(), 0).expect("all are commands")
    };
    Request::Commands(commands.into_iter().map(command).collect())
}

/// Whether enough replicas of a shard are in `healed`. Unless the failure detectors `have_settled`,
/// a sharded keyspace needs all of them, because a node can send requests to one that is down.
pub fn can_serve(
    declared: &declaration::Keyspace,
    group: GroupId,
    healed: &[NodeId],
    have_settled: bool,
    env: &Environment,
) -> bool {
    let Some(placement) = env.checks.members().replicas.get(&group) else {
        return false;
    };
    let nodes = placement.replicas.next.keys();
    let working = nodes.clone().filter(|node| healed.contains(node)).count();
    let copies = declared.writes.max(declared.reads).filter(|_| declared.level == Level::Eventual);
    let needed = usize::from(copies.unwrap_or(1)).min(nodes.len());
    let needs_all = placement.replication_factor.is_some() && !have_settled;
    working >= if needs_all { nodes.len() } else { needed }
}
