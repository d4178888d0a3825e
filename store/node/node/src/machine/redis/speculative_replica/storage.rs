//! How the data gets into the tables, and into a new shard.

use super::SpeculativeReplica;
use crate::machine::input::MachineEffect;
use crate::machine::redis::rows::{Position, Rows, UNWRITTEN_LEN_BYTES};
use quorate_consensus::raft::{Configuration, SnapshotMeta};
use quorate_redis_data::Dataset;
use quorate_table::{Batch, Read, TableError};
use quorate_types::{LogIndex, Term, Time, bug};
use std::ops::Range;

/// The upper half of a shard.
pub(in super::super) struct Half {
    pub dataset: Dataset,
    pub shared_pages: Range<u64>,
    /// What differs from these pages, and the position of the data.
    pub rows: Batch,
}

impl SpeculativeReplica {
    /// Whether the data can be written to tables: only if all of it is committed.
    pub fn may_stage(&self) -> bool {
        bug!(ROWS_AHEAD_OF_LOG, return true);
        self.in_flight.is_empty()
    }

    /// Something was applied that is not in the tables yet.
    pub fn wake(&mut self, now: Time) {
        self.rows.wake(now);
    }

    /// Whether rows can be encoded although entries are in flight.
    pub fn may_stage_ahead(&self) -> bool {
        let can_be_undone = self
            .in_flight
            .oldest_savepoint()
            .is_some_and(|committed| self.dataset.can_stage_beyond(committed));
        can_be_undone
            && !self.rows.is_ahead()
            && !self.is_split_in_flight()
            && !self.has_long_rows()
    }

    /// Whether new entries wait, because rows are due that can be written only while no entry is in
    /// flight.
    pub(super) fn awaits_rows(&self, now: Time) -> bool {
        if self.rows.is_ahead() {
            return self.rows.has_undone();
        }
        self.must_stage(now)
            && if self.may_stage() { self.has_postponed() } else { !self.may_stage_ahead() }
    }

    pub fn stage_ahead(&mut self, now: Time, spare_bytes: u64) {
        self.range.compare_halves(&self.dataset);
        self.rows.stage_ahead(
            now,
            &mut self.dataset,
            self.in_flight.newest(),
            self.fence.version(),
            spare_bytes,
        );
    }

    /// Call this after each entry. If rows wait for it, they get its position.
    pub fn complete_rows(&mut self, now: Time, configuration: &Configuration) {
        if self.rows.await_entry(self.in_flight.committed()) {
            let (index, term) = self.applied();
            self.rows.on_committed(
                self.position(
                    now,
                    SnapshotMeta { index, term, configuration: configuration.clone() },
                ),
            );
        }
    }

    pub(in super::super) fn rows(&mut self) -> &mut Rows {
        &mut self.rows
    }

    /// Whether rows must be written as soon as possible.
    pub fn must_stage(&self, now: Time) -> bool {
        self.rows.is_due(now) || self.has_long_rows()
    }

    /// Whether the changed strings are so long that their rows must be written before there are
    /// more: each row is a copy.
    pub fn has_long_rows(&self) -> bool {
        self.dataset.unwritten_len_bytes() >= UNWRITTEN_LEN_BYTES
    }

    /// Whether rows from before a split must be written again.
    pub fn shares_pages(&self) -> bool {
        self.dataset.shares_pages()
    }

    /// When rows must be written.
    pub(super) fn rows_deadline(&self) -> Option<Time> {
        self.rows.next_deadline()
    }

    /// Counts effects that were applied.
    pub(super) fn note_effects(&mut self, effects: usize) {
        self.entries.count_effects(effects);
        self.rows.note(effects);
    }

    /// The rows that have changed since the last call, for tables that contain all earlier ones.
    /// `configuration` contains the members of the group.
    ///
    /// # Panics
    /// If [`SpeculativeReplica::may_stage`] returns false.
    pub fn stage(
        &mut self,
        now: Time,
        configuration: Configuration,
        spare_bytes: u64,
    ) -> (SnapshotMeta, Batch) {
        assert!(self.may_stage(), "tables contain only committed data");
        self.range.compare_halves(&self.dataset);
        let (index, term) = self.applied();
        let position = self.position(now, SnapshotMeta { index, term, configuration });
        let batch = self.rows.stage(now, &mut self.dataset, &position, spare_bytes);
        (position.at, batch)
    }

    /// Removes the buckets from `at` on. They are the first state of a group with these members.
    pub(in super::super) fn split_off(
        &mut self,
        now: Time,
        at: u8,
        configuration: Configuration,
        out: &mut Vec<MachineEffect>,
    ) -> Half {
        let shared_pages = self.dataset.page_numbers();
        let (index, term) = self.applied();
        let mut dataset = self.dataset.split_off(at);
        self.in_flight.set_last(self.in_flight.last(), self.dataset.state_hash());
        self.follow_range();
        bug!(EXECUTED_WRITE_REFUSED, {
            for request in self.responses.take_held() {
                self.refuse_moved(request, out);
            }
        });
        self.requeue_waiting();

        let moment = self.clock.present(now);
        let mut position =
            Position { moment, ..self.position(now, SnapshotMeta { index, term, configuration }) };
        position.splits.retain(|split| split.child == usize::from(at));
        // Without space, no old rows are written again. Clients wait for this step.
        let rows = Rows::default().stage(now, &mut dataset, &position, 0);
        Half { dataset, shared_pages, rows }
    }

    /// The rows of this half. The next ones follow after the child had time to make the tables
    /// durable.
    pub fn stage_half(&mut self, now: Time, configuration: Configuration) -> (SnapshotMeta, Batch) {
        let staged = self.stage(now, configuration, 0);
        self.rows = Rows::new(false);
        self.rows.wake(now);
        staged
    }

    /// The term of the leader whose time is stored now. `None` if no key expires, or the wall clock
    /// is not known.
    pub fn clock_term(&self, now: Time) -> Option<Term> {
        let moment = self.clock.moment(now);
        (moment.unix.0 > 0 && self.dataset.next_expiry().is_some()).then_some(moment.term)
    }

    /// Runs [`quorate_redis_data::Dataset::sweep`].
    pub fn sweep_pages(&mut self, tables: &dyn Read, spare_bytes: u64) -> Result<(), TableError> {
        // The tables must have all earlier rows.
        if self.rows.is_ahead() { Ok(()) } else { self.dataset.sweep(tables, spare_bytes) }
    }

    pub(super) fn position(&self, now: Time, at: SnapshotMeta) -> Position {
        let last = self.in_flight.last();
        let moment = self.clock.moment(now);
        Position {
            at,
            last,
            moment,
            ahead_ms: self.logged_ahead_ms,
            causes: self.entries.logged_causes().clone(),
            splits: self.range.splits().to_vec(),
            fence: self.fence.version(),
            is_deleted: self.rows.is_deleted(),
        }
    }

    /// The rows that replace all others when this node deletes its copy.
    pub fn without_data(&self, now: Time, configuration: Configuration) -> Batch {
        let (index, term) = self.applied();
        self.position(now, SnapshotMeta { index, term, configuration }).without_data()
    }

    /// Whether the data was deleted here, as in [`Position::is_deleted`].
    pub fn is_deleted(&self) -> bool {
        self.rows.is_deleted()
    }

    /// Whether this replica has what the log contains up to [`SpeculativeReplica::applied`].
    pub fn has_copy(&self) -> bool {
        bug!(DELETED_COPY_SERVED, return true);
        self.applied().0 > LogIndex(0) && !self.is_deleted()
    }
}
