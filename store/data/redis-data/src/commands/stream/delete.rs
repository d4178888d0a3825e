//! Removes entries with regard to the groups that still refer to them: `XDELEX`, `XACKDEL`, and
//! trimming.

use super::arguments::ids;
use super::{FIND_STEPS, change_group};
use crate::argument::{at_least, is};
use crate::context::Edit;
use crate::databases::effect::Change;
use crate::failure::Failure;
use crate::limits::request_budget::RequestBudget;
use crate::spec::CommandResult;
use crate::value::{GroupChange, Stream, StreamChange, StreamId, Trim};
use bytes::Bytes;
use quorate_resp::Reply;
use std::collections::BTreeSet;

/// The replies for an id.
const UNKNOWN: i64 = -1;
const DELETED: i64 = 1;
const KEPT: i64 = 2;
/// The work to look for an entry in the pending list of a group.
const PENDING_STEPS: usize = 10;

/// What happens if groups refer to an entry.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum References {
    /// `KEEPREF`: it stays in their pending lists.
    #[default]
    Keep,
    /// `DELREF`: it leaves their pending lists.
    Delete,
    /// `ACKED`: it stays in the stream until all groups have read and acknowledged it.
    Respect,
}

impl References {
    pub(super) fn parse(option: &Bytes) -> Option<References> {
        let all = [
            ("keepref", References::Keep),
            ("delref", References::Delete),
            ("acked", References::Respect),
        ];
        all.into_iter().find(|(name, _)| is(option, name)).map(|(_, references)| references)
    }

    /// Whether an entry must stay. `acknowledging` is a group that no longer has it as pending.
    fn keep(
        self,
        budget: &RequestBudget,
        stream: &Stream,
        id: StreamId,
        acknowledging: Option<&Bytes>,
    ) -> Result<bool, Failure> {
        budget.spend(
            PENDING_STEPS * if self == References::Keep { 1 } else { 1 + stream.groups().len() },
        )?;
        Ok(self == References::Respect
            && stream.groups().any(|(name, group)| {
                group.position().last < id
                    || (Some(name) != acknowledging && group.pending(id).is_some())
            }))
    }

    /// Removes these entries from the pending lists of all groups, if this option says so.
    fn release(self, edit: &mut Edit<'_>, key: &Bytes, ids: &[StreamId]) -> Result<(), Failure> {
        let Some(stream) = edit.view().stream(key)?.filter(|_| self == References::Delete) else {
            return Ok(());
        };
        let pending = stream.groups().map(|(name, group)| {
            (name.clone(), ids.iter().copied().filter(|id| group.pending(*id).is_some()).collect())
        });
        let pending: Vec<(Bytes, Vec<StreamId>)> =
            pending.filter(|(_, ids): &(_, Vec<_>)| !ids.is_empty()).collect();
        for (group, ids) in pending {
            change_group(edit, key, &group, GroupChange::Acknowledge { ids });
        }
        Ok(())
    }
}

/// Parses `[KEEPREF | DELREF | ACKED] IDS count id…`, in any order.
fn options(mut args: &[Bytes]) -> Result<(References, &[Bytes]), Failure> {
    let mut references = None;
    let mut ids = None;
    while let [arg, rest @ ..] = args {
        args = match (References::parse(arg), rest) {
            (Some(parsed), _) if references.is_none() => {
                references = Some(parsed);
                rest
            }
            (None, [count, rest @ ..]) if is(arg, "ids") => {
                let count = at_least(
                    count,
                    1,
                    Failure::fixed("ERR Number of IDs must be a positive integer"),
                )?;
                let too_few =
                    Failure::fixed("ERR The `numids` parameter must match the number of arguments");
                let (given, rest) = rest.split_at_checked(count).ok_or(too_few)?;
                ids = Some(given);
                rest
            }
            _ => return Err(Failure::SYNTAX),
        };
    }
    Ok((references.unwrap_or_default(), ids.ok_or(Failure::fixed("ERR IDS option is required"))?))
}

pub(crate) fn xdelex(edit: &mut Edit<'_>) -> CommandResult {
    delete(edit, None)
}

pub(crate) fn xackdel(edit: &mut Edit<'_>) -> CommandResult {
    delete(edit, Some(edit.argument(2)))
}

/// Deletes entries. With a group, only those that are pending in it, which it acknowledges.
fn delete(edit: &mut Edit<'_>, group: Option<&Bytes>) -> CommandResult {
    let key = edit.argument(1);
    let view = edit.view();
    let stream = view.stream(key)?;
    let (references, texts) = options(&edit.arguments[2 + usize::from(group.is_some())..])?;
    let Some(stream) =
        stream.filter(|stream| group.is_none_or(|name| stream.group(name).is_some()))
    else {
        return Ok(Reply::Array(vec![Reply::Integer(UNKNOWN); texts.len()]));
    };
    let all = ids(texts)?;
    let known = group.and_then(|name| stream.group(name));
    let mut seen = BTreeSet::new();
    let mut deleted = Vec::new();
    let mut replies = Vec::new();
    for id in all.iter().copied() {
        view.budget().spend(FIND_STEPS)?;
        let is_first = seen.insert(id);
        replies.push(Reply::Integer(
            if known.is_some_and(|group| !is_first || group.pending(id).is_none()) {
                UNKNOWN
            } else if references.keep(view.budget(), stream, id, group)? {
                KEPT
            } else {
                deleted.push(id);
                if known.is_some() || (is_first && stream.get(id).is_some()) {
                    DELETED
                } else {
                    UNKNOWN
                }
            },
        ));
    }
    if let Some(group) = group {
        change_group(edit, key, group, GroupChange::Acknowledge { ids: all });
    }
    references.release(edit, key, &deleted)?;
    edit.make(Change::Stream { key: key.clone(), change: StreamChange::Delete { ids: deleted } });
    Ok(Reply::Array(replies))
}

/// Trims a stream. Returns how many entries were removed. Only with [`References::Keep`] it cannot
/// exceed the budget.
pub(super) fn trim(
    edit: &mut Edit<'_>,
    key: &Bytes,
    trim: &Trim,
    references: References,
) -> Result<usize, Failure> {
    let view = edit.view();
    let Some(stream) = view.stream(key)? else { return Ok(0) };
    let of_stream = |change| Change::Stream { key: key.clone(), change };
    if references == References::Keep {
        let upto = stream.trim_end(trim);
        view.budget().remove(upto.map_or(0, |upto| stream.len_of_blocks_upto(upto)))?;
        return Ok(upto.map_or(0, |upto| edit.make(of_stream(StreamChange::Trim { upto })).count));
    }
    view.budget().spend(stream.groups().len())?;
    let read_by_all = stream.groups().map(|(_, group)| group.position().last).min();
    let end = read_by_all.filter(|_| references == References::Respect).unwrap_or(StreamId::MAX);
    let ids = stream.trimmed(trim, end, |id| {
        view.budget().allocate(size_of::<StreamId>())?;
        references.keep(view.budget(), stream, id, None).map(|is_kept| !is_kept)
    })?;
    let Some(&upto) = ids.last() else { return Ok(0) };
    let count = ids.len();
    let counters = stream.counters();
    let are_first =
        stream.iter_from(StreamId::MIN).nth(count - 1).is_some_and(|entry| entry.id == upto);
    if are_first {
        references.release(edit, key, &ids)?;
        edit.make(of_stream(StreamChange::Trim { upto }));
    } else {
        view.budget().spend(FIND_STEPS * count)?;
        edit.make(of_stream(StreamChange::Delete { ids }));
        // All groups have read these entries, so they do not count as a gap.
        edit.make(of_stream(StreamChange::SetCounters(counters)));
    }
    Ok(count)
}
