//! Positions on the earth, as scores of a sorted set.

mod cell;
mod search;

pub(crate) use search::{geosearch, geosearchstore, radius_ro, radius_with_store};

use crate::argument::is;
use crate::commands::sorted_set;
use crate::context::{Edit, View};
use crate::failure::Failure;
use crate::number::parse_score;
use crate::spec::CommandResult;
use crate::value::SortedSet;
use bytes::Bytes;
use cell::Position;
use quorate_resp::Reply;

/// Coordinates and distances. Only replies, and effects that the leader has computed, depend on
/// them.
type Number = quorate_resp::Double;

fn number(text: &[u8], failure: Failure) -> Result<Number, Failure> {
    parse_score(text).map(quorate_ranking::Score::get).ok_or(failure)
}

fn position(longitude: &[u8], latitude: &[u8]) -> Result<Position, Failure> {
    let longitude = number(longitude, Failure::NOT_FLOAT)?;
    let latitude = number(latitude, Failure::NOT_FLOAT)?;
    let position = Position { longitude, latitude };
    if position.is_valid() {
        Ok(position)
    } else {
        Err(Failure::made(format!(
            "ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}"
        )))
    }
}

/// The work to print a position and a distance.
const PRINT_STEPS: usize = 100;

/// The length of a unit in meters.
fn unit(arg: &Bytes) -> Result<Number, Failure> {
    let units = [("m", 1.0), ("km", 1000.0), ("ft", 0.3048), ("mi", 1609.34)];
    let known = units.into_iter().find(|(name, _)| is(arg, name)).map(|(_, meters)| meters);
    known.ok_or(Failure::fixed("ERR unsupported unit provided. please use M, KM, FT, MI"))
}

fn member_position(set: SortedSet<'_>, member: &[u8]) -> Option<Position> {
    set.score(member).map(|score| Position::of_score(score.get() as u64))
}

/// A distance with four decimals.
fn distance_reply(distance: Number) -> Reply {
    Reply::Bulk(format!("{distance:.4}").into())
}

fn position_reply(position: Position) -> Reply {
    Reply::Array([position.longitude, position.latitude].map(Reply::Double).to_vec())
}

pub(crate) fn geoadd(edit: &mut Edit<'_>) -> CommandResult {
    let is_option = |arg: &&Bytes| ["nx", "xx", "ch"].iter().any(|option| is(arg, option));
    let options = edit.arguments[2..].iter().take_while(is_option).count();
    let has = |name: &str| edit.arguments[2..2 + options].iter().any(|arg| is(arg, name));
    let (items, rest) = edit.arguments[2 + options..].as_chunks::<3>();
    if !rest.is_empty() || (has("nx") && has("xx")) {
        return Err(Failure::SYNTAX);
    }
    let mut arguments = edit.arguments[..2 + options].to_vec();
    for [longitude, latitude, member] in items {
        arguments.push(position(longitude, latitude)?.score().to_string().into());
        arguments.push(member.clone());
    }
    let Edit { database, now, seed, .. } = *edit;
    let dataset = &mut *edit.dataset;
    let effects = &mut *edit.effects;
    sorted_set::zadd(&mut Edit { dataset, database, now, seed, arguments: &arguments, effects })
}

pub(crate) fn geodist(view: &View<'_>) -> CommandResult {
    let meters = match &view.arguments[4..] {
        [] => 1.0,
        [arg] => unit(arg)?,
        _ => return Err(Failure::SYNTAX),
    };
    let Some(set) = view.sorted_set(view.argument(1))? else { return Ok(Reply::Null) };
    let [one, other] = [2, 3].map(|at| member_position(set, view.argument(at)));
    let distance = one.zip(other).map(|(from, to)| from.distance(to) / meters);
    Ok(distance.map_or(Reply::Null, distance_reply))
}

/// Converts each member's position with `reply`.
fn for_each_member(
    view: &View<'_>,
    missing: &Reply,
    reply: fn(Position) -> Reply,
) -> CommandResult {
    let set = view.sorted_set(view.argument(1))?;
    view.budget().allocate_elements(2 * view.count())?;
    view.budget().spend(view.count() * PRINT_STEPS)?;
    let one = |member: &Bytes| {
        let position = set.and_then(|set| member_position(set, member));
        position.map_or_else(|| missing.clone(), reply)
    };
    Ok(Reply::Array(view.arguments[2..].iter().map(one).collect()))
}

pub(crate) fn geopos(view: &View<'_>) -> CommandResult {
    for_each_member(view, &Reply::NullArray, position_reply)
}

pub(crate) fn geohash(view: &View<'_>) -> CommandResult {
    for_each_member(view, &Reply::Null, |position| Reply::Bulk(position.text().into()))
}
