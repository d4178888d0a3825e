//! Finds a script that a shard lacks.
//!
//! **Problem:** `EVAL` stores its script only in the shard that runs it, but clients then use
//! `EVALSHA` with any key.
//! **Idea:** a shard that lacks a script does nothing, and says so. The router gets the text from
//! another shard, and sends the commands again with `EVAL`.
//!
//! **Invariant:** a client gets `NOSCRIPT` only if no shard has the script.

use crate::context::{Context, Stop};
use crate::coverage_points;
use quorate_redis_data::{Command, ShardRequest, ShardResponse};
use quorate_resp::Reply;
use quorate_types::{Bytes, RequestFailure, bug};

/// The commands of a transaction get copies of a text until they have this size.
const TEXTS_LEN_MAX_BYTES: usize = 1 << 20;

fn text(response: &ShardResponse) -> Option<&Bytes> {
    let ShardResponse::Replies(replies) = response else { return None };
    if let [Reply::Bulk(text)] = &replies[..] { Some(text) } else { None }
}

fn is_missing(response: &ShardResponse) -> bool {
    let ShardResponse::Replies(replies) = response else { return false };
    matches!(&replies[..], [Reply::Error(text)] if text.starts_with(b"NOSCRIPT"))
}

/// Requests the script with this SHA-1 from all shards.
pub(crate) fn begin(context: &mut Context<'_>, name: &Bytes) {
    bug!(SCRIPT_NOT_SEARCHED, return);
    let arguments = vec![Bytes::from_static(b"SCRIPT"), Bytes::from_static(b"SHOW"), name.clone()];
    context.send_to_all(&ShardRequest::Commands(vec![
        Command::parse(arguments, 0).expect("the command exists"),
    ]));
    context.end_round_with(|response| text(response).is_some());
}

/// After the round, changes the commands that use the script, so that no shard stops for it again.
///
/// # Errors
/// If it was not found, and a shard has not said whether it has the script. Nothing was changed.
pub(crate) fn end(
    context: &mut Context<'_>,
    name: &Bytes,
    commands: &mut [Command],
) -> Result<(), Stop> {
    let calls = context.take_calls();
    let found = calls.iter().find_map(|call| text(call.outcome.as_ref().ok()?));
    if found.is_some() {
        coverage_points::SCRIPT_FOUND.reach();
    } else if !calls.iter().all(|call| call.outcome.as_ref().is_ok_and(is_missing)) {
        let refusal = |outcome| {
            if let Ok(ShardResponse::Refused(refusal)) = outcome { Some(refusal) } else { None }
        };
        let is_fenced =
            calls.iter().any(|call| matches!(call.outcome, Err(RequestFailure::Fenced)));
        let failure = if is_fenced { RequestFailure::Fenced } else { RequestFailure::NotApplied };
        let refusal = calls.into_iter().find_map(|call| refusal(call.outcome));
        return Err(refusal.map_or(failure.into(), Stop::Refused));
    }
    let mut len_bytes = 0;
    for command in commands {
        // Beyond the limit, the earlier commands have stored the script.
        let text = found.filter(|_| len_bytes < TEXTS_LEN_MAX_BYTES);
        if command.resolve_script(name, text) {
            len_bytes += text.map_or(0, Bytes::len);
        }
    }
    Ok(())
}
