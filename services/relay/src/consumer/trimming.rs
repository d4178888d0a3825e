//! Finds entries of a stream that were deleted before they were read.
//!
//! **Problem.** Ids are times, so a gap between two ids says nothing. **Idea.** A stream counts the
//! entries that were ever added. A position contains how many of them are behind the consumer.

/// Milliseconds, and a sequence number.
pub(crate) type EntryId = (u64, u64);

/// What `XINFO STREAM` says.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Totals {
    /// Redis counts them since version 7.
    pub added: Option<u64>,
    pub len: u64,
    /// The oldest entry that exists.
    pub first: Option<EntryId>,
    /// The newest entry, even if it was deleted.
    pub last: EntryId,
}

impl Totals {
    /// How many entries were deleted.
    pub fn removed(&self) -> Option<u64> {
        Some(self.added?.saturating_sub(self.len))
    }

    /// How many entries were added up to `from` or are gone unread, if the totals show it. `read`
    /// are the entries after `from`, and were read before the totals.
    pub fn passed(&self, from: EntryId, read: &[EntryId]) -> Option<u64> {
        if *read.last().unwrap_or(&from) == self.last {
            return self.added?.checked_sub(read.len() as u64);
        }
        let is_gone = |id: &EntryId| self.first.is_none_or(|first| *id < first);
        let read_and_gone = read.iter().filter(|id| is_gone(id)).count() as u64;
        self.removed()?.checked_sub(read_and_gone).filter(|_| is_gone(&from))
    }
}

#[cfg(test)]
mod tests {
    use super::Totals;
    use std::ops::Range;

    /// The entries 1 to 100 were added, and those from `first` on exist.
    fn check(first: u64, from: u64, read: Range<u64>, expect: Option<u64>) {
        let len = 101 - first;
        let oldest = (first <= 100).then_some((first, 0));
        let totals = Totals { added: Some(100), len, first: oldest, last: (100, 0) };
        let read: Vec<_> = read.map(|id| (id, 0)).collect();
        assert_eq!(totals.passed((from, 0), &read), expect, "{first} {from} {read:?}");
    }

    #[test]
    fn only_unread_entries_are_lost() {
        // Nothing is lost: the result is `from`, or unknown.
        check(5, 10, 11..21, None);
        check(11, 10, 11..21, Some(10));
        check(15, 10, 11..21, Some(10));
        check(1, 10, 11..101, Some(10));
        check(101, 100, 0..0, Some(100));
        // Entries are lost before the read, after it, or all.
        check(31, 10, 31..41, Some(30));
        check(31, 10, 11..21, Some(20));
        check(101, 10, 0..0, Some(100));
    }
}
