//! Commands that concern the node.

use crate::info::{Address, Info, NodeInfo, Synced};
use crate::slow_log::Visible;
use crate::state::ConnectionState;
use bytes::Bytes;
use quorate_resp::Reply;
use std::time::{SystemTime, UNIX_EPOCH};

/// The Redis release whose behavior the front end provides. Clients enable features depending on
/// it.
pub(crate) const COMPATIBILITY_VERSION: &str = "7.4.0";

/// Seconds since 1970, and the microseconds.
pub(crate) fn time(_: &mut ConnectionState, _: &[Bytes]) -> Reply {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let text = |number: u64| Reply::Bulk(number.to_string().into());
    Reply::Array(vec![text(since.as_secs()), text(since.subsec_micros().into())])
}

/// When all acknowledged writes were last known to be on disk: now, or the start of the node. In
/// seconds since 1970.
pub(crate) fn last_save(state: &ConnectionState, info: &Info) -> i64 {
    let at = if info.synced == Synced::First { SystemTime::now() } else { state.port.since_date };
    i64::try_from(at.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()).unwrap_or(i64::MAX)
}

pub(crate) fn lastsave(state: &ConnectionState, info: &Info, _: &[Bytes]) -> Reply {
    Reply::Integer(last_save(state, info))
}

/// A log index in the protocol's type.
pub(crate) fn position(position: u64) -> i64 {
    i64::try_from(position).unwrap_or(i64::MAX)
}

pub(crate) fn role(_: &ConnectionState, info: &Info, _: &[Bytes]) -> Reply {
    let text = |text: String| Reply::Bulk(text.into());
    let own = Reply::Integer(position(info.position));
    if info.is_leader {
        let follower = |node: &NodeInfo| {
            let Address { host, port } = node.address.clone();
            Some(Reply::Array(vec![
                text(host),
                text(port.to_string()),
                text(node.position?.to_string()),
            ]))
        };
        let followers = info.others().filter_map(follower).collect();
        return Reply::Array(vec![Reply::text("master"), own, Reply::Array(followers)]);
    }
    let (link, host, port) = match info.leader() {
        Some(NodeInfo { address: Address { host, port }, .. }) => {
            ("connected", host.clone(), *port)
        }
        None => ("connect", String::new(), 0),
    };
    Reply::Array(vec![
        Reply::text("slave"),
        text(host),
        Reply::Integer(port.into()),
        Reply::text(link),
        own,
    ])
}

/// An empty list, for data that is not recorded: latency events, modules.
pub(crate) fn nothing(_: &mut ConnectionState, _: &[Bytes]) -> Reply {
    Reply::Array(Vec::new())
}

/// The length of such a list.
pub(crate) fn none(_: &mut ConnectionState, _: &[Bytes]) -> Reply {
    Reply::Integer(0)
}

/// `LATENCY HISTOGRAM`.
pub(crate) fn latencies(state: &mut ConnectionState, arguments: &[Bytes]) -> Reply {
    if state.is_tenant {
        return Reply::Map(Vec::new());
    }
    state.port.statistics.histograms(&arguments[2..])
}

/// `REPLCONF`: how the client wants to replicate. Only a Redis names the port that it listens on.
pub(crate) fn replconf(state: &mut ConnectionState, arguments: &[Bytes]) -> Reply {
    let (pairs, []) = arguments[1..].as_chunks::<2>() else { return super::syntax_error() };
    state.is_replica |= pairs.iter().any(|[name, _]| super::is(name, "listening-port"));
    state.dumps_only_functions |= pairs
        .iter()
        .any(|[name, value]| super::is(name, "rdb-filter-only") && super::is(value, "functions"));
    state.reads_marked_dumps |=
        pairs.iter().any(|[name, value]| super::is(name, "capa") && super::is(value, "eof"));
    Reply::OK
}

/// `ACL WHOAMI`.
pub(crate) fn whoami(state: &mut ConnectionState, _: &[Bytes]) -> Reply {
    Reply::Bulk(state.connected().seen().user.clone().into())
}

/// The slow commands that a client sees.
fn visible(state: &ConnectionState) -> Visible {
    if state.is_administrator {
        return Visible::All;
    }
    let login = state.connected().seen().login.clone();
    Visible::Some { login, has_others: state.sees_others }
}

pub(crate) fn slowlog_get(state: &mut ConnectionState, arguments: &[Bytes]) -> Reply {
    let count = match &arguments[2..] {
        [] => 10,
        [count] => match quorate_resp::parse_integer(count) {
            Some(count @ -1..) => usize::try_from(count).unwrap_or(usize::MAX),
            _ => return Reply::error("ERR count should be greater than or equal to -1"),
        },
        _ => return super::syntax_error(),
    };
    Reply::Array(state.port.config.slow_log.newest(&visible(state), count))
}

pub(crate) fn slowlog_len(state: &mut ConnectionState, _: &[Bytes]) -> Reply {
    Reply::Integer(state.port.config.slow_log.newest(&visible(state), usize::MAX).len() as i64)
}

pub(crate) fn slowlog_reset(state: &mut ConnectionState, _: &[Bytes]) -> Reply {
    state.port.config.slow_log.reset(&visible(state));
    Reply::OK
}
