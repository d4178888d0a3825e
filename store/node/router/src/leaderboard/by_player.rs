//! Splits `LB.ADD`, `LB.REM` and `ZMSCORE` among the shards of their players.

use super::shard_of;
use crate::fan_out::{Outcome, items};
use crate::rank_histogram::count;
use crate::remainder::Remainder;
use quorate_redis_data::{Command, Spread};
use quorate_resp::Reply;
use quorate_types::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// How the replies of the shards become one.
pub(crate) struct PlayerSplit {
    /// For each command for a shard, the positions of its players in the original one.
    positions: Vec<Vec<usize>>,
    /// The number of arguments before the players, and for each player.
    start: usize,
    width: usize,
    returns_scores: bool,
}

/// A command for each shard that has one of the players. `None` if the number of arguments is
/// wrong.
pub(crate) fn split_by_player(
    command: &Command,
    spread: &Spread,
) -> Option<(PlayerSplit, Vec<Command>)> {
    let is_add = command.spec().name == "lb.add";
    let returns_scores = command.spec().name != "lb.rem";
    let rest = &command.arguments()[2..];
    let has_id = is_add && rest[0].eq_ignore_ascii_case(b"once");
    let (options, players) = rest.split_at_checked(if has_id { 2 } else { 0 })?;
    // The last argument for each player is its name.
    let width = if is_add { 2 } else { 1 };
    if players.is_empty() || players.len() % width != 0 {
        return None;
    }
    let mut by_shard: BTreeMap<usize, (Vec<usize>, Vec<Bytes>)> = BTreeMap::new();
    for (position, player) in players.chunks_exact(width).enumerate() {
        let shard = shard_of(spread, &player[width - 1]);
        let start = || [&command.arguments()[..1], &spread.shards[shard..=shard], options].concat();
        let (positions, arguments) = by_shard.entry(shard).or_insert_with(|| (Vec::new(), start()));
        positions.push(position);
        arguments.extend_from_slice(player);
    }
    let part = |arguments| {
        Command::new(command.spec(), arguments, command.database()).expect("it has a player")
    };
    let (positions, commands) =
        by_shard.into_values().map(|(positions, arguments)| (positions, part(arguments))).unzip();
    Some((PlayerSplit { positions, start: 2 + options.len(), width, returns_scores }, commands))
}

impl PlayerSplit {
    /// The command for the players whose shards have failed.
    pub(super) fn remainder(self, command: &Command, outcomes: Vec<Outcome>) -> Remainder {
        let failed = self.positions.iter().zip(&outcomes).filter(|(_, outcome)| outcome.is_err());
        let left: BTreeSet<usize> = failed.flat_map(|(positions, _)| positions).copied().collect();
        let (start, players) = command.arguments().split_at(self.start);
        let left =
            left.into_iter().flat_map(|position| &players[position * self.width..][..self.width]);
        let arguments = start.iter().chain(left).cloned().collect();
        let command =
            Command::new(command.spec(), arguments, command.database()).expect("it has a player");
        let mut replies = outcomes.into_iter().map(|outcome| outcome.unwrap_or(Reply::Null));
        Remainder { command, partial: self.merge(&mut replies) }
    }

    /// The reply of a leaderboard without shards. It takes one of `replies` for each shard.
    pub fn merge(self, replies: &mut dyn Iterator<Item = Reply>) -> Reply {
        let replies: Vec<Reply> = replies.take(self.positions.len()).collect();
        if let Some(error) = replies.iter().find(|reply| reply.is_error()) {
            return error.clone();
        }
        if !self.returns_scores {
            return Reply::count(replies.iter().map(count).sum());
        }
        let mut scores = vec![Reply::Null; self.positions.iter().map(Vec::len).sum()];
        for (positions, reply) in self.positions.into_iter().zip(replies) {
            for (position, score) in positions.into_iter().zip(items(reply)) {
                scores[position] = score;
            }
        }
        Reply::Array(scores)
    }
}
