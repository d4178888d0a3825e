//! Sends a difference to the shards of a keyspace.
//!
//! A small difference stays in memory until it is complete. Then all shards lock its keys, then
//! all write them, and then all release them. So no reader sees both an old value and a new one. A
//! large difference is written while it is found.
//!
//! **Invariant:** each shard has at most one open request, so its writes arrive in order.

use super::difference::Found;
use super::{RestoreLimits, Size};
use crate::coverage_points;
use crate::jobs::fences::majority;
use crate::jobs::loader::shown;
use crate::jobs::runner::Context;
use crate::jobs::stop::Stop;
use quorate_membership::{KeyChanges, Merge};
use quorate_node::declaration::{DATABASES_MAX, Keyspace};
use quorate_redis_data::transfer::{
    MergeRecord, MergeRequest, MergeStep, Piece, TransferRequest, TransferResponse, Values,
};
use quorate_types::codec::{Codec, Reader};
use quorate_types::{Bytes, Time};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The comparison of a large difference waits while this many writes could be filled.
const WAITING_WRITES_MAX: usize = 16;
/// A write that a shard has refused is sent again after this time.
const REFUSAL_PAUSE: Duration = Duration::from_millis(500);

pub(super) struct Writer {
    keyspace: Keyspace,
    turn: u64,
    limits: RestoreLimits,
    shards: BTreeMap<usize, Shard>,
    size: Size,
    /// The encoded pieces of all shards.
    waiting_bytes: usize,
    stage: Stage,
    /// Without a leader, no shard has a record. Then these are the changes and the failed check.
    changes: KeyChanges,
    different: Option<Bytes>,
    /// The time before the first write, in milliseconds since 1970.
    unchanged_ms: Option<i64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The difference may still appear at once.
    Collecting,
    /// It is too large for that, and not complete.
    Streaming,
    /// The shards are asked to lock its keys.
    Locking,
    /// It is complete, and the shards end once all have their keys.
    Draining,
}

#[derive(Default)]
struct Shard {
    /// As of its last response.
    record: Option<MergeRecord>,
    /// The first one stays until the shard has executed it.
    writes: VecDeque<Write>,
    /// The keys to lock.
    keys: Vec<Bytes>,
    sent: Option<Sent>,
    /// Nothing is sent before this time.
    paused_until: Time,
    /// Whether the last piece was an effect.
    is_within_key: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Sent {
    Write,
    Other,
}

/// Pieces are encoded, because decoded ones would keep their whole pages in memory.
struct Write {
    pieces: Vec<u8>,
    /// Whether its first key has begun in an earlier write.
    continues_key: bool,
}

impl Write {
    fn decoded(&self) -> Vec<Piece> {
        let mut reader = Reader::new(Bytes::copy_from_slice(&self.pieces));
        let next = || (reader.remaining() > 0).then(|| reader.read().expect("it has encoded them"));
        std::iter::from_fn(next).collect()
    }

    /// As a load, for a shard without a leader.
    fn values(&self) -> Values {
        let mut values = Values { is_absolute: true, ..Values::default() };
        for piece in self.decoded() {
            match piece {
                Piece::Effect(effect) => values.effects.push(effect),
                Piece::Check { check, .. } => values.checks.push(check),
            }
        }
        // A client may have written that key between its parts.
        if self.continues_key && !values.checks.is_empty() {
            values.checks.remove(0);
        }
        values
    }
}

impl Shard {
    fn has_ended(&self) -> bool {
        self.record.as_ref().is_some_and(|record| record.has_ended)
    }

    /// Whether the last write gets no further piece if it has this size. It ends within a key only
    /// if that is large, because clients wait for such a key, and scans for all.
    fn is_complete(&self, len_bytes: usize, write_len_bytes: usize) -> bool {
        len_bytes >= if self.is_within_key { 2 * write_len_bytes } else { write_len_bytes }
    }

    /// Whether its first write can be sent.
    fn has_write(&self) -> bool {
        self.writes.len() > usize::from(self.is_within_key)
    }

    /// Returns the encoded size of the piece.
    fn push(&mut self, piece: &Piece, write_len_bytes: usize) -> usize {
        let is_on_its_way = self.writes.len() == 1 && self.sent == Some(Sent::Write);
        let last_len_bytes = self.writes.back().map_or(usize::MAX, |last| last.pieces.len());
        if is_on_its_way || self.is_complete(last_len_bytes, write_len_bytes) {
            self.writes.push_back(Write { pieces: Vec::new(), continues_key: self.is_within_key });
        }
        self.is_within_key = matches!(piece, Piece::Effect(_));

        let pieces = &mut self.writes.back_mut().expect("there is one").pieces;
        let before = pieces.len();
        piece.encode(pieces);
        pieces.len() - before
    }
}

impl Writer {
    /// Asks all shards to hold the keys. They do once the writer [is idle](Writer::is_idle).
    pub fn begin(
        context: &mut Context<'_>,
        keyspace: Keyspace,
        merge: &Merge,
        turn: u64,
        limits: RestoreLimits,
    ) -> Writer {
        let has_leader = keyspace.level.has_leader();
        let numbers: Vec<usize> = keyspace.shard_set().iter().collect();
        let mut writer = Writer {
            shards: numbers.iter().map(|number| (*number, Shard::default())).collect(),
            keyspace,
            turn,
            limits,
            size: Size::default(),
            waiting_bytes: 0,
            stage: if has_leader { Stage::Collecting } else { Stage::Streaming },
            changes: KeyChanges::default(),
            different: None,
            unchanged_ms: context.job.progress.unchanged_ms,
        };

        for number in numbers.iter().filter(|_| has_leader) {
            let begin =
                MergeStep::Begin { job: context.id, merge: merge.clone(), shards: numbers.len() };
            writer.send_step(context, *number, begin);
        }
        writer
    }

    pub fn is_idle(&self) -> bool {
        self.shards.values().all(|shard| shard.sent.is_none())
    }

    /// For the shards where an earlier runner has been: the ordinal up to which it is done. That is
    /// all keys after its end, and otherwise none unless `with_written`.
    pub fn completed(&self, with_written: bool) -> BTreeMap<usize, u64> {
        let of_shard = |(number, shard): (&usize, &Shard)| match shard.record.as_ref()? {
            record if record.has_ended => Some((*number, u64::MAX)),
            record => with_written.then_some((*number, record.completed)),
        };
        self.shards.iter().filter_map(of_shard).collect()
    }

    /// Whether more pieces should be added now.
    pub fn has_capacity(&self) -> bool {
        // A large string can wait for its check, and nothing can be sent until then.
        self.stage == Stage::Collecting
            || !self.shards.values().any(Shard::has_write)
            || self.waiting_bytes < WAITING_WRITES_MAX * self.limits.write_len_bytes
    }

    pub fn add(&mut self, found: Found) {
        let piece = match found {
            Found::Key { existed, exists, .. } => return self.changes.count(existed, exists),
            Found::Piece(piece) => piece,
        };

        self.size.add(&piece);
        if self.stage == Stage::Collecting && !self.size.appears_at_once(self.limits) {
            coverage_points::RESTORE_IN_PARTS.reach();
            self.stage = Stage::Streaming;
            self.shards.values_mut().for_each(|shard| shard.keys = Vec::new());
        }

        // All shards have the functions.
        let (database, key) = piece.key();
        let owner = self.keyspace.shard_map().of(key);
        let receivers = if database < DATABASES_MAX { owner..=owner } else { 0..=usize::MAX };
        for (_, shard) in self.shards.range_mut(receivers).filter(|(_, shard)| !shard.has_ended()) {
            self.waiting_bytes += shard.push(&piece, self.limits.write_len_bytes);
            if self.stage == Stage::Collecting && matches!(piece, Piece::Check { .. }) {
                shard.keys.push(Bytes::copy_from_slice(key));
            }
        }
    }

    /// The difference is complete.
    pub fn seal(&mut self, context: &mut Context<'_>) {
        let writes: usize = self.shards.values().map(|shard| shard.writes.len()).sum();
        context.attempt.progress.preview.shows_parts = self.stage == Stage::Streaming && writes > 0
            || context.attempt.progress.preview.shows_parts;
        if self.stage == Stage::Streaming || writes <= 1 {
            self.stage = Stage::Draining;
            return;
        }

        coverage_points::RESTORE_LOCKED.reach();
        self.stage = Stage::Locking;
        let take_keys =
            |(number, shard): (&usize, &mut Shard)| (*number, std::mem::take(&mut shard.keys));
        let keys: Vec<(usize, Vec<Bytes>)> = self.shards.iter_mut().map(take_keys).collect();
        for (number, keys) in keys.into_iter().filter(|(_, keys)| !keys.is_empty()) {
            self.send_step(context, number, MergeStep::Lock(keys));
        }
    }

    /// Sends all requests that are due.
    pub fn send(&mut self, context: &mut Context<'_>) {
        if self.stage == Stage::Locking && self.is_idle() {
            self.stage = Stage::Draining;
        }
        // A write can wait for a transaction that has read old values. So no shard shows new ones
        // before all have written.
        let may_end = match self.stage {
            Stage::Collecting | Stage::Locking => return,
            Stage::Streaming => false,
            Stage::Draining => self.shards.values().all(|shard| shard.writes.is_empty()),
        };

        let is_ready = |shard: &Shard| shard.sent.is_none() && shard.paused_until <= context.now;
        let ready = self.shards.iter().filter(|(_, shard)| is_ready(shard));
        for number in ready.map(|(number, _)| *number).collect::<Vec<_>>() {
            let shard = &self.shards[&number];
            if shard.has_write() {
                self.send_write(context, number);
            } else if may_end && shard.record.is_some() && !shard.has_ended() {
                self.send_step(context, number, MergeStep::End);
            }
        }
    }

    fn send_write(&mut self, context: &mut Context<'_>, number: usize) {
        self.unchanged_ms.get_or_insert(context.cluster.unix_ms);
        context.attempt.progress.unchanged_ms = self.unchanged_ms;

        let shard = self.shards.get_mut(&number).expect("it is a shard of the keyspace");
        let write = &shard.writes[0];
        if let Some(record) = &shard.record {
            let step = MergeStep::Write { number: record.number + 1, pieces: write.decoded() };
            return self.send_step(context, number, step);
        }

        let request = TransferRequest::Load(write.values());
        let quorum = majority(context.cluster, &self.keyspace);
        shard.sent = Some(Sent::Write);
        context.transfer(number, self.keyspace.id.shard(number), request, quorum);
    }

    fn send_step(&mut self, context: &mut Context<'_>, number: usize, step: MergeStep) {
        let sent = if matches!(step, MergeStep::Write { .. }) { Sent::Write } else { Sent::Other };
        let shard = self.shards.get_mut(&number).expect("it is a shard of the keyspace");
        assert!(shard.sent.replace(sent).is_none(), "a shard has at most one open request");

        let request =
            MergeRequest { version: self.keyspace.restrictions.version, turn: self.turn, step };
        let group = self.keyspace.id.shard(number);
        context.transfer(number, group, TransferRequest::Merge(request), Default::default());
    }

    /// # Errors
    /// [`Stop`] if the shard accepts nothing more of this runner.
    pub fn on_response(
        &mut self,
        context: &mut Context<'_>,
        number: usize,
        response: TransferResponse,
    ) -> Result<(), Stop> {
        let shard = self.shards.get_mut(&number).expect("the tag is a shard");
        let sent = shard.sent.take().expect("it has an open request");
        match response {
            TransferResponse::Merged(record)
                if record.version != self.keyspace.restrictions.version =>
            {
                return Err(Stop::Fail(format!(
                    "shard {number} has seen a later job, as after a recovery: run the command again"
                )));
            }
            TransferResponse::Merged(record) => shard.record = Some(*record),
            TransferResponse::Loaded => {}
            TransferResponse::Different(key) => _ = self.different.get_or_insert(key),
            TransferResponse::Refused(reason) => {
                shard.paused_until = context.now + REFUSAL_PAUSE;
                context.note(format!(
                    "waits for room, and continues then. Delete other data, or restart the nodes with a higher --memory-limit: {reason}"
                ));
                return Ok(());
            }
            TransferResponse::Lost => {
                return Err(Stop::Again(format!("another runner has written to shard {number}")));
            }
            other => unreachable!("{other:?} is the response to another request"),
        }

        if sent == Sent::Write {
            let write = shard.writes.pop_front().expect("it has stayed");
            self.waiting_bytes -= write.pieces.len();
            if std::mem::take(&mut shard.paused_until) != Time(0) {
                context.note(String::new());
            }
        }
        Ok(())
    }

    /// The changes, once all shards have released their keys.
    ///
    /// # Errors
    /// [`Stop::Fail`] if a key has failed its check.
    pub fn outcome(&self, context: &mut Context<'_>) -> Result<Option<KeyChanges>, Stop> {
        let is_done = |shard: &Shard| {
            shard.writes.is_empty() && (shard.record.is_none() || shard.has_ended())
        };
        if !self.is_idle() || !self.shards.values().all(is_done) {
            return Ok(None);
        }

        let records = self.shards.values().filter_map(|shard| shard.record.as_ref());
        let different = records.clone().filter_map(|record| record.different.as_ref());
        if let Some(key) = different.chain(&self.different).next() {
            return Err(Stop::Fail(format!(
                "key {} differs from the source after it was written. The other keys are restored",
                shown(key)
            )));
        }

        // Each of these clocks can be a little ahead of the one that has stamped the first write.
        let first_writes = records.clone().filter_map(|record| record.first_write_ms);
        let unchanged_ms = first_writes.chain(self.unchanged_ms).min();
        context.attempt.progress.unchanged_ms = unchanged_ms.or(Some(context.cluster.unix_ms));

        let of_records = records.map(|record| record.changes).sum();
        Ok(Some(if self.keyspace.level.has_leader() { of_records } else { self.changes }))
    }
}
