//! Compares the present Redis keys with those in a hidden keyspace, to say what a switch to that
//! one will change.
//!
//! Clients keep writing, so the numbers are exact only for the keys that they leave alone.

use super::fences::{ALL, ONE};
use super::loader::Kept;
use super::runner::Context;
use quorate_membership::{Merge, MergeMode, Preview};
use quorate_node::declaration::{DATABASES_MAX, Keyspace};
use quorate_redis_data::key_digest;
use quorate_redis_data::transfer::{Check, Cursor, TransferRequest, TransferResponse, Values};
use quorate_router::ShardMap;
use quorate_types::{Bytes, GroupId};
use std::collections::BTreeSet;

pub(super) struct Overlap {
    present: (GroupId, ShardMap),
    loaded: (GroupId, ShardMap),
    merge: Merge,
    /// The present shards that are not read to their end, by number.
    left: Vec<(usize, Cursor)>,
    /// Whether the page is from the hidden keyspace. Its first one has samples of created keys.
    is_sampling: bool,
    /// The keys of the page that the other keyspace has not confirmed.
    unmatched: BTreeSet<(u16, Bytes)>,
    /// The loaded keys that were not found among the present ones, by database.
    created: Vec<u64>,
    /// For an import: the hashes of the keys that both sides have. The job has checked the room
    /// for two copies of such a key, and makes only one. A hash is smaller than the other.
    common: BTreeSet<u128>,
    preview: Preview,
}

impl Overlap {
    /// The hidden keyspace has these numbers of `keys`, by database.
    pub fn new(source: &Keyspace, hidden: &Keyspace, merge: Merge, keys: Vec<u64>) -> Overlap {
        Overlap {
            present: (source.id, source.shard_map()),
            loaded: (hidden.id, hidden.shard_map()),
            merge,
            left: source.shard_set().iter().map(|number| (number, Cursor::default())).collect(),
            is_sampling: false,
            unmatched: BTreeSet::new(),
            created: keys,
            common: BTreeSet::new(),
            preview: Preview::default(),
        }
    }

    /// Returns the changes once all present keys are compared, and the present keys that stay.
    pub fn advance(&mut self, context: &mut Context<'_>) -> Option<(Preview, Kept)> {
        while let Some((number, response)) = context.take_response() {
            match response {
                TransferResponse::Summarized { checks, next, .. } => {
                    self.left.extend(next.filter(|_| !self.is_sampling).map(|next| (number, next)));
                    self.look_up(context, checks);
                }
                TransferResponse::Matched { keys, .. } => {
                    keys.into_iter().for_each(|(key, is_equal)| self.on_matched(&key, is_equal));
                }
                other => unreachable!("{other:?} is the response to another request"),
            }
        }
        if !context.attempt.calls.is_idle() {
            return None;
        }

        for (database, key) in std::mem::take(&mut self.unmatched) {
            if database < DATABASES_MAX && (self.is_sampling || self.merge.mode == MergeMode::Undo)
            {
                self.preview.count(database, &key, !self.is_sampling, self.is_sampling);
            }
        }
        if self.is_sampling {
            return Some(self.finish());
        }

        let next = self.left.pop();
        self.is_sampling = next.is_none();
        let (number, from) = next.unwrap_or_default();
        let (keyspace, _) = if self.is_sampling { self.loaded } else { self.present };
        let request =
            TransferRequest::Summarize { merge: self.merge.clone(), has_digests: true, from };
        context.transfer(number, keyspace.shard(number), request, ONE);
        None
    }

    fn look_up(&mut self, context: &mut Context<'_>, checks: Vec<Check>) {
        context.attempt.progress.compared += checks.len() as u64;
        self.unmatched.extend(checks.iter().map(|check| (check.database, check.key.clone())));

        let ((keyspace, shards), quorum) =
            if self.is_sampling { (self.present, ONE) } else { (self.loaded, ALL) };
        for (to, values) in shards.distribute(Values { checks, ..Values::default() }, true) {
            context.transfer(to, keyspace.shard(to), TransferRequest::Match(values.checks), quorum);
        }
    }

    fn on_matched(&mut self, name @ (database, key): &(u16, Bytes), is_equal: bool) {
        if !self.unmatched.remove(name) || self.is_sampling {
            return;
        }
        if self.merge.mode == MergeMode::Import {
            self.common.insert(key_digest(key, (*database).into()));
        }

        // Functions and scripts are not counted. A scan can return a key twice.
        let Some(created) = self.created.get_mut(usize::from(*database)) else { return };
        *created = created.saturating_sub(1);
        if !is_equal {
            self.preview.count(*database, key, true, true);
        }
    }

    fn finish(&mut self) -> (Preview, Kept) {
        let mut preview = std::mem::take(&mut self.preview);
        for (database, created) in (0..).zip(&self.created).filter(|(_, created)| **created > 0) {
            preview.databases.entry(database).or_default().created = *created;
        }
        let kept = match self.merge.mode {
            MergeMode::Import => Kept::AllBut(std::mem::take(&mut self.common)),
            MergeMode::Undo | MergeMode::Missing => Kept::Scripts,
        };
        (preview, kept)
    }
}
