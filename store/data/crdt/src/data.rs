//! One replica: the dataset, where clients read, and the state, which replicas merge.

use crate::codec::{self, Encoder};
use crate::delta::{Delta, Key, Kind, Part, RegisterId};
use crate::show::{effect, registers};
use crate::stamp::Stamp;
use crate::state::{Changed, MergedState};
use crate::supported::refusal;
use crate::update_size::{UPDATE_LEN_MAX_BYTES, removal_by_name, update_len_bytes};
use crate::value::Value;
use crate::write::Writer;
use quorate_redis_data::pubsub::{Message, SubscriberInterest};
use quorate_redis_data::{
    Change, Command, DatabaseSize, Dataset, Effect, Evaluated as InDataset, Lookups, MemoryMeter, Outcome,
    RequestLimit, UnixMs,
};
use quorate_resp::Reply;
use quorate_types::codec::DecodeError;
use quorate_types::{Bytes, Dot, HybridClock, Rng, StateHash, Timestamp, VersionVector, bug};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Shorter replies need so little memory that they are not checked against the node's limit.
const SHORT_LEN_BYTES: usize = 64 << 10;

/// The result of [`MergedData::evaluate`].
#[derive(Clone, PartialEq, Debug)]
pub struct Evaluated {
    /// One for each command.
    pub replies: Vec<Reply>,
    /// For the other replicas. `None` if the commands wrote nothing; then the dot was not used.
    pub update: Option<Update>,
}

/// Everything that a transaction wrote. Clients of other replicas see all of it or nothing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Update {
    /// The time of its [`Timestamp`].
    pub time: u64,
    pub body: Bytes,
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
    pub fn new(dot: Dot, time: u64, body: &Bytes, databases: u16) -> Result<DecodedUpdate, DecodeError> {
        let timestamp = Timestamp { time, replica: dot.replica };
        let update = Stamp { timestamp, sequence: dot.sequence, position: 0 };
        Ok(DecodedUpdate { time, deltas: codec::decode(body, update, databases)? })
    }

    /// The keys that it changes, some of them several times.
    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.deltas.iter().filter_map(|delta| match delta {
            Delta::Flushed { .. } => None,
            Delta::Deleted { key, .. } => Some(&*key.name),
            Delta::Register { id, .. } => Some(&*id.key.name),
        })
    }
}

/// The Redis data of one replica.
#[derive(Clone, Debug)]
pub struct MergedData {
    dataset: Dataset,
    pub(crate) state: MergedState,
    clock: HybridClock,
    /// All expiry times, with their registers.
    expiring: BTreeSet<(i64, RegisterId)>,
    /// A hash of everything that clients see.
    hash: StateHash,
    /// The declared consistency level, for error messages.
    level: &'static str,
}

impl MergedData {
    /// The keyspace has another level now.
    pub fn set_level(&mut self, level: &'static str) {
        self.level = level;
    }

    /// An empty replica. `level` is the declared consistency level, for error messages.
    ///
    /// # Panics
    /// If `databases` is 0.
    #[must_use]
    pub fn new(databases: u16, level: &'static str) -> MergedData {
        MergedData {
            dataset: Dataset::new(databases),
            state: MergedState::default(),
            clock: HybridClock::default(),
            expiring: BTreeSet::new(),
            hash: StateHash::default(),
            level,
        }
    }

    /// The dataset that clients read.
    #[must_use]
    pub fn dataset(&self) -> &Dataset {
        &self.dataset
    }

    /// Evaluates a transaction, or commands that arrived together. Each sees the effects of those before it. All that
    /// they write is one update, named by `dot`. Randomness comes from `seed`.
    ///
    /// # Panics
    /// If a command's database does not exist.
    pub fn evaluate(&mut self, dot: Dot, unix_ms: i64, seed: u64, commands: &[Command]) -> Evaluated {
        self.evaluate_some(dot, unix_ms, seed, commands, usize::MAX)
    }

    /// As [`MergedData::evaluate`], but postpones a command that [may be
    /// costly](quorate_redis_data::Spec::may_be_costly), and all that follow, once the replies have `max_bytes` or the
    /// work corresponds to that.
    ///
    /// # Panics
    /// If a command's database does not exist.
    pub fn evaluate_some(
        &mut self,
        dot: Dot,
        unix_ms: i64,
        seed: u64,
        commands: &[Command],
        max_bytes: usize,
    ) -> Evaluated {
        let (mut update, mut seeds) = (self.begin(dot, unix_ms), Rng::new(seed));
        let (mut replies, mut len_bytes) = (Vec::with_capacity(commands.len()), 0);
        let steps = self.dataset.steps();
        for command in commands {
            let work = usize::try_from(self.dataset.steps() - steps).unwrap_or(usize::MAX);
            if len_bytes.max(work.saturating_mul(16)) > max_bytes && command.spec().may_be_costly() {
                break;
            }
            let reply = if let Some(refusal) = refusal(command, self.level) {
                refusal
            } else if command.spec().is_read() {
                let reply = self.dataset.read(UnixMs(unix_ms), seeds.next_u64(), command);
                let is_long = len_bytes + reply.len_bytes() > SHORT_LEN_BYTES;
                let checked = is_long.then(|| self.dataset.check_replies(len_bytes + reply.memory_bytes()));
                checked.and_then(Result::err).unwrap_or(reply)
            } else {
                self.write(seeds.next_u64(), command, &mut update)
            };
            len_bytes += reply.len_bytes();
            replies.push(reply);
        }
        Evaluated { replies, update: self.end(update) }
    }

    /// The error if these commands exceed the budget of one request together. Changes nothing.
    ///
    /// # Panics
    /// If a command's database does not exist.
    pub fn transaction_refusal(&mut self, unix_ms: i64, seed: u64, commands: &[Command]) -> Option<Reply> {
        let may_exceed =
            commands.len() > 1024 || commands.iter().any(|command| command.spec().may_be_costly());
        may_exceed.then(|| self.dataset.refusal(UnixMs(unix_ms), seed, commands)).flatten()
    }

    /// Reads an update of another replica, for [`MergedData::merge_decoded`].
    ///
    /// # Errors
    /// [`DecodeError`] if `body` is damaged, or from a newer version.
    pub fn decode(&self, dot: Dot, time: u64, body: &Bytes) -> Result<DecodedUpdate, DecodeError> {
        DecodedUpdate::new(dot, time, body, self.dataset.databases())
    }

    /// Whether [`MergedData::merge_rows`] can read these rows, and none has a time after `latest`.
    #[must_use]
    pub fn can_merge_rows(&self, rows: &Bytes, latest: u64) -> bool {
        let deltas = codec::decode(rows, Stamp::NEVER, self.dataset.databases());
        deltas.is_ok_and(|deltas| newest(&deltas) <= latest)
    }

    /// Deletes at most `limit` keys that expired before `before_ms`. Clients do not see expired keys, so this only
    /// frees memory, on all replicas.
    ///
    /// One replica is enough to call this. The clocks of all replicas must have passed `before_ms`, and all updates
    /// that they made before must be merged here, because one of them may extend the key's time to live.
    pub fn delete_expired(&mut self, dot: Dot, unix_ms: i64, before_ms: i64, limit: usize) -> Option<Update> {
        let mut update = self.begin(dot, unix_ms);
        for _ in 0..limit {
            let first = self.expiring.first().filter(|(at_ms, _)| *at_ms < before_ms.min(unix_ms));
            let Some(key) = first.map(|(_, id)| id.key.clone()) else { break };
            let change = Change::Expire { key: Bytes::copy_from_slice(&key.name) };
            self.dataset.notify(None, &[Effect { database: key.database, change }]);
            let changed = self.commit(&mut update, |writer| writer.expire(key));
            self.show(&changed);
        }
        self.end(update)
    }

    /// Merges an update of another replica. After a restart, also merges this replica's own updates.
    ///
    /// # Errors
    /// [`DecodeError`] if `body` is damaged. Nothing changed.
    pub fn merge(&mut self, dot: Dot, time: u64, body: &Bytes) -> Result<(), DecodeError> {
        let update = self.decode(dot, time, body)?;
        self.merge_decoded(update);
        Ok(())
    }

    /// Merges an update that was read before.
    pub fn merge_decoded(&mut self, update: DecodedUpdate) {
        self.observe(update.time);
        self.merge_deltas(update.deltas);
    }

    /// Merges rows that another replica read with [`crate::rows_since`].
    ///
    /// # Errors
    /// [`DecodeError`] if they are damaged. Nothing changed.
    pub fn merge_rows(&mut self, rows: &Bytes) -> Result<(), DecodeError> {
        let deltas = codec::decode(rows, Stamp::NEVER, self.dataset.databases())?;
        self.observe(newest(&deltas));
        self.merge_deltas(deltas);
        Ok(())
    }

    /// Replaces the data by that of another replica, which has the updates in `version`. `rows` are all of its rows.
    /// What other updates have written here stays.
    ///
    /// # Errors
    /// [`DecodeError`] if the rows are damaged. Nothing changed.
    pub fn replace(&mut self, rows: &[Bytes], version: &VersionVector) -> Result<(), DecodeError> {
        let mut data = self.emptied();
        rows.iter().try_for_each(|rows| data.merge_rows(rows))?;
        let own = self.state.names().filter_map(|id| self.state.get(&id)?.without(version));
        data.merge_deltas(own.collect());
        data.state.take_place_of(&self.state);
        *self = data;
        Ok(())
    }

    /// An empty replica with the same settings, clock and subscriber interest.
    #[must_use]
    pub fn emptied(&self) -> MergedData {
        let mut data = MergedData::new(self.dataset.databases(), self.level);
        data.dataset.set_interest(self.dataset.interest().cloned());
        data.dataset.set_memory_meter(self.dataset.memory_meter().cloned());
        data.clock = self.clock;
        data
    }

    /// Deletes tombstones that are no longer needed, because every replica has the updates in `stable`.
    ///
    /// All updates that a replica made before it had these must be merged here.
    pub fn forget(&mut self, stable: &VersionVector) {
        self.state.forget(stable);
    }

    /// The clock that gives updates their times. It has seen the times of all merged updates.
    #[must_use]
    pub fn clock(&self) -> HybridClock {
        self.clock
    }

    /// Makes sure that future updates have a later time.
    pub fn observe(&mut self, time: u64) {
        bug!(TimeBehindSeen, return);
        self.clock.observe(time);
    }

    /// The sizes of all databases, in order.
    pub fn sizes(&self) -> impl Iterator<Item = DatabaseSize> {
        self.dataset.sizes()
    }

    /// As [`Dataset::set_interest`].
    pub fn set_interest(&mut self, interest: Arc<dyn SubscriberInterest>) {
        self.dataset.set_interest(Some(interest));
    }

    /// As [`Dataset::set_memory_meter`].
    pub fn set_memory_meter(&mut self, meter: Option<Arc<dyn MemoryMeter>>) {
        self.dataset.set_memory_meter(meter);
    }

    /// As [`Dataset::set_request_limit`].
    pub fn set_request_limit(&mut self, limit: RequestLimit) {
        self.dataset.set_request_limit(limit);
    }

    /// As [`Dataset::take_published`]. These are the notifications about this replica's own changes.
    pub fn take_published(&mut self) -> Vec<Message> {
        self.dataset.take_published()
    }

    /// As [`Dataset::lookups`].
    #[must_use]
    pub fn lookups(&self) -> Lookups {
        self.dataset.lookups()
    }

    /// As [`Dataset::memory_bytes`], without what is needed to merge changes.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        self.dataset.memory_bytes()
    }

    /// The number of registers, including tombstones.
    #[must_use]
    pub fn registers(&self) -> usize {
        self.state.len()
    }

    /// The number of tombstones. Some can be counted twice.
    #[must_use]
    pub fn tombstones(&self) -> usize {
        self.state.tombstones()
    }

    /// A hash of everything that clients see. Replicas that have the same updates have the same hash. Reading it costs
    /// nothing.
    #[must_use]
    pub fn state_hash(&self) -> StateHash {
        self.hash
    }

    /// Panics if an invariant is broken. For tests and simulations.
    pub fn check_invariants(&self) {
        self.state.check_invariants();
        let mut visible: BTreeMap<RegisterId, Value> = self.state.visible().collect();
        let mut hash = StateHash::default();
        visible.iter().for_each(|(id, value)| hash.add_item(&codec::visible(id, value)));
        assert_eq!(hash, self.hash, "the hash is up to date");
        let expiring = visible.iter().filter_map(|(id, value)| match value {
            Value::ExpiresAt(at_ms) => Some((*at_ms, id.clone())),
            _ => None,
        });
        assert_eq!(
            expiring.collect::<BTreeSet<_>>(),
            self.expiring,
            "the index of expiry times is up to date"
        );
        visible.retain(|id, _| id.part != Part::Expiry || self.shows(&id.key, id.kind));
        let databases = 0..self.dataset.databases();
        let held = databases.flat_map(|database| {
            self.dataset.entries(database, UnixMs(i64::MIN)).flat_map(move |held| registers(database, held))
        });
        assert_eq!(held.collect::<BTreeMap<_, _>>(), visible, "the dataset shows the state");
    }

    fn begin(&self, dot: Dot, unix_ms: i64) -> UpdateBuilder {
        let time = self.clock.clone().next(unix_ms);
        let timestamp = Timestamp { time, replica: dot.replica };
        let stamp = Stamp { timestamp, sequence: dot.sequence, position: 0 };
        UpdateBuilder { now: UnixMs(unix_ms), stamp, body: Encoder::new(stamp), is_empty: true }
    }

    fn end(&mut self, mut update: UpdateBuilder) -> Option<Update> {
        if update.is_empty {
            return None;
        }
        let time = update.stamp.timestamp.time;
        self.clock.observe(time);
        Some(Update { time, body: update.body.finish() })
    }

    /// Evaluates a command that can write, and adds its deltas to the update.
    fn write(&mut self, seed: u64, command: &Command, update: &mut UpdateBuilder) -> Reply {
        let by_name = match removal_by_name(&self.dataset, update.now, command).transpose() {
            Ok(by_name) => by_name,
            Err(refusal) => return refusal,
        };
        if by_name
            .as_ref()
            .is_some_and(|one| update.body.len_bytes() + update_len_bytes(one) > UPDATE_LEN_MAX_BYTES)
        {
            return Reply::error(
                "ERR nothing was done: a keyspace without a leader cannot remove so many members at once: use a \
                 smaller range",
            );
        }
        let command = by_name.as_ref().unwrap_or(command);
        let InDataset { outcome, effects } = self.dataset.evaluate(update.now, seed, command);
        let Outcome::Reply(reply) = outcome else { unreachable!("blocking commands are refused") };
        for effect in &effects {
            if let Change::Expire { key: name } = &effect.change {
                let key = Key::new(effect.database, name);
                self.commit(update, |writer| writer.expire(key));
            }
        }
        if reply.is_error() {
            return reply;
        }
        let changed = self.commit(update, |writer| writer.command(command, &effects));
        // The dataset has added the increment to the visible value, the state to this replica's share. With fractions,
        // the results can differ in the last digit. The state's result wins.
        let sums: Vec<_> = changed.into_iter().filter(|changed| changed.is_combined).collect();
        self.show(&sums);
        match (reply, sums.last().map(|changed| &changed.after)) {
            (Reply::Bulk(_), Some(Value::Bytes(sum))) => Reply::Bulk(Bytes::copy_from_slice(sum)),
            (Reply::Double(_), Some(Value::Score(sum))) => Reply::Double(sum.get()),
            (reply, _) => reply,
        }
    }

    /// Adds the deltas of `write` to the state and to the update. The dataset must already show them.
    fn commit(&mut self, update: &mut UpdateBuilder, write: impl FnOnce(&mut Writer<'_>)) -> Vec<Changed> {
        let UpdateBuilder { now, stamp, .. } = *update;
        let mut writer =
            Writer { state: &self.state, dataset: &self.dataset, now, stamp, deltas: Vec::new() };
        write(&mut writer);
        let Writer { stamp, deltas, .. } = writer;
        update.stamp = stamp;
        let mut changed = Vec::new();
        for delta in deltas {
            update.is_empty = false;
            update.body.put(&delta);
            self.state.merge(delta, &mut changed);
        }
        self.update_indexes(&changed);
        changed
    }

    pub(crate) fn merge_deltas(&mut self, deltas: Vec<Delta>) {
        let mut changed = Vec::new();
        deltas.into_iter().for_each(|delta| self.state.merge(delta, &mut changed));
        self.update_indexes(&changed);
        self.show(&changed);
    }

    fn update_indexes(&mut self, changed: &[Changed]) {
        for Changed { id, before, after, .. } in changed {
            if let Value::ExpiresAt(at_ms) = before {
                self.expiring.remove(&(*at_ms, id.clone()));
            }
            if let Value::ExpiresAt(at_ms) = after {
                self.expiring.insert((*at_ms, id.clone()));
            }
            if *before != Value::Absent {
                self.hash.remove_item(&codec::visible(id, before));
            }
            if *after != Value::Absent {
                self.hash.add_item(&codec::visible(id, after));
            }
        }
    }

    /// Makes the same changes in the dataset.
    fn show(&mut self, changed: &[Changed]) {
        for change in changed {
            let RegisterId { key, kind, part, .. } = &change.id;
            let puts_element = *part != Part::Expiry && change.after != Value::Absent;
            // A value of another type has already replaced the element that is to be removed.
            if puts_element || self.shows(key, *kind) {
                self.dataset.apply(&effect(change));
            }
            if puts_element {
                self.show_expiry(key, *kind);
            }
        }
    }

    /// Whether the dataset has a value of this type under the key.
    fn shows(&self, key: &Key, kind: Kind) -> bool {
        self.dataset.get(key.database, &key.name).is_some_and(|held| Kind::of(held.value) == Some(kind))
    }

    /// Sets the time to live of a key that may be new in the dataset.
    fn show_expiry(&mut self, key: &Key, kind: Kind) {
        let register = self.state.register(&RegisterId::expiry(key.clone(), kind));
        if let Some(Value::ExpiresAt(at_ms)) = register.map(|register| &register.value) {
            let change = Change::ExpireAt { key: Bytes::copy_from_slice(&key.name), at_ms: *at_ms };
            self.dataset.apply(&Effect { database: key.database, change });
        }
    }
}

/// An update to which commands are added.
struct UpdateBuilder {
    now: UnixMs,
    /// The stamp of its last write.
    stamp: Stamp,
    body: Encoder,
    is_empty: bool,
}

/// The newest time in `deltas`; 0 if there is none.
fn newest(deltas: &[Delta]) -> u64 {
    deltas.iter().flat_map(Delta::stamps).map(|stamp| stamp.timestamp.time).max().unwrap_or_default()
}
