//! `CLUSTER` and related commands, for clients that connect to the leader directly.
//!
//! If followers redirect ([`Config::redirects`](crate::Config)), clients see a Redis Cluster with
//! the shards of the keyspace. A shard's slots belong to its leader, and the other nodes with a
//! copy are its replicas. So clients can find the leader through any node, and save a hop for each
//! command.
//!
//! **Invariant.** As in Redis Cluster, no node is both a primary and a replica. Clients keep one
//! role for each node, and would skip such a primary when they ask all of them.

use super::server::position;
use crate::info::{Info, NodeInfo, ShardInfo};
use crate::state::ConnectionState;
use bytes::Bytes;
use quorate_redis_data::{SLOTS, slot};
use quorate_resp::Reply;
use std::ops::RangeInclusive;

/// The reply if redirects are disabled.
pub(crate) fn disabled() -> Reply {
    Reply::error("ERR This instance has cluster support disabled")
}

pub(crate) fn readonly(state: &mut ConnectionState, _: &[Bytes]) -> Reply {
    state.reads_here = true;
    Reply::OK
}

pub(crate) fn readwrite(state: &mut ConnectionState, _: &[Bytes]) -> Reply {
    state.reads_here = false;
    Reply::OK
}

/// In Redis Cluster, this concerns the next command. Here, it holds for the connection, so that
/// tools can use any node.
pub(crate) fn asking(state: &mut ConnectionState, _: &[Bytes]) -> Reply {
    state.is_forwarded = true;
    Reply::OK
}

pub(crate) fn keyslot(_: &mut ConnectionState, arguments: &[Bytes]) -> Reply {
    Reply::Integer(slot(&arguments[2]).into())
}

/// A node's ID in the format that Redis clients expect: 40 hexadecimal digits.
fn name(node: &NodeInfo) -> String {
    format!("{:040x}", node.id)
}

pub(crate) fn myid(_: &ConnectionState, info: &Info, _: &[Bytes]) -> Reply {
    info.nodes
        .iter()
        .find(|node| node.is_me)
        .map_or(Reply::Null, |node| Reply::Bulk(name(node).into()))
}

/// The number of the first shard that clients see on this node.
pub(crate) fn myshardid(_: &ConnectionState, info: &Info, _: &[Bytes]) -> Reply {
    let me = info.nodes.iter().find(|node| node.is_me);
    let shard = me.and_then(|me| info.shards.iter().position(|shard| shard.is_on(me)));
    Reply::Bulk(format!("{:040x}", shard.unwrap_or(0)).into())
}

/// The nodes that serve a shard, its leader first. If that is unknown, this node is first, because
/// it can report the next leader.
fn serving<'a>(info: &'a Info, shard: &ShardInfo) -> Vec<&'a NodeInfo> {
    let mut nodes: Vec<&NodeInfo> = info.nodes.iter().filter(|node| node.is_connected).collect();
    let has_leader = nodes.iter().any(|node| shard.leader == Some(node.id));
    let is_first =
        |node: &NodeInfo| if has_leader { shard.leader == Some(node.id) } else { node.is_me };
    nodes.retain(|node| is_first(node) || shard.is_on(node));
    nodes.sort_by_key(|node| (!is_first(node), node.id));
    nodes
}

fn first_and_last(slots: &RangeInclusive<u16>) -> [Reply; 2] {
    [slots.start(), slots.end()].map(|slot| Reply::Integer((*slot).into()))
}

/// The error of a node that must not describe the cluster. Its clients would stay with it, instead
/// of asking others.
fn cut_off(info: &Info) -> Option<Reply> {
    let text = "CLUSTERDOWN this node reaches no majority, so it does not know the leaders: ask another node";
    info.is_in_minority.then(|| Reply::error(text))
}

pub(crate) fn slots(_: &ConnectionState, info: &Info, _: &[Bytes]) -> Reply {
    let node = |node: &NodeInfo| {
        Reply::Array(vec![
            Reply::Bulk(node.address.host.clone().into()),
            Reply::Integer(node.address.port.into()),
            Reply::Bulk(name(node).into()),
            Reply::Map(Vec::new()),
        ])
    };
    let shard = |shard: &ShardInfo| {
        let nodes = serving(info, shard);
        let has_nodes = !nodes.is_empty();
        has_nodes.then(|| {
            Reply::Array(
                first_and_last(&shard.slots)
                    .into_iter()
                    .chain(nodes.into_iter().map(node))
                    .collect(),
            )
        })
    };
    cut_off(info).unwrap_or_else(|| Reply::Array(info.shards.iter().filter_map(shard).collect()))
}

pub(crate) fn shards(state: &ConnectionState, info: &Info, _: &[Bytes]) -> Reply {
    let text = |text: &str| Reply::Bulk(text.to_owned().into());
    let port = if state.port.config.tls.is_some() { "tls-port" } else { "port" };
    let node = |node: &NodeInfo, leader: Option<u64>| {
        let mut fields = vec![
            ("id", text(&name(node))),
            (port, Reply::Integer(node.address.port.into())),
            ("ip", text(&node.address.host)),
            ("endpoint", text(&node.address.host)),
            ("role", text(if leader == Some(node.id) { "master" } else { "replica" })),
        ];
        fields.extend(node.position.map(|at| ("replication-offset", Reply::Integer(position(at)))));
        fields.push(("health", text(if node.is_connected { "online" } else { "fail" })));
        Reply::Map(fields.into_iter().map(|(name, value)| (text(name), value)).collect())
    };
    let shard = |shard: &ShardInfo| {
        let nodes = info.nodes.iter().filter(|node| shard.is_on(node));
        Reply::Map(vec![
            (text("slots"), Reply::Array(first_and_last(&shard.slots).into())),
            (
                text("nodes"),
                Reply::Array(nodes.map(|replica| node(replica, shard.leader)).collect()),
            ),
        ])
    };
    cut_off(info).unwrap_or_else(|| Reply::Array(info.shards.iter().map(shard).collect()))
}

/// A node's line in `CLUSTER NODES`. There is no cluster bus port, and there are no ping times.
fn line(info: &Info, node: &NodeInfo) -> String {
    let leader = info.nodes.iter().find(|node| node.is_leader).map_or("-".to_owned(), name);
    let (role, above) = if node.is_leader { ("master", "-".to_owned()) } else { ("slave", leader) };
    let own = info.shards.iter().filter(|shard| shard.leader == Some(node.id));
    let slots: String =
        own.map(|shard| format!(" {}-{}", shard.slots.start(), shard.slots.end())).collect();
    let me = if node.is_me { "myself," } else { "" };
    let link = if node.is_connected { "connected" } else { "disconnected" };
    let name = name(node);
    let address = &node.address;
    let term = info.term;
    format!("{name} {address}@0 {me}{role} {above} 0 0 {term} {link}{slots}")
}

pub(crate) fn nodes(_: &ConnectionState, info: &Info, _: &[Bytes]) -> Reply {
    let lines: String = info.nodes.iter().map(|node| line(info, node) + "\n").collect();
    Reply::Verbatim { kind: *b"txt", text: lines.into() }
}

pub(crate) fn replicas(_: &ConnectionState, info: &Info, arguments: &[Bytes]) -> Reply {
    let of = String::from_utf8_lossy(&arguments[2]);
    match info.nodes.iter().find(|node| name(node) == of) {
        None => Reply::error(format!("ERR Unknown node {of}")),
        Some(node) if !node.is_leader => Reply::error("ERR The specified node is not a master"),
        Some(_) => {
            let followers = info.nodes.iter().filter(|node| !node.is_leader);
            Reply::Array(followers.map(|node| Reply::Bulk(line(info, node).into())).collect())
        }
    }
}

pub(crate) fn info(_: &ConnectionState, info: &Info, _: &[Bytes]) -> Reply {
    let led = info.shards.iter().filter(|shard| shard.leader.is_some());
    let served: u16 = led.map(|shard| shard.slots.end() - shard.slots.start() + 1).sum();
    let leaders = info.nodes.iter().filter(|node| node.is_leader).count().max(1);
    let fields = [
        ("cluster_state", if served == SLOTS { "ok" } else { "fail" }.to_owned()),
        ("cluster_slots_assigned", SLOTS.to_string()),
        ("cluster_slots_ok", served.to_string()),
        ("cluster_slots_pfail", "0".to_owned()),
        ("cluster_slots_fail", (SLOTS - served).to_string()),
        ("cluster_known_nodes", info.nodes.len().to_string()),
        ("cluster_size", leaders.to_string()),
        ("cluster_current_epoch", info.term.to_string()),
        ("cluster_my_epoch", info.term.to_string()),
    ];
    let text: String = fields.iter().map(|(name, value)| format!("{name}:{value}\r\n")).collect();
    Reply::Verbatim { kind: *b"txt", text: text.into() }
}

#[cfg(test)]
mod tests {
    use super::serving;
    use crate::info::{Address, Info, NodeInfo, ShardInfo};

    #[test]
    fn a_shard_lists_only_the_nodes_with_a_copy() {
        let node = |id| NodeInfo {
            id,
            address: Address { host: "localhost".to_owned(), port: 6379 },
            is_me: id == 1,
            is_leader: id == 6,
            is_connected: id != 5,
            position: None,
        };
        let info = Info { nodes: (1..=6).map(node).collect(), ..Info::default() };
        let check = |leader, replicas: &[u64], expect: &[u64]| {
            let shard = ShardInfo { slots: 0..=9, leader, replicas: replicas.to_vec() };
            assert_eq!(
                serving(&info, &shard).iter().map(|node| node.id).collect::<Vec<_>>(),
                expect
            );
        };
        check(Some(4), &[2, 3, 4], &[4, 2, 3]);
        check(Some(4), &[], &[4, 1, 2, 3]);
        check(None, &[2, 3, 4], &[1, 2, 3, 4]);
        check(Some(5), &[3, 4, 5], &[1, 3, 4]);
        // Node 6 leads a shard, so it is no replica of another one.
        check(Some(6), &[2, 3, 6], &[6, 2, 3]);
        check(Some(4), &[2, 4, 6], &[4, 2]);
    }
}
