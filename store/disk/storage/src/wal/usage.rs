//! Tracks which segment contains entries of which group, and up to which position: a segment can be
//! deleted when all of them are at or below the floors of their groups.
//!
//! **Invariant:** segments are numbered without gaps, the last one is the active one, and the
//! recorded positions of a group in a segment are not replaced by those of a later segment.

use super::RetentionLimits;
use quorate_consensus::raft::Retention;
use quorate_types::{GroupId, LogIndex};
use std::collections::{BTreeMap, VecDeque};

type Last = BTreeMap<GroupId, LogIndex>;

/// The existing segments.
pub(super) struct Usage {
    oldest: u64,
    /// For each segment, starting with the oldest: the last position of each group with entries
    /// there.
    segments: VecDeque<Last>,
    /// The size of each segment, in the same order.
    lens_bytes: VecDeque<u64>,
    /// The last position of each group in the segments that were deleted since the start.
    retired: Last,
    /// The last position of each group in the batch that is not in a segment yet.
    batch: Last,
}

impl Usage {
    pub(super) fn starting_at(oldest: u64) -> Self {
        let segments = VecDeque::from([Last::new()]);
        let lens_bytes = VecDeque::from([0]);
        Usage { oldest, segments, lens_bytes, retired: Last::new(), batch: Last::new() }
    }

    pub(super) fn segment_count(&self) -> usize {
        self.segments.len()
    }

    pub(super) fn oldest(&self) -> u64 {
        self.oldest
    }

    pub(super) fn on_reset(&mut self, group: GroupId) {
        for segment in &mut self.segments {
            segment.remove(&group);
        }
        self.batch.remove(&group);
    }

    pub(super) fn on_forgotten(&mut self, group: GroupId) {
        self.on_reset(group);
        self.retired.remove(&group);
    }

    pub(super) fn on_entries(&mut self, group: GroupId, first: LogIndex, last: LogIndex) {
        // Only the newest segments can contain replaced entries.
        for segment in self.segments.iter_mut().rev() {
            match segment.get_mut(&group) {
                Some(end) if *end >= first => *end = first.previous(),
                Some(_) => break,
                None => {}
            }
        }
        self.batch.insert(group, last);
    }

    /// Moves the batch into the active segment, which now ends at `end`.
    pub(super) fn on_batch(&mut self, end: u64) {
        *self.lens_bytes.back_mut().expect("there is an active segment") = end;
        let active = self.segments.back_mut().expect("there is an active segment");
        active.append(&mut self.batch);
    }

    pub(super) fn on_new_segment(&mut self, sequence: u64) {
        assert_eq!(
            sequence,
            self.oldest + self.segments.len() as u64,
            "segments follow one another"
        );
        self.segments.push_back(Last::new());
        self.lens_bytes.push_back(0);
    }

    pub(super) fn on_retired(&mut self, sequence: u64) {
        assert!(
            sequence == self.oldest && self.segments.len() > 1,
            "the oldest goes first, the active one never"
        );
        self.retired.extend(self.segments.pop_front().into_iter().flatten());
        self.lens_bytes.pop_front();
        self.oldest += 1;
    }

    /// The oldest segment, if all its entries are at or below the floors of their groups.
    pub(super) fn unneeded(&self, floor_of: impl Fn(GroupId) -> LogIndex) -> Option<u64> {
        let oldest = self.segments.front().filter(|_| self.segments.len() > 1)?;
        oldest.iter().all(|(group, last)| *last <= floor_of(*group)).then_some(self.oldest)
    }

    /// The size of all batches.
    pub(super) fn len_bytes(&self) -> u64 {
        self.lens_bytes.iter().sum()
    }

    /// Whether the oldest segment stays, because a member needs one of its entries and the limit
    /// for it allows that.
    pub(super) fn is_retained(
        &self,
        retentions: &BTreeMap<GroupId, Retention>,
        limits: RetentionLimits,
    ) -> bool {
        let len_bytes = self.len_bytes();
        self.segments[0].iter().any(|(group, last)| {
            let retired = self.retired.get(group).copied().unwrap_or_default();
            retentions.get(group).into_iter().flat_map(|retention| &retention.0).any(|need| {
                // The rest is useless to a member whose next entry is gone.
                let is_useful = need.after >= retired || need.after == LogIndex(0);
                let limit =
                    if need.is_stalled { limits.stalled_bytes } else { limits.progressing_bytes };
                need.after < *last && is_useful && len_bytes <= limit
            })
        })
    }

    /// The segment that contains the entry at `index`, if any does, and the last valid entry of
    /// `group` there.
    pub(super) fn find(&self, group: GroupId, index: LogIndex) -> Option<(u64, LogIndex)> {
        let mut lasts = (self.oldest..)
            .zip(&self.segments)
            .filter_map(|(sequence, last)| Some((sequence, *last.get(&group)?)));
        lasts.find(|(_, last)| *last >= index)
    }

    /// Where the batches of an existing segment end.
    pub(super) fn end_of(&self, sequence: u64) -> u64 {
        self.lens_bytes[(sequence - self.oldest) as usize]
    }

    /// If the oldest segment is only kept by idle groups: these groups, and the newest segment with
    /// entries of them, which is older than the newest `recent` segments.
    pub(super) fn idle_keepers(
        &self,
        recent: usize,
        floor_of: impl Fn(GroupId) -> LogIndex,
    ) -> Option<(Vec<GroupId>, u64)> {
        let oldest = self.segments.front()?;
        let keeping = oldest.iter().filter(|(group, last)| **last > floor_of(**group));
        let groups: Vec<GroupId> = keeping.map(|(group, _)| *group).collect();
        let has_any = |segment: &Last| groups.iter().any(|group| segment.contains_key(group));
        let newest = self.segments.iter().rposition(has_any)?;
        (newest + recent < self.segments.len()).then(|| (groups, self.oldest + newest as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::Usage;
    use quorate_types::{GroupId, LogIndex};

    #[test]
    fn a_segment_goes_when_all_its_entries_are_below_the_floors() {
        let a = GroupId(1);
        let b = GroupId(2);
        let mut usage = Usage::starting_at(7);
        usage.on_entries(a, LogIndex(1), LogIndex(10));
        usage.on_entries(b, LogIndex(1), LogIndex(4));
        usage.on_batch(0);
        let floors =
            |at_a, at_b| move |group| if group == a { LogIndex(at_a) } else { LogIndex(at_b) };
        assert_eq!(usage.unneeded(floors(10, 4)), None, "the active one stays");
        usage.on_new_segment(8);
        usage.on_entries(a, LogIndex(8), LogIndex(9));
        usage.on_batch(0);
        assert_eq!(usage.unneeded(floors(7, 3)), None);
        assert_eq!(usage.unneeded(floors(6, 4)), None);
        assert_eq!(usage.unneeded(floors(7, 4)), Some(7), "what was replaced does not count");
        assert_eq!(usage.idle_keepers(1, floors(7, 0)), Some((vec![b], 7)));
        assert_eq!(usage.idle_keepers(2, floors(7, 0)), None, "not idle for long enough");
        assert_eq!(usage.idle_keepers(1, floors(0, 0)), None, "the other one is not idle");
        usage.on_reset(b);
        assert_eq!(usage.unneeded(floors(7, 0)), Some(7), "nor what was reset");
        usage.on_retired(7);
        assert_eq!((usage.oldest(), usage.segment_count()), (8, 1));
    }
}
