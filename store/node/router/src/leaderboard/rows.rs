//! Merges the players of several shards.

use crate::fan_out::items;
use quorate_resp::{Double, Reply};
use quorate_types::Bytes;
use std::cmp::Ordering;

/// A player with its score.
#[derive(Debug)]
pub(super) struct Row {
    pub(super) player: Bytes,
    pub(super) score: Double,
}

/// The listed players of all shards, in order.
pub(super) fn merged(shards: impl Iterator<Item = Vec<Row>>, is_ascending: bool) -> Vec<Row> {
    let mut rows: Vec<Row> = shards.flatten().collect();
    rows.sort_by(|left, right| {
        let scores = left.score.partial_cmp(&right.score).unwrap_or(Ordering::Equal);
        let order = scores.then_with(|| left.player.cmp(&right.player));
        if is_ascending { order } else { order.reverse() }
    });
    rows
}

/// The rows in the reply to `LB.TOP`, or to `ZRANGE` with scores.
pub(super) fn read(reply: Reply) -> Vec<Row> {
    let row = |pair| match pair {
        (Reply::Bulk(player), Reply::Double(score)) => Some(Row { player, score }),
        _ => None,
    };
    let ranked = |reply| {
        let [_, player, score] = <[Reply; 3]>::try_from(items(reply)).ok()?;
        row((player, score))
    };
    match reply.plain() {
        Reply::Pairs(pairs) => pairs.into_iter().filter_map(row).collect(),
        other => items(other).into_iter().filter_map(ranked).collect(),
    }
}

/// The rows as a leaderboard returns them; the first one has this rank.
pub(super) fn listed(rows: impl IntoIterator<Item = Row>, first_rank: usize) -> Reply {
    let row = |(rank, row): (usize, Row)| {
        Reply::Array(vec![Reply::count(rank), Reply::Bulk(row.player), Reply::Double(row.score)])
    };
    Reply::Array((first_rank..).zip(rows).map(row).collect())
}
