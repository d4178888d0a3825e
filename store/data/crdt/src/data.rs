//! One replica: it evaluates commands, and merges the updates of others.

use crate::codec;
use crate::delta::{Delta, Key, RegisterId};
use crate::registers::{CACHE_MAX_BYTES, Obsolete, Registers};
use crate::rows;
use crate::scripts::Scripts;
use crate::show;
use crate::stamp::Stamp;
use crate::supported::{Terms, conflict, refusal};
use crate::update_builder::{Update, UpdateBuilder};
use crate::update_size::{UPDATE_LEN_MAX_BYTES, removal_by_name, update_len_bytes};
use crate::value::{Combine, Value};
use crate::write::{Write, Writer, increment, rewritten};
use quorate_redis_data::pubsub::{Message, Notifications, SubscriberInterest};
use quorate_redis_data::{
    Change, Command, DatabaseSize, Dataset, Effect, Evaluated as InDataset, Eviction, Expiry,
    Group, Lookups, MemoryMeter, Outcome, RequestLimit, ResourceLimit, UnixMs, Watched, errors,
};
use quorate_redis_data::{HashSeed, TOGETHER, transfer};
use quorate_resp::Reply;
use quorate_table::{Batch, Read, TableError};
use quorate_types::codec::DecodeError;
use quorate_types::{Bytes, Dot, HybridClock, Rng, StateHash, Timestamp, VersionVector, bug};
use std::collections::VecDeque;
use std::sync::Arc;

/// Shorter replies need so little memory that they are not checked against the node's limit.
const SHORT_LEN_BYTES: usize = 64 << 10;
/// What a written element needs besides its data: mostly its merge state, until the update is
/// stable.
const ARGUMENT_BYTES: usize = 400;
/// Cached merge state may use this part of a quota. A replica cannot refuse the updates of others,
/// and learns later than their writer that they are stable.
const QUOTA_PER_CACHED_BYTE: u64 = 8;
/// How much deletes may add beyond a quota, until their tombstones are stable or spilled.
const TOMBSTONES_MAX_BYTES: u64 = 16 << 20;
/// The same in a cache, where most writes evict a key.
const CACHE_TOMBSTONES_MAX_BYTES: u64 = 256 << 20;
/// How many of the keys or elements of a delete may be missing, if the quota has no room for its
/// tombstones.
const MISSING_MAX: usize = 100;
/// Under backpressure, a transaction is refused if trying out its commands takes more steps.
const TRIED_STEPS_MAX: usize = 1 << 20;
/// The maximum number of keys that one update evicts, and the size at which it ends that.
const EVICTED_MAX: usize = 4_096;
const EVICTING_LEN_MAX_BYTES: usize = 4 << 20;
/// The maximum size of a value that one command writes again as a whole.
const REWRITTEN_MAX_BYTES: usize = 2 << 20;
const TOO_MUCH: &str = "ERR nothing was done: a keyspace without a leader cannot rewrite so much at once (2 MiB): \
                        use smaller values (docs/reference/limits.md)";
const TOO_MANY_TOMBSTONES: &str = "OOM nothing was done: the quota is used up by deletes that not all replicas have yet. \
                                   Try again when all nodes respond, delete less at once, or raise quota_bytes";
const TOO_MUCH_SPILLED: &str = "OOM nothing was done: the deleted and expired data that this keyspace keeps for an absent \
                                replica has used its share of a disk. Bring back or replace the node that `quorate status` \
                                shows as down or full, or enlarge the disks";

/// The result of [`MergedData::evaluate`].
#[derive(Clone, PartialEq, Debug)]
pub struct Evaluated {
    /// One for each command.
    pub replies: Vec<Reply>,
    /// For the other replicas. `None` if the commands wrote nothing; then the dot was not used.
    pub update: Option<Update>,
}

/// What a command would do.
struct Attempt {
    reply: Reply,
    writes: Vec<Write>,
}

/// An update of another replica that was read and is not merged yet.
#[derive(Clone, Debug)]
pub struct DecodedUpdate {
    time: u64,
    deltas: Vec<Delta>,
}

impl DecodedUpdate {
    /// Decodes an update for a replica with `databases` databases.
    ///
    /// # Errors
    /// [`DecodeError`] if `body` is damaged, or from a newer version.
    pub fn new(
        dot: Dot,
        time: u64,
        body: &Bytes,
        databases: u16,
    ) -> Result<DecodedUpdate, DecodeError> {
        let timestamp = Timestamp { time, replica: dot.replica };
        let update = Stamp { timestamp, sequence: dot.sequence, position: 0 };
        Ok(DecodedUpdate { time, deltas: codec::decode(body, update, databases)? })
    }

    /// The keys that it changes, some of them several times.
    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.deltas.iter().filter_map(Delta::key).map(|key| &*key.name)
    }
}

/// The Redis data of one replica.
///
/// Methods with the argument `tables` may read the rows of [`MergedData::stage`] there. After a
/// [`TableError`], the data can contain a part of an update. It must not be used or staged any
/// more.
#[derive(Clone, Debug)]
pub struct MergedData {
    registers: Registers,
    clock: HybridClock,
    /// Notifications of commands, whose evaluation in the dataset was undone.
    published: Vec<Message>,
    terms: Terms,
    scripts: Scripts,
    /// The number of keys that this replica has evicted.
    evicted: u64,
    /// Evicted keys that keep their time to live until the eviction is stable, because a concurrent
    /// write would need it. After a restart, it can stay until it is over.
    expiring: VecDeque<(Stamp, Key)>,
    /// The last key in the rows that were merged since the last spill. The next rows can have more
    /// of its elements, and would load all earlier ones again.
    unfinished: Option<Key>,
    /// The size up to which clients of this replica can add data.
    quota_bytes: Option<u64>,
    /// See [`MergedData::set_cache_limit`].
    cache_max_bytes: usize,
    /// See [`MergedData::set_backpressure`].
    has_backpressure: bool,
    /// Tells the versions of this dataset from those of other replicas and runs. The first `WATCH`
    /// draws it.
    watch_epoch: Option<u64>,
}

impl MergedData {
    /// The keyspace has another declaration now.
    pub fn set_terms(&mut self, terms: Terms) {
        self.terms = terms;
    }

    #[must_use]
    pub fn terms(&self) -> Terms {
        self.terms
    }

    /// The number of keys that this replica has evicted since it was opened.
    #[must_use]
    pub fn evicted(&self) -> u64 {
        self.evicted
    }

    /// An empty replica. `level` is the declared consistency level, for error messages.
    ///
    /// # Panics
    /// If `databases` is 0.
    #[must_use]
    pub fn new(databases: u16, level: &'static str) -> MergedData {
        MergedData::with_seed(databases, level, HashSeed::default())
    }

    /// As [`MergedData::new`], for names that others choose.
    #[must_use]
    pub fn with_seed(databases: u16, level: &'static str, hash_seed: HashSeed) -> MergedData {
        MergedData {
            registers: Registers::new(databases, hash_seed),
            clock: HybridClock::default(),
            published: Vec::new(),
            terms: Terms::of(level),
            scripts: Scripts::default(),
            expiring: VecDeque::new(),
            unfinished: None,
            evicted: 0,
            quota_bytes: None,
            cache_max_bytes: CACHE_MAX_BYTES,
            has_backpressure: false,
            watch_epoch: None,
        }
    }

    /// Reads the data from tables, which can be empty. Then [merge](MergedData::merge) all updates
    /// that came after the last batch, this replica's own updates too.
    ///
    /// # Errors
    /// [`TableError`] if the rows cannot be read, or are damaged.
    ///
    /// # Panics
    /// If `databases` is 0.
    pub fn open(
        tables: &dyn Read,
        databases: u16,
        level: &'static str,
        hash_seed: HashSeed,
    ) -> Result<MergedData, TableError> {
        let mut data = MergedData::with_seed(databases, level, hash_seed);
        let newest = data.registers.open(tables)?;
        data.observe(newest);
        Ok(data)
    }

    /// Adds rows of one complete state to data that has nothing else, each row once and in their
    /// order. A value that has expired before `before_ms` is spilled when the next one begins. So
    /// this needs little more memory than the live data. The data can be changed only with tables
    /// that contain these rows.
    ///
    /// # Errors
    /// [`TableError`] if they are damaged. Nothing changed.
    pub fn restore_rows(&mut self, rows: &Bytes, before_ms: i64) -> Result<(), TableError> {
        for delta in self.decode_rows(rows)? {
            self.registers.spill_previous(&delta, before_ms);
            self.registers.restore(delta);
        }
        Ok(())
    }

    /// How many rows [`MergedData::stage`] would add.
    #[must_use]
    pub fn changed_rows(&self) -> usize {
        self.registers.changed_rows()
    }

    /// Adds the rows that changed since the last call. Commit the batch before the next call of any
    /// method, and then call [`MergedData::release`].
    ///
    /// Call this regularly: all changed registers stay in memory until then.
    pub fn stage(&mut self, batch: &mut Batch) {
        self.registers.stage(batch);
    }

    /// Frees the merge state of elements whose rows are committed, if they are stable or exceed the
    /// cache limit.
    pub fn release(&mut self) {
        self.registers.release();
    }

    /// Whether [`MergedData::spill`] has something to do.
    #[must_use]
    pub fn can_spill(&self, unix_ms: i64) -> bool {
        self.exceeds_cache_limit() || !self.dataset().due(UnixMs(unix_ms), 1).is_empty()
    }

    /// Whether the merge state in memory exceeds the [limit](MergedData::set_cache_limit).
    fn exceeds_cache_limit(&self) -> bool {
        let expiring_bytes = self.expiring.len() * size_of::<(Stamp, Key)>();
        self.registers.merge_state_bytes() + expiring_bytes > self.registers.cache_limit()
    }

    /// Leaves expired values to the tables, and all merge state if it exceeds the cache limit.
    /// Merging gives the same results, but reads rows until [`MergedData::sweep`] has removed them.
    /// So call this only while updates take long to become stable.
    ///
    /// # Panics
    /// If changed rows are not [staged](MergedData::stage).
    pub fn spill(&mut self, unix_ms: i64) {
        let unfinished = self.unfinished.take();
        self.registers.spill_expired(unix_ms, unfinished.as_ref());

        if self.exceeds_cache_limit() {
            self.registers.spill_cache();
            // The sweep finds these times to live.
            self.expiring = VecDeque::new();
        }
    }

    /// Shows the spilled values again that have not expired at this time. Call this whenever the
    /// clock may have gone back, also after a start. Otherwise, it costs nothing.
    ///
    /// # Errors
    /// [`TableError`] if a row cannot be read.
    pub fn load_unexpired(&mut self, tables: &dyn Read, unix_ms: i64) -> Result<(), TableError> {
        self.registers.load_unexpired(tables, unix_ms)
    }

    /// Does for the next few spilled rows what [`MergedData::forget`] and
    /// [`MergedData::delete_expired`] do in memory. After the last row, it begins again. Each
    /// replica must call this, but one is enough to pass `before_ms`.
    ///
    /// # Errors
    /// [`TableError`] if a row cannot be read.
    pub fn sweep(
        &mut self,
        tables: &dyn Read,
        dot: Dot,
        unix_ms: i64,
        before_ms: Option<i64>,
    ) -> Result<Option<Update>, TableError> {
        let before_ms = before_ms.map_or(i64::MIN, |before_ms| before_ms.min(unix_ms));
        let Obsolete { expired, unused } = self.registers.sweep(tables, before_ms)?;

        let mut update = self.begin(tables, dot, unix_ms);
        for id in unused {
            update.remove_register(&mut self.registers, id)?;
        }
        for key in expired {
            self.expire(key, &mut update)?;
        }
        Ok(self.end(update))
    }

    /// Whether the last [`MergedData::sweep`] has ended before the last row.
    #[must_use]
    pub fn is_sweeping(&self) -> bool {
        self.registers.is_sweeping()
    }

    /// About how much disk space the spilled rows need.
    #[must_use]
    pub fn spilled_bytes(&self) -> u64 {
        self.registers.spilled_bytes()
    }

    /// Sets whether a replica has no room for more spilled rows. Then commands may only change or
    /// delete data that exists: that adds no rows.
    pub fn set_backpressure(&mut self, has_backpressure: bool) {
        self.has_backpressure = has_backpressure;
    }

    /// The limit that follows from [`MergedData::set_cache_limit`] and the quota.
    #[must_use]
    pub fn cache_limit(&self) -> usize {
        self.registers.cache_limit()
    }

    /// Sets how much memory the merge state of unstable elements may keep after their rows are
    /// committed. Beyond that, concurrent updates must read rows. A small quota lowers this limit.
    /// With `usize::MAX`, even the register of a plain `SET` stays until it is stable.
    pub fn set_cache_limit(&mut self, len_bytes: usize) {
        self.cache_max_bytes = len_bytes;
        let share_bytes =
            self.quota_bytes.and_then(|quota| usize::try_from(quota / QUOTA_PER_CACHED_BYTE).ok());
        self.registers.set_cache_limit(len_bytes.min(share_bytes.unwrap_or(usize::MAX)));
    }

    /// As [`Dataset::export`].
    pub fn export(
        &mut self,
        unix_ms: i64,
        seed: u64,
        read: &transfer::Read,
    ) -> transfer::TransferResponse {
        self.registers.dataset_mut().export(UnixMs(unix_ms), seed, read)
    }

    /// As [`Dataset::keep_export_to`].
    pub fn keep_export_to(&mut self, to: Option<quorate_types::GroupId>) {
        self.registers.dataset_mut().keep_export_to(to);
    }

    /// The versions of these keys on this replica, for `WATCH`. `seed` is random.
    pub fn watch(&mut self, unix_ms: i64, seed: u64, keys: Vec<(u16, Bytes)>) -> Vec<Watched> {
        let epoch = *self.watch_epoch.get_or_insert(seed);
        let watched = |(database, key): (u16, Bytes)| {
            let version = self.dataset().version(database, &key, UnixMs(unix_ms));
            Watched { epoch, database, key, version }
        };
        keys.into_iter().map(watched).collect()
    }

    /// Whether this replica has returned the version, and no command or merge has changed its key
    /// since.
    #[must_use]
    pub fn is_unchanged(&self, unix_ms: i64, watched: &Watched) -> bool {
        self.terms.has_local_conditions
            && self.watch_epoch == Some(watched.epoch)
            && self.dataset().version(watched.database, &watched.key, UnixMs(unix_ms))
                == watched.version
    }

    /// The dataset that clients read.
    #[must_use]
    pub fn dataset(&self) -> &Dataset {
        self.registers.dataset()
    }

    /// Evaluates a transaction, or commands that arrived together. Each sees the effects of those
    /// before it. All that they write is one update, named by `dot`. Randomness comes from `seed`.
    ///
    /// # Errors
    /// [`TableError`] if a row cannot be read.
    ///
    /// # Panics
    /// If a command's database does not exist.
    pub fn evaluate(
        &mut self,
        tables: &dyn Read,
        dot: Dot,
        unix_ms: i64,
        seed: u64,
        commands: &[Command],
    ) -> Result<Evaluated, TableError> {
        self.evaluate_some(tables, dot, unix_ms, seed, commands, usize::MAX)
    }

    /// As [`MergedData::evaluate`], but postpones a command that [may be
    /// costly](quorate_redis_data::Spec::may_be_costly), and all that follow, once the replies have
    /// `max_bytes` or the work corresponds to that.
    ///
    /// # Errors
    /// [`TableError`] if a row cannot be read.
    ///
    /// # Panics
    /// If a command's database does not exist.
    pub fn evaluate_some(
        &mut self,
        tables: &dyn Read,
        dot: Dot,
        unix_ms: i64,
        seed: u64,
        commands: &[Command],
        max_bytes: usize,
    ) -> Result<Evaluated, TableError> {
        let mut update = self.begin(tables, dot, unix_ms);
        let mut seeds = Rng::new(seed);
        let mut replies = Vec::with_capacity(commands.len());
        let mut len_bytes = 0;
        let steps = self.dataset().steps();
        let is_in_transaction = max_bytes == usize::MAX;

        for (position, command) in commands.iter().enumerate() {
            if position % TOGETHER == 0 {
                self.dataset().read_ahead(commands[position..].iter().take(TOGETHER));
            }

            let work = usize::try_from(self.dataset().steps() - steps).unwrap_or(usize::MAX);
            if len_bytes.max(work.saturating_mul(16)) > max_bytes && command.spec().may_be_costly()
            {
                break;
            }

            let reply = if let Some(refusal) = refusal(command, self.terms) {
                refusal
            } else if command.spec().group == Group::Script {
                self.scripts.execute(
                    self.registers.dataset_mut(),
                    self.terms,
                    UnixMs(unix_ms),
                    seeds.next_u64(),
                    command,
                )
            } else if command.spec().is_read() {
                let reply = self.dataset().read(UnixMs(unix_ms), seeds.next_u64(), command);
                let is_long = len_bytes + reply.len_bytes() > SHORT_LEN_BYTES;
                if is_long
                    && let Err(refusal) =
                        self.dataset().check_replies(len_bytes + reply.memory_bytes())
                {
                    refusal
                } else {
                    reply
                }
            } else if !is_in_transaction
                && self.has_backpressure
                && command.spec().may_take_memory()
            {
                Reply::error(TOO_MUCH_SPILLED)
            } else if !is_in_transaction
                && self.has_too_many_tombstones(std::slice::from_ref(command))
            {
                Reply::error(TOO_MANY_TOMBSTONES)
            } else if !is_in_transaction && self.exceeds_quota(std::slice::from_ref(command)) {
                // A transaction was checked as a whole.
                ResourceLimit::Memory.refusal()
            } else {
                self.write(
                    UnixMs(unix_ms),
                    seeds.next_u64(),
                    command,
                    is_in_transaction,
                    &mut update,
                )?
            };

            len_bytes += reply.len_bytes();
            replies.push(reply);
        }

        // A cache evicts in the same update that has added data.
        if !update.is_empty() {
            self.evict_into(UnixMs(unix_ms), seeds.next_u64(), &mut update)?;
        }
        Ok(Evaluated { replies, update: self.end(update) })
    }

    /// Limits what commands may add. Updates of other replicas are always merged.
    pub fn set_limit(&mut self, limit: Option<Eviction>) {
        self.quota_bytes = limit.map(|limit| limit.max_memory_bytes);
        self.set_cache_limit(self.cache_max_bytes);
        self.registers.dataset_mut().set_eviction(limit.filter(|limit| limit.policy.evicts()));
    }

    /// Whether merge state takes much of the quota. [`MergedData::forget`] frees its
    /// tombstones.
    #[must_use]
    pub fn must_forget(&self) -> bool {
        let is_much = |quota_bytes| {
            self.registers.merge_state_bytes() as u64 > quota_bytes / QUOTA_PER_CACHED_BYTE
        };
        self.quota_bytes.is_some_and(is_much) && !self.evicts()
    }

    fn evicts(&self) -> bool {
        self.dataset().eviction().is_some()
    }

    /// Evicts some keys on all replicas, if merged updates have exceeded the limit. One replica is
    /// enough to call this.
    ///
    /// # Errors
    /// [`TableError`] if a row cannot be read.
    pub fn evict(
        &mut self,
        tables: &dyn Read,
        dot: Dot,
        unix_ms: i64,
        seed: u64,
    ) -> Result<Option<Update>, TableError> {
        let mut update = self.begin(tables, dot, unix_ms);
        self.evict_into(UnixMs(unix_ms), seed, &mut update)?;
        Ok(self.end(update))
    }

    /// For eviction, the keys of the next merged updates count as used at this time.
    pub fn set_time(&mut self, unix_ms: i64) {
        self.registers.dataset_mut().apply_all(UnixMs(unix_ms), &[]);
    }

    fn evict_into(
        &mut self,
        now: UnixMs,
        seed: u64,
        update: &mut UpdateBuilder<'_>,
    ) -> Result<(), TableError> {
        while update.len_bytes() < EVICTING_LEN_MAX_BYTES / 2
            && self.expiring.front().is_some_and(|(at, _)| self.registers.state().is_stable(*at))
        {
            let (_, key) = self.expiring.pop_front().expect("it was there");
            self.registers.load_expired(update.tables(), &key)?;
            if self.dataset().get(key.database, &key.name).is_none() {
                update.remove_seen(&mut self.registers, key, false)?;
            }
        }

        let dataset = self.registers.dataset_mut();
        if !dataset.must_evict() {
            return Ok(());
        }

        // The dataset only chooses the keys. The update removes them, on all replicas alike.
        dataset.record();
        let effects = dataset.tentatively(|dataset| dataset.evict(now, seed, EVICTED_MAX));
        dataset.stop_recording();

        for effect in effects {
            // The rest of the update is for the names of the removed writes.
            let Some(name) =
                effect.change.key().filter(|_| update.len_bytes() < EVICTING_LEN_MAX_BYTES)
            else {
                break;
            };

            let key = Key::new(effect.database, name);
            let expires = self
                .dataset()
                .get(key.database, name)
                .is_some_and(|held| held.expires_at_ms.is_some());
            if expires {
                self.expiring.push_back((update.stamp(), key.clone()));
            }
            update.remove_seen(&mut self.registers, key, expires)?;
            self.registers.dataset_mut().notify(None, &[effect]);
            self.evicted += 1;
        }
        Ok(())
    }

    /// An estimate from the arguments, before any command of a transaction has run.
    fn exceeds_quota(&self, commands: &[Command]) -> bool {
        let Some(quota_bytes) = self.quota_bytes else { return false };
        let adding = commands.iter().filter(|command| command.spec().may_take_memory());
        let more: usize = adding
            .map(|command| command.len_bytes() + ARGUMENT_BYTES * command.arguments().len())
            .sum();
        more > 0
            && if self.evicts() {
                self.dataset().is_full()
            } else {
                self.memory_bytes() + more as u64 > quota_bytes
            }
    }

    /// A delete leaves a tombstone even if its key does not exist, until all replicas have it. A
    /// flush always passes.
    fn has_too_many_tombstones(&self, commands: &[Command]) -> bool {
        let is_over = |quota_bytes: u64| {
            self.registers.merge_state_bytes() as u64
                > quota_bytes.saturating_add(if self.evicts() {
                    CACHE_TOMBSTONES_MAX_BYTES
                } else {
                    TOMBSTONES_MAX_BYTES
                })
        };
        self.quota_bytes.is_some_and(is_over) && commands.iter().any(writes_key)
    }

    /// How many tombstones a delete of missing data may leave. It frees nothing, so they may exceed
    /// the quota only by a quarter.
    fn room_for_tombstones(&self, command: &Command) -> Option<u64> {
        if self.has_backpressure {
            return writes_key(command).then_some(0);
        }

        let quota_bytes =
            self.quota_bytes.filter(|_| !self.evicts() && command.first_key().is_some())?;
        let used_bytes = self.memory_bytes() + command.len_bytes() as u64;
        let room_bytes = quota_bytes.saturating_add(quota_bytes / 4).saturating_sub(used_bytes);
        Some(room_bytes / ARGUMENT_BYTES as u64)
    }

    /// The error if these commands together exceed the quota, or the budget of one request. Changes
    /// nothing.
    ///
    /// # Panics
    /// If a command's database does not exist.
    pub fn transaction_refusal(
        &mut self,
        unix_ms: i64,
        seed: u64,
        commands: &[Command],
    ) -> Option<Reply> {
        if let Some(script) = commands.iter().find(|command| command.spec().group == Group::Script)
        {
            return Some(self.terms.error(
                script.spec().name,
                "a script is refused only once it writes: run it outside of MULTI",
            ));
        } else if self.has_backpressure && self.may_add_rows(UnixMs(unix_ms), seed, commands) {
            return Some(Reply::error(TOO_MUCH_SPILLED));
        } else if self.has_too_many_tombstones(commands) {
            return Some(Reply::error(TOO_MANY_TOMBSTONES));
        } else if self.exceeds_quota(commands) {
            return Some(ResourceLimit::Memory.transaction_refusal());
        }

        let may_exceed =
            commands.len() > 1024 || commands.iter().any(|command| command.spec().may_be_costly());
        may_exceed
            .then(|| self.registers.dataset_mut().refusal(UnixMs(unix_ms), seed, commands))
            .flatten()
    }

    /// Whether backpressure would refuse one of these commands alone. Only its execution shows
    /// whether a delete finds its data. Changes nothing.
    fn may_add_rows(&mut self, now: UnixMs, seed: u64, commands: &[Command]) -> bool {
        self.published.extend(self.registers.dataset_mut().take_published());
        let published = self.published.len();
        let steps = self.dataset().steps();

        for command in commands {
            if !writes_key(command) || refusal(command, self.terms).is_some() {
                continue;
            }
            let work = usize::try_from(self.dataset().steps() - steps).unwrap_or(usize::MAX);
            // A move that changes nothing now can succeed after an earlier command.
            if command.spec().may_take_memory() || moves_data(command) || work > TRIED_STEPS_MAX {
                return true;
            }

            let Ok(by_name) = removal_by_name(self.dataset(), now, command).transpose() else {
                continue;
            };
            let attempt = self.try_out(now, seed, by_name.as_ref().unwrap_or(command), 0, Some(0));
            self.published.truncate(published);
            if attempt.reply == Reply::error(TOO_MUCH_SPILLED) {
                return true;
            }
        }
        false
    }

    /// Reads an update of another replica, for [`MergedData::merge_decoded`].
    ///
    /// # Errors
    /// [`DecodeError`] if `body` is damaged, or from a newer version.
    pub fn decode(&self, dot: Dot, time: u64, body: &Bytes) -> Result<DecodedUpdate, DecodeError> {
        DecodedUpdate::new(dot, time, body, self.dataset().databases())
    }

    /// Whether [`MergedData::merge_rows`] can read these rows, and none has a time after `latest`.
    #[must_use]
    pub fn can_merge_rows(&self, rows: &Bytes, latest: u64) -> bool {
        let deltas = codec::decode(rows, Stamp::NEVER, self.dataset().databases());
        deltas.is_ok_and(|deltas| newest(&deltas) <= latest)
    }

    /// Deletes at most `limit` keys that expired before `before_ms`. Clients do not see expired
    /// keys, so this only frees memory, on all replicas.
    ///
    /// One replica is enough to call this. The clocks of all replicas must have passed `before_ms`,
    /// and all updates that they made before must be merged here, because one of them may extend
    /// the key's time to live.
    ///
    /// # Errors
    /// [`TableError`] if a row cannot be read.
    pub fn delete_expired(
        &mut self,
        tables: &dyn Read,
        dot: Dot,
        unix_ms: i64,
        before_ms: i64,
        limit: usize,
    ) -> Result<Option<Update>, TableError> {
        let mut update = self.begin(tables, dot, unix_ms);
        for _ in 0..limit {
            let Some(key) = self.registers.expired(before_ms.min(unix_ms)) else { break };
            self.expire(key, &mut update)?;
        }
        Ok(self.end(update))
    }

    fn expire(&mut self, key: Key, update: &mut UpdateBuilder<'_>) -> Result<(), TableError> {
        self.registers.load_expired(update.tables(), &key)?;
        if self.dataset().get(key.database, &key.name).is_some() {
            self.dataset().count_expired();
        }

        let change = Change::Expire { key: Bytes::copy_from_slice(&key.name) };
        self.registers.dataset_mut().notify(None, &[Effect { database: key.database, change }]);
        update.write(&mut self.registers, Write::Expire { key })
    }

    /// Merges an update of another replica. After a restart, also merges this replica's own
    /// updates.
    ///
    /// # Errors
    /// [`TableError`] if `body` is damaged, or a row cannot be read.
    pub fn merge(
        &mut self,
        tables: &dyn Read,
        dot: Dot,
        time: u64,
        body: &Bytes,
    ) -> Result<(), TableError> {
        let update = self.decode(dot, time, body).map_err(rows::corrupt)?;
        self.merge_decoded(tables, update)
    }

    /// Merges an update that was read before.
    ///
    /// # Errors
    /// [`TableError`] if a row cannot be read.
    pub fn merge_decoded(
        &mut self,
        tables: &dyn Read,
        update: DecodedUpdate,
    ) -> Result<(), TableError> {
        self.observe(update.time);
        self.merge_deltas(tables, update.deltas)
    }

    /// Merges rows that another replica read with [`crate::rows_since`].
    ///
    /// # Errors
    /// [`TableError`] if they are damaged, or a row of this replica cannot be read.
    pub fn merge_rows(&mut self, tables: &dyn Read, rows: &Bytes) -> Result<(), TableError> {
        let deltas = self.decode_rows(rows)?;
        self.unfinished = deltas.last().and_then(Delta::key).cloned();
        self.merge_deltas(tables, deltas)
    }

    /// Passes what updates outside of `version` have written here to `keep`, in chunks for
    /// [`MergedData::merge_rows`]. These writes stay when the rows of another replica with this
    /// version replace the data.
    ///
    /// # Errors
    /// [`TableError`] if a row cannot be read, or `keep` fails.
    pub fn rows_without(
        &self,
        tables: &dyn Read,
        version: &VersionVector,
        keep: &mut dyn FnMut(Bytes) -> Result<(), TableError>,
    ) -> Result<(), TableError> {
        let mut chunk = codec::Encoder::new(Stamp::NEVER);
        for delta in self.registers.deltas_without(tables, version) {
            chunk.put(&delta?);
            if chunk.len_bytes() >= rows::CHUNK_LEN_BYTES {
                keep(chunk.finish())?;
            }
        }
        keep(chunk.finish())
    }

    /// An empty replica with the same settings, clock and subscriber interest.
    #[must_use]
    pub fn emptied(&self) -> MergedData {
        MergedData {
            registers: self.registers.emptied(),
            scripts: Scripts::default(),
            expiring: VecDeque::new(),
            unfinished: None,
            published: Vec::new(),
            watch_epoch: None,
            ..*self
        }
    }

    /// Deletes tombstones and [releases](MergedData::release) elements, because every replica has
    /// the updates in `stable`.
    ///
    /// All updates that a replica made before it had these must be merged here.
    pub fn forget(&mut self, stable: &VersionVector) {
        self.registers.forget(stable);
    }

    /// The clock that gives updates their times. It has seen the times of all merged updates.
    #[must_use]
    pub fn clock(&self) -> HybridClock {
        self.clock
    }

    /// Makes sure that future updates have a later time.
    pub fn observe(&mut self, time: u64) {
        bug!(TIME_BEHIND_SEEN, return);
        self.clock.observe(time);
    }

    /// The sizes of all databases, in order.
    pub fn sizes(&self) -> impl Iterator<Item = DatabaseSize> {
        self.dataset().sizes()
    }

    /// As [`Dataset::set_interest`].
    pub fn set_interest(&mut self, interest: Arc<dyn SubscriberInterest>) {
        self.registers.dataset_mut().set_interest(Some(interest));
    }

    /// As [`Dataset::declare_notifications`].
    pub fn declare_notifications(&mut self, declared: Option<Notifications>) {
        self.registers.dataset_mut().declare_notifications(declared);
    }

    /// As [`Dataset::set_memory_meter`].
    pub fn set_memory_meter(&mut self, meter: Option<Arc<dyn MemoryMeter>>) {
        self.registers.dataset_mut().set_memory_meter(meter);
    }

    /// As [`Dataset::set_request_limit`].
    pub fn set_request_limit(&mut self, limit: RequestLimit) {
        self.registers.dataset_mut().set_request_limit(limit);
    }

    /// As [`Dataset::take_published`]. These are the notifications about this replica's own
    /// changes.
    pub fn take_published(&mut self) -> Vec<Message> {
        self.published.extend(self.registers.dataset_mut().take_published());
        std::mem::take(&mut self.published)
    }

    /// As [`Dataset::lookups`].
    #[must_use]
    pub fn lookups(&self) -> Lookups {
        self.dataset().lookups()
    }

    /// As [`Dataset::memory_bytes`], plus the merge state that is in memory.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        self.dataset().memory_bytes() + self.registers.merge_state_bytes() as u64
    }

    /// The number of registers, including tombstones and spilled rows.
    #[must_use]
    pub fn registers(&self) -> usize {
        self.registers.len()
    }

    /// The number of tombstones and spilled rows. Some can be counted twice.
    #[must_use]
    pub fn tombstones(&self) -> usize {
        self.registers.state().tombstones() + self.registers.spilled()
    }

    /// A hash of everything that clients see. Replicas that have the same updates have the same
    /// hash. Reading it costs nothing.
    #[must_use]
    pub fn state_hash(&self) -> StateHash {
        self.registers.hash()
    }

    /// Panics if an invariant is broken. For tests and simulations.
    pub fn check_invariants(&self, tables: &dyn Read) {
        self.registers.check_invariants(tables);
    }

    fn begin<'a>(&self, tables: &'a dyn Read, dot: Dot, unix_ms: i64) -> UpdateBuilder<'a> {
        // The clock advances only in `end`, if the update has written something.
        let timestamp = Timestamp { time: self.clock.clone().next(unix_ms), replica: dot.replica };
        UpdateBuilder::new(tables, Stamp { timestamp, sequence: dot.sequence, position: 0 })
    }

    fn end(&mut self, update: UpdateBuilder<'_>) -> Option<Update> {
        let update = update.finish()?;
        self.clock.observe(update.time);
        Some(update)
    }

    /// Evaluates a command that can write, and adds its deltas to the update.
    fn write(
        &mut self,
        now: UnixMs,
        seed: u64,
        command: &Command,
        is_in_transaction: bool,
        update: &mut UpdateBuilder<'_>,
    ) -> Result<Reply, TableError> {
        // The command must find an expired value, to remove it before a new one takes its place.
        if self.registers.spilled() > 0 {
            for name in command.keys() {
                self.registers
                    .load_expired(update.tables(), &Key::new(command.database(), name))?;
            }
        }

        let by_name = match removal_by_name(self.dataset(), now, command).transpose() {
            Ok(by_name) => by_name,
            Err(refusal) => return Ok(refusal),
        };

        if by_name.as_ref().is_some_and(|named| {
            update.len_bytes() + update_len_bytes(named) > UPDATE_LEN_MAX_BYTES
        }) {
            return Ok(Reply::error(
                "ERR nothing was done: a keyspace without a leader cannot remove so many members at once: use a \
                 smaller range",
            ));
        }

        // A transaction was checked as a whole.
        let tombstones_max = self.room_for_tombstones(command).filter(|_| !is_in_transaction);
        let Attempt { reply, writes } = self.try_out(
            now,
            seed,
            by_name.as_ref().unwrap_or(command),
            update.len_bytes(),
            tombstones_max,
        );

        let has_increment = writes.iter().any(|write| matches!(write, Write::Add { .. }));
        for write in writes {
            // A leaderboard also writes to keys that its command does not name.
            if let Some(key) = write.extended_key()
                && self.registers.load_expired(update.tables(), key)?
            {
                update.write(&mut self.registers, Write::RemoveSeen { key: key.clone() })?;
            }
            update.write(&mut self.registers, write)?;
        }

        // The dataset has added the increment to the visible value, the register to this replica's
        // share. With fractions, the results can differ in the last digit. The register's result
        // wins.
        Ok(match (reply, update.take_sum().filter(|_| has_increment)) {
            (Reply::Bulk(_), Some(Value::Bytes(sum))) => Reply::Bulk(Bytes::copy_from_slice(&sum)),
            (Reply::Double(_), Some(Value::Score(sum))) => Reply::Double(sum.get()),
            (Reply::Error(text), _)
                if text == errors::NOT_INTEGER || text == errors::FIELD_NOT_INTEGER =>
            {
                self.count_beyond_range(command, update)?.unwrap_or(Reply::Error(text))
            }
            (reply, _) => reply,
        })
    }

    /// Evaluates a command in the dataset, and undoes it. Its writes are then merged like those of
    /// other replicas: that needs the values that they replace, which only the dataset has.
    fn try_out(
        &mut self,
        now: UnixMs,
        seed: u64,
        command: &Command,
        update_len_bytes: usize,
        tombstones_max: Option<u64>,
    ) -> Attempt {
        let is_decided = self.terms.has_local_conditions && conflict(command).is_some();
        // A cache evicts only at the end of an update.
        let room_bytes = self.quota_bytes.map(|quota| match self.evicts() {
            true => quota.saturating_mul(2).saturating_sub(self.dataset().memory_bytes()),
            false => quota.saturating_sub(self.memory_bytes()),
        });

        let dataset = self.registers.dataset_mut();
        let len_before = dataset.memory_bytes();
        dataset.record();
        let before = dataset.savepoint();
        let InDataset { outcome, effects } = dataset.evaluate(now, seed, command);
        let Outcome::Reply(reply) = outcome else { unreachable!("blocking commands are refused") };

        let rewritten_bytes = effects
            .iter()
            .filter_map(rewritten)
            .filter_map(|key| Some(dataset.get(key.database, &key.name)?.value.memory_bytes()))
            .max();
        let mut refusal =
            (rewritten_bytes > Some(REWRITTEN_MAX_BYTES)).then(|| Reply::error(TOO_MUCH));

        let mut writer = Writer { dataset, now, writes: Vec::new() };
        writer.expired(&effects);
        if !reply.is_error() && refusal.is_none() {
            if is_decided {
                writer.decided(&effects, &reply);
            } else {
                writer.command(command, &effects);
            }
        }
        let writes = writer.writes;

        // The arguments of these do not show how much they write.
        if is_decided || matches!(command.spec().group, Group::Bitmap | Group::HyperLogLog) {
            let len_bytes: usize =
                writes.iter().map(|write| write.len_bytes() + ARGUMENT_BYTES).sum();
            if update_len_bytes + len_bytes > UPDATE_LEN_MAX_BYTES {
                refusal = Some(Reply::error(TOO_MUCH));
            } else if room_bytes.is_some_and(|room_bytes| {
                dataset.memory_bytes() > len_before.saturating_add(room_bytes)
            }) {
                refusal = Some(ResourceLimit::Memory.refusal());
            }
        }

        let is_refused_move = self.has_backpressure && moves_data(command);
        if tombstones_max.is_some_and(|max| writes.len() as u64 > max)
            && (is_refused_move || misses_data(command, &reply, &effects, &writes))
        {
            let text = if self.has_backpressure { TOO_MUCH_SPILLED } else { TOO_MANY_TOMBSTONES };
            refusal.get_or_insert_with(|| Reply::error(text));
        }

        // Subscribers hear only of commands that take effect.
        if refusal.is_none() {
            self.published.extend(dataset.take_published());
        }
        dataset.retract(before);
        dataset.stop_recording();
        match refusal {
            Some(reply) => Attempt { reply, writes: Vec::new() },
            None => Attempt { reply, writes },
        }
    }

    /// Concurrent increments can add up to more than 64 bits, which the dataset does not take for
    /// an integer. Such a counter can still count toward zero. `None` if the command is not about
    /// one.
    fn count_beyond_range(
        &mut self,
        command: &Command,
        update: &mut UpdateBuilder<'_>,
    ) -> Result<Option<Reply>, TableError> {
        let Some((id, amount)) = increment(command) else { return Ok(None) };
        let count = show::value(self.dataset(), &id).and_then(|value| value.integer());
        let Some(count) = count.filter(|count| i64::try_from(*count).is_err()) else {
            return Ok(None);
        };

        if self
            .registers
            .get(update.tables(), &id)?
            .is_none_or(|register| register.shares.is_empty())
        {
            return Ok(None);
        }
        if count.signum() == i128::from(amount.signum()) {
            return Ok(Some(Reply::error(
                "ERR increment or decrement would overflow: concurrent increments have taken the counter beyond 64 \
                 bits: count toward zero, or write a new value",
            )));
        }

        let text = |number: i128| Value::Bytes(number.to_string().as_bytes().into());
        let expiry = show::value(self.dataset(), &RegisterId::expiry(id.key.clone(), id.kind))
            .unwrap_or_default();
        let sum = count + i128::from(amount);
        let effect = show::effect(&id, &text(sum), Expiry::Kept);
        update.write(
            &mut self.registers,
            Write::Add { id, combine: Combine::Sum, amount: text(amount.into()), expiry },
        )?;
        update.take_sum();
        self.registers.dataset_mut().notify(Some(command), &[effect]);

        Ok(Some(
            i64::try_from(sum)
                .map_or_else(|_| Reply::BigNumber(sum.to_string().into()), Reply::Integer),
        ))
    }

    fn decode_rows(&mut self, rows: &Bytes) -> Result<Vec<Delta>, TableError> {
        let deltas =
            codec::decode(rows, Stamp::NEVER, self.dataset().databases()).map_err(rows::corrupt)?;
        self.observe(newest(&deltas));
        Ok(deltas)
    }

    fn merge_deltas(&mut self, tables: &dyn Read, deltas: Vec<Delta>) -> Result<(), TableError> {
        let mut deltas = deltas.into_iter();
        while !deltas.as_slice().is_empty() {
            let next = deltas.as_slice().iter().take(TOGETHER).filter_map(Delta::key);
            self.dataset().read_keys_ahead(next.map(|key| (key.database, &*key.name)));

            for delta in deltas.by_ref().take(TOGETHER) {
                self.registers.merge(tables, delta)?;
            }
        }
        Ok(())
    }
}

/// Whether a command writes to keys that it names, unlike a flush.
fn writes_key(command: &Command) -> bool {
    !command.spec().is_read() && command.first_key().is_some()
}

/// Whether a command writes its data to another place. Redis does not count that as growth, but
/// here it leaves tombstones at the old one.
fn moves_data(command: &Command) -> bool {
    matches!(command.spec().name, "move" | "rename" | "renamenx" | "smove")
}

/// Whether a command changes nothing here, or names much more than it finds.
fn misses_data(command: &Command, reply: &Reply, effects: &[Effect], writes: &[Write]) -> bool {
    let named = writes.len().min(command.arguments().len());
    // One effect can remove many elements. The reply of a delete is their number, or their values.
    let removed = match reply {
        Reply::Integer(count) => usize::try_from(*count).unwrap_or(0),
        Reply::Array(values) => {
            values.iter().filter(|value| matches!(value, Reply::Bulk(_))).count()
        }
        _ => 0,
    };
    effects.is_empty() || named.saturating_sub(effects.len().max(removed)) > MISSING_MAX
}

/// The newest time in `deltas`; 0 if there is none.
fn newest(deltas: &[Delta]) -> u64 {
    deltas
        .iter()
        .flat_map(Delta::stamps)
        .map(|stamp| stamp.timestamp.time)
        .max()
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::{MergedData, TOO_MUCH_SPILLED, Terms};
    use quorate_redis_data::Command;
    use quorate_resp::Reply;
    use quorate_table::MemoryTables;
    use quorate_types::{Bytes, Dot, NodeId, ReplicaId};

    fn command(text: &str) -> Command {
        let args = text.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect();
        Command::parse(args, 0).expect("a command")
    }

    fn reply(data: &mut MergedData, sequence: u64, text: &str) -> Reply {
        let commands = [command(text)];
        let dot = Dot { replica: ReplicaId { node: NodeId(1), incarnation: 1 }, sequence };
        let evaluated = data.evaluate_some(&MemoryTables::new(), dot, 1, 0, &commands, 1 << 20);
        evaluated.expect("readable").replies.remove(0)
    }

    #[test]
    fn backpressure_refuses_a_transaction_that_makes_its_move_possible() {
        let mut data = MergedData::new(2, "causal");
        data.set_terms(Terms { has_local_conditions: true, ..data.terms() });
        assert_eq!(reply(&mut data, 1, "SADD old member"), Reply::Integer(1));
        assert_eq!(reply(&mut data, 2, "SADD new member"), Reply::Integer(1));

        data.set_backpressure(true);
        let commands = ["DEL new", "RENAMENX old new"].map(command);
        assert_eq!(data.transaction_refusal(1, 0, &commands), Some(Reply::error(TOO_MUCH_SPILLED)));
    }

    #[test]
    fn backpressure_refuses_moves() {
        let mut data = MergedData::new(2, "causal");
        data.set_terms(Terms { has_local_conditions: true, ..data.terms() });
        assert_eq!(reply(&mut data, 1, "SADD old member"), Reply::Integer(1));

        data.set_backpressure(true);
        for text in ["RENAME old new", "RENAMENX old new", "SMOVE old new member", "MOVE old 1"] {
            assert_eq!(reply(&mut data, 2, text), Reply::error(TOO_MUCH_SPILLED), "{text}");
        }
        assert_eq!(reply(&mut data, 2, "SREM old member"), Reply::Integer(1));
    }
}
