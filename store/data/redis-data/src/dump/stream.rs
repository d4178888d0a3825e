//! Writes a stream to a Redis dump file. `rdb/stream.rs` describes the format.

use crate::rdb::{Pack, Writer};
use crate::value::{Stream, StreamEntry, StreamGroup, StreamId};
use std::io::{self, Write};

const TOO_LONG: &str = "a stream has entries that are too long for a dump file";

/// Stands for an unknown number of read entries.
const UNKNOWN: u64 = u64::MAX;
/// Flags of entries: one with its own names, and one with those of the first entry.
const OWN_NAMES: i64 = 0;
const SHARES_NAMES: i64 = 2;

fn put_id<W: Write>(writer: &mut Writer<W>, id: StreamId) -> io::Result<()> {
    writer.length(id.ms)?;
    writer.length(id.number)
}

/// Entries that are next to each other in memory. The names of the first one are written once.
fn pack(entries: &[StreamEntry<'_>]) -> io::Result<Vec<u8>> {
    let first = entries[0];
    let mut pack = Pack::new();
    let names: Vec<&[u8]> = first.pairs().map(|(name, _)| name).collect();
    // The count of deleted entries is 0.
    [entries.len() as i64, 0, names.len() as i64]
        .into_iter()
        .for_each(|number| pack.integer(number));
    names.iter().for_each(|name| pack.string(name));
    pack.integer(0);
    for entry in entries {
        let shares = entry.pairs().map(|(name, _)| name).eq(names.iter().copied());
        pack.integer(if shares { SHARES_NAMES } else { OWN_NAMES });
        pack.integer(entry.id.ms.wrapping_sub(first.id.ms) as i64);
        pack.integer(entry.id.number.wrapping_sub(first.id.number) as i64);
        let pairs = entry.pairs().count() as i64;
        if !shares {
            pack.integer(pairs);
        }
        for (name, value) in entry.pairs() {
            if !shares {
                pack.string(name);
            }
            pack.string(value);
        }
        // How many elements the entry has, without this one.
        pack.integer(if shares { pairs + 3 } else { 2 * pairs + 4 });
    }
    pack.finish().ok_or(io::Error::other(TOO_LONG))
}

fn raw(id: StreamId) -> [u8; 16] {
    (u128::from(id.ms) << 64 | u128::from(id.number)).to_be_bytes()
}

/// Writes a stream after its name. The wall clock is `ahead_ms` ahead of the times in the data.
pub(super) fn put<W: Write>(
    writer: &mut Writer<W>,
    stream: &Stream,
    ahead_ms: i64,
) -> io::Result<()> {
    writer.length(stream.blocks().len() as u64)?;
    for entries in stream.blocks() {
        let entries: Vec<_> = entries.collect();
        writer.string(&raw(entries[0].id))?;
        writer.string(&pack(&entries)?)?;
    }
    let counters = stream.counters();
    writer.length(stream.len() as u64)?;
    put_id(writer, counters.last)?;
    put_id(writer, stream.first().map_or(StreamId::MIN, |entry| entry.id))?;
    put_id(writer, counters.last_deleted)?;
    writer.length(counters.added)?;
    writer.length(stream.groups().len() as u64)?;
    stream.groups().try_for_each(|(name, group)| put_group(writer, name, group, ahead_ms))?;
    // `XSETID` can have taken an id back.
    for (producer, receipt) in
        stream.receipts(i64::MIN).filter(|(_, receipt)| receipt.id <= counters.last)
    {
        writer.receipt(producer, &receipt.message, &receipt.id.to_string())?;
    }
    Ok(())
}

fn put_group<W: Write>(
    writer: &mut Writer<W>,
    name: &[u8],
    group: &StreamGroup,
    ahead_ms: i64,
) -> io::Result<()> {
    let position = group.position();
    let unix_ms = |at_ms: i64| at_ms.saturating_add(ahead_ms).to_le_bytes();
    writer.string(name)?;
    put_id(writer, position.last)?;
    writer.length(position.read.unwrap_or(UNKNOWN))?;
    writer.length(group.pending_len() as u64)?;
    for entry in group.pending_from(StreamId::MIN) {
        writer.put(&raw(entry.id))?;
        writer.put(&unix_ms(entry.delivered_ms))?;
        writer.length(entry.deliveries)?;
    }
    writer.length(group.consumers().len() as u64)?;
    let mut pending = group.pending_by_consumer();
    for (name, consumer) in group.consumers() {
        writer.string(name)?;
        writer.put(&unix_ms(consumer.seen_ms))?;
        writer.length(consumer.pending as u64)?;
        for entry in pending.remove(name).unwrap_or_default() {
            writer.put(&raw(entry.id))?;
        }
    }
    Ok(())
}
