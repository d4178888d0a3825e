//! Evaluates commands with the values of several shards of a keyspace, without changing anything.
//!
//! **Problem:** a shard has only its own keys, but `RENAME` or a script can need those of other shards, too. **Idea:**
//! the caller has read all values. For a moment, they replace what this shard has. The result says what the commands
//! would change.
//!
//! **Invariant:** each shard has a clock of its own. So expiries are sent as the remaining time, and an expiry that the
//! commands do not change is not sent.

use crate::command::{Command, Mode};
use crate::dataset::Dataset;
use crate::entry::UnixMs;
use crate::evaluate::{Evaluated, Transaction};
use crate::refusal::Refusal;
use crate::shard_request::DryRun;
use crate::value::{Receipt, Stream, Value};
use bytes::Bytes;
use quorate_resp::Reply;
use std::collections::BTreeSet;

fn command(database: u16, args: Vec<Bytes>) -> Command {
    Command { mode: Mode::Silent, ..Command::parse(args, database).expect("the command exists") }
}

fn too_large() -> Refusal {
    Refusal::Error(Reply::error(
        "ERR nothing was done: the keys are in several shards of this keyspace, and their values are too large (16 MiB \
         in total). Put the same {tag} into the names of all keys",
    ))
}

/// Creates a key that remains for `left_ms`, or forever if this is negative.
fn restore(database: u16, key: Bytes, dumped: Bytes, left_ms: i64) -> Command {
    // 0 would mean forever.
    let left_ms = if left_ms < 0 { 0 } else { left_ms.max(1) };
    let args = [Bytes::from_static(b"RESTORE"), key, left_ms.to_string().into(), dumped];
    command(database, args.into_iter().chain([Bytes::from_static(b"REPLACE")]).collect())
}

/// The options of `RESTORE` for the messages of `XADD IDMP`, which `DUMP` does not contain.
fn receipt_options(stream: &Stream, now: UnixMs) -> impl Iterator<Item = Bytes> {
    stream.receipts(now.0).flat_map(move |(producer, Receipt { message, id, at_ms })| {
        let age_ms = now.0.saturating_sub(*at_ms).to_string();
        ["IDMP".into(), producer.clone(), message.clone(), id.to_string().into(), age_ms.into()]
    })
}

impl Dataset {
    /// For each key, a command that brings it into its current state.
    ///
    /// # Errors
    /// If the values need more memory than `len_max_bytes`, or than a request may use.
    ///
    /// # Panics
    /// If a database does not exist.
    pub fn read_values(
        &self,
        now: UnixMs,
        keys: &[(u16, Bytes)],
        len_max_bytes: usize,
    ) -> Result<Vec<Command>, Refusal> {
        let values = keys.iter().filter_map(|(database, key)| self.get(*database, key));
        if values.map(|held| held.value.memory_bytes()).sum::<usize>() > len_max_bytes {
            return Err(too_large());
        }
        let value = |(database, key): &(u16, Bytes)| {
            let read =
                |name| self.read(now, 0, &command(*database, vec![Bytes::from_static(name), key.clone()]));
            match [&b"DUMP"[..], b"PTTL"].map(read) {
                [Reply::Bulk(dumped), Reply::Integer(left_ms)] => {
                    let mut restore = restore(*database, key.clone(), dumped, left_ms);
                    if let Some(Value::Stream(stream)) = self.get(*database, key).map(|held| held.value) {
                        restore.arguments.extend(receipt_options(stream, now));
                    }
                    Ok(restore)
                }
                [error, _] | [_, error] if error.is_error() => Err(Refusal::Error(error)),
                _ => Ok(command(*database, vec![Bytes::from_static(b"DEL"), key.clone()])),
            }
        };
        keys.iter().map(value).collect()
    }

    /// What commands would do if their keys had these [values](Dataset::read_values).
    ///
    /// # Errors
    /// If they lack a key or a script, or the result would be longer than `len_max_bytes`.
    ///
    /// # Panics
    /// If a command's database does not exist, or recording is off.
    pub fn dry_run(
        &mut self,
        now: UnixMs,
        seed: u64,
        values: &[Command],
        commands: &[Command],
        len_max_bytes: usize,
    ) -> Result<DryRun, Refusal> {
        let of = |commands: &[Command]| Transaction { watched: Vec::new(), commands: commands.to_vec() };
        let named = |command: &Command| (command.database, command.arguments[1].clone());
        let keys: BTreeSet<(u16, Bytes)> = values.iter().map(named).collect();
        // The values belong to other shards, which check their own limits when they get the changes.
        self.tentatively_without_eviction(|dataset| {
            let restored = dataset.evaluate_transaction(now, seed, &of(values)).outcome.of_transaction()?;
            restored.into_iter().find(Reply::is_error).map_or(Ok(()), |error| Err(Refusal::Error(error)))?;
            dataset.begin_entry();
            let published = dataset.published().count();
            let expiries: Vec<_> = keys.iter().map(|key| dataset.expiry(key)).collect();
            dataset.scope_mut().set_named_keys(Some(keys.clone()));
            let evaluated = dataset.evaluate_short(now, seed, &of(commands), len_max_bytes);
            dataset.scope_mut().set_named_keys(None);
            dataset.take_missing().map_or(Ok(()), Err)?;
            let Evaluated { outcome, effects } = evaluated.ok_or_else(too_large)?;
            let replies = outcome.of_transaction()?;
            let changed = effects.iter().flat_map(|effect| {
                let keys = effect.change.keys();
                keys.map(|key| (effect.database, key.cloned().unwrap_or_default()))
            });
            let changed: BTreeSet<(u16, Bytes)> = changed.collect();
            if !changed.is_subset(&keys) {
                let text = "CROSSSLOT this also changes keys that it does not name, such as those of a leaderboard: \
                            put the same {tag} into the names of all keys";
                return Err(Refusal::Error(Reply::error(text)));
            }
            let (changed, expiries): (Vec<_>, Vec<_>) =
                keys.iter().cloned().zip(expiries).filter(|(key, _)| changed.contains(key)).unzip();
            // Their encoding is shorter, so this is only a first check.
            let mut changes = dataset.read_values(now, &changed, len_max_bytes.saturating_mul(4))?;
            for ((change, key), before) in changes.iter_mut().zip(&changed).zip(expiries) {
                if before.is_some() && before == dataset.expiry(key) && change.arguments.len() > 4 {
                    change.arguments.push(Bytes::from_static(b"KEEPTTL"));
                }
            }
            let result = DryRun { replies, changes, messages: dataset.published().since(published).to_vec() };
            if result.len_bytes() <= len_max_bytes { Ok(result) } else { Err(too_large()) }
        })
    }

    fn expiry(&self, (database, key): &(u16, Bytes)) -> Option<i64> {
        self.get(*database, key).and_then(|held| held.expires_at_ms)
    }
}
