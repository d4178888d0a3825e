//! The stored data: numbered databases, with their undo log, their locks and their pages.
//!
//! **Problem:** the undo log and the locks must follow every change of a database. **Idea:** one
//! type owns them all, and lends databases only for reading. **Invariant:** keys and values change
//! only when an effect is applied or undone.

use crate::collections::hash_seed::HashSeed;
use crate::collections::incarnation::{Incarnation, Incarnations};
use crate::collections::tracked::Tracked;
use crate::databases::apply::apply;
use crate::databases::database::{Database, HIDDEN_DATABASES};
use crate::databases::effect::{Applied, Change, Effect};
use crate::databases::keys::Keys;
use crate::databases::locks::PreparedTransactions;
use crate::databases::pages::{Pages, Sizes};
use crate::databases::rows::{self, Stored};
use crate::databases::undo_log::UndoLog;
use crate::databases::usage::{Measure, Uses};
use quorate_table::{Batch, Read, TableError};
use quorate_types::{RowHash, StateHash};

/// A point in the history of a [`ReplicatedState`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Position {
    steps: u64,
    next_incarnation: Incarnation,
}

/// What a database with keys adds to the state hash.
pub(crate) fn database_row(number: u16, of_keys: StateHash) -> RowHash {
    RowHash::new().part(&number.to_le_bytes()).part(&of_keys.0.to_le_bytes())
}

/// The default has no database, and allocates nothing.
#[derive(Clone, Default, Debug)]
pub(crate) struct ReplicatedState {
    /// By number. Clients cannot select the last three: those of the function libraries, of the
    /// scripts, and of the cross-shard transactions.
    databases: Tracked<Vec<Database>>,
    /// One for all databases, because an effect can move a key between them.
    undo_log: UndoLog,
    /// An index of the prepared transactions in their database, so that a command finds its locks
    /// without decoding them.
    prepared_transactions: PreparedTransactions,
    /// Where the rows are stored.
    pages: Pages,
}

impl ReplicatedState {
    /// The stored databases, and empty ones until clients can select `databases`.
    pub(crate) fn new(
        Stored { keys, mut incarnations, pages, hash_seed }: Stored,
        databases: u16,
    ) -> ReplicatedState {
        assert!(databases > 0, "a dataset has a database");
        let missing = (usize::from(databases) + HIDDEN_DATABASES).saturating_sub(keys.len());
        let more: Vec<_> =
            (0..missing).map(|_| Keys::new(incarnations.begin(), hash_seed)).collect();
        let all = (0..).zip(keys.into_iter().chain(more));
        let databases: Vec<_> = all.map(|(number, keys)| Database::new(number, keys)).collect();
        let prepared_transactions = PreparedTransactions::of(&databases[databases.len() - 1]);
        ReplicatedState {
            databases: Tracked::new(databases),
            undo_log: UndoLog::new(incarnations, hash_seed),
            prepared_transactions,
            pages,
        }
    }

    pub(crate) fn all(&self) -> &[Database] {
        &self.databases
    }

    /// The databases that clients can select.
    pub(crate) fn selectable(&self) -> &[Database] {
        &self.databases[..self.databases.len().saturating_sub(HIDDEN_DATABASES)]
    }

    /// The database of the libraries.
    pub(crate) fn library(&self) -> &Database {
        &self.databases[self.selectable().len()]
    }

    /// The database of the scripts.
    pub(crate) fn scripts(&self) -> &Database {
        &self.databases[self.selectable().len() + 1]
    }

    /// The database of the prepared transactions and decisions.
    pub(crate) fn transactions(&self) -> &Database {
        &self.databases[self.databases.len() - 1]
    }

    pub(crate) fn database(&self, number: u16) -> &Database {
        &self.databases[usize::from(number)]
    }

    pub(crate) fn prepared_transactions(&self) -> &PreparedTransactions {
        &self.prepared_transactions
    }

    pub(crate) fn meet_lock(&mut self) {
        self.prepared_transactions.meet_lock();
    }

    pub(crate) fn take_met_lock(&mut self) -> bool {
        self.prepared_transactions.take_met_lock()
    }

    pub(crate) fn hash_seed(&self) -> HashSeed {
        self.undo_log.hash_seed
    }

    pub(crate) fn uses(&self) -> &Uses {
        &self.undo_log.uses
    }

    pub(crate) fn set_measure(&mut self, measure: Measure) {
        self.undo_log.uses.measure = measure;
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.databases.iter().map(|database| database.keys().memory_bytes() as u64).sum()
    }

    pub(crate) fn unwritten_len_bytes(&self) -> usize {
        self.databases.iter().map(|database| database.keys().unwritten_len_bytes()).sum()
    }

    /// The databases in which something has an expiry, and their numbers.
    pub(crate) fn with_expiries(&self) -> impl Iterator<Item = (u16, &Database)> {
        (0..).zip(self.all()).filter(|(_, database)| database.next_deadline_ms().is_some())
    }

    /// Whether no prepared transaction has locked the key, and no merge has written a part of it.
    pub(crate) fn is_free(&self, key: &[u8]) -> bool {
        let locks = &self.prepared_transactions;
        locks.lock(key).is_none() && locks.unfinished() != Some(key)
    }

    /// The expiry, the database and the name of the next key that expires and is not locked.
    pub(crate) fn next_to_expire(&self) -> Option<(i64, u16, &[u8])> {
        if self.prepared_transactions.lock_all() {
            return None;
        }
        let next = self.with_expiries().filter_map(|(number, database)| {
            let (at_ms, entry) =
                database.by_expiry().find(|(_, entry)| self.is_free(entry.name))?;
            Some((at_ms, number, entry.name))
        });
        next.min()
    }

    /// When the next field expires whose key is not locked.
    pub(crate) fn next_field_expiry_ms(&self) -> Option<i64> {
        if self.prepared_transactions.lock_all() {
            return None;
        }
        let first = |(_, database): (u16, &Database)| {
            database
                .by_field_expiry()
                .find(|(_, entry)| self.is_free(entry.name))
                .map(|(at_ms, _)| at_ms)
        };
        self.with_expiries().filter_map(first).min()
    }

    pub(crate) fn hash(&self) -> StateHash {
        let mut hash = StateHash::default();
        for (number, database) in
            (0u16..).zip(self.all()).filter(|(_, database)| database.len() > 0)
        {
            hash.add(&database_row(number, database.keys().hash()));
        }
        hash
    }

    pub(crate) fn apply(&mut self, effect: &Effect) -> Applied {
        let applied = apply(&mut self.databases, effect, &mut self.undo_log);
        if applied.changed {
            self.undo_log.end_change();
            if matches!(effect.change, Change::Expire { .. }) {
                self.uses().count_expired();
            }
            if usize::from(effect.database) + 1 == self.databases.len() {
                self.prepared_transactions.follow(&effect.change);
            }
        }
        applied
    }

    pub(crate) fn stage(&mut self, batch: &mut Batch, spare_bytes: u64) -> bool {
        let sizes = Sizes { memory_bytes: self.memory_bytes(), spare_bytes };
        self.undo_log.free_garbage();
        rows::stage(
            &mut self.databases,
            &mut self.pages,
            self.undo_log.incarnations.next(),
            self.undo_log.hash_seed,
            sizes,
            batch,
        )
    }

    pub(crate) fn keep_all_pages(&mut self) {
        self.pages.keep_all();
    }

    /// Drops the keys of clients from memory. Their rows stay current.
    pub(crate) fn release_keys(&mut self) {
        assert!(self.pages.keeps_all(), "a new generation would lack these keys");
        let selectable = self.selectable().len();
        for (number, database) in (0..).zip(&mut self.databases[..selectable]) {
            let keys = Keys::new(database.keys().incarnation(), self.undo_log.hash_seed);
            *database = Database::new(number, keys);
        }
    }

    /// An undo marks what it restores as changed, but not the parts of a stream or of a whole
    /// collection. It also reuses incarnations.
    pub(crate) fn can_stage_beyond(&self, committed: Position) -> bool {
        !self.undo_log.has_collections()
            && committed.next_incarnation == self.undo_log.incarnations.next()
    }

    pub(crate) fn pages(&self) -> &Pages {
        &self.pages
    }

    /// Removes the keys in the buckets from `at` on, and returns them with copies of the functions
    /// and scripts.
    pub(crate) fn split_off(&mut self, at: u8) -> ReplicatedState {
        let pages = self.pages.split_off(at, self.memory_bytes());
        let selectable = self.selectable().len();
        let mut undo_log = self.undo_log.continued();
        // Transactions stay here. With another incarnation, their rows in shared pages do not
        // count.
        let hidden = [
            self.library().keys().clone(),
            self.scripts().keys().clone(),
            Keys::new(undo_log.incarnations.begin(), undo_log.hash_seed),
        ];
        let moved = self.databases[..selectable]
            .iter_mut()
            .map(|database| database.keys_mut().split_off(at));
        let databases = (0..)
            .zip(moved.chain(hidden))
            .map(|(number, keys)| Database::new(number, keys))
            .collect();
        ReplicatedState {
            databases: Tracked::new(databases),
            undo_log,
            prepared_transactions: PreparedTransactions::default(),
            pages,
        }
    }

    pub(crate) fn sweep(&mut self, tables: &dyn Read, spare_bytes: u64) -> Result<(), TableError> {
        let sizes = Sizes { memory_bytes: self.memory_bytes(), spare_bytes };
        rows::sweep(&mut self.databases, &mut self.pages, sizes, tables)
    }

    /// Starts recording, or stops and forgets everything recorded.
    pub(crate) fn record(&mut self, records: bool) {
        self.undo_log.record(records);
    }

    pub(crate) fn is_recorded(&self) -> bool {
        self.undo_log.is_recorded()
    }

    pub(crate) fn position(&self) -> Position {
        assert!(self.is_recorded(), "a moment that is not recorded cannot be gone back to");
        Position { steps: self.undo_log.len(), next_incarnation: self.undo_log.incarnations.next() }
    }

    /// Large data that was deleted for good since the last call.
    #[inline]
    pub(crate) fn take_discarded(&mut self) -> Option<Box<dyn Send>> {
        let discarded = &mut self.undo_log.discarded;
        if discarded.is_empty() { None } else { Some(Box::new(std::mem::take(discarded))) }
    }

    pub(crate) fn has_large_to_forget(&self) -> bool {
        self.undo_log.has_large()
    }

    pub(crate) fn forget(&mut self, upto: Position) {
        self.undo_log.forget(upto.steps);
    }

    /// Undoes all effects since `to`, the newest first.
    pub(crate) fn retract(&mut self, to: Position) {
        assert!(self.undo_log.remembers(to.steps), "what is committed is not taken back");
        let mut lifted = None;
        let mut has_prepared = false;
        while let Some(step) = self.undo_log.pop(to.steps) {
            let database = usize::from(step.database);
            lifted = self.databases[database].restore(step, lifted);
            has_prepared |= database + 1 == self.databases.len();
        }
        if has_prepared {
            self.prepared_transactions = PreparedTransactions::of(self.transactions());
        }
        self.undo_log.incarnations = Incarnations::since(to.next_incarnation);
    }

    pub(crate) fn check_invariants(&self) {
        // Most simulated steps change nothing.
        if !self.databases.take_changed() {
            return;
        }
        let mut alive = Vec::with_capacity(self.databases.len());
        for database in self.all() {
            database.keys().check_invariants(&mut alive);
        }
        self.undo_log.incarnations.check_invariants(alive);
    }
}

#[cfg(test)]
mod tests {
    use super::{Effect, ReplicatedState, Stored};
    use crate::databases::effect::{Change, Expiry};
    use crate::databases::locks::{Record, TransactionId};
    use crate::value::StringEncoding;
    use bytes::Bytes;
    use quorate_types::Term;

    #[test]
    fn locks_follow_effects_that_are_applied_and_undone() {
        let mut state = ReplicatedState::new(Stored::default(), 1);
        state.record(true);
        let before = state.position();
        let hash = state.hash();
        let key =
            Record::Prepared(TransactionId { coordinator: 0, term: Term(1), number: 1 }).key();
        // A prepared transaction that writes the key `a`.
        let value = Bytes::from_static(&[0, 1, 1, b'a', 1]);
        let change =
            Change::PutString { key, value, encoding: StringEncoding::Auto, expiry: Expiry::Never };
        state.apply(&Effect { database: 3, change });
        assert!(state.prepared_transactions().lock(b"a").is_some());
        state.retract(before);
        assert!(state.prepared_transactions().lock_nothing());
        assert_eq!(state.hash(), hash);
        state.check_invariants();
    }
}
