//! Caches the last reply with the best or the worst members.
//!
//! **Problem:** many clients request the top hundred, and each reply reads a hundred members from
//! all over the memory, although they rarely change. **Idea:** cache the reply together with the
//! range of scores that can change it.
//! **Invariant:** a cached reply is equal to a new one.

use quorate_ranking::Score;
use quorate_resp::Reply;
use std::cell::Cell;
use std::fmt;

/// A request for members by rank, counted from one end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RankQuery {
    /// The number of skipped members at this end.
    pub(crate) skipped: usize,
    /// How many are wanted.
    pub(crate) count: usize,
    /// Whether it is the end with the highest scores.
    pub(crate) from_end: bool,
    /// Identifies the format of the reply.
    pub(crate) reply_format: u8,
}

struct CachedReply {
    query: RankQuery,
    /// The score of the last member; `None` if there were fewer than requested, so that any change
    /// may add one.
    last: Option<Score>,
    reply: Reply,
}

#[derive(Default)]
pub(super) struct Top(Cell<Option<Box<CachedReply>>>);

impl Top {
    /// The cached reply, if the request is the same and nothing has changed.
    pub(super) fn find(&self, query: RankQuery) -> Option<Reply> {
        let response = self.0.take();
        let reply = response
            .as_ref()
            .filter(|response| response.query == query)
            .map(|response| response.reply.clone());
        self.0.set(response);
        reply
    }

    pub(super) fn keep(&self, query: RankQuery, last: Option<Score>, reply: Reply) {
        self.0.set(Some(Box::new(CachedReply { query, last, reply })));
    }

    /// A member with this old or new score has changed.
    pub(super) fn change(&mut self, score: Score) {
        let Some(response) = self.0.get_mut() else { return };
        let is_apart = response
            .last
            .is_some_and(|last| if response.query.from_end { score < last } else { score > last });
        if !is_apart {
            self.forget();
        }
    }

    pub(super) fn forget(&mut self) {
        *self.0.get_mut() = None;
    }
}

impl fmt::Debug for Top {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Top")
    }
}

/// A copy starts with an empty cache.
impl Clone for Top {
    fn clone(&self) -> Top {
        Top::default()
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Ranked, SortedSet};
    use super::RankQuery;
    use crate::collections::incarnation::Incarnation;
    use quorate_ranking::Score;
    use quorate_resp::Reply;
    use quorate_testkit::{assert_coverage, seeds};
    use quorate_types::Rng;

    fn reply_to(set: &Ranked, query: RankQuery) -> Reply {
        let set = SortedSet::ranked(set);
        let end = (query.skipped + query.count).min(set.len());
        let start = query.skipped.min(end);
        let ranks = if query.from_end { set.len() - end..set.len() - start } else { start..end };
        let reply = set.reply_to(ranks, query, |ranks| {
            let member = |(member, score): (&[u8], Score)| {
                Reply::Array(vec![Reply::Bulk(member.to_vec().into()), Reply::Double(score.get())])
            };
            Ok::<_, ()>(Reply::Array(set.range(ranks).map(member).collect()))
        });
        reply.unwrap()
    }

    /// Most changes are below the top, some are in it, and a copy has no cached reply.
    #[test]
    fn a_cached_reply_equals_a_new_one() {
        let mut kept = 0;
        let none = Score::new(0.0).expect("a number");
        for seed in seeds(20) {
            let mut rng = Rng::new(seed);
            let members = 400;
            let first: Vec<_> = (100..members).map(|member| (member.to_string(), none)).collect();
            let mut set = Ranked::from_sorted(
                Incarnation(1),
                crate::HashSeed(7),
                first.iter().map(|(member, score)| (member.as_bytes(), *score)),
            );
            let query = RankQuery {
                skipped: rng.below(3) as usize * 10,
                count: 20,
                from_end: rng.chance(1, 2),
                reply_format: 0,
            };
            for _ in 0..2_000 {
                let member = rng.below(members).to_string();
                let score = Score::new(rng.below(30) as f64).expect("a number");
                match rng.below(40) {
                    0 if set.ranking.len() > 60 => {
                        let start = rng.below(set.ranking.len() as u64 - 5) as usize;
                        let before = set.remove_ranks(start..start + 5, true);
                        assert_eq!(reply_to(&set, query), reply_to(&set.clone(), query));
                        set.restore(before);
                    }
                    1..=4 => drop(set.remove(member.as_bytes())),
                    _ => drop(set.put(member.as_bytes(), score)),
                }
                kept += usize::from(set.top.find(query).is_some());
                assert_eq!(reply_to(&set, query), reply_to(&set.clone(), query), "seed {seed}");
            }
        }
        assert_coverage!(kept > 10_000, "{kept} of 40,000 replies were cached");
    }
}
