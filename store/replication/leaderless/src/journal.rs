//! Tracks the content of the log, and how much of it is durable.
//!
//! Problem: an acknowledgment is a promise about the disk, but the core cannot wait for a disk.
//! Idea: the records of one step are one write, together with the messages that depend on it.
//! Writes become durable in order, and each one remembers the version that is durable with it.
//!
//! **Invariant:** a crash cannot take away anything in `durable`.

use crate::message::Record;
use quorate_types::{LogIndex, Time, VersionVector};
use std::collections::VecDeque;
use std::time::Duration;

/// The maximum number of writes that are not durable. Each one keeps versions, acknowledgments and
/// a job of the log, which need several times the memory of a small update.
const IN_FLIGHT_MAX: usize = 16_384;
/// A log hangs if its oldest write has waited this long. The client of that write has given up.
const HUNG_AFTER: Duration = Duration::from_secs(5);
/// It then takes only this much. The usual limit is for a burst, and all shards of a node share the
/// log, so they would all reach it together.
const HUNG_MAX_BYTES: usize = 1 << 20;

struct Write {
    at: Time,
    last: LogIndex,
    len_bytes: usize,
    version: VersionVector,
    /// This replica's own updates in this write, and all later ones, are not from before this time.
    unix_ms: i64,
}

pub(crate) struct Journal {
    staged: Vec<Record>,
    last: LogIndex,
    persisted: LogIndex,
    /// The position of the record of this incarnation or of the newest epoch. No message is sent
    /// before that is durable.
    silent_until: LogIndex,
    in_flight: VecDeque<Write>,
    /// The sum of `in_flight`.
    unsynced_bytes: usize,
    durable: VersionVector,
}

impl Journal {
    /// A log that ends at `last`, where `durable` is on disk.
    pub(crate) fn new(last: LogIndex, durable: VersionVector) -> Self {
        let staged = Vec::new();
        let in_flight = VecDeque::new();
        Journal {
            staged,
            last,
            persisted: last,
            silent_until: last,
            in_flight,
            unsynced_bytes: 0,
            durable,
        }
    }

    /// The last position that was handed out.
    pub(crate) fn last(&self) -> LogIndex {
        self.last
    }

    /// Whether a crash could still make this replica forget its incarnation or the newest epoch.
    pub(crate) fn is_silent(&self) -> bool {
        self.persisted < self.silent_until
    }

    pub(crate) fn durable(&self) -> &VersionVector {
        &self.durable
    }

    /// All own updates from before this time are durable, if later ones are not from before
    /// `unix_ms`.
    pub(crate) fn durable_until(&self, unix_ms: i64) -> i64 {
        self.in_flight.front().map_or(unix_ms, |write| write.unix_ms.min(unix_ms))
    }

    /// Whether the writes that are not known to be durable are few, and have less than `max_bytes`
    /// of updates. A log that hangs has a lower limit.
    pub(crate) fn has_capacity(&self, now: Time, max_bytes: usize) -> bool {
        let hangs = self.in_flight.front().is_some_and(|write| now.since(write.at) >= HUNG_AFTER);
        let max_bytes = if hangs { max_bytes.min(HUNG_MAX_BYTES) } else { max_bytes };
        self.unsynced_bytes < max_bytes && self.in_flight.len() < IN_FLIGHT_MAX
    }

    pub(crate) fn stage(&mut self, record: Record) {
        self.staged.push(record);
    }

    /// Stages a record that must be durable before any further message is sent.
    pub(crate) fn stage_before_sending(&mut self, record: Record) {
        self.stage(record);
        self.silent_until = LogIndex(self.last.0 + self.staged.len() as u64);
    }

    /// Hands out what is staged, and its first position. With it, `version` becomes durable.
    pub(crate) fn flush(
        &mut self,
        now: Time,
        version: &VersionVector,
        unix_ms: i64,
    ) -> Option<(LogIndex, Vec<Record>)> {
        if self.staged.is_empty() {
            return None;
        }
        let records = std::mem::take(&mut self.staged);
        let first = self.last.next();
        self.last = LogIndex(self.last.0 + records.len() as u64);
        let len_bytes = records.iter().map(Record::len_bytes).sum();
        self.unsynced_bytes += len_bytes;
        self.in_flight.push_back(Write {
            at: now,
            last: self.last,
            len_bytes,
            version: version.clone(),
            unix_ms,
        });
        Some((first, records))
    }

    pub(crate) fn on_persisted(&mut self, position: LogIndex) {
        assert!(position <= self.last, "only what was handed out can become durable");
        let done = self.in_flight.partition_point(|write| write.last <= position);
        for write in self.in_flight.drain(..done) {
            self.unsynced_bytes -= write.len_bytes;
            self.durable.merge(&write.version);
        }
        self.persisted = self.persisted.max(position);
    }

    pub(crate) fn check_invariants(&self, version: &VersionVector) {
        assert!(self.staged.is_empty(), "a step hands out what it has staged");
        assert!(version.includes(&self.durable), "what is durable is here");
        let writes: Vec<LogIndex> = self.in_flight.iter().map(|write| write.last).collect();
        assert!(
            writes.is_sorted() && writes.iter().all(|last| *last > self.persisted),
            "writes end in order"
        );
    }
}
