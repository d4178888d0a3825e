//! The state machine of a Raft group applies committed entries to the data of the shard, and responds to the requests
//! of this node's clients.
//!
//! There is one variant for each kind of data. All have the same [`MachineInput`]s and [`MachineEffect`]s. A machine
//! ignores inputs for other kinds.
//!
//! **Invariant:** the tables of a machine always contain the position of the last applied entry. It is written together
//! with the rows.

pub(crate) mod auto_compaction;
mod expiry;
pub(crate) mod failure;
pub(crate) mod input;
pub(crate) mod keys;
pub(crate) mod maintenance;
pub(crate) mod redis;
pub(crate) mod snapshot;
pub(crate) mod tables;

use crate::input::{Input, SnapshotChunk};
use failure::MachineFailure;
use input::{MachineEffect, MachineInput};
use keys::KeysMachine;
use quorate_table::Persist;
use quorate_types::Time;
use redis::RedisMachine;
use std::sync::Arc;
use tables::{Received, StoredState};

/// The state machine of a group, for one kind of data.
pub enum Machine {
    /// Keys, leases and watches of etcd clients.
    Keys(Box<KeysMachine>),
    /// Data of Redis clients.
    Redis(Box<RedisMachine>),
}

impl Machine {
    /// Processes one input, and appends the effects to `out`.
    ///
    /// # Errors
    /// [`MachineFailure`]. The machine must not be used after it.
    pub fn step(
        &mut self,
        now: Time,
        input: MachineInput,
        out: &mut Vec<MachineEffect>,
    ) -> Result<(), MachineFailure> {
        let input = match input {
            MachineInput::StoreSnapshot { chunk } => {
                self.store_snapshot(now, &chunk, out)?;
                MachineInput::Tick
            }
            other => other,
        };
        match self {
            Machine::Keys(machine) => machine.step(now, input, out),
            Machine::Redis(machine) => machine.step(now, input, out),
        }
    }

    /// Stores a chunk of the leader's snapshot. The last chunk replaces the tables.
    fn store_snapshot(
        &mut self,
        now: Time,
        chunk: &SnapshotChunk,
        out: &mut Vec<MachineEffect>,
    ) -> Result<(), MachineFailure> {
        let (group, space) = match self {
            Machine::Keys(machine) => (machine.group, &mut machine.space),
            Machine::Redis(machine) => (machine.group, &mut machine.space),
        };
        match space.receive(chunk)? {
            // Without a response, the leader begins again.
            Received::Unexpected => return Ok(()),
            Received::Chunk => {}
            Received::All(tables) => {
                let at = match self {
                    Machine::Keys(machine) => machine.replace_tables(now, tables, out)?,
                    Machine::Redis(machine) => {
                        let at = machine.replace_tables(now, tables, out)?;
                        machine.assume_members(&chunk.meta.configuration);
                        at
                    }
                };
                assert_eq!(at, (chunk.meta.index, chunk.meta.term), "a snapshot contains its position");
            }
        }
        let index = chunk.meta.index;
        let sequence = chunk.sequence;
        out.push(MachineEffect::ToNode(Input::SnapshotStored { group, index, sequence }));
        Ok(())
    }

    /// When the machine next needs a [`MachineInput::Tick`].
    #[must_use]
    pub fn next_deadline(&self) -> Option<Time> {
        match self {
            Machine::Keys(machine) => machine.next_deadline(),
            Machine::Redis(machine) => machine.next_deadline(),
        }
    }

    /// Whether the next step needs a thread without other work.
    #[must_use]
    pub fn has_long_script(&self) -> bool {
        match self {
            Machine::Keys(_) => false,
            Machine::Redis(machine) => machine.has_long_script(),
        }
    }

    /// Whether [`MachineInput::Apply`] takes no longer than sending responses that are ready.
    #[must_use]
    pub fn only_commits(&self) -> bool {
        matches!(self, Machine::Redis(machine) if machine.only_commits())
    }

    /// The content of the tables.
    #[must_use]
    pub fn stored(&self) -> StoredState {
        match self {
            Machine::Keys(machine) => machine.view().as_ref().into(),
            Machine::Redis(machine) => machine.stored(),
        }
    }

    /// A handle that waits, on the calling thread, until everything that is committed to the tables now is durable.
    #[must_use]
    pub fn persist_handle(&self) -> Arc<dyn Persist> {
        match self {
            Machine::Keys(machine) => machine.persist_handle(),
            Machine::Redis(machine) => machine.persist_handle(),
        }
    }
}
