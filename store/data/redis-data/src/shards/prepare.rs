//! Prepares, finishes and decides cross-shard transactions. `locks` describes how they are stored.

use crate::command::Command;
use crate::databases::codec::{decode_effects, encode_effects};
use crate::databases::effect::{Change, Effect, Expiry};
use crate::databases::entry::UnixMs;
use crate::databases::locks::{Locks, Record, TransactionId, VALID};
use crate::dataset::Dataset;
use crate::execution::evaluate::{Evaluated, Outcome, Transaction};
use crate::execution::reserve::ENTRY_FULL;
use crate::shards::request_codec::messages;
use crate::spec::Run;
use crate::value::{StringEncoding, Value};
use bytes::Bytes;
use quorate_resp::Reply;
use quorate_types::bug;
use quorate_types::codec::{Codec, Reader, encode_list};
use std::collections::{BTreeMap, BTreeSet};

/// What a transaction with these effects must lock. Only databases before `databases` have keys of
/// clients.
fn locks(transaction: &Transaction, effects: &[Effect], databases: u16) -> Locks {
    let mut watched = &transaction.watched[..];
    bug!(WATCHED_KEYS_UNLOCKED, watched = &[]);
    let named = transaction
        .commands
        .iter()
        .flat_map(|command| command.keys().map(|key| (key, !command.spec.only_reads())));
    let written = effects.iter().filter(|effect| effect.database < databases);
    let written = written.filter_map(|effect| Some((effect.change.key()?, true)));
    let mut keys = BTreeMap::new();
    for (key, is_written) in
        watched.iter().map(|(_, key, _)| (key, false)).chain(named).chain(written)
    {
        *keys.entry(key.clone()).or_default() |= is_written;
    }
    bug!(READ_KEYS_UNLOCKED, keys.retain(|_, is_written| *is_written));
    let has_all = transaction.commands.iter().any(|command| command.keys().next().is_none());
    Locks { has_all, keys: keys.into_iter().collect() }
}

impl Dataset {
    /// Whether there are prepared transactions or decisions.
    #[must_use]
    pub fn has_prepared(&self) -> bool {
        self.state().prepared_transactions().len() > 0
    }

    /// The prepared transactions of this shard.
    pub fn prepared_transactions(&self) -> impl Iterator<Item = TransactionId> {
        self.state().prepared_transactions().prepared_transactions()
    }

    /// The same with the keys that they lock.
    pub fn prepared_keys(&self) -> impl Iterator<Item = (TransactionId, &[Bytes])> {
        self.state().prepared_transactions().with_keys()
    }

    /// The decisions of this shard that others may not have carried out yet, with these shards.
    pub fn decisions(&self) -> impl Iterator<Item = (TransactionId, &[usize])> {
        self.state()
            .prepared_transactions()
            .decisions()
            .iter()
            .map(|(id, shards)| (*id, &shards[..]))
    }

    /// Whether this shard has decided to commit the transaction, and others may not have finished
    /// it.
    #[must_use]
    pub fn has_decided(&self, id: TransactionId) -> bool {
        self.state().prepared_transactions().decisions().contains_key(&id)
    }

    /// Whether a command must wait until a prepared transaction is finished, because it uses a
    /// locked key.
    #[must_use]
    pub fn is_blocked(&self, command: &Command, now: UnixMs) -> bool {
        if self.state().prepared_transactions().lock_nothing() {
            return false;
        }
        let mut keys = command.keys().peekable();
        let writes = !command.spec.only_reads();
        if keys.peek().is_none() {
            // It deletes all keys, or it would miss those of a transaction that is acknowledged
            // already.
            let reads_all = matches!(command.spec.name, "dbsize" | "keys" | "scan" | "randomkey");
            return matches!(command.spec.run, Run::Write(_))
                || self.state().prepared_transactions().lock_all()
                || reads_all && self.state().prepared_transactions().write_any();
        }
        keys.any(|key| self.is_locked(command.database, key, writes, now))
    }

    /// Whether a prepared transaction or a merge blocks this access to the key. Writers wait for
    /// any lock, readers for a write lock. A read that sees a key as expired must come after all
    /// reads that saw it alive. So once a locked key has expired, readers wait, too.
    #[must_use]
    pub fn is_locked(&self, database: u16, key: &Bytes, writes: bool, now: UnixMs) -> bool {
        if self.state().prepared_transactions().is_locked_by_merge(key) {
            return true;
        }
        let lock = self.state().prepared_transactions().lock(key);
        bug!(LOCKED_KEY_EXPIRES, return lock.is_some_and(|lock| lock.is_written || writes));
        lock.is_some_and(|lock| {
            lock.is_written || writes || self.database(database).overdue(key, now).is_some()
        })
    }

    /// Evaluates the commands of a transaction that another shard decides. The only effect stores
    /// the prepared transaction, which contains their effects and locks their keys. There is no
    /// effect if a watched key has changed. `None` as in [`Dataset::evaluate_short`].
    ///
    /// # Panics
    /// If a command's database does not exist, or recording is off.
    pub fn prepare(
        &mut self,
        now: UnixMs,
        seed: u64,
        id: TransactionId,
        transaction: &Transaction,
        len_max_bytes: usize,
    ) -> Option<Evaluated> {
        let (evaluated, value) = self.tentatively(|dataset| {
            let published = dataset.published().count();
            let evaluated = dataset.evaluate_short(now, seed, transaction, len_max_bytes)?;
            if dataset.is_entry_full() {
                return Some((Evaluated::without_effects(ENTRY_FULL.into()), Vec::new()));
            }
            let mut value = locks(transaction, &evaluated.effects, dataset.databases()).encoded();
            encode_effects(&evaluated.effects, &mut value);
            messages::encode(dataset.published().since(published), &mut value);
            Some((evaluated, value))
        })?;
        if !matches!(evaluated.outcome, Outcome::Reply(Reply::Array(_))) {
            return Some(evaluated);
        }
        let effects = vec![self.put_record(Record::Prepared(id), value)];
        Some(Evaluated { effects, ..evaluated })
    }

    /// Commits or aborts a prepared transaction. Returns all effects, which were applied; none if
    /// there is no such transaction.
    pub fn finish(&mut self, id: TransactionId, commits: bool) -> Vec<Effect> {
        let Some(mut prepare) = self.prepared_record(id) else { return Vec::new() };
        let mut effects = vec![self.remove_record(Record::Prepared(id))];
        if commits {
            let _: Locks = prepare.read().expect(VALID);
            for effect in decode_effects(&mut prepare).expect(VALID) {
                self.apply(&effect);
                self.note_logged(&effect);
                effects.push(effect);
            }
            for message in messages::decode(&mut prepare).expect(VALID) {
                self.publish(message.kind, message.channel, message.payload);
            }
        }
        effects
    }

    /// Finishes all prepared transactions of a shard in a backup, so that it contains exactly the
    /// committed transactions. `decided` collects the decisions. Call this for all shards at one
    /// moment, the last shard first, because the last one decides.
    pub fn finish_all(&mut self, decided: &mut BTreeSet<TransactionId>) {
        decided.extend(self.state().prepared_transactions().decisions().keys());
        bug!(BACKUP_IGNORES_PREPARED, return);
        for id in self.prepared_transactions().collect::<Vec<_>>() {
            self.finish(id, decided.contains(&id));
        }
    }

    /// The effects of the transactions that [`Dataset::finish_all`] would commit. It collects the
    /// decisions in the same way.
    pub(crate) fn committed_effects(&self, decided: &mut BTreeSet<TransactionId>) -> Vec<Effect> {
        decided.extend(self.state().prepared_transactions().decisions().keys());
        let committed = self.prepared_transactions().filter(|id| decided.contains(id));
        committed.flat_map(|id| self.effects_of_prepared(id)).collect()
    }

    /// The effects that a prepared transaction has when it commits.
    ///
    /// # Panics
    /// If it is not prepared here.
    #[must_use]
    pub fn effects_of_prepared(&self, id: TransactionId) -> Vec<Effect> {
        let mut prepare = self.prepared_record(id).expect("the index follows the records");
        let _: Locks = prepare.read().expect(VALID);
        decode_effects(&mut prepare).expect(VALID)
    }

    /// As [`Dataset::finish_all`], but returns the effects of the committed transactions instead of
    /// applying them.
    pub fn take_committed(&mut self, decided: &mut BTreeSet<TransactionId>) -> Vec<Effect> {
        let effects = self.committed_effects(decided);
        for id in self.prepared_transactions().collect::<Vec<_>>() {
            self.remove_record(Record::Prepared(id));
        }
        effects
    }

    fn prepared_record(&self, id: TransactionId) -> Option<Reader> {
        let entry = self.state().transactions().get(&Record::Prepared(id).key())?;
        let Value::String(text) = entry.value else { return None };
        Some(Reader::new(text.to_bytes()))
    }

    /// The effects that a transaction has when it commits, if `effect` stores it as prepared.
    #[must_use]
    pub fn prepared_effects(&self, effect: &Effect) -> Option<Vec<Effect>> {
        let Change::PutString { key, value, .. } = &effect.change else { return None };
        let is_prepared = || matches!(Reader::new(key.clone()).read(), Ok(Record::Prepared(_)));
        let mut prepare = (effect.database == self.transaction_database() && is_prepared())
            .then(|| Reader::new(value.clone()))?;
        prepare.read::<Locks>().and_then(|_| decode_effects(&mut prepare)).ok()
    }

    /// The prepared transaction that `effect` removes. If it commits, its effects follow.
    #[must_use]
    pub fn finished_by(&self, effect: &Effect) -> Option<TransactionId> {
        let Change::Delete { key } = &effect.change else { return None };
        let record = (effect.database == self.transaction_database()).then(|| key.clone())?;
        if let Ok(Record::Prepared(id)) = Reader::new(record).read() { Some(id) } else { None }
    }

    /// Whether a prepared transaction or a merge locks any key.
    #[must_use]
    #[inline]
    pub fn has_locks(&self) -> bool {
        !self.state().prepared_transactions().lock_nothing()
    }

    /// Records that this shard has decided to commit a transaction that these other shards have
    /// prepared. Returns the effect, which was applied.
    pub fn decide(&mut self, id: TransactionId, shards: &[usize]) -> Effect {
        let mut value = Vec::new();
        encode_list(shards, &mut value);
        self.put_record(Record::Decision(id), value)
    }

    /// Forgets a decision that all shards have carried out. Returns the effect, which was applied.
    pub fn forget_decision(&mut self, id: TransactionId) -> Effect {
        self.remove_record(Record::Decision(id))
    }

    fn transaction_database(&self) -> u16 {
        self.script_database() + 1
    }

    pub(super) fn put_record(&mut self, record: Record, value: Vec<u8>) -> Effect {
        let change = Change::PutString {
            key: record.key(),
            value: value.into(),
            encoding: StringEncoding::Auto,
            expiry: Expiry::Never,
        };
        let effect = Effect { database: self.transaction_database(), change };
        self.apply(&effect);
        self.note_logged(&effect);
        effect
    }

    pub(super) fn remove_record(&mut self, record: Record) -> Effect {
        let effect = Effect {
            database: self.transaction_database(),
            change: Change::Delete { key: record.key() },
        };
        self.apply(&effect);
        effect
    }
}

#[cfg(test)]
mod tests {
    use crate::bugs;
    use crate::{Command, Dataset, Transaction, TransactionId, UnixMs};
    use bytes::Bytes;
    use quorate_types::Term;

    #[test]
    fn readers_wait_once_a_read_locked_key_has_expired() {
        let command = |line: &'static str| {
            Command::parse(line.split(' ').map(Bytes::from).collect(), 0).unwrap()
        };
        let waits = || {
            let mut dataset = Dataset::new(1);
            dataset.record();
            let _ = dataset.evaluate(UnixMs(0), 0, &command("SET key 1 PXAT 50"));
            let id = TransactionId { coordinator: 1, term: Term(1), number: 1 };
            let read = Transaction { watched: Vec::new(), commands: vec![command("GET key")] };
            dataset.prepare(UnixMs(0), 0, id, &read, usize::MAX).unwrap();
            [50, 51].map(|now| dataset.is_blocked(&command("GET key"), UnixMs(now)))
        };
        assert_eq!(waits(), [false, true]);
        assert_eq!(bugs::LOCKED_KEY_EXPIRES.inject_into(waits).unwrap(), [false, false]);
    }
}
