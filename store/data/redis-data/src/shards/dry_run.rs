//! Evaluates commands with the values of several shards of a keyspace, without changing anything.
//!
//! **Problem:** a shard has only its own keys, but `RENAME` or a script can need those of other
//! shards, too. **Idea:** the caller has read all values. For a moment, they replace what this
//! shard has. The result says what the commands would change.
//!
//! **Invariant:** each shard has a clock of its own. So expiries are sent as the remaining time,
//! and an expiry that the commands do not change is not sent.

use crate::command::Command;
use crate::commands::leaderboard::is_leaderboard;
use crate::databases::effect::{Change, Effect};
use crate::databases::entry::UnixMs;
use crate::databases::wall_clock::FrozenClock;
use crate::dataset::Dataset;
use crate::execution::evaluate::Transaction;
use crate::refusal::{Lacking, Refusal};
use crate::scope::{Calls, DryRunKeys, Key};
use crate::shards::in_shard::{silent, too_large};
use crate::shards::shard_request::{DryRun, DryRunInput};
use crate::value::{Receipt, Stream, Value};
use bytes::Bytes;
use quorate_resp::Reply;
use std::collections::{BTreeMap, BTreeSet};

/// Creates a key that remains for `left_ms`, or forever if this is negative.
fn restore(database: u16, key: Bytes, dumped: Bytes, left_ms: i64) -> Command {
    // 0 would mean forever.
    let left_ms = if left_ms < 0 { 0 } else { left_ms.max(1) };
    let args = [Bytes::from_static(b"RESTORE"), key, left_ms.to_string().into(), dumped];
    silent(database, args.into_iter().chain([Bytes::from_static(b"REPLACE")]).collect())
}

/// The options of `RESTORE` for the messages of `XADD IDMP`, which `DUMP` does not contain.
fn receipt_options(stream: &Stream, now: UnixMs) -> impl Iterator<Item = Bytes> {
    stream.receipts(now.0).flat_map(move |(producer, Receipt { message, id, at_ms })| {
        let age_ms = now.0.saturating_sub(*at_ms).to_string();
        ["IDMP".into(), producer.clone(), message.clone(), id.to_string().into(), age_ms.into()]
    })
}

/// The keys whose values these effects change.
fn changed_keys(effects: &[Effect]) -> BTreeSet<Key> {
    let mut changed = BTreeSet::new();
    for Effect { database, change } in effects {
        match change {
            Change::Copy { to_database, to, .. } => changed.extend([(*to_database, to.clone())]),
            Change::Move { key, to_database } => {
                changed.extend([(*database, key.clone()), (*to_database, key.clone())]);
            }
            change => changed
                .extend(change.keys().map(|key| (*database, key.cloned().unwrap_or_default()))),
        }
    }
    changed
}

fn known_keys(input: &DryRunInput) -> DryRunKeys {
    let mut keys = DryRunKeys::default();
    keys.copied.extend(input.values.iter().map(Command::database_key));
    keys.large.extend(input.large.iter().map(|key| (key.clone(), Calls::default())));
    for command in &input.rehearsed {
        if let Some(calls) = keys.large.get_mut(&command.database_key()) {
            calls.expected.push_back(command.to_call());
        }
    }
    keys
}

fn lacking(keys: DryRunKeys, clock: FrozenClock) -> Refusal {
    let guessed = keys
        .large
        .into_values()
        .filter(|calls| calls.made.iter().any(|call| call.rehearsal.is_none()));
    let calls = guessed.flat_map(|calls| calls.made).collect();
    let keys = keys.lacking.into_inner().into_iter().collect();
    Refusal::Incomplete(Box::new(Lacking { keys, calls, clock }))
}

impl Dataset {
    /// For each key, a command that brings it into its current state. It leaves out values from
    /// `value_max_bytes` on, and those with which the sum would exceed `len_max_bytes`.
    ///
    /// # Errors
    /// If a value needs more memory than a request may use.
    ///
    /// # Panics
    /// If a database does not exist.
    pub fn read_values(
        &self,
        now: UnixMs,
        keys: &[Key],
        value_max_bytes: usize,
        mut len_max_bytes: usize,
    ) -> Result<Vec<Command>, Refusal> {
        let mut values = Vec::with_capacity(keys.len());
        for (database, key) in keys {
            let value = self.live(*database, key, now).map(|entry| entry.value);
            let len_bytes = value.map_or(0, Value::memory_bytes);
            // Commands on a leaderboard use other keys, which no rehearsal watches.
            if len_bytes <= len_max_bytes
                && (len_bytes < value_max_bytes || value.is_none_or(is_leaderboard))
            {
                len_max_bytes -= len_bytes;
                values.push(self.read_value(now, *database, key)?);
            } else if value.is_some_and(is_leaderboard) {
                return Err(Refusal::Error(too_large()));
            }
        }
        Ok(values)
    }

    fn read_value(&self, now: UnixMs, database: u16, key: &Bytes) -> Result<Command, Refusal> {
        let of_key = |name| silent(database, vec![Bytes::from_static(name), key.clone()]);
        let Some(entry) = self.live(database, key, now) else { return Ok(of_key(b"DEL")) };
        let dumped = match self.read(now, 0, &of_key(b"DUMP")) {
            Reply::Bulk(dumped) => dumped,
            error => return Err(Refusal::Error(error)),
        };
        let left_ms = entry.expires_at_ms.map_or(-1, |at_ms| at_ms.saturating_sub(now.0));
        let mut restore = restore(database, key.clone(), dumped, left_ms);
        if let Some(at_ms) = entry.expires_at_ms {
            restore.arguments.extend([
                "DEADLINE".into(),
                at_ms.saturating_add(self.ahead_ms()).to_string().into(),
            ]);
        }
        if let Value::Stream(stream) = entry.value {
            restore.arguments.extend(receipt_options(stream, now));
        }
        Ok(restore)
    }

    /// What commands would do if their keys were as `input` says.
    ///
    /// # Errors
    /// If they lack a key, a reply or a script, or the result would be longer than `len_max_bytes`.
    ///
    /// # Panics
    /// If a command's database does not exist, or recording is off.
    pub fn dry_run(
        &mut self,
        now: UnixMs,
        input: &DryRunInput,
        len_max_bytes: usize,
    ) -> Result<DryRun, Refusal> {
        let clock = input.clock.unwrap_or_else(|| self.clock().freeze(now));
        let next_us = self.clock().replace_next(clock.time_us);
        // The values belong to other shards, which check their own limits when they get the
        // changes.
        let result = self
            .tentatively_without_eviction(|dataset| dataset.run_with(input, clock, len_max_bytes));
        self.clock().replace_next(next_us);
        let len_bytes = result.as_ref().map_or_else(Refusal::len_bytes, DryRun::len_bytes);
        if len_bytes <= len_max_bytes { result } else { Err(Refusal::Error(too_large())) }
    }

    fn run_with(
        &mut self,
        input: &DryRunInput,
        clock: FrozenClock,
        len_max_bytes: usize,
    ) -> Result<DryRun, Refusal> {
        let now = UnixMs(clock.now_ms);
        let of =
            |commands: &[Command]| Transaction { watched: Vec::new(), commands: commands.to_vec() };
        let restored = self
            .evaluate_transaction(now, input.seed, &of(&input.values))
            .outcome
            .of_transaction()?;
        if let Some(error) = restored.into_iter().find(Reply::is_error) {
            return Err(Refusal::Error(error));
        }

        self.begin_entry();
        let published = self.published().count();
        let keys = known_keys(input);
        let expiries: BTreeMap<_, _> =
            keys.copied.iter().filter_map(|key| Some((key.clone(), self.expiry(key)?))).collect();

        *self.scope_mut().dry_run() = Some(Box::new(keys));
        let evaluated = self.evaluate_short(now, input.seed, &of(&input.commands), len_max_bytes);
        let changed = evaluated
            .as_ref()
            .map(|evaluated| changed_keys(&evaluated.effects))
            .unwrap_or_default();
        let of_clients = changed.iter().filter(|(database, _)| *database < self.databases());
        for (database, key) in of_clients {
            self.scope().note_use(*database, key);
        }

        let has_guessed = self.scope().is_guessing();
        let keys = *self.scope_mut().dry_run().take().expect("it was set above");
        if let Some(refusal) = self.take_missing() {
            return Err(refusal);
        }
        if has_guessed {
            return Err(lacking(keys, clock));
        }
        let replies =
            evaluated.ok_or_else(|| Refusal::Error(too_large()))?.outcome.of_transaction()?;

        // These come first, because a large value may have been replaced after them.
        let calls = keys.large.into_values().flat_map(|calls| calls.made);
        let writes = calls
            .filter(|call| call.rehearsal.as_ref().is_some_and(|rehearsal| rehearsal.has_effects));
        let mut changes: Vec<Command> = writes.filter_map(Command::of_call).collect();
        let mut len_bytes = 0;
        for key in keys.copied.iter().filter(|key| self.is_written(key, &changed)) {
            let expiry = expiries.get(key).copied();
            let mut change = self.read_value(now, key.0, &key.1)?;
            if expiry.is_some() && expiry == self.expiry(key) && change.spec.name == "restore" {
                change.arguments.push(Bytes::from_static(b"KEEPTTL"));
            }
            len_bytes += change.len_bytes();
            if len_bytes > len_max_bytes {
                return Err(Refusal::Error(too_large()));
            }
            changes.push(change);
        }
        Ok(DryRun { replies, changes, messages: self.published().since(published).to_vec() })
    }

    /// Readers of a leaderboard wait only for a lock on its name. So the name is written with any
    /// change.
    fn is_written(&self, key: &Key, changed: &BTreeSet<Key>) -> bool {
        changed.contains(key)
            || !changed.is_empty()
                && self.get(key.0, &key.1).is_some_and(|held| is_leaderboard(held.value))
    }

    fn expiry(&self, (database, key): &(u16, Bytes)) -> Option<i64> {
        self.get(*database, key).and_then(|held| held.expires_at_ms)
    }
}
