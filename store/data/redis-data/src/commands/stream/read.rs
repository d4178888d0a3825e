//! Commands that read entries of streams, possibly after blocking.

use super::arguments::{end, id, start};
use super::group::see;
use super::read_arguments::{LAST, ReadArguments};
use super::{
    FIND_STEPS, all_shown, change_group, charge_delivery, naming, pending_from, shown, shown_id,
};
use crate::argument::{integer, is};
use crate::context::{Edit, View};
use crate::failure::Failure;
use crate::spec::{BlockingResult, CommandResult};
use crate::value::{GroupChange, Stream, StreamGroup, StreamId, counted_on};
use bytes::Bytes;
use quorate_resp::Reply;

fn range(
    view: &View<'_>,
    from: usize,
    to: usize,
) -> Result<Option<(StreamId, StreamId, usize)>, Failure> {
    let first = start(view.argument(from))?;
    let last = end(view.argument(to))?;
    let mut count = None;
    let mut options = view.arguments[4..].iter();
    while let Some(arg) = options.next() {
        let value = options.next().filter(|_| is(arg, "count")).ok_or(Failure::SYNTAX)?;
        count = Some(usize::try_from(integer(value)?).unwrap_or(0));
    }
    Ok((count != Some(0)).then_some((first, last, count.unwrap_or(usize::MAX))))
}

pub(crate) fn xrange(view: &View<'_>) -> CommandResult {
    let range = range(view, 2, 3)?;
    let Some(stream) = view.stream(view.argument(1))? else { return Ok(Reply::Array(Vec::new())) };
    let Some((first, last, count)) = range else { return Ok(Reply::NullArray) };
    let entries = stream.iter_from(first).take_while(|entry| entry.id <= last).take(count);
    all_shown(view.budget(), entries).map(Reply::Array)
}

pub(crate) fn xrevrange(view: &View<'_>) -> CommandResult {
    let range = range(view, 3, 2)?;
    let Some(stream) = view.stream(view.argument(1))? else { return Ok(Reply::Array(Vec::new())) };
    let Some((first, last, count)) = range else { return Ok(Reply::NullArray) };
    let entries = stream.iter_back_from(last).take_while(|entry| entry.id >= first).take(count);
    all_shown(view.budget(), entries).map(Reply::Array)
}

pub(crate) fn xread(edit: &mut Edit<'_>) -> Result<BlockingResult, Failure> {
    let wanted = ReadArguments::parse(edit.arguments)?;
    let view = edit.view();
    let mut streams: Vec<(&Bytes, Option<&Stream>, StreamId)> =
        Vec::with_capacity(wanted.keys.len());
    for (key, text) in wanted.keys.iter().zip(wanted.ids) {
        let stream = view.stream(key)?;
        let after = match &text[..] {
            text if text == LAST.as_bytes() => {
                stream.map_or(StreamId::MIN, |stream| stream.counters().last)
            }
            b"+" => {
                view.budget().spend(FIND_STEPS)?;
                stream.and_then(|stream| stream.last()?.id.previous()).unwrap_or(StreamId::MIN)
            }
            b">" => {
                return Err(Failure::fixed(
                    "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> \
                     <consumer> option.",
                ));
            }
            text => id(text, 0)?,
        };
        streams.push((key, stream, after));
    }
    let mut found = Vec::new();
    for (key, stream, after) in streams {
        let Some((stream, first)) = stream.zip(after.next()) else { continue };
        let entries = all_shown(
            view.budget(),
            stream.iter_from(first).take(wanted.count.unwrap_or(usize::MAX)),
        )?;
        found.extend(
            (!entries.is_empty()).then(|| (Reply::Bulk(key.clone()), Reply::Array(entries))),
        );
    }
    Ok(tried(found, &wanted))
}

fn tried(found: Vec<(Reply, Reply)>, wanted: &ReadArguments<'_>) -> BlockingResult {
    match wanted.block {
        _ if !found.is_empty() => BlockingResult::Done(Reply::Table(found)),
        None => BlockingResult::Done(Reply::NullArray),
        Some(timeout_ms) => BlockingResult::Empty { timeout_ms, otherwise: Reply::NullArray },
    }
}

/// The entries that a consumer reads from a stream.
enum ReadFrom {
    /// Entries that no consumer of the group has got.
    New,
    /// Entries after this one that the consumer has not acknowledged.
    Pending(StreamId),
}

fn wanted_id(text: &Bytes) -> Result<ReadFrom, Failure> {
    match &text[..] {
        b">" => Ok(ReadFrom::New),
        [sign @ (b'$' | b'+')] => Err(Failure::made(format!(
            "ERR The {0} ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer \
             by specifying a proper ID, or use the > ID to get new messages. The {0} ID would just return an empty result \
             set.",
            char::from(*sign)
        ))),
        text => Ok(match id(text, 0)? {
            // This is how Redis stores `>`.
            StreamId::MAX => ReadFrom::New,
            after => ReadFrom::Pending(after),
        }),
    }
}

pub(crate) fn xreadgroup(edit: &mut Edit<'_>) -> Result<BlockingResult, Failure> {
    let arguments = ReadArguments::parse(edit.arguments)?;
    let [group, consumer] = arguments.group.ok_or(Failure::SYNTAX)?;
    let mut wanted = Vec::with_capacity(arguments.keys.len());
    for (key, text) in arguments.keys.iter().zip(arguments.ids) {
        edit.budget().allocate(group.len() + consumer.len())?;
        if edit.view().stream(key)?.and_then(|stream| stream.group(group)).is_none() {
            let parts = [
                "NOGROUP No such key '",
                "' or consumer group '",
                "' in XREADGROUP with GROUP option",
            ];
            return Err(naming(parts, [key, group]));
        }
        wanted.push((key, wanted_id(text)?));
    }
    let is_single = wanted.len() == 1;
    let read_all = |edit: &mut Edit<'_>| {
        let mut found = Vec::new();
        for (key, wanted) in wanted {
            let read = match wanted {
                ReadFrom::New => read_new(edit, key, group, consumer, &arguments)?,
                ReadFrom::Pending(after) => {
                    Some(read_pending(edit, key, group, consumer, after, arguments.count)?)
                }
            };
            found.extend(read.map(|entries| (Reply::Bulk(key.clone()), entries)));
        }
        Ok(tried(found, &arguments))
    };
    // The budget can run out at a later stream.
    if is_single { read_all(edit) } else { edit.atomically(read_all) }
}

/// Delivers new entries to a consumer of an existing group. `None` if there are none.
fn read_new(
    edit: &mut Edit<'_>,
    key: &Bytes,
    group: &Bytes,
    consumer: &Bytes,
    arguments: &ReadArguments<'_>,
) -> Result<Option<Reply>, Failure> {
    let view = edit.view();
    let Some(stream) = view.stream(key)? else { return Ok(None) };
    let Some(old) = stream.group(group).map(StreamGroup::position) else { return Ok(None) };
    let mut ids = Vec::new();
    let mut replies = Vec::new();
    let entries = old.last.next().into_iter().flat_map(|first| stream.iter_from(first));
    for entry in entries.take(arguments.count.unwrap_or(usize::MAX)) {
        charge_delivery(view.budget(), consumer)?;
        ids.push(entry.id);
        replies.push(shown(view.budget(), entry)?);
    }
    if ids.is_empty() {
        return see(edit, key, group, consumer).map(|()| None);
    }
    let now_ms = edit.now.0;
    let position = stream.advance(old, ids.iter().copied());
    let pending = if arguments.acknowledges { Vec::new() } else { ids };
    let entries = pending.into_iter().map(|id| (id, now_ms, 1)).collect();
    change_group(
        edit,
        key,
        group,
        GroupChange::Deliver {
            consumer: consumer.clone(),
            now_ms,
            is_active: !arguments.acknowledges,
            position,
            entries,
        },
    );
    Ok(Some(Reply::Array(replies)))
}

/// Delivers entries again that a consumer has not acknowledged.
fn read_pending(
    edit: &mut Edit<'_>,
    key: &Bytes,
    group: &Bytes,
    consumer: &Bytes,
    after: StreamId,
    count: Option<usize>,
) -> CommandResult {
    let view = edit.view();
    let now_ms = edit.now.0;
    let stream = view.stream(key)?.ok_or(Failure::NO_SUCH_KEY)?;
    let known = stream.group(group).ok_or(Failure::NO_SUCH_KEY)?;
    let pending =
        after.next().into_iter().flat_map(|first| pending_from(view.budget(), known, first));
    let mut entries = Vec::new();
    let mut replies = Vec::new();
    for entry in
        pending.filter(|entry| entry.consumer == *consumer).take(count.unwrap_or(usize::MAX))
    {
        charge_delivery(view.budget(), consumer)?;
        if let Some(there) = stream.get(entry.id) {
            entries.push((entry.id, now_ms, counted_on(entry.deliveries, 1)));
            replies.push(shown(view.budget(), there)?);
        } else {
            replies.push(Reply::Array(vec![shown_id(entry.id), Reply::NullArray]));
        }
    }
    view.budget().check()?;
    let consumer = consumer.clone();
    let position = known.position();
    change_group(
        edit,
        key,
        group,
        GroupChange::Deliver { consumer, now_ms, is_active: false, position, entries },
    );
    Ok(Reply::Array(replies))
}

/// Returns new entries that a consumer did not get to their group. If the group has read on since
/// then, they stay pending, but so that any consumer can claim them immediately.
pub(crate) fn return_new(edit: &mut Edit<'_>, key: &Bytes, ids: &[Bytes]) -> Result<bool, Failure> {
    let arguments = ReadArguments::parse(edit.arguments)?;
    let ids = super::arguments::ids(ids)?;
    let is_new =
        arguments.keys.iter().zip(arguments.ids).any(|(other, id)| other == key && id == ">");
    let view = edit.view();
    let (Some(stream), Some([name, consumer]), [first, ..]) =
        (view.stream(key)?, arguments.group, &ids[..])
    else {
        return Ok(false);
    };
    let Some(group) = stream.group(name).filter(|_| is_new) else { return Ok(false) };
    let is_theirs = |id: &StreamId| {
        group.pending(*id).is_some_and(|entry| entry.consumer == *consumer && entry.deliveries == 1)
    };
    let mut position = group.position();
    let is_last = Some(&group.position().last) == ids.last();
    if is_last && (arguments.acknowledges || ids.iter().all(is_theirs)) {
        let before = first.previous().and_then(|end| stream.iter_back_from(end).next());
        position.last = before.map_or(StreamId::MIN, |entry| entry.id);
        position.read = position.read.and_then(|read| read.checked_sub(ids.len() as u64));
        change_group(edit, key, name, GroupChange::Acknowledge { ids });
        change_group(edit, key, name, GroupChange::SetPosition(position));
        return Ok(true);
    }
    // They were never delivered.
    let entries: Vec<_> = ids.iter().filter(|id| is_theirs(id)).map(|id| (*id, 0, 0)).collect();
    if entries.is_empty() {
        return Ok(false);
    }
    let consumer = consumer.clone();
    let now_ms = edit.now.0;
    change_group(
        edit,
        key,
        name,
        GroupChange::Deliver { consumer, now_ms, is_active: false, position, entries },
    );
    Ok(true)
}
