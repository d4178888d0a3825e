//! Reads a Redis that accepts no replica, as most managed ones, with `SCAN` and `DUMP`.
//!
//! A scan shows no single moment. So the source is scanned twice, and the destination is compared
//! with the second scan. Data expires meanwhile, although nobody writes. So both scans lose the
//! fields that have expired by the end of the second one, and that one may lack expired keys.

use super::Args;
use super::primary::{Primary, Servers};
use crate::load::dumps::Dump;
use crate::load::memory::{FIRST_PAGE_KEYS, Memory, next_page_keys};
use crate::load::redis_port::info_field;
use crate::load::{failed, now};
use bytes::Bytes;
use quorate_backup::{DumpReader, ValueFile};
use quorate_command::failure::Failure;
use quorate_command::output::{progress_line, text};
use quorate_redis_client::RedisLink;
use quorate_redis_data::rdb::{self, Item, Key, Reader};
use quorate_redis_data::transfer::Check;
use quorate_redis_data::{DATABASES_DEFAULT, UnixMs, key_digest};
use quorate_resp::Reply;
use std::collections::BTreeSet;

const SCAN_COUNT: &[u8] = b"200";
/// The size of the strings of one value, as Redis limits a request.
const VALUE_LEN_MAX_BYTES: usize = 1 << 30;
/// A server may have more databases than Quorate. Their keys must not be overlooked.
const SOURCE_DATABASES_MAX: u16 = 1024;
/// About how much memory a digest needs in [`Scan::seen`].
const SEEN_KEY_BYTES: u64 = 32;
/// The deadline of a key is calculated from its time to live, so it can be this much too late.
const DEADLINE_ERROR_MS: i64 = 2_000;

/// One reading of all primaries.
struct Scan {
    reader: DumpReader,
    /// The digests of all keys so far, because `SCAN` can return a key twice.
    seen: BTreeSet<u128>,
    /// How many values the next request reads.
    page_keys: usize,
    memory: Memory,
    /// The latest clock of a primary at the end of its scan.
    source_time: UnixMs,
}

/// # Errors
/// Also if keys have come or gone between the scans, unless they have expired.
pub(super) async fn twice(
    args: &Args,
    servers: &Servers<'_>,
    primaries: &[Primary<'_>],
) -> Result<(Dump, Dump), Failure> {
    let cutoff = now();
    let scan = async || {
        let mut scan = Scan {
            reader: DumpReader::new(now(), cutoff, None).map_err(failed)?,
            seen: BTreeSet::new(),
            page_keys: FIRST_PAGE_KEYS,
            memory: Memory::measure(),
            source_time: UnixMs(i64::MIN),
        };
        for primary in primaries {
            let mut link = servers
                .connect(&primary.address())
                .await
                .map_err(|error| primary.failure(&error))?;
            scan_server(&mut link, args.source.database, &mut scan)
                .await
                .map_err(|error| primary.failure(&error))?;
        }
        Ok::<_, Failure>(scan)
    };
    let dump_of = |reader| Dump::of(reader, args.options.skip_unsupported);

    let mut first = dump_of(scan().await?.reader)?;
    let Scan { reader, seen, source_time, .. } = scan().await?;
    let ended = now();
    let mut second = dump_of(reader)?;

    first.file = first.file.without_expired_fields(source_time).map_err(failed)?;
    second.file = second.file.without_expired_fields(source_time).map_err(failed)?;
    if !first.file.counts.lasting().eq(second.file.counts.lasting())
        || has_deleted_key(&first.file, &seen, ended)?
    {
        return Err(Failure::new(
            "nothing was imported: the source has changed during the scan. Stop its writers, and try again",
        ));
    }
    Ok((first, second))
}

/// Whether the second scan, which has `seen` keys until `ended`, lacks one that has not expired.
/// No check would find it.
fn has_deleted_key(
    first: &ValueFile,
    seen: &BTreeSet<u128>,
    ended: UnixMs,
) -> Result<bool, Failure> {
    let is_deleted = |check: &Check| {
        let deadline_ms = check.summary.and_then(|summary| summary.left_ms);
        check.database < DATABASES_DEFAULT
            && deadline_ms.is_none_or(|at_ms| at_ms > ended.0 + DEADLINE_ERROR_MS)
            && !seen.contains(&key_digest(&check.key, check.database.into()))
    };
    for page in first.checks() {
        if page.map_err(failed)?.checks.iter().any(is_deleted) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn unexpected(command: &str, reply: &Reply) -> Failure {
    match reply {
        Reply::Error(why) => Failure::new(format!("it refuses {command}: {}", text(why))),
        _ => Failure::new(format!("its reply to {command} is invalid")),
    }
}

async fn scan_server(
    link: &mut RedisLink,
    only: Option<u16>,
    scan: &mut Scan,
) -> Result<(), Failure> {
    // Servers before Redis 7 have no functions.
    if let Reply::Bulk(dumped) = link.send_request(&[b"FUNCTION", b"DUMP"]).await.map_err(failed)? {
        for code in rdb::functions(&dumped, VALUE_LEN_MAX_BYTES).map_err(failed)? {
            scan.reader
                .add(Item::Command(vec!["FUNCTION".into(), "LOAD".into(), "REPLACE".into(), code]))
                .map_err(failed)?;
        }
    }
    let info = link.send_request(&[b"INFO", b"keyspace"]).await.map_err(failed)?;
    let databases: Vec<u16> = match only {
        Some(database) => vec![database],
        None if info.is_error() => {
            return Err(unexpected("INFO, so name a database with /N", &info));
        }
        // A proxy may list no database at all.
        None => (0..SOURCE_DATABASES_MAX)
            .filter(|number| *number == 0 || info_field(&info, &format!("db{number}")).is_some())
            .collect(),
    };
    for database in databases {
        // A connection begins in database 0, and a cluster may lack the command.
        if database > 0 {
            let reply = link
                .send_request(&[b"SELECT", database.to_string().as_bytes()])
                .await
                .map_err(failed)?;
            (!reply.is_error()).then_some(()).ok_or_else(|| unexpected("SELECT", &reply))?;
        }
        scan_database(link, database.into(), scan).await?;
    }

    // Fields expire by the clock of the server. Some proxies do not tell it.
    let time = link.send_request(&[b"TIME"]).await.map_err(failed)?;
    scan.source_time = scan.source_time.max(time_in(&time).unwrap_or_else(now));
    Ok(())
}

async fn scan_database(
    link: &mut RedisLink,
    database: u64,
    scan: &mut Scan,
) -> Result<(), Failure> {
    let progress = progress_line("scanned {human_pos} keys");
    let mut cursor = Some(Bytes::from_static(b"0"));
    while let Some(from) = cursor {
        let reply =
            link.send_request(&[b"SCAN", &from, b"COUNT", SCAN_COUNT]).await.map_err(failed)?;
        let (next, keys) = page_of(&reply).ok_or_else(|| unexpected("SCAN", &reply))?;
        cursor = (next != "0").then_some(next);

        let mut unread = &keys[..];
        while !unread.is_empty() {
            let (page, later) = unread.split_at(scan.page_keys.min(unread.len()));
            read_values(link, database, page, scan).await?;
            unread = later;
        }
        progress.inc(keys.len() as u64);

        let seen_bytes = scan.seen.len() as u64 * SEEN_KEY_BYTES;
        scan.memory.check(seen_bytes, "a scan of so many keys", "import a dump file")?;
    }
    Ok(())
}

async fn read_values(
    link: &mut RedisLink,
    database: u64,
    keys: &[Bytes],
    scan: &mut Scan,
) -> Result<(), Failure> {
    // The deadlines are read first, so that large values do not delay them.
    keys.iter().for_each(|key| link.put(&[b"PTTL", key]));
    let times_to_live = link.exchange().await.map_err(failed)?;
    let read_at = now();
    keys.iter().for_each(|key| link.put(&[b"DUMP", key]));
    let values = link.exchange().await.map_err(failed)?;

    let mut largest_bytes = 0;
    for ((key, time_to_live), value) in keys.iter().zip(times_to_live).zip(values) {
        let Reply::Integer(left_ms) = time_to_live else {
            return Err(unexpected("PTTL", &time_to_live));
        };
        let dumped = match value {
            // The key has expired just now.
            Reply::Null => continue,
            Reply::Bulk(dumped) => dumped,
            other => return Err(unexpected("DUMP", &other)),
        };
        largest_bytes = largest_bytes.max(dumped.len());
        if scan.seen.insert(key_digest(key, database)) {
            let expires_at_ms = (left_ms >= 0).then(|| read_at.0.saturating_add(left_ms));
            add(&mut scan.reader, database, key, expires_at_ms, &dumped)?;
        }
    }
    scan.page_keys = next_page_keys(scan.page_keys, largest_bytes);
    Ok(())
}

/// The time in a reply to `TIME`, rounded up.
fn time_in(reply: &Reply) -> Option<UnixMs> {
    let Reply::Array(parts) = reply else { return None };
    let [Reply::Bulk(seconds), Reply::Bulk(micros)] = &parts[..] else { return None };
    let number = |text: &[u8]| str::from_utf8(text).ok()?.parse::<u32>().ok().map(i64::from);
    Some(UnixMs(number(seconds)? * 1000 + number(micros)? / 1000 + 1))
}

/// The next cursor and the keys in a reply to `SCAN`.
fn page_of(reply: &Reply) -> Option<(Bytes, Vec<Bytes>)> {
    let Reply::Array(parts) = reply else { return None };
    let [Reply::Bulk(next), Reply::Array(keys)] = &parts[..] else { return None };
    let name = |key: &Reply| if let Reply::Bulk(name) = key { Some(name.clone()) } else { None };
    Some((next.clone(), keys.iter().map(name).collect::<Option<_>>()?))
}

fn add(
    reader: &mut DumpReader,
    database: u64,
    name: &Bytes,
    expires_at_ms: Option<i64>,
    dumped: &[u8],
) -> Result<(), Failure> {
    let mut value = Reader::of_value(dumped, name, VALUE_LEN_MAX_BYTES).map_err(failed)?;
    while let Some(item) = value.next().map_err(failed)? {
        let item = if let Item::Key(key) = item {
            Item::Key(Key { database, expires_at_ms, ..key })
        } else {
            item
        };
        reader.add(item).map_err(failed)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{Bytes, UnixMs, ValueFile, has_deleted_key, key_digest};
    use quorate_backup::Mirror;

    const ENDED: UnixMs = UnixMs(10_000);

    /// The result of a scan of a server that has executed these comma-separated commands.
    fn scanned(commands: &str) -> ValueFile {
        let mut server = Mirror::default();
        for line in commands.split(", ") {
            let words = line.split(' ').map(|word| Bytes::from(word.to_owned())).collect();
            server.execute(0, words, UnixMs(0)).unwrap();
        }
        let mut file = ValueFile::new().unwrap();
        file.add(server.dataset, UnixMs(0), &|_, _| true).unwrap();
        file.without_expired_fields(ENDED).unwrap()
    }

    #[test]
    fn scans_may_differ_only_in_fields_that_have_expired() {
        let first = scanned(
            "HSET h a 1 b 2 c 3, HPEXPIREAT h 9999 FIELDS 1 a, HPEXPIREAT h 10000 FIELDS 1 b, \
             HSET gone a 1, HPEXPIREAT gone 5 FIELDS 1 a",
        );
        assert_eq!((first.counts.total(), first.expired), (1, 1));

        let copy = Mirror::of(&first).unwrap().dataset;
        for (second, is_equal) in [
            ("HSET h b 2 c 3, HPEXPIREAT h 10000 FIELDS 1 b", true),
            (
                "HSET h a 1 b 2 c 3, HPEXPIREAT h 9999 FIELDS 1 a, HPEXPIREAT h 10000 FIELDS 1 b",
                true,
            ),
            ("HSET h a 1 b 2 c 3, HPEXPIREAT h 10000 FIELDS 1 b", false),
            ("HSET h b 2 c 4, HPEXPIREAT h 10000 FIELDS 1 b", false),
            ("HSET h c 3", false),
        ] {
            let checks = scanned(second).checks().next().unwrap().unwrap().checks;
            assert_eq!(copy.passes(&checks[0]), is_equal, "{second}");
        }
    }

    #[test]
    fn the_second_scan_may_lack_only_keys_that_have_expired() {
        let seen = [key_digest(b"kept", 0)].into();
        for (first, is_deleted) in [
            ("SET kept 1, SET session 1 PXAT 9000", false),
            ("SET kept 1, SET session 1 PXAT 60000", true),
            ("SET other 1", true),
        ] {
            assert_eq!(
                has_deleted_key(&scanned(first), &seen, ENDED).unwrap(),
                is_deleted,
                "{first}"
            );
        }
    }
}
