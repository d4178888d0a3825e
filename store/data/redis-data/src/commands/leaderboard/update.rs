//! Creates leaderboards, and adds scores.

use super::rules::{Rules, Ties};
use super::season::Period;
use super::sharded;
use super::standing::{
    RULES_FIELD, Standing, check_name, declared, is_leaderboard, moment, own_key, rules,
    scores_key, times_key,
};
use crate::argument::is;
use crate::collections::hash_seed::HashSeed;
use crate::commands::sorted_set::{FULL, has_capacity};
use crate::context::{Edit, View};
use crate::databases::effect::{Change, Expiry};
use crate::databases::slot::can_be_tag;
use crate::failure::Failure;
use crate::number::parse_score;
use crate::spec::CommandResult;
use crate::value::{StringEncoding, digest};
use bytes::Bytes;
use indexmap::IndexMap;
use quorate_ranking::Score;
use quorate_resp::{Reply, double_text, parse_double};
use std::collections::BTreeSet;

const MS: i64 = 1000;
/// The work to build the keys of a season, and to find them.
const SEASON_STEPS: u64 = 100;
/// How long `LB.ADD name ONCE id` recognizes a repetition: a day.
const ONCE_MS: i64 = 24 * 60 * 60 * MS;
/// The error if `ONCE` has the id of other scores.
const OTHER_SCORES: &str = "IDREUSED this id was used with ONCE for other scores";

/// The result of adding scores.
pub(super) struct AddResult {
    /// The resulting scores, in the order of the arguments.
    pub(super) scores: Vec<Score>,
    /// The number of new players.
    pub(super) new: usize,
}

/// A player's score before and after a command.
struct ScoreChange {
    before: Option<Score>,
    after: Score,
}

/// If a player occurs several times in a command, the log gets only the last score.
type ScoreChanges<'a> = IndexMap<&'a Bytes, ScoreChange, HashSeed>;

/// `LB.CREATE`. Repeating it with the same rules has no effect. Only `KEEP` can be changed.
pub(crate) fn create(edit: &mut Edit<'_>) -> CommandResult {
    let name = edit.argument(1).clone();
    check_name(&name)?;
    let mut wanted =
        Rules::declared(&name, &edit.arguments[2..], edit.dataset.scope().may_scatter(&name))?;
    let found = rules(&edit.view(), &name)?;
    if let Some(found) = &found {
        let options = edit.arguments[2..].iter().step_by(2);
        if !options.clone().any(|option| is(option, "shards")) {
            // A leaderboard from a backup can have been created in a keyspace with shards, or
            // without.
            wanted.shards = found.shards;
        }
        if (Rules { keep: wanted.keep, ..found.clone() }) != wanted {
            return Err(Failure::made(format!(
                "ERR this leaderboard exists with other rules ({found}): LB.DROP deletes it and its scores"
            )));
        }
    } else if edit.view().exists(&name) {
        return Err(Failure::WRONG_TYPE);
    } else {
        // These keys may contain other data, or the scores of an expired leaderboard.
        check_free(&edit.view(), season_keys(&edit.view(), &name, &wanted))?;
    }
    if found.as_ref() != Some(&wanted) {
        let pairs = vec![(Bytes::from_static(RULES_FIELD), wanted.to_string().into())];
        edit.make(Change::PutFields { key: name, pairs });
    }
    // An earlier command may have created only some shards, so the front end creates them again.
    let has_shards = found.is_some() && wanted.shards.is_some();
    if has_shards { Err(sharded::refusal(&wanted)) } else { Ok(Reply::OK) }
}

/// Checks that the keys for the scores of a new leaderboard do not exist.
fn check_free(view: &View<'_>, keys: Vec<Bytes>) -> Result<(), Failure> {
    let Some(key) = keys.into_iter().find(|key| view.exists(key)) else { return Ok(()) };
    Err(Failure::made(
        [
            &b"ERR the leaderboard would store its scores in the key '"[..],
            &key,
            b"', which already exists: delete it, or choose another name",
        ]
        .concat(),
    ))
}

/// The keys that the leaderboard `name` may use for scores.
fn season_keys(view: &View<'_>, name: &[u8], rules: &Rules) -> Vec<Bytes> {
    let past = if rules.period == Period::Ever { 0 } else { i64::from(rules.keep) };
    view.budget().note_steps((past as u64 + 1) * SEASON_STEPS);
    let seasons = (0..=past).filter_map(|back| rules.period.season(view.calendar(), back).ok());
    let keys = seasons.filter_map(|season| scores_key(name, season).ok());
    let times = |key: &Bytes| (rules.ties == Ties::Time).then(|| times_key(key));
    keys.flat_map(|key| [times(&key), Some(key)]).flatten().collect()
}

/// The keys to delete with the key `name`: the scores, if it is a leaderboard.
pub(crate) fn scores_of(view: &View<'_>, name: &[u8]) -> Vec<Bytes> {
    let rules = rules(view, name).ok().flatten();
    let mut keys = rules.map_or_else(Vec::new, |rules| season_keys(view, name, &rules));
    keys.retain(|key| view.exists(key));
    keys
}

/// All keys that a leaderboard may use besides its name, including those of its shards.
fn all_keys(view: &View<'_>, name: &Bytes, rules: &Rules) -> Vec<Bytes> {
    let Some(count) = rules.shards else { return season_keys(view, name, rules) };
    let shards = sharded::Spread::new(name, count, false).shards;
    shards
        .into_iter()
        .flat_map(|shard| season_keys(view, &shard, rules).into_iter().chain([shard]))
        .collect()
}

/// Prepares the renaming of a key: deletes the scores of a leaderboard `to`, and renames those of a
/// leaderboard `name`. After an error, nothing has changed.
pub(crate) fn rename_scores(edit: &mut Edit<'_>, name: &Bytes, to: &Bytes) -> Result<(), Failure> {
    let view = edit.view();
    let mut replaced = BTreeSet::new();
    replaced.extend(rules(&view, to)?.into_iter().flat_map(|rules| all_keys(&view, to, &rules)));
    replaced.retain(|key| key != name && view.exists(key));
    let Some(own) = rules(&view, name)? else {
        delete(edit, replaced.into_iter().collect());
        return Ok(());
    };
    check_name(to)?;
    let is_nested = |outer: &Bytes, inner: &Bytes| inner.starts_with(&[outer, &b"@"[..]].concat());
    let needs_plain_name = own.shards.is_some() || view.dataset.scope().may_scatter(to);
    if needs_plain_name && !can_be_tag(to) || is_nested(name, to) || is_nested(to, name) {
        return Err(Failure::fixed("ERR this leaderboard needs a new name without braces and @"));
    }
    let targets = all_keys(&view, to, &own);
    check_free(&view, targets.iter().filter(|key| !replaced.contains(*key)).cloned().collect())?;
    let mut pairs: Vec<_> = all_keys(&view, name, &own).into_iter().zip(targets).collect();
    pairs.retain(|(key, _)| view.exists(key));
    view.budget().check()?;
    delete(edit, replaced.into_iter().collect());
    pairs.into_iter().for_each(|(key, to)| _ = edit.make(Change::Rename { key, to }));
    Ok(())
}

/// Runs the command of a user who has no rights for the scores that `target` would have as a
/// leaderboard.
pub(crate) fn without_declaring(
    edit: &mut Edit<'_>,
    target: Option<&Bytes>,
    write: fn(&mut Edit<'_>) -> CommandResult,
) -> CommandResult {
    edit.atomically(|edit| {
        let reply = write(edit)?;
        let target = target.and_then(|key| edit.view().peek(key));
        if target.is_some_and(|entry| is_leaderboard(entry.value)) {
            return Err(Failure::fixed(
                "NOPERM a leaderboard needs the permissions for all keys that begin with its name and @",
            ));
        }
        Ok(reply)
    })
}

/// `LB.DROP`: deletes the rules and all scores.
pub(crate) fn drop(edit: &mut Edit<'_>) -> CommandResult {
    let name = edit.argument(1).clone();
    if !edit.view().exists(&name) {
        return Ok(Reply::Integer(0));
    }
    declared(&edit.view(), &name)?;
    let mut keys = scores_of(&edit.view(), &name);
    keys.push(name);
    delete(edit, keys);
    Ok(Reply::Integer(1))
}

fn delete(edit: &mut Edit<'_>, keys: Vec<Bytes>) {
    for key in keys {
        edit.make(Change::Delete { key });
    }
}

/// `LB.REM`: removes players from the current season. Returns how many existed.
pub(crate) fn rem(edit: &mut Edit<'_>) -> CommandResult {
    let view = edit.view();
    let standing = Standing::open(&view, edit.argument(1), 0)?;
    let players = &edit.arguments[2..];
    let stored = players.iter().filter_map(|player| standing.stored(player));
    let key = standing.key.clone();
    let members = stored.map(|stored| stored.into_owned().into()).collect();
    let times = (standing.rules.ties == Ties::Time).then(|| times_key(&key));
    let count = edit.make(Change::RemoveScores { key, members }).count;
    if let Some(key) = times {
        edit.make(Change::RemoveFields { key, fields: players.to_vec() });
    }
    Ok(Reply::count(count))
}

/// `LB.ADD`: returns the resulting scores.
pub(crate) fn add(edit: &mut Edit<'_>) -> CommandResult {
    if is(edit.argument(2), "once") {
        return add_once(edit);
    }
    if edit.count() % 2 == 1 {
        return Err(Failure::wrong_count("lb.add"));
    }
    let given = give(edit, 2)?;
    Ok(Reply::Array(given.scores.into_iter().map(|score| Reply::Double(score.get())).collect()))
}

/// `LB.ADD name ONCE id …`: a repetition changes nothing, and gets the first reply. The same log
/// entry contains the scores and the record of them, which has a digest of the arguments and the
/// resulting scores.
fn add_once(edit: &mut Edit<'_>) -> CommandResult {
    if edit.count() < 6 || edit.count() % 2 == 1 {
        return Err(Failure::wrong_count("lb.add"));
    }
    let key = own_key(edit.argument(1), &[&b"once/"[..], edit.argument(3)].concat());
    let digest = edit.arguments[4..].iter().fold(0, |sum, arg| digest::under(sum, arg));
    let digest = format!("{digest:016x}");
    if let Some(record) = edit.view().text(&key)? {
        let mut args = record.bytes().split(|byte| *byte == b' ');
        let is_same = args.next() == Some(digest.as_bytes());
        let scores = args.map(|arg| parse_double(arg).map(Reply::Double)).collect::<Option<_>>();
        return scores.filter(|_| is_same).map(Reply::Array).ok_or(Failure::fixed(OTHER_SCORES));
    }
    let scores = give(edit, 4)?.scores.into_iter().map(Score::get);
    let args = std::iter::once(digest).chain(scores.clone().map(double_text));
    let value = args.collect::<Vec<_>>().join(" ").into();
    let expiry = Expiry::At(edit.now.0.saturating_add(ONCE_MS));
    edit.make(Change::PutString { key, value, encoding: StringEncoding::Auto, expiry });
    Ok(Reply::Array(scores.map(Reply::Double).collect()))
}

/// Adds scores. The arguments from `first` on are pairs of score and player.
pub(super) fn give(edit: &mut Edit<'_>, first: usize) -> Result<AddResult, Failure> {
    let pairs = edit.arguments[first..].as_chunks().0.iter();
    let pairs =
        pairs.map(|[score, player]| Ok((player, parse_score(score).ok_or(Failure::NOT_FLOAT)?)));
    let pairs = pairs.collect::<Result<Vec<(&Bytes, Score)>, Failure>>()?;
    let view = edit.view();
    let standing = Standing::open(&view, edit.argument(1), 0)?;
    let mut turns = ScoreChanges::with_hasher(edit.dataset.hash_seed());
    let mut scores = Vec::with_capacity(pairs.len());
    for (player, given) in pairs {
        let turn = turns.get(player);
        let before = turn.map_or_else(|| standing.score(player), |turn| turn.before);
        let after =
            standing.rules.merge.next(turn.map_or(before, |turn| Some(turn.after)), given)?;
        turns.insert(player, ScoreChange { before, after });
        scores.push(after);
    }
    turns.retain(|_, turn| turn.before != Some(turn.after));
    let new = turns.iter().filter(|(_, turn)| turn.before.is_none()).map(|(player, _)| *player);
    if !has_capacity(standing.scores, new.clone()) {
        return Err(FULL);
    }
    let new = new.count();
    for change in changes(&view, &standing, &turns)? {
        edit.make(change);
    }
    Ok(AddResult { scores, new })
}

/// The changes for the log that set these scores.
fn changes(
    view: &View<'_>,
    standing: &Standing<'_>,
    turns: &ScoreChanges<'_>,
) -> Result<Vec<Change>, Failure> {
    let key = standing.key.clone();
    let rules = &standing.rules;
    let mut changes = Vec::new();
    if turns.is_empty() {
        return Ok(changes);
    }

    let moment = moment(rules.best, view.now);
    let name = |player: &Bytes| match rules.ties {
        Ties::Member => player.clone(),
        // Equal scores are sorted by name, so a name that begins with the time sorts them by time.
        Ties::Time => [&moment[..], player].concat().into(),
    };
    let mut scores: Vec<_> =
        turns.iter().map(|(player, turn)| (name(player), turn.after)).collect();
    changes.push(match &mut scores[..] {
        [(member, score)] => {
            Change::PutScore { key: key.clone(), member: std::mem::take(member), score: *score }
        }
        _ => Change::PutScores { key: key.clone(), scores },
    });

    let mut keys = vec![key.clone()];
    if rules.ties == Ties::Time {
        // The old names of these players begin with an earlier time.
        let old = turns.keys().filter_map(|player| standing.stored(player));
        let members: Vec<Bytes> = old
            .filter(|stored| !stored.starts_with(&moment))
            .map(|stored| stored.into_owned().into())
            .collect();
        changes.push(Change::RemoveScores { key: key.clone(), members });
        let moment = Bytes::copy_from_slice(&moment);
        let pairs = turns.keys().map(|player| ((*player).clone(), moment.clone())).collect();
        keys.push(times_key(&key));
        changes.push(Change::PutFields { key: times_key(&key), pairs });
    }

    if standing.scores.is_none() {
        // Past seasons are deleted when there are too many.
        let last = rules.period.season(view.calendar(), -i64::from(rules.keep));
        let at_ms = if rules.period == Period::Ever {
            None
        } else {
            last?.ends_s.map(|end_s| end_s * MS - view.dataset.ahead_ms())
        };
        if let Some(at_ms) = at_ms {
            changes.extend(keys.into_iter().map(|key| Change::ExpireAt { key, at_ms }));
        }
    }
    Ok(changes)
}
