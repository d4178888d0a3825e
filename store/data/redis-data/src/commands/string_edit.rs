//! Commands for parts of strings, and for strings as numbers.

use crate::argument::{integer, resolve_index};
use crate::context::{Edit, View};
use crate::databases::effect::{Change, Expiry};
use crate::failure::Failure;
use crate::number::Wide;
use crate::spec::CommandResult;
use crate::value::StringEncoding;
use bytes::Bytes;
use quorate_resp::{Reply, put_integer};

pub(crate) fn append(edit: &mut Edit<'_>) -> CommandResult {
    let key = edit.argument(1).clone();
    let bytes = edit.argument(2).clone();
    let len = edit.view().text(&key)?.map(|text| text.bytes().len());
    let old = len.unwrap_or(0);
    let end = edit.reserve_string(&key, old, old, bytes.len())?;
    edit.make(match len {
        Some(offset) => Change::Overwrite { key, offset, bytes },
        None => Change::PutString {
            key,
            value: bytes,
            encoding: StringEncoding::Auto,
            expiry: Expiry::Kept,
        },
    });
    Ok(Reply::count(end))
}

pub(crate) fn setrange(edit: &mut Edit<'_>) -> CommandResult {
    let key = edit.argument(1).clone();
    let bytes = edit.argument(3).clone();
    let offset = integer(edit.argument(2))?;
    let offset =
        usize::try_from(offset).map_err(|_| Failure::fixed("ERR offset is out of range"))?;
    let len = edit.view().text(&key)?.map_or(0, |text| text.bytes().len());
    if bytes.is_empty() {
        return Ok(Reply::count(len));
    }
    let len = edit.reserve_string(&key, len, offset, bytes.len())?;
    edit.make(Change::Overwrite { key, offset, bytes });
    Ok(Reply::count(len))
}

pub(crate) fn getrange(view: &View<'_>) -> CommandResult {
    let start = integer(view.argument(2))?;
    let end = integer(view.argument(3))?;
    let bytes = view.text(view.argument(1))?.map(|text| text.to_bytes()).unwrap_or_default();
    if start < 0 && end < 0 && start > end {
        return Ok(Reply::Bulk(Bytes::new()));
    }
    // Unlike in other commands, an end before the first byte means the first byte.
    let start = resolve_index(start, bytes.len()).max(0) as usize;
    let end = resolve_index(end, bytes.len()).max(0) as usize;
    let end = end.min(bytes.len().saturating_sub(1));
    let is_empty = start > end || bytes.is_empty();
    Ok(Reply::Bulk(if is_empty { Bytes::new() } else { bytes.slice(start..=end) }))
}

/// Adds `amount` to the key's number.
pub(crate) fn increment(edit: &mut Edit<'_>, amount: i64) -> CommandResult {
    let key = edit.argument(1).clone();
    let value = edit.view().text(&key)?.map(|text| integer(text.bytes())).transpose()?.unwrap_or(0);
    let sum = value.checked_add(amount).ok_or(Failure::OVERFLOW)?;
    let mut text = Vec::new();
    put_integer(&mut text, sum);
    edit.make(Change::PutString {
        key,
        value: text.into(),
        encoding: StringEncoding::Auto,
        expiry: Expiry::Kept,
    });
    Ok(Reply::Integer(sum))
}

pub(crate) fn incrby(edit: &mut Edit<'_>) -> CommandResult {
    increment(edit, integer(edit.argument(2))?)
}

pub(crate) fn decrby(edit: &mut Edit<'_>) -> CommandResult {
    let amount = integer(edit.argument(2))?;
    increment(edit, amount.checked_neg().ok_or(Failure::fixed("ERR decrement would overflow"))?)
}

pub(crate) fn incrbyfloat(edit: &mut Edit<'_>) -> CommandResult {
    let key = edit.argument(1).clone();
    let value = edit.view().text(&key)?.map(|text| text.to_bytes());
    edit.budget().spend(value.as_deref().map_or(0, Wide::steps) + Wide::steps(edit.argument(2)))?;
    let value = Wide::parse(value.as_deref().unwrap_or(b"0")).ok_or(Failure::NOT_FLOAT)?;
    let amount = Wide::parse(edit.argument(2)).ok_or(Failure::NOT_FLOAT)?;
    let sum = Bytes::from(value.add(amount).ok_or(Failure::INFINITE)?.text());
    edit.budget().spend(Wide::steps(&sum))?;
    edit.make(Change::PutString {
        key,
        value: sum.clone(),
        encoding: StringEncoding::Text,
        expiry: Expiry::Kept,
    });
    Ok(Reply::Bulk(sum))
}
