//! Checks a page that a client has sent, who may not be the `quorate` command.
//!
//! **Problem:** replicas apply effects without checks, because only a leader creates them. A forged
//! one can panic, fill the memory, or leave rows that no node can load.
//!
//! **Idea:** a page may have only the effects with which an export creates whole values, within the
//! limits of commands. The shard checks the rest, which depends on its state.
//!
//! **Invariant:** such a page leads only to values that `RESTORE` can create.
//!
//! Source: ADR 83.

use super::Values;
use crate::databases::effect::{Change, Expiry};
use crate::value::{GroupChange, GroupPosition, StreamChange, StreamId};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

/// The elements of one effect. An export has at most this many.
const ELEMENTS: RangeInclusive<usize> = 1..=256;
/// The names of `XADD IDMP`.
const IDMP_LEN_BYTES: RangeInclusive<usize> = 1..=256;
/// Commands accept the times from 0 to half of the end. The rest is room for the difference between
/// the clocks of two shards.
const TIMES_MS: RangeInclusive<i64> = -(1 << 46)..=1 << 47;
/// Commands and replies have signed numbers.
const COUNT_MAX: u64 = i64::MAX.unsigned_abs();

impl Values {
    /// Whether a shard can load and compare this page, whoever has made it. The caller must limit
    /// its size and its databases.
    #[must_use]
    pub fn is_safe(&self) -> bool {
        // Each check reads a whole value, so a repeated one would multiply the work.
        let checked: BTreeSet<_> =
            self.checks.iter().map(|check| (check.database, &check.key)).collect();

        self.is_absolute
            && checked.len() == self.checks.len()
            && self.effects.iter().all(|effect| is_safe(&effect.change))
    }
}

fn is_safe(change: &Change) -> bool {
    match change {
        Change::Delete { .. } | Change::PutString { expiry: Expiry::Never, .. } => true,
        // A key can have any later deadline.
        Change::ExpireAt { at_ms, .. } | Change::PutString { expiry: Expiry::At(at_ms), .. } => {
            at_ms >= TIMES_MS.start()
        }
        Change::PutFields { pairs, .. } => ELEMENTS.contains(&pairs.len()),
        Change::WriteFields { pairs, expiry: Expiry::At(at_ms), .. } => {
            ELEMENTS.contains(&pairs.len()) && TIMES_MS.contains(at_ms)
        }
        Change::AddMembers { members: all, .. } | Change::Push { values: all, .. } => {
            ELEMENTS.contains(&all.len())
        }
        Change::PutScores { scores, .. } => {
            let members: BTreeSet<_> = scores.iter().map(|(member, _)| member).collect();
            ELEMENTS.contains(&scores.len()) && members.len() == scores.len()
        }
        Change::Stream { change, .. } => is_safe_in_stream(change),
        _ => false,
    }
}

fn is_safe_in_stream(change: &StreamChange) -> bool {
    match change {
        // With the lowest id, a leader would create the stream, and log nothing.
        StreamChange::Add { id, pairs } => {
            *id > StreamId::MIN && !pairs.is_empty() && pairs.len().is_multiple_of(2)
        }
        StreamChange::SetCounters(counters) => {
            counters.last_deleted <= counters.last && counters.added <= COUNT_MAX
        }
        StreamChange::Group { change, .. } => is_safe_in_group(change),
        StreamChange::Remember { producer, receipt } => {
            IDMP_LEN_BYTES.contains(&producer.len())
                && IDMP_LEN_BYTES.contains(&receipt.message.len())
                && TIMES_MS.contains(&receipt.at_ms)
        }
        StreamChange::Trim { .. } | StreamChange::Delete { .. } => false,
    }
}

fn is_safe_in_group(change: &GroupChange) -> bool {
    let is_countable = |position: &GroupPosition| position.read.unwrap_or(0) <= COUNT_MAX;
    match change {
        GroupChange::SetPosition(position) => is_countable(position),
        GroupChange::Deliver { now_ms, position, entries, .. } => {
            is_countable(position)
                && TIMES_MS.contains(now_ms)
                && entries.len() <= *ELEMENTS.end()
                && entries.iter().all(|(_, delivered_ms, deliveries)| {
                    TIMES_MS.contains(delivered_ms) && *deliveries <= COUNT_MAX
                })
        }
        GroupChange::Remove
        | GroupChange::Acknowledge { .. }
        | GroupChange::RemoveConsumer { .. } => false,
    }
}
