//! Stores one snapshot, part by part.

use crate::history::Snapshot;
use crate::interface::{Job, Outcome};
use crate::segment::Part;
use quorate_table::{SnapshotCursor, TableError};
use quorate_types::codec::Codec;
use quorate_types::{Bytes, GroupId};
use std::sync::Arc;

pub(crate) struct Upload {
    /// Counts the parts that are stored.
    pub snapshot: Snapshot,
    /// `None` without a leader: then the rows come from the replicas.
    rows: Option<Arc<dyn quorate_table::Snapshot>>,
    /// `None` when all rows were read.
    cursor: Option<SnapshotCursor>,
    /// The part that is not stored yet. A retry has the same content.
    part: Option<Bytes>,
}

impl Upload {
    pub fn new(snapshot: Snapshot, rows: Option<Arc<dyn quorate_table::Snapshot>>) -> Upload {
        Upload { snapshot, rows, cursor: Some(SnapshotCursor::default()), part: None }
    }

    pub fn has_begun(&self) -> bool {
        self.snapshot.parts > 0 || self.part.is_some()
    }

    pub fn is_complete(&self) -> bool {
        self.cursor.is_none() && self.part.is_none()
    }

    /// The next job of an upload that is not complete.
    pub fn job(&mut self, group: GroupId, len_bytes: usize) -> Result<Job, TableError> {
        assert!(!self.is_complete(), "a complete snapshot gets no further part");
        let is_first = self.snapshot.parts == 0;
        if let (None, Some(rows), Some(cursor)) = (&self.part, &self.rows, &self.cursor) {
            let (rows, next) = rows.chunk(cursor, len_bytes)?;
            self.part = Some(Part { is_first, is_last: next.is_none(), rows }.encoded().into());
            self.cursor = next;
        }
        Ok(match self.part.clone() {
            Some(content) => {
                Job::Put { name: self.snapshot.part_name(group, self.snapshot.parts), content }
            }
            None => Job::ReadRows { keyspace: group, is_first },
        })
    }

    /// Returns false if the upload must begin again.
    pub fn on_done(&mut self, outcome: Option<Outcome>) -> bool {
        match outcome {
            None => return self.part.is_some(),
            Some(Outcome::Rows(part)) => self.part = Some(part.encoded().into()),
            Some(_) => match self.part.take() {
                Some(part) => {
                    self.snapshot.parts += 1;
                    self.snapshot.len_bytes += part.len() as u64;
                }
                None => self.cursor = None,
            },
        }
        true
    }
}
