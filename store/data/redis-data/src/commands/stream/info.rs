//! `XINFO`: information about a stream, its groups and their consumers.

use super::group::{subcommand, unknown_options};
use super::{all_shown, naming, pending_from, shown, shown_id};
use crate::argument::{integer, is};
use crate::context::View;
use crate::failure::Failure;
use crate::spec::CommandResult;
use crate::value::{PendingEntry, Stream, StreamGroup, StreamId};
use bytes::Bytes;
use quorate_resp::Reply;

/// The subcommands with their numbers of arguments after the name.
const SUBCOMMANDS: [(&str, usize, usize); 4] =
    [("consumers", 2, 2), ("groups", 1, 1), ("help", 0, 0), ("stream", 1, usize::MAX)];
/// How many entries `FULL` shows of each kind.
const COUNT_DEFAULT: usize = 10;
/// About how many elements describe a group, and a consumer or a pending entry.
const GROUP_ELEMENTS: usize = 16;
const CONSUMER_ELEMENTS: usize = 12;

fn map<const N: usize>(fields: [(&'static str, Reply); N]) -> Reply {
    Reply::Map(fields.map(|(name, value)| (Reply::text(name), value)).to_vec())
}

fn number(value: Option<i64>) -> Reply {
    value.map_or(Reply::Null, Reply::Integer)
}

pub(crate) fn xinfo(view: &View<'_>) -> CommandResult {
    let name = subcommand(view.arguments, &SUBCOMMANDS)?;
    if name == "help" {
        return Ok(Reply::Array(HELP.iter().map(|line| Reply::Status((*line).into())).collect()));
    }
    let key = view.argument(2);
    let stream = view.stream(key)?.ok_or(Failure::NO_SUCH_KEY)?;
    match name {
        "consumers" => consumers(view, key, stream),
        "groups" => {
            view.budget().allocate_elements(GROUP_ELEMENTS * stream.groups().len())?;
            Ok(Reply::Array(
                stream.groups().map(|(name, group)| about_group(stream, name, group)).collect(),
            ))
        }
        _ => match &view.arguments[3..] {
            [] => about(view, stream),
            [arg] if is(arg, "full") => everything(view, stream, COUNT_DEFAULT),
            [arg, option, count] if is(arg, "full") && is(option, "count") => {
                let count = integer(count)?;
                let count = usize::try_from(count).unwrap_or(COUNT_DEFAULT);
                everything(view, stream, if count == 0 { usize::MAX } else { count })
            }
            _ => Err(unknown_options(view.arguments)),
        },
    }
}

fn consumers(view: &View<'_>, key: &Bytes, stream: &Stream) -> CommandResult {
    let name = view.argument(3);
    let group = stream.group(name);
    let group = group.ok_or_else(|| {
        naming(["NOGROUP No such consumer group '", "' for key name '", "'"], [name, key])
    })?;
    view.budget().allocate_elements(CONSUMER_ELEMENTS * group.consumers().len())?;
    let since = |at_ms: i64| view.now.0.saturating_sub(at_ms).max(0);
    let shown = group.consumers().map(|(name, consumer)| {
        map([
            ("name", Reply::Bulk(name.clone())),
            ("pending", Reply::count(consumer.pending)),
            ("idle", Reply::Integer(since(consumer.seen_ms))),
            ("inactive", Reply::Integer(consumer.active_ms.map_or(-1, since))),
        ])
    });
    Ok(Reply::Array(shown.collect()))
}

fn about_group(stream: &Stream, name: &Bytes, group: &StreamGroup) -> Reply {
    let position = group.position();
    map([
        ("name", Reply::Bulk(name.clone())),
        ("consumers", Reply::count(group.consumers().len())),
        ("pending", Reply::count(group.pending_len())),
        ("last-delivered-id", shown_id(position.last)),
        ("entries-read", number(position.read.map(|read| read as i64))),
        ("lag", number(stream.lag(position))),
    ])
}

/// The fields that both forms of `XINFO STREAM` show first.
fn head(stream: &Stream) -> Vec<(Reply, Reply)> {
    let counters = stream.counters();
    let blocks = stream.blocks().len();
    let Reply::Map(fields) = map([
        ("length", Reply::count(stream.len())),
        // Entries are in blocks, but there is no tree above them.
        ("radix-tree-keys", Reply::count(blocks)),
        ("radix-tree-nodes", Reply::count(blocks + 1)),
        ("last-generated-id", shown_id(counters.last)),
        ("max-deleted-entry-id", shown_id(counters.last_deleted)),
        ("entries-added", Reply::Integer(counters.added as i64)),
        (
            "recorded-first-entry-id",
            shown_id(stream.first().map_or(StreamId::MIN, |entry| entry.id)),
        ),
    ]) else {
        unreachable!("it is a map")
    };
    fields
}

fn about(view: &View<'_>, stream: &Stream) -> CommandResult {
    let mut fields = head(stream);
    fields.push((Reply::text("groups"), Reply::count(stream.groups().len())));
    for (name, entry) in [("first-entry", stream.first()), ("last-entry", stream.last())] {
        fields.push((
            Reply::text(name),
            entry.map_or(Ok(Reply::Null), |entry| shown(view.budget(), entry))?,
        ));
    }
    Ok(Reply::Map(fields))
}

/// Up to `count` entries, and as many pending ones of each group and each consumer.
fn everything(view: &View<'_>, stream: &Stream, count: usize) -> CommandResult {
    let mut fields = head(stream);
    let entries = all_shown(view.budget(), stream.iter_from(StreamId::MIN).take(count))?;
    let groups =
        stream.groups().map(|(name, group)| all_of_group(view, stream, name, group, count));
    let groups = groups.collect::<Result<_, _>>()?;
    fields.push((Reply::text("entries"), Reply::Array(entries)));
    fields.push((Reply::text("groups"), Reply::Array(groups)));
    Ok(Reply::Map(fields))
}

fn all_of_group(
    view: &View<'_>,
    stream: &Stream,
    name: &Bytes,
    group: &StreamGroup,
    count: usize,
) -> CommandResult {
    let pending = group.pending_len();
    let consumers = group.consumers().len();
    let shown = pending.min(count.saturating_mul(1 + consumers));
    view.budget().allocate_elements(
        GROUP_ELEMENTS + CONSUMER_ELEMENTS * (consumers + shown) + pending / 4,
    )?;
    let names =
        pending_from(view.budget(), group, StreamId::MIN).map(|entry| entry.consumer.len()).sum();
    view.budget().sort(pending, names)?;

    let mut by_consumer = group.pending_by_consumer();
    let unix_ms = |at_ms: i64| Reply::Integer(at_ms.saturating_add(view.dataset.ahead_ms()));
    let delivery = |entry: &PendingEntry| {
        [unix_ms(entry.delivered_ms), Reply::Integer(entry.deliveries as i64)]
    };
    let pending = group.pending_from(StreamId::MIN).take(count).map(|entry| {
        let who = [shown_id(entry.id), Reply::Bulk(entry.consumer.clone())];
        Reply::Array(who.into_iter().chain(delivery(entry)).collect())
    });

    let consumers = group.consumers().map(|(name, consumer)| {
        let theirs = by_consumer.remove(name).unwrap_or_default().into_iter().take(count);
        let pending = theirs.map(|entry| {
            Reply::Array([shown_id(entry.id)].into_iter().chain(delivery(entry)).collect())
        });
        map([
            ("name", Reply::Bulk(name.clone())),
            ("seen-time", unix_ms(consumer.seen_ms)),
            ("active-time", consumer.active_ms.map_or(Reply::Integer(-1), unix_ms)),
            ("pel-count", Reply::count(consumer.pending)),
            ("pending", Reply::Array(pending.collect())),
        ])
    });

    let position = group.position();
    Ok(map([
        ("name", Reply::Bulk(name.clone())),
        ("last-delivered-id", shown_id(position.last)),
        ("entries-read", number(position.read.map(|read| read as i64))),
        ("lag", number(stream.lag(position))),
        ("pel-count", Reply::count(group.pending_len())),
        ("pending", Reply::Array(pending.collect())),
        ("consumers", Reply::Array(consumers.collect())),
    ]))
}

const HELP: [&str; 9] = [
    "XINFO <subcommand> [argument ...]. Subcommands are:",
    "CONSUMERS <key> <group>",
    "    The consumers of a group.",
    "GROUPS <key>",
    "    The groups of a stream.",
    "STREAM <key> [FULL [COUNT <count>]]",
    "    A stream; with FULL, also its first entries and everything about its groups.",
    "HELP",
    "    This text.",
];
