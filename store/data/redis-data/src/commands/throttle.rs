//! `CL.THROTTLE`: a rate limiter with the arguments and replies of the module `redis-cell`.
//!
//! It uses the generic cell rate algorithm (GCRA). A key holds a single number: the time at which
//! the next request would be due if all came at even intervals. A request is admitted if it comes
//! no earlier than the burst allows.
//!
//! **Invariant:** the time is that of the keyspace's leader, not of a client, and never runs
//! backward.

use crate::argument::integer;
use crate::context::Edit;
use crate::databases::effect::{Change, Expiry};
use crate::databases::keys::is_service_key;
use crate::failure::Failure;
use crate::spec::CommandResult;
use crate::value::StringEncoding;
use quorate_resp::{Reply, parse_integer};

const NS_PER_MS: i128 = 1_000_000;
const NS_PER_S: i128 = 1_000_000_000;
/// About 31 years. Longer intervals cannot be stored.
const LIMIT_MAX_NS: i128 = 1_000_000_000 * NS_PER_S;

/// An argument of at least `least`.
fn number(edit: &Edit<'_>, position: usize, least: i64) -> Result<i128, Failure> {
    let value = integer(edit.argument(position))?;
    if value < least { Err(Failure::OUT_OF_RANGE) } else { Ok(value.into()) }
}

/// Seconds, rounded up, so that a client that waits this long is not too early.
fn seconds(ns: i128) -> Reply {
    Reply::Integer(i64::try_from((ns + NS_PER_S - 1).div_euclid(NS_PER_S)).unwrap_or(i64::MAX))
}

/// The stored time, moved into the millisecond that ends at `at_ms`. The key expires when it is
/// due. A copy to another shard converts the expiry to the clock of that shard, but not the value.
fn in_millisecond(at_ms: i64, stored_ns: i128) -> i128 {
    i128::from(at_ms) * NS_PER_MS - (-stored_ns).rem_euclid(NS_PER_MS)
}

/// Replies whether the request is refused, the limit, what is left of it, when to retry (-1 if
/// admitted), and when the whole limit will be available again, in seconds.
pub(crate) fn throttle(edit: &mut Edit<'_>) -> CommandResult {
    if edit.count() > 6 {
        return Err(Failure::wrong_count("cl.throttle"));
    }
    let burst = number(edit, 2, 0)?;
    let count = number(edit, 3, 1)?;
    let period = number(edit, 4, 1)?;
    let quantity = if edit.count() == 6 { number(edit, 5, 0)? } else { 1 };

    let interval_ns = period * NS_PER_S / count;
    let limit = burst + 1;
    let increment_ns = interval_ns.saturating_mul(quantity);
    let tolerance_ns = interval_ns.saturating_mul(limit);
    if interval_ns == 0 || tolerance_ns > LIMIT_MAX_NS {
        return Err(Failure::OUT_OF_RANGE);
    }

    let key = edit.argument(1);
    let now_ns = i128::from(edit.now.0) * NS_PER_MS;
    let found_ns = match edit.view().text(key)? {
        Some(text) => {
            let stored_ns = i128::from(parse_integer(text.bytes()).ok_or(Failure::NOT_INTEGER)?);
            let expires_at_ms = edit.view().entry(key).and_then(|entry| entry.expires_at_ms);
            expires_at_ms.map_or(stored_ns, |at_ms| in_millisecond(at_ms, stored_ns)).max(now_ns)
        }
        None if is_service_key(key) && !edit.dataset.has_room_for_service_key() => {
            return Err(Failure::NO_ROOM_FOR_COUNTER);
        }
        None => now_ns,
    };

    // A counter that is further ahead had a lower limit before. Now all of this one is used up, and
    // not more.
    let due_ns = found_ns.min(now_ns + tolerance_ns);
    let early_ns = due_ns.saturating_add(increment_ns) - now_ns - tolerance_ns;
    let is_refused = early_ns > 0;
    let due_ns = if is_refused { due_ns } else { due_ns + increment_ns };

    if due_ns != found_ns {
        let at_ms = i64::try_from((due_ns + NS_PER_MS - 1) / NS_PER_MS).unwrap_or(i64::MAX);
        let value = due_ns.to_string().into();
        let expiry = Expiry::At(at_ms);
        edit.make(Change::PutString {
            key: key.clone(),
            value,
            encoding: StringEncoding::Auto,
            expiry,
        });
    }

    let can_retry = is_refused && increment_ns <= tolerance_ns;
    Ok(Reply::Array(vec![
        Reply::flag(is_refused),
        Reply::Integer(i64::try_from(limit).unwrap_or(i64::MAX)),
        Reply::Integer(
            i64::try_from((tolerance_ns - (due_ns - now_ns)).max(0) / interval_ns)
                .unwrap_or(i64::MAX),
        ),
        if can_retry { seconds(early_ns) } else { Reply::Integer(-1) },
        seconds(due_ns - now_ns),
    ]))
}
