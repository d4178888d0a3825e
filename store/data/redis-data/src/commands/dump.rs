//! `DUMP` and `RESTORE`: values in the format of Redis.
//!
//! A value can come from Redis 2.6 to 8.8, or from Valkey up to 9.1.
//! Redis since 4.0 reads those from here; streams need Redis 7.0.

use crate::argument::{integer, is};
use crate::commands::hash_expiry::{self, Time};
use crate::commands::{sorted_set, stream};
use crate::context::{Edit, View};
use crate::databases::effect::{Change, Expiry};
use crate::failure::Failure;
use crate::inspect::Held;
use crate::rdb::{Item, Kind, Part, ReadError, Reader, Writer};
use crate::spec::CommandResult;

use crate::limits::write_limits::VALUE_LEN_MAX_BYTES;
use crate::value::{End, SortedSet, StreamChange, StringEncoding};
use bytes::Bytes;
use quorate_ranking::Score;
use quorate_resp::Reply;
use std::collections::BTreeMap;

/// About how much memory an element needs beside its content until the value is complete.
const ITEM_LEN_BYTES: usize = 200;
/// The same for a message of `XADD IDMP`, which can have a producer of its own.
const RECEIPT_LEN_BYTES: usize = 600;
/// The work to read, sort and add an element.
const ITEM_STEPS: usize = 50;
/// Different wall clocks change a time to live by at most this share.
const CLOCK_ERROR_SHARE: u64 = 100;
const TOO_LARGE: Failure = Failure::fixed(
    "ERR nothing was done: the value is too large to restore (48 MiB): use `quorate import`",
);
const BAD_DATA: Failure = Failure::fixed("ERR Bad data format");

pub(crate) fn dump(view: &View<'_>) -> CommandResult {
    let key = view.argument(1);
    let Some(entry) = view.entry(key) else { return Ok(Reply::Null) };
    let len_bytes = entry.value.memory_bytes();
    view.budget().allocate(len_bytes)?;
    // The checksum and the elements take longer than a copy.
    view.budget().read(8 * len_bytes)?;
    let mut writer = Writer::of_value(Vec::new());
    let held = Held { key, value: entry.value, expires_at_ms: None };
    let written = held.write(&mut writer, view.dataset.ahead_ms()).and_then(|()| writer.finish());
    let (dumped, _) = written.map_err(|error| Failure::made(format!("ERR {error}")))?;
    Ok(Reply::Bulk(dumped.into()))
}

/// The options of `RESTORE`.
#[derive(Default)]
struct Options {
    replaces: bool,
    is_absolute: bool,
    /// Redis does not have this one: keep the expiry of the replaced key.
    keeps_expiry: bool,
    /// Nor `DEADLINE ms`: the expiry by the wall clock of another shard. It counts if that clock is
    /// close to this one.
    deadline_ms: Option<i64>,
    /// Nor this one, `IDMP producer message id age-ms`: the stream remembers a message of
    /// `XADD IDMP`.
    receipts: Vec<StreamChange>,
}

impl Options {
    fn parse(args: &[Bytes], now_ms: i64) -> Result<Options, Failure> {
        let mut options = Options::default();
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            // The key's usage statistics from the source server are ignored.
            let (limits, refusal) = match () {
                () if is(arg, "replace") => {
                    options.replaces = true;
                    continue;
                }
                () if is(arg, "keepttl") => {
                    options.keeps_expiry = true;
                    continue;
                }
                () if is(arg, "deadline") => {
                    options.deadline_ms = Some(integer(args.next().ok_or(Failure::SYNTAX)?)?);
                    continue;
                }
                () if is(arg, "absttl") => {
                    options.is_absolute = true;
                    continue;
                }
                () if is(arg, "idmp") => {
                    let (receipt, rest) =
                        args.as_slice().split_first_chunk().ok_or(Failure::SYNTAX)?;
                    options.receipts.push(stream::remember(receipt, now_ms)?);
                    args = rest.iter();
                    continue;
                }
                () if is(arg, "idletime") => {
                    (0..=i64::MAX, "ERR Invalid IDLETIME value, must be >= 0")
                }
                () if is(arg, "freq") => {
                    (0..=255, "ERR Invalid FREQ value, must be >= 0 and <= 255")
                }
                () => return Err(Failure::SYNTAX),
            };

            if !limits.contains(&integer(args.next().ok_or(Failure::SYNTAX)?)?) {
                return Err(Failure::fixed(refusal));
            }
        }
        Ok(options)
    }
}

pub(crate) fn restore(edit: &mut Edit<'_>) -> CommandResult {
    let options = Options::parse(&edit.arguments[4..], edit.now.0)?;
    let key = edit.argument(1);
    let exists = edit.view().exists(key);
    if exists && !options.replaces {
        return Err(Failure::fixed("BUSYKEY Target key name already exists."));
    }

    let ttl_ms = integer(edit.argument(2))?;
    if ttl_ms < 0 {
        return Err(Failure::fixed("ERR Invalid TTL value, must be >= 0"));
    }
    let start_ms = if options.is_absolute { -edit.dataset.ahead_ms() } else { edit.now.0 };
    let mut expires_at_ms = (ttl_ms > 0).then(|| ttl_ms.saturating_add(start_ms));
    // The absolute deadline is more exact. It counts only if it is close to the estimate, because
    // the clocks may differ.
    if let Some((estimate_ms, deadline_ms)) = expires_at_ms.zip(options.deadline_ms) {
        let exact_ms = deadline_ms.saturating_sub(edit.dataset.ahead_ms());
        if exact_ms.abs_diff(estimate_ms) <= ttl_ms.unsigned_abs() / CLOCK_ERROR_SHARE {
            expires_at_ms = Some(exact_ms);
        }
    }
    if options.keeps_expiry {
        expires_at_ms = edit.view().peek(key).and_then(|entry| entry.expires_at_ms);
    }

    let items = read(edit, key)?;
    let mut changes = with_commands(edit, whole(key, &items)?, &items)?;
    for change in options.receipts {
        let Some(Change::Stream { .. }) = changes.first() else { return Err(Failure::SYNTAX) };
        edit.reserve(RECEIPT_LEN_BYTES)?;
        edit.budget().spend(ITEM_STEPS)?;
        changes.push(Change::Stream { key: key.clone(), change });
    }

    // All checks are done. An expired or empty value only removes the old one.
    if exists {
        edit.make(Change::Delete { key: key.clone() });
    }
    if changes.is_empty() || expires_at_ms.is_some_and(|at_ms| at_ms <= edit.now.0) {
        return Ok(Reply::OK);
    }
    for change in changes {
        edit.make(change);
    }
    if let Some(at_ms) = expires_at_ms {
        edit.make(Change::ExpireAt { key: key.clone(), at_ms });
    }
    Ok(Reply::OK)
}

/// Reads the value, which can be much longer than the request: a short one can expand to a thousand
/// times its size.
fn read(edit: &mut Edit<'_>, key: &Bytes) -> Result<Vec<Item>, Failure> {
    let mut reader = Reader::of_value(edit.argument(3), key, edit.dataset.entry_len_max_bytes())
        .map_err(|_| Failure::fixed("ERR DUMP payload version or checksum are wrong"))?;
    let mut items = Vec::new();
    loop {
        let item = match reader.next() {
            Ok(Some(item)) => item,
            Ok(None) => return Ok(items),
            Err(ReadError::TooLong) => return Err(TOO_LARGE),
            Err(_) => return Err(BAD_DATA),
        };
        let len_bytes = match &item {
            Item::Part(Part::String(one) | Part::Element(one) | Part::Scored(one, _)) => one.len(),
            Item::Part(Part::Field(field, value)) => field.len().max(value.len()),
            Item::Command(args) => args.iter().map(Bytes::len).max().unwrap_or(0),
            Item::Key(_) => 0,
        };
        if len_bytes > VALUE_LEN_MAX_BYTES {
            return Err(Failure::TOO_LONG);
        }
        edit.reserve(match &item {
            Item::Command(args) => args.iter().map(|arg| ITEM_LEN_BYTES / 2 + arg.len()).sum(),
            _ => ITEM_LEN_BYTES + len_bytes,
        })?;
        edit.budget().spend(ITEM_STEPS)?;
        items.push(item);
    }
}

/// The change that creates the whole value. `None` if it is a stream, which has only commands.
fn whole(key: &Bytes, items: &[Item]) -> Result<Option<Change>, Failure> {
    let key = key.clone();
    let mut elements = Vec::new();
    let mut pairs = Vec::new();
    let mut scores = BTreeMap::new();

    let Some((Item::Key(head), parts)) = items.split_first() else { return Err(BAD_DATA) };
    match head.kind {
        Kind::Stream => return Ok(None),
        Kind::Array => {
            return Err(Failure::fixed("ERR the value is an array, which Quorate does not have"));
        }
        Kind::Module(module) => {
            let name = module.name();
            return Err(Failure::made(format!(
                "ERR the value has the module type {name}, which Quorate does not have"
            )));
        }
        _ => {}
    }

    for part in parts {
        match part {
            Item::Part(Part::String(value)) => {
                let value = value.clone();
                let encoding = StringEncoding::Auto;
                let expiry = Expiry::Never;
                return Ok(Some(Change::PutString { key, value, encoding, expiry }));
            }
            Item::Part(Part::Element(element)) => elements.push(element.clone()),
            Item::Part(Part::Field(field, value)) => pairs.push((field.clone(), value.clone())),
            Item::Part(Part::Scored(member, score)) => {
                scores.insert(member.clone(), Score::new(*score).ok_or(BAD_DATA)?);
            }
            Item::Command(_) => {}
            Item::Key(_) => return Err(BAD_DATA),
        }
    }

    if elements.is_empty() && pairs.is_empty() && scores.is_empty() {
        return Err(BAD_DATA);
    }
    Ok(Some(match head.kind {
        Kind::List => Change::Push { key, end: End::Right, values: elements },
        Kind::Set => {
            // A small set keeps the order of its members.
            let mut seen = std::collections::BTreeSet::new();
            elements.retain(|element| seen.insert(element.clone()));
            Change::PutSet { key, members: elements }
        }
        Kind::Hash => Change::PutFields { key, pairs },
        _ => {
            if !SortedSet::EMPTY.has_capacity_for(scores.keys().map(Bytes::len)) {
                return Err(sorted_set::FULL);
            }
            let mut scores: Vec<(Bytes, Score)> = scores.into_iter().collect();
            scores.sort_by(|(left, left_score), (right, right_score)| {
                (left_score, left).cmp(&(right_score, right))
            });
            Change::PutSortedSet { key, scores }
        }
    }))
}

/// The change `whole`, and those of the commands in `items`. Empty if nothing remains, because all
/// fields have expired.
fn with_commands(
    edit: &Edit<'_>,
    whole: Option<Change>,
    items: &[Item],
) -> Result<Vec<Change>, Failure> {
    if !items.iter().any(|item| matches!(item, Item::Command(_))) {
        return Ok(whole.into_iter().collect());
    }

    // The commands run on an empty dataset, so that nothing remains if one of them fails.
    let mut dataset = edit.dataset.for_trial();
    let mut effects = Vec::new();
    let dataset = &mut dataset;
    let arguments = edit.arguments;
    let mut trial = Edit {
        dataset,
        database: 0,
        now: edit.now,
        seed: edit.seed,
        arguments,
        effects: &mut effects,
    };

    if let Some(change) = whole {
        trial.make(change);
    }
    for item in items {
        let Item::Command(args) = item else { continue };
        let write: fn(&mut Edit<'_>) -> CommandResult = match (&args[0][..], args.len()) {
            (b"XADD", 5..) => stream::xadd,
            (b"XSETID", 3..) => stream::xsetid,
            (b"XGROUP", 2..) => stream::xgroup,
            (b"XCLAIM", 6..) => stream::xclaim,
            (b"HPEXPIREAT", 6..) => |edit| hash_expiry::hexpire(edit, Time::At(1)),
            _ => return Err(BAD_DATA),
        };
        trial.arguments = args;
        write(&mut trial).map_err(|_| BAD_DATA)?;
    }

    let exists = trial.view().exists(edit.argument(1));
    Ok(if exists { effects.into_iter().map(|effect| effect.change).collect() } else { Vec::new() })
}
