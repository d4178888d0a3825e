//! Hashes.

use crate::argument::integer;
use crate::context::{Edit, View};
use crate::databases::effect::{Change, Expiry};
use crate::failure::{Failure, known};
use crate::number::Wide;
use crate::spec::CommandResult;
use crate::value::{Element, Hash};
use bytes::Bytes;
use quorate_resp::{Reply, parse_integer, put_integer};

/// Writes the fields after the key. Returns how many are new.
pub(crate) fn put_all(edit: &mut Edit<'_>, name: &str) -> Result<usize, Failure> {
    if edit.count() % 2 == 1 {
        return Err(Failure::wrong_count(name));
    }
    let key = edit.argument(1).clone();
    edit.view().hash(&key)?;
    let pairs = edit.arguments[2..]
        .as_chunks()
        .0
        .iter()
        .map(|[field, value]| (field.clone(), value.clone()));
    let pairs = pairs.collect();
    Ok(edit.make(Change::PutFields { key, pairs }).count)
}

/// The change that writes fields of `hash`. It concerns expiries only if it must.
pub(super) fn put_fields(
    key: Bytes,
    pairs: Vec<(Bytes, Bytes)>,
    expiry: Expiry,
    hash: Option<Hash<'_>>,
) -> Change {
    let has_expiries = || hash.is_some_and(|hash| hash.first_expiry_ms().is_some());
    if expiry == Expiry::Never || (expiry == Expiry::Kept && !has_expiries()) {
        return Change::PutFields { key, pairs };
    }
    Change::WriteFields { key, pairs, expiry }
}

/// Writes the field after the key, and keeps its expiry.
fn put_one(edit: &mut Edit<'_>, value: Bytes) {
    let key = edit.argument(1).clone();
    let field = edit.argument(2).clone();
    let may_expire = edit.view().keys().keys().field_deadlines().len() > 0;
    let hash = may_expire.then(|| edit.view().hash(&key).ok()?).flatten();
    let change = put_fields(key, vec![(field, value)], Expiry::Kept, hash);
    edit.make(change);
}

pub(crate) fn hsetnx(edit: &mut Edit<'_>) -> CommandResult {
    let hash = edit.view().hash(edit.argument(1))?;
    let is_absent = hash.is_none_or(|hash| hash.get(edit.argument(2)).is_none());
    if is_absent {
        put_one(edit, edit.argument(3).clone());
    }
    Ok(Reply::flag(is_absent))
}

pub(crate) fn hget(view: &View<'_>) -> CommandResult {
    let hash = view.hash(view.argument(1))?;
    Ok(hash.and_then(|hash| hash.get(view.argument(2))).map(Element::to_bytes).into())
}

pub(crate) fn hmget(view: &View<'_>) -> CommandResult {
    let hash = view.hash(view.argument(1))?;
    let values = view.arguments[2..].iter().map(|field| hash.and_then(|hash| hash.get(field)));
    view.budget().share_all(values)
}

pub(crate) fn hdel(edit: &mut Edit<'_>) -> CommandResult {
    let key = edit.argument(1).clone();
    edit.view().hash(&key)?;
    let fields = edit.arguments[2..].to_vec();
    Ok(Reply::count(edit.make(Change::RemoveFields { key, fields }).count))
}

pub(crate) fn hlen(view: &View<'_>) -> CommandResult {
    Ok(Reply::count(view.hash(view.argument(1))?.map_or(0, Hash::len)))
}

pub(crate) fn hstrlen(view: &View<'_>) -> CommandResult {
    let value = view.hash(view.argument(1))?.and_then(|hash| hash.get(view.argument(2)));
    Ok(Reply::count(value.map_or(0, |value| value.len())))
}

pub(crate) fn hexists(view: &View<'_>) -> CommandResult {
    let hash = view.hash(view.argument(1))?;
    Ok(Reply::flag(hash.is_some_and(|hash| hash.get(view.argument(2)).is_some())))
}

/// Converts all fields and values with `convert`.
fn all<T>(
    view: &View<'_>,
    convert: impl Fn(Element<'_>, Element<'_>) -> Result<T, Failure>,
) -> Result<Vec<T>, Failure> {
    let hash = view.hash(view.argument(1))?;
    let elements = size_of::<T>() / size_of::<Reply>();
    let len = hash.map_or(0, Hash::len);
    view.budget().allocate_elements(elements * len)?;
    let mut all = Vec::with_capacity(len);
    for (field, value) in hash.into_iter().flat_map(Hash::iter) {
        all.push(convert(field, value)?);
    }
    Ok(all)
}

pub(crate) fn hkeys(view: &View<'_>) -> CommandResult {
    Ok(Reply::Array(all(view, |field, _| view.budget().share(field).map(Reply::Bulk))?))
}

pub(crate) fn hvals(view: &View<'_>) -> CommandResult {
    Ok(Reply::Array(all(view, |_, value| view.budget().share(value).map(Reply::Bulk))?))
}

pub(crate) fn hgetall(view: &View<'_>) -> CommandResult {
    let budget = view.budget();
    Ok(Reply::Map(all(view, |field, value| {
        Ok((budget.share(field)?.into(), budget.share(value)?.into()))
    })?))
}

/// The current value of the field to increment.
fn current(edit: &Edit<'_>) -> Result<Option<Bytes>, Failure> {
    let hash = edit.view().hash(edit.argument(1))?;
    Ok(hash.and_then(|hash| hash.get(edit.argument(2))).map(Element::to_bytes))
}

pub(crate) fn hincrby(edit: &mut Edit<'_>) -> CommandResult {
    let amount = integer(edit.argument(3))?;
    let value = match current(edit)? {
        None => 0,
        Some(text) => parse_integer(&text).ok_or(Failure::fixed(known::FIELD_NOT_INTEGER))?,
    };
    let sum = value.checked_add(amount).ok_or(Failure::OVERFLOW)?;
    let mut text = Vec::new();
    put_integer(&mut text, sum);
    put_one(edit, text.into());
    Ok(Reply::Integer(sum))
}

pub(crate) fn hincrbyfloat(edit: &mut Edit<'_>) -> CommandResult {
    edit.budget().spend(Wide::steps(edit.argument(3)))?;
    let amount = Wide::parse(edit.argument(3)).ok_or(Failure::NOT_FLOAT)?;
    if amount.is_infinite() {
        return Err(Failure::fixed("ERR value is NaN or Infinity"));
    }
    let value = current(edit)?;
    edit.budget().spend(value.as_deref().map_or(0, Wide::steps))?;
    let value = Wide::parse(value.as_deref().unwrap_or(b"0"));
    let value = value.ok_or(Failure::fixed("ERR hash value is not a float"))?;
    let sum = Bytes::from(value.add(amount).ok_or(Failure::INFINITE)?.text());
    edit.budget().spend(Wide::steps(&sum))?;
    put_one(edit, sum.clone());
    Ok(Reply::Bulk(sum))
}
