//! The terms of a log's entries, which is all that the oracle needs.

use quorate_consensus::raft::LogWrite;
use quorate_types::{LogIndex, Term};
use std::collections::VecDeque;

/// **Invariant:** the terms of `start` and of all later entries are known.
#[derive(Clone, Debug, Default)]
pub(super) struct Terms {
    /// The last index before the log's first entry, and its term.
    start: (LogIndex, Term),
    terms: VecDeque<Term>,
}

impl Terms {
    pub(super) fn after(start: LogIndex, term: Term) -> Self {
        Terms { start: (start, term), terms: VecDeque::new() }
    }

    pub(super) fn start(&self) -> LogIndex {
        self.start.0
    }

    pub(super) fn last(&self) -> LogIndex {
        LogIndex(self.start.0.0 + self.terms.len() as u64)
    }

    /// The term at `index`. `None` before the start and after the end.
    pub(super) fn at(&self, index: LogIndex) -> Option<Term> {
        match index.0.checked_sub(self.start.0.0)? {
            0 => Some(self.start.1),
            offset => self.terms.get(usize::try_from(offset - 1).ok()?).copied(),
        }
    }

    pub(super) fn push(&mut self, term: Term) {
        self.terms.push_back(term);
    }

    /// Removes the entries from `from` on. The start does not change.
    pub(super) fn truncate_from(&mut self, from: LogIndex) {
        let keep = from.0.saturating_sub(self.start.0.0 + 1);
        self.terms.truncate(usize::try_from(keep).unwrap_or(usize::MAX));
    }

    /// Adds the entries of a write. Returns whether it removes others.
    pub(super) fn take(&mut self, write: &LogWrite) -> bool {
        let last = self.last();
        let mut truncates = false;
        if let Some(meta) = &write.reset {
            truncates = last > meta.index;
            *self = Terms::after(meta.index, meta.term);
        }
        if let Some(first) = write.entries.first() {
            truncates |= write.reset.is_none() && first.index <= last;
            if first.index <= self.start() {
                *self = Terms::after(first.index.previous(), Term(0));
            }
            self.truncate_from(first.index);
            write.entries.iter().for_each(|entry| self.push(entry.term));
        }
        truncates
    }

    /// The entries after the start, with their terms.
    pub(super) fn iter(&self) -> impl Iterator<Item = (LogIndex, Term)> + '_ {
        (self.start.0.0 + 1..).map(LogIndex).zip(self.terms.iter().copied())
    }
}
