//! The scores of a season, in the order of the rules.
//!
//! The best player has rank 1. If ties are broken by time, the members of the sorted set have the
//! time as prefix, so that they are sorted correctly. A separate hash contains the time for each
//! player.

use super::rules::{Rules, ScoreOrder, Ties};
use super::season::Season;
use super::sharded;
use crate::context::View;
use crate::databases::entry::UnixMs;
use crate::databases::slot::can_be_tag;
use crate::failure::Failure;
use crate::limits::request_budget::{LOOKUP_STEPS, RequestBudget};
use crate::spec::CommandResult;
use crate::value::{Hash, RankQuery, SortedSet, Value};
use bytes::Bytes;
use quorate_ranking::Score;
use quorate_resp::Reply;
use std::borrow::Cow;

/// The hash field with the rules, under the leaderboard's name. No text is equal to it.
pub const RULES_FIELD: &[u8] = b"\xffquorate:leaderboard";
/// The suffix of the key for the hash with the times.
const TIMES: &str = ":times";
/// Distinguishes cached replies of leaderboards from those of sorted sets, by the rule for ties.
const REPLY_FORMATS: [u8; 2] = [2, 3];
/// The length of the time prefix.
const MOMENT_LEN_BYTES: usize = 8;
const NAME_LEN_MAX_BYTES: usize = 1024;

/// The rules under `key`, if it is a leaderboard.
pub(super) fn rules(view: &View<'_>, key: &[u8]) -> Result<Option<Rules>, Failure> {
    let Some(Value::Hash(hash)) = view.entry(key).map(|entry| entry.value) else { return Ok(None) };
    let Some(text) = hash.get(RULES_FIELD) else { return Ok(None) };
    check_name(key)?;
    view.budget().note_steps(text.len() as u64);
    let rules = Rules::parse(text.split(|byte| *byte == b' '))?;
    if rules.shards.is_none() && view.dataset.scope().may_scatter(key) && !can_be_tag(key) {
        return Err(Failure::fixed(
            "ERR this leaderboard comes from a keyspace without shards, and its scores are in other shards: read them \
             with ZRANGE from the keys that begin with its name and @, delete its name, and create it again",
        ));
    }
    Ok(Some(rules))
}

/// Fails if `name` is too long for a leaderboard. Each season has keys that contain it.
pub(super) fn check_name(name: &[u8]) -> Result<(), Failure> {
    let refusal = Failure::fixed("ERR the name of a leaderboard can have at most 1024 bytes");
    if name.len() <= NAME_LEN_MAX_BYTES { Ok(()) } else { Err(refusal) }
}

pub(crate) fn is_leaderboard(value: Value<'_>) -> bool {
    matches!(value, Value::Hash(hash) if hash.get(RULES_FIELD).is_some())
}

/// Whether these are the rules of a leaderboard whose scores must be in the same shard as its name.
#[must_use]
pub fn needs_one_shard(rules: &[u8]) -> bool {
    Rules::parse(rules.split(|byte| *byte == b' ')).is_ok_and(|rules| rules.shards.is_none())
}

/// Whether these are the rules of a leaderboard that needs no leader.
#[must_use]
pub fn rules_merge(rules: &[u8]) -> bool {
    Rules::parse(rules.split(|byte| *byte == b' '))
        .is_ok_and(|rules| rules.shards.is_none() && rules.ties == Ties::Member)
}

/// Whether the command writes the rules of a leaderboard: `LB.CREATE`, or a write to the hash that
/// contains them, as when a backup is loaded. This gives access to the keys of its scores.
#[must_use]
pub fn declares_leaderboard(command: &str, arguments: &[Bytes]) -> bool {
    match command {
        "lb.create" => true,
        "hset" | "hmset" | "hsetnx" => {
            arguments.iter().skip(2).step_by(2).any(|field| field == RULES_FIELD)
        }
        "hsetex" => {
            let counted =
                arguments.iter().skip(2).skip_while(|arg| !arg.eq_ignore_ascii_case(b"fields"));
            counted.skip(2).step_by(2).any(|field| field == RULES_FIELD)
        }
        _ => false,
    }
}

/// Rejects copying or moving a leaderboard, because its scores would keep the old name.
pub(crate) fn check_stays(view: &View<'_>, key: &[u8]) -> Result<(), Failure> {
    match rules(view, key)? {
        Some(_) => Err(Failure::fixed(
            "ERR a leaderboard cannot be copied, or moved to another database (docs/reference/limits.md)",
        )),
        None => Ok(()),
    }
}

/// The rules of the leaderboard `name`, if its scores are under this name.
pub(super) fn declared(view: &View<'_>, name: &[u8]) -> Result<Rules, Failure> {
    let Some(rules) = rules(view, name)? else {
        return Err(if view.exists(name) {
            Failure::WRONG_TYPE
        } else {
            Failure::fixed("NOLEADERBOARD no such leaderboard: create it with LB.CREATE")
        });
    };
    if rules.shards.is_none() { Ok(rules) } else { Err(sharded::refusal(&rules)) }
}

/// The key of a season's scores.
pub(super) fn scores_key(name: &[u8], season: Season) -> Result<Bytes, Failure> {
    Ok(own_key(name, season.label()?.as_bytes()))
}

/// A key that belongs to a leaderboard. It has the slot of the name, so that no split separates
/// them.
pub(super) fn own_key(name: &[u8], suffix: &[u8]) -> Bytes {
    if can_be_tag(name) {
        [name, b"@{", name, b"}:", suffix].concat()
    } else {
        [name, b"@", suffix].concat()
    }
    .into()
}

/// The key of the hash with the times.
pub(super) fn times_key(scores_key: &[u8]) -> Bytes {
    [scores_key, TIMES.as_bytes()].concat().into()
}

/// The scores of a leaderboard's season.
pub(super) struct Standing<'a> {
    pub(super) rules: Rules,
    pub(super) season: Season,
    pub(super) key: Bytes,
    pub(super) scores: Option<SortedSet<'a>>,
    times: Option<Hash<'a>>,
    budget: &'a RequestBudget,
}

impl<'a> Standing<'a> {
    /// Opens the current season of the leaderboard `name`, or an earlier one.
    pub(super) fn open(view: &View<'a>, name: &[u8], back: i64) -> Result<Standing<'a>, Failure> {
        let rules = declared(view, name)?;
        if back > i64::from(rules.keep) {
            return Err(Failure::fixed(
                "ERR that season is no longer stored; KEEP sets how many are",
            ));
        }
        let season = rules.period.season(view.calendar(), back)?;
        let key = scores_key(name, season)?;
        let times = if rules.ties == Ties::Time { view.hash(&times_key(&key))? } else { None };
        Ok(Standing {
            scores: view.sorted_set(&key)?,
            rules,
            season,
            key,
            times,
            budget: view.budget(),
        })
    }

    /// How many players have a score.
    pub(super) fn players(&self) -> usize {
        self.scores.map_or(0, SortedSet::len)
    }

    /// The member for `player` in the sorted set.
    pub(super) fn stored<'b>(&self, player: &'b [u8]) -> Option<Cow<'b, [u8]>> {
        match self.rules.ties {
            Ties::Member => Some(Cow::Borrowed(player)),
            Ties::Time => {
                self.times?.get(player).map(|moment| Cow::Owned([&moment[..], player].concat()))
            }
        }
    }

    pub(super) fn score(&self, player: &[u8]) -> Option<Score> {
        self.scores?.score(&self.stored(player)?)
    }

    /// The number of players ahead of this one.
    pub(super) fn ahead_of(&self, player: &[u8]) -> Option<usize> {
        let rank = self.scores?.rank(&self.stored(player)?)?;
        Some(match self.rules.best {
            ScoreOrder::Highest => self.players() - 1 - rank,
            ScoreOrder::Lowest => rank,
        })
    }

    /// The number of players ahead of a new player with this score.
    pub(super) fn ahead_of_new(&self, score: Score, player: &[u8]) -> usize {
        let Some(scores) = self.scores else { return 0 };
        match (self.rules.ties, self.rules.best) {
            (Ties::Member, ScoreOrder::Highest) => {
                scores.len() - scores.count_before(score, player, true)
            }
            (Ties::Member, ScoreOrder::Lowest) => scores.count_before(score, player, false),
            (Ties::Time, ScoreOrder::Highest) => scores.len() - scores.count_below(score, false),
            (Ties::Time, ScoreOrder::Lowest) => scores.count_below(score, true),
        }
    }

    /// The number of players with a better score.
    pub(super) fn better(&self, score: Score) -> usize {
        let Some(scores) = self.scores else { return 0 };
        match self.rules.best {
            ScoreOrder::Highest => scores.len() - scores.count_below(score, true),
            ScoreOrder::Lowest => scores.count_below(score, false),
        }
    }

    /// The same as [`Standing::rows`], with a cache for frequent requests.
    pub(super) fn top(&self, skipped: usize, count: usize) -> CommandResult {
        let Some(scores) = self.scores else { return Ok(Reply::Array(Vec::new())) };
        let start = skipped.min(scores.len());
        let end = skipped.saturating_add(count).min(scores.len());
        let from_end = self.rules.best == ScoreOrder::Highest;
        let reply_format = REPLY_FORMATS[usize::from(self.rules.ties == Ties::Time)];
        let ranks = if from_end { scores.len() - end..scores.len() - start } else { start..end };
        scores.reply_to(ranks, RankQuery { skipped, count, from_end, reply_format }, |_| {
            self.rows(skipped, count).map(Reply::Array)
        })
    }

    /// Up to `count` players after the first `skipped`: rank, player and score of each.
    pub(super) fn rows(&self, skipped: usize, count: usize) -> Result<Vec<Reply>, Failure> {
        let Some(scores) = self.scores else { return Ok(Vec::new()) };
        let skipped = skipped.min(scores.len());
        let len = scores.len();
        let count = count.min(len - skipped);
        self.budget.spend(4 * LOOKUP_STEPS)?;
        self.budget.allocate_elements(3 * count)?;
        let row = |(rank, (stored, score)): (usize, (&[u8], Score))| {
            let player = if self.rules.ties == Ties::Time {
                // Other commands may have written anything to this key.
                stored.get(MOMENT_LEN_BYTES..).unwrap_or(stored)
            } else {
                stored
            };
            let player = Reply::Bulk(self.budget.copy(player)?);
            Ok(Reply::Array(vec![Reply::count(rank), player, Reply::Double(score.get())]))
        };
        let ranks = skipped + 1..;
        match self.rules.best {
            ScoreOrder::Highest => {
                let ranked = scores.range(len - skipped - count..len - skipped).rev();
                ranks.zip(ranked).map(row).collect()
            }
            ScoreOrder::Lowest => {
                ranks.zip(scores.range(skipped..skipped + count)).map(row).collect()
            }
        }
    }
}

/// The time prefix for a player who gets a score at `now`. It sorts earlier players first.
pub(super) fn moment(best: ScoreOrder, now: UnixMs) -> [u8; MOMENT_LEN_BYTES] {
    let ms = u64::try_from(now.0).unwrap_or(0);
    // With the highest score as the best, members are read from the end.
    match best {
        ScoreOrder::Highest => u64::MAX - ms,
        ScoreOrder::Lowest => ms,
    }
    .to_be_bytes()
}
