//! Streams in a file: lists of entries, then the stream's counters, then its groups.
//!
//! A stream has more parts than other values, and Redis has a command for each. So it is read as
//! the commands that create it, as in Redis' own log.
//!
//! ```text
//! stream   count, (first id, 16 bytes | listpack)* | length | last id | [first id | last deleted id | added]
//!          | count of groups, group* | [producers]               []: since Redis 7.0; producers: since 8.6
//! listpack count | removed | names, name* | 0 | entry*
//! group    name | last id | [read] | count, (id, 16 bytes | time | deliveries)* | count of consumers, consumer*
//!          | [count, (id, 16 bytes)*]                           [count …]: entries without a consumer, since Redis 8.8
//! consumer name | seen | [active] | count, (id, 16 bytes)*                         [active]: since Redis 7.2
//! entry    flags | ms | number | [pairs] | (name | value)* or value* | elements          ms and number: above the first id
//! producers  duration | size | count, (name | count, (message | id)*)* | added | duplicates
//! ```

use crate::rdb::error::ReadError;
use crate::rdb::input::Input;
use crate::rdb::layout::value;
use crate::rdb::packed::listpack;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::io::Read;

const REMOVED: u64 = 1;
/// The entry has the names that are in front of all entries.
const SHARES_NAMES: u64 = 2;
/// The time of delivery of an entry that a consumer has released: long ago, even if clocks differ.
const RELEASED_AT_MS: &str = "1000000000000";

/// Without this option, `XCLAIM` would drop the pending entries whose messages were trimmed or
/// deleted.
const KEEPS_DELETED: &str = "KEEPREF";

/// A command, as its arguments.
pub type Args = Vec<Bytes>;

fn arg(text: &'static str) -> Bytes {
    Bytes::from_static(text.as_bytes())
}

fn shown((ms, number): (u64, u64)) -> Bytes {
    format!("{ms}-{number}").into()
}

/// Redis counts beyond the numbers that its commands accept.
fn counter(stored: u64) -> i64 {
    i64::try_from(stored).unwrap_or(i64::MAX)
}

fn length_pair<R: Read>(input: &mut Input<R>) -> Result<(u64, u64), ReadError> {
    Ok((input.length()?, input.length()?))
}

/// Reads a list of entries, as commands that add them.
pub fn entries<R: Read>(input: &mut Input<R>, key: &Bytes) -> Result<Vec<Args>, ReadError> {
    let first: Option<[u8; 16]> = input.string()?[..].try_into().ok();
    let first =
        u128::from_be_bytes(first.ok_or_else(|| input.damaged("the id of a stream's entries"))?);
    let elements = listpack(input.string()?);
    let commands =
        elements.and_then(|elements| parse((first >> 64) as u64, first as u64, elements, key));
    commands.ok_or_else(|| input.damaged("entries of a stream"))
}

fn parse(ms: u64, number: u64, elements: Vec<Bytes>, key: &Bytes) -> Option<Vec<Args>> {
    let mut elements = elements.into_iter();
    let integer =
        |text: Bytes| str::from_utf8(&text).ok()?.parse::<i64>().ok().map(|value| value as u64);
    let _live_count = elements.next()?;
    let _deleted_count = elements.next()?;
    let names = integer(elements.next()?)?;
    let names: Vec<Bytes> = elements.by_ref().take(usize::try_from(names).ok()?).collect();
    elements.next()?;
    let mut commands = Vec::new();
    while let Some(flags) = elements.next() {
        let flags = integer(flags)?;
        let more_ms = integer(elements.next()?)?;
        let more = integer(elements.next()?)?;
        let id = shown((ms.wrapping_add(more_ms), number.wrapping_add(more)));
        let mut args = vec![arg("XADD"), key.clone(), id];
        if flags & SHARES_NAMES != 0 {
            for name in &names {
                args.extend([name.clone(), elements.next()?]);
            }
        } else {
            for _ in 0..integer(elements.next()?)? {
                args.extend([elements.next()?, elements.next()?]);
            }
        }
        elements.next()?;
        if flags & REMOVED == 0 {
            commands.push(args);
        }
    }
    Some(commands)
}

/// The last id of a stream, and how many entries it has ever had.
#[derive(Clone, Copy, PartialEq)]
struct Progress {
    last: (u64, u64),
    added: i64,
}

/// Reads what follows the entries, as commands.
pub fn rest<R: Read>(
    input: &mut Input<R>,
    packing: u8,
    key: &Bytes,
) -> Result<Vec<Args>, ReadError> {
    let len = input.length()?;
    let last = length_pair(input)?;
    let mut last_deleted = (0, 0);
    let mut added = len;
    if packing >= value::STREAM_2 {
        length_pair(input)?;
        (last_deleted, added) = (length_pair(input)?, input.length()?);
    }

    let mut commands = Vec::new();
    if len == 0 {
        // There is no other way to create an empty stream.
        let id = shown(last.max((0, 1)));
        commands.push(
            [&[arg("XADD"), key.clone(), arg("MAXLEN"), arg("0"), id], &[arg("x"), arg("y")][..]]
                .concat(),
        );
    }

    let set_counters = |Progress { last, added }| {
        let counters = [
            arg("ENTRIESADDED"),
            added.to_string().into(),
            arg("MAXDELETEDID"),
            shown(last_deleted),
        ];
        [&[arg("XSETID"), key.clone(), shown(last)], &counters[..]].concat()
    };

    let mut groups = Vec::new();
    let own = Progress { last, added: counter(added) };
    let mut highest = own;
    for _ in 0..input.length()? {
        group(input, packing, key, &mut highest, &mut groups)?;
    }

    // A group can be ahead of its stream, but cannot be created so.
    commands.push(set_counters(highest));
    commands.append(&mut groups);
    if highest != own {
        commands.push(set_counters(own));
    }

    if packing >= value::STREAM_4 {
        skip_producers(input)?;
    }
    Ok(commands)
}

/// Skips the messages that `XADD IDMP` remembers for a short time, and its settings.
fn skip_producers<R: Read>(input: &mut Input<R>) -> Result<(), ReadError> {
    input.pass_lengths(2)?;
    for _ in 0..input.length()? {
        input.string()?;
        for _ in 0..input.length()? {
            input.string()?;
            input.pass_lengths(2)?;
        }
    }
    input.pass_lengths(2)
}

/// The command that does what `XNACK` of Redis does. Here, each pending entry has a consumer, so
/// these entries get the one with the empty name. They have been idle for years, so any other
/// consumer can claim them.
#[must_use]
pub fn release(
    key: &Bytes,
    group: &Bytes,
    ids: &[Bytes],
    deliveries: Option<Bytes>,
    creates: bool,
) -> Args {
    let mut args = [&[arg("XCLAIM"), key.clone(), group.clone(), arg(""), arg("0")], ids].concat();
    args.extend([arg("TIME"), arg(RELEASED_AT_MS), arg("JUSTID")]);
    args.extend(deliveries.into_iter().flat_map(|count| [arg("RETRYCOUNT"), count]));
    args.extend(creates.then(|| arg("FORCE")));
    args
}

/// Raises `highest` to what the group has read.
fn group<R: Read>(
    input: &mut Input<R>,
    packing: u8,
    key: &Bytes,
    highest: &mut Progress,
    commands: &mut Vec<Args>,
) -> Result<(), ReadError> {
    let name = input.string()?;
    let last = length_pair(input)?;
    let mut create = vec![arg("XGROUP"), arg("CREATE"), key.clone(), name.clone(), shown(last)];
    if packing >= value::STREAM_2 {
        // -1 if it is not known.
        let read = (input.length()? as i64).max(-1);
        highest.added = highest.added.max(read);
        create.extend([arg("ENTRIESREAD"), read.to_string().into()]);
    }
    commands.push(create);

    let mut pending = BTreeMap::new();
    for _ in 0..input.length()? {
        let id: [u8; 16] = input.array()?;
        pending.insert(id, (i64::from_le_bytes(input.array()?), counter(input.length()?)));
    }
    let mut next_pending = |input: &mut Input<R>| {
        let id = input.array()?;
        let (at_ms, deliveries) =
            pending.remove(&id).ok_or_else(|| input.damaged("a pending entry of a stream"))?;
        let id = u128::from_be_bytes(id);
        let id = ((id >> 64) as u64, id as u64);
        highest.last = highest.last.max(id);
        Ok((shown(id), at_ms, deliveries))
    };

    for _ in 0..input.length()? {
        let consumer = input.string()?;
        let who = [key.clone(), name.clone(), consumer];
        commands.push([&[arg("XGROUP"), arg("CREATECONSUMER")], &who[..]].concat());
        // The times of the consumer are skipped.
        input.array::<8>()?;
        if packing >= value::STREAM_3 {
            input.array::<8>()?;
        }
        for _ in 0..input.length()? {
            let (id, at_ms, deliveries) = next_pending(input)?;
            let options = [
                arg("TIME"),
                at_ms.to_string().into(),
                arg("RETRYCOUNT"),
                deliveries.to_string().into(),
            ];
            let end = [arg("FORCE"), arg("JUSTID"), arg(KEEPS_DELETED)];
            commands.push([&[arg("XCLAIM")], &who[..], &[arg("0"), id], &options, &end].concat());
        }
    }

    if packing >= value::STREAM_5 {
        for _ in 0..input.length()? {
            let (id, _, deliveries) = next_pending(input)?;
            let released = release(key, &name, &[id], Some(deliveries.to_string().into()), true);
            commands.push([released, vec![arg(KEEPS_DELETED)]].concat());
        }
    }
    Ok(())
}
