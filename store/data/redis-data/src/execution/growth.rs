//! Measures what a request has added, and undoes it if that exceeds a limit.
//!
//! **Problem:** Redis marks the commands that may add data, but others can, too: `RENAME` to a long
//! name, or `XREADGROUP` with a new consumer. **Idea:** compare the size of the data before and
//! after each request.
//!
//! **Invariant:** a refused request has changed nothing. Deletes and expiries of keys are never
//! refused. Only the leader measures, before anything is logged, so all replicas have the same
//! data.

use crate::command::{Command, ResourceLimit};
use crate::databases::effect::{Change, Effect};
use crate::dataset::Dataset;
use crate::execution::evaluate::Evaluated;

/// Commands that Redis executes when it is full may exceed a limit by this share. Workers need them
/// to empty a queue.
const RESERVE_SHARE: u64 = 16;
const RESERVE_MIN_BYTES: u64 = 256 << 10;
/// This size of scripts and functions does not count, so that they cannot block a small keyspace.
const FREE_CODE_BYTES: u64 = 2 << 20;

fn with_reserve(len_bytes: u64) -> u64 {
    len_bytes.saturating_add((len_bytes / RESERVE_SHARE).max(RESERVE_MIN_BYTES))
}

/// The expiry of a key needs a few bytes, once. That of a field counts as data, because it can be
/// larger than the field.
fn only_frees(effect: &Effect) -> bool {
    matches!(
        effect.change,
        Change::Delete { .. }
            | Change::Expire { .. }
            | Change::ExpireAt { .. }
            | Change::SetFieldExpiry { at_ms: None, .. }
    )
}

impl Dataset {
    /// Whether a limit applies to these commands: that of the keyspace, or that of a full node.
    #[inline]
    pub(crate) fn must_measure(&mut self, commands: &[Command]) -> bool {
        let is_node_full = commands.iter().any(|command| command.resource_limit.is_some());
        if !is_node_full {
            self.write_limits().full_at_bytes = None;
        }
        is_node_full
            || self.eviction().is_some_and(|limit| {
                !limit.policy.takes_any()
                    || commands
                        .iter()
                        .any(|command| command.spec.group == crate::spec::Group::Script)
            })
    }

    /// Runs `evaluate`, which executes these commands.
    ///
    /// # Errors
    /// The limit that they would exceed. Nothing was changed.
    pub(crate) fn measured(
        &mut self,
        commands: &[Command],
        evaluate: impl FnOnce(&mut Dataset) -> Option<Evaluated>,
    ) -> Result<Option<Evaluated>, ResourceLimit> {
        let total_before = self.memory_bytes();
        let (max_bytes, limit) = self.ceiling(commands);
        self.atomically(|dataset| {
            let evaluated = evaluate(dataset);
            let may_add = evaluated
                .as_ref()
                .is_some_and(|evaluated| !evaluated.effects.iter().all(only_frees));
            let exceeds = may_add
                && dataset.counted_bytes() > max_bytes
                && dataset.memory_bytes() > total_before;
            if exceeds { Err(limit) } else { Ok(evaluated) }
        })
    }

    /// The size of the data that no eviction frees.
    fn counted_bytes(&self) -> u64 {
        let state = self.state();
        let code_bytes =
            (state.library().keys().memory_bytes() + state.scripts().keys().memory_bytes()) as u64;
        let evicting = self.eviction().filter(|_| self.can_evict());
        let lasting_bytes = |keys: &crate::databases::keys::Keys| match evicting {
            None => keys.memory_bytes(),
            Some(limit) if limit.policy.takes_any() => 0,
            Some(_) => keys.memory_bytes() - keys.expiring_bytes(),
        };
        let key_bytes: usize =
            state.selectable().iter().map(|database| lasting_bytes(database.keys())).sum();
        code_bytes.saturating_sub(FREE_CODE_BYTES) + key_bytes as u64
    }

    /// The size up to which these commands may add data, and the reason.
    fn ceiling(&mut self, commands: &[Command]) -> (u64, ResourceLimit) {
        let declared = self.eviction().map_or(u64::MAX, |limit| limit.max_memory_bytes);
        let adds_data = commands.iter().any(|command| command.spec.may_take_memory());
        let of_keyspace =
            (if adds_data { declared } else { with_reserve(declared) }, ResourceLimit::Memory);
        let Some(limit) = commands.iter().find_map(|command| command.resource_limit) else {
            return of_keyspace;
        };
        let len_bytes = self.counted_bytes();
        let of_node = with_reserve(*self.write_limits().full_at_bytes.get_or_insert(len_bytes));
        if of_node < of_keyspace.0 { (of_node, limit) } else { of_keyspace }
    }
}
