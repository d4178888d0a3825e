//! Commands for entries that consumers have not acknowledged.

use super::arguments::{end, ids, start};
use super::{change_group, no_group, pending_from, shown_id};
use crate::argument::{integer, is};
use crate::context::{Edit, View};
use crate::failure::Failure;
use crate::spec::CommandResult;
use crate::value::{GroupChange, PendingEntry, StreamGroup, StreamId};
use quorate_resp::Reply;

pub(crate) fn xack(edit: &mut Edit<'_>) -> CommandResult {
    let key = edit.argument(1).clone();
    let group = edit.argument(2).clone();
    if edit.view().stream(&key)?.and_then(|stream| stream.group(&group)).is_none() {
        return Ok(Reply::Integer(0));
    }
    let ids = ids(&edit.arguments[3..])?;
    Ok(Reply::count(change_group(edit, &key, &group, GroupChange::Acknowledge { ids })))
}

/// How many entries are pending, the first and the last of them, and how many each consumer has.
fn summary(group: &StreamGroup) -> Reply {
    let first = group.pending_from(StreamId::MIN).next();
    let (Some(first), Some(last)) = (first, group.last_pending()) else {
        return Reply::Array(vec![Reply::Integer(0), Reply::Null, Reply::Null, Reply::NullArray]);
    };
    let with_pending = group.consumers().filter(|(_, consumer)| consumer.pending > 0);
    let consumers = with_pending.map(|(name, consumer)| {
        Reply::Array(vec![
            Reply::Bulk(name.clone()),
            Reply::Bulk(consumer.pending.to_string().into()),
        ])
    });
    let consumers = Reply::Array(consumers.collect());
    Reply::Array(vec![
        Reply::count(group.pending_len()),
        shown_id(first.id),
        shown_id(last.id),
        consumers,
    ])
}

pub(crate) fn xpending(view: &View<'_>) -> CommandResult {
    if view.count() != 3 && !(6..=9).contains(&view.count()) {
        return Err(Failure::SYNTAX);
    }

    let mut range = None;
    if view.count() > 3 {
        let mut at = 3;
        let mut idle_ms = 0;
        if is(view.argument(3), "idle") {
            idle_ms = integer(view.argument(4))?;
            at = 5;
        }
        if view.count() < at + 3 {
            return Err(Failure::SYNTAX);
        }
        let count = usize::try_from(integer(view.argument(at + 2))?).unwrap_or(0);
        let first = start(view.argument(at))?;
        let last = end(view.argument(at + 1))?;
        range = Some((idle_ms, first, last, count, view.arguments.get(at + 3)));
    }

    let key = view.argument(1);
    let name = view.argument(2);
    let group = view.stream(key)?.and_then(|stream| stream.group(name));
    let group = group.ok_or_else(|| no_group(key, name))?;
    let Some((idle_ms, first, last, count, consumer)) = range else {
        view.budget().allocate_elements(4 * group.consumers().len())?;
        return Ok(summary(group));
    };

    let idle = |entry: &PendingEntry| view.now.0.saturating_sub(entry.delivered_ms);
    let entries = pending_from(view.budget(), group, first).take_while(|entry| entry.id <= last);
    let entries = entries.filter(|entry| consumer.is_none_or(|name| *name == entry.consumer));
    let entries = entries.filter(|entry| idle_ms == 0 || idle(entry) >= idle_ms);
    let shown = entries.take(count).take_while(|_| view.budget().allocate_elements(5).is_ok()).map(
        |entry| {
            Reply::Array(vec![
                shown_id(entry.id),
                Reply::Bulk(entry.consumer.clone()),
                Reply::Integer(idle(entry).max(0)),
                Reply::Integer(entry.deliveries as i64),
            ])
        },
    );
    view.budget().collect(shown).map(Reply::Array)
}
