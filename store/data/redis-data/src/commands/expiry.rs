//! Expiry of keys.

use crate::argument::{integer, is, printed};
use crate::context::{Edit, View};
use crate::databases::effect::Change;
use crate::failure::Failure;
use crate::spec::CommandResult;
use bytes::Bytes;
use quorate_resp::Reply;

#[derive(Default)]
pub(super) struct Conditions {
    if_none: bool,
    if_any: bool,
    if_later: bool,
    if_earlier: bool,
}

impl Conditions {
    pub(super) fn parse(arguments: &[Bytes]) -> Result<Conditions, Failure> {
        let mut conditions = Conditions::default();
        for arg in arguments {
            match () {
                () if is(arg, "nx") => conditions.if_none = true,
                () if is(arg, "xx") => conditions.if_any = true,
                () if is(arg, "gt") => conditions.if_later = true,
                () if is(arg, "lt") => conditions.if_earlier = true,
                () => {
                    let arg = printed(arg, usize::MAX);
                    return Err(Failure::made([b"ERR Unsupported option ", arg].concat()));
                }
            }
        }
        let Conditions { if_none, if_any, if_later, if_earlier } = conditions;
        if if_none && (if_any || if_later || if_earlier) {
            let text = "ERR NX and XX, GT or LT options at the same time are not compatible";
            return Err(Failure::fixed(text));
        }
        if if_later && if_earlier {
            return Err(Failure::fixed(
                "ERR GT and LT options at the same time are not compatible",
            ));
        }
        Ok(conditions)
    }

    /// Whether the condition allows changing the expiry from `current_ms` to `at_ms`. No expiry
    /// counts as the latest.
    pub(super) fn allow(&self, current_ms: Option<i64>, at_ms: i64) -> bool {
        let is_later = current_ms.is_some_and(|current_ms| at_ms > current_ms);
        let is_earlier = current_ms.is_none_or(|current_ms| at_ms < current_ms);
        (!self.if_none || current_ms.is_none())
            && (!self.if_any || current_ms.is_some())
            && (!self.if_later || is_later)
            && (!self.if_earlier || is_earlier)
    }
}

/// Sets the key's expiry to a number of units after `start_ms`.
pub(crate) fn expire_after(
    edit: &mut Edit<'_>,
    start_ms: i64,
    unit_ms: i64,
    name: &str,
) -> CommandResult {
    let key = edit.argument(1);
    let conditions = Conditions::parse(&edit.arguments[3..])?;
    let amount = integer(edit.argument(2))?;
    let at_ms = amount.checked_mul(unit_ms).and_then(|ms| ms.checked_add(start_ms));
    let at_ms = at_ms.ok_or_else(|| Failure::bad_expiry(name))?;
    let Some(current_ms) = edit.view().entry(key).map(|entry| entry.expires_at_ms) else {
        return Ok(Reply::Integer(0));
    };
    if !conditions.allow(current_ms, at_ms) {
        return Ok(Reply::Integer(0));
    }
    let key = key.clone();
    let is_past = at_ms <= edit.now.0;
    edit.make(if is_past { Change::Delete { key } } else { Change::ExpireAt { key, at_ms } });
    Ok(Reply::Integer(1))
}

/// `EXPIREAT` and `PEXPIREAT`, whose times are those of the wall clock.
pub(crate) fn expire_at(edit: &mut Edit<'_>, unit_ms: i64, name: &str) -> CommandResult {
    expire_after(edit, -edit.dataset.ahead_ms(), unit_ms, name)
}

pub(crate) fn persist(edit: &mut Edit<'_>) -> CommandResult {
    let key = edit.argument(1).clone();
    Ok(Reply::flag(edit.make(Change::Persist { key }).changed))
}

/// Converts the key's expiry with `convert`; -2 if the key does not exist, -1 if it does not
/// expire.
fn expiry_reply(view: &View<'_>, convert: impl FnOnce(i64) -> i64) -> CommandResult {
    Ok(Reply::Integer(match view.peek(view.argument(1)) {
        None => -2,
        Some(entry) => entry.expires_at_ms.map_or(-1, convert),
    }))
}

/// Converts milliseconds to a longer unit, rounded to the nearest.
fn rounded(ms: i64, unit_ms: i64) -> i64 {
    ms.saturating_add(unit_ms / 2) / unit_ms
}

pub(crate) fn ttl(view: &View<'_>, unit_ms: i64) -> CommandResult {
    expiry_reply(view, |at_ms| rounded((at_ms - view.now.0).max(0), unit_ms))
}

pub(crate) fn expiretime(view: &View<'_>, unit_ms: i64) -> CommandResult {
    expiry_reply(view, |at_ms| rounded(at_ms.saturating_add(view.dataset.ahead_ms()), unit_ms))
}
