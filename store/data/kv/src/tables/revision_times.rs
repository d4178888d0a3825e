//! Records which revision the store had at which time, for compaction by age.
//!
//! **Problem.** A record in memory starts anew with the process, so nodes that restart often would
//! never compact.
//! **Idea.** The record is a row that follows from the log. It uses the clock that the log carries
//! (the *log time*), so it holds on other members. Old points are thinned out, so some hundred
//! points cover any retention. **Invariant.** At the time of a point, the store had reached its
//! revision.
//!
//! ```text
//! count | log time ns | revision | log time ns | revision | …
//! ```

use crate::tables::row;
use quorate_table::{Read, TableError};
use quorate_types::codec::{DecodeError, Reader, Write};
use quorate_types::{Bytes, Revision};
use std::sync::Arc;

/// The key of the row in the table `meta`.
pub(crate) const REVISION_TIMES_KEY: &[u8] = b"times";
/// There is at most one new point in this time.
const INTERVAL_NS: u64 = 1_000_000_000;
/// A point is removed if the time between its neighbors is at most their age divided by this.
const AGE_SHARE: u64 = 4;

/// Log times and revisions, oldest first. A copy costs O(1).
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct RevisionTimes(Arc<[(u64, Revision)]>);

impl RevisionTimes {
    pub(crate) fn open(rows: &dyn Read) -> Result<Self, TableError> {
        let Some(row) = rows.get(row::META, REVISION_TIMES_KEY)? else {
            return Ok(RevisionTimes::default());
        };
        let point = |reader: &mut Reader| {
            Ok::<_, DecodeError>((reader.varint()?, Revision(reader.signed()?)))
        };
        let points = Reader::new(row)
            .list(point)
            .map_err(|_| row::corrupt("meta row", REVISION_TIMES_KEY))?;
        Ok(RevisionTimes(points.into()))
    }

    /// The store had `revision` at `then_ns`, and the time advances to `now_ns`. Returns the row if
    /// it changes.
    pub(crate) fn advance(
        &mut self,
        then_ns: u64,
        revision: Revision,
        now_ns: u64,
    ) -> Option<Bytes> {
        let (last_ns, last) = self.0.last().copied().unwrap_or((0, Revision(1)));
        if revision <= last || now_ns - last_ns < INTERVAL_NS {
            return None;
        }
        let mut points: Vec<(u64, Revision)> = Vec::with_capacity(self.0.len() + 1);
        for point @ (at_ns, _) in self.0.iter().copied().chain([(then_ns, revision)]) {
            if let [.., (before_ns, _), _] = points[..]
                && at_ns - before_ns <= (now_ns - at_ns) / AGE_SHARE
            {
                points.pop();
            }
            points.push(point);
        }
        let mut row = Vec::new();
        row.put_varint(points.len() as u64);
        for (at_ns, revision) in &points {
            row.put_varint(*at_ns);
            row.put_signed(revision.0);
        }
        self.0 = points.into();
        Some(row.into())
    }

    /// Implements [`crate::View::revision_at`].
    pub(crate) fn revision_at(&self, time_ns: u64) -> Option<Revision> {
        self.0.iter().rev().find(|(at_ns, _)| *at_ns <= time_ns).map(|(_, revision)| *revision)
    }
}

#[cfg(test)]
mod tests {
    use super::{INTERVAL_NS, Revision, RevisionTimes};

    #[test]
    fn few_points_cover_any_age() {
        const SECONDS: u64 = 20_000;
        let mut revision_times = RevisionTimes::default();
        for second in 2..SECONDS {
            revision_times.advance(
                second * INTERVAL_NS,
                Revision(second as i64),
                (second + 1) * INTERVAL_NS,
            );
        }
        assert!(revision_times.0.len() < 80, "{}", revision_times.0.len());
        for age in 1..SECONDS - 2 {
            let found = revision_times.revision_at((SECONDS - age) * INTERVAL_NS).unwrap();
            assert!(
                (age..=age + age / 4 + 1).contains(&(SECONDS - found.0 as u64)),
                "{age}: {found:?}"
            );
        }
    }
}
