//! The machine behind Redis commands.
//!
//! | module | what it does |
//! |---|---|
//! | `speculative_replica` | owns the data, executes commands, and knows how much of it is committed |
//! | `transactions` | the coordinator and the participant of cross-shard transactions |
//! | `local_reads` | says whether a replica that does not lead can serve reads |
//! | `used_keys` | reports the keys that such replicas read to the leader of a cache |
//! | `entry` | encodes the effects for the log |
//! | `outcomes` | gives members the outcomes of their requests, if the leader was lost |
//! | `rows` | writes the data to tables about once a second; the log contains everything since then |
//! | `backups` | keeps the rows of a shard for a backup |
//! | `split` | passes half of a shard to a new one |
//! | `causes` | records what the data depends on in other shards, for restores |
//! | `replicated_clock` | the time that commands are executed with |
//!
//! In the Raft group, `group::redis` handles this machine's messages, and `group::forwarding`
//! forwards requests to the leader.

mod backups;
mod causes;
mod entry;
mod local_reads;
mod outcomes;
mod recovery;
mod replicated_clock;
mod reply_limit;
mod rows;
mod script_supervisor;
mod sole_leader;
mod speculative_replica;
mod split;
mod status;
mod transactions;
mod used_keys;
mod waiters;

pub use causes::Causes;
pub(crate) use entry::without_effects;
pub use entry::{EntrySequence, EntryStamp, RedisEntry};
pub use local_reads::LocalReads;
pub(crate) use outcomes::take_senders;
pub use replicated_clock::shown_ahead_ms;
pub(crate) use reply_limit::FORWARDED_LEN_MAX_BYTES;
pub(crate) use rows::restored_rows;
pub use rows::{is_deleted, last_entry, splits, wall_clock_ahead_ms};
pub use script_supervisor::{CONFIRMATION_INTERVAL, EndedScript, ScriptSupervisor, WhileBusy};
pub use sole_leader::SoleLeader;
pub use speculative_replica::INLINE_STEPS;
pub use split::{Offers, RangeEnd, Split};
pub use status::RedisStatus;

use super::ticket::Executed;
use crate::declaration::Keyspace;
use crate::input::Input;
use crate::machine::failure::MachineFailure;
use crate::machine::input::{CHECKPOINT_INTERVAL, MachineEffect, MachineInput};
use crate::machine::tables::{StoredState, TableSpace};
use crate::messages::redis_messages::{RedisRequest, ToGroup, ToMachine};
use crate::wall_clocks::WallTime;
use backups::Backups;
use entry::EntryKind;
use quorate_consensus::raft::{Configuration, Entry, Payload, SnapshotMeta};
use quorate_redis_data::pubsub::SubscriberInterest;
use quorate_redis_data::{DatabaseSize, Dataset, HashSeed, MemoryMeter, ShardRequest};
use quorate_table::{Persist, ShardEngine, TableError, Tables};
use quorate_types::{GroupId, LogIndex, NodeId, Rng, StateHash, Term, Time};
use rows::Position;
use speculative_replica::SpeculativeReplica;
use std::iter::Peekable;
use std::sync::Arc;
use std::vec::IntoIter;

pub struct RedisOptions {
    pub me: NodeId,
    pub group: GroupId,
    pub databases: u16,
    pub hash_seed: HashSeed,
    pub keyspace: Keyspace,
    /// These two are the same as the [group's](crate::Group::serve_redis).
    pub sole_leader: SoleLeader,
    pub range_end: RangeEnd,
    pub rng: Rng,
}

/// The state machine for Redis commands.
pub struct RedisMachine {
    pub(super) group: GroupId,
    pub(super) space: TableSpace,
    engine: ShardEngine,
    offers: Offers,
    tables: Box<dyn Tables>,
    replica: SpeculativeReplica,
    /// The members after the last applied entry. Empty if no entry has ever changed them.
    configuration: Configuration,
    /// The position that the tables contain.
    stored: SnapshotMeta,
    /// The term of the last leader whose time this machine has made durable in these tables.
    clock_term: Option<Term>,
    backups: Backups,
}

impl RedisMachine {
    /// Continues from the content of the tables. The shards of a keyspace share the `offers`.
    ///
    /// # Errors
    /// [`TableError`] if they cannot be read or are damaged.
    pub fn open(
        engine: ShardEngine,
        offers: Offers,
        options: RedisOptions,
    ) -> Result<RedisMachine, TableError> {
        let space = TableSpace::new(Arc::new(engine.clone()), String::new());
        let tables = space.open()?;
        let group = options.group;
        let position = Position::read(&*tables)?;
        let stored = position.at.clone();
        let replica = SpeculativeReplica::open(&*tables, position, options)?;
        let configuration = stored.configuration.clone();
        Ok(RedisMachine {
            group,
            space,
            engine,
            offers,
            tables,
            replica,
            configuration,
            stored,
            clock_term: None,
            backups: Backups::default(),
        })
    }

    /// Sets the members that the log starts with. They count unless an entry has changed them.
    pub fn assume_members(&mut self, members: &Configuration) {
        if self.configuration.voters().is_empty() {
            self.configuration = members.clone();
        }
    }

    /// Sets the receivers of published messages, and the memory meter for large data. Without
    /// these, nothing is published, and the memory is not limited.
    pub fn set_up(
        &mut self,
        interest: Arc<dyn SubscriberInterest>,
        meter: Option<Arc<dyn MemoryMeter>>,
    ) {
        self.replica.set_up(interest, meter);
    }

    /// Sets the supervisor of scripts. Without one, only their instructions are limited.
    pub fn set_supervisor(&mut self, supervisor: Arc<dyn ScriptSupervisor>) {
        self.replica.set_supervisor(supervisor);
    }

    /// The content of the tables.
    #[must_use]
    pub fn stored(&self) -> StoredState {
        StoredState { at: self.stored.clone(), rows: self.tables.snapshot() }
    }

    pub(crate) fn persist_handle(&self) -> Arc<dyn Persist> {
        self.tables.persist_handle()
    }

    /// The last applied entry, and a hash of the replicated state after it, for observers.
    #[must_use]
    pub fn state(&self) -> (LogIndex, StateHash) {
        (self.replica.applied().0, self.replica.state_hash())
    }

    pub fn database_sizes(&self) -> impl Iterator<Item = DatabaseSize> {
        self.replica.sizes()
    }

    /// The status for operators.
    #[must_use]
    pub fn status(&self) -> RedisStatus {
        self.replica.status()
    }

    /// Checks the invariants in O(n), for tests and the simulator.
    pub fn check_invariants(&self) {
        self.replica.check_invariants();
    }

    /// The work of all requests so far.
    #[must_use]
    #[inline]
    pub fn steps(&self) -> u64 {
        self.replica.steps()
    }

    /// Sets the wall clock for [`RedisMachine::execute_inline`], and for ticks.
    pub fn set_unix_time(&mut self, now: Time, unix: WallTime) {
        self.replica.set_unix_time(now, unix);
    }

    /// Executes a request of this node at once, within an `allowance` of steps. It may overtake all
    /// waiting inputs except declarations and cancellations. `None`: it was not executed, so send
    /// it as [`ToMachine::Execute`].
    pub fn execute_inline(
        &mut self,
        now: Time,
        request: &mut RedisRequest,
        allowance: u64,
        out: &mut Vec<MachineEffect>,
    ) -> Option<Executed> {
        self.replica.set_allowance(Some(allowance));
        self.replica.execute_inline(now, request, out)
    }

    /// Whether requests that were executed inline wait for the next step, which proposes their
    /// entry or starts their round. A [`MachineInput::Tick`] is due then. The later it comes, the
    /// more requests share it.
    #[must_use]
    pub fn has_open_work(&self) -> bool {
        self.replica.has_open_work()
    }

    pub(crate) fn can_step_inline(&self, input: &MachineInput, allowance: u64) -> bool {
        match input {
            MachineInput::Apply { entries } => self.replica.can_apply_inline(entries, allowance),
            MachineInput::Redis { message: ToMachine::Execute { requests }, .. } => {
                // Those of backups read the tables.
                !requests.iter().any(|request| matches!(request.body, ShardRequest::Barrier(_)))
                    && !self.replica.has_postponed()
            }
            MachineInput::Redis { message, .. } => {
                matches!(message, ToMachine::ReadConfirmed { .. } | ToMachine::Responded { .. })
            }
            other => matches!(other, MachineInput::Tick),
        }
    }

    pub(crate) fn begin_step(
        &mut self,
        now: Time,
        allowance: Option<u64>,
        out: &mut Vec<MachineEffect>,
    ) {
        self.replica.set_allowance(allowance);
        self.replica.close_open_work(now, out);
    }

    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.replica.next_deadline().into_iter().chain(self.backups.next_deadline()).min()
    }

    pub(crate) fn step(
        &mut self,
        now: Time,
        input: MachineInput,
        out: &mut Vec<MachineEffect>,
    ) -> Result<(), MachineFailure> {
        match input {
            MachineInput::Apply { entries } => self.apply_all(now, entries, out)?,
            MachineInput::Declare(keyspace) => self.replica.declare(&keyspace),
            MachineInput::Role { term, leads } => self.replica.on_role(term, leads, out),
            MachineInput::Redis { message: ToMachine::AcceptOffer, unix } => {
                self.accept_offer(now, out)?;
                self.replica.set_unix_time(now, unix);
            }
            MachineInput::Redis { message: ToMachine::DeleteData { appended }, .. } => {
                self.delete_data(now, appended, out)?;
            }
            MachineInput::Recover(order) => self.recover(now, &order, out)?,
            MachineInput::Redis { message: ToMachine::Execute { mut requests }, unix } => {
                // The rows of backups are kept here, not in the replica.
                requests.retain(|request| {
                    let Some(rows) = self.backups.read(&request.body) else { return true };
                    self.replica.respond(request.origin, rows, out);
                    false
                });
                self.replica.set_unix_time(now, unix);
                self.replica.on_message(now, ToMachine::Execute { requests }, out);
            }
            MachineInput::Redis { message, unix } => {
                self.replica.set_unix_time(now, unix);
                self.replica.on_message(now, message, out);
            }
            // `Machine::step` stores snapshots. A tick needs only the work below.
            MachineInput::StoreSnapshot { .. }
            | MachineInput::Tick
            | MachineInput::OpenStream { .. }
            | MachineInput::Watch { .. }
            | MachineInput::Consumed { .. }
            | MachineInput::CloseStream { .. } => {}
        }

        self.backups.drop_old(now);
        if !self.write_rows(now, out)? {
            self.replica.work(now, out);
        }
        Ok(())
    }

    /// Applies committed entries, and writes rows between them where that is necessary.
    fn apply_all(
        &mut self,
        now: Time,
        entries: Vec<Entry>,
        out: &mut Vec<MachineEffect>,
    ) -> Result<(), MachineFailure> {
        let mut entries = entries.into_iter().peekable();
        while entries.peek().is_some() {
            match self.on_apply(now, &mut entries, out) {
                Some(EntryKind::Barrier(backup)) => {
                    self.store(now, out)?;
                    self.backups.keep(now, backup, self.stored());
                }
                Some(EntryKind::Split(at)) => self.split(now, at, out)?,
                _ if self.replica.rows().has_undone() && self.replica.may_stage() => {
                    self.store(now, out)?;
                }
                // After the last entry, the end of the step writes the rows.
                _ if entries.peek().is_some() => {
                    self.write_rows(now, out)?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Applies entries until rows must be written: at a barrier or a split, which it returns, after
    /// an undo of rows, or because short entries have created long strings.
    fn on_apply(
        &mut self,
        now: Time,
        entries: &mut Peekable<IntoIter<Entry>>,
        out: &mut Vec<MachineEffect>,
    ) -> Option<EntryKind> {
        let mut last = entries.peek().map(|entry| (entry.index, entry.term))?;
        let group = self.group;
        let mut checkpoints = Vec::new();
        let mut stop = None;

        for Entry { term, index, payload } in entries {
            last = (index, term);
            match payload {
                Payload::Command(command) => {
                    match self.replica.on_entry(now, index, term, command, out) {
                        Ok(Some(EntryKind::Barrier(backup))) if self.replica.may_stage() => {
                            stop = Some(EntryKind::Barrier(backup));
                        }
                        Ok(split @ Some(EntryKind::Split(_))) => stop = split,
                        Ok(Some(EntryKind::EndBarrier(backup))) => self.backups.end(backup),
                        Ok(_) => {}
                        Err(source) => out.push(MachineEffect::Skipped { index, source }),
                    }
                }
                Payload::Configuration(configuration) => {
                    self.configuration = configuration;
                    self.replica.on_other(index, term, out);
                }
                Payload::Damaged => unreachable!("a damaged entry is never applied"),
                Payload::NoOp => self.replica.on_other(index, term, out),
            }

            self.replica.complete_rows(now, &self.configuration);
            if index.0 % CHECKPOINT_INTERVAL == 0 {
                let hash = self.replica.state_hash();
                checkpoints.push(MachineEffect::ToNode(Input::Checkpoint { group, index, hash }));
            }

            let must_store = self.replica.may_stage()
                && (self.replica.rows().has_undone() || self.replica.has_long_rows());
            if stop.is_some() || must_store {
                break;
            }
        }

        let (index, term) = last;
        let applied = Input::Applied {
            group,
            index,
            term,
            responded: Vec::new(),
            clock_offset_ns: 0,
            steps: 0,
        };
        out.push(MachineEffect::ToNode(applied));
        out.append(&mut checkpoints);
        stop
    }

    /// Writes rows if it is time. Returns true if there were responses to send first. In this case,
    /// the next step writes the rows, because no client waits for them.
    fn write_rows(&mut self, now: Time, out: &mut Vec<MachineEffect>) -> Result<bool, TableError> {
        if self.replica.applied().0 != self.stored.index || self.replica.shares_pages() {
            self.replica.wake(now);
        }

        let is_due = self.replica.must_stage(now)
            && (self.replica.may_stage() || self.replica.may_stage_ahead());
        if !is_due && !self.replica.rows().has_committed() {
            return Ok(false);
        }

        // A thread with other clients must not wait for the tables.
        if self.replica.is_inline() {
            self.replica.postpone();
            return Ok(false);
        }

        let before = out.len();
        self.replica.release(out);
        if out.len() > before {
            self.replica.postpone();
            return Ok(true);
        }

        if is_due {
            self.store(now, out)?;
        } else {
            self.store_committed(now, out)?;
        }
        Ok(false)
    }

    /// Writes rows now, or encodes them if entries are in flight.
    fn store(&mut self, now: Time, out: &mut Vec<MachineEffect>) -> Result<(), TableError> {
        self.store_committed(now, out)?;
        let spare_bytes = self.tables.spare_len_bytes();
        self.replica.sweep_pages(&*self.tables, spare_bytes)?;

        if !self.replica.may_stage() {
            self.replica.stage_ahead(now, spare_bytes);
            return Ok(());
        }
        let (at, batch) = self.replica.stage(now, self.configuration.clone(), spare_bytes);
        self.commit_rows(now, at, batch, out)
    }

    /// Writes the rows that were encoded ahead, if their entries are committed.
    fn store_committed(
        &mut self,
        now: Time,
        out: &mut Vec<MachineEffect>,
    ) -> Result<(), TableError> {
        let Some((at, batch)) = self.replica.rows().take_committed() else { return Ok(()) };
        self.commit_rows(now, at, batch, out)
    }

    fn commit_rows(
        &mut self,
        now: Time,
        at: SnapshotMeta,
        batch: quorate_table::Batch,
        out: &mut Vec<MachineEffect>,
    ) -> Result<(), TableError> {
        self.tables.commit(batch)?;
        self.stored = at;
        out.push(MachineEffect::Stored(self.stored()));

        let clock_term = self.replica.clock_term(now);
        if clock_term > self.clock_term {
            // Until this time is durable, keys would not age after a crash of all replicas.
            self.clock_term = clock_term;
            let message = ToGroup::Persist { index: self.stored.index };
            out.push(MachineEffect::ToNode(Input::FromMachine { group: self.group, message }));
        }
        Ok(())
    }

    /// Other nodes keep the group now. Only the log position remains.
    fn delete_data(
        &mut self,
        now: Time,
        appended: u64,
        out: &mut Vec<MachineEffect>,
    ) -> Result<(), MachineFailure> {
        self.replica.on_left(appended, out);
        let rows = self.replica.without_data(now, self.configuration.clone());
        let tables = self.space.replace(rows)?;
        self.replace_tables(now, tables, out)?;
        Ok(())
    }

    /// Whether the data was deleted here, because other nodes keep the group.
    #[must_use]
    pub fn lacks_data(&self) -> bool {
        self.replica.is_deleted()
    }

    /// Continues with other tables, and returns their log position.
    pub(super) fn replace_tables(
        &mut self,
        now: Time,
        tables: Box<dyn Tables>,
        out: &mut Vec<MachineEffect>,
    ) -> Result<(LogIndex, Term), MachineFailure> {
        drop(self.offers.take(self.group));
        self.continue_with(now, tables, None, out)
    }

    /// The same, with their data if that is in memory.
    fn continue_with(
        &mut self,
        now: Time,
        tables: Box<dyn Tables>,
        dataset: Option<Dataset>,
        out: &mut Vec<MachineEffect>,
    ) -> Result<(LogIndex, Term), MachineFailure> {
        // This replica may never apply the ends of these backups.
        self.tables = tables;
        self.backups = Backups::default();
        self.clock_term = None;

        let position = Position::read(&*self.tables)?;
        let at = position.at.clone();
        self.replica.reload(now, &*self.tables, dataset, position, out)?;
        self.configuration = at.configuration.clone();
        let applied = (at.index, at.term);
        self.stored = at;
        out.push(MachineEffect::Stored(self.stored()));
        Ok(applied)
    }
}
