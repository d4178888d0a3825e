//! Reads of leaderboards.

use super::standing::Standing;
use crate::argument::{at_least, integer, is};
use crate::context::View;
use crate::failure::Failure;
use crate::number::parse_score;
use crate::spec::CommandResult;
use bytes::Bytes;
use quorate_ranking::Score;
use quorate_resp::{Double, Reply};

/// The maximum number of players in a reply. Use `FROM` to read more.
const ROWS_MAX: usize = 100_000;
const TOO_MANY: Failure = Failure::fixed("ERR the count must be from 1 to 100000");

/// The options after the arguments.
struct Options {
    /// The number of skipped players.
    skipped: usize,
    /// The number of seasons before the current one.
    back: i64,
}

impl Options {
    fn parse(args: &[Bytes], takes_from: bool) -> Result<Options, Failure> {
        let mut options = Options { skipped: 0, back: 0 };
        for pair in args.chunks(2) {
            match pair {
                [name, rank] if takes_from && is(name, "from") => {
                    let refusal = Failure::fixed("ERR FROM must be a rank, starting with 1");
                    options.skipped = at_least(rank, 1, refusal)? - 1;
                }
                [name, season] if is(name, "season") => {
                    let season = integer(season)?;
                    if season > 0 || season == i64::MIN {
                        return Err(Failure::fixed(
                            "ERR SEASON must be 0 for the current season, -1 for the previous one, and so on",
                        ));
                    }
                    options.back = -season;
                }
                _ => return Err(Failure::SYNTAX),
            }
        }
        Ok(options)
    }
}

/// Opens the leaderboard in the first argument, and parses the options after the first `fixed`
/// arguments.
fn open<'a>(view: &View<'a>, fixed: usize) -> Result<Standing<'a>, Failure> {
    let options = Options::parse(&view.arguments[fixed..], false)?;
    Standing::open(view, view.argument(1), options.back)
}

fn rows_wanted(text: &Bytes) -> Result<usize, Failure> {
    let count = at_least(text, 1, TOO_MANY)?;
    if count > ROWS_MAX { Err(TOO_MANY) } else { Ok(count) }
}

fn score(text: &Bytes) -> Result<Score, Failure> {
    parse_score(text).ok_or(Failure::NOT_FLOAT)
}

/// `LB.RANK`: rank, score, number of players, and the percentage of players behind.
pub(crate) fn rank(view: &View<'_>) -> CommandResult {
    let standing = open(view, 3)?;
    let player = view.argument(2);
    let (Some(score), Some(ahead)) = (standing.score(player), standing.ahead_of(player)) else {
        return Ok(Reply::NullArray);
    };
    let players = standing.players();
    let behind_percent = (players - ahead - 1) as Double * 100.0 / players as Double;
    Ok(Reply::Array(vec![
        Reply::count(ahead + 1),
        Reply::Double(score.get()),
        Reply::count(players),
        Reply::Double(behind_percent),
    ]))
}

/// `LB.TOP`: the best players.
pub(crate) fn top(view: &View<'_>) -> CommandResult {
    let options = Options::parse(&view.arguments[3..], true)?;
    let count = rows_wanted(view.argument(2))?;
    let standing = Standing::open(view, view.argument(1), options.back)?;
    standing.top(options.skipped, count)
}

/// `LB.AROUND`: a player with the players before and after it.
pub(crate) fn around(view: &View<'_>) -> CommandResult {
    let count = rows_wanted(view.argument(3))?;
    let standing = open(view, 4)?;
    let Some(ahead) = standing.ahead_of(view.argument(2)) else { return Ok(Reply::NullArray) };
    let first = ahead.saturating_sub(count);
    standing.rows(first, ahead - first + 1 + count).map(Reply::Array)
}

/// `LB.AHEAD`: how many players would be ahead of a new player with this score, and the number of
/// players.
pub(crate) fn ahead(view: &View<'_>) -> CommandResult {
    let score = score(view.argument(2))?;
    let standing = open(view, 4)?;
    let ahead = standing.ahead_of_new(score, view.argument(3));
    Ok(Reply::Array(vec![Reply::count(ahead), Reply::count(standing.players())]))
}

/// `LB.ESTIMATE`: the rank of a score, its maximum error, the number of players, and the age of
/// this information in milliseconds. It is exact for a leaderboard in a single database.
pub(crate) fn estimate(view: &View<'_>) -> CommandResult {
    let score = score(view.argument(2))?;
    let standing = open(view, 3)?;
    let rank = standing.better(score) + 1;
    let players = standing.players();
    Ok(Reply::Array([rank, 0, players, 0].map(Reply::count).to_vec()))
}

/// `LB.STEPS`: the number of players, and the scores at evenly spaced ranks, from the best one on.
pub(crate) fn steps(view: &View<'_>) -> CommandResult {
    let count = rows_wanted(view.argument(2))?;
    let standing = open(view, 3)?;
    let players = standing.players();
    let count = count.min(players);
    let score = |step: usize| {
        Ok(match standing.rows(step * players / count, 1)?.pop() {
            Some(Reply::Array(mut row)) => row.swap_remove(2),
            _ => Reply::Null,
        })
    };
    let scores = (0..count).map(score).collect::<Result<_, Failure>>()?;
    Ok(Reply::Array(vec![Reply::count(players), Reply::Array(scores)]))
}

/// `LB.INFO`: the rules, and the season.
pub(crate) fn info(view: &View<'_>) -> CommandResult {
    let standing = open(view, 2)?;
    let rules = &standing.rules;
    let season = standing.season;
    let text = |text: String| Reply::Bulk(text.into());
    Ok(Reply::Map(vec![
        (Reply::text("merge"), Reply::text(rules.merge.name())),
        (Reply::text("best"), Reply::text(rules.best.name())),
        (Reply::text("ties"), Reply::text(rules.ties.name())),
        (Reply::text("season"), text(rules.period.text())),
        (Reply::text("keep"), Reply::Integer(rules.keep.into())),
        (Reply::text("players"), Reply::count(standing.players())),
        (Reply::text("key"), Reply::Bulk(standing.key.clone())),
        (
            Reply::text("starts_at"),
            season.ends_s.map_or(Reply::Null, |_| Reply::Integer(season.starts_s)),
        ),
        (Reply::text("ends_at"), season.ends_s.map_or(Reply::Null, Reply::Integer)),
    ]))
}
