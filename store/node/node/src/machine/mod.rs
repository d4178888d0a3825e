//! The state machine of a Raft group applies committed entries to the data of the shard, and
//! responds to the requests of this node's clients.
//!
//! There is one variant for each kind of data. All have the same [`MachineInput`]s and
//! [`MachineEffect`]s. A machine ignores inputs for other kinds.
//!
//! **Invariant:** the tables of a machine always contain the position of the last applied entry. It
//! is written together with the rows.

pub(crate) mod auto_compaction;
mod expiry;
pub(crate) mod failure;
pub(crate) mod input;
pub(crate) mod keys;
pub(crate) mod maintenance;
pub(crate) mod redis;
pub(crate) mod snapshot;
pub(crate) mod tables;
pub(crate) mod ticket;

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
        self.step_within(now, input, None, out)
    }

    /// The same, with an allowance if the thread has other work and [`Machine::can_step_inline`]
    /// agrees. Work beyond that many steps is left to a [`MachineInput::Tick`] without an
    /// allowance, which is then due at once.
    ///
    /// # Errors
    /// As [`Machine::step`].
    pub fn step_within(
        &mut self,
        now: Time,
        input: MachineInput,
        allowance: Option<u64>,
        out: &mut Vec<MachineEffect>,
    ) -> Result<(), MachineFailure> {
        if let Machine::Redis(machine) = self {
            machine.begin_step(now, allowance, out);
        }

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
                assert_eq!(
                    at,
                    (chunk.meta.index, chunk.meta.term),
                    "a snapshot contains its position"
                );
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

    /// Whether a thread with other work can process this input within an allowance. Only if it
    /// `may_block_on_disk` does that include a write to the tables.
    #[must_use]
    pub fn can_step_inline(
        &self,
        input: &MachineInput,
        allowance: u64,
        may_block_on_disk: bool,
    ) -> bool {
        match self {
            Machine::Keys(machine) => machine.can_step_inline(input, may_block_on_disk),
            Machine::Redis(machine) => machine.can_step_inline(input, allowance),
        }
    }

    /// The content of the tables.
    #[must_use]
    pub fn stored(&self) -> StoredState {
        match self {
            Machine::Keys(machine) => machine.view().as_ref().into(),
            Machine::Redis(machine) => machine.stored(),
        }
    }

    /// A handle that waits, on the calling thread, until everything that is committed to the tables
    /// now is durable.
    #[must_use]
    pub fn persist_handle(&self) -> Arc<dyn Persist> {
        match self {
            Machine::Keys(machine) => machine.persist_handle(),
            Machine::Redis(machine) => machine.persist_handle(),
        }
    }
}
