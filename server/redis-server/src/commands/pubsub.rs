//! `PUBSUB`: the topics with subscribers on all nodes. A user sees only those that it may subscribe
//! to.

use crate::visible_topics::VisibleTopics;
use bytes::Bytes;
use quorate_redis_data::pubsub::Kind;
use quorate_resp::{GlobMatcher, Reply};

fn names(topics: &VisibleTopics<'_>, kind: Kind, arguments: &[Bytes]) -> Reply {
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
    let names = topics.names(kind).filter(|name| is_wanted(name));
    Reply::Array(names.cloned().map(Reply::Bulk).collect())
}

fn counts(topics: &VisibleTopics<'_>, kind: Kind, arguments: &[Bytes]) -> Reply {
    let count = |name: &Bytes| {
        let count = topics.subscribers(kind, name);
        [Reply::Bulk(name.clone()), Reply::count(count)]
    };
    Reply::Array(arguments[2..].iter().flat_map(count).collect())
}

pub(crate) fn channels(topics: &VisibleTopics<'_>, arguments: &[Bytes]) -> Reply {
    names(topics, Kind::Channel, arguments)
}

pub(crate) fn shardchannels(topics: &VisibleTopics<'_>, arguments: &[Bytes]) -> Reply {
    names(topics, Kind::ShardChannel, arguments)
}

pub(crate) fn numsub(topics: &VisibleTopics<'_>, arguments: &[Bytes]) -> Reply {
    counts(topics, Kind::Channel, arguments)
}

pub(crate) fn shardnumsub(topics: &VisibleTopics<'_>, arguments: &[Bytes]) -> Reply {
    counts(topics, Kind::ShardChannel, arguments)
}

pub(crate) fn numpat(topics: &VisibleTopics<'_>, _: &[Bytes]) -> Reply {
    Reply::count(topics.names(Kind::Pattern).count())
}
