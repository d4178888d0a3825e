//! Compares the present Redis keys with the loaded ones, to say what a merge will change.
//!
//! Clients keep writing, so the numbers are exact only for the keys that they leave alone.

use super::fences::{ALL, ONE};
use super::replaced::{Replaced, selects};
use super::runner::Context;
use quorate_membership::{KeyChanges, Merge, MergeMode};
use quorate_node::declaration::{DATABASES_MAX, Keyspace};
use quorate_redis_data::transfer::{Check, Cursor, TransferRequest, TransferResponse, Values};
use quorate_router::ShardMap;
use quorate_types::GroupId;

pub(super) struct Overlap {
    from: GroupId,
    destination: ShardMap,
    /// The shards that are not read to their end, by number.
    left: Vec<(usize, Cursor)>,
    /// The selected keys that are present, those of them that were loaded, and those of these with
    /// the same value.
    present: u64,
    common: u64,
    equal: u64,
    pub replaced: Replaced,
}

impl Overlap {
    pub fn new(source: &Keyspace, wanted: &Keyspace, merge: Merge) -> Overlap {
        Overlap {
            from: source.id,
            destination: wanted.shard_map(),
            left: source.shard_set().iter().map(|number| (number, Cursor::default())).collect(),
            present: 0,
            common: 0,
            equal: 0,
            replaced: Replaced::new(merge),
        }
    }

    /// Returns the changes once all present keys are compared with the `loaded` ones.
    pub fn advance(&mut self, context: &mut Context<'_>, loaded: u64) -> Option<KeyChanges> {
        while let Some((number, response)) = context.take_response() {
            match response {
                TransferResponse::Summarized { checks, next } => {
                    self.left.extend(next.map(|next| (number, next)));
                    self.look_up(context, number, checks);
                }
                TransferResponse::Matched(keys) => {
                    for ((database, key), is_equal) in keys {
                        self.common += u64::from(database < DATABASES_MAX);
                        self.equal += u64::from(database < DATABASES_MAX && is_equal);
                        self.replaced.add_common(database, &key);
                    }
                }
                other => unreachable!("{other:?} is the response to another request"),
            }
        }
        if !context.attempt.calls.is_idle() {
            return None;
        }
        let Some((number, from)) = self.left.pop() else { return Some(self.changes(loaded)) };
        context.transfer(number, self.from.shard(number), TransferRequest::Summarize(from), ONE);
        None
    }

    fn look_up(&mut self, context: &mut Context<'_>, number: usize, mut checks: Vec<Check>) {
        context.attempt.progress.compared += checks.len() as u64;
        checks.retain(|check| selects(&self.replaced.merge, check.database, &check.key));
        self.present += checks.iter().filter(|check| check.database < DATABASES_MAX).count() as u64;
        for (to, values) in
            self.destination.distribute(Values { checks, ..Values::default() }, number == 0)
        {
            context.transfer(
                number,
                context.hidden().shard(to),
                TransferRequest::Match(values.checks),
                ALL,
            );
        }
    }

    fn changes(&self, loaded: u64) -> KeyChanges {
        let mode = self.replaced.merge.mode;
        KeyChanges {
            // A scan can return a key twice.
            created: loaded.saturating_sub(self.common),
            changed: if mode == MergeMode::Missing { 0 } else { self.common - self.equal },
            deleted: if mode == MergeMode::Undo { self.present - self.common } else { 0 },
        }
    }
}
