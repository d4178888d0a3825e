//! Adds the values of an export to a hidden keyspace, and compares them.

use super::pieces;
use crate::command::{Command, Mode, ResourceLimit};
use crate::databases::effect::{Change, Effect, Expiry};
use crate::databases::entry::UnixMs;
use crate::dataset::Dataset;
use crate::inspect::Held;
use crate::transfer::{Check, TransferResponse, Values};
use crate::value::{StreamChange, Value};
use bytes::Bytes;
use quorate_resp::double_text;

/// Without a leader, a key with less time to live may expire before it is compared.
const EXPIRES_SOON_MS: i64 = 60_000;
/// Deadlines that differ by this much count as equal: each leader converts them with its own
/// reading of the wall clock.
const SAME_DEADLINE_MS: u64 = 2_000;

/// The kind of value that a change needs, if it changes a part of one.
fn needed_kind(change: &Change) -> Option<&'static str> {
    match change {
        Change::PutFields { .. } | Change::WriteFields { .. } | Change::RemoveFields { .. } => {
            Some("hash")
        }
        Change::AddMembers { .. } | Change::RemoveMembers { .. } => Some("set"),
        Change::PutScores { .. } | Change::RemoveScores { .. } => Some("zset"),
        Change::Overwrite { .. } => Some("string"),
        Change::Push { .. }
        | Change::Pop { .. }
        | Change::SetAt { .. }
        | Change::Insert { .. }
        | Change::RemoveAt { .. }
        | Change::Keep { .. } => Some("list"),
        Change::Stream { .. } => Some("stream"),
        _ => None,
    }
}

impl Dataset {
    /// Executes [`TransferRequest::Load`](crate::transfer::TransferRequest::Load) on a leader, and
    /// adds the effects that it has applied to `applied`. After a difference, there can be some.
    pub fn load_values(
        &mut self,
        now: UnixMs,
        values: &Values,
        applied: &mut Vec<Effect>,
    ) -> TransferResponse {
        self.budget().begin();
        let has_room = self.reserve_for_job(values.len_bytes());
        self.end_request();
        if !has_room && !values.effects.is_empty() {
            return TransferResponse::Refused(ResourceLimit::Memory.reason().to_owned());
        }
        let shift_ms = if values.is_absolute { self.ahead_ms().saturating_neg() } else { now.0 };
        for effect in &values.effects {
            if !self.load_effect(effect, shift_ms, applied) {
                return TransferResponse::Different(key_of(effect));
            }
        }
        let moved =
            values.checks.iter().find(|check| values.is_absolute && !self.has_deadline(check));
        moved.map_or_else(
            || self.compare(&values.checks, None),
            |check| TransferResponse::Different(check.key.clone()),
        )
    }

    /// Applies an effect of an export, with `shift_ms` added to its times. Returns false, and does
    /// nothing, if it does not fit the value of its key.
    pub(super) fn load_effect(
        &mut self,
        effect: &Effect,
        shift_ms: i64,
        applied: &mut Vec<Effect>,
    ) -> bool {
        if !self.can_apply(effect, &key_of(effect)) {
            return false;
        }
        let mut effect = effect.clone();
        pieces::shift(&mut effect.change, shift_ms);
        if self.apply(&effect).changed {
            self.note_logged(&effect);
            applied.push(effect);
        }
        true
    }

    fn checked(&self, check: &Check) -> Option<Held<'_>> {
        let database =
            Some(check.database).filter(|database| *database <= self.script_database())?;
        self.get(database, &check.key)
    }

    /// False if both sides have a deadline, and these differ. That of `check` is absolute.
    fn has_deadline(&self, check: &Check) -> bool {
        let Some(wanted_ms) = check.summary.and_then(|summary| summary.left_ms) else {
            return true;
        };
        let found = self.checked(check).and_then(|held| held.expires_at_ms);
        found.is_none_or(|at_ms| {
            at_ms.abs_diff(wanted_ms.saturating_sub(self.ahead_ms())) <= SAME_DEADLINE_MS
        })
    }

    /// Whether a key passes a check with an absolute time.
    #[must_use]
    pub fn passes(&self, check: &Check) -> bool {
        self.has_deadline(check)
            && self.compare(std::slice::from_ref(check), None) == TransferResponse::Loaded
    }

    /// Executes [`TransferRequest::Match`](crate::transfer::TransferRequest::Match).
    #[must_use]
    pub fn match_checks(&self, checks: &[Check]) -> TransferResponse {
        let mut keys = Vec::new();
        let mut memory_bytes = 0;
        for check in checks {
            let Some(held) = self.checked(check) else { continue };
            // A summary does not have the deadlines of fields.
            let is_summarized = match held.value {
                Value::Hash(hash) => hash.first_expiry_ms().is_none(),
                _ => true,
            };
            let passes = is_summarized && self.passes(check);
            memory_bytes += if passes { held.memory_bytes() } else { 0 };
            keys.push(((check.database, check.key.clone()), passes));
        }
        TransferResponse::Matched { keys, memory_bytes }
    }

    fn can_apply(&self, effect: &Effect, key: &[u8]) -> bool {
        if effect.database > self.script_database() {
            return false;
        }
        let Some(Held { value, .. }) = self.get(effect.database, key) else { return true };
        match (&effect.change, value) {
            // As `XSETID` checks. No node could load the rows of an entry above the last id.
            (Change::Stream { change: StreamChange::SetCounters(new), .. }, Value::Stream(old)) => {
                old.last().is_none_or(|entry| entry.id <= new.last) && old.len() as u64 <= new.added
            }
            (Change::PutScores { scores, .. }, Value::SortedSet(set)) => {
                set.has_capacity_for(scores.iter().map(|(member, _)| member.len()))
            }
            (change, _) => needed_kind(change).is_none_or(|needed| needed == value.kind()),
        }
    }

    /// `Loaded`, or `Different` with the first key that fails its check. If keys may have expired
    /// since they were loaded, `now_ms` is the present in the times of the checks.
    #[must_use]
    pub fn compare(&self, checks: &[Check], now_ms: Option<i64>) -> TransferResponse {
        let passes = |check: &&Check| match (check.summary, self.checked(check)) {
            (None, held) => held.is_none(),
            (Some(wanted), None) => now_ms
                .zip(wanted.left_ms)
                .is_some_and(|(now_ms, at_ms)| at_ms < now_ms + EXPIRES_SOON_MS),
            (Some(wanted), Some(held)) => {
                let found = pieces::summary(held, UnixMs(0), wanted.digest.is_some());
                found.len == wanted.len
                    && found.digest == wanted.digest
                    && found.left_ms.is_some() == wanted.left_ms.is_some()
            }
        };
        match checks.iter().find(|check| !passes(check)) {
            Some(check) => TransferResponse::Different(check.key.clone()),
            None => TransferResponse::Loaded,
        }
    }
}

/// The effects of an export as commands, for a keyspace without a leader.
///
/// # Errors
/// The key of an effect that such a keyspace does not have.
pub fn as_commands(values: &Values) -> Result<Vec<Command>, Bytes> {
    values
        .effects
        .iter()
        .map(|effect| as_command(effect, values.is_absolute).ok_or_else(|| key_of(effect)))
        .collect()
}

fn key_of(effect: &Effect) -> Bytes {
    effect.change.key().cloned().unwrap_or_default()
}

fn as_command(effect: &Effect, is_absolute: bool) -> Option<Command> {
    // A time to live must be positive, and its end must fit in 63 bits on any clock.
    let time_to_live = |left_ms: i64| Bytes::from(left_ms.clamp(1, i64::MAX / 2).to_string());
    let deadline = |at_ms: i64| Bytes::from(at_ms.max(1).to_string());
    let (name, rest): (&'static str, Vec<Bytes>) = match &effect.change {
        Change::Delete { .. } => ("DEL", Vec::new()),
        Change::Persist { .. } => ("PERSIST", Vec::new()),
        Change::ExpireAt { at_ms, .. } if is_absolute => ("PEXPIREAT", vec![deadline(*at_ms)]),
        Change::PutString { value, expiry: Expiry::At(at_ms), .. } if is_absolute => {
            ("SET", vec![value.clone(), "PXAT".into(), deadline(*at_ms)])
        }
        Change::ExpireAt { at_ms, .. } => ("PEXPIRE", vec![time_to_live(*at_ms)]),
        Change::PutString { value, expiry: Expiry::At(at_ms), .. } => {
            ("PSETEX", vec![time_to_live(*at_ms), value.clone()])
        }
        Change::PutString { value, .. } => ("SET", vec![value.clone()]),
        Change::PutFields { pairs, .. } => {
            ("HSET", pairs.iter().cloned().flat_map(<[Bytes; 2]>::from).collect())
        }
        Change::RemoveFields { fields, .. } => ("HDEL", fields.clone()),
        Change::AddMembers { members, .. } => ("SADD", members.clone()),
        Change::RemoveMembers { members, .. } => ("SREM", members.clone()),
        Change::PutScores { scores, .. } => {
            let pairs = scores
                .iter()
                .map(|(member, score)| [double_text(score.get()).into(), member.clone()]);
            ("ZADD", pairs.flatten().collect())
        }
        Change::RemoveScores { members, .. } => ("ZREM", members.clone()),
        _ => return None,
    };
    let arguments =
        [Bytes::from_static(name.as_bytes()), key_of(effect)].into_iter().chain(rest).collect();
    let command = Command::parse(arguments, effect.database).ok()?;
    Some(if name == "DEL" { Command { mode: Mode::OneKey, ..command } } else { command })
}
