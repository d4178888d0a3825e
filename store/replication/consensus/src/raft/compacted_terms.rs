//! The terms of committed entries that are no longer in memory.
//!
//! With them, a leader finds the last common entry of a member without reading the disk. It also
//! checks each entry that it reads there, because index and term identify an entry.

use quorate_types::{LogIndex, Term};
use std::collections::VecDeque;

/// A member that has missed more terms than this gets a snapshot.
const TERMS_MAX: usize = 1_024;

/// Ranges of committed entries with the same term, oldest first. There can be gaps between them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CompactedTerms(VecDeque<(LogIndex, LogIndex, Term)>);

impl CompactedTerms {
    /// The committed entry at `index` has `term`. Ignored unless it is after all known ones.
    pub fn push(&mut self, index: LogIndex, term: Term) {
        match self.0.back_mut() {
            Some((_, last, _)) if index <= *last => {}
            // Terms never decrease, so all entries in between have this term, too.
            Some((_, last, known)) if *known == term => *last = index,
            _ => self.0.push_back((index, index, term)),
        }
        if self.0.len() > TERMS_MAX {
            self.0.pop_front();
        }
    }

    pub(super) fn term_at(&self, index: LogIndex) -> Option<Term> {
        let (first, _, term) = self.0.get(self.0.partition_point(|(_, last, _)| *last < index))?;
        (*first <= index).then_some(*term)
    }

    /// No entry after the result has a term up to `term`. `None` if all known entries have later
    /// terms.
    pub(super) fn last_not_above(&self, term: Term) -> Option<LogIndex> {
        let later = self.0.partition_point(|(.., known)| *known <= term);
        let (_, last, _) = self.0.get(later.checked_sub(1)?)?;
        Some(self.0.get(later).map_or(*last, |(first, ..)| first.previous()))
    }
}

#[cfg(test)]
mod tests {
    use super::{CompactedTerms, TERMS_MAX};
    use quorate_types::{LogIndex, Term};

    #[test]
    fn terms_are_known_between_entries_of_the_same_term() {
        let mut terms = CompactedTerms::default();
        for (index, term) in [(3, 1), (5, 1), (4, 9), (8, 3), (9, 4)] {
            terms.push(LogIndex(index), Term(term));
        }
        let known: Vec<_> =
            (2..=10).map(|index| terms.term_at(LogIndex(index)).map_or(0, |term| term.0)).collect();
        assert_eq!(known, [0, 1, 1, 1, 0, 0, 3, 4, 0]);
        let last =
            [0, 1, 2, 3, 7].map(|term| terms.last_not_above(Term(term)).map_or(0, |index| index.0));
        assert_eq!(last, [0, 7, 7, 8, 9]);
        (10..5_000).for_each(|number| terms.push(LogIndex(number), Term(number)));
        assert_eq!(terms.0.len(), TERMS_MAX);
    }
}
