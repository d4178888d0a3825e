//! Finds the players with a range of ranks.
//!
//! **Idea.** A hash distributes the players, so each shard has about its share of those before any
//! rank. Each shard returns a window around this estimate. Where all windows overlap, the rank of a
//! player is its position in the merged windows plus the players before them. If the range is not
//! in the overlap, the windows grow.
//!
//! **Invariant.** A page comes from one reply of each shard. So it skips no player, and has none
//! twice.

use super::rows::{self, Row};
use quorate_resp::Reply;
use quorate_types::Bytes;
use std::collections::BTreeSet;
use std::ops::Range;

/// The windows stop growing when the shards have returned this many rows together.
const WINDOW_ROWS_MAX: usize = 500_000;
/// How often the margins are doubled.
const WIDENINGS_MAX: u32 = 16;

pub(super) struct Page {
    /// They start at 0.
    pub ranks: Range<usize>,
    pub is_ascending: bool,
    shards: usize,
    /// The number of players in each shard. Without them, all windows start at 0.
    sizes: Option<Vec<usize>>,
    widenings: u32,
}

impl Page {
    /// A page that is found by listing all players before it.
    pub fn near_start(ranks: Range<usize>, is_ascending: bool, shards: usize) -> Page {
        Page { ranks, is_ascending, shards, sizes: None, widenings: 0 }
    }

    /// A page at any rank, in shards with about these numbers of players.
    pub fn within(ranks: Range<usize>, is_ascending: bool, sizes: Vec<usize>) -> Page {
        Page { ranks, is_ascending, shards: sizes.len(), sizes: Some(sizes), widenings: 0 }
    }

    /// The ranks to request from each shard.
    pub fn windows(&self) -> Vec<Range<usize>> {
        let Range { start, end } = self.ranks;
        // About three standard deviations.
        let margin = |players: usize| (3 * (players / self.shards).isqrt() + 8) << self.widenings;
        let Some(sizes) = &self.sizes else {
            return vec![0..(end / self.shards + margin(end)).min(end); self.shards];
        };
        let all = sizes.iter().sum::<usize>().max(1);
        let around = |rank: usize, size: usize| {
            let rank = rank.min(all);
            let share = rank.saturating_mul(size) / all;
            let margin = margin(rank.min(all - rank));
            share.saturating_sub(margin)..share + margin
        };
        sizes
            .iter()
            .map(|size| around(start, *size).start..around(end, *size).end.min(end))
            .collect()
    }

    /// The players of the page, from the reply to each window. `None`: the windows have grown, so
    /// request them again.
    ///
    /// # Errors
    /// The reply, if they cannot grow any more.
    pub fn select(&mut self, replies: Vec<Reply>) -> Result<Option<Vec<Row>>, Reply> {
        let windows = self.windows();
        let shards = replies.into_iter().map(rows::read).collect::<Vec<_>>();
        // The players next to which a shard may have others that it has not returned.
        let mut firsts = BTreeSet::<Bytes>::new();
        let mut lasts = BTreeSet::<Bytes>::new();
        let mut is_beyond_shard = false;
        for (window, rows) in windows.iter().zip(&shards) {
            firsts.extend(rows.first().filter(|_| window.start > 0).map(|row| row.player.clone()));
            lasts.extend(
                rows.last().filter(|_| rows.len() == window.len()).map(|row| row.player.clone()),
            );
            is_beyond_shard |= window.start > 0 && rows.is_empty();
        }
        let skipped: usize = windows.iter().map(|window| window.start).sum();
        let rows = rows::merged(shards.into_iter(), self.is_ascending);
        let has_gap = |(rank, row): (usize, &Row)| {
            rank > self.ranks.start && firsts.contains(&row.player)
                || rank + 1 < self.ranks.end && lasts.contains(&row.player)
        };
        if !is_beyond_shard && !(skipped..).zip(&rows).any(has_gap) {
            return Ok(Some(
                rows.into_iter().skip(self.ranks.start - skipped).take(self.ranks.len()).collect(),
            ));
        }
        if rows.len() >= WINDOW_ROWS_MAX || self.widenings == WIDENINGS_MAX {
            return Err(Reply::error(
                "ERR the shards of this leaderboard differ too much to find these ranks: use LB.AROUND",
            ));
        }
        self.widenings += 1;
        Ok(None)
    }
}
