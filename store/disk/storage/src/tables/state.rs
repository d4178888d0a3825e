//! The state after a commit: the newest rows in memory, over rows in files.

use super::file::CACHED_ROW_MAX_BYTES;
use super::recent::RecentRows;
use super::versions::Versions;
use quorate_table::{Bounds, Direction, Rows, TableError, TableId, changed, is_empty};
use quorate_types::Bytes;
use std::collections::BTreeSet;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

/// The rows of successive commits, until they are written to files together.
#[derive(Clone, Default)]
pub(super) struct Buffer {
    /// The number of the commit before its first one.
    pub(super) after: u64,
    /// By the number of the table.
    tables: Vec<Option<Arc<RecentRows>>>,
}

impl Buffer {
    /// An empty buffer for the commits after this one.
    pub(super) fn after(commit: u64) -> Buffer {
        Buffer { after: commit, tables: Vec::new() }
    }

    pub(super) fn get(&self, table: TableId) -> Option<&Arc<RecentRows>> {
        self.tables.get(usize::from(table.0))?.as_ref()
    }

    pub(super) fn add(&mut self, table: TableId) {
        let slot = usize::from(table.0);
        self.tables.resize(self.tables.len().max(slot + 1), None);
        self.tables[slot] = Some(Arc::default());
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (TableId, &Arc<RecentRows>)> {
        self.tables
            .iter()
            .zip(0..=u8::MAX)
            .filter_map(|(rows, table)| Some((TableId(table), rows.as_ref()?)))
    }

    /// The approximate memory of the rows; 0 if there are none.
    pub(super) fn len_bytes(&self) -> u64 {
        self.iter().map(|(_, rows)| rows.len_bytes()).sum()
    }

    /// Whether its rows are as long as the pages of Redis data, which no commit reads again.
    fn has_long_rows(&self) -> bool {
        let count: u64 = self.iter().map(|(_, rows)| rows.count()).sum();
        self.len_bytes() > count * CACHED_ROW_MAX_BYTES
    }
}

/// The state after a commit. Its user must be registered as a reader, or be the only writer.
#[derive(Clone)]
pub(super) struct CommittedState {
    /// The number of that commit. Each process counts from 1.
    pub(super) commit: u64,
    pub(super) versions: Arc<Versions>,
    /// Newest first. They contain all rows that are not in files, and some that are.
    pub(super) buffers: Arc<Vec<Arc<Buffer>>>,
}

impl CommittedState {
    /// Forgets buffers whose rows are in files, except for the `kept` newest full ones if their
    /// rows are short.
    pub(super) fn forget_written(&mut self, kept: usize) {
        let flushed = self.versions.newest().flushed;
        let is_needed = |(at, buffer): &(usize, &Arc<Buffer>)| {
            *at == 0 || buffer.after >= flushed || *at <= kept && !buffer.has_long_rows()
        };
        let needed = self.buffers.iter().enumerate().filter(is_needed);
        self.buffers = Arc::new(needed.map(|(_, buffer)| buffer.clone()).collect());
    }

    /// The tables that may have rows, in ascending order.
    pub(super) fn tables(&self) -> Vec<TableId> {
        let mut tables: BTreeSet<TableId> = self.versions.of(self.commit).files.tables().collect();
        tables.extend(self.buffers.iter().flat_map(|buffer| buffer.iter()).map(|(table, _)| table));
        tables.into_iter().collect()
    }

    pub(super) fn get(&self, table: TableId, key: &[u8]) -> Result<Option<Bytes>, TableError> {
        let mut recent = self.buffers.iter().filter_map(|buffer| buffer.get(table));
        match recent.find_map(|rows| rows.get(key, self.commit)) {
            Some(value) => Ok(value),
            None => self.versions.of(self.commit).files.get(table, key),
        }
    }

    pub(super) fn range(
        &self,
        table: TableId,
        keys: Bounds<'_>,
        direction: Direction,
    ) -> Rows<'static> {
        if is_empty(keys) {
            return Box::new(std::iter::empty());
        }
        let version = self.versions.of(self.commit);
        let mut rows = version.files.range(table, keys, direction);
        let unwritten = self.buffers.iter().rev().filter(|buffer| buffer.after >= version.flushed);
        for recent in unwritten.filter_map(|buffer| buffer.get(table)) {
            for part in recent.range(keys, direction, self.commit) {
                rows = changed(rows, Box::new(part), direction);
            }
        }
        rows
    }
}

/// The state of a registered reader. An idle keyspace keeps its last one for ever, so the worker
/// takes its buffers away.
pub(super) struct ReaderState(RwLock<CommittedState>);

impl ReaderState {
    /// `state` must be the newest one.
    pub(super) fn new(state: CommittedState) -> ReaderState {
        state.versions.add_reader(state.commit);
        ReaderState(RwLock::new(state))
    }

    pub(super) fn read(&self) -> RwLockReadGuard<'_, CommittedState> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Forgets the buffers whose rows are in the files of this reader.
    pub(super) fn forget_written(&self) {
        let mut state = self.0.write().unwrap_or_else(PoisonError::into_inner);
        let flushed = state.versions.of(state.commit).flushed;
        Arc::make_mut(&mut state.buffers).retain(|buffer| buffer.after >= flushed);
    }
}

impl Drop for ReaderState {
    fn drop(&mut self) {
        let state = self.read();
        state.versions.remove_reader(state.commit);
    }
}
