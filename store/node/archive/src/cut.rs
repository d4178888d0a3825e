//! Finds the log index at which each shard stops for a moment.
//!
//! Each shard first stops before its first entry from that moment or later. Then entries are left
//! out whose [causes](Causes) are not included, until none is left. With exact clocks, there are
//! none.
//!
//! **Invariant:** the result is a consistent cut: it has a step of a transaction only together with
//! all earlier steps. It has a shard that a split has created exactly if it has that split.

use crate::history::Span;
use crate::segment::{Segment, redis_head};
use crate::source::{Objects, ReadError};
use quorate_node::{Causes, Split};
use quorate_types::{LogIndex, bug};
use std::collections::BTreeMap;

/// The end of the included entries of a shard.
struct End<'a> {
    objects: Objects<'a>,
    span: &'a Span,
    /// The segment that `entries` are from.
    number: u64,
    /// The entry before that segment with all causes up to there, and then the included ones.
    entries: Vec<(LogIndex, Causes)>,
}

/// The last included entry of each shard that exists then, by its number.
pub(crate) type Cut = BTreeMap<usize, LogIndex>;

/// `shards` are those with a history, and `origins` all that a split has created. For some shards,
/// `first_segments` says that no segment before this one completes the moment.
pub(crate) fn find(
    shards: &BTreeMap<usize, Objects<'_>>,
    origins: &BTreeMap<usize, Split>,
    at_ms: i64,
    first_segments: &BTreeMap<usize, u64>,
) -> Result<Cut, ReadError> {
    let is_later = |split: &Split| at_ms <= split.at_ms;
    if !origins.values().all(|split| is_later(split) || shards.contains_key(&split.child)) {
        return Err(ReadError::NotCovered);
    }

    let mut ends = BTreeMap::new();
    for (shard, objects) in shards {
        if objects.history.span_at(at_ms).is_some() || !origins.get(shard).is_some_and(is_later) {
            let first = first_segments.get(shard).copied();
            ends.insert(*shard, End::at(*objects, at_ms, first)?);
        }
    }

    // Shards retreat until none depends on an entry outside the cut.
    let mut before = Cut::new();
    loop {
        let mut cut: Cut = ends.iter().map(|(shard, end)| (*shard, end.index())).collect();
        for split in origins.values() {
            // A child exists only if the cut has its split.
            if cut.get(&split.parent) < Some(&split.index) {
                cut.remove(&split.child);
            } else {
                cut.entry(split.child).or_insert(split.index);
            }
        }

        bug!(BACKUP_WITHOUT_CAUSES, return Ok(cut));
        if cut == before {
            assert!(
                ends.iter().all(|(shard, end)| !cut.contains_key(shard) || end.has_causes_in(&cut)),
                "a cut has a step of a transaction only together with all earlier steps"
            );
            return Ok(cut);
        }

        ends.retain(|shard, _| cut.contains_key(shard));
        for (shard, end) in &mut ends {
            match end.retreat(&cut) {
                // Its first state comes from its parent.
                Err(ReadError::TooEarly) if origins.contains_key(shard) => {
                    end.entries = vec![(origins[shard].index, Causes::default())];
                }
                retreated => retreated?,
            }
        }
        before = cut;
    }
}

impl<'a> End<'a> {
    fn at(objects: Objects<'a>, at_ms: i64, first: Option<u64>) -> Result<End<'a>, ReadError> {
        let span = objects.history.span_at(at_ms).ok_or(ReadError::NotCovered)?;
        let base = span
            .snapshots
            .iter()
            .rfind(|snapshot| snapshot.at_ms <= at_ms)
            .ok_or(ReadError::NotCovered)?;
        let mut end = End {
            objects,
            span,
            number: base.number,
            entries: vec![(base.index, base.causes.clone())],
        };
        // Searches the first segment that completes the moment, or else the last one.
        let mut high = span.end.saturating_sub(1);
        let start = base.number.max(first.unwrap_or(0).min(high));
        let mut low = start;
        while low < high {
            // A follower is usually close to its moment, so its search widens from the start.
            let middle = low.midpoint(high).min(first.map_or(high, |_| 2 * low - start));
            match objects.segment(middle) {
                Ok(segment) if segment.until_ms < at_ms || segment.last() < base.index => {
                    low = middle + 1;
                }
                Err(error) if !error.is_damage() => return Err(error),
                // A damaged segment matters only if no earlier one completes the moment.
                _ => high = middle,
            }
        }
        if low < span.end {
            let mut segment = match objects.segment(low) {
                Err(error) if error.is_damage() && at_ms <= base.complete_ms => return Ok(end),
                segment => segment?,
            };
            segment
                .entries
                .retain(|(stamp_ms, entry)| *stamp_ms < at_ms || entry.index <= base.index);
            end.enter(low, segment);
        }
        Ok(end)
    }

    fn enter(&mut self, number: u64, segment: Segment) {
        let causes = |entry| redis_head(entry).map(|head| head.stamp.causes).unwrap_or_default();
        let entries = segment.entries.iter().map(|(_, entry)| (entry.index, causes(entry)));
        self.number = number;
        self.entries = [(segment.after, segment.causes)].into_iter().chain(entries).collect();
    }

    fn index(&self) -> LogIndex {
        self.entries.last().expect("the first one is never removed").0
    }

    /// Whether `cut` has all causes of the included entries.
    fn has_causes_in(&self, cut: &Cut) -> bool {
        let mut causes = self.entries.iter().flat_map(|(_, causes)| &causes.0);
        causes.all(|(shard, index)| cut.get(shard) >= Some(index))
    }

    /// Leaves out the entries from the first one on that has a cause outside of `cut`.
    fn retreat(&mut self, cut: &Cut) -> Result<(), ReadError> {
        let is_outside =
            |causes: &Causes| causes.0.iter().any(|(shard, index)| cut.get(shard) < Some(index));
        let oldest = &self.span.snapshots[0];
        while let Some(first) = self.entries.iter().position(|(_, causes)| is_outside(causes)) {
            if self.entries[first].0 <= oldest.index {
                return Err(ReadError::TooEarly);
            } else if first > 0 {
                self.entries.truncate(first);
            } else {
                self.enter(self.number - 1, self.objects.segment(self.number - 1)?);
            }
        }
        Ok(())
    }
}
