//! Commands that read or write whole strings, such as `SET` and `GET`.

use super::compare::Comparison;
use crate::argument::{at_least, integer, is};
use crate::context::{Edit, View};
use crate::databases::effect::{Change, Expiry};
use crate::failure::Failure;
use crate::spec::CommandResult;
use crate::value::{StringEncoding, StringValue};
use bytes::Bytes;
use quorate_resp::Reply;

/// An option for the key's expiry.
#[derive(Clone, Copy)]
enum ExpiryOption<'a> {
    /// A number of units from now on.
    In { amount: &'a Bytes, unit_ms: i64 },
    /// A number of units since 1970.
    At { amount: &'a Bytes, unit_ms: i64 },
}

impl ExpiryOption<'_> {
    /// The expiry for this command.
    fn at_ms(self, edit: &Edit<'_>, command: &str) -> Result<i64, Failure> {
        let (amount, unit_ms, start_ms) = match self {
            ExpiryOption::In { amount, unit_ms } => (amount, unit_ms, edit.now.0),
            ExpiryOption::At { amount, unit_ms } => (amount, unit_ms, -edit.dataset.ahead_ms()),
        };
        let amount = integer(amount)?;
        let at_ms = amount.checked_mul(unit_ms).and_then(|ms| ms.checked_add(start_ms));
        at_ms.filter(|_| amount > 0).ok_or_else(|| Failure::bad_expiry(command))
    }
}

/// Parses the option `arg` with its argument, if it is about expiry.
fn when<'a>(arg: &Bytes, amount: Option<&'a Bytes>) -> Option<ExpiryOption<'a>> {
    let amount = amount?;
    Some(match () {
        () if is(arg, "ex") => ExpiryOption::In { amount, unit_ms: 1000 },
        () if is(arg, "px") => ExpiryOption::In { amount, unit_ms: 1 },
        () if is(arg, "exat") => ExpiryOption::At { amount, unit_ms: 1000 },
        () if is(arg, "pxat") => ExpiryOption::At { amount, unit_ms: 1 },
        () => return None,
    })
}

/// Whether both options are the same. Redis uses the last of several equal options, and rejects
/// different ones.
fn is_same_option(one: &ExpiryOption<'_>, other: &ExpiryOption<'_>) -> bool {
    match (one, other) {
        (ExpiryOption::In { unit_ms: a, .. }, ExpiryOption::In { unit_ms: b, .. })
        | (ExpiryOption::At { unit_ms: a, .. }, ExpiryOption::At { unit_ms: b, .. }) => a == b,
        _ => false,
    }
}

#[derive(Default)]
struct SetOptions<'a> {
    if_absent: bool,
    if_present: bool,
    /// With the value or digest to compare with.
    comparison: Option<(Comparison, &'a Bytes)>,
    gets: bool,
    keeps_expiry: bool,
    when: Option<ExpiryOption<'a>>,
}

impl SetOptions<'_> {
    fn expiry(&self, edit: &Edit<'_>, command: &str) -> Result<Expiry, Failure> {
        Ok(match self.when {
            Some(when) => Expiry::At(when.at_ms(edit, command)?),
            None if self.keeps_expiry => Expiry::Kept,
            None => Expiry::Never,
        })
    }

    /// Whether the conditions allow to set `key`.
    fn allow(&self, view: &View<'_>, key: &[u8]) -> Result<bool, Failure> {
        match self.comparison {
            Some((comparison, operand)) => comparison.holds(view, key, operand),
            None => Ok(!(self.if_absent || self.if_present) || view.exists(key) == self.if_present),
        }
    }
}

fn set_options(arguments: &[Bytes]) -> Result<SetOptions<'_>, Failure> {
    let mut options = SetOptions::default();
    let mut at = 0;
    while let Some(arg) = arguments.get(at) {
        let has_expiry = options.when.is_some() || options.keeps_expiry;
        let has_comparison = options.comparison.is_some();
        if let Some((comparison, operand)) = Comparison::parse(arg).zip(arguments.get(at + 1)) {
            let is_other = options.comparison.is_some_and(|(first, _)| first != comparison);
            if is_other || options.if_absent || options.if_present {
                return Err(Failure::SYNTAX);
            }
            options.comparison = Some((comparison, operand));
            at += 1;
        } else if is(arg, "nx") && !options.if_present && !has_comparison {
            options.if_absent = true;
        } else if is(arg, "xx") && !options.if_absent && !has_comparison {
            options.if_present = true;
        } else if is(arg, "get") {
            options.gets = true;
        } else if is(arg, "keepttl") && options.when.is_none() {
            options.keeps_expiry = true;
        } else {
            let when = when(arg, arguments.get(at + 1)).ok_or(Failure::SYNTAX)?;
            let repeats = options.when.as_ref().is_some_and(|first| is_same_option(first, &when));
            if has_expiry && !repeats {
                return Err(Failure::SYNTAX);
            }
            options.when = Some(when);
            at += 1;
        }
        at += 1;
    }
    Ok(options)
}

fn put(edit: &mut Edit<'_>, key: &Bytes, value: &Bytes, expiry: Expiry) {
    let key = key.clone();
    let value = value.clone();
    edit.make(Change::PutString { key, value, encoding: StringEncoding::Auto, expiry });
}

pub(crate) fn set(edit: &mut Edit<'_>) -> CommandResult {
    let key = edit.argument(1);
    let value = edit.argument(2);
    let options = set_options(&edit.arguments[3..])?;
    let expiry = options.expiry(edit, "set")?;

    // `GET` fails on another type, so the old value is read before anything changes.
    let old =
        if options.gets { Some(edit.view().text(key)?.map(|text| text.to_bytes())) } else { None };
    if !options.allow(&edit.view(), key)? {
        return Ok(old.map_or(Reply::Null, Reply::from));
    }

    // A time in the past deletes the key.
    if matches!(expiry, Expiry::At(at_ms) if at_ms <= edit.now.0) {
        edit.make(Change::Delete { key: key.clone() });
    } else {
        put(edit, key, value, expiry);
    }
    Ok(old.map_or(Reply::OK, Reply::from))
}

pub(crate) fn setnx(edit: &mut Edit<'_>) -> CommandResult {
    let key = edit.argument(1);
    let is_absent = !edit.view().exists(key);
    if is_absent {
        put(edit, key, edit.argument(2), Expiry::Never);
    }
    Ok(Reply::flag(is_absent))
}

pub(crate) fn set_for(edit: &mut Edit<'_>, unit_ms: i64, name: &str) -> CommandResult {
    let at_ms = ExpiryOption::In { amount: edit.argument(2), unit_ms }.at_ms(edit, name)?;
    put(edit, edit.argument(1), edit.argument(3), Expiry::At(at_ms));
    Ok(Reply::OK)
}

pub(crate) fn get(view: &View<'_>) -> CommandResult {
    Ok(view.text(view.argument(1))?.map(|text| text.to_bytes()).into())
}

pub(crate) fn mget(view: &View<'_>) -> CommandResult {
    // Other types are not rejected here, but are read as missing.
    let texts = view.arguments[1..].iter().map(|key| view.text(key).ok().flatten());
    view.budget().share_all(texts.map(|text| text.map(StringValue::element)))
}

/// The keys and values after the name, which must be pairs.
fn pairs<'a>(
    arguments: &'a [Bytes],
    name: &str,
) -> Result<impl Iterator<Item = (&'a Bytes, &'a Bytes)>, Failure> {
    if arguments.len().is_multiple_of(2) {
        return Err(Failure::wrong_count(name));
    }
    Ok(arguments[1..].as_chunks().0.iter().map(|[key, value]| (key, value)))
}

pub(crate) fn mset(edit: &mut Edit<'_>) -> CommandResult {
    for (key, value) in pairs(edit.arguments, "mset")? {
        put(edit, key, value, Expiry::Never);
    }
    Ok(Reply::OK)
}

pub(crate) fn msetnx(edit: &mut Edit<'_>) -> CommandResult {
    let mut keys = pairs(edit.arguments, "msetnx")?.map(|(key, _)| key);
    if keys.any(|key| edit.view().exists(key)) {
        return Ok(Reply::Integer(0));
    }
    for (key, value) in pairs(edit.arguments, "msetnx")? {
        put(edit, key, value, Expiry::Never);
    }
    Ok(Reply::Integer(1))
}

pub(crate) fn msetex(edit: &mut Edit<'_>) -> CommandResult {
    let invalid = Failure::fixed("ERR invalid numkeys value");
    let count = at_least(edit.argument(1), 1, invalid.clone())?;
    i32::try_from(count).map_err(|_| invalid)?;
    let parts = edit.arguments[2..].split_at_checked(2 * count);
    let (pairs, options) = parts.ok_or(Failure::fixed("ERR wrong number of key-value pairs"))?;
    let pairs = pairs.as_chunks::<2>().0;

    let options = set_options(options)?;
    if options.gets || options.comparison.is_some() {
        return Err(Failure::SYNTAX);
    }
    let expiry = options.expiry(edit, "msetex")?;

    // All keys are checked first, so either all of them are set, or none.
    for [key, _] in pairs {
        if !options.allow(&edit.view(), key)? {
            return Ok(Reply::Integer(0));
        }
    }

    for [key, value] in pairs {
        put(edit, key, value, expiry);
    }
    Ok(Reply::Integer(1))
}

pub(crate) fn getset(edit: &mut Edit<'_>) -> CommandResult {
    let key = edit.argument(1);
    let old = edit.view().text(key)?.map(|text| text.to_bytes());
    put(edit, key, edit.argument(2), Expiry::Never);
    Ok(old.into())
}

pub(crate) fn getdel(edit: &mut Edit<'_>) -> CommandResult {
    let key = edit.argument(1);
    let old = edit.view().text(key)?.map(|text| text.to_bytes());
    if old.is_some() {
        edit.make(Change::Delete { key: key.clone() });
    }
    Ok(old.into())
}

pub(crate) fn getex(edit: &mut Edit<'_>) -> CommandResult {
    let key = edit.argument(1);
    let mut option: Option<ExpiryOption<'_>> = None;
    let mut persists = false;
    let mut at = 2;
    while let Some(arg) = edit.arguments.get(at) {
        if is(arg, "persist") && option.is_none() {
            persists = true;
        } else {
            let when = when(arg, edit.arguments.get(at + 1)).ok_or(Failure::SYNTAX)?;
            if persists || option.as_ref().is_some_and(|first| !is_same_option(first, &when)) {
                return Err(Failure::SYNTAX);
            }
            option = Some(when);
            at += 1;
        }
        at += 1;
    }

    let Some(value) = edit.view().text(key)?.map(|text| text.to_bytes()) else {
        return Ok(Reply::Null);
    };
    match option {
        Some(when) => {
            let at_ms = when.at_ms(edit, "getex")?;
            let is_past = matches!(when, ExpiryOption::At { .. }) && at_ms <= edit.now.0;
            let key = key.clone();
            edit.make(if is_past {
                Change::Delete { key }
            } else {
                Change::ExpireAt { key, at_ms }
            });
        }
        None if persists => {
            edit.make(Change::Persist { key: key.clone() });
        }
        None => {}
    }
    Ok(Reply::Bulk(value))
}

pub(crate) fn strlen(view: &View<'_>) -> CommandResult {
    Ok(Reply::count(view.text(view.argument(1))?.map_or(0, |text| text.bytes().len())))
}
