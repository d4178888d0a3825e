//! Reads a Redis that accepts no replica, as most managed ones, with `SCAN` and `DUMP`.
//!
//! A scan shows no single moment. So the source is scanned twice, and the destination is compared
//! with the second scan.

use super::Args;
use super::primary::{Primary, Servers};
use crate::load::dumps::Dump;
use crate::load::memory::{FIRST_PAGE_KEYS, Memory, next_page_keys};
use crate::load::redis_port::info_field;
use crate::load::{failed, now};
use bytes::Bytes;
use quorate_backup::DumpReader;
use quorate_command::failure::Failure;
use quorate_command::output::{progress_line, text};
use quorate_redis_client::RedisLink;
use quorate_redis_data::key_digest;
use quorate_redis_data::rdb::{self, Item, Key, Reader};
use quorate_resp::Reply;
use std::collections::BTreeSet;

const SCAN_COUNT: &[u8] = b"200";
/// The size of the strings of one value, as Redis limits a request.
const VALUE_LEN_MAX_BYTES: usize = 1 << 30;
/// A server may have more databases than Quorate. Their keys must not be overlooked.
const SOURCE_DATABASES_MAX: u16 = 1024;
/// About how much memory a digest needs in [`Scan::seen`].
const SEEN_KEY_BYTES: u64 = 32;

/// One reading of all primaries.
struct Scan {
    reader: DumpReader,
    /// The digests of all keys so far, because `SCAN` can return a key twice.
    seen: BTreeSet<u128>,
    /// How many values the next request reads.
    page_keys: usize,
    memory: Memory,
}

/// # Errors
/// Also if keys without a time to live have come or gone between the scans.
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
        Dump::of(scan.reader, args.options.skip_unsupported)
    };
    let first = scan().await?;
    let second = scan().await?;
    if !first.file.counts.lasting().eq(second.file.counts.lasting()) {
        return Err(Failure::new(
            "nothing was imported: the source has changed during the scan. Stop its writers, and try again",
        ));
    }
    Ok((first, second))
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
