//! How many entries a group has read, and how many are left.
//!
//! A stream counts all entries that were ever added, but not their positions. So the number of
//! entries before an id is known only where none was deleted on its own. The results are the same
//! as in Redis.

use super::{GroupPosition, Stream, StreamCounters, StreamId};

impl Stream {
    /// Whether an entry may have been deleted on its own, with this id or a higher one.
    fn has_gap_from(&self, start: StreamId) -> bool {
        let deleted = self.counters().last_deleted;
        !self.is_empty() && deleted != StreamId::MIN && start <= deleted
    }

    /// How many entries were added up to `id`, if this is known. `first` is the id of the first
    /// entry.
    fn count_up_to(&self, first: StreamId, id: StreamId) -> Option<u64> {
        let counters = self.counters();
        let len = self.len() as u64;
        if counters.added == 0 {
            return Some(0);
        }
        if len == 0 && id <= counters.last {
            return Some(counters.added);
        }
        if id != StreamId::MIN && id < counters.last_deleted {
            return None;
        }
        if id == counters.last {
            return Some(counters.added);
        }
        let has_gap = counters.last_deleted != StreamId::MIN && counters.last_deleted >= first;
        if id > counters.last || has_gap || id > first {
            return None;
        }
        Some(counters.added.wrapping_sub(len).wrapping_add(u64::from(id == first)))
    }

    /// The position of a group after it got the entries with these ids.
    pub(crate) fn advance(
        &self,
        from: GroupPosition,
        ids: impl IntoIterator<Item = StreamId>,
    ) -> GroupPosition {
        let first = self.first().map_or(StreamId::MIN, |entry| entry.id);
        ids.into_iter().filter(|id| *id > from.last).fold(from, |position, id| {
            let read = match position.read {
                // Trimming may have removed entries that the group has not read.
                Some(read) if position.last >= first && !self.has_gap_from(position.last) => {
                    Some(super::counted_on(read, 1))
                }
                _ if self.counters().added > 0 => self.count_up_to(first, id),
                read => read,
            };
            GroupPosition { last: id, read }
        })
    }

    /// How many entries a group has not read yet, if this is known.
    pub(crate) fn lag(&self, position: GroupPosition) -> Option<i64> {
        let first = self.first().map_or(StreamId::MIN, |entry| entry.id);
        let StreamCounters { added, last_deleted, .. } = self.counters();
        let read = match position.read {
            _ if added == 0 || self.is_empty() => added,
            _ if position.last < first && last_deleted < first => return Some(self.len() as i64),
            Some(read) if !self.has_gap_from(position.last) => read,
            _ => self.count_up_to(first, position.last)?,
        };
        Some(added.wrapping_sub(read) as i64)
    }
}
