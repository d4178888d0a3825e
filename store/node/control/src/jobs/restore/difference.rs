//! Finds the keys that differ between the staged pages and a keyspace.
//!
//! It first scans the shards for selected keys that the pages lack, because deleting them makes
//! room. Then the shards compare the checks of one group after the other. Only the effects of keys
//! that differ are read.
//!
//! **Invariant:** the pieces of a key follow each other, and restored keys have ascending ordinals.

use super::staged::{Staged, incomplete};
use crate::jobs::fences::ONE;
use crate::jobs::runner::Context;
use crate::jobs::stop::Stop;
use quorate_membership::{Merge, MergeMode};
use quorate_node::declaration::{DATABASES_MAX, Keyspace};
use quorate_redis_data::transfer::{
    Check, Cursor, Piece, TransferRequest, TransferResponse, Values, selects,
};
use quorate_redis_data::{Change, Effect};
use quorate_router::ShardMap;
use quorate_types::{Bytes, GroupId, bug};
use std::collections::BTreeMap;

/// How many shards are scanned at once.
const SCANS_MAX: usize = 8;
/// How many pages with effects one step reads, and the size after which it reads no more.
const PAGES_PER_STEP: usize = 8;
const STEP_LEN_BYTES: usize = 2 << 20;

type Key = (u16, Bytes);

pub(super) enum Found {
    /// A key that differs. Its pieces follow.
    Key {
        database: u16,
        key: Bytes,
        existed: bool,
        exists: bool,
    },
    Piece(Piece),
}

pub(super) struct Difference {
    keyspace: GroupId,
    shards: ShardMap,
    merge: Merge,
    /// For some shards, the ordinal up to which their keys are not compared.
    completed: BTreeMap<usize, u64>,
    /// The shards that are not scanned to their end.
    scans: Vec<(usize, Cursor)>,
    open_calls: usize,
    /// The memory of the present keys that an undo selects, and of those that stay as they are.
    present_bytes: u64,
    equal_bytes: u64,
    /// The position of the next page, and the ordinal of the last key so far.
    position: u64,
    ordinal: u64,
    group: Option<Group>,
    found: Vec<Found>,
}

/// The group that is being compared, or read.
struct Group {
    /// The position of its last page.
    last: u64,
    /// Its keys that have not been found equal, and whose effects have not begun.
    keys: BTreeMap<Key, Wanted>,
    /// The key of the last effect, if it differs.
    current: Option<Wanted>,
}

struct Wanted {
    check: Check,
    ordinal: u64,
    exists: bool,
    /// How many shards have not confirmed that they have this value. All have the functions.
    unconfirmed: usize,
}

impl Difference {
    pub fn new(keyspace: &Keyspace, merge: Merge, completed: BTreeMap<usize, u64>) -> Difference {
        let is_scanned = |shard: &usize| {
            merge.mode == MergeMode::Undo && completed.get(shard) != Some(&u64::MAX)
        };
        let shards = keyspace.shard_map();
        Difference {
            keyspace: keyspace.id,
            shards,
            scans: shards
                .numbers
                .iter()
                .filter(is_scanned)
                .map(|at| (at, Cursor::default()))
                .collect(),
            merge,
            completed,
            open_calls: 0,
            present_bytes: 0,
            equal_bytes: 0,
            position: 0,
            ordinal: 0,
            group: None,
            found: Vec::new(),
        }
    }

    /// The memory of the present keys that are deleted or overwritten.
    pub fn freed_bytes(&self) -> u64 {
        self.present_bytes.saturating_sub(self.equal_bytes)
    }

    pub fn take_found(&mut self) -> Vec<Found> {
        std::mem::take(&mut self.found)
    }

    /// Sends the next requests, or reads the next pages. Returns whether all keys are compared.
    pub fn advance(&mut self, context: &mut Context<'_>, staged: &Staged) -> Result<bool, Stop> {
        while self.open_calls < SCANS_MAX
            && let Some((shard, from)) = self.scans.pop()
        {
            let mut merge = self.merge.clone();
            bug!(UNDO_IGNORES_SELECTION, merge.selection = Default::default());
            self.call(
                context,
                shard,
                TransferRequest::Summarize { merge, has_digests: false, from },
            );
        }

        let mut read_bytes = 0;
        for _ in 0..PAGES_PER_STEP {
            if self.open_calls > 0 || read_bytes >= STEP_LEN_BYTES {
                break;
            } else if self.group.is_some() {
                read_bytes += self.read_effects(staged)?;
            } else if let Some((last, checks)) = staged.checks_from(self.position)? {
                self.compare_group(context, last, checks);
            } else {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn call(&mut self, context: &mut Context<'_>, shard: usize, request: TransferRequest) {
        self.open_calls += 1;
        context.transfer(shard, self.keyspace.shard(shard), request, ONE);
    }

    pub fn on_response(
        &mut self,
        context: &mut Context<'_>,
        staged: &Staged,
        shard: usize,
        response: TransferResponse,
    ) {
        self.open_calls -= 1;
        match response {
            TransferResponse::Summarized { checks, memory_bytes, next } => {
                self.scans.extend(next.map(|next| (shard, next)));
                self.present_bytes += memory_bytes;
                context.attempt.progress.compared += checks.len() as u64;
                for check in checks {
                    if !staged.contains(check.database, &check.key) {
                        self.delete(check);
                    }
                }
            }
            TransferResponse::Matched { keys, memory_bytes } => {
                self.equal_bytes += memory_bytes;
                let group = self.group.as_mut().expect("it has sent these checks");
                for (key, is_equal) in keys {
                    group.on_matched(&key, is_equal || self.merge.mode == MergeMode::Missing);
                }
            }
            other => unreachable!("{other:?} is the response to another request"),
        }
    }

    fn delete(&mut self, present: Check) {
        let Check { database, key, .. } = present.clone();
        let effect = Effect { database, change: Change::Delete { key: key.clone() } };
        self.found.extend([
            Found::Key { database, key, existed: true, exists: false },
            Found::Piece(Piece::Effect(effect)),
            Found::Piece(Piece::Check { check: Check { summary: None, ..present }, ordinal: 0 }),
        ]);
    }

    fn compare_group(&mut self, context: &mut Context<'_>, last: u64, checks: Vec<Check>) {
        context.attempt.progress.compared += checks.len() as u64;
        let mut keys = BTreeMap::new();
        let mut selected = Vec::new();
        for check in checks {
            self.ordinal += 1;
            let is_function = check.database >= DATABASES_MAX;
            let completed =
                self.completed.get(&self.shards.of(&check.key)).filter(|_| !is_function);
            if !selects(&self.merge, check.database, &check.key) || completed >= Some(&self.ordinal)
            {
                continue;
            }

            selected.push(check.clone());
            let unconfirmed = if is_function { self.shards.numbers.iter().count() } else { 1 };
            let wanted = Wanted { check, ordinal: self.ordinal, exists: false, unconfirmed };
            keys.insert((wanted.check.database, wanted.check.key.clone()), wanted);
        }
        self.group = Some(Group { last, keys, current: None });

        let values = Values { checks: selected, ..Values::default() };
        for (shard, values) in self.shards.distribute(values, true) {
            self.call(context, shard, TransferRequest::Match(values.checks));
        }
    }

    /// Reads the next page of the group, or ends the group. Returns the size of that page.
    fn read_effects(&mut self, staged: &Staged) -> Result<usize, Stop> {
        let group = self.group.as_mut().expect("the caller has checked it");
        let is_needed = !group.keys.is_empty() || group.current.is_some();
        let page = if is_needed && self.position <= group.last {
            staged.effects_from(self.position)?.filter(|(position, _)| *position <= group.last)
        } else {
            None
        };

        if let Some((position, effects)) = page {
            self.position = position + 1;
            let page = Values { effects, ..Values::default() };
            let len_bytes = page.len_bytes();
            for effect in page.effects {
                group.add_effect(effect, &mut self.found);
            }
            return Ok(len_bytes);
        }

        group.end_key(&mut self.found);
        if !group.keys.is_empty() {
            return Err(incomplete());
        }
        self.position = group.last + 1;
        self.group = None;
        Ok(0)
    }
}

impl Group {
    fn on_matched(&mut self, key: &Key, stays: bool) {
        let Some(wanted) = self.keys.get_mut(key) else { return };
        wanted.exists = true;
        wanted.unconfirmed -= usize::from(stays);
        if wanted.unconfirmed == 0 {
            self.keys.remove(key);
        }
    }

    fn add_effect(&mut self, effect: Effect, found: &mut Vec<Found>) {
        let key = (effect.database, effect.change.key().cloned().unwrap_or_default());
        let is_same =
            |wanted: &Wanted| (wanted.check.database, &wanted.check.key) == (key.0, &key.1);
        if !self.current.as_ref().is_some_and(is_same) {
            self.end_key(found);
            // Any other effect would change the present value, instead of replacing it.
            if matches!(effect.change, Change::Delete { .. } | Change::PutString { .. }) {
                self.current = self.keys.remove(&key);
            }
            let Some(wanted) = &self.current else { return };
            let (database, key) = key;
            found.push(Found::Key { database, key, existed: wanted.exists, exists: true });
        }
        found.push(Found::Piece(Piece::Effect(effect)));
    }

    fn end_key(&mut self, found: &mut Vec<Found>) {
        if let Some(Wanted { check, ordinal, .. }) = self.current.take() {
            found.push(Found::Piece(Piece::Check { check, ordinal }));
        }
    }
}
