//! The part of the machine in a [forced recovery](crate::forced_recovery).

use super::RedisMachine;
use super::rows::Position;
use crate::forced_recovery::Order;
use crate::input::Input;
use crate::machine::input::MachineEffect;
use crate::messages::redis_messages::ToGroup;
use quorate_consensus::raft::{Configuration, SnapshotMeta};
use quorate_redis_data::TransactionId;
use quorate_table::TableError;
use quorate_types::{Bytes, Time};

impl RedisMachine {
    /// The prepared transactions with their keys, for operators.
    pub fn prepared_keys(&self) -> impl Iterator<Item = (TransactionId, &[Bytes])> {
        self.replica.prepared_keys()
    }

    /// Handles [`MachineInput::Recover`](crate::MachineInput::Recover). Deleted data counts as
    /// empty.
    pub(super) fn recover(
        &mut self,
        now: Time,
        order: &Order,
        out: &mut Vec<MachineEffect>,
    ) -> Result<(), TableError> {
        let SnapshotMeta { index, term, configuration } = order.meta();
        self.store_committed(now, out)?;
        self.replica.on_other(index, term, out);

        let upper =
            order.next.filter(|next| u16::from(*next) < self.replica.range_end()).map(|next| {
                self.replica.abort_locks_from(next);
                // Without a voter, that shard waits for its own order. It may have missed further
                // splits.
                let members = Configuration::new(Vec::new(), Vec::new(), vec![order.node]);
                (next, self.replica.split_off(now, next, members, out))
            });

        let (at, mut batch) = self.replica.stage(now, configuration.clone(), 0);
        Position::undelete(&mut batch);
        if let Some((next, half)) = upper.filter(|_| order.passes_on) {
            self.engine.split(batch, next, half.shared_pages, half.rows)?;
            let group = self.group.keyspace().shard(next.into());
            out.push(MachineEffect::ToNode(Input::FromMachine {
                group,
                message: ToGroup::Offered,
            }));
        } else {
            self.tables.commit(batch)?;
        }

        // The log is reset next.
        self.tables.persist_handle().persist()?;

        // As after any snapshot, the replica must not believe that it has seen all entries.
        self.replica.reload(now, &*self.tables, None, Position::read(&*self.tables)?, out)?;
        self.configuration = configuration;
        self.stored = at;

        out.push(MachineEffect::Stored(self.stored()));
        out.push(MachineEffect::ToNode(Input::SnapshotStored {
            group: self.group,
            index,
            sequence: 0,
        }));
        Ok(())
    }
}
