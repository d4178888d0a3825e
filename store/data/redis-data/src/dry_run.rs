//! Evaluates commands with the values of several shards of a keyspace, without changing anything.
//!
//! **Problem:** a shard has only its own keys, but `RENAME` or a script can need those of other shards, too. **Idea:**
//! the caller has read all values. For a moment, they replace what this shard has. The result says what the commands
//! would change.
//!
//! **Invariant:** each shard has a clock of its own. So expiries are sent as the remaining time, and an expiry that the
//! commands do not change is not sent.

use crate::command::Command;
use crate::dataset::Dataset;
use crate::entry::UnixMs;
use crate::evaluate::{Evaluated, Outcome, Transaction};
use crate::missing_keys::MissingKeys;
use crate::request::Response;
use bytes::Bytes;
use quorate_resp::Reply;
use std::collections::BTreeSet;

/// The options of `RESTORE` that replace the value, and keep the expiry of the key.
const KEEP_EXPIRY: [&str; 2] = ["REPLACE", "KEEPTTL"];

fn command(database: u16, args: Vec<Bytes>) -> Command {
    Command::parse(args, database).expect("the command exists")
}

impl Command {
    /// Brings a key into the state from the replies to the commands of [`Dataset::read_states`].
    #[must_use]
    pub fn put_state(database: u16, key: Bytes, replies: &[Reply]) -> Command {
        match replies {
            [Reply::Bulk(dumped), Reply::Integer(left_ms)] => {
                restore(database, key, dumped.clone(), *left_ms)
            }
            _ => command(database, vec![Bytes::from_static(b"DEL"), key]),
        }
    }
}

/// Creates a key that remains for `left_ms`, or forever if this is negative.
fn restore(database: u16, key: Bytes, dumped: Bytes, left_ms: i64) -> Command {
    // 0 would mean forever.
    let left_ms = if left_ms < 0 { 0 } else { left_ms.max(1) };
    let args = [Bytes::from_static(b"RESTORE"), key, left_ms.to_string().into(), dumped];
    command(database, args.into_iter().chain([Bytes::from_static(b"REPLACE")]).collect())
}

impl Dataset {
    /// The commands that read the states of these keys. `None` if the values need more memory than this.
    #[must_use]
    pub fn read_states(&self, keys: &[(u16, Bytes)], len_max_bytes: usize) -> Option<Vec<Command>> {
        let values = keys.iter().filter_map(|(database, key)| self.get(*database, key));
        let len_bytes: usize = values.map(|held| held.value.memory_bytes()).sum();
        let read = |(database, key): &(u16, Bytes)| {
            let (database, key) = (*database, key.clone());
            [&b"DUMP"[..], b"PTTL"].map(|name| command(database, vec![Bytes::from_static(name), key.clone()]))
        };
        (len_bytes <= len_max_bytes).then(|| keys.iter().flat_map(read).collect())
    }

    /// The result that commands would have if their keys were in this state. `state` has a [`Command::put_state`] for
    /// each key. The response is a [`Response::DryRun`], [`MissingKeys`] or another error. `None` if it would be longer
    /// than `len_max_bytes`.
    ///
    /// # Panics
    /// If a command's database does not exist, or recording is off.
    pub fn dry_run(
        &mut self,
        now: UnixMs,
        seed: u64,
        state: &[Command],
        commands: &[Command],
        len_max_bytes: usize,
    ) -> Option<Response> {
        let of = |commands: &[Command]| Transaction { watched: Vec::new(), commands: commands.to_vec() };
        let named = |command: &Command| (command.database, command.arguments[1].clone());
        let keys: BTreeSet<(u16, Bytes)> = state.iter().map(named).collect();
        // The values belong to other shards, which check their own limits when they get the changes.
        self.tentatively_without_eviction(|dataset| {
            let put = dataset.evaluate_transaction(now, seed, &of(state));
            let replies_to_put = replies(put.outcome).unwrap_or_else(|refusal| vec![refusal]);
            if let Some(error) = replies_to_put.into_iter().find(Reply::is_error) {
                return Some(Response::Replies(vec![error]));
            }
            dataset.begin_entry();
            let published = dataset.published().count();
            let expiries: Vec<_> = keys.iter().map(|key| dataset.expiry(key)).collect();
            dataset.scope_mut().set_named_keys(Some(keys.clone()));
            let evaluated = dataset.evaluate_short(now, seed, &of(commands), len_max_bytes);
            dataset.scope_mut().set_named_keys(None);
            let missing = dataset.scope_mut().take_missing();
            if !missing.is_empty() {
                return Some(MissingKeys::response(missing));
            }
            let Evaluated { outcome, effects } = evaluated?;
            let replies = match replies(outcome) {
                Ok(replies) => replies,
                Err(refusal) => return Some(Response::Replies(vec![refusal])),
            };
            let changed = effects.iter().flat_map(|effect| {
                let keys = effect.change.keys();
                keys.map(|key| (effect.database, key.cloned().unwrap_or_default()))
            });
            let changed: BTreeSet<(u16, Bytes)> = changed.collect();
            if !changed.is_subset(&keys) {
                let text = "CROSSSLOT this also changes keys that it does not name, such as those of a leaderboard: \
                            put the same {tag} into the names of all keys";
                return Some(Response::Replies(vec![Reply::error(text)]));
            }
            // Their encoding is shorter, so this is only a first check.
            dataset.read_states(&Vec::from_iter(changed.iter().cloned()), len_max_bytes.saturating_mul(4))?;
            let messages = dataset.published().since(published).to_vec();
            let changes = keys.iter().zip(expiries).filter(|(key, _)| changed.contains(key));
            let changes = match changes.map(|(key, before)| dataset.change_to(now, key, before)).collect() {
                Ok(changes) => changes,
                Err(refusal) => return Some(Response::Replies(vec![refusal])),
            };
            let response = Response::DryRun { replies, changes, messages };
            (response.len_bytes() <= len_max_bytes).then_some(response)
        })
    }

    fn expiry(&self, (database, key): &(u16, Bytes)) -> Option<i64> {
        self.get(*database, key).and_then(|held| held.expires_at_ms)
    }

    /// The command that brings a key into its current state. `before` is its expiry in the shard that owns it.
    ///
    /// # Errors
    /// The reply, if there is no memory to read the value.
    fn change_to(&self, now: UnixMs, key: &(u16, Bytes), before: Option<i64>) -> Result<Command, Reply> {
        let read = self.read_states(std::slice::from_ref(key), usize::MAX).unwrap_or_default();
        let replies: Vec<Reply> = read.iter().map(|command| self.read(now, 0, command)).collect();
        if let Some(refusal) = replies.iter().find(|reply| reply.is_error()) {
            return Err(refusal.clone());
        }
        let mut change = Command::put_state(key.0, key.1.clone(), &replies);
        if before.is_some() && before == self.expiry(key) && change.arguments.len() > 4 {
            change.arguments.truncate(4);
            change.arguments.extend(KEEP_EXPIRY.map(|arg| Bytes::from_static(arg.as_bytes())));
        }
        Ok(change)
    }
}

/// The replies of a transaction, or why it was refused.
fn replies(outcome: Outcome) -> Result<Vec<Reply>, Reply> {
    match outcome {
        Outcome::Reply(Reply::Array(replies)) => Ok(replies),
        Outcome::Reply(refusal) => Err(refusal),
        Outcome::WouldBlock { .. } => unreachable!("commands of a transaction never block"),
    }
}
