//! Histograms of scores, to estimate ranks without querying the shards.

use super::count;
use quorate_resp::{Double, Reply};
use quorate_types::{Bytes, Lock};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// A histogram that is older than this is refreshed.
const AGE_MAX: Duration = Duration::from_secs(1);
/// How many histograms are cached.
const HISTOGRAMS_MAX: usize = 256;

/// The scores of one shard at evenly spaced ranks, the best first.
struct Shard {
    players: usize,
    scores: Vec<Double>,
}

/// The scores of all shards.
pub(super) struct RankHistogram {
    shards: Vec<Shard>,
    is_lowest_best: bool,
    taken: Instant,
}

impl RankHistogram {
    /// From the replies of all shards to `LB.STEPS`.
    pub(super) fn new(steps: impl Iterator<Item = Vec<Reply>>, is_lowest_best: bool) -> RankHistogram {
        let shard = |items: Vec<Reply>| {
            let scores = if let Some(Reply::Array(scores)) = items.get(1) { &scores[..] } else { &[] };
            let score = |reply: &Reply| if let Reply::Double(score) = reply { Some(*score) } else { None };
            Shard {
                players: items.first().map_or(0, count),
                scores: scores.iter().filter_map(score).collect(),
            }
        };
        RankHistogram { shards: steps.map(shard).collect(), is_lowest_best, taken: Instant::now() }
    }

    /// The rank of a score, the maximum error, the number of players, and the age of the histogram in milliseconds.
    pub(super) fn estimate(&self, score: Double) -> Reply {
        let is_better = |other: &Double| if self.is_lowest_best { *other < score } else { *other > score };
        let (mut least, mut most, mut players) = (0, 0, 0);
        for shard in &self.shards {
            let rank = |step: usize| step * shard.players / shard.scores.len().max(1);
            let better = shard.scores.partition_point(is_better);
            // All players up to the last known better score are ahead; those after the next known score are not.
            least += if better == 0 { 0 } else { rank(better - 1) + 1 };
            most += rank(better);
            players += shard.players;
        }
        let (middle, error) = ((least + most) / 2, (most - least).div_ceil(2));
        let age_ms = usize::try_from(self.taken.elapsed().as_millis()).unwrap_or(usize::MAX);
        Reply::Array([middle + 1, error, players, age_ms].map(Reply::count).to_vec())
    }
}

/// A leaderboard: its database, its name and the season.
pub(super) type Leaderboard = (u16, Vec<Bytes>);

/// The newest histogram of each leaderboard.
#[derive(Default)]
pub(in crate::redis) struct RankHistograms(Mutex<BTreeMap<Leaderboard, Arc<RankHistogram>>>);

impl RankHistograms {
    /// The histogram, if it is fresh enough.
    pub(super) fn get(&self, leaderboard: &Leaderboard) -> Option<Arc<RankHistogram>> {
        let histograms = self.0.hold();
        histograms.get(leaderboard).filter(|histogram| histogram.taken.elapsed() < AGE_MAX).cloned()
    }

    pub(super) fn keep(&self, leaderboard: Leaderboard, histogram: RankHistogram) -> Arc<RankHistogram> {
        let histogram = Arc::new(histogram);
        let mut histograms = self.0.hold();
        if histograms.len() >= HISTOGRAMS_MAX {
            histograms.retain(|_, histogram| histogram.taken.elapsed() < AGE_MAX);
        }
        if histograms.len() < HISTOGRAMS_MAX {
            histograms.insert(leaderboard, histogram.clone());
        }
        histogram
    }

    /// The leaderboard `name` was deleted.
    pub(super) fn forget(&self, database: u16, name: &Bytes) {
        self.0.hold().retain(|(of, args), _| *of != database || args.first() != Some(name));
    }
}

#[cfg(test)]
mod tests {
    use super::{RankHistogram, Reply, count};

    /// A shard with these scores, of which `steps` are known.
    fn shard(scores: &[i64], steps: usize) -> Vec<Reply> {
        let known = (0..steps).map(|step| Reply::Double(scores[step * scores.len() / steps] as f64));
        vec![Reply::count(scores.len()), Reply::Array(known.collect())]
    }

    #[test]
    fn an_estimate_is_as_far_off_as_it_says() {
        let shards: Vec<Vec<i64>> =
            (1..5).map(|shard| (0..97 * shard).map(|at| 1000 - at * at / (7 * shard)).collect()).collect();
        let histogram = RankHistogram::new(shards.iter().map(|scores| shard(scores, 16)), false);
        let mut worst = 0;
        for score in -1500..1010 {
            let rank = 1 + shards.iter().flatten().filter(|other| **other > score).count();
            let Reply::Array(reply) = histogram.estimate(score as f64) else { panic!("not an array") };
            let (estimated, error) = (count(&reply[0]), count(&reply[1]));
            assert!(estimated.abs_diff(rank) <= error, "{score}: {estimated} ± {error}, not {rank}");
            worst = worst.max(error);
        }
        assert!(worst <= 970 / 16 / 2 + 4, "{worst}");
    }

    #[test]
    fn without_players_everybody_is_first() {
        let histogram =
            RankHistogram::new([vec![Reply::count(0), Reply::Array(Vec::new())]].into_iter(), true);
        assert_eq!(histogram.estimate(1.0), Reply::Array([1, 0, 0, 0].map(Reply::count).to_vec()));
    }
}
