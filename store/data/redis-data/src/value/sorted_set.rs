//! Sorted sets: members in the order of their scores, and of their bytes where scores are equal.
//!
//! Redis stores a small one in packed form. Once it exceeds the limits, it becomes a skip list with
//! a hash table permanently. This type uses a [`Ranking`] instead, whose costs are described in
//! `docs/internals/ranking.md`. Its members have their own rows.
//!
//! **Invariant:** the digest of a large set is the sum over all members with their scores.

mod change;
mod lexical;
mod packed;
mod rows;
mod top;

pub(crate) use change::{Before, body, put, put_all, remove, remove_ranks};
pub(crate) use lexical::LexBound;
pub(crate) use top::RankQuery;

use super::digest;
use super::packed::{Walk, allocated_bytes};
use crate::collections::incarnation::Incarnation;
use crate::collections::read_counter::note_read;
use bytes::Bytes;
use packed::Packed;
use quorate_ranking::{Ranking, Score};
use quorate_resp::Reply;
use std::ops::{Range, RangeInclusive};
use top::Top;

/// Replies with this number of members of a large set are cached. The members of a small set are
/// next to each other in memory.
const KEPT: RangeInclusive<usize> = 16..=1000;
/// Longer replies are not cached.
const KEPT_LEN_MAX_BYTES: usize = 256 << 10;

/// Members with scores, in order.
#[derive(Clone, Copy, Debug)]
pub struct SortedSet<'a> {
    members: Members<'a>,
}

#[derive(Clone, Copy, Debug)]
enum Members<'a> {
    Packed(Packed<'a>),
    Ranked(&'a Ranked),
}

/// A large sorted set.
#[derive(Clone, Debug)]
pub(crate) struct Ranked {
    incarnation: Incarnation,
    ranking: Ranking,
    digest: u64,
    top: Top,
}

impl Ranked {
    /// The digest of the content.
    pub(super) fn digest(&self) -> u64 {
        self.digest
    }

    /// The digest, computed from all members.
    pub(super) fn count_digest(&self) -> u64 {
        let members = SortedSet::ranked(self).iter();
        members.map(|(member, score)| element_digest(member, score)).fold(0, u64::wrapping_add)
    }
}

pub(super) fn is_valid(content: &[u8]) -> bool {
    Packed(content).is_valid()
}

/// The share of a member in the digest.
fn element_digest(member: &[u8], score: Score) -> u64 {
    digest::under(score.get().to_bits(), member)
}

impl<'a> SortedSet<'a> {
    /// A set without members.
    pub(crate) const EMPTY: SortedSet<'static> = SortedSet::packed(&[]);

    pub(super) const fn packed(content: &'a [u8]) -> SortedSet<'a> {
        SortedSet { members: Members::Packed(Packed(content)) }
    }

    pub(super) fn ranked(ranked: &'a Ranked) -> SortedSet<'a> {
        SortedSet { members: Members::Ranked(ranked) }
    }

    /// How many members.
    #[must_use]
    pub fn len(self) -> usize {
        match self.members {
            Members::Packed(packed) => packed.count(),
            Members::Ranked(ranked) => ranked.ranking.len(),
        }
    }

    /// About how much memory the members need. This is cheap.
    pub(crate) fn memory_bytes(self) -> usize {
        match self.members {
            Members::Packed(packed) => packed.0.len(),
            Members::Ranked(ranked) => {
                allocated_bytes(size_of::<Ranked>()) + ranked.ranking.main_memory_bytes()
            }
        }
    }

    /// Whether it is empty. This never happens to the value of a key.
    #[must_use]
    pub fn is_empty(self) -> bool {
        if let Members::Packed(packed) = self.members {
            packed.0.is_empty()
        } else {
            self.len() == 0
        }
    }

    /// Whether Redis would return a scan in one step.
    pub(crate) fn is_packed(self) -> bool {
        matches!(self.members, Members::Packed(_))
    }

    pub(crate) fn encoding(self) -> &'static str {
        if self.is_packed() { "listpack" } else { "skiplist" }
    }

    /// Whether new members of these lengths fit.
    pub(crate) fn has_capacity_for(self, member_lens_bytes: impl Iterator<Item = usize>) -> bool {
        match self.members {
            Members::Packed(_) => Ranking::new().has_capacity_for(member_lens_bytes),
            Members::Ranked(ranked) => ranked.ranking.has_capacity_for(member_lens_bytes),
        }
    }

    /// The score of `member`.
    #[must_use]
    pub fn score(self, member: &[u8]) -> Option<Score> {
        note_read();
        match self.members {
            Members::Packed(packed) => packed.locate_member(member).ok().map(|(_, score)| score),
            Members::Ranked(ranked) => ranked.ranking.score(member),
        }
    }

    /// The scores of several members, which are looked up together.
    pub(crate) fn scores(self, members: &[&[u8]]) -> Vec<Option<Score>> {
        match self.members {
            Members::Packed(_) => members.iter().map(|member| self.score(member)).collect(),
            Members::Ranked(ranked) => {
                let mut scores = Vec::new();
                ranked.ranking.scores(members, &mut scores);
                scores
            }
        }
    }

    /// Prefetches the data for changes of these members. `next` returns the new score for a
    /// member's position and current score. Changes nothing.
    pub(crate) fn read_ahead(
        self,
        members: &[&[u8]],
        next: impl Fn(usize, Option<Score>) -> Option<Score>,
    ) {
        if let Members::Ranked(ranked) = self.members {
            ranked.ranking.read_ahead(members, next);
        }
    }

    /// The number of members before this one, if it exists.
    #[must_use]
    pub fn rank(self, member: &[u8]) -> Option<usize> {
        match self.members {
            Members::Packed(mut packed) => packed.position(|(stored, _)| stored == member),
            Members::Ranked(ranked) => ranked.ranking.rank(member),
        }
    }

    /// All members, ascending.
    pub fn iter(self) -> impl DoubleEndedIterator<Item = (&'a [u8], Score)> + use<'a> {
        match self.members {
            Members::Packed(packed) => Walk::Packed(packed),
            Members::Ranked(ranked) => Walk::Large(ranked.ranking.iter(0..ranked.ranking.len())),
        }
    }

    /// The members with these ranks, as far as they exist.
    pub fn range(
        self,
        ranks: Range<usize>,
    ) -> impl DoubleEndedIterator<Item = (&'a [u8], Score)> + use<'a> {
        match self.members {
            Members::Packed(packed) => Walk::Packed(packed.range(ranks)),
            Members::Ranked(ranked) => Walk::Large(ranked.ranking.iter(ranks)),
        }
    }

    /// The reply with the members in these ranks, which correspond to `query`. If it is worth it,
    /// the reply is cached until one of them changes.
    pub(crate) fn reply_to<E>(
        self,
        ranks: Range<usize>,
        query: RankQuery,
        build: impl FnOnce(Range<usize>) -> Result<Reply, E>,
    ) -> Result<Reply, E> {
        let top = match self.members {
            Members::Ranked(ranked) if KEPT.contains(&ranks.len()) => &ranked.top,
            _ => return build(ranks),
        };
        if let Some(reply) = top.find(query) {
            return Ok(reply);
        }
        let last = if query.from_end { ranks.start } else { ranks.end - 1 };
        let last = self.range(last..last + 1).next().map(|(_, score)| score);
        let is_full = ranks.len() == query.count;
        let reply = build(ranks)?;
        if reply.len_bytes() > KEPT_LEN_MAX_BYTES {
            return Ok(reply);
        }
        let reply = reply.memoized();
        top.keep(query, last.filter(|_| is_full), reply.clone());
        Ok(reply)
    }

    /// The number of members with a lower score; with `or_equal`, also those with this score.
    pub(crate) fn count_below(self, score: Score, or_equal: bool) -> usize {
        match self.members {
            Members::Packed(packed) => packed
                .take_while(|(_, stored_score)| {
                    *stored_score < score || (or_equal && *stored_score == score)
                })
                .count(),
            Members::Ranked(ranked) if or_equal => ranked.ranking.count_to(score),
            Members::Ranked(ranked) => ranked.ranking.count_below(score),
        }
    }

    /// The ranks from the first of these members to the second one.
    pub(crate) fn ranks_between(
        self,
        [(first, first_score), (last, last_score)]: &[(Bytes, Score); 2],
    ) -> Range<usize> {
        let start = self.count_before(*first_score, first, false);
        start..self.count_before(*last_score, last, true).max(start)
    }

    /// The number of members before a score and name, which need not exist; with `or_equal`,
    /// including an equal one.
    pub(crate) fn count_before(self, score: Score, member: &[u8], or_equal: bool) -> usize {
        match self.members {
            Members::Packed(packed) => {
                let position = (score, member);
                let is_before = |(stored, stored_score): &(&[u8], Score)| {
                    (*stored_score, *stored) < position
                        || (or_equal && (*stored_score, *stored) == position)
                };
                packed.take_while(is_before).count()
            }
            Members::Ranked(ranked) => {
                let has_it = or_equal && ranked.ranking.score(member) == Some(score);
                ranked.ranking.count_before(score, member) + usize::from(has_it)
            }
        }
    }

    /// Calls `each` for about `count` members. Returns the next cursor; 0 at the end.
    pub(crate) fn scan(
        self,
        cursor: u64,
        count: usize,
        mut each: impl FnMut(&'a [u8], Score),
    ) -> u64 {
        match self.members {
            Members::Packed(packed) => {
                packed.for_each(|(member, score)| each(member, score));
                0
            }
            Members::Ranked(ranked) => ranked.ranking.scan(cursor, count, each),
        }
    }
}
