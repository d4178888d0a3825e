//! Entries that a disk may have lost from the end of a log.
//!
//! Problem: a vote tells the candidate that it has everything that the voter has acknowledged. A
//! voter with a shortened log cannot say that.
//!
//! Idea: it knows how far its log can have reached. A candidate with such a log gets an ordinary
//! vote. Others get a vote with a gap, which proves nothing.
//!
//! Source: Alagappan et al.: "Protocol-Aware Recovery for Consensus-Based Storage" (2018), §3.3;
//! ADR 52.

use quorate_types::{LogIndex, Term, bug, layout};

/// The gap in the vote of a member whose disk has lost acknowledged data.
pub(super) const DAMAGED: Term = Term(u64::MAX);

/// What the end of a log may lack. The default is nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Loss {
    /// The log has never had an entry after this term and index.
    pub upto: (Term, LogIndex),
    /// Whether data is known to be damaged. If not, a power failure may have interrupted a write,
    /// which nobody has acknowledged then.
    pub is_certain: bool,
}

layout! { struct Loss { upto, is_certain } }

impl Loss {
    /// The loss of any entries of this term and of earlier ones.
    #[must_use]
    pub fn of_terms(term: Term, is_certain: bool) -> Loss {
        Loss { upto: (term, LogIndex(u64::MAX)), is_certain }
    }

    /// Whether a log that ends at `last` can lack a committed entry among the lost ones.
    #[must_use]
    pub fn concerns(&self, last: (Term, LogIndex)) -> bool {
        last < self.upto
    }

    /// Both losses together.
    #[must_use]
    pub fn and(self, other: Loss) -> Loss {
        Loss { upto: self.upto.max(other.upto), is_certain: self.is_certain || other.is_certain }
    }

    /// The gap in a vote for a candidate whose log ends at `last`; 0 for none. `term` is that of
    /// the voter at its start.
    pub(super) fn gap(&self, last: (Term, LogIndex), term: Term) -> Term {
        bug!(SHORTENED_LOG_VOTES, return Term(0));
        match self.concerns(last) {
            true if self.is_certain => DAMAGED,
            true => term,
            false => Term(0),
        }
    }
}
