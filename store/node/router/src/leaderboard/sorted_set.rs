//! Reads of sorted sets for the name of a leaderboard with shards.
//!
//! The shard with the rules has checked the arguments before it named the other shards.

use super::page::Page;
use super::{Leaderboard, Next, Query, ROWS_MAX, standings};
use crate::fan_out::items;
use crate::leaderboard_commands::has_option;
use crate::rank_histogram::count;
use quorate_redis_data::Command;
use quorate_resp::{Double, Reply, double_text, parse_integer};
use quorate_types::Bytes;
use std::ops::Range;

/// Up to this rank, listing all earlier players is cheaper than a round trip for the sizes of the
/// shards.
const NEAR_RANKS: i64 = 1000;

/// What the commands for the shards are for.
pub(super) enum SetQuery {
    Score,
    /// The rank of a player in its own shard, and its score.
    OwnRank,
    /// The players before it in the other shards.
    OtherRanks {
        own: usize,
        score: Double,
    },
    Sizes,
    Range(Page),
}

fn is_ascending(command: &Command) -> bool {
    !command.spec().name.starts_with("zrev") && !has_option(command, "rev")
}

/// The first and the last index of a range.
fn indexes(command: &Command) -> [i64; 2] {
    [2, 3].map(|at| parse_integer(&command.arguments()[at]).unwrap_or(0))
}

fn ranks(first: i64, last: i64) -> Range<usize> {
    let [start, end] =
        [first, last.saturating_add(1)].map(|rank| usize::try_from(rank).unwrap_or(0));
    start..end
}

pub(super) fn begin(leaderboard: &Leaderboard) -> Next {
    let command = &leaderboard.command;
    let name = command.spec().name;
    let rest = &command.arguments()[2..];
    let to_owner = |query, rest: &[Bytes]| {
        Next::Send(
            Query::Set(query),
            vec![leaderboard.command_for(leaderboard.own_shard(), name, rest)],
        )
    };
    match name {
        "zcard" | "zcount" => leaderboard.to_all(Query::Sum, name, rest),
        "zscore" => to_owner(SetQuery::Score, rest),
        "zrank" | "zrevrank" => to_owner(SetQuery::OwnRank, &[rest[0].clone(), "withscore".into()]),
        _ => {
            let is_near = |index| (0..NEAR_RANKS).contains(&index);
            let (ranks, is_ascending) = match indexes(command) {
                [first, last] if is_near(first) && is_near(last) => {
                    (ranks(first, last), is_ascending(command))
                }
                // The last players are the first ones in the opposite order.
                [first, last] if is_near(-1 - first) && is_near(-1 - last) => {
                    (ranks(-1 - last, -1 - first), !is_ascending(command))
                }
                _ => return leaderboard.to_all(Query::Set(SetQuery::Sizes), "zcard", &[]),
            };
            request(
                leaderboard,
                Page::near_start(ranks, is_ascending, leaderboard.spread.shards.len()),
            )
        }
    }
}

/// Continues with the replies of the shards, none of which is an error.
pub(super) fn on_replies(
    leaderboard: &Leaderboard,
    query: SetQuery,
    mut replies: Vec<Reply>,
) -> Result<Next, Reply> {
    let command = &leaderboard.command;
    let rank_has_score = command.arguments().len() > 3;

    Ok(Next::Done(match query {
        SetQuery::Score => replies.remove(0),

        // A rank needs two rounds: the shard of the player, then all others.
        SetQuery::OwnRank => match &items(replies.remove(0))[..] {
            [own, Reply::Double(score)] => {
                let rest = [double_text(*score).into(), leaderboard.player().clone()];
                let own_shard = leaderboard.own_shard();
                let others = leaderboard.spread.shards.iter().filter(|shard| *shard != own_shard);
                let commands =
                    others.map(|shard| leaderboard.command_for(shard, "lb.ahead", &rest));
                let query = SetQuery::OtherRanks { own: count(own), score: *score };
                return Ok(Next::Send(Query::Set(query), commands.collect()));
            }
            // The player does not exist.
            _ if rank_has_score => Reply::NullArray,
            _ => Reply::Null,
        },
        SetQuery::OtherRanks { own, score } => {
            let is_best_first = is_ascending(command) == leaderboard.spread.is_lowest_best;
            let before = standings(replies)
                .into_iter()
                .map(|shard| if is_best_first { shard.ahead } else { shard.players - shard.ahead });
            let rank = Reply::count(own + before.sum::<usize>());
            if rank_has_score { Reply::Array(vec![rank, Reply::Double(score)]) } else { rank }
        }

        SetQuery::Sizes => {
            return Ok(request(leaderboard, page(command, replies.iter().map(count).collect())?));
        }
        SetQuery::Range(mut page) => {
            let Some(mut rows) = page.select(replies)? else {
                return Ok(request(leaderboard, page));
            };
            // A range near the end was read in the opposite order.
            if page.is_ascending != is_ascending(command) {
                rows.reverse();
            }

            let pairs =
                rows.into_iter().map(|row| (Reply::Bulk(row.player), Reply::Double(row.score)));
            if has_option(command, "withscores") {
                Reply::Pairs(pairs.collect())
            } else {
                Reply::Array(pairs.map(|(player, _)| player).collect())
            }
        }
    }))
}

/// The page for a range, in shards with these numbers of players.
fn page(command: &Command, sizes: Vec<usize>) -> Result<Page, Reply> {
    let all = sizes.iter().sum::<usize>();
    let [first, last] = indexes(command);
    let rank =
        |index: i64| if index < 0 { index.saturating_add_unsigned(all as u64) } else { index };
    // -1 is the last player, even if others are added meanwhile.
    let ranks = ranks(rank(first), if last == -1 { i64::MAX } else { rank(last) });
    if (ranks.start..ranks.end.min(all)).len() > ROWS_MAX {
        return Err(Reply::error(
            "ERR a leaderboard with SHARDS returns at most 100000 players at once: read several shorter ranges",
        ));
    }
    Ok(Page::within(ranks, is_ascending(command), sizes))
}

fn request(leaderboard: &Leaderboard, page: Page) -> Next {
    if page.ranks.is_empty() {
        return Next::Done(Reply::Array(Vec::new()));
    }
    let name = if page.is_ascending { "zrange" } else { "zrevrange" };
    let commands =
        page.windows().into_iter().zip(&leaderboard.spread.shards).map(|(window, shard)| {
            let [first, last] =
                [window.start, window.end - 1].map(|index| Bytes::from(index.to_string()));
            leaderboard.command_for(shard, name, &[first, last, "withscores".into()])
        });
    Next::Send(Query::Set(SetQuery::Range(page)), commands.collect())
}
