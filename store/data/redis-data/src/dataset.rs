//! The data of a keyspace, together with what this replica needs to evaluate commands on it.
//!
//! Each field of [`Dataset`] is a component that keeps its own invariants. This file connects them.
//! `inspect` only reads the state. `evaluate`, `prepare` and `dry_run` change it only through
//! effects.

use crate::collections::hash_seed::HashSeed;
use crate::databases::database::Database;
use crate::databases::effect::{Applied, Effect};
use crate::databases::entry::UnixMs;
use crate::databases::rows::{self, Stored};
use crate::databases::state::ReplicatedState;
use crate::databases::taken_expiries::TakenExpiries;
use crate::databases::undo::Savepoint;
use crate::databases::usage::Measure;
use crate::databases::wall_clock::WallClock;
use crate::interpreter::Interpreter;
use crate::limits::eviction_policy::Eviction;
use crate::limits::node_memory::MemoryMeter;
use crate::limits::request_budget::{ELEMENT_LEN_BYTES, RequestBudget, RequestLimit};
use crate::limits::write_limits::WriteLimits;
use crate::lua::{Libraries, Supervisor};
use crate::published::Published;
use crate::pubsub::{Message, Notifications, SubscriberInterest};
use crate::refusal::Refusal;
use crate::scope::KeyScope;
use crate::transfer::export::Export;
use bytes::Bytes;
use quorate_resp::Reply;
use quorate_table::{Batch, Read, TableError};
use quorate_types::bug;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

/// About how much memory an effect needs until it is committed, without its content: in lists and
/// in the undo log.
pub(crate) const EFFECT_LEN_BYTES: usize = 256;

/// All data of a replicated keyspace.
///
/// Replicas that applied the same effects are equal, whichever of them evaluated the commands.
/// There is no clock inside. Readers pass in the time, and do not see keys that have expired by
/// then. But only an effect removes a key.
#[derive(Clone, Debug)]
pub struct Dataset {
    /// The only field that is replicated and stored.
    state: ReplicatedState,
    /// Limits on what commands may add to the memory and to the current log entry.
    write_limits: WriteLimits,
    /// The remaining budget of the current request.
    budget: RequestBudget,
    /// Messages that wait until the effects of their commands are committed.
    published: Published,
    interpreter: Interpreter,
    scope: KeyScope,
    clock: WallClock,
    taken_expiries: TakenExpiries,
    /// What has changed since a job has read it.
    export: Option<Box<Export>>,
}

impl Dataset {
    /// An empty dataset.
    ///
    /// # Panics
    /// If the number of databases is 0.
    #[must_use]
    pub fn new(databases: u16) -> Dataset {
        Dataset::with_seed(databases, HashSeed::default())
    }

    /// As [`Dataset::new`], for names that others choose.
    #[must_use]
    pub fn with_seed(databases: u16, hash_seed: HashSeed) -> Dataset {
        Dataset::of(ReplicatedState::new(Stored { hash_seed, ..Stored::default() }, databases))
    }

    #[must_use]
    pub fn hash_seed(&self) -> HashSeed {
        self.state.hash_seed()
    }

    /// A placeholder for the dataset while a running script owns it. It has no database.
    pub(crate) fn nowhere() -> Dataset {
        Dataset::of(ReplicatedState::default())
    }

    pub(crate) fn of(state: ReplicatedState) -> Dataset {
        Dataset {
            state,
            write_limits: WriteLimits::default(),
            budget: RequestBudget::default(),
            published: Published::default(),
            interpreter: Interpreter::default(),
            scope: KeyScope::default(),
            clock: WallClock::default(),
            taken_expiries: TakenExpiries::default(),
            export: None,
        }
    }

    /// Loads the state from `tables`; an empty one if there are no rows. It has `databases`
    /// databases, or as many as stored, if those are more.
    ///
    /// Small collections have the same order as before. The order of keys, and of large hashes and
    /// sets, may differ from other replicas.
    ///
    /// # Errors
    /// [`TableError`] if the rows cannot be read, or are damaged.
    ///
    /// # Panics
    /// If it would have no database.
    pub fn load(tables: &dyn Read, databases: u16) -> Result<Dataset, TableError> {
        Ok(Dataset::of(ReplicatedState::new(rows::load(tables, None)?, databases)))
    }

    /// As [`Dataset::load`], but with this seed instead of the stored one.
    ///
    /// # Errors
    /// As [`Dataset::load`].
    pub fn load_with_seed(
        tables: &dyn Read,
        databases: u16,
        hash_seed: HashSeed,
    ) -> Result<Dataset, TableError> {
        Ok(Dataset::of(ReplicatedState::new(rows::load(tables, Some(hash_seed))?, databases)))
    }

    /// About how many bytes [`Dataset::load`] reads from these tables.
    ///
    /// # Errors
    /// As [`Dataset::load`].
    pub fn stored_len_bytes(tables: &dyn Read) -> Result<u64, TableError> {
        rows::stored_len_bytes(tables)
    }

    /// A dataset with only the databases that are stored.
    pub(crate) fn of_stored(stored: Stored) -> Dataset {
        Dataset::of(ReplicatedState::new(stored, 1))
    }

    /// Adds the rows of everything that has changed since the last call to `batch`. They correspond
    /// to the current state. Commit them together with the index of the last applied log entry,
    /// once that entry is committed, and before the next call.
    ///
    /// Also rewrites some old rows to free their pages, if that needs at most `spare_bytes` on the
    /// disk. Returns whether another call would continue with that, even if nothing changes.
    pub fn stage(&mut self, batch: &mut Batch, spare_bytes: u64) -> bool {
        self.state.stage(batch, spare_bytes)
    }

    /// An empty dataset that writes more rows than it has memory for: see
    /// [`Dataset::release_keys`].
    #[must_use]
    pub fn for_new_tables(databases: u16, hash_seed: HashSeed) -> Dataset {
        let mut dataset = Dataset::with_seed(databases, hash_seed);
        dataset.state.keep_all_pages();
        dataset
    }

    /// Drops all keys from memory, except functions and scripts. Those that were
    /// [staged](Dataset::stage) stay in the tables. No later effect may name one of them.
    ///
    /// # Panics
    /// Unless the dataset is from [`Dataset::for_new_tables`].
    pub fn release_keys(&mut self) {
        self.state.release_keys();
    }

    /// Whether [`Dataset::stage`] may include the effects since `committed`, although they can
    /// still be undone. If they are, commit that batch together with the next one, which corrects
    /// it.
    #[must_use]
    pub fn can_stage_beyond(&self, committed: Savepoint) -> bool {
        self.state.can_stage_beyond(committed.state)
    }

    /// Lets the next [`Dataset::stage`] free old pages, even if `spare_bytes` are too few to
    /// rewrite all rows. Call it right before that, with the tables that have all earlier batches.
    /// It reads nothing if the disk has enough space.
    ///
    /// # Errors
    /// [`TableError`] if a page cannot be read or is damaged. Then no page is freed.
    pub fn sweep(&mut self, tables: &dyn Read, spare_bytes: u64) -> Result<(), TableError> {
        self.state.sweep(tables, spare_bytes)
    }

    /// Removes the keys in the buckets from `at` on, and returns them with copies of the functions
    /// and scripts. The time does not depend on their number. Both halves need the
    /// [pages](Dataset::page_numbers) so far, until they have written their rows again. It cannot
    /// be undone, and neither can anything before it.
    #[must_use]
    pub fn split_off(&mut self, at: u8) -> Dataset {
        Dataset::of(self.state.split_off(at))
    }

    /// Whether a prepared transaction locks a key in a bucket from `at` on.
    #[must_use]
    pub fn has_locks_from(&self, at: u8) -> bool {
        self.state.prepared_transactions().lock_from(at)
    }

    /// The buckets that no split has given to another shard.
    #[must_use]
    pub fn buckets(&self) -> Range<u16> {
        self.state.pages().buckets()
    }

    /// The keys of its rows in [`PAGE_TABLES`](crate::PAGE_TABLES).
    #[must_use]
    pub fn page_numbers(&self) -> Range<u64> {
        self.state.pages().numbers()
    }

    /// Whether it still has pages from before a split.
    #[must_use]
    pub fn shares_pages(&self) -> bool {
        self.state.pages().are_shared()
    }

    /// Applies an effect.
    ///
    /// # Panics
    /// If the state differs from the one that the effect was created for, or the database does not
    /// exist.
    pub fn apply(&mut self, effect: &Effect) -> Applied {
        // The last database has the transactions, which stay here.
        let is_exported = self.export.as_ref().is_some_and(|export| {
            (export.first_database..=self.script_database()).contains(&effect.database)
        });
        let applied =
            if is_exported { self.apply_and_export(effect) } else { self.state.apply(effect) };
        self.dispose();
        applied
    }

    #[inline]
    fn dispose(&mut self) {
        if let Some(garbage) = self.state.take_discarded()
            && let Some(meter) = self.budget.meter()
        {
            meter.dispose(garbage);
        }
    }

    #[cold]
    fn apply_and_export(&mut self, effect: &Effect) -> Applied {
        let mut export = self.export.take().expect("the caller has checked it");
        let key = effect.change.key();
        let before = key.and_then(|key| self.get(effect.database, key));
        let new_key = key.filter(|_| before.is_none());
        if let Some(before) = before {
            export.note_removed(effect, before.value);
        }
        let applied = self.state.apply(effect);
        if let Some(key) = new_key.filter(|_| applied.changed) {
            // The destination can have a restored value under this name.
            export.note_whole(effect.database, key);
        }
        let after = key.and_then(|key| self.get(effect.database, key)).map(|held| held.value);
        let position = self.state.is_recorded().then(|| self.state.position());
        if !applied.changed || export.note(effect, after, position) {
            self.export = Some(export);
        }
        applied
    }

    pub(crate) fn running_export(&self) -> Option<&Export> {
        self.export.as_deref()
    }

    pub(crate) fn take_export(&mut self) -> Option<Box<Export>> {
        self.export.take()
    }

    pub(crate) fn set_export(&mut self, export: Option<Box<Export>>) {
        self.export = export;
    }

    /// Starts to record what effects replace. This needs memory until the caller
    /// [forgets](Dataset::forget) it.
    pub fn record(&mut self) {
        self.state.record(true);
    }

    /// Stops recording, and forgets everything recorded.
    pub fn stop_recording(&mut self) {
        self.state.record(false);
    }

    /// A savepoint for the current state.
    ///
    /// # Panics
    /// If recording is off.
    #[must_use]
    pub fn savepoint(&self) -> Savepoint {
        let entry_len_bytes = self.write_limits.entry_len_bytes();
        Savepoint {
            state: self.state.position(),
            messages: self.published.count(),
            entry_len_bytes,
        }
    }

    /// Forgets everything before `upto`, because it is committed.
    pub fn forget(&mut self, upto: Savepoint) {
        self.state.forget(upto.state);
        self.dispose();
    }

    /// Undoes all effects since `to`, the newest first.
    ///
    /// # Panics
    /// If some of them are [forgotten](Dataset::forget).
    pub fn retract(&mut self, to: Savepoint) {
        self.export.take_if(|export| !export.on_retracted(to.state));
        self.state.retract(to.state);
        self.published.undo(to.messages);
        self.write_limits.undo(to.entry_len_bytes);
    }

    /// The number of messages that [`Dataset::take_published`] would return.
    #[must_use]
    pub fn published_count(&self) -> u64 {
        self.published.count()
    }

    /// Does `work`, and undoes all its changes.
    ///
    /// # Panics
    /// If recording is off.
    pub fn tentatively<T>(&mut self, work: impl FnOnce(&mut Dataset) -> T) -> T {
        let before = self.savepoint();
        // The work can write keys of other shards. An export would send them as deleted.
        let mut export = self.export.take();
        bug!(EXPORT_NOTES_DRY_RUN, self.export = export.take());
        let done = work(self);
        self.retract(before);
        self.export = self.export.take().or(export);
        done
    }

    /// Does `work`, and undoes its changes if it fails. Recording may be off.
    pub(crate) fn atomically<T, E>(
        &mut self,
        work: impl FnOnce(&mut Dataset) -> Result<T, E>,
    ) -> Result<T, E> {
        let was_recorded = self.state.is_recorded();
        if !was_recorded {
            self.record();
        }
        let before = self.savepoint();
        let result = work(self);
        if result.is_err() {
            self.retract(before);
        }
        if !was_recorded {
            self.stop_recording();
        }
        result
    }

    /// As [`Dataset::tentatively`], but the limit of a cache does not apply.
    pub(crate) fn tentatively_without_eviction<T>(
        &mut self,
        work: impl FnOnce(&mut Dataset) -> T,
    ) -> T {
        let eviction = self.write_limits.replace_eviction(None);
        let done = self.tentatively(work);
        self.write_limits.replace_eviction(eviction);
        done
    }

    /// Limits the size of the data. Without this, there is no limit.
    pub fn set_eviction(&mut self, eviction: Option<Eviction>) {
        self.write_limits.replace_eviction(eviction);
        let counts = eviction.is_some_and(|eviction| eviction.policy.counts_uses());
        self.state.set_measure(if counts { Measure::Frequency } else { Measure::Time });
    }

    /// The size limit and eviction policy, if any.
    #[must_use]
    pub fn eviction(&self) -> Option<Eviction> {
        self.write_limits.eviction()
    }

    /// Whether the policy allows evicting any of the current keys.
    #[must_use]
    pub fn can_evict(&self) -> bool {
        self.eviction().is_some_and(|limit| limit.can_evict(&self.state))
    }

    pub(crate) fn has_room_for_service_key(&self) -> bool {
        self.eviction().is_none_or(|limit| limit.has_room_for_service_key(&self.state))
    }

    /// Whether the data exceeds the limit and keys can be evicted.
    #[must_use]
    pub fn must_evict(&self) -> bool {
        self.eviction()
            .is_some_and(|limit| limit.is_exceeded(&self.state) && limit.can_evict(&self.state))
    }

    /// Whether the data exceeds the limit and no key can be evicted. Commands that may add data
    /// must be refused.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.eviction()
            .is_some_and(|limit| limit.is_exceeded(&self.state) && !limit.can_evict(&self.state))
    }

    /// Sets the memory meter. Without it, only [`Dataset::set_eviction`] limits the data.
    pub fn set_memory_meter(&mut self, meter: Option<Arc<dyn MemoryMeter>>) {
        self.budget.set_meter(meter);
    }

    /// The memory meter, if one is set.
    #[must_use]
    pub fn memory_meter(&self) -> Option<&Arc<dyn MemoryMeter>> {
        self.budget.meter()
    }

    /// Sets what each request may use, instead of the default.
    pub fn set_request_limit(&mut self, limit: RequestLimit) {
        self.budget.set_limit(limit);
    }

    /// Lets commands have any size. This is for a dataset without a log, and without other clients
    /// to protect.
    pub fn lift_limits(&mut self) {
        // Sums of these must not overflow.
        self.set_request_limit(RequestLimit { memory_bytes: usize::MAX / 4, steps: u64::MAX / 4 });
        self.write_limits.entry_len_max_bytes = usize::MAX / 4;
    }

    /// The capacity of a whole log entry.
    pub(crate) fn entry_len_max_bytes(&self) -> usize {
        self.write_limits.entry_len_max_bytes
    }

    /// An empty dataset with one database, in which a part of the present request can be tried.
    pub(crate) fn for_trial(&self) -> Dataset {
        let mut trial = Dataset::new(1);
        trial.set_wall_clock_ahead(self.ahead_ms());
        trial.set_request_limit(self.budget.limit());
        trial.budget.begin();
        trial
    }

    /// Limits the [steps](Dataset::steps) of all further requests together, for a thread that has
    /// other work. `None` ends that limit.
    #[inline]
    pub fn set_allowance(&mut self, steps: Option<u64>) {
        self.budget.set_allowance(steps);
    }

    /// Whether the allowance may have stopped a command. Then its reply is wrong: undo its request,
    /// and execute it again without an allowance.
    #[must_use]
    #[inline]
    pub fn is_over_allowance(&self) -> bool {
        self.budget.is_over_allowance()
    }

    /// The work of all requests so far, in the steps of [`RequestLimit`]. A step also stands for 32
    /// bytes of memory.
    #[must_use]
    pub fn steps(&self) -> u64 {
        self.budget.steps()
    }

    /// Counts the time of the scripts of a request that has ended. No budget has charged their
    /// instructions.
    pub fn note_script_time(&self, took: std::time::Duration) {
        const STEP_NS: u128 = 10;
        self.budget.note_steps((took.as_nanos() / STEP_NS) as u64);
    }

    /// Checks whether the node may hold replies of this size for one request.
    ///
    /// # Errors
    /// The reply that replaces the last of them. Its command must be undone.
    pub fn check_replies(&self, memory_bytes: usize) -> Result<(), Reply> {
        match self.budget.meter().and_then(|meter| meter.request_max_bytes()) {
            Some(max_bytes) if memory_bytes as u64 > max_bytes => Err(Reply::error(format!(
                "TOOLARGE nothing was done: the reply needs more than the {} MiB of memory that this node allows. Request less at a time",
                max_bytes >> 20
            ))),
            _ => Ok(()),
        }
    }

    pub(crate) fn write_limits(&mut self) -> &mut WriteLimits {
        &mut self.write_limits
    }

    pub(crate) fn budget(&self) -> &RequestBudget {
        &self.budget
    }

    /// Ends the request that began with [`RequestBudget::begin`].
    pub(crate) fn end_request(&self) {
        self.budget.end(|| self.write_limits.grown_bytes(&self.state));
    }

    /// The effects from now on become one entry of the log. Commands that exceed its size fail.
    pub fn begin_entry(&mut self) {
        self.write_limits.begin_entry(self.state.memory_bytes());
    }

    /// Whether the effects since [`Dataset::begin_entry`] are too large for one entry.
    #[must_use]
    pub fn is_entry_full(&self) -> bool {
        self.write_limits.entry_len_bytes() == 0
    }

    /// The remaining capacity of the current log entry.
    pub(crate) fn entry_len_bytes(&self) -> usize {
        self.write_limits.entry_len_bytes()
    }

    /// An effect was added to the current log entry.
    pub(crate) fn note_logged(&mut self, effect: &Effect) {
        let (len_bytes, count) = effect.change.size();
        self.write_limits.note(len_bytes);
        self.budget.note(EFFECT_LEN_BYTES + len_bytes + 2 * ELEMENT_LEN_BYTES * count);
    }

    /// Whether there is memory for `more` bytes of data, and for `copied` bytes that are copied to
    /// write them.
    #[must_use]
    pub(crate) fn reserve(&mut self, more: usize, copied: usize) -> bool {
        let meter = self.budget.meter().map(|meter| &**meter);
        let is_shard = self.slots().is_some();
        self.write_limits.reserve(
            &self.state,
            meter,
            more,
            copied,
            self.budget.reserved_bytes(),
            is_shard,
        )
    }

    /// As [`Dataset::reserve`], without a margin for other shards. A job writes to all of them at
    /// full speed, and watches the memory of all replicas itself.
    pub(crate) fn reserve_for_job(&mut self, more: usize) -> bool {
        let meter = self.budget.meter().map(|meter| &**meter);
        self.write_limits.reserve(&self.state, meter, more, 0, 0, false)
    }

    /// Sets how far the wall clock is ahead of the time that commands are evaluated with. It is
    /// used to interpret absolute times from clients, and is not part of the state.
    pub fn set_wall_clock_ahead(&mut self, ahead_ms: i64) {
        self.clock.set_ahead(ahead_ms);
    }

    /// How far the wall clock is ahead of the time that commands are evaluated with.
    pub(crate) fn ahead_ms(&self) -> i64 {
        self.clock.ahead_ms()
    }

    pub(crate) fn clock(&mut self) -> &mut WallClock {
        &mut self.clock
    }

    pub(crate) fn script_time_us(&mut self, now: UnixMs) -> i64 {
        self.clock.read_us(now)
    }

    /// Sets the slots of its keys, if it is a shard of a keyspace. Scripts can use no other keys.
    pub fn set_slots(&mut self, slots: Option<RangeInclusive<u16>>) {
        self.scope.set_slots(slots);
    }

    /// The slots of its keys, if it is a shard of a keyspace.
    #[must_use]
    pub fn slots(&self) -> Option<&RangeInclusive<u16>> {
        self.scope.slots()
    }

    /// What scripts have lacked since the last call, if this is a shard. Then they were not
    /// executed, and the caller must undo the other commands of their transaction.
    pub fn take_missing(&mut self) -> Option<Refusal> {
        self.scope.take_missing()
    }

    pub(crate) fn scope(&self) -> &KeyScope {
        &self.scope
    }

    pub(crate) fn scope_mut(&mut self) -> &mut KeyScope {
        &mut self.scope
    }

    /// Sets the supervisor that can stop scripts. Without one, only their instructions are limited.
    pub fn set_supervisor(&mut self, supervisor: Option<Arc<dyn Supervisor>>) {
        self.interpreter.set_supervisor(supervisor);
    }

    pub(crate) fn interpreter(&mut self) -> &mut Interpreter {
        &mut self.interpreter
    }

    /// The loaded libraries, which match those in the database.
    pub(crate) fn libraries(&mut self) -> &mut Libraries {
        self.interpreter.libraries(self.state.library())
    }

    /// Notes that a script has accessed a locked key.
    pub(crate) fn meet_lock(&mut self) {
        self.state.meet_lock();
    }

    /// Whether a script has accessed a locked key since the last call. Then its effects must be
    /// undone.
    pub fn take_met_lock(&mut self) -> bool {
        self.state.take_met_lock()
    }

    pub(crate) fn remember_expiries<'a>(
        &mut self,
        database: u16,
        keys: impl Iterator<Item = &'a Bytes>,
    ) {
        self.taken_expiries.remember(database, self.state.database(database), keys);
    }

    pub(crate) fn taken_expiry(&self, database: u16, key: &[u8]) -> Option<i64> {
        self.taken_expiries.get(database, key)
    }

    /// Sets the subscribers of the messages that commands publish. Without them, nothing is
    /// published.
    pub fn set_interest(&mut self, interest: Option<Arc<dyn SubscriberInterest>>) {
        self.published.set_interest(interest);
    }

    /// Sets which changes are published. With `None`, the subscriber interest says that.
    pub fn declare_notifications(&mut self, declared: Option<Notifications>) {
        self.published.declared = declared;
    }

    /// The argument of [`Dataset::declare_notifications`].
    #[must_use]
    pub fn declared_notifications(&self) -> Option<Notifications> {
        self.published.declared
    }

    /// The subscriber interest, if one is set.
    #[must_use]
    pub fn interest(&self) -> Option<&Arc<dyn SubscriberInterest>> {
        self.published.interest()
    }

    /// Takes the messages since the last call. They may be sent once all effects since then are
    /// committed.
    pub fn take_published(&mut self) -> Vec<Message> {
        self.published.take()
    }

    pub(crate) fn published(&self) -> &Published {
        &self.published
    }

    /// Adds a message, and returns how many clients will get it.
    pub(crate) fn publish(
        &mut self,
        kind: crate::pubsub::Kind,
        channel: Bytes,
        payload: Bytes,
    ) -> usize {
        self.budget.note(ELEMENT_LEN_BYTES + channel.len() + payload.len());
        self.published.add(kind, channel, payload)
    }

    pub(crate) fn state(&self) -> &ReplicatedState {
        &self.state
    }

    pub(crate) fn database(&self, number: u16) -> &Database {
        self.state.database(number)
    }
}
