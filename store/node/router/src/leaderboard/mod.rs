//! Leaderboards in several shards of a keyspace: their replies are merged.
//!
//! **Problem.** One leader can hold and serve only a limited number of players. **Idea.** The
//! players of such a leaderboard are in several shards, which are normal leaderboards ([`Spread`]).
//! A hash of a player's name determines its shard. A player's rank is the sum of the numbers of
//! better players in all shards.
//!
//! **Invariant.** A player is in exactly one shard. The replies of the shards may differ in time by
//! a round trip, so a rank is exact unless other players pass this score meanwhile.

mod by_player;
mod page;
mod rows;
mod sorted_set;
#[cfg(test)]
mod tests;

use crate::batch::Batch;
use crate::context::Context;
use crate::coverage_points;
use crate::fan_out::{Outcome, all_replies, items};
use crate::rank_histogram::{LeaderboardId, RankHistogram, count};
use crate::remainder::Remainder;
pub(crate) use by_player::{PlayerSplit, split_by_player};
use page::Page;
use quorate_redis_data::{Command, Group, Spread};
use quorate_resp::{Double, Reply, double_text, parse_double, parse_integer};
use quorate_types::{Bytes, RequestFailure, bug};
use sorted_set::SetQuery;
use std::task::{Poll, ready};

/// The maximum number of rows that a shard returns at once.
const ROWS_MAX: usize = 100_000;
/// How often `LB.AROUND` tries to find a player whose score changes.
const AROUND_TRIES: usize = 8;
/// How many scores of each shard are used to estimate ranks. The error is at most 1/2048 of its
/// players.
const STEPS: &[u8] = b"1024";

/// A command for such a leaderboard.
pub(crate) struct Leaderboard {
    command: Command,
    spread: Spread,
    /// Whether the command has just created the rules.
    is_new: bool,
    around_tries: usize,
    pending: Option<(Query, Batch)>,
    /// At the end: what a fence has left of the command.
    pub remainder: Option<Remainder>,
}

/// What the commands for the shards are for.
enum Query {
    /// Checks that no shard has scores of an earlier leaderboard.
    Unused,
    Create,
    DropShards,
    DropRules,
    ByPlayer(PlayerSplit),
    /// Each shard returns a number of players.
    Sum,
    /// The score of a player.
    Score,
    /// The number of players before this score.
    Rank(Double),
    /// The same for the score that the client has sent.
    Ahead,
    Top(Top),
    /// The neighbors of a player, who has this many players before it.
    Around {
        ahead: usize,
    },
    Info,
    /// The scores for a histogram, to estimate the rank of this one.
    Steps(Double),
    Set(SetQuery),
}

/// `LB.TOP`, with its options except `FROM`.
struct Top {
    page: Page,
    options: Vec<Bytes>,
}

/// The next commands for the shards, or the reply that a leaderboard without shards would give.
enum Next {
    Send(Query, Vec<Command>),
    Done(Reply),
}

impl Leaderboard {
    pub fn new(command: Command, spread: Spread, is_new: bool) -> Leaderboard {
        Leaderboard { command, spread, is_new, around_tries: 0, pending: None, remainder: None }
    }

    /// Returns the reply for the client.
    pub fn advance(&mut self, context: &mut Context<'_>) -> Poll<Outcome> {
        let next = match &mut self.pending {
            None => self.begin(context),
            Some((_, batch)) => {
                let outcomes = ready!(batch.advance(context));
                let (query, _) = self.pending.take().expect("it was pending");
                let is_read = self.command.spec().is_read();
                if !is_read && Remainder::is_left(&outcomes) {
                    self.remainder = Some(self.remainder_of(query, outcomes));
                    return Poll::Ready(Err(RequestFailure::TimedOut));
                }
                let mut replies = all_replies(outcomes, is_read)?;
                match replies.iter().position(Reply::is_error) {
                    Some(error) => Err(replies.swap_remove(error)),
                    None => self.on_replies(context, query, replies),
                }
            }
        };
        match next {
            Ok(Next::Send(query, commands)) => {
                self.pending = Some((query, Batch::new(context, commands)));
                Poll::Pending
            }
            Ok(Next::Done(reply)) | Err(reply) => Poll::Ready(Ok(reply)),
        }
    }

    fn remainder_of(&self, query: Query, outcomes: Vec<Outcome>) -> Remainder {
        match query {
            Query::ByPlayer(split) => split.remainder(&self.command, outcomes),
            // These complete what an earlier command has begun.
            Query::Unused | Query::Create | Query::DropShards => {
                Remainder { command: self.command.clone(), partial: Reply::OK }
            }
            _ => unreachable!("no other write goes to several shards"),
        }
    }

    /// The first commands for the shards. An error is the reply for the client.
    fn begin(&self, context: &Context<'_>) -> Result<Next, Reply> {
        let arguments = self.command.arguments();
        Ok(match self.command.spec().name {
            // Scores of an earlier leaderboard with this name must not become part of the new one.
            "lb.create" if self.is_new => self.to_all(Query::Unused, "exists", &[]),
            "lb.create" => self.create(),
            "lb.drop" => self.to_all(Query::DropShards, "lb.drop", &[]),

            "lb.add" | "lb.rem" | "zmscore" => {
                let split = split_by_player(&self.command, &self.spread);
                let (split, commands) =
                    split.expect("the shard of the rules has counted the arguments");
                Next::Send(Query::ByPlayer(split), commands)
            }
            "lb.rank" | "lb.around" => self.score()?,
            "lb.ahead" => self.to_all(Query::Ahead, "lb.ahead", &arguments[2..]),
            "lb.top" => self.top(self.first_top()?),
            "lb.info" => self.to_all(Query::Info, "lb.info", &[]),
            "lb.estimate" => {
                let score = parse_double(&arguments[2])
                    .ok_or_else(|| Reply::error("ERR value is not a valid float"))?;
                // A cached histogram needs no request to any shard.
                match context.routing.histograms.get(context.now, &self.season()) {
                    Some(histogram) => Next::Done(histogram.estimate(context.now, score)),
                    None => {
                        let rest = [&[Bytes::from_static(STEPS)], &arguments[3..]].concat();
                        self.to_all(Query::Steps(score), "lb.steps", &rest)
                    }
                }
            }

            _ if self.command.spec().group == Group::SortedSet => sorted_set::begin(self),
            name => {
                let names = self
                    .spread
                    .shards
                    .iter()
                    .map(|name| format!("'{}'", String::from_utf8_lossy(name)));
                let names = names.collect::<Vec<_>>().join(", ");
                return Err(Reply::error(format!(
                    "ERR '{name}' works on one shard of a leaderboard: send it to {names}"
                )));
            }
        })
    }

    /// Continues with the replies of the shards, none of which is an error.
    fn on_replies(
        &mut self,
        context: &Context<'_>,
        query: Query,
        mut replies: Vec<Reply>,
    ) -> Result<Next, Reply> {
        coverage_points::LEADERBOARD_MERGED.reach();
        let now = context.now;
        let histograms = &context.routing.histograms;
        let name = &self.command.arguments()[1];

        Ok(Next::Done(match query {
            Query::Unused if replies.iter().all(|found| count(found) == 0) => {
                return Ok(self.create());
            }
            Query::Unused => Reply::error(
                "ERR there are scores of an earlier leaderboard with this name: delete them with LB.DROP, and create it again",
            ),
            Query::Create => Reply::OK,
            Query::DropShards => {
                // The rules name the shards, so they are deleted last.
                histograms.forget(self.command.database(), name);
                return Ok(Next::Send(Query::DropRules, vec![self.command_for(name, "del", &[])]));
            }
            Query::DropRules => replies.remove(0),

            Query::ByPlayer(split) => split.merge(&mut replies.into_iter()),
            Query::Sum => Reply::count(replies.iter().map(count).sum()),

            // A rank needs two rounds: the score of the player, then the better players of each
            // shard.
            Query::Score => match items(replies.remove(0)).get(1) {
                Some(Reply::Double(score)) => {
                    let rest =
                        [&[double_text(*score).into(), self.player().clone()], self.options()]
                            .concat();
                    return Ok(self.to_all(Query::Rank(*score), "lb.ahead", &rest));
                }
                _ => Reply::NullArray,
            },
            Query::Rank(_) if self.is_around() => return self.neighbors(&standings(replies)),
            Query::Rank(score) => {
                let Standing { ahead, players } = Standing::sum(&standings(replies));
                let behind_percent =
                    players.saturating_sub(ahead + 1) as Double * 100.0 / players.max(1) as Double;
                let rank = Reply::count(ahead + 1);
                let players = Reply::count(players);
                Reply::Array(vec![
                    rank,
                    Reply::Double(score),
                    players,
                    Reply::Double(behind_percent),
                ])
            }
            Query::Ahead => {
                let Standing { ahead, players } = Standing::sum(&standings(replies));
                Reply::Array(vec![Reply::count(ahead), Reply::count(players)])
            }

            Query::Top(mut top) => match top.page.select(replies)? {
                Some(rows) => rows::listed(rows, top.page.ranks.start + 1),
                None => return Ok(self.top(top)),
            },
            Query::Set(query) => return sorted_set::on_replies(self, query, replies),
            Query::Around { ahead } => return self.on_neighbors(ahead, replies),
            Query::Info => info(replies),
            Query::Steps(score) => {
                let histogram = RankHistogram::new(
                    now,
                    replies.into_iter().map(items),
                    self.spread.is_lowest_best,
                );
                histograms.keep(now, self.season(), histogram).estimate(now, score)
            }
        }))
    }

    fn is_around(&self) -> bool {
        self.command.spec().name == "lb.around"
    }

    /// The player of a command that is about one.
    fn player(&self) -> &Bytes {
        &self.command.arguments()[2]
    }

    /// The shard of that player.
    fn own_shard(&self) -> &Bytes {
        &self.spread.shards[shard_of(&self.spread, self.player())]
    }

    /// The options of `LB.RANK`, `LB.AROUND`, `LB.TOP` or `LB.ESTIMATE`.
    fn options(&self) -> &[Bytes] {
        &self.command.arguments()[if self.is_around() { 4 } else { 3 }..]
    }

    fn season(&self) -> LeaderboardId {
        (self.command.database(), [&self.command.arguments()[1..2], self.options()].concat())
    }

    /// A command for the key of one shard.
    fn command_for(&self, key: &Bytes, name: &'static str, rest: &[Bytes]) -> Command {
        let arguments = [&[Bytes::from_static(name.as_bytes()), key.clone()], rest].concat();
        Command::parse(arguments, self.command.database())
            .expect("the commands here exist and are whole")
    }

    /// Sends all shards the same command.
    fn to_all(&self, query: Query, name: &'static str, rest: &[Bytes]) -> Next {
        Next::Send(
            query,
            self.spread.shards.iter().map(|shard| self.command_for(shard, name, rest)).collect(),
        )
    }

    fn create(&self) -> Next {
        let options = self.command.arguments()[2..]
            .chunks(2)
            .filter(|option| !option[0].eq_ignore_ascii_case(b"shards"));
        self.to_all(Query::Create, "lb.create", &options.flatten().cloned().collect::<Vec<Bytes>>())
    }

    fn score(&self) -> Result<Next, Reply> {
        if self.is_around() {
            rows_wanted(&self.command.arguments()[3])?;
        }
        let rest = [std::slice::from_ref(self.player()), self.options()].concat();
        Ok(Next::Send(Query::Score, vec![self.command_for(self.own_shard(), "lb.rank", &rest)]))
    }

    fn first_top(&self) -> Result<Top, Reply> {
        let wanted = rows_wanted(&self.command.arguments()[2])?;
        let mut options = self.options().to_vec();
        let from = take_option(&mut options, b"from")
            .map_or(Some(1), |rank| number(&rank))
            .filter(|rank| *rank > 0);
        let from = from.ok_or_else(|| Reply::error("ERR FROM must be a rank, starting with 1"))?;
        let end = (from - 1).saturating_add(wanted);
        if end > ROWS_MAX {
            return Err(Reply::error(
                "ERR a leaderboard with SHARDS is listed only up to rank 100000: use LB.AROUND for other ranks",
            ));
        }
        Ok(Top {
            page: Page::near_start(
                from - 1..end,
                self.spread.is_lowest_best,
                self.spread.shards.len(),
            ),
            options,
        })
    }

    fn top(&self, top: Top) -> Next {
        let rest =
            [&[Bytes::from(top.page.windows()[0].end.to_string())][..], &top.options].concat();
        self.to_all(Query::Top(top), "lb.top", &rest)
    }

    /// Requests the players around a place in each shard. The nearest players overall are among
    /// them.
    fn neighbors(&self, standings: &[Standing]) -> Result<Next, Reply> {
        let count = rows_wanted(&self.command.arguments()[3])?;
        let commands =
            standings.iter().zip(&self.spread.shards).map(|(Standing { ahead, .. }, shard)| {
                let first = ahead.saturating_sub(count);
                let wanted = (ahead - first + count + 1).min(ROWS_MAX);
                let [wanted, from] =
                    [wanted, first + 1].map(|number| Bytes::from(number.to_string()));
                self.command_for(
                    shard,
                    "lb.top",
                    &[&[wanted, Bytes::from_static(b"from"), from], self.options()].concat(),
                )
            });
        Ok(Next::Send(Query::Around { ahead: Standing::sum(standings).ahead }, commands.collect()))
    }

    fn on_neighbors(&mut self, ahead: usize, replies: Vec<Reply>) -> Result<Next, Reply> {
        let count = rows_wanted(&self.command.arguments()[3])?;
        let rows = rows::merged(replies.into_iter().map(rows::read), self.spread.is_lowest_best);
        let Some(place) = rows.iter().position(|row| row.player == self.player()) else {
            // The player has moved away since the request for its rank.
            self.around_tries += 1;
            let too_fast = || Reply::error("TRYAGAIN the scores near this player change too fast");
            return if self.around_tries < AROUND_TRIES { self.score() } else { Err(too_fast()) };
        };
        let start = place.saturating_sub(count);
        let first_rank = (ahead + 1).saturating_sub(place - start).max(1);
        Ok(Next::Done(rows::listed(
            rows.into_iter().take(place + count + 1).skip(start),
            first_rank,
        )))
    }
}

/// The shard that has a player. This must never change, because stored players are found with it.
fn shard_of(spread: &Spread, player: &[u8]) -> usize {
    crc32c::crc32c(player) as usize % spread.shards.len()
}

/// The number of players before a score, and the number of all players.
struct Standing {
    ahead: usize,
    players: usize,
}

impl Standing {
    fn sum(shards: &[Standing]) -> Standing {
        bug!(
            RANK_OF_ONE_SHARD,
            return Standing { ahead: shards[0].ahead, players: shards[0].players }
        );
        Standing {
            ahead: shards.iter().map(|shard| shard.ahead).sum(),
            players: shards.iter().map(|shard| shard.players).sum(),
        }
    }
}

/// Reads the replies of the shards to `LB.AHEAD`.
fn standings(replies: Vec<Reply>) -> Vec<Standing> {
    let standing = |items: Vec<Reply>| Standing {
        ahead: items.first().map_or(0, count),
        players: items.get(1).map_or(0, count),
    };
    replies.into_iter().map(items).map(standing).collect()
}

/// Merges the replies of the shards to `LB.INFO`.
fn info(replies: Vec<Reply>) -> Reply {
    let shards = replies.len();
    let players = Reply::text("players");
    let mut all = 0;
    let mut info = Vec::new();
    for reply in replies {
        let Reply::Map(pairs) = reply else { continue };
        all +=
            pairs.iter().find(|(name, _)| *name == players).map_or(0, |(_, number)| count(number));
        info = pairs;
    }
    info.iter_mut()
        .filter(|(name, _)| *name == players)
        .for_each(|(_, value)| *value = Reply::count(all));
    // Each shard has its own key.
    info.retain(|(name, _)| *name != Reply::text("key"));
    info.push((Reply::text("shards"), Reply::count(shards)));
    Reply::Map(info)
}

/// Removes an option and returns its value.
fn take_option(options: &mut Vec<Bytes>, name: &[u8]) -> Option<Bytes> {
    let at = 2 * options
        .as_chunks()
        .0
        .iter()
        .position(|[option, _]| option.eq_ignore_ascii_case(name))?;
    options.drain(at..at + 2).nth(1)
}

fn number(text: &[u8]) -> Option<usize> {
    parse_integer(text).and_then(|number| usize::try_from(number).ok())
}

fn rows_wanted(text: &[u8]) -> Result<usize, Reply> {
    let count = number(text).filter(|count| (1..=ROWS_MAX).contains(count));
    count.ok_or_else(|| Reply::error("ERR the count must be from 1 to 100000"))
}
