//! The state machine for the etcd API: key-value store, watchers and leases.
//!
//! Committed entries arrive in order. For each batch, the machine commits to the tables once,
//! publishes a view, responds to the requests, and then sends events to watchers. So after a client
//! has its response, it can read its own write from the view.
//!
//! The leader's machine also removes expired leases. It measures them with the log time (see
//! [`quorate_kv::Envelope`]). A new leader continues from the log time in the last entry of an
//! earlier term, with its own clock. So the log time only includes time with a leader, and never
//! more than has passed. The clocks of the other nodes have no influence. A leader proposes an
//! expiry only after it has applied an entry of its own term, because then it knows all earlier
//! renewals.

use crate::coverage_points;
use crate::declaration::Keyspace;
use crate::forced_recovery::Order;
use crate::input::Input;
use crate::machine::expiry::Expiry;
use crate::machine::failure::MachineFailure;
use crate::machine::input::{CHECKPOINT_INTERVAL, MachineEffect, MachineInput, WriteResult};
use crate::machine::maintenance::{Maintenance, MaintenanceOptions};
use crate::machine::tables::TableSpace;
use crate::stored_configuration::keep;
use quorate_consensus::raft::{Entry, Payload, SnapshotMeta};
use quorate_kv::watch::{HubInput, StreamId, WatchHub, WatchMessage};
use quorate_kv::{AlarmKind, Command, Envelope, HistoryError, Kv, View};
use quorate_membership::Bootstrapper;
use quorate_table::{Persist, Tables};
use quorate_types::bug;
use quorate_types::{GroupId, LogIndex, NO_WAITER, NodeId, ProposalId, Term, Time};
use std::sync::Arc;
use std::time::Duration;

/// If an expiry is not applied within this time, it is proposed again.
const EXPIRY_RETRY: Duration = Duration::from_millis(500);
/// A new leader does not count this time. Clients get the chance to renew their leases, and an
/// entry without a time, because the leader did not know it yet, shortens no lease.
const TAKEOVER_GRACE: Duration = Duration::from_millis(500);
/// While there are leases, the log time is written to the log at least this often. If all nodes
/// stop, at most this much of it is lost.
const CLOCK_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of history rows that are removed at a time.
const COMPACTION_SLICE_ROWS: usize = 500;
/// The pause between these steps, so that requests do not wait for compaction.
const COMPACTION_PAUSE: Duration = Duration::from_millis(2);

/// A batch is committed when its changes have this size. Short entries can make large changes.
const BATCH_LEN_BYTES: usize = 16 << 20;
/// The work for an entry, and for each key that it changes, in rows that are read.
const CHANGE_STEPS: u64 = 8;
/// A thread with other work applies no longer entry.
const INLINE_LEN_MAX_BYTES: usize = 64 << 10;
/// An upper bound for the number of requests between two starts of a node.
const REQUESTS_MAX: u64 = 1 << 48;

/// The state machine for the etcd API.
pub struct KeysMachine {
    me: NodeId,
    /// The number of the first request since this node started, if it is known.
    first_request: Option<u64>,
    pub(super) group: GroupId,
    pub(super) space: TableSpace,
    kv: Kv,
    view: Arc<View>,
    hub: WatchHub,
    leading: Option<Term>,
    clock_offset_ns: i64,
    /// Whether the clock belongs to this leadership. In this case, all new entries contain its
    /// time, so it does not need to be set again.
    clock_leads: bool,
    expiry: Expiry,
    expire_again_at: Option<Time>,
    clock_written_at: Time,
    compact_at: Option<Time>,
    maintenance: Maintenance,
    bootstrapper: Bootstrapper,
    deliveries: Vec<(StreamId, WatchMessage)>,
}

impl KeysMachine {
    /// The machine of `group` on node `me`. `kv` has the tables in `space`.
    #[must_use]
    pub fn new(
        me: NodeId,
        group: GroupId,
        space: TableSpace,
        kv: Kv,
        hub: WatchHub,
        now: Time,
    ) -> Self {
        let view = kv.view();
        let clock_offset_ns = offset(kv.log_time_ns(), now);
        KeysMachine {
            me,
            first_request: None,
            group,
            space,
            kv,
            view,
            hub,
            leading: None,
            clock_offset_ns,
            clock_leads: false,
            expiry: Expiry::default(),
            expire_again_at: None,
            clock_written_at: now,
            compact_at: Some(now),
            maintenance: Maintenance::new(me, &MaintenanceOptions::default()),
            bootstrapper: Bootstrapper::default(),
            deliveries: Vec::new(),
        }
    }

    /// Sets what the leader does automatically. Must be called before the first step.
    pub fn set_maintenance(&mut self, options: &MaintenanceOptions) {
        self.maintenance.set_options(options);
    }

    /// Follows the declaration of the keyspace from now on.
    pub fn declare(&mut self, keyspace: &Keyspace) {
        self.maintenance.declare(keyspace);
    }

    /// Sets the number of the first request since this node started. Nobody waits for its earlier
    /// requests, so a replay builds no responses for them.
    pub fn set_first_request(&mut self, sequence: u64) {
        self.first_request = Some(sequence);
    }

    /// Enables this machine, which must belong to the default keyspace, to record the initial
    /// members. Must be called before the first step.
    pub fn set_bootstrapper(&mut self, bootstrapper: Bootstrapper) {
        self.bootstrapper = bootstrapper;
    }

    #[must_use]
    pub fn view(&self) -> Arc<View> {
        self.view.clone()
    }

    /// Makes the committed tables durable.
    #[must_use]
    pub fn persist_handle(&self) -> Arc<dyn Persist> {
        self.kv.persist_handle()
    }

    /// Log time minus this node's time, in ns.
    #[must_use]
    pub fn clock_offset_ns(&self) -> i64 {
        self.clock_offset_ns
    }

    /// The number of watchers that have not received all events yet.
    #[must_use]
    pub fn slow_watchers(&self) -> usize {
        self.hub.slow_watchers()
    }

    /// The work of most commands is known only afterwards, and cannot be undone.
    pub(crate) fn can_step_inline(&self, input: &MachineInput, may_block_on_disk: bool) -> bool {
        match input {
            MachineInput::Apply { entries } if may_block_on_disk => {
                let [Entry { payload: Payload::Command(command), .. }] = &entries[..] else {
                    return false;
                };
                let is_put = |envelope: Envelope| matches!(envelope.command, Command::Put(_));
                command.len() <= INLINE_LEN_MAX_BYTES
                    && Envelope::decode(command.clone()).is_ok_and(is_put)
            }
            MachineInput::Consumed { .. } | MachineInput::OpenStream { .. } => {
                self.hub.slow_watchers() == 0
            }
            _ => false,
        }
    }

    pub(crate) fn step(
        &mut self,
        now: Time,
        input: MachineInput,
        out: &mut Vec<MachineEffect>,
    ) -> Result<(), MachineFailure> {
        match input {
            MachineInput::Apply { entries } => {
                let mut entries = entries.into_iter();
                while entries.len() > 0 {
                    self.apply_batch(now, &mut entries, out)?;
                }
            }
            MachineInput::Role { term, leads } => {
                self.leading = leads.then_some(term);
                self.clock_leads = false;
                self.expire_again_at = None;
                self.clock_written_at = now;
            }
            MachineInput::OpenStream { stream } => self.hub_step(now, HubInput::Open { stream })?,
            MachineInput::Watch { stream, request } => {
                self.hub_step(now, HubInput::Request { stream, request })?;
            }
            MachineInput::Consumed { stream, len_bytes } => {
                self.hub_step(now, HubInput::Consumed { stream, len_bytes })?;
            }
            MachineInput::CloseStream { stream } => {
                self.hub_step(now, HubInput::Close { stream })?;
            }
            // `Machine::step` stores snapshots, and messages for Redis data do not apply.
            MachineInput::StoreSnapshot { .. } | MachineInput::Redis { .. } => {}
            MachineInput::Recover(order) => self.recover(now, &order, out)?,
            MachineInput::Declare(keyspace) => self.declare(&keyspace),
            MachineInput::Tick => self.on_tick(now, out)?,
        }

        self.propose_due(now, out);
        for (stream, message) in self.deliveries.drain(..) {
            out.push(MachineEffect::Watch { stream, message });
        }
        Ok(())
    }

    pub(crate) fn next_deadline(&self) -> Option<Time> {
        let lease = self.serving_term().and_then(|_| {
            let expiry = self.view.next_lease_expiry()?;
            let due = Time(expiry.saturating_add_signed(self.clock_offset_ns.saturating_neg()));
            let due = self.expire_again_at.map_or(due, |again| due.max(again));
            Some(due.min(self.clock_written_at + CLOCK_INTERVAL))
        });
        let own =
            [self.compact_at, self.maintenance.next_deadline(), self.bootstrapper.next_deadline()];
        own.into_iter().chain([lease, self.hub.next_deadline()]).flatten().min()
    }

    /// Proposes automatic commands that are due, if this node is the leader.
    fn propose_due(&mut self, now: Time, out: &mut Vec<MachineEffect>) {
        let term = self.serving_term();
        let view = &self.view;
        let due = [
            self.bootstrapper.step(now, term.is_some(), view.members()).map(Command::Members),
            self.maintenance.step(
                now,
                view,
                term.map(|_| now.0.saturating_add_signed(self.clock_offset_ns)),
            ),
        ];

        let Some(term) = term else { return };
        for command in due.into_iter().flatten() {
            self.propose(command, term, out);
        }
    }

    fn propose(&self, command: Command, term: Term, out: &mut Vec<MachineEffect>) {
        out.push(MachineEffect::ToNode(Input::Propose { group: self.group, command, term }));
    }

    fn hub_step(&mut self, now: Time, input: HubInput<'_>) -> Result<(), MachineFailure> {
        match self.hub.step(now, self.view.as_ref(), input, &mut self.deliveries) {
            Ok(()) => Ok(()),
            Err(HistoryError::Tables(source)) => Err(MachineFailure::Tables(source)),
            Err(HistoryError::Compacted { at }) => {
                unreachable!("the hub only reads history from {at} on, which is not compacted")
            }
        }
    }

    /// Applies the next entries, and commits them.
    fn apply_batch(
        &mut self,
        now: Time,
        entries: &mut impl Iterator<Item = Entry>,
        out: &mut Vec<MachineEffect>,
    ) -> Result<(), MachineFailure> {
        let group = self.group;
        let mut responses = Vec::new();
        let mut checkpoints = Vec::new();
        for entry in entries {
            let index = entry.index;
            self.apply_entry(entry, &mut responses, out)?;
            if index.0 % CHECKPOINT_INTERVAL == 0 {
                let hash = self.kv.state_hash();
                checkpoints.push(MachineEffect::ToNode(Input::Checkpoint { group, index, hash }));
            }
            if self.kv.pending_len_bytes() >= BATCH_LEN_BYTES {
                break;
            }
        }

        // The view comes before the responses, so that a client can read its own write.
        let (index, term) = self.kv.applied();
        let committed = self.kv.commit()?;
        let known = std::mem::replace(&mut self.view, committed.view);
        let clock_offset_ns = self.set_clock(now);
        out.push(MachineEffect::Publish { view: self.view.clone(), clock_offset_ns });
        self.report_members(&known, out);

        let responded = responses.iter().map(|(sequence, _)| *sequence).collect();
        out.extend(
            responses
                .into_iter()
                .map(|(sequence, response)| MachineEffect::WriteResult { sequence, response }),
        );
        let changes = index.0 - known.applied().0.0 + committed.events.len() as u64;
        let steps = committed.steps + CHANGE_STEPS * changes;
        let applied = Input::Applied { group, index, term, responded, clock_offset_ns, steps };
        out.push(MachineEffect::ToNode(applied));
        out.append(&mut checkpoints);

        self.hub_step(now, HubInput::Applied { events: &committed.events })?;
        if self.compact_at.is_none() && self.kv.has_garbage() {
            self.compact_at = Some(now + COMPACTION_PAUSE);
        }
        Ok(())
    }

    /// Reports the members if they differ from those in `known`. Must happen before the entry is
    /// reported as applied.
    fn report_members(&self, known: &View, out: &mut Vec<MachineEffect>) {
        let list = self.view.members();
        if !Arc::ptr_eq(list, known.members()) && list != known.members() {
            out.push(MachineEffect::Members { list: list.clone() });
        }
    }

    fn apply_entry(
        &mut self,
        entry: Entry,
        responses: &mut Vec<(u64, WriteResult)>,
        out: &mut Vec<MachineEffect>,
    ) -> Result<(), MachineFailure> {
        let Entry { term, index, payload } = entry;
        match payload {
            Payload::Damaged => unreachable!("a damaged entry is never applied"),
            Payload::NoOp => {
                self.kv.apply(index, term, None)?;
            }
            Payload::Configuration(configuration) => {
                self.kv.set_configuration(keep(&configuration));
                self.kv.apply(index, term, None)?;
            }
            Payload::Command(bytes) => {
                let envelope = match Envelope::decode(bytes) {
                    Ok(envelope) => envelope,
                    Err(source) => {
                        // All members have the same bytes. An error would stop all of them, at each
                        // start.
                        self.kv.apply(index, term, None)?;
                        out.push(MachineEffect::Skipped { index, source });
                        return Ok(());
                    }
                };

                // Only the node that has received the request builds a response.
                let is_awaited = self.is_awaited(envelope.id);
                let applied = self.kv.apply_for(is_awaited, index, term, Some(&envelope))?;
                if is_awaited {
                    let response = WriteResult {
                        outcome: applied.outcome,
                        revision: applied.revision,
                        term,
                        index,
                    };
                    responses.push((envelope.id.sequence, response));
                }
            }
        }
        Ok(())
    }

    /// Whether a request of this node can wait for the entry. A proposal that is repeated keeps its
    /// id.
    fn is_awaited(&self, id: ProposalId) -> bool {
        id.origin == self.me
            && id.sequence != NO_WAITER
            && self.first_request.is_none_or(|first| id.sequence.wrapping_sub(first) < REQUESTS_MAX)
    }

    fn on_tick(&mut self, now: Time, out: &mut Vec<MachineEffect>) -> Result<(), MachineFailure> {
        self.hub_step(now, HubInput::Tick)?;
        if self.compact_at.is_some_and(|at| at <= now) {
            let more = self.kv.compact_slice(COMPACTION_SLICE_ROWS)?;
            self.view = self.kv.commit()?.view;
            let clock_offset_ns = self.clock_offset_ns;
            out.push(MachineEffect::Publish { view: self.view.clone(), clock_offset_ns });
            self.compact_at = more.then(|| now + COMPACTION_PAUSE);
        }
        self.expire_leases(now, out)
    }

    /// Sets the clock after entries were applied, and returns it.
    fn set_clock(&mut self, now: Time) -> i64 {
        let led = self.clock_leads;
        self.clock_leads = self.serving_term().is_some();
        bug!(LEASE_CLOCK_LOCAL, {
            self.clock_offset_ns = 0;
            return 0;
        });

        // A leader sets its clock once. Any other replica follows the time in the entries.
        if !self.clock_leads {
            self.clock_offset_ns = offset(self.kv.log_time_ns(), now);
        } else if !led {
            if self.view.next_lease_expiry().is_some() {
                coverage_points::LEASES_TAKEN_OVER.reach();
            }
            self.clock_offset_ns = offset(self.kv.log_time_ns(), now + TAKEOVER_GRACE);
        }
        self.clock_offset_ns
    }

    /// The term in which this node is the leader, after it has applied an entry of this term.
    fn serving_term(&self) -> Option<Term> {
        self.leading.filter(|term| self.kv.applied().1 == *term)
    }

    fn expire_leases(
        &mut self,
        now: Time,
        out: &mut Vec<MachineEffect>,
    ) -> Result<(), MachineFailure> {
        let Some(term) = self.serving_term() else { return Ok(()) };
        // Without writes, no lease expires.
        let expiry =
            self.view.next_lease_expiry().filter(|_| !self.view.has_alarm(AlarmKind::Corrupt));
        let Some(expiry) = expiry else { return Ok(()) };

        let log_time_ns = now.0.saturating_add_signed(self.clock_offset_ns);
        if self.expire_again_at.is_none_or(|again| again <= now) {
            let waited = self.expire_again_at.take().is_some();
            if expiry <= log_time_ns {
                if waited {
                    coverage_points::EXPIRY_PROPOSED_AGAIN.reach();
                }
                self.expire_again_at = Some(now + EXPIRY_RETRY);
                let spare_bytes = self.kv.spare_len_bytes();
                let leases = self.expiry.select(now, log_time_ns, &self.view, spare_bytes, out)?;
                if !leases.is_empty() {
                    self.clock_written_at = now;
                    self.propose(Command::LeaseExpire { leases, term: term.0 }, term, out);
                }
            }
        }

        if now.since(self.clock_written_at) >= CLOCK_INTERVAL {
            coverage_points::CLOCK_WRITTEN.reach();
            self.clock_written_at = now;
            self.propose(Command::Tick, term, out);
        }
        Ok(())
    }

    /// Continues with other tables, and returns their log position.
    pub(super) fn replace_tables(
        &mut self,
        now: Time,
        tables: Box<dyn Tables>,
        out: &mut Vec<MachineEffect>,
    ) -> Result<(LogIndex, Term), MachineFailure> {
        self.kv = Kv::open_with(tables, self.kv.options()).map_err(MachineFailure::Reopen)?;
        self.publish_snapshot(now, out)?;
        Ok(self.kv.applied())
    }

    /// Does the part of the machine in a [forced recovery](crate::forced_recovery).
    fn recover(
        &mut self,
        now: Time,
        order: &Order,
        out: &mut Vec<MachineEffect>,
    ) -> Result<(), MachineFailure> {
        let SnapshotMeta { index, term, configuration } = order.meta();
        let mut lost_entries = index.0 - self.kv.applied().0.0;
        bug!(REVISIONS_REUSED, lost_entries = 2);
        self.kv.skip_to(index, term, lost_entries);
        self.kv.set_configuration(keep(&configuration));

        // The plan has tried this on an older list. If this one refuses, the group still continues,
        // and the start of the job reports the reason to the operator.
        let mut list = order.loss.as_ref().and_then(|loss| self.view.members().apply(loss).ok());
        bug!(LOSS_UNRECORDED, list = None);
        if let Some(list) = list {
            self.kv.import_members(list);
        }

        // The log is reset next.
        self.kv.commit()?;
        self.kv.persist_handle().persist()?;

        self.publish_snapshot(now, out)?;
        let stored = Input::SnapshotStored { group: self.group, index, sequence: 0 };
        out.push(MachineEffect::ToNode(stored));
        Ok(())
    }

    /// Publishes a state that does not follow from the last one by entries.
    fn publish_snapshot(
        &mut self,
        now: Time,
        out: &mut Vec<MachineEffect>,
    ) -> Result<(), MachineFailure> {
        let known = std::mem::replace(&mut self.view, self.kv.view());
        self.compact_at = Some(now + COMPACTION_PAUSE);

        let clock_offset_ns = self.set_clock(now);
        out.push(MachineEffect::Publish { view: self.view.clone(), clock_offset_ns });
        self.report_members(&known, out);
        // The hub's revision is older than the view's, so it reads the difference from the history.
        self.hub_step(now, HubInput::Applied { events: &[] })
    }
}

/// Log time minus `now`.
fn offset(log_time_ns: u64, now: Time) -> i64 {
    i64::try_from(i128::from(log_time_ns) - i128::from(now.0)).unwrap_or(i64::MAX)
}
