//! `SENTINEL`, for clients that find the leader through Redis Sentinel.
//!
//! Every node acts as a sentinel. The leader is the only master, and all other nodes are its
//! replicas.

use super::server::position;
use crate::info::{Info, NodeInfo};
use crate::state::ConnectionState;
use bytes::Bytes;
use quorate_resp::Reply;

/// The name of the only master, which is the usual one.
pub const MASTER_NAME: &str = "mymaster";

/// The master for clients of Redis Sentinel: the first node that leads a shard, among those that
/// this one reaches.
#[must_use]
pub fn sentinel_master(nodes: &[NodeInfo]) -> Option<&NodeInfo> {
    nodes.iter().find(|node| node.is_leader && (node.is_me || node.is_connected))
}

/// The leader, if the client asks for the right name and it is known.
fn named<'a>(info: &'a Info, arguments: &[Bytes]) -> Result<&'a NodeInfo, Reply> {
    if arguments[2] != MASTER_NAME {
        return Err(Reply::error(format!("ERR No such master with that name: use {MASTER_NAME}")));
    }
    sentinel_master(&info.nodes)
        .ok_or_else(|| Reply::error("NOGOODSLAVE no leader is known: try again"))
}

/// A node's fields, with the names that clients read.
fn fields(node: &NodeInfo, kind: &str, more: Vec<(&'static str, String)>) -> Reply {
    let address = &node.address;
    let flags =
        if node.is_me || node.is_connected { kind.to_owned() } else { format!("{kind},s_down") };
    let name = if kind == "master" { MASTER_NAME.to_owned() } else { address.to_string() };
    let all = vec![
        ("name", name),
        ("ip", address.host.clone()),
        ("port", address.port.to_string()),
        ("runid", format!("{:040x}", node.id)),
        ("flags", flags),
    ];
    Reply::Map(
        all.into_iter()
            .chain(more)
            .map(|(name, value)| (Reply::text(name), Reply::Bulk(value.into())))
            .collect(),
    )
}

fn master_fields(info: &Info, leader: &NodeInfo) -> Reply {
    let others = info.nodes.len() - 1;
    let numbers = [
        ("num-slaves", others),
        ("num-other-sentinels", others),
        ("quorum", info.nodes.len() / 2 + 1),
    ];
    fields(leader, "master", numbers.map(|(name, number)| (name, number.to_string())).into())
}

pub(crate) fn masters(_: &ConnectionState, info: &Info, _: &[Bytes]) -> Reply {
    Reply::Array(
        sentinel_master(&info.nodes)
            .into_iter()
            .map(|leader| master_fields(info, leader))
            .collect(),
    )
}

pub(crate) fn master(_: &ConnectionState, info: &Info, arguments: &[Bytes]) -> Reply {
    named(info, arguments).map_or_else(|refusal| refusal, |leader| master_fields(info, leader))
}

/// `SENTINEL GET-MASTER-ADDR-BY-NAME`.
pub(crate) fn address(_: &ConnectionState, info: &Info, arguments: &[Bytes]) -> Reply {
    let Ok(leader) = named(info, arguments) else { return Reply::NullArray };
    let address = &leader.address;
    Reply::Array(
        [address.host.clone(), address.port.to_string()]
            .map(|text| Reply::Bulk(text.into()))
            .into(),
    )
}

pub(crate) fn replicas(_: &ConnectionState, info: &Info, arguments: &[Bytes]) -> Reply {
    let leader = match named(info, arguments) {
        Ok(leader) => leader,
        Err(refusal) => return refusal,
    };
    let replica = |node: &NodeInfo| {
        let more = vec![
            ("master-link-status", "ok".to_owned()),
            ("master-host", leader.address.host.clone()),
            ("master-port", leader.address.port.to_string()),
            ("slave-repl-offset", position(node.position.unwrap_or_default()).to_string()),
        ];
        fields(node, "slave", more)
    };
    Reply::Array(info.nodes.iter().filter(|node| node.id != leader.id).map(replica).collect())
}

/// The other nodes.
pub(crate) fn sentinels(_: &ConnectionState, info: &Info, arguments: &[Bytes]) -> Reply {
    let sentinel = |node: &NodeInfo| fields(node, "sentinel", Vec::new());
    let others = || info.nodes.iter().filter(|node| !node.is_me).map(sentinel).collect();
    named(info, arguments).map_or_else(|refusal| refusal, |_| Reply::Array(others()))
}

pub(crate) fn ckquorum(_: &ConnectionState, info: &Info, arguments: &[Bytes]) -> Reply {
    match named(info, arguments) {
        Ok(_) => {
            let usable = info.nodes.iter().filter(|node| node.is_me || node.is_connected).count();
            Reply::Status(
                format!(
                    "OK {usable} usable Sentinels. Quorum and failover authorization can be reached"
                )
                .into(),
            )
        }
        Err(refusal) => refusal,
    }
}
