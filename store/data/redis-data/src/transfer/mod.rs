//! Moves values from the shards of one keyspace to those of another one.
//!
//! **Problem:** the source keeps changing, and its clients can wait only for a moment.
//!
//! **Idea:** a source shard *exports* its keys in pages, and remembers which of them change
//! meanwhile. A value travels as the effects that create it, with a [`Summary`] that the
//! destination compares with what it has stored. Times are relative, because each shard has a clock
//! of its own.
//!
//! **Invariant:** a destination that has loaded all pages up to the last one of a [`Pass::Final`]
//! has the data of the source. An export that cannot guarantee this [ends](TransferResponse::Lost).
//!
//! Source: ADR 50.

pub(crate) mod export;
mod merge;
mod target;
mod untrusted;

pub use crate::databases::merge_record::{MergeRecord, Unfinished, selects};
pub use merge::{MergeRequest, MergeStep, Piece};
pub use target::{Obstacle, Target};

use crate::databases::effect::Effect;
use bytes::Bytes;
use quorate_membership::Merge;
use quorate_types::{GroupId, layout};

/// A request of a job to one shard.
#[derive(Clone, PartialEq, Debug)]
pub enum TransferRequest {
    /// From its commit on, no node serves the shard with a catalog before this version: `Counts`,
    /// or `NotYet`.
    Fence { version: u64 },
    /// `Counts`.
    Count,
    /// Searches some keys for those that `target` cannot hold: `Inspected`.
    Inspect { target: Target, from: Cursor },
    /// `Page`, `Lost` or `NotYet`.
    Read(Read),
    /// Adds values to a hidden keyspace, and compares: `Loaded`, `Different` or `Refused`.
    Load(Values),
    /// Reads the checks of some of the keys that `merge` selects, with absolute times:
    /// `Summarized`.
    Summarize { merge: Merge, has_digests: bool, from: Cursor },
    /// Looks these keys up: `Matched`.
    Match(Vec<Check>),
    /// Changes a keyspace that serves clients: `Merged`, `Refused`, `Lost` or `NotYet`.
    Merge(MergeRequest),
}

/// The response to a [`TransferRequest`].
#[derive(Clone, PartialEq, Debug)]
pub enum TransferResponse {
    Counts(Counts),
    Inspected {
        obstacles: Vec<IncompatibleKey>,
        /// `None` at the end.
        next: Option<Cursor>,
    },
    Page(Box<Page>),
    Summarized {
        checks: Vec<Check>,
        /// The memory of these keys.
        memory_bytes: u64,
        /// `None` at the end.
        next: Option<Cursor>,
    },
    Matched {
        /// The keys that exist, each with its database, and whether it passes its check.
        keys: Vec<((u16, Bytes), bool)>,
        /// The memory of those that pass.
        memory_bytes: u64,
    },
    /// All effects were applied, and all checks have passed.
    Loaded,
    /// The destination has another value under this key than the source.
    Different(Bytes),
    /// The destination cannot take the values, for this reason.
    Refused(String),
    /// The record of the shard after a step of a merge.
    Merged(Box<MergeRecord>),
    /// The export has ended, because the shard has another leader, was flushed, or has too many
    /// changes. Or another runner has taken the merge over.
    Lost,
    /// Send it again: the catalog of this node may be too old, or a transaction locks a key.
    NotYet,
}

/// Asks for a page of an export.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Read {
    /// The hidden keyspace that gets the values.
    pub to: GroupId,
    pub target: Target,
    /// The databases before this one are left out.
    pub first_database: u16,
    pub pass: Pass,
    /// Counts from 0 over all passes. The last page can be requested again.
    pub page: u64,
    /// [`Page::token`] of the earlier pages. Page 0 ignores it.
    pub token: u64,
}

/// What the pages of an export contain. A pass begins after the last page of the one before.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Pass {
    /// The values of all keys.
    Copy,
    /// The same, each with its check. That can be in a later page, if pages between have none.
    CopyChecked,
    /// A check for each key, after its changes.
    Compare,
    /// The keys that had changed when the pass began.
    Follow,
    /// All changes, after a fence. The last page waits until no transaction is prepared.
    Final,
}

/// A part of a pass.
#[derive(Clone, PartialEq, Default, Debug)]
pub struct Page {
    /// Identifies the export, so that the pages of two replicas are never mixed.
    pub token: u64,
    pub values: Values,
    /// The keys that the target cannot hold, when they are first found. They are left out.
    pub incompatible_keys: Vec<IncompatibleKey>,
    /// How many keys the page completes.
    pub keys: u64,
    /// The keys of the shard, without those left out. Only the last page of a pass has them.
    pub counts: Option<Counts>,
}

/// Changes for a destination, and what it must have afterward.
#[derive(Clone, PartialEq, Default, Debug)]
pub struct Values {
    pub effects: Vec<Effect>,
    pub checks: Vec<Check>,
    /// Whether times are milliseconds since 1970, by the wall clock. Otherwise, they count from
    /// now.
    pub is_absolute: bool,
    /// Orders the pages of a command, which sends several at once.
    pub position: u64,
}

/// What the source has under a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Check {
    pub database: u16,
    pub key: Bytes,
    /// `None` if the key does not exist.
    pub summary: Option<Summary>,
}

/// A value, independent of how it is stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Summary {
    /// Its elements, or the bytes of a string.
    pub len: u64,
    /// `None` after a few changes of a large value, because a digest would read all of it.
    pub digest: Option<u64>,
    /// The time to live, which is negative if the key is about to be removed.
    pub left_ms: Option<i64>,
}

/// A key or a library of functions that a [`Target`] cannot hold.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct IncompatibleKey {
    pub database: u16,
    pub key: Bytes,
    pub obstacle: Obstacle,
}

/// Where a search of all keys continues. The default is the start.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Cursor {
    pub(crate) database: u16,
    pub(crate) position: u64,
}

/// The number of keys in a shard, by database.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Counts {
    pub keys: Vec<u64>,
    /// Those of them with a time to live.
    pub expiring: Vec<u64>,
}

layout! {
    enum TransferRequest: "request of a job" {
        1 = Fence { version },
        2 = Count,
        3 = Inspect { target, from },
        4 = Read(read),
        5 = Load(values),
        6 = Summarize { merge, has_digests, from },
        7 = Match(checks),
        8 = Merge(request),
    }
    enum TransferResponse: "response to a job" {
        1 = Counts(counts),
        2 = Inspected { obstacles, next },
        3 = Page(page),
        4 = Loaded,
        5 = Different(key),
        6 = Refused(reason),
        7 = Lost,
        8 = NotYet,
        9 = Summarized { checks, memory_bytes, next },
        10 = Matched { keys, memory_bytes },
        11 = Merged(record),
    }
    enum Pass: "pass" {
        1 = Copy,
        2 = Compare,
        3 = Follow,
        4 = Final,
        5 = CopyChecked,
    }
    struct Read { to, target, first_database, pass, page, token }
    struct Page { token, values, incompatible_keys, keys, counts }
    struct Values { effects, checks, is_absolute, position }
    struct Check { database, key, summary }
    struct Summary { len, digest, left_ms }
    struct IncompatibleKey { database, key, obstacle }
    struct Cursor { database, position }
    struct Counts { keys, expiring }
}

/// The approximate encoded size of an effect or a check without its content, and of each element.
pub(crate) const ITEM_LEN_BYTES: usize = 24;
const ELEMENT_LEN_BYTES: usize = 8;

pub(crate) fn effect_len_bytes(effect: &Effect) -> usize {
    let (content_len_bytes, elements) = effect.change.size();
    ITEM_LEN_BYTES + content_len_bytes + ELEMENT_LEN_BYTES * elements
}

fn checks_len_bytes(checks: &[Check]) -> usize {
    checks.iter().map(|check| ITEM_LEN_BYTES + check.key.len()).sum()
}

impl Values {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.effects.is_empty() && self.checks.is_empty()
    }

    /// The approximate encoded size.
    #[must_use]
    pub fn len_bytes(&self) -> usize {
        let effects: usize = self.effects.iter().map(effect_len_bytes).sum();
        effects + checks_len_bytes(&self.checks)
    }

    /// Keeps the effects and checks of the databases and keys that `is_kept` accepts.
    pub fn retain(&mut self, is_kept: impl Fn(u16, &[u8]) -> bool) {
        self.effects
            .retain(|effect| effect.change.key().is_some_and(|key| is_kept(effect.database, key)));
        self.checks.retain(|check| is_kept(check.database, &check.key));
    }
}

impl TransferRequest {
    /// Whether it changes no key.
    #[must_use]
    pub fn is_read(&self) -> bool {
        !matches!(self, TransferRequest::Load(_) | TransferRequest::Merge(_))
    }

    /// Whether a second execution changes nothing.
    #[must_use]
    pub fn can_repeat(&self) -> bool {
        !matches!(self, TransferRequest::Load(_))
    }

    pub(crate) fn len_bytes(&self) -> usize {
        match self {
            TransferRequest::Load(values) => values.len_bytes(),
            TransferRequest::Match(checks) => checks_len_bytes(checks),
            TransferRequest::Merge(request) => request.len_bytes(),
            _ => 0,
        }
    }
}

impl TransferResponse {
    pub(crate) fn len_bytes(&self) -> usize {
        let of_incompatible_keys = |incompatible_keys: &[IncompatibleKey]| {
            incompatible_keys.iter().map(|incompatible| incompatible.key.len()).sum::<usize>()
        };
        match self {
            TransferResponse::Page(page) => {
                page.values.len_bytes() + of_incompatible_keys(&page.incompatible_keys)
            }
            TransferResponse::Inspected { obstacles, .. } => of_incompatible_keys(obstacles),
            TransferResponse::Different(key) => key.len(),
            TransferResponse::Summarized { checks, .. } => checks_len_bytes(checks),
            TransferResponse::Matched { keys, .. } => {
                keys.iter().map(|((_, key), _)| ITEM_LEN_BYTES + key.len()).sum()
            }
            _ => 0,
        }
    }
}

impl IncompatibleKey {
    /// Whether each shard of the keyspace reports it.
    #[must_use]
    pub fn is_in_all_shards(&self) -> bool {
        self.obstacle == Obstacle::Functions
    }
}

impl Counts {
    /// Adds the keys of another shard.
    pub fn add(&mut self, other: &Counts) {
        for (sums, more) in [(&mut self.keys, &other.keys), (&mut self.expiring, &other.expiring)] {
            sums.resize(sums.len().max(more.len()), 0);
            sums.iter_mut().zip(more).for_each(|(sum, more)| *sum += more);
        }
    }

    /// The keys of all databases.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.keys.iter().sum()
    }

    /// The keys without a time to live, by database.
    pub fn lasting(&self) -> impl Iterator<Item = u64> {
        self.keys.iter().zip(&self.expiring).map(|(keys, expiring)| keys.saturating_sub(*expiring))
    }
}
