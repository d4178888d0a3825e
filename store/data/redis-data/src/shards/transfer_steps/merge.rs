//! Executes the steps of a [merge](crate::transfer::MergeRequest), and finds the effects of clients
//! that must wait for it.

use crate::command::ResourceLimit;
use crate::databases::effect::{Change, Effect};
use crate::databases::entry::UnixMs;
use crate::databases::locks::Record;
use crate::dataset::Dataset;
use crate::execution::notify::notify_restored;
use crate::transfer::{
    Check, MergeRecord, MergeRequest, MergeStep, Piece, TransferResponse, Unfinished,
};
use bytes::Bytes;
use quorate_membership::MergeMode;
use quorate_types::bug;
use quorate_types::codec::Codec;

impl Dataset {
    /// The last merge of this shard.
    #[must_use]
    pub fn merge_record(&self) -> Option<&MergeRecord> {
        self.state().prepared_transactions().merge()
    }

    /// The merge that has begun, and not ended.
    #[must_use]
    #[inline]
    pub fn running_merge(&self) -> Option<&MergeRecord> {
        self.merge_record().filter(|record| !record.has_ended)
    }

    /// Whether readers of some keys wait for a merge.
    #[must_use]
    pub fn has_merge_locks(&self) -> bool {
        self.state().prepared_transactions().has_merge_locks()
    }

    /// Whether this shard, or another one of the keyspace, may have a part of a merge.
    #[must_use]
    pub fn is_partly_merged(&self) -> bool {
        self.running_merge().is_some_and(|merge| merge.first_write_ms.is_some())
    }

    /// Whether the running merge forbids a client to change this key. `None` stands for all keys of
    /// the database.
    pub(crate) fn is_held(&self, database: u16, key: Option<&Bytes>) -> bool {
        let locks = self.state().prepared_transactions();
        let is_locked = key.map_or(locks.has_merge_locks(), |key| locks.is_locked_by_merge(key));
        database < self.databases() && is_locked
            || self.running_merge().is_some_and(|merge| merge.holds(database, key))
    }

    /// Whether the running merge forbids one of these effects of a client. Then undo its request.
    #[must_use]
    pub fn changes_held_keys(&self, effects: &[Effect]) -> bool {
        self.running_merge().is_some() && effects.iter().any(|effect| self.is_forbidden(effect))
    }

    fn is_forbidden(&self, effect: &Effect) -> bool {
        let database = effect.database;
        match &effect.change {
            Change::Expire { .. } | Change::ExpireFields { .. } => false,
            Change::Copy { to_database, to, .. } => self.is_held(*to_database, Some(to)),
            Change::Move { key, to_database } => {
                self.is_held(database, Some(key)) || self.is_held(*to_database, Some(key))
            }
            change => match self.prepared_effects(effect) {
                Some(prepared) => self.changes_held_keys(&prepared),
                None => change.keys().any(|key| self.is_held(database, key)),
            },
        }
    }

    /// Executes [`TransferRequest::Merge`](crate::transfer::TransferRequest::Merge) on a leader,
    /// and adds the effects that it has applied to `applied`. `moment` is the time that their entry
    /// has in a backup.
    pub fn merge(
        &mut self,
        moment: UnixMs,
        request: &MergeRequest,
        applied: &mut Vec<Effect>,
    ) -> TransferResponse {
        let MergeRequest { version, turn, step } = request;
        let known = self.merge_record().filter(|record| record.version >= *version).cloned();
        let mut record = match (known, step) {
            (Some(record), _) if record.version > *version || record.has_ended => {
                return TransferResponse::Merged(record.into());
            }
            (Some(record), _) => record,
            (None, MergeStep::Begin { job, merge, shards }) => {
                self.end_merge(applied);
                MergeRecord::new(*version, *job, *shards, merge.clone())
            }
            (None, _) => return TransferResponse::Lost,
        };

        if matches!(step, MergeStep::Begin { .. }) && *turn > record.turn {
            // The new runner writes that value from its start.
            self.drop_unfinished(&mut record, applied);
            record = MergeRecord { turn: *turn, number: 0, ..record };
            applied.push(self.put_record(Record::Merge, record.encoded()));
        }
        if *turn != record.turn {
            return TransferResponse::Lost;
        }

        match step {
            // The job must compare what these transactions are about to write.
            MergeStep::Begin { .. } if self.has_prepared_held_keys() => {
                return TransferResponse::NotYet;
            }
            MergeStep::Begin { .. } => {}
            MergeStep::Lock(keys) => {
                bug!(UNDO_LOCKS_NOTHING, return TransferResponse::Merged(record.into()));
                // Other shards may write from now on, so a restore counts this as a write.
                record.first_write_ms.get_or_insert(moment.0);
                applied.push(self.put_record(Record::Merge, record.encoded()));
                applied.push(self.put_record(Record::MergeLocks, keys.encoded()));
            }
            MergeStep::Write { number, pieces } => {
                let mut is_repeated = *number <= record.number;
                bug!(UNDO_WRITE_REPEATED, is_repeated = false);
                if *number > record.number + 1 {
                    return TransferResponse::Lost;
                } else if !is_repeated {
                    record.number = record.number.max(*number);
                    return self.write_pieces(moment, record, pieces, applied);
                }
            }
            MergeStep::End => self.end_merge(applied),
        }
        self.merged()
    }

    fn merged(&self) -> TransferResponse {
        TransferResponse::Merged(self.merge_record().expect("it has begun").clone().into())
    }

    /// Ends the running merge, if there is one, and adds the effects that it has applied to
    /// `applied`. A value of which only a part was written is deleted.
    pub fn end_merge(&mut self, applied: &mut Vec<Effect>) {
        let Some(mut record) = self.running_merge().cloned() else { return };
        self.drop_unfinished(&mut record, applied);

        record.has_ended = true;
        applied.push(self.put_record(Record::Merge, record.encoded()));
        if self.has_merge_locks() {
            applied.push(self.remove_record(Record::MergeLocks));
        }
    }

    fn drop_unfinished(&mut self, record: &mut MergeRecord, applied: &mut Vec<Effect>) {
        if let Some(Unfinished { database, key, existed }) = record.unfinished.take()
            && !(existed && record.merge.mode == MergeMode::Missing)
        {
            self.load_effect(&Effect { database, change: Change::Delete { key } }, 0, applied);
        }
    }

    fn has_prepared_held_keys(&self) -> bool {
        bug!(UNDO_IGNORES_PREPARED, return false);
        let record = self.running_merge().expect("it has begun");
        let is_held = |effect: &Effect| {
            let other = match &effect.change {
                Change::Copy { to_database, .. } | Change::Move { to_database, .. } => *to_database,
                _ => effect.database,
            };
            let mut keys = effect.change.keys();
            keys.any(|key| record.holds(effect.database, key) || record.holds(other, key))
        };
        self.prepared_transactions().any(|id| self.effects_of_prepared(id).iter().any(is_held))
    }

    fn write_pieces(
        &mut self,
        moment: UnixMs,
        mut record: MergeRecord,
        pieces: &[Piece],
        applied: &mut Vec<Effect>,
    ) -> TransferResponse {
        // A prepared transaction relies on the values that it has read.
        let locks = self.state().prepared_transactions();
        if pieces.iter().any(|piece| locks.lock(piece.key().1).is_some()) {
            return TransferResponse::NotYet;
        }

        record.first_write_ms.get_or_insert(moment.0);
        self.budget().begin();
        let written = self.atomically(|dataset| dataset.apply_pieces(record, pieces));
        self.end_request();

        match written {
            Ok(effects) => applied.extend(effects),
            Err(limit) => return TransferResponse::Refused(limit.reason().to_owned()),
        }
        self.merged()
    }

    /// Returns the effects. After an error, the caller must undo them.
    fn apply_pieces(
        &mut self,
        mut record: MergeRecord,
        pieces: &[Piece],
    ) -> Result<Vec<Effect>, ResourceLimit> {
        let before_bytes = self.memory_bytes();
        let mut applied = Vec::new();
        for piece in pieces {
            self.apply_piece(&mut record, piece, &mut applied);
        }
        applied.push(self.put_record(Record::Merge, record.encoded()));

        let grown_bytes = self.memory_bytes().saturating_sub(before_bytes);
        let has_room = grown_bytes == 0 || self.reserve_for_merge(grown_bytes);
        if has_room { Ok(applied) } else { Err(ResourceLimit::Memory) }
    }

    /// The job has checked the quota and the room before its commit point, and holds keys until its
    /// end. So it ignores the quota, and may take the data beyond the memory limit while the pool
    /// has room. Its own buffers can count as data for a while.
    fn reserve_for_merge(&mut self, grown_bytes: u64) -> bool {
        /// The data, its entry, and the copies for its rows.
        const COPIES: u64 = 4;

        let eviction = self.write_limits().replace_eviction(None);
        let is_within_limit = self.reserve_for_job(grown_bytes as usize);
        self.write_limits().replace_eviction(eviction);

        let free_bytes = self.memory_meter().and_then(|meter| meter.free_bytes());
        is_within_limit || free_bytes.is_some_and(|free_bytes| free_bytes / COPIES >= grown_bytes)
    }

    fn apply_piece(&mut self, record: &mut MergeRecord, piece: &Piece, applied: &mut Vec<Effect>) {
        let (database, key) = piece.key();
        let current = record.unfinished.take().unwrap_or_else(|| Unfinished {
            database,
            key: Bytes::copy_from_slice(key),
            existed: self.get(database, key).is_some(),
        });
        assert!(
            (current.database, &current.key[..]) == (database, key),
            "the pieces of a key follow each other"
        );

        // A client may have created the key since the job has compared it.
        let stays = current.existed && record.merge.mode == MergeMode::Missing;
        match piece {
            Piece::Effect(effect) => {
                if !stays && !self.load_effect(effect, self.ahead_ms().saturating_neg(), applied) {
                    record.different.get_or_insert(current.key.clone());
                }
                record.unfinished = Some(current);
            }
            Piece::Check { check, ordinal } => {
                record.completed = record.completed.max(*ordinal);
                if !stays {
                    self.complete_key(record, check, current);
                }
            }
        }
    }

    fn complete_key(&mut self, record: &mut MergeRecord, check: &Check, written: Unfinished) {
        let Unfinished { database, key, existed } = written;
        let exists = check.summary.is_some();
        if database < self.databases() && (existed || exists) {
            record.changes.count(existed, exists);
            notify_restored(self, database, &key, exists);
        }
        if !self.passes(check) {
            record.different.get_or_insert(key);
        }
    }
}
