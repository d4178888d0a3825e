//! Expiry of the fields of hashes, and the other commands that name their fields after `FIELDS`.

use super::expiry::Conditions;
use super::hash;
use crate::argument::{integer, is, printed};
use crate::context::{Edit, View};
use crate::databases::effect::{Change, Expiry};
use crate::failure::Failure;
use crate::spec::CommandResult;
use bytes::Bytes;
use quorate_resp::{Reply, parse_integer};
use std::collections::BTreeSet;

/// The latest expiry of a field, in milliseconds since 1970, as in Redis.
const AT_MAX_MS: i64 = (1 << 46) - 1;
/// How much of an unknown argument its error repeats.
const REPEATED_LEN_MAX_BYTES: usize = 128;

// The replies for a field.
const MISSING: i64 = -2;
const NO_EXPIRY: i64 = -1;
const UNCHANGED: i64 = 0;
const CHANGED: i64 = 1;
const DELETED: i64 = 2;

/// How a command gives a time.
#[derive(Clone, Copy)]
pub(crate) enum Time {
    /// A number of units of this many milliseconds from now on.
    In(i64),
    /// A number of such units since 1970.
    At(i64),
}

impl Time {
    fn of_option(arg: &Bytes) -> Option<Time> {
        let all = [
            ("ex", Time::In(1000)),
            ("px", Time::In(1)),
            ("exat", Time::At(1000)),
            ("pxat", Time::At(1)),
        ];
        all.into_iter().find(|(name, _)| is(arg, name)).map(|(_, time)| time)
    }

    /// The length of a unit, and the time that amounts count from.
    fn scale_ms(self, view: &View<'_>) -> (i64, i64) {
        match self {
            Time::In(unit_ms) => (unit_ms, view.now.0),
            Time::At(unit_ms) => (unit_ms, -view.dataset.ahead_ms()),
        }
    }

    fn at_ms(self, view: &View<'_>, amount: &[u8]) -> Result<i64, Failure> {
        let amount = integer(amount)?;
        let (unit_ms, start_ms) = self.scale_ms(view);
        if amount < 0 {
            return Err(Failure::fixed("ERR invalid expire time, must be >= 0"));
        }
        let at_ms = amount.checked_mul(unit_ms).and_then(|ms| ms.checked_add(start_ms));
        let at_ms =
            at_ms.filter(|at_ms| at_ms.saturating_add(view.dataset.ahead_ms()) <= AT_MAX_MS);
        at_ms.ok_or_else(|| {
            Failure::bad_expiry(&String::from_utf8_lossy(view.argument(0)).to_lowercase())
        })
    }
}

fn positive(text: &[u8]) -> Option<usize> {
    usize::try_from(parse_integer(text)?).ok().filter(|count| *count > 0)
}

/// The fields of a command without options.
fn only_fields(arguments: &[Bytes]) -> Result<&[Bytes], Failure> {
    if !is(&arguments[2], "fields") {
        return Err(Failure::fixed(
            "ERR Mandatory argument FIELDS is missing or not at the right position",
        ));
    }
    let count = positive(&arguments[3])
        .ok_or(Failure::fixed("ERR Number of fields must be a positive integer"))?;
    Some(&arguments[4..])
        .filter(|fields| fields.len() == count)
        .ok_or(Failure::fixed("ERR The `numfields` parameter must match the number of arguments"))
}

/// The arguments after `FIELDS`, `width` for each field, among options in any order. `option` gets
/// each other argument and the following ones, and returns whether it knows it.
fn fields_among_options<'a>(
    mut rest: &'a [Bytes],
    width: usize,
    bad_count: &'static str,
    mut option: impl FnMut(&Bytes, &mut &'a [Bytes]) -> Result<bool, Failure>,
) -> Result<&'a [Bytes], Failure> {
    let mut fields = None;
    while let Some(arg) = rest.split_off_first() {
        if !is(arg, "fields") {
            if option(arg, &mut rest)? {
                continue;
            }
            return Err(Failure::made(
                [b"ERR unknown argument: ", printed(arg, REPEATED_LEN_MAX_BYTES)].concat(),
            ));
        }
        if fields.is_some() {
            return Err(Failure::fixed("ERR FIELDS keyword specified multiple times"));
        }
        let Some((count, [_, ..])) = rest.split_first() else {
            return Err(Failure::fixed(
                "ERR FIELDS requires at least numfields and one field argument",
            ));
        };
        let count = positive(count).ok_or(Failure::fixed(bad_count))?.saturating_mul(width);
        let all = rest
            .split_off(..count.saturating_add(1))
            .ok_or(Failure::fixed("ERR wrong number of arguments"))?;
        fields = Some(&all[1..]);
    }
    fields.ok_or(Failure::fixed("ERR missing FIELDS argument"))
}

/// Parses `EX` and the like, or the option `other`, which stands for `meaning`. Returns whether
/// `arg` is one of them.
fn expiry_option(
    view: &View<'_>,
    arg: &Bytes,
    rest: &mut &[Bytes],
    other: &str,
    meaning: Expiry,
    expiry: &mut Option<Expiry>,
) -> Result<bool, Failure> {
    let time = Time::of_option(arg);
    if time.is_none() && !is(arg, other) {
        return Ok(false);
    }
    if expiry.is_some() {
        let other = other.to_uppercase();
        return Err(Failure::made(format!(
            "ERR Only one of EX, PX, EXAT, PXAT or {other} arguments can be specified"
        )));
    }
    let mut amount = || rest.split_off_first().ok_or(Failure::fixed("ERR missing expire time"));
    *expiry = Some(time.map_or(Ok(meaning), |time| time.at_ms(view, amount()?).map(Expiry::At))?);
    Ok(true)
}

/// Gives fields an expiry, or none. A time that has passed deletes them.
fn set_expiry(edit: &mut Edit<'_>, fields: Vec<Bytes>, at_ms: Option<i64>) {
    let key = edit.argument(1).clone();
    edit.make(match at_ms {
        Some(at_ms) if at_ms <= edit.now.0 => Change::RemoveFields { key, fields },
        _ => Change::SetFieldExpiry { key, fields, at_ms },
    });
}

/// Gives each field the expiry `at_ms` unless `refusal` has a reply for its current one. A field
/// can occur twice.
fn change_each(
    edit: &mut Edit<'_>,
    fields: &[Bytes],
    at_ms: Option<i64>,
    refusal: impl Fn(Option<i64>) -> Option<i64>,
) -> CommandResult {
    let hash = edit.view().hash(edit.argument(1))?;
    let deletes = at_ms.is_some_and(|at_ms| at_ms <= edit.now.0);
    let mut changed = BTreeSet::new();
    let mut change = |name| {
        let current_ms = match changed.contains(name) {
            true if deletes => return MISSING,
            true => at_ms,
            false => match hash.and_then(|hash| hash.field(Bytes::as_ref(name))) {
                Some(field) => field.expires_at_ms,
                None => return MISSING,
            },
        };
        refusal(current_ms).unwrap_or_else(|| {
            changed.insert(name);
            if deletes { DELETED } else { CHANGED }
        })
    };
    let replies = fields.iter().map(|name| Reply::Integer(change(name))).collect();
    set_expiry(edit, changed.into_iter().cloned().collect(), at_ms);
    Ok(Reply::Array(replies))
}

/// `HEXPIRE`, `HPEXPIRE`, `HEXPIREAT` and `HPEXPIREAT`.
pub(crate) fn hexpire(edit: &mut Edit<'_>, time: Time) -> CommandResult {
    edit.view().hash(edit.argument(1))?;
    let at_ms = time.at_ms(&edit.view(), edit.argument(2))?;
    let mut condition: Option<Bytes> = None;
    let bad_count = "ERR Parameter `numFields` should be greater than 0";
    let fields = fields_among_options(&edit.arguments[3..], 1, bad_count, |arg, _| {
        let is_known = ["nx", "xx", "gt", "lt"].iter().any(|name| is(arg, name));
        if is_known
            && condition.replace(arg.clone()).is_some_and(|first| !first.eq_ignore_ascii_case(arg))
        {
            return Err(Failure::fixed("ERR Multiple condition flags specified"));
        }
        Ok(is_known)
    })?;
    let conditions = Conditions::parse(condition.as_slice())?;
    change_each(edit, fields, Some(at_ms), |current_ms| {
        (!conditions.allow(current_ms, at_ms)).then_some(UNCHANGED)
    })
}

pub(crate) fn hpersist(edit: &mut Edit<'_>) -> CommandResult {
    edit.view().hash(edit.argument(1))?;
    change_each(edit, only_fields(edit.arguments)?, None, |current_ms| {
        current_ms.is_none().then_some(NO_EXPIRY)
    })
}

/// `HTTL`, `HPTTL`, `HEXPIRETIME` and `HPEXPIRETIME`. Seconds are rounded up.
pub(crate) fn httl(view: &View<'_>, time: Time) -> CommandResult {
    let hash = view.hash(view.argument(1))?;
    let (unit_ms, start_ms) = time.scale_ms(view);
    let units = |at_ms: i64| at_ms.saturating_sub(start_ms).saturating_add(unit_ms - 1) / unit_ms;
    let reply = |name: &Bytes| {
        let field = hash.and_then(|hash| hash.field(name));
        Reply::Integer(field.map_or(MISSING, |field| field.expires_at_ms.map_or(NO_EXPIRY, units)))
    };
    Ok(Reply::Array(only_fields(view.arguments)?.iter().map(reply).collect()))
}

/// The values of the fields, and the names of those that exist. If `deletes`, a field that occurs
/// again is missing.
fn read(view: &View<'_>, fields: &[Bytes], deletes: bool) -> Result<(Reply, Vec<Bytes>), Failure> {
    let hash = view.hash(view.argument(1))?;
    let mut found = BTreeSet::new();
    let mut values = Vec::with_capacity(fields.len());
    for name in fields {
        let value = hash.and_then(|hash| hash.get(name)).filter(|_| found.insert(name) || !deletes);
        values.push(value.map(|value| view.budget().share(value)).transpose()?.into());
    }
    Ok((Reply::Array(values), found.into_iter().cloned().collect()))
}

pub(crate) fn hgetdel(edit: &mut Edit<'_>) -> CommandResult {
    edit.view().hash(edit.argument(1))?;
    let (reply, fields) = read(&edit.view(), only_fields(edit.arguments)?, true)?;
    edit.make(Change::RemoveFields { key: edit.argument(1).clone(), fields });
    Ok(reply)
}

pub(crate) fn hgetex(edit: &mut Edit<'_>) -> CommandResult {
    let view = edit.view();
    let mut expiry = None;
    view.hash(edit.argument(1))?;
    let fields = fields_among_options(
        &edit.arguments[2..],
        1,
        "ERR invalid number of fields",
        |arg, rest| expiry_option(&view, arg, rest, "persist", Expiry::Never, &mut expiry),
    )?;
    let (reply, fields) =
        read(&view, fields, matches!(expiry, Some(Expiry::At(at_ms)) if at_ms <= edit.now.0))?;
    if let Some(expiry) = expiry {
        set_expiry(edit, fields, expiry.after(None));
    }
    Ok(reply)
}

/// `HSETEX`. The conditions `NX` and `XX` on the key are those of Valkey.
pub(crate) fn hsetex(edit: &mut Edit<'_>) -> CommandResult {
    let view = edit.view();
    let key = edit.argument(1).clone();
    let mut expiry = None;
    let mut fields_exist = None;
    let mut key_exists = None;
    let args = fields_among_options(
        &edit.arguments[2..],
        2,
        "ERR invalid number of fields",
        |arg, rest| {
            let (condition, refusal) = match () {
                () if is(arg, "fnx") || is(arg, "fxx") => {
                    (&mut fields_exist, "ERR Only one of FXX or FNX arguments can be specified")
                }
                () if is(arg, "nx") || is(arg, "xx") => {
                    (&mut key_exists, "ERR Only one of XX or NX arguments can be specified")
                }
                () => return expiry_option(&view, arg, rest, "keepttl", Expiry::Kept, &mut expiry),
            };
            if condition.replace(is(arg, "xx") || is(arg, "fxx")).is_some() {
                return Err(Failure::fixed(refusal));
            }
            Ok(true)
        },
    )?;

    let hash = view.hash(&key)?;
    let names = args.iter().step_by(2);
    let exists = |name: &Bytes| hash.is_some_and(|hash| hash.get(name).is_some());
    if key_exists.is_some_and(|wanted| wanted != hash.is_some())
        || fields_exist.is_some_and(|wanted| names.clone().any(|name| exists(name) != wanted))
    {
        return Ok(Reply::flag(false));
    }

    let pairs =
        args.as_chunks().0.iter().map(|[field, value]| (field.clone(), value.clone())).collect();
    match expiry {
        Some(Expiry::At(at_ms)) if at_ms <= edit.now.0 => {
            // Subscribers see both changes.
            edit.make(Change::PutFields { key, pairs });
            set_expiry(edit, names.cloned().collect(), Some(at_ms));
        }
        expiry => {
            let change = hash::put_fields(key, pairs, expiry.unwrap_or(Expiry::Never), hash);
            edit.make(change);
        }
    }
    Ok(Reply::flag(true))
}
