//! The tables of all kinds of machines: their content, and their replacement by a snapshot of the
//! leader.

use crate::coverage_points;
use crate::input::SnapshotChunk;
use crate::machine::failure::MachineFailure;
use crate::stored_configuration::kept_configuration;
use quorate_consensus::raft::SnapshotMeta;
use quorate_kv::View;
use quorate_table::{Batch, Engine, Snapshot, SnapshotWriter, TableError, Tables};
use std::fmt;
use std::sync::Arc;

/// The content of a machine's tables at one log position. It never changes.
#[derive(Clone)]
pub struct StoredState {
    /// The last entry that it contains, and the members of the group after it. No members if the
    /// machine has never applied a change of members.
    pub at: SnapshotMeta,
    pub rows: Arc<dyn Snapshot>,
}

impl fmt::Debug for StoredState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredState").field("at", &self.at).finish_non_exhaustive()
    }
}

impl From<&View> for StoredState {
    fn from(view: &View) -> Self {
        let (index, term) = view.applied();
        let configuration = kept_configuration(view.configuration()).unwrap_or_default();
        StoredState { at: SnapshotMeta { index, term, configuration }, rows: view.rows().clone() }
    }
}

pub struct TableSpace {
    engine: Arc<dyn Engine>,
    name: String,
    /// The received part of the leader's snapshot.
    incoming: Option<SnapshotWriter>,
}

/// The result of receiving a chunk of the leader's snapshot.
pub enum Received {
    /// The previous chunks were lost in a restart. Without a response, the leader starts again.
    Unexpected,
    Chunk,
    /// This was the last chunk. These tables replace the old ones.
    All(Box<dyn Tables>),
}

impl TableSpace {
    /// The tables with this `name` in `engine`.
    #[must_use]
    pub fn new(engine: Arc<dyn Engine>, name: String) -> Self {
        TableSpace { engine, name, incoming: None }
    }

    /// Opens the tables.
    ///
    /// # Errors
    /// [`TableError`] if they exist and cannot be opened.
    pub fn open(&self) -> Result<Box<dyn Tables>, TableError> {
        self.engine.open(&self.name)
    }

    /// Replaces all rows by these.
    pub(crate) fn replace(&mut self, rows: Batch) -> Result<Box<dyn Tables>, TableError> {
        self.incoming = None;
        let mut staged = self.engine.stage(&self.name)?;
        staged.commit(rows)?;
        self.engine.promote(&self.name, staged)
    }

    /// Receives a chunk of the leader's snapshot.
    pub(crate) fn receive(&mut self, chunk: &SnapshotChunk) -> Result<Received, MachineFailure> {
        if chunk.sequence == 0 {
            if self.incoming.is_some() {
                coverage_points::SNAPSHOT_BEGUN_OVER.reach();
            }
            self.incoming = Some(SnapshotWriter::new(self.engine.stage(&self.name)?));
        }
        let Some(mut incoming) = self.incoming.take() else { return Ok(Received::Unexpected) };
        let _ = incoming.store(&chunk.data).map_err(MachineFailure::Snapshot)?;
        if !chunk.last {
            self.incoming = Some(incoming);
            return Ok(Received::Chunk);
        }
        let staged = incoming.finish().map_err(MachineFailure::Snapshot)?;
        Ok(Received::All(self.engine.promote(&self.name, staged)?))
    }
}
