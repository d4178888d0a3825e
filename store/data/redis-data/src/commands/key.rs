//! Commands for keys of any type, and for whole databases.

use crate::argument::{integer, is};
use crate::commands::leaderboard;
use crate::context::{Edit, View};
use crate::databases::effect::Change;
use crate::databases::keys::memory_bytes;
use crate::failure::Failure;
use crate::spec::CommandResult;
use bytes::Bytes;
use quorate_resp::Reply;

pub(crate) fn del(edit: &mut Edit<'_>) -> CommandResult {
    let keys = &edit.arguments[1..];
    let delete = |key: &Bytes| {
        for scores in leaderboard::scores_of(&edit.view(), key) {
            edit.make(Change::Delete { key: scores });
        }
        edit.make(Change::Delete { key: key.clone() }).count
    };
    Ok(Reply::count(keys.iter().map(delete).sum()))
}

pub(crate) fn exists(view: &View<'_>) -> CommandResult {
    Ok(Reply::count(view.arguments[1..].iter().filter(|key| view.exists(key)).count()))
}

/// `TOUCH`: uses keys without reading them, so it does not count as a lookup.
pub(crate) fn touch(view: &View<'_>) -> CommandResult {
    let used = view.arguments[1..]
        .iter()
        .filter_map(|key| view.dataset.live(view.database, key, view.now));
    Ok(Reply::count(
        used.inspect(|entry| view.dataset.state().uses().note(&entry.record.usage)).count(),
    ))
}

pub(crate) fn kind(view: &View<'_>) -> CommandResult {
    let kind = view.peek(view.argument(1)).map_or("none", |entry| entry.value.kind());
    Ok(Reply::Status(Bytes::from_static(kind.as_bytes())))
}

pub(crate) fn rename(edit: &mut Edit<'_>) -> CommandResult {
    let key = edit.argument(1);
    let to = edit.argument(2);
    if !edit.view().exists(key) {
        return Err(Failure::NO_SUCH_KEY);
    }
    if key != to {
        leaderboard::rename_scores(edit, key, to)?;
        edit.make(Change::Rename { key: key.clone(), to: to.clone() });
    }
    Ok(Reply::OK)
}

pub(crate) fn renamenx(edit: &mut Edit<'_>) -> CommandResult {
    let key = edit.argument(1);
    let to = edit.argument(2);
    if !edit.view().exists(key) {
        return Err(Failure::NO_SUCH_KEY);
    }
    if edit.view().exists(to) {
        return Ok(Reply::Integer(0));
    }
    leaderboard::rename_scores(edit, key, to)?;
    edit.make(Change::Rename { key: key.clone(), to: to.clone() });
    Ok(Reply::Integer(1))
}

/// The database in an argument.
fn database(text: &Bytes, count: u16) -> Result<u16, Failure> {
    let number = integer(text)?;
    if i32::try_from(number).is_err() {
        return Err(Failure::INT_RANGE);
    }
    u16::try_from(number).ok().filter(|number| *number < count).ok_or(Failure::NO_DATABASE)
}

pub(crate) fn copy(edit: &mut Edit<'_>) -> CommandResult {
    let key = edit.argument(1);
    let to = edit.argument(2);
    let mut to_database = edit.database;
    let mut replaces = false;
    let mut args = edit.arguments[3..].iter();
    while let Some(arg) = args.next() {
        if is(arg, "replace") {
            replaces = true;
        } else if is(arg, "db") {
            to_database = database(args.next().ok_or(Failure::SYNTAX)?, edit.dataset.databases())?;
        } else {
            return Err(Failure::SYNTAX);
        }
    }
    if key == to && to_database == edit.database {
        return Err(Failure::SAME_OBJECT);
    }
    edit.expire(to_database, to);
    let is_taken = edit.dataset.live(to_database, to, edit.now).is_some();
    if !edit.view().exists(key) || (is_taken && !replaces) {
        return Ok(Reply::Integer(0));
    }
    leaderboard::check_stays(&edit.view(), key)?;
    let copied_bytes =
        edit.view().peek(key).map_or(0, |entry| memory_bytes(&entry.record.body) + to.len());
    edit.reserve(copied_bytes)?;
    edit.make(Change::Copy { key: key.clone(), to_database, to: to.clone() });
    Ok(Reply::Integer(1))
}

pub(crate) fn shift(edit: &mut Edit<'_>) -> CommandResult {
    let key = edit.argument(1);
    let to_database = database(edit.argument(2), edit.dataset.databases())?;
    if to_database == edit.database {
        return Err(Failure::SAME_OBJECT);
    }
    edit.expire(to_database, key);
    let is_taken = edit.dataset.live(to_database, key, edit.now).is_some();
    if !edit.view().exists(key) || is_taken {
        return Ok(Reply::Integer(0));
    }
    leaderboard::check_stays(&edit.view(), key)?;
    edit.make(Change::Move { key: key.clone(), to_database });
    Ok(Reply::Integer(1))
}

pub(crate) fn keys(view: &View<'_>) -> CommandResult {
    let pattern = view.argument(1);
    let all = view.budget().metered(view.keys().iter(), |_| 2);
    let found = all
        .filter(|entry| !entry.is_expired(view.now) && view.budget().matches(pattern, entry.name));
    let names = found
        .map(|entry| view.budget().copy(entry.name).map(Reply::Bulk))
        .collect::<Result<_, _>>()?;
    view.budget().check().map(|()| Reply::Array(names))
}

pub(crate) fn randomkey(view: &View<'_>) -> CommandResult {
    let database = view.keys();
    if database.len() == 0 {
        return Ok(Reply::Null);
    }
    let start = view.rng().below(database.len() as u64) as usize;
    // Start there and wrap around, until a key that has not expired.
    let positions = view.budget().metered((start..database.len()).chain(0..start), |_| 1);
    let found = positions
        .filter_map(|position| database.at(position))
        .find(|entry| !entry.is_expired(view.now));
    view.budget().check()?;
    Ok(found.map(|entry| view.budget().copy(entry.name)).transpose()?.into())
}

pub(crate) fn dbsize(view: &View<'_>) -> CommandResult {
    let database = view.keys();
    let (expired, visited) = database.keys().deadlines().count_before(view.now.0);
    view.budget().spend(visited)?;
    let emptied = view
        .budget()
        .metered(database.keys().are_emptied(view.now), |_| 1)
        .filter(|is| *is)
        .count();
    view.budget().check().map(|()| Reply::count(database.len() - expired - emptied))
}

/// Accepts the options `SYNC` and `ASYNC`, which make no difference here.
fn check_flush_option(arguments: &[Bytes]) -> Result<(), Failure> {
    match &arguments[1..] {
        [] => Ok(()),
        [arg] if is(arg, "sync") || is(arg, "async") => Ok(()),
        _ => Err(Failure::SYNTAX),
    }
}

pub(crate) fn flushdb(edit: &mut Edit<'_>) -> CommandResult {
    check_flush_option(edit.arguments)?;
    edit.make(Change::Flush);
    Ok(Reply::OK)
}

pub(crate) fn flushall(edit: &mut Edit<'_>) -> CommandResult {
    check_flush_option(edit.arguments)?;
    for database in 0..edit.dataset.databases() {
        edit.make_in(database, Change::Flush);
    }
    Ok(Reply::OK)
}
