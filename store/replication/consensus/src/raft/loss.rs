//! Entries that a disk may have lost from the end of a log.
//!
//! Problem: a vote tells the candidate that it has everything that the voter has acknowledged. A
//! voter with a shortened log cannot say that.
//!
//! Idea: it knows how far its log can have reached. A candidate with such a log gets an ordinary
//! vote. Others get a vote with a gap, which proves nothing. The gap of a torn batch counts only
//! until the candidate has asked the other voters.
//!
//! Source: Alagappan et al.: "Protocol-Aware Recovery for Consensus-Based Storage" (2018), §3.3;
//! ADR 52, ADR 72.

use quorate_types::{LogIndex, Term, bug, layout};

/// The gap in the vote of a member whose disk has lost acknowledged data.
pub(super) const DAMAGED: Term = Term(u64::MAX);
/// The gap in the vote of a member that lacks nothing but a torn batch.
pub(super) const TORN: Term = Term(u64::MAX - 1);

/// What the end of a log may lack. The default is nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Loss {
    /// The log has never had an entry after this term and index.
    pub upto: (Term, LogIndex),
    pub kind: LossKind,
}

/// Whether the lost entries were acknowledged, from the least to the most likely.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum LossKind {
    /// A power failure has interrupted their write. They were not acknowledged, unless the disk has
    /// lost synced sectors.
    #[default]
    Torn,
    /// Nothing shows whether they were synced.
    Doubtful,
    /// Synced data is damaged.
    Certain,
}

layout! {
    struct Loss { upto, kind }
    enum LossKind: "kind of loss" {
        0 = Torn,
        1 = Certain,
        2 = Doubtful,
    }
}

impl Loss {
    /// The loss of any entries of this term and of earlier ones.
    #[must_use]
    pub fn of_terms(term: Term, kind: LossKind) -> Loss {
        Loss { upto: (term, LogIndex(u64::MAX)), kind }
    }

    /// Whether synced data is known to be damaged.
    #[must_use]
    pub fn is_certain(&self) -> bool {
        self.kind == LossKind::Certain
    }

    /// Whether a log that ends at `last` can lack a committed entry among the lost ones.
    #[must_use]
    pub fn concerns(&self, last: (Term, LogIndex)) -> bool {
        last < self.upto
    }

    /// Both losses together.
    #[must_use]
    pub fn and(self, other: Loss) -> Loss {
        Loss { upto: self.upto.max(other.upto), kind: self.kind.max(other.kind) }
    }

    /// The gap in a vote for a candidate whose log ends at `last`; 0 for none. `term` is that of
    /// the voter at its start.
    pub(super) fn gap(&self, last: (Term, LogIndex), term: Term) -> Term {
        bug!(SHORTENED_LOG_VOTES, return Term(0));
        match self.kind {
            _ if !self.concerns(last) => Term(0),
            LossKind::Torn => TORN,
            LossKind::Doubtful => term,
            LossKind::Certain => DAMAGED,
        }
    }
}
