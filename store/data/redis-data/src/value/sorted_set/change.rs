//! Changes of sorted sets, and how to undo them. Each change returns what it replaced.

use super::packed::{Packed, is_packable};
use super::{Members, Ranked, SortedSet, element_digest};
use crate::incarnation::Incarnation;
use bytes::Bytes;
use quorate_ranking::{Ranking, Score};
use std::ops::Range;

/// The seed for hashes of members. All replicas need the same one, and the log contains no secrets.
pub(super) const SEED: u64 = 0;

/// The data that a change of a [`SortedSet`] replaced.
#[derive(Clone, Debug)]
pub(crate) enum Before {
    /// This member is new.
    Absent(Bytes),
    /// The old score of this member, or the score of a removed member.
    Score(Bytes, Score),
    /// These members were removed.
    Members(Vec<(Bytes, Score)>),
    /// All members were removed at once.
    All(Box<Ranking>, u64),
    /// The set had the packed form.
    Packed(Packed),
}

impl SortedSet {
    /// Creates a set from sorted members.
    ///
    /// # Panics
    /// If they are not in ascending order, or one occurs twice.
    pub(crate) fn from_sorted(
        items: &[(Bytes, Score)],
        incarnation: impl FnOnce() -> Incarnation,
    ) -> SortedSet {
        let longest_bytes = items.iter().map(|(member, _)| member.len()).max().unwrap_or(0);
        let mut set = SortedSet::new();
        if is_packable(items.len(), longest_bytes) {
            let is_new = items.iter().all(|(member, score)| set.put(member, *score).is_none());
            assert!(is_new, "no member is there twice");
        } else {
            let items = items.iter().map(|(member, score)| (&member[..], *score));
            set.digest =
                items.clone().map(|(member, score)| element_digest(member, score)).fold(0, u64::wrapping_add);
            let ranking = Ranking::from_sorted(SEED, items);
            let ranking = ranking.unwrap_or_else(|error| panic!("a sorted set is stored in order: {error}"));
            set.members = Members::ranked(incarnation(), ranking);
        }
        set
    }

    /// Whether `member` fits into the set's current form.
    pub(crate) fn takes(&self, member: &[u8]) -> bool {
        match &self.members {
            Members::Packed(packed) => {
                is_packable(packed.len() + 1, member.len()) || packed.score(member).is_some()
            }
            Members::Ranked(_) => true,
        }
    }

    /// Changes to the large form permanently.
    pub(crate) fn spread(&mut self, incarnation: Incarnation) -> Before {
        let Members::Packed(packed) = &mut self.members else { unreachable!("a large one stays as it is") };
        let packed = std::mem::take(packed);
        let ranking = Ranking::from_sorted(SEED, packed.iter()).expect("packed members ascend");
        self.members = Members::ranked(incarnation, ranking);
        Before::Packed(packed)
    }

    /// Sets a member's score. Returns the old one. An equal score changes nothing.
    ///
    /// # Panics
    /// If the member does not [fit](SortedSet::takes).
    pub(crate) fn put(&mut self, member: &[u8], score: Score) -> Option<Score> {
        let old = match &mut self.members {
            Members::Packed(packed) => packed.put(member, score).expect("the set takes this member"),
            Members::Ranked(ranked) => ranked.ranking.insert(member, score),
        };
        self.count(member, old, score);
        old
    }

    /// Sets the scores of several members in order. Returns the old ones.
    pub(crate) fn put_all(&mut self, items: &[(&[u8], Score)]) -> Vec<Option<Score>> {
        let Members::Ranked(ranked) = &mut self.members else {
            return items.iter().map(|(member, score)| self.put(member, *score)).collect();
        };
        let mut old = Vec::with_capacity(items.len());
        ranked.ranking.insert_batch(items, &mut old);
        items.iter().zip(&old).for_each(|((member, score), old)| self.count(member, *old, *score));
        old
    }

    /// Updates the digest for a changed score.
    fn count(&mut self, member: &[u8], old: Option<Score>, score: Score) {
        if old != Some(score) {
            // In packed form, a zero has no sign.
            let score = if self.is_packed() { packed_score(score) } else { score };
            old.into_iter().chain([score]).for_each(|score| self.top.change(score));
            let before = old.map_or(0, |old| element_digest(member, old));
            self.digest = self.digest.wrapping_add(element_digest(member, score)).wrapping_sub(before);
        }
    }

    /// Removes a member. Returns its score.
    pub(crate) fn remove(&mut self, member: &[u8]) -> Option<Score> {
        let score = match &mut self.members {
            Members::Packed(packed) => packed.remove(member),
            Members::Ranked(ranked) => ranked.ranking.remove(member),
        }?;
        self.digest = self.digest.wrapping_sub(element_digest(member, score));
        self.top.change(score);
        Some(score)
    }

    /// Removes the members with these ranks, which must exist. Returns them if `is_wanted`.
    pub(crate) fn remove_ranks(&mut self, ranks: Range<usize>, is_wanted: bool) -> Before {
        self.top.forget();
        let is_all = ranks.len() == self.len();
        if let Members::Ranked(ranked) = &mut self.members
            && is_all
        {
            return Before::All(Box::new(ranked.ranking.take_all()), std::mem::take(&mut self.digest));
        }
        let (mut gone, mut digest) = (Vec::new(), self.digest);
        for (member, score) in self.range(ranks.clone()) {
            digest = digest.wrapping_sub(element_digest(member, score));
            gone.extend(is_wanted.then(|| (Bytes::copy_from_slice(member), score)));
        }
        self.digest = digest;
        match &mut self.members {
            Members::Packed(packed) => packed.remove_ranks(ranks),
            Members::Ranked(ranked) => drop(ranked.ranking.remove_ranks(ranks)),
        }
        Before::Members(gone)
    }

    /// Undoes the last change.
    pub(crate) fn restore(&mut self, before: Before) {
        match before {
            Before::Absent(member) => drop(self.remove(&member)),
            Before::Score(member, score) => drop(self.put(&member, score)),
            Before::Members(members) => {
                let members: Vec<_> = members.iter().map(|(member, score)| (&member[..], *score)).collect();
                self.put_all(&members);
            }
            Before::All(ranking, digest) => {
                let Members::Ranked(ranked) = &mut self.members else {
                    unreachable!("a large one stays large")
                };
                ranked.ranking = *ranking;
                self.digest = digest;
                self.top.forget();
            }
            Before::Packed(packed) => self.members = Members::Packed(packed),
        }
    }
}

fn packed_score(score: Score) -> Score {
    Score::new(score.get() + 0.0).expect("a score and nothing are a score")
}

impl Members {
    pub(super) fn ranked(incarnation: Incarnation, ranking: Ranking) -> Members {
        Members::Ranked(Box::new(Ranked { incarnation, ranking }))
    }
}
