//! When keys expire that are imported from a Redis server.
//!
//! **Problem.** A key of the source can live longer because a client renews it, and here it would expire before that
//! change arrives. So a replica of Redis deletes no key by itself: it waits until the source does. **Idea.** While
//! changes are applied, all deadlines are a century late. In the end, each key gets its own one.

use bytes::Bytes;
use quorate_redis_client::RedisLink;
use quorate_resp::Reply;
use std::io;

/// Added to all deadlines, in milliseconds: a hundred years.
pub(crate) const POSTPONED_MS: i64 = 100 * 365 * 24 * 3_600 * 1_000;
/// How many keys are scanned at a time.
const KEYS: &[u8] = b"1000";

/// Postpones the deadline in a command, if it has one.
pub(super) fn postpone(command: &mut [Bytes]) {
    let name = command[0].to_ascii_lowercase();
    let (at, is_in_s) = match &name[..] {
        b"expire" | b"expireat" | b"setex" => (2, true),
        b"pexpire" | b"pexpireat" | b"psetex" => (2, false),
        // Here, 0 stands for no deadline.
        b"restore" if command.get(2).is_some_and(|time| *time != "0") => (2, false),
        b"set" | b"getex" => {
            let options = if name == b"set" { 3 } else { 2 };
            let is_time =
                |arg: &Bytes| matches!(&arg.to_ascii_lowercase()[..], b"ex" | b"exat" | b"px" | b"pxat");
            let Some(found) = command.iter().skip(options).position(is_time) else { return };
            let option = options + found;
            (
                option + 1,
                command[option].eq_ignore_ascii_case(b"ex") || command[option].eq_ignore_ascii_case(b"exat"),
            )
        }
        _ => return,
    };
    let Some(arg) = command.get_mut(at) else { return };
    // A deadline that is over deletes the key.
    if let Some(time @ 1..) = str::from_utf8(arg).ok().and_then(|text| text.parse::<i64>().ok()) {
        *arg = (time + if is_in_s { POSTPONED_MS / 1_000 } else { POSTPONED_MS }).to_string().into();
    }
}

/// Gives all keys of the selected database their own deadlines. It can be repeated.
pub(super) async fn restore(link: &mut RedisLink) -> io::Result<()> {
    let mut cursor = Bytes::from_static(b"0");
    loop {
        let (next, keys) = match link.send_request(&[b"SCAN", &cursor, b"COUNT", KEYS]).await? {
            Reply::Array(parts) => match <[Reply; 2]>::try_from(parts) {
                Ok([Reply::Bulk(next), Reply::Array(keys)]) => (next, keys),
                other => return Err(io::Error::other(format!("{other:?}"))),
            },
            other => return Err(io::Error::other(format!("{other:?}"))),
        };
        let keys =
            keys.into_iter().filter_map(|key| if let Reply::Bulk(key) = key { Some(key) } else { None });
        let keys: Vec<_> = keys.collect();
        keys.iter().for_each(|key| link.put(&[b"PEXPIRETIME", key]));
        for (key, time) in keys.iter().zip(link.exchange().await?) {
            let Reply::Integer(time) = time else { continue };
            if let time @ 1.. = time - POSTPONED_MS {
                link.put(&[b"PEXPIREAT", key, time.to_string().as_bytes()]);
            }
        }
        if let Some(error) = link.exchange().await?.iter().find(|reply| reply.is_error()) {
            return Err(io::Error::other(format!("{error:?}")));
        }
        if next == "0" {
            return Ok(());
        }
        cursor = Bytes::copy_from_slice(&next);
    }
}

#[cfg(test)]
mod tests {
    use super::postpone;
    use bytes::Bytes;

    #[test]
    fn only_deadlines_are_postponed() {
        let check = |line: &str, expect: &str| {
            let mut args: Vec<_> =
                line.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect();
            postpone(&mut args);
            assert_eq!(String::from_utf8(args.join(&b' ')).unwrap(), expect);
        };
        check("PEXPIREAT k 5", "PEXPIREAT k 3153600000005");
        check("EXPIRE k 5", "EXPIRE k 3153600005");
        check("SETEX k 5 7", "SETEX k 3153600005 7");
        check("SET k ex PXAT 5", "SET k ex PXAT 3153600000005");
        check("SET px 9 XX EX 5", "SET px 9 XX EX 3153600005");
        check("RESTORE k 5 px ABSTTL", "RESTORE k 3153600000005 px ABSTTL");
        for unchanged in
            ["SET px 5", "SET k ex 5", "RESTORE k 0 x", "PEXPIREAT k -1", "HSET k ex 5", "PERSIST k"]
        {
            check(unchanged, unchanged);
        }
    }
}
