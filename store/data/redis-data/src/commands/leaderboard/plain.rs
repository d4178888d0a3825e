//! Sorted set commands for a leaderboard's name: they use the current season and apply its rules.

use super::rules::{Merge, Rules, Ties};
use super::sharded;
use super::standing::{rules, scores_key};
use super::update::give;
use crate::context::{Edit, View};
use crate::failure::Failure;
use crate::spec::{CommandResult, Spec};
use bytes::Bytes;
use quorate_resp::Reply;
use std::collections::BTreeMap;
use std::ptr;

/// Executes a read that found another type than a sorted set.
pub(crate) fn read(
    view: &View<'_>,
    spec: &Spec,
    read: fn(&View<'_>) -> CommandResult,
) -> CommandResult {
    let arguments = on_season(view, spec)?;
    read(&View { arguments: &arguments, ..*view })
}

/// Executes a write that found another type than a sorted set, before it changed anything.
pub(crate) fn evaluate(
    edit: &mut Edit<'_>,
    spec: &Spec,
    write: fn(&mut Edit<'_>) -> CommandResult,
) -> CommandResult {
    let rules = match spec.name {
        "zadd" | "zincrby" => rules(&edit.view(), edit.argument(1))?,
        _ => None,
    };
    match rules {
        Some(rules) if rules.shards.is_some() => Err(sharded::refusal(&rules)),
        Some(_) if spec.name == "zadd" => add(edit),
        Some(Rules { merge: Merge::Sum, .. }) => {
            Ok(give(edit, 2)?.scores.pop().map_or(Reply::Null, |score| Reply::Double(score.get())))
        }
        Some(Rules { merge: Merge::Max | Merge::Min, .. }) => Err(Failure::fixed(
            "ERR this leaderboard keeps each player's best score, which ZINCRBY would bypass: use ZADD",
        )),
        _ => {
            let arguments = on_season(&edit.view(), spec)?;
            let Edit { database, now, seed, .. } = *edit;
            let dataset = &mut *edit.dataset;
            let effects = &mut *edit.effects;
            write(&mut Edit { dataset, database, now, seed, arguments: &arguments, effects })
        }
    }
}

/// `ZADD`. Returns the number of new players.
fn add(edit: &mut Edit<'_>) -> CommandResult {
    if edit.count() % 2 == 1 {
        return Err(Failure::fixed(
            "ERR this leaderboard has its own rules for new scores: use ZADD without options",
        ));
    }
    give(edit, 2).map(|given| Reply::count(given.new))
}

/// The arguments, with each leaderboard's name replaced by the key of its current season.
fn on_season(view: &View<'_>, spec: &Spec) -> Result<Vec<Bytes>, Failure> {
    let mut seasons = BTreeMap::new();
    for name in spec.keys(view.arguments) {
        let Some(rules) = rules(view, name)? else { continue };
        if rules.shards.is_some() {
            return Err(sharded::refusal(&rules));
        }
        if rules.ties == Ties::Time {
            return Err(Failure::fixed(
                "ERR this leaderboard breaks ties by time, which sorted sets do not support: use LB commands",
            ));
        }
        seasons.insert(
            ptr::from_ref(name),
            scores_key(name, rules.period.season(view.calendar(), 0)?)?,
        );
    }
    if seasons.is_empty() {
        return Err(Failure::WRONG_TYPE);
    }
    // A member can be equal to the name, so the positions are compared.
    let key = |argument| seasons.get(&ptr::from_ref(argument));
    Ok(view.arguments.iter().map(|argument| key(argument).unwrap_or(argument).clone()).collect())
}
