//! `PUBSUB`: the topics with subscribers on all nodes.

use bytes::Bytes;
use quorate_redis_data::pubsub::{Broker, Kind, Topic};
use quorate_resp::{GlobMatcher, Reply};

fn names(broker: &Broker, kind: Kind, arguments: &[Bytes]) -> Reply {
    let pattern = match &arguments[2..] {
        [] => None,
        [pattern] => Some(pattern),
        _ => {
            let name = String::from_utf8_lossy(&arguments[1]);
            return Reply::error(format!(
                "ERR unknown subcommand or wrong number of arguments for '{name}'. Try PUBSUB HELP."
            ));
        }
    };
    let mut matcher = GlobMatcher::default();
    let mut is_wanted = |name: &Bytes| pattern.is_none_or(|pattern| matcher.matches(pattern, name));
    let names = broker.topics(kind).map(|(name, _)| name).filter(|name| is_wanted(name));
    Reply::Array(names.cloned().map(Reply::Bulk).collect())
}

fn counts(broker: &Broker, kind: Kind, arguments: &[Bytes]) -> Reply {
    let count = |name: &Bytes| {
        let count = broker.subscribers(&Topic { kind, name: name.clone() });
        [Reply::Bulk(name.clone()), Reply::count(count)]
    };
    Reply::Array(arguments[2..].iter().flat_map(count).collect())
}

pub(crate) fn channels(broker: &Broker, arguments: &[Bytes]) -> Reply {
    names(broker, Kind::Channel, arguments)
}

pub(crate) fn shardchannels(broker: &Broker, arguments: &[Bytes]) -> Reply {
    names(broker, Kind::ShardChannel, arguments)
}

pub(crate) fn numsub(broker: &Broker, arguments: &[Bytes]) -> Reply {
    counts(broker, Kind::Channel, arguments)
}

pub(crate) fn shardnumsub(broker: &Broker, arguments: &[Bytes]) -> Reply {
    counts(broker, Kind::ShardChannel, arguments)
}

pub(crate) fn numpat(broker: &Broker, _: &[Bytes]) -> Reply {
    Reply::count(broker.topics(Kind::Pattern).count())
}
