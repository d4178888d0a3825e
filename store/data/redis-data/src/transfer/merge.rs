//! The requests with which a job writes restored keys into a shard that serves clients.
//!
//! **Problem:** such a job takes many entries. Clients write between them, its requests can be late
//! or repeated, and another runner can take over.
//!
//! **Idea:** the shard keeps a [`MergeRecord`](super::MergeRecord). From `Begin` to `End`, it
//! refuses the writes of clients to the keys of an undo. It accepts the writes of one runner, each
//! once and in order.
//!
//! **Invariant:** no client sees a part of a value. After its end, a merge changes nothing.
//!
//! Source: ADR 80.

use super::{Check, ITEM_LEN_BYTES, effect_len_bytes};
use crate::databases::effect::Effect;
use bytes::Bytes;
use quorate_membership::Merge;
use quorate_types::layout;

/// One step of a merge in one shard. It can be repeated.
#[derive(Clone, PartialEq, Debug)]
pub struct MergeRequest {
    /// As [`MergeRecord::version`](super::MergeRecord::version).
    pub version: u64,
    /// A later runner has a higher one.
    pub turn: u64,
    pub step: MergeStep,
}

#[derive(Clone, PartialEq, Debug)]
pub enum MergeStep {
    /// Begins the merge in one of this many shards, or takes it over from an earlier runner.
    Begin {
        job: u64,
        merge: Merge,
        shards: usize,
    },
    /// Readers of these keys wait until the end, so that they see all changes at once.
    Lock(Vec<Bytes>),
    /// The writes of a turn count from 1.
    Write {
        number: u64,
        pieces: Vec<Piece>,
    },
    End,
}

/// A key is written as its effects, and then its check. Its pieces can be in several writes.
#[derive(Clone, PartialEq, Debug)]
pub enum Piece {
    Effect(Effect),
    /// `ordinal` counts the restored keys from 1, and is 0 for a deletion.
    Check {
        check: Check,
        ordinal: u64,
    },
}

layout! {
    struct MergeRequest { version, turn, step }
    enum MergeStep: "step of a merge" {
        1 = Begin { job, merge, shards },
        2 = Lock(keys),
        3 = Write { number, pieces },
        4 = End,
    }
    enum Piece: "piece of a key" {
        1 = Effect(effect),
        2 = Check { check, ordinal },
    }
}

impl MergeRequest {
    pub(super) fn len_bytes(&self) -> usize {
        match &self.step {
            MergeStep::Begin { .. } | MergeStep::End => 0,
            MergeStep::Lock(keys) => keys.iter().map(|key| ITEM_LEN_BYTES + key.len()).sum(),
            MergeStep::Write { pieces, .. } => pieces.iter().map(Piece::len_bytes).sum(),
        }
    }
}

impl Piece {
    /// Its database and its key.
    #[must_use]
    pub fn key(&self) -> (u16, &[u8]) {
        match self {
            Piece::Effect(Effect { database, change }) => {
                (*database, change.key().map_or(&[], |key| key))
            }
            Piece::Check { check, .. } => (check.database, &check.key),
        }
    }

    /// The size of the names and values that it writes.
    #[must_use]
    pub fn content_len_bytes(&self) -> usize {
        match self {
            // A key counts once, with its check.
            Piece::Effect(effect) => effect.change.size().0 - self.key().1.len(),
            Piece::Check { check, .. } => check.key.len(),
        }
    }

    /// The approximate encoded size.
    fn len_bytes(&self) -> usize {
        match self {
            Piece::Effect(effect) => effect_len_bytes(effect),
            Piece::Check { check, .. } => ITEM_LEN_BYTES + check.key.len(),
        }
    }
}
