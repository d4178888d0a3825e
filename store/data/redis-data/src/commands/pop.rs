//! Commands that remove elements from the ends of lists, possibly after blocking.

use crate::argument::{at_least, count, is};
use crate::context::Edit;
use crate::databases::effect::Change;
use crate::failure::Failure;
use crate::number::Wide;
use crate::spec::{BlockingResult, CommandResult};
use crate::value::End;
use bytes::Bytes;
use quorate_resp::Reply;

/// Removes up to `count` elements from an existing list.
fn take(edit: &mut Edit<'_>, key: &Bytes, end: End, count: usize) -> Result<Vec<Bytes>, Failure> {
    let list = edit.view().list(key)?;
    edit.budget().allocate_elements(list.map_or(0, |list| list.len().min(count)))?;
    let taken = list.into_iter().flat_map(|list| list.iter_from(end)).take(count);
    let taken = taken.map(|element| edit.budget().copy(&element)).collect::<Result<Vec<_>, _>>()?;
    if !taken.is_empty() {
        edit.make(Change::Pop { key: key.clone(), end, count: taken.len() });
    }
    Ok(taken)
}

pub(crate) fn pop(edit: &mut Edit<'_>, end: End, name: &str) -> CommandResult {
    if edit.count() > 3 {
        return Err(Failure::wrong_count(name));
    }
    let key = edit.argument(1);
    let wanted = edit.arguments.get(2).map(|text| count(text)).transpose()?;
    let is_there = edit.view().list(key)?.is_some();
    match wanted {
        None => Ok(take(edit, key, end, 1)?.pop().into()),
        Some(_) if !is_there => Ok(Reply::NullArray),
        Some(wanted) => Ok(bulks(take(edit, key, end, wanted)?)),
    }
}

fn bulks(elements: Vec<Bytes>) -> Reply {
    Reply::Array(elements.into_iter().map(Reply::Bulk).collect())
}

/// The names of a list's ends, left and right.
const ENDS: [&str; 2] = ["left", "right"];

fn end(arg: &Bytes, names: [&str; 2]) -> Result<End, Failure> {
    match () {
        () if is(arg, names[0]) => Ok(End::Left),
        () if is(arg, names[1]) => Ok(End::Right),
        () => Err(Failure::SYNTAX),
    }
}

/// Moves an element from one end of the first list to an end of the second. `None` if the first
/// list does not exist.
fn shift(edit: &mut Edit<'_>, from: End, onto: End) -> Result<Option<Bytes>, Failure> {
    let key = edit.argument(1);
    let to = edit.argument(2);
    let Some(list) = edit.view().list(key)? else { return Ok(None) };
    let len = list.len();
    edit.view().list(to)?;
    // The element is copied, and logged.
    edit.budget().allocate(list.iter_from(from).next().map_or(0, |element| 2 * element.len()))?;
    if key == to && len == 1 {
        // The list must not be deleted with its expiry while its only element is being moved.
        let value = list_first(edit, key)?;
        edit.make(Change::SetAt { key: key.clone(), index: 0, value: value.clone() });
        return Ok(Some(value));
    }
    let value = take(edit, key, from, 1)?.pop().expect("a list that is there has an element");
    edit.make(Change::Push { key: to.clone(), end: onto, values: vec![value.clone()] });
    Ok(Some(value))
}

fn list_first(edit: &Edit<'_>, key: &Bytes) -> Result<Bytes, Failure> {
    let first = edit.view().list(key)?.and_then(|list| list.at(0));
    edit.budget().copy(&first.expect("a list that is there has an element"))
}

/// The ends in `LMOVE` and `BLMOVE`.
pub(crate) fn ends(edit: &Edit<'_>) -> Result<(End, End), Failure> {
    Ok((end(edit.argument(3), ENDS)?, end(edit.argument(4), ENDS)?))
}

pub(crate) fn lmove(edit: &mut Edit<'_>) -> CommandResult {
    let (from, onto) = ends(edit)?;
    Ok(shift(edit, from, onto)?.into())
}

pub(crate) fn rpoplpush(edit: &mut Edit<'_>) -> CommandResult {
    Ok(shift(edit, End::Right, End::Left)?.into())
}

/// The arguments of `LMPOP` and `ZMPOP` from the number of keys on.
pub(crate) struct MultiPopArgs<'a> {
    pub(super) keys: &'a [Bytes],
    pub(crate) end: End,
    pub(super) count: usize,
}

/// Parses these arguments; `names` are the names of the ends.
pub(super) fn several<'a>(
    arguments: &'a [Bytes],
    names: [&str; 2],
) -> Result<MultiPopArgs<'a>, Failure> {
    let number =
        at_least(&arguments[0], 1, Failure::fixed("ERR numkeys should be greater than 0"))?;
    if number >= arguments.len() - 1 {
        return Err(Failure::SYNTAX);
    }
    let (keys, rest) = arguments[1..].split_at(number);
    let end = end(&rest[0], names)?;
    let count = match &rest[1..] {
        [] => 1,
        [arg, count] if is(arg, "count") => {
            at_least(count, 1, Failure::fixed("ERR count should be greater than 0"))?
        }
        [arg, count, ..] if is(arg, "count") => {
            at_least(count, 1, Failure::fixed("ERR count should be greater than 0"))?;
            return Err(Failure::SYNTAX);
        }
        _ => return Err(Failure::SYNTAX),
    };
    Ok(MultiPopArgs { keys, end, count })
}

/// The arguments of `LMPOP` and `BLMPOP` from the number of keys on.
pub(crate) fn several_lists(arguments: &[Bytes]) -> Result<MultiPopArgs<'_>, Failure> {
    several(arguments, ENDS)
}

/// The first of `keys` that contains a list.
fn first_list<'a>(edit: &Edit<'_>, keys: &'a [Bytes]) -> Result<Option<&'a Bytes>, Failure> {
    for key in keys {
        if edit.view().list(key)?.is_some() {
            return Ok(Some(key));
        }
    }
    Ok(None)
}

fn pop_several(edit: &mut Edit<'_>, wanted: &MultiPopArgs<'_>) -> Result<Option<Reply>, Failure> {
    let Some(key) = first_list(edit, wanted.keys)? else { return Ok(None) };
    let taken = take(edit, key, wanted.end, wanted.count)?;
    Ok(Some(Reply::Array(vec![Reply::Bulk(key.clone()), bulks(taken)])))
}

pub(crate) fn lmpop(edit: &mut Edit<'_>) -> CommandResult {
    let wanted = several_lists(&edit.arguments[1..])?;
    Ok(pop_several(edit, &wanted)?.unwrap_or(Reply::NullArray))
}

/// The timeout in milliseconds; `None` if it is 0, which means forever.
pub(crate) fn timeout(text: &Bytes) -> Result<Option<u64>, Failure> {
    let bad = Failure::fixed("ERR timeout is not a float or out of range");
    let negative = Failure::fixed("ERR timeout is negative");
    let beyond = if text.starts_with(b"-") {
        negative.clone()
    } else {
        Failure::fixed("ERR timeout is out of range")
    };
    let ms = Wide::parse(text).ok_or(bad)?.ceil_thousandths().ok_or(beyond)?;
    let ms = u64::try_from(ms).map_err(|_| negative)?;
    Ok((ms > 0).then_some(ms))
}

pub(super) fn tried(
    done: Option<Reply>,
    timeout_ms: Option<u64>,
    otherwise: Reply,
) -> BlockingResult {
    done.map_or(BlockingResult::Empty { timeout_ms, otherwise }, BlockingResult::Done)
}

pub(crate) fn blocking_pop(edit: &mut Edit<'_>, end: End) -> Result<BlockingResult, Failure> {
    let (last, before) = edit.arguments.split_last().expect("a command has a name");
    let timeout_ms = timeout(last)?;
    let Some(key) = first_list(edit, &before[1..])? else {
        return Ok(tried(None, timeout_ms, Reply::NullArray));
    };
    let taken = take(edit, key, end, 1)?;
    Ok(BlockingResult::Done(bulks(std::iter::once(key.clone()).chain(taken).collect())))
}

pub(crate) fn blmpop(edit: &mut Edit<'_>) -> Result<BlockingResult, Failure> {
    let wanted = several_lists(&edit.arguments[2..])?;
    let timeout_ms = timeout(edit.argument(1))?;
    Ok(tried(pop_several(edit, &wanted)?, timeout_ms, Reply::NullArray))
}

pub(crate) fn blmove(edit: &mut Edit<'_>) -> Result<BlockingResult, Failure> {
    let (from, onto) = ends(edit)?;
    let timeout_ms = timeout(edit.argument(5))?;
    Ok(tried(shift(edit, from, onto)?.map(Reply::Bulk), timeout_ms, Reply::Null))
}

pub(crate) fn brpoplpush(edit: &mut Edit<'_>) -> Result<BlockingResult, Failure> {
    let timeout_ms = timeout(edit.argument(3))?;
    Ok(tried(shift(edit, End::Right, End::Left)?.map(Reply::Bulk), timeout_ms, Reply::Null))
}
