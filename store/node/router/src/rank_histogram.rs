//! Histograms of scores, to estimate ranks without querying the shards.

use quorate_resp::{Double, Reply};
use quorate_types::{Bytes, Lock, Time};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// A histogram that is older than this is refreshed.
const AGE_MAX: Duration = Duration::from_secs(1);
/// How many histograms are cached.
const HISTOGRAMS_MAX: usize = 256;

/// The number in an integer reply, or 0.
pub(crate) fn count(reply: &Reply) -> usize {
    if let Reply::Integer(number) = reply { usize::try_from(*number).unwrap_or(0) } else { 0 }
}

/// The scores of one shard at evenly spaced ranks, the best first.
struct Shard {
    players: usize,
    scores: Vec<Double>,
}

/// The scores of all shards.
pub(crate) struct RankHistogram {
    shards: Vec<Shard>,
    is_lowest_best: bool,
    taken_at: Time,
}

impl RankHistogram {
    /// From the replies of all shards to `LB.STEPS`.
    pub(crate) fn new(
        now: Time,
        steps: impl Iterator<Item = Vec<Reply>>,
        is_lowest_best: bool,
    ) -> RankHistogram {
        let shard = |items: Vec<Reply>| {
            let scores =
                if let Some(Reply::Array(scores)) = items.get(1) { &scores[..] } else { &[] };
            let score =
                |reply: &Reply| if let Reply::Double(score) = reply { Some(*score) } else { None };
            Shard {
                players: items.first().map_or(0, count),
                scores: scores.iter().filter_map(score).collect(),
            }
        };
        RankHistogram { shards: steps.map(shard).collect(), is_lowest_best, taken_at: now }
    }

    /// The rank of a score, the maximum error, the number of players, and the age of the histogram
    /// in milliseconds.
    pub(crate) fn estimate(&self, now: Time, score: Double) -> Reply {
        let is_better =
            |other: &Double| if self.is_lowest_best { *other < score } else { *other > score };
        let mut least = 0;
        let mut most = 0;
        let mut players = 0;
        for shard in &self.shards {
            let rank = |step: usize| step * shard.players / shard.scores.len().max(1);
            let better = shard.scores.partition_point(is_better);
            // All players up to the last known better score are ahead; those after the next known
            // score are not.
            least += if better == 0 { 0 } else { rank(better - 1) + 1 };
            most += rank(better);
            players += shard.players;
        }
        let middle = (least + most) / 2;
        let error = (most - least).div_ceil(2);
        let age_ms = usize::try_from(now.since(self.taken_at).as_millis()).unwrap_or(usize::MAX);
        Reply::Array([middle + 1, error, players, age_ms].map(Reply::count).to_vec())
    }
}

/// A leaderboard: its database, its name and the season.
pub(crate) type LeaderboardId = (u16, Vec<Bytes>);

/// The newest histogram of each leaderboard.
#[derive(Default)]
pub(crate) struct RankHistograms(Mutex<BTreeMap<LeaderboardId, Arc<RankHistogram>>>);

impl RankHistograms {
    /// The histogram, if it is fresh enough.
    pub(crate) fn get(&self, now: Time, leaderboard: &LeaderboardId) -> Option<Arc<RankHistogram>> {
        let histograms = self.0.hold();
        histograms
            .get(leaderboard)
            .filter(|histogram| now.since(histogram.taken_at) < AGE_MAX)
            .cloned()
    }

    pub(crate) fn keep(
        &self,
        now: Time,
        leaderboard: LeaderboardId,
        histogram: RankHistogram,
    ) -> Arc<RankHistogram> {
        let histogram = Arc::new(histogram);
        let mut histograms = self.0.hold();
        if histograms.len() >= HISTOGRAMS_MAX {
            histograms.retain(|_, histogram| now.since(histogram.taken_at) < AGE_MAX);
        }
        if histograms.len() < HISTOGRAMS_MAX {
            histograms.insert(leaderboard, histogram.clone());
        }
        histogram
    }

    /// The leaderboard `name` was deleted.
    pub(crate) fn forget(&self, database: u16, name: &Bytes) {
        self.0.hold().retain(|(cached_database, args), _| {
            *cached_database != database || args.first() != Some(name)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::{RankHistogram, Reply, Time, count};

    /// A shard with these scores, of which `steps` are known.
    fn shard(scores: &[i64], steps: usize) -> Vec<Reply> {
        let known =
            (0..steps).map(|step| Reply::Double(scores[step * scores.len() / steps] as f64));
        vec![Reply::count(scores.len()), Reply::Array(known.collect())]
    }

    #[test]
    fn an_estimate_is_as_far_off_as_it_says() {
        let shards: Vec<Vec<i64>> = (1..5)
            .map(|shard| (0..97 * shard).map(|at| 1000 - at * at / (7 * shard)).collect())
            .collect();
        let histogram =
            RankHistogram::new(Time(0), shards.iter().map(|scores| shard(scores, 16)), false);
        let mut worst = 0;
        for score in -1500..1010 {
            let rank = 1 + shards.iter().flatten().filter(|other| **other > score).count();
            let Reply::Array(reply) = histogram.estimate(Time(0), score as f64) else {
                panic!("not an array")
            };
            let estimated = count(&reply[0]);
            let error = count(&reply[1]);
            assert!(
                estimated.abs_diff(rank) <= error,
                "{score}: {estimated} ± {error}, not {rank}"
            );
            worst = worst.max(error);
        }
        assert!(worst <= 970 / 16 / 2 + 4, "{worst}");
    }

    #[test]
    fn without_players_everybody_is_first() {
        let histogram = RankHistogram::new(
            Time(0),
            [vec![Reply::count(0), Reply::Array(Vec::new())]].into_iter(),
            true,
        );
        assert_eq!(
            histogram.estimate(Time(0), 1.0),
            Reply::Array([1, 0, 0, 0].map(Reply::count).to_vec())
        );
    }
}
