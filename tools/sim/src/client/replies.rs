//! Reads Redis replies.

use super::state::value_of;
use crate::scenario::ApiCall;
use quorate_check::history::Value;
use quorate_resp::Reply;
use quorate_types::Bytes;

/// Whether the request was refused because its keys are in several shards.
pub(super) fn is_crossing(replies: &[Reply]) -> bool {
    matches!(replies, [Reply::Error(text)] if text.starts_with(b"CROSSSLOT"))
}

/// The value of a key in the format of histories.
pub(super) fn value(reply: &Reply) -> Value {
    match reply {
        Reply::Null => Value::Nil,
        Reply::Bulk(text) => value_of(&String::from_utf8_lossy(text)),
        other => panic!("{other:?} is not a value"),
    }
}

/// The element in a reply to `XREADGROUP`, if there is one.
pub(crate) fn delivered(reply: &Reply) -> Option<Bytes> {
    let Reply::Table(streams) = reply else { return None };
    let [(_, Reply::Array(entries))] = &streams[..] else { return None };
    let [Reply::Array(entry)] = &entries[..] else { return None };
    let [_, Reply::Array(fields)] = &entry[..] else { return None };
    let [_, Reply::Bulk(element)] = &fields[..] else { return None };
    Some(element.clone())
}

/// The result of a call about a ranking, in the format of histories.
pub(super) fn standing(call: &ApiCall, reply: &Reply) -> Value {
    let whole = |score: &Reply| match score {
        Reply::Double(score) => Value::Int(*score as i64),
        other => panic!("{other:?} is not a score"),
    };
    match (call, reply) {
        // The leaderboard has not been declared yet.
        (
            ApiCall::Rank { .. } | ApiCall::Top { .. },
            Reply::Error(_) | Reply::Null | Reply::NullArray,
        ) => Value::Nil,
        // The reply contains the score, but not whether the player is new.
        (ApiCall::Score { .. }, Reply::Array(_)) => Value::Nil,
        (ApiCall::Score { .. } | ApiCall::RemovePlayer { .. }, Reply::Integer(count)) => {
            Value::Bool(*count > 0)
        }
        (ApiCall::IncrementScore { .. }, score) => whole(score),
        (ApiCall::Rank { .. }, Reply::Integer(ahead)) => Value::Int(*ahead),
        (ApiCall::Rank { .. }, Reply::Array(items)) => match items[0] {
            Reply::Integer(rank) => Value::Int(rank - 1),
            ref other => panic!("{other:?} is not a rank"),
        },
        (ApiCall::Top { .. }, Reply::Pairs(rows)) => Value::list(
            rows.iter().map(|(player, score)| Value::list([value(player), whole(score)])),
        ),
        (ApiCall::Top { .. }, Reply::Array(rows)) => {
            let row = |row: &Reply| match row {
                Reply::Array(row) => Value::list([value(&row[1]), whole(&row[2])]),
                other => panic!("{other:?} is not a row"),
            };
            Value::list(rows.iter().map(row))
        }
        (call, reply) => panic!("{call:?} got the reply {reply:?}"),
    }
}
