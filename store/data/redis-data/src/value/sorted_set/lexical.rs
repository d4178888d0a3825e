//! Ranges of members by name, which are meaningful if all scores are equal.
//!
//! Redis searches from one end for the first member in the range, and continues while members are
//! in the range. With different scores, this also has a result, which is always the same for small
//! sets, so this module does the same for them. For large sets, Redis' result is not defined. Here,
//! members with a higher score than the first one count as greater than all names.

use super::{Members, SortedSet};
use quorate_ranking::{Ranking, Score};

/// A position between names.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LexBound<'a> {
    /// Before all.
    Lowest,
    /// Before these bytes.
    Before(&'a [u8]),
    /// After these bytes.
    After(&'a [u8]),
    /// After all.
    Highest,
}

impl LexBound<'_> {
    /// Whether `member` is after this position.
    fn precedes(self, member: &[u8]) -> bool {
        match self {
            LexBound::Lowest => true,
            LexBound::Before(bytes) => member >= bytes,
            LexBound::After(bytes) => member > bytes,
            LexBound::Highest => false,
        }
    }

    /// The number of members before it, if all have the score of the first one.
    fn rank(self, ranking: &Ranking) -> usize {
        let first = ranking.select(0).map(|(_, score)| score);
        let before = |bytes| first.map_or(0, |score| ranking.count_before(score, bytes));
        match self {
            LexBound::Lowest => 0,
            LexBound::Before(bytes) => before(bytes),
            LexBound::After(bytes) => {
                before(bytes) + usize::from(first.is_some() && ranking.score(bytes) == first)
            }
            LexBound::Highest => ranking.len(),
        }
    }
}

impl SortedSet<'_> {
    /// The members between two positions, without the first `skipped`: the distance of the first
    /// one from the first member, or from the last if `from_end`, and their number.
    pub(crate) fn between(
        self,
        low: LexBound<'_>,
        high: LexBound<'_>,
        from_end: bool,
        skipped: usize,
    ) -> (usize, usize) {
        match self.members {
            Members::Packed(packed) if from_end => run(
                packed.rev(),
                |member| !high.precedes(member),
                |member| low.precedes(member),
                skipped,
            ),
            Members::Packed(packed) => {
                run(packed, |member| low.precedes(member), |member| !high.precedes(member), skipped)
            }
            Members::Ranked(ranked) => {
                let start = low.rank(&ranked.ranking);
                let end = high.rank(&ranked.ranking);
                let steps = if from_end { self.len() - end } else { start };
                (steps.saturating_add(skipped), end.saturating_sub(start).saturating_sub(skipped))
            }
        }
    }
}

/// Searches `members` for the first one after the near position, and counts those before the far
/// one.
fn run<'a>(
    members: impl DoubleEndedIterator<Item = (&'a [u8], Score)> + Clone,
    is_behind_near: impl Fn(&[u8]) -> bool,
    is_before_far: impl Fn(&[u8]) -> bool,
    skipped: usize,
) -> (usize, usize) {
    let ends = (members.clone().next(), members.clone().next_back());
    // Redis checks both ends first.
    let is_out = |(first, _), (last, _)| !is_before_far(first) || !is_behind_near(last);
    if ends.0.zip(ends.1).is_none_or(|(first, last)| is_out(first, last)) {
        return (0, 0);
    }
    let mut rest = members.clone().skip_while(|(member, _)| !is_behind_near(member));
    if rest.next().is_none_or(|(member, _)| !is_before_far(member)) {
        return (0, 0);
    }
    let start = members.clone().take_while(|(member, _)| !is_behind_near(member)).count();
    let start = start.saturating_add(skipped);
    (start, members.skip(start).take_while(|(member, _)| is_before_far(member)).count())
}
