//! Leaderboards in several shards of a keyspace: their replies are merged.
//!
//! **Problem.** One leader can hold and serve only a limited number of players. **Idea.** The players of such a
//! leaderboard are in several shards, which are normal leaderboards ([`Spread`]). A hash of a player's name determines
//! its shard. A player's rank is the sum of the numbers of better players in all shards.
//!
//! **Invariant.** A player is in exactly one shard. The replies of the shards may differ in time by a round trip, so a
//! rank is exact unless other players pass this score meanwhile.

mod histogram;
mod rows;

use super::Inner;
use histogram::RankHistogram;
use quorate_redis_data::{Command, Group, Spread};
use quorate_redis_server::CommandFailure;
use quorate_resp::{Double, Reply, double_text, parse_integer};
use quorate_types::Bytes;
use std::collections::BTreeSet;

pub(super) use histogram::RankHistograms;

/// The maximum number of rows that a shard returns at once.
const ROWS_MAX: usize = 100_000;
/// How often `LB.AROUND` tries to find a player whose score changes.
const AROUND_TRIES: usize = 8;
/// How many scores of each shard are used to estimate ranks. The error is at most 1/2048 of its players.
const STEPS: &[u8] = b"1024";

/// Why a command has no normal reply.
pub(super) enum Stop {
    /// Send this to the client.
    Refused(Reply),
    /// A shard was not reached.
    CommandFailure(CommandFailure),
}

impl From<CommandFailure> for Stop {
    fn from(failure: CommandFailure) -> Stop {
        Stop::CommandFailure(failure)
    }
}

type Gathered<T> = Result<T, Stop>;

/// Access to the databases.
pub(super) trait Databases: Send {
    /// Sends all these commands to their databases at the same time. None of them blocks.
    fn send_at_once(
        &mut self,
        commands: Vec<Command>,
    ) -> impl Future<Output = Result<Vec<Reply>, CommandFailure>> + Send;

    /// Cached histograms for rank estimates.
    fn histograms(&self) -> &RankHistograms;
}

/// The commands that may concern a leaderboard with shards, with their positions.
pub(super) fn leaderboards(commands: &[Command]) -> Vec<(usize, Command)> {
    let all = commands.iter().enumerate();
    let found = all.filter(|(_, command)| command.spec().group == Group::Leaderboard);
    found.map(|(position, command)| (position, command.clone())).collect()
}

impl Inner {
    /// The shards of the leaderboard that a command declares, if it has some.
    pub(super) fn declared(&self, command: &Command) -> Option<Spread> {
        let (database, arguments) = (command.database(), command.arguments());
        let is_declaration = command.spec().name == "lb.create";
        let declared = || Spread::declared(&arguments[1], &arguments[2..], self.has_shards(database));
        is_declaration.then(declared).flatten()
    }

    /// Whether the keys of a database are in several shards, each with a leader.
    fn has_shards(&self, database: u16) -> bool {
        let keyspace = &self.keyspaces[self.keyspace_index(database)];
        keyspace.is_sharded() && keyspace.level().has_leader()
    }
}

/// A command for such a leaderboard.
pub(super) struct ScatterGather<'a, D> {
    pub(super) databases: &'a mut D,
    pub(super) spread: Spread,
    pub(super) command: &'a Command,
    /// Whether the command has just created the rules.
    pub(super) is_new: bool,
}

impl<D: Databases> ScatterGather<'_, D> {
    /// The reply that a leaderboard without shards would give.
    pub(super) async fn respond(mut self) -> Result<Reply, CommandFailure> {
        let response = match self.command.spec().name {
            "lb.create" => self.create().await,
            "lb.drop" => self.remove().await,
            "lb.add" => self.add().await,
            "lb.rem" => self.take_out().await,
            "lb.rank" => self.rank().await,
            "lb.ahead" => self.ahead().await,
            "lb.top" => self.top().await,
            "lb.around" => self.around().await,
            "lb.estimate" => self.estimate().await,
            "lb.info" => self.info().await,
            name => {
                let text =
                    format!("ERR '{name}' works on one shard of a leaderboard: send it to {}", self.names());
                Err(Stop::Refused(Reply::error(text)))
            }
        };
        match response {
            Ok(reply) | Err(Stop::Refused(reply)) => Ok(reply),
            Err(Stop::CommandFailure(failure)) => Err(failure),
        }
    }

    fn name(&self) -> Bytes {
        self.command.arguments()[1].clone()
    }

    /// The arguments from this position on.
    fn rest(&self, first: usize) -> Vec<Bytes> {
        self.command.arguments()[first..].to_vec()
    }

    /// Where the shards are, for an error.
    fn names(&self) -> String {
        let names = self.spread.shards.iter().map(|name| format!("'{}'", String::from_utf8_lossy(name)));
        names.collect::<Vec<_>>().join(", ")
    }

    /// Sends all shards the same command. Returns their replies in order.
    async fn send_to_all(&mut self, name: &'static str, rest: &[Bytes]) -> Gathered<Vec<Reply>> {
        let commands = self.spread.shards.iter().map(|shard| self.command_for(shard, name, rest)).collect();
        self.send_request(commands).await
    }

    async fn send_request(&mut self, commands: Vec<Command>) -> Gathered<Vec<Reply>> {
        let replies = self.databases.send_at_once(commands).await?;
        match replies.iter().find(|reply| reply.is_error()) {
            Some(error) => Err(Stop::Refused(error.clone())),
            None => Ok(replies),
        }
    }

    /// The shard that has a player. This must never change, because stored players are found with it.
    fn shard_of(&self, player: &[u8]) -> usize {
        crc32c::crc32c(player) as usize % self.spread.shards.len()
    }

    async fn create(&mut self) -> Gathered<Reply> {
        if self.is_new && self.send_to_all("exists", &[]).await?.iter().any(|found| count(found) > 0) {
            let text = "ERR there are scores of an earlier leaderboard with this name: delete them with LB.DROP, and create it again";
            return Err(Stop::Refused(Reply::error(text)));
        }
        let options = self.rest(2);
        let options = options.chunks(2).filter(|option| !option[0].eq_ignore_ascii_case(b"shards"));
        let options: Vec<Bytes> = options.flatten().cloned().collect();
        self.send_to_all("lb.create", &options).await?;
        Ok(Reply::OK)
    }

    async fn remove(&mut self) -> Gathered<Reply> {
        self.send_to_all("lb.drop", &[]).await?;
        self.databases.histograms().forget(self.command.database(), &self.name());
        let rules = self.command_for(&self.name(), "del", &[]);
        Ok(self.send_request(vec![rules]).await?.remove(0))
    }

    /// Sends each shard the arguments about its own players, after the options. `player_of` returns the player of each
    /// group of arguments. Returns the replies with the positions of their groups.
    async fn send_to_owners(
        &mut self,
        name: &'static str,
        options: &[Bytes],
        groups: &[&[Bytes]],
        player_of: fn(&[Bytes]) -> &Bytes,
    ) -> Gathered<Vec<(Vec<usize>, Reply)>> {
        let mut places = vec![Vec::new(); self.spread.shards.len()];
        for (place, group) in groups.iter().enumerate() {
            places[self.shard_of(player_of(group))].push(place);
        }
        let involved = places.iter().zip(&self.spread.shards).filter(|(places, _)| !places.is_empty());
        let commands = involved.map(|(places, shard)| {
            let own = places.iter().flat_map(|place| groups[*place]);
            let rest: Vec<Bytes> = options.iter().chain(own).cloned().collect();
            self.command_for(shard, name, &rest)
        });
        let commands = commands.collect();
        let replies = self.send_request(commands).await?;
        Ok(places.into_iter().filter(|places| !places.is_empty()).zip(replies).collect())
    }

    async fn add(&mut self) -> Gathered<Reply> {
        let rest = self.rest(2);
        let (once, pairs) = rest.split_at(if rest[0].eq_ignore_ascii_case(b"once") { 2 } else { 0 });
        let pairs: Vec<&[Bytes]> = pairs.chunks(2).collect();
        let responses = self.send_to_owners("lb.add", once, &pairs, |pair| &pair[1]).await?;
        let mut scores = vec![Reply::Null; pairs.len()];
        for (places, reply) in responses {
            places.into_iter().zip(items(reply)).for_each(|(place, score)| scores[place] = score);
        }
        Ok(Reply::Array(scores))
    }

    async fn take_out(&mut self) -> Gathered<Reply> {
        let rest = self.rest(2);
        let players: Vec<&[Bytes]> = rest.chunks(1).collect();
        let responses = self.send_to_owners("lb.rem", &[], &players, |player| &player[0]).await?;
        Ok(Reply::count(responses.iter().map(|(_, reply)| count(reply)).sum()))
    }

    /// The player's score.
    async fn score(&mut self, player: &Bytes, options: &[Bytes]) -> Gathered<Option<Double>> {
        let rest = [std::slice::from_ref(player), options].concat();
        let command = self.command_for(&self.spread.shards[self.shard_of(player)], "lb.rank", &rest);
        Ok(match items(self.send_request(vec![command]).await?.remove(0)).get(1) {
            Some(Reply::Double(score)) => Some(*score),
            _ => None,
        })
    }

    /// For each shard: the number of players before this score, and the number of all players.
    async fn places(
        &mut self,
        score: Bytes,
        player: &Bytes,
        options: &[Bytes],
    ) -> Gathered<Vec<(usize, usize)>> {
        let rest = [&[score, player.clone()], options].concat();
        let replies = self.send_to_all("lb.ahead", &rest).await?;
        Ok(replies.into_iter().map(|reply| pair(&items(reply))).collect())
    }

    async fn rank(&mut self) -> Gathered<Reply> {
        let (player, options) = (self.command.arguments()[2].clone(), self.rest(3));
        let Some(score) = self.score(&player, &options).await? else { return Ok(Reply::NullArray) };
        let places = self.places(double_text(score).into(), &player, &options).await?;
        let (ahead, players) = sum(&places);
        let behind_percent = players.saturating_sub(ahead + 1) as Double * 100.0 / players.max(1) as Double;
        Ok(Reply::Array(vec![
            Reply::count(ahead + 1),
            Reply::Double(score),
            Reply::count(players),
            Reply::Double(behind_percent),
        ]))
    }

    async fn ahead(&mut self) -> Gathered<Reply> {
        let arguments = self.command.arguments();
        let (score, player, options) = (arguments[2].clone(), arguments[3].clone(), self.rest(4));
        let (ahead, players) = sum(&self.places(score, &player, &options).await?);
        Ok(Reply::Array(vec![Reply::count(ahead), Reply::count(players)]))
    }

    async fn top(&mut self) -> Gathered<Reply> {
        let (wanted, mut options) = (rows_wanted(&self.command.arguments()[2])?, self.rest(3));
        let from = match take_option(&mut options, b"from") {
            None => 1,
            Some(rank) => number(&rank)
                .filter(|rank| *rank > 0)
                .ok_or_else(|| Stop::Refused(Reply::error("ERR FROM must be a rank, starting with 1")))?,
        };
        let end = (from - 1).saturating_add(wanted);
        if end > ROWS_MAX {
            return Err(Stop::Refused(Reply::error(
                "ERR a leaderboard with SHARDS is listed only up to rank 100000: use LB.AROUND for other ranks",
            )));
        }
        // Usually, each shard has about as many of these players as the others.
        let mut limit = (2 * end / self.spread.shards.len() + 10).min(end);
        loop {
            let rest = [&[Bytes::from(limit.to_string())][..], &options].concat();
            let shards: Vec<Vec<Reply>> =
                self.send_to_all("lb.top", &rest).await?.into_iter().map(items).collect();
            let full = shards.iter().filter(|rows| rows.len() == limit && limit < end);
            let last: BTreeSet<Bytes> = full.filter_map(|rows| rows::player(rows.last()?)).collect();
            let rows = rows::merged(shards.into_iter(), self.spread.is_lowest_best);
            // If all rows of a shard are in the list, its next ones may be, too.
            if !rows.iter().take(end).any(|row| last.contains(&row.player)) {
                return Ok(rows::listed(rows, from - 1..end, from));
            }
            limit = (4 * limit).min(end);
        }
    }

    async fn around(&mut self) -> Gathered<Reply> {
        for _ in 0..AROUND_TRIES {
            if let Some(reply) = self.try_around().await? {
                return Ok(reply);
            }
        }
        Err(Stop::Refused(Reply::error("TRYAGAIN the scores near this player change too fast")))
    }

    /// `None` if the player moved away between the requests for its rank and for its neighbors.
    async fn try_around(&mut self) -> Gathered<Option<Reply>> {
        let arguments = self.command.arguments();
        let (player, options) = (arguments[2].clone(), self.rest(4));
        let count = rows_wanted(&arguments[3])?;
        let Some(score) = self.score(&player, &options).await? else { return Ok(Some(Reply::NullArray)) };
        let places = self.places(double_text(score).into(), &player, &options).await?;
        let commands = places.iter().zip(&self.spread.shards).map(|((ahead, _), shard)| {
            // The nearest players overall are among the nearest players of the shards.
            let first = ahead.saturating_sub(count);
            let wanted = (ahead - first + count + 1).min(ROWS_MAX);
            let [wanted, from] = [wanted, first + 1].map(|number| Bytes::from(number.to_string()));
            let rest = [&[wanted, Bytes::from_static(b"from"), from][..], &options].concat();
            self.command_for(shard, "lb.top", &rest)
        });
        let commands = commands.collect();
        let replies = self.send_request(commands).await?;
        let rows = rows::merged(replies.into_iter().map(items), self.spread.is_lowest_best);
        let Some(place) = rows.iter().position(|row| row.player == player) else { return Ok(None) };
        let start = place.saturating_sub(count);
        let (ahead, _) = sum(&places);
        let first_rank = (ahead + 1).saturating_sub(place - start).max(1);
        Ok(Some(rows::listed(rows, start..place + count + 1, first_rank)))
    }

    async fn info(&mut self) -> Gathered<Reply> {
        let replies = self.send_to_all("lb.info", &[]).await?;
        let mut all = 0;
        let mut info = Vec::new();
        for reply in replies {
            let Reply::Map(pairs) = reply else { continue };
            all +=
                pairs.iter().find(|(name, _)| *name == Reply::text("players")).map_or(0, |(_, n)| count(n));
            info = pairs;
        }
        for (name, value) in &mut info {
            if *name == Reply::text("players") {
                *value = Reply::count(all);
            }
        }
        // Each shard has its own key.
        info.retain(|(name, _)| *name != Reply::text("key"));
        info.push((Reply::text("shards"), Reply::count(self.spread.shards.len())));
        Ok(Reply::Map(info))
    }

    async fn estimate(&mut self) -> Gathered<Reply> {
        let (score, options) = (self.command.arguments()[2].clone(), self.rest(3));
        let Some(score) = quorate_resp::parse_double(&score) else {
            return Err(Stop::Refused(Reply::error("ERR value is not a valid float")));
        };
        let leaderboard = (self.command.database(), [&[self.name()][..], &options].concat());
        let known = self.databases.histograms().get(&leaderboard);
        let histogram = if let Some(histogram) = known {
            histogram
        } else {
            let rest = [&[Bytes::from_static(STEPS)][..], &options].concat();
            let steps = self.send_to_all("lb.steps", &rest).await?;
            let histogram = RankHistogram::new(steps.into_iter().map(items), self.spread.is_lowest_best);
            self.databases.histograms().keep(leaderboard, histogram)
        };
        Ok(histogram.estimate(score))
    }

    /// A command for the key of one shard.
    fn command_for(&self, key: &Bytes, name: &'static str, rest: &[Bytes]) -> Command {
        let arguments = [&[Bytes::from_static(name.as_bytes()), key.clone()], rest].concat();
        Command::parse(arguments, self.command.database()).expect("the commands here exist and are whole")
    }
}

/// Removes an option and returns its value.
fn take_option(options: &mut Vec<Bytes>, name: &[u8]) -> Option<Bytes> {
    let at = 2 * options.chunks_exact(2).position(|option| option[0].eq_ignore_ascii_case(name))?;
    options.drain(at..at + 2).nth(1)
}

fn number(text: &[u8]) -> Option<usize> {
    parse_integer(text).and_then(|number| usize::try_from(number).ok())
}

fn rows_wanted(text: &[u8]) -> Gathered<usize> {
    let count = number(text).filter(|count| (1..=ROWS_MAX).contains(count));
    count.ok_or_else(|| Stop::Refused(Reply::error("ERR the count must be from 1 to 100000")))
}

/// The elements of an array.
fn items(reply: Reply) -> Vec<Reply> {
    if let Reply::Array(items) = reply.plain() { items } else { Vec::new() }
}

fn count(reply: &Reply) -> usize {
    if let Reply::Integer(number) = reply { usize::try_from(*number).unwrap_or(0) } else { 0 }
}

fn pair(items: &[Reply]) -> (usize, usize) {
    (items.first().map_or(0, count), items.get(1).map_or(0, count))
}

fn sum(places: &[(usize, usize)]) -> (usize, usize) {
    places.iter().fold((0, 0), |(ahead, players), shard| (ahead + shard.0, players + shard.1))
}
