//! `quorate redis --bigkeys`: finds the keys that need the most memory.

use super::connect::failure_of;
use bytes::Bytes;
use quorate_command::failure::Failure;
use quorate_redis_client::RedisLink;
use quorate_resp::Reply;
use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

/// How many keys are kept and printed.
const KEYS_MAX: usize = 20;
const KEYS_PER_PAGE: &[u8] = b"500";

/// The largest keys of the selected database with their sizes in bytes, the largest first.
///
/// # Errors
/// If the node refuses a read, or does not respond to a page within `timeout`.
pub(super) async fn find(
    link: &mut RedisLink,
    timeout: Duration,
) -> Result<Vec<(u64, Bytes)>, Failure> {
    let mut largest = BTreeSet::new();
    let mut cursor = Bytes::from_static(b"0");
    loop {
        link.put(&[b"SCAN", &cursor, b"COUNT", KEYS_PER_PAGE]);
        let page = exchange(link, timeout).await?.pop().and_then(cursor_and_keys);
        let (next, keys) = page.ok_or_else(|| Failure::new("the reply to SCAN is invalid"))?;

        for key in &keys {
            link.put(&[b"MEMORY", b"USAGE", key]);
        }
        for (size, key) in exchange(link, timeout).await?.into_iter().zip(keys) {
            // The key may have been deleted since the scan.
            let Reply::Integer(len_bytes) = size else { continue };
            largest.insert((len_bytes.unsigned_abs(), key));
            if largest.len() > KEYS_MAX {
                largest.pop_first();
            }
        }

        if next == "0" {
            return Ok(largest.into_iter().rev().collect());
        }
        cursor = next;
    }
}

/// The replies to the waiting requests, unless one is an error.
async fn exchange(link: &mut RedisLink, timeout: Duration) -> Result<Vec<Reply>, Failure> {
    let replies = tokio::time::timeout(timeout, link.exchange()).await;
    let replies = replies
        .unwrap_or(Err(io::ErrorKind::TimedOut.into()))
        .map_err(|error| Failure::Unreachable(format!("the connection has failed: {error}")))?;

    match replies.iter().find(|reply| reply.is_error()) {
        Some(Reply::Error(error)) => Err(failure_of(error)),
        _ => Ok(replies),
    }
}

fn cursor_and_keys(reply: Reply) -> Option<(Bytes, Vec<Bytes>)> {
    let Reply::Array(parts) = reply else { return None };
    let [Reply::Bulk(cursor), Reply::Array(keys)] = &parts[..] else { return None };
    let name = |key: &Reply| if let Reply::Bulk(name) = key { Some(name.clone()) } else { None };
    Some((cursor.clone(), keys.iter().map(name).collect::<Option<_>>()?))
}
