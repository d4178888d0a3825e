//! When keys and fields expire that are imported from a Redis server.
//!
//! **Problem.** A key of the source can live longer because a client renews it, and here it would expire before that
//! change arrives. So a replica of Redis deletes no key by itself: it waits until the source does. **Idea.** While
//! changes are applied, all deadlines are centuries late. In the end, each key and field gets its own one.

use bytes::Bytes;
use quorate_redis_client::RedisLink;
use quorate_resp::{Reply, parse_integer};
use std::io;

/// Added to all deadlines, in milliseconds: 700 years. A real deadline is earlier, so none is restored twice.
const POSTPONED_MS: i64 = 700 * 365 * 24 * 3_600 * 1_000;
/// The latest deadline that a field can have.
const FIELD_MAX_MS: i64 = (1 << 46) - 1;
/// The latest postponed deadline of a key. A server can add the current time to it.
const KEY_MAX_MS: i64 = i64::MAX / 2;
/// How many keys, or fields of a hash, are scanned at a time.
const COUNT: &[u8] = b"500";
/// How many hashes are scanned together.
const HASHES_MAX: usize = 100;

/// The position of the deadline in a command, if it has one, and the postponed deadline.
pub(crate) fn postponed(command: &[impl AsRef<[u8]>]) -> Option<(usize, Bytes)> {
    let arg = |at: usize| command.get(at).map(AsRef::as_ref);
    let name = arg(0)?.to_ascii_lowercase();
    // Options begin at this position.
    let option = |mut at: usize| loop {
        match &arg(at)?.to_ascii_lowercase()[..] {
            b"ex" | b"exat" => return Some((at + 1, 1_000)),
            b"px" | b"pxat" => return Some((at + 1, 1)),
            b"ifeq" | b"ifne" | b"ifdeq" | b"ifdne" => at += 2,
            b"fields" => at += 2 + pairs_len(arg(at + 1)?)?,
            _ => at += 1,
        }
    };
    let (at, unit_ms) = match &name[..] {
        b"expire" | b"expireat" | b"setex" => (2, 1_000),
        b"pexpire" | b"pexpireat" | b"psetex" | b"hpexpireat" | b"restore" => (2, 1),
        b"set" => option(3)?,
        b"getex" | b"hsetex" => option(2)?,
        b"msetex" => option(2 + pairs_len(arg(1)?)?)?,
        _ => return None,
    };
    // A deadline that is over deletes the key. In `RESTORE`, 0 stands for no deadline.
    let time = parse_integer(arg(at)?).filter(|time| *time > 0)?;
    let max_ms = if is_for_fields(&name) { FIELD_MAX_MS } else { KEY_MAX_MS };
    Some((at, time.saturating_add(POSTPONED_MS / unit_ms).min(max_ms / unit_ms).to_string().into()))
}

/// The number of arguments in `count` pairs.
fn pairs_len(count: &[u8]) -> Option<usize> {
    Some(2 * u32::try_from(parse_integer(count)?).ok()? as usize)
}

/// Whether the command with this name can give fields a deadline.
pub(crate) fn is_for_fields(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"hpexpireat") || name.eq_ignore_ascii_case(b"hsetex")
}

/// The real deadline, if this one is postponed.
fn real(reply: &Reply) -> Option<String> {
    let Reply::Integer(time) = reply else { return None };
    (*time > POSTPONED_MS).then(|| (time - POSTPONED_MS).to_string())
}

/// Gives all keys of the selected database their own deadlines, and optionally all fields. It can be repeated.
pub(crate) async fn restore(link: &mut RedisLink, has_fields: bool) -> io::Result<()> {
    let mut cursor = Bytes::from_static(b"0");
    loop {
        let (next, keys) = page(&link.send_request(&[b"SCAN", &cursor, b"COUNT", COUNT]).await?)?;
        if has_fields {
            keys.iter().for_each(|key| link.put(&[b"TYPE", key]));
            let is_hash = |(_, kind): &(_, Reply)| matches!(kind, Reply::Status(name) if name == "hash");
            let hashes: Vec<_> =
                keys.iter().zip(exchange(link).await?).filter(is_hash).map(|(key, _)| key).collect();
            for hashes in hashes.chunks(HASHES_MAX) {
                restore_fields(link, hashes).await?;
            }
        }
        keys.iter().for_each(|key| link.put(&[b"PEXPIRETIME", key]));
        for (key, time) in keys.iter().zip(exchange(link).await?) {
            real(&time).inspect(|time| link.put(&[b"PEXPIREAT", key, time.as_bytes()]));
        }
        exchange(link).await?;
        if next == "0" {
            return Ok(());
        }
        cursor = next;
    }
}

async fn restore_fields(link: &mut RedisLink, hashes: &[&Bytes]) -> io::Result<()> {
    let mut open: Vec<_> = hashes.iter().map(|key| (*key, Bytes::from_static(b"0"))).collect();
    while !open.is_empty() {
        open.iter()
            .for_each(|(key, cursor)| link.put(&[b"HSCAN", key, cursor, b"COUNT", COUNT, b"NOVALUES"]));
        let mut pages = Vec::new();
        for ((key, _), reply) in std::mem::take(&mut open).into_iter().zip(exchange(link).await?) {
            let (next, fields) = page(&reply)?;
            open.extend((next != "0").then_some((key, next)));
            if !fields.is_empty() {
                let count = fields.len().to_string();
                let head: [&[u8]; 4] = [b"HPEXPIRETIME", key, b"FIELDS", count.as_bytes()];
                link.put(&head.into_iter().chain(fields.iter().map(|field| &field[..])).collect::<Vec<_>>());
                pages.push((key, fields));
            }
        }
        for ((key, fields), times) in pages.into_iter().zip(exchange(link).await?) {
            let Reply::Array(times) = times else { return Err(unexpected(&times)) };
            for (field, time) in fields.iter().zip(&times) {
                real(time)
                    .inspect(|time| link.put(&[b"HPEXPIREAT", key, time.as_bytes(), b"FIELDS", b"1", field]));
            }
        }
        exchange(link).await?;
    }
    Ok(())
}

/// Sends the requests, and returns their replies unless one is an error.
async fn exchange(link: &mut RedisLink) -> io::Result<Vec<Reply>> {
    let replies = link.exchange().await?;
    replies.iter().find(|reply| reply.is_error()).map(unexpected).map_or(Ok(replies), Err)
}

/// The next cursor and the names in a reply to `SCAN` or `HSCAN`.
fn page(reply: &Reply) -> io::Result<(Bytes, Vec<Bytes>)> {
    let Reply::Array(parts) = reply else { return Err(unexpected(reply)) };
    let [Reply::Bulk(next), Reply::Array(names)] = &parts[..] else { return Err(unexpected(reply)) };
    let name = |name: &Reply| if let Reply::Bulk(name) = name { Some(name.clone()) } else { None };
    Ok((next.clone(), names.iter().filter_map(name).collect()))
}

fn unexpected(reply: &Reply) -> io::Error {
    io::Error::other(format!("{reply:?}"))
}

#[cfg(test)]
mod tests {
    use super::{postponed, real};
    use crate::import::translate::tests::{args, text};
    use quorate_resp::Reply;

    #[test]
    fn only_deadlines_are_postponed() {
        let check = |line: &str, expect: &str| {
            let mut args = args(line);
            if let Some((at, time)) = postponed(&args) {
                args[at] = time;
            }
            assert_eq!(text(&[args]), expect);
        };
        check("PEXPIREAT k 5", "PEXPIREAT k 22075200000005");
        check("EXPIRE k 5", "EXPIRE k 22075200005");
        check("SETEX k 5 7", "SETEX k 22075200005 7");
        check("SET k ex PXAT 5", "SET k ex PXAT 22075200000005");
        check("SET px 9 XX EX 5", "SET px 9 XX EX 22075200005");
        check("SET k v IFEQ ex PXAT 5", "SET k v IFEQ ex PXAT 22075200000005");
        check("RESTORE k 5 px ABSTTL", "RESTORE k 22075200000005 px ABSTTL");
        check("MSETEX 2 a 1 ex 2 NX PXAT 5", "MSETEX 2 a 1 ex 2 NX PXAT 22075200000005");
        check("HPEXPIREAT k 5 NX FIELDS 1 a", "HPEXPIREAT k 22075200000005 NX FIELDS 1 a");
        check("HSETEX k FNX PXAT 5 FIELDS 1 ex 2", "HSETEX k FNX PXAT 22075200000005 FIELDS 1 ex 2");
        check("HSETEX k FIELDS 1 ex 2 PXAT 5", "HSETEX k FIELDS 1 ex 2 PXAT 22075200000005");
        check("HPEXPIREAT k 70368744177663 FIELDS 1 a", "HPEXPIREAT k 70368744177663 FIELDS 1 a");
        check("PEXPIREAT k 9223372036854775807", "PEXPIREAT k 4611686018427387903");
        for unchanged in [
            "SET px 5",
            "SET k ex 5",
            "RESTORE k 0 x",
            "PEXPIREAT k -1",
            "HSET k ex 5",
            "PERSIST k",
            "MSETEX 1 ex 5",
            "HSETEX k KEEPTTL FIELDS 1 px 5",
        ] {
            check(unchanged, unchanged);
        }
    }

    #[test]
    fn a_deadline_is_restored_only_once() {
        let year_2100_ms = 4_102_444_800_000;
        assert_eq!(real(&Reply::Integer(26_177_644_800_000)), Some(year_2100_ms.to_string()));
        assert_eq!([year_2100_ms, -1, -2].map(|time| real(&Reply::Integer(time))), [None, None, None]);
    }
}
