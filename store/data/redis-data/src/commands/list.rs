//! Commands for lists, except those that remove elements from their ends.

use crate::argument::{at_least, integer, is, negatable, range, resolve_index};
use crate::context::{Edit, View};
use crate::databases::effect::Change;
use crate::failure::Failure;
use crate::limits::request_budget::STEP_LEN_BYTES;
use crate::spec::CommandResult;
use crate::value::{Element, End, List};
use bytes::Bytes;
use quorate_resp::Reply;

/// The search for a position skips this many elements in a step.
const SKIPPED_PER_STEP: usize = 64;

/// The work to find a position, from the nearer end.
fn steps_to(index: i64, len: usize) -> usize {
    let index = usize::try_from(index).unwrap_or(0);
    index.min(len.saturating_sub(index)) / SKIPPED_PER_STEP
}

/// The distances from `end` of the elements that are equal to `value`, among the first `count`.
/// Stops early if the request runs out of steps.
fn find<'a>(
    view: &View<'a>,
    list: List<'a>,
    end: End,
    count: usize,
    value: &'a Bytes,
) -> impl Iterator<Item = usize> + use<'a> {
    let steps = |element: &Element<'_>| {
        1 + if element.len() == value.len() { value.len() / STEP_LEN_BYTES } else { 0 }
    };
    let elements = view.budget().metered(list.iter_from(end).take(count), steps);
    elements
        .enumerate()
        .filter(move |(_, element)| **element == value[..])
        .map(|(distance, _)| distance)
}

/// Pushes the values after the key. Returns the new length.
pub(crate) fn push(edit: &mut Edit<'_>, end: End, only_if_present: bool) -> CommandResult {
    let key = edit.argument(1).clone();
    let len = edit.view().list(&key)?.map(List::len);
    if len.is_none() && only_if_present {
        return Ok(Reply::Integer(0));
    }
    let values = edit.arguments[2..].to_vec();
    let count = edit.make(Change::Push { key, end, values }).count;
    Ok(Reply::count(len.unwrap_or(0) + count))
}

pub(crate) fn llen(view: &View<'_>) -> CommandResult {
    Ok(Reply::count(view.list(view.argument(1))?.map_or(0, List::len)))
}

pub(crate) fn lindex(view: &View<'_>) -> CommandResult {
    let Some(list) = view.list(view.argument(1))? else { return Ok(Reply::Null) };
    let index = resolve_index(integer(view.argument(2))?, list.len());
    view.budget().spend(steps_to(index, list.len()))?;
    let element = usize::try_from(index).ok().and_then(|index| list.at(index));
    Ok(element.map(|element| view.budget().copy(&element)).transpose()?.into())
}

pub(crate) fn lset(edit: &mut Edit<'_>) -> CommandResult {
    let key = edit.argument(1).clone();
    let len = edit.view().list(&key)?.map(List::len).ok_or(Failure::NO_SUCH_KEY)?;
    let index = resolve_index(integer(edit.argument(2))?, len);
    edit.budget().spend(steps_to(index, len))?;
    let index = usize::try_from(index).ok().filter(|index| *index < len);
    let index = index.ok_or(Failure::fixed("ERR index out of range"))?;
    edit.make(Change::SetAt { key, index, value: edit.argument(3).clone() });
    Ok(Reply::OK)
}

pub(crate) fn lrange(view: &View<'_>) -> CommandResult {
    let start = integer(view.argument(2))?;
    let end = integer(view.argument(3))?;
    let Some(list) = view.list(view.argument(1))? else { return Ok(Reply::Array(Vec::new())) };
    let (start, len) = range(start, end, list.len());
    view.budget().spend(steps_to(start as i64, list.len()))?;
    view.budget().allocate_elements(len)?;
    let mut elements = Vec::with_capacity(len);
    for element in list.range(start, len) {
        view.budget().allocate(element.len())?;
        elements.push(Reply::Bulk(Bytes::copy_from_slice(&element)));
    }
    Ok(Reply::Array(elements))
}

pub(crate) fn ltrim(edit: &mut Edit<'_>) -> CommandResult {
    let start = integer(edit.argument(2))?;
    let end = integer(edit.argument(3))?;
    let key = edit.argument(1).clone();
    if let Some(len) = edit.view().list(&key)?.map(List::len) {
        let (start, kept) = range(start, end, len);
        edit.budget().remove(len - kept)?;
        edit.make(Change::Keep { key, start, len: kept });
    }
    Ok(Reply::OK)
}

pub(crate) fn lrem(edit: &mut Edit<'_>) -> CommandResult {
    let count = negatable(edit.argument(2))?;
    let key = edit.argument(1).clone();
    let value = edit.argument(3);
    let Some(list) = edit.view().list(&key)? else { return Ok(Reply::Integer(0)) };
    let limit = if count == 0 {
        usize::MAX
    } else {
        usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX)
    };
    let end = if count < 0 { End::Right } else { End::Left };
    let found = find(&edit.view(), list, end, usize::MAX, value).take(limit);
    let mut indices: Vec<usize> =
        found.map(|step| if end == End::Left { step } else { list.len() - 1 - step }).collect();
    edit.budget().check()?;
    indices.sort_unstable();
    let removed = indices.len();
    if removed > 0 {
        edit.make(Change::RemoveAt { key, indices });
    }
    Ok(Reply::count(removed))
}

pub(crate) fn linsert(edit: &mut Edit<'_>) -> CommandResult {
    let behind = match edit.argument(2) {
        arg if is(arg, "before") => 0,
        arg if is(arg, "after") => 1,
        _ => return Err(Failure::SYNTAX),
    };
    let key = edit.argument(1).clone();
    let Some(list) = edit.view().list(&key)? else { return Ok(Reply::Integer(0)) };
    let len = list.len();
    let Some(pivot) = find(&edit.view(), list, End::Left, len, edit.argument(3)).next() else {
        return edit.budget().check().map(|()| Reply::Integer(-1));
    };
    edit.make(Change::Insert { key, index: pivot + behind, value: edit.argument(4).clone() });
    Ok(Reply::count(len + 1))
}

struct Search {
    rank: i64,
    count: Option<usize>,
    len_max: usize,
}

impl Search {
    fn parse(options: &[Bytes]) -> Result<Search, Failure> {
        let mut search = Search { rank: 1, count: None, len_max: 0 };
        let mut args = options.iter();
        while let Some(arg) = args.next() {
            let value = args.next().ok_or(Failure::SYNTAX)?;
            match () {
                () if is(arg, "rank") => search.rank = negatable(value)?,
                () if is(arg, "count") => {
                    search.count =
                        Some(at_least(value, 0, Failure::fixed("ERR COUNT can't be negative"))?);
                }
                () if is(arg, "maxlen") => {
                    search.len_max =
                        at_least(value, 0, Failure::fixed("ERR MAXLEN can't be negative"))?;
                }
                () => return Err(Failure::SYNTAX),
            }
            if search.rank == 0 {
                return Err(Failure::fixed(
                    "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use \
                     negative to start from the end of the list",
                ));
            }
        }
        Ok(search)
    }
}

pub(crate) fn lpos(view: &View<'_>) -> CommandResult {
    let value = view.argument(2);
    let search = Search::parse(&view.arguments[3..])?;
    let Some(list) = view.list(view.argument(1))? else {
        return Ok(search.count.map_or(Reply::Null, |_| Reply::Array(Vec::new())));
    };
    let seen = if search.len_max == 0 { list.len() } else { search.len_max.min(list.len()) };
    let end = if search.rank > 0 { End::Left } else { End::Right };
    // In Redis, negating the lowest rank overflows, so it skips nothing.
    let skipped = search.rank.checked_abs().map_or(0, |rank| rank - 1);
    let skipped = usize::try_from(skipped).unwrap_or(usize::MAX);
    let positions = find(view, list, end, seen, value).skip(skipped).map(|step| match end {
        End::Left => step,
        End::Right => list.len() - 1 - step,
    });
    let count = search.count.map_or(1, |count| if count == 0 { usize::MAX } else { count });
    let mut positions = view.budget().collect(positions.take(count).map(Reply::count))?;
    Ok(match search.count {
        None => positions.pop().unwrap_or(Reply::Null),
        Some(_) => Reply::Array(positions),
    })
}
