//! Merges the players of several shards.

use quorate_resp::{Double, Reply};
use quorate_types::Bytes;
use std::cmp::Ordering;
use std::ops::Range;

/// A player with its score.
#[derive(Debug)]
pub(super) struct Row {
    pub(super) player: Bytes,
    score: Double,
}

/// The listed players of all shards, the best first.
pub(super) fn merged(shards: impl Iterator<Item = Vec<Reply>>, is_lowest_best: bool) -> Vec<Row> {
    let mut rows: Vec<Row> = shards.flatten().filter_map(read).collect();
    rows.sort_by(|one, other| {
        let scores = one.score.partial_cmp(&other.score).unwrap_or(Ordering::Equal);
        let order = scores.then_with(|| one.player.cmp(&other.player));
        if is_lowest_best { order } else { order.reverse() }
    });
    rows
}

/// The player in a row.
pub(super) fn player(row: &Reply) -> Option<Bytes> {
    match row {
        Reply::Array(items) => match items.get(1)? {
            Reply::Bulk(player) => Some(player.clone()),
            _ => None,
        },
        _ => None,
    }
}

fn read(reply: Reply) -> Option<Row> {
    let Reply::Array(items) = reply else { return None };
    match <[Reply; 3]>::try_from(items) {
        Ok([_, Reply::Bulk(player), Reply::Double(score)]) => Some(Row { player, score }),
        _ => None,
    }
}

/// The rows in this range as a leaderboard returns them; the first one has this rank.
pub(super) fn listed(rows: Vec<Row>, places: Range<usize>, first_rank: usize) -> Reply {
    let chosen = rows.into_iter().skip(places.start).take(places.len());
    let row = |(rank, row): (usize, Row)| {
        Reply::Array(vec![Reply::count(rank), Reply::Bulk(row.player), Reply::Double(row.score)])
    };
    Reply::Array((first_rank..).zip(chosen).map(row).collect())
}
