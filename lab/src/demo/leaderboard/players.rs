//! Players and their scores, as the clients know them.

/// The name of the leaderboard's sorted set.
pub(super) const BOARD: &[u8] = b"leaderboard";

/// A client's players and their scores. Scores never fall, because the leaderboard keeps the
/// highest.
pub(super) struct Share {
    /// The number of the first player. The next ones follow in steps of `step`.
    first: usize,
    step: usize,
    scores: Vec<Score>,
}

/// A player's scores.
#[derive(Clone, Copy, Default)]
pub(super) struct Score {
    /// The highest acknowledged score.
    pub(super) acknowledged: u64,
    /// The highest score that was ever sent.
    pub(super) sent: u64,
}

impl Share {
    /// One client's players: every `step`-th of `players`.
    pub(super) fn new(players: usize, first: usize, step: usize) -> Share {
        let count = players.saturating_sub(first).div_ceil(step);
        Share { first, step, scores: vec![Score::default(); count] }
    }

    pub(super) fn len(&self) -> usize {
        self.scores.len()
    }

    /// Adds points to the player at `at`. Returns the player's name and the new score to send.
    pub(super) fn raise(&mut self, at: usize, points: u64) -> (String, u64) {
        let score = &mut self.scores[at];
        score.sent += points;
        (name(self.first + at * self.step), score.sent)
    }

    /// This score of the player at `at` was acknowledged.
    pub(super) fn acknowledge(&mut self, at: usize, score: u64) {
        let known = &mut self.scores[at];
        known.acknowledged = known.acknowledged.max(score);
    }
}

/// A player's name on the leaderboard.
pub(super) fn name(number: usize) -> String {
    format!("player:{number:08}")
}

/// All players' scores, by number.
pub(super) fn gather(players: usize, shares: &[Share]) -> Vec<Score> {
    let mut all = vec![Score::default(); players];
    for share in shares {
        for (at, score) in share.scores.iter().enumerate() {
            all[share.first + at * share.step] = *score;
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::{Share, gather, name};

    #[test]
    fn every_player_has_one_client() {
        let mut shares: Vec<Share> = (0..3).map(|first| Share::new(10, first, 3)).collect();
        assert_eq!(shares.iter().map(Share::len).collect::<Vec<_>>(), [4, 3, 3]);
        assert_eq!(shares[1].raise(2, 5), (name(7), 5));
        shares[1].acknowledge(2, 5);
        shares[1].raise(2, 1);
        let all = gather(10, &shares);
        assert_eq!((all[7].acknowledged, all[7].sent), (5, 6));
        assert_eq!(all.iter().filter(|score| score.sent > 0).count(), 1);
    }
}
