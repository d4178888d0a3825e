//! Commands that add entries to streams, or remove them.

use super::arguments::{NewId, id, ids, new_id};
use super::delete::{self, References};
use super::{FIND_STEPS, shown_id};
use crate::argument::{integer, is};
use crate::context::{Edit, View};
use crate::databases::effect::Change;
use crate::failure::Failure;
use crate::spec::CommandResult;
use crate::value::{Receipt, Stream, StreamChange, StreamCounters, StreamId, Trim, TrimTo};
use bytes::Bytes;
use quorate_resp::Reply;
use xxhash_rust::xxh3::xxh3_128;

/// With `~`, the maximum number of entries removed at once, unless `LIMIT` says otherwise.
const TRIMMED_AT_ONCE: u64 = 10_000;
/// The maximum length of the names of producers and their messages.
const IDMP_LEN_MAX_BYTES: usize = 256;
const TWO_LIMITS: Failure = Failure::fixed(
    "ERR syntax error, MAXLEN and MINID options at the same time are not compatible",
);

/// The options of `XADD` and `XTRIM`.
#[derive(Default)]
struct Options<'a> {
    trim: Option<Trim>,
    references: Option<References>,
    /// The producer, and its name for the message. Without a name, the content stands for it.
    idempotence: Option<(&'a Bytes, Option<&'a Bytes>)>,
    must_exist: bool,
    /// The position of the new entry's id, and the id.
    id: Option<(usize, NewId)>,
}

/// A number that must not be negative; otherwise the error names `option`.
fn positive(text: &Bytes, option: &str) -> Result<u64, Failure> {
    let negative = || Failure::made(format!("ERR The {option} argument must be >= 0."));
    u64::try_from(integer(text)?).map_err(|_| negative())
}

impl<'a> Options<'a> {
    fn parse(arguments: &'a [Bytes], adds: bool) -> Result<Options<'a>, Failure> {
        let mut options = Options::default();
        let mut at = 2;
        let mut limit = None;

        while let Some(arg) = arguments.get(at) {
            let more = &arguments[at + 1..];
            match more {
                _ if adds && arg == "*" => {
                    options.id = Some((at, NewId::Auto));
                    break;
                }
                [..] if !more.is_empty() && (is(arg, "maxlen") || is(arg, "minid")) => {
                    if options.trim.is_some() {
                        return Err(TWO_LIMITS);
                    }
                    let has_operator = more.len() >= 2 && (more[0] == "~" || more[0] == "=");
                    let text = &more[usize::from(has_operator)];
                    let to = if is(arg, "maxlen") {
                        TrimTo::Len(positive(text, "MAXLEN")?)
                    } else {
                        TrimTo::Id(id(text, 0)?)
                    };
                    let whole_blocks = (has_operator && more[0] == "~").then_some(TRIMMED_AT_ONCE);
                    options.trim = Some(Trim { to, whole_blocks });
                    at += 1 + usize::from(has_operator);
                }
                [text, ..] if is(arg, "limit") => {
                    limit = Some(positive(text, "LIMIT")?);
                    at += 1;
                }
                _ if options.references.is_none() && References::parse(arg).is_some() => {
                    options.references = References::parse(arg);
                }
                _ if adds && is(arg, "nomkstream") => options.must_exist = true,
                [producer, ..] if adds && is(arg, "idmpauto") => {
                    options.set_idempotence("IDMPAUTO", producer, None)?;
                    at += 1;
                }
                [producer, message, ..] if adds && is(arg, "idmp") => {
                    options.set_idempotence("IDMP", producer, Some(message))?;
                    at += 2;
                }
                _ if adds => {
                    options.id = Some((at, new_id(arg)?));
                    if options.idempotence.is_some() {
                        return Err(Failure::fixed(
                            "ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs",
                        ));
                    }
                    break;
                }
                _ => return Err(Failure::SYNTAX),
            }
            at += 1;
        }

        options.limit(limit, adds)?;
        Ok(options)
    }

    fn set_idempotence(
        &mut self,
        option: &str,
        producer: &'a Bytes,
        message: Option<&'a Bytes>,
    ) -> Result<(), Failure> {
        if self.idempotence.replace((producer, message)).is_some() {
            return Err(Failure::fixed("ERR syntax error, IDMP/IDMPAUTO specified multiple times"));
        }
        for (name, what) in [(Some(producer), "producer"), (message, "idempotent")] {
            let text = match name.map(Bytes::len) {
                Some(0) => format!("ERR syntax error, {option} requires a non-empty {what} ID"),
                Some(len) if len > IDMP_LEN_MAX_BYTES => {
                    format!(
                        "ERR the {what} ID of {option} can have up to {IDMP_LEN_MAX_BYTES} bytes"
                    )
                }
                _ => continue,
            };
            return Err(Failure::made(text));
        }
        Ok(())
    }

    fn limit(&mut self, limit: Option<u64>, adds: bool) -> Result<(), Failure> {
        let Some(trim) = &mut self.trim else {
            return match limit {
                Some(1..) => Err(Failure::fixed(
                    "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy",
                )),
                _ if !adds => Err(Failure::fixed(
                    "ERR syntax error, XTRIM must be called with a trimming strategy",
                )),
                Some(_) => Err(NO_LIMIT),
                None => Ok(()),
            };
        };
        match (limit, &mut trim.whole_blocks) {
            (Some(_), None) => return Err(NO_LIMIT),
            (Some(limit), Some(at_once)) => *at_once = limit,
            (None, _) => {}
        }
        Ok(())
    }
}

const NO_LIMIT: Failure =
    Failure::fixed("ERR syntax error, LIMIT cannot be used without the special ~ option");

/// The id of the next entry.
fn next_id(last: StreamId, id: NewId, now_ms: u64) -> Option<StreamId> {
    match id {
        NewId::Auto if now_ms > last.ms => Some(StreamId { ms: now_ms, number: 0 }),
        NewId::Auto => last.next(),
        NewId::At(ms) if ms == last.ms => {
            last.number.checked_add(1).map(|number| StreamId { ms, number })
        }
        NewId::At(ms) => Some(StreamId { ms, number: 0 }).filter(|id| *id > last),
        NewId::Given(id) => Some(id).filter(|id| *id > last),
    }
}

/// The name of a message that has none. It does not depend on the order of the fields.
fn content_name(pairs: &[Bytes]) -> Bytes {
    let of_pair = |[field, value]: &[Bytes; 2]| {
        xxh3_128(&[xxh3_128(field), xxh3_128(value)].map(u128::to_le_bytes).concat())
    };
    let sum = pairs.as_chunks::<2>().0.iter().map(of_pair).fold(0, u128::wrapping_add);
    Bytes::copy_from_slice(&sum.to_le_bytes())
}

/// The change for the option `IDMP` of `RESTORE`.
pub(crate) fn remember(
    [producer, message, entry, age_ms]: &[Bytes; 4],
    now_ms: i64,
) -> Result<StreamChange, Failure> {
    Options::default().set_idempotence("IDMP", producer, Some(message))?;
    let at_ms = now_ms.saturating_sub(integer(age_ms)?.max(0));
    let receipt = Receipt { message: message.clone(), id: id(entry, 0)?, at_ms };
    Ok(StreamChange::Remember { producer: producer.clone(), receipt })
}

/// `XIDMPRECORD key producer message id`: the stream remembers a message, from the time in the id
/// of its entry on.
pub(crate) fn xidmprecord(edit: &mut Edit<'_>) -> CommandResult {
    let [key, producer, message] = [1, 2, 3].map(|at| edit.argument(at).clone());
    let id = id(edit.argument(4), 0)?;
    Options::default().set_idempotence("IDMP", &producer, Some(&message))?;
    let stream = edit.view().stream(&key)?.ok_or(Failure::NO_SUCH_KEY)?;
    if id > stream.counters().last {
        return Err(Failure::fixed("ERR No such message in stream"));
    }
    if stream.receipt(&producer, &message, edit.now.0) != Some(id) {
        let age_ms = edit.view().calendar().0.saturating_sub_unsigned(id.ms).max(0);
        let receipt = Receipt { message, id, at_ms: edit.now.0.saturating_sub(age_ms) };
        edit.make(Change::Stream { key, change: StreamChange::Remember { producer, receipt } });
    }
    Ok(Reply::OK)
}

pub(crate) fn xadd(edit: &mut Edit<'_>) -> CommandResult {
    let options = Options::parse(edit.arguments, true)?;
    let (at, id) = options.id.unwrap_or((edit.count(), NewId::Auto));
    let pairs = edit.arguments.get(at + 1..).unwrap_or_default();
    if pairs.is_empty() || pairs.len() % 2 == 1 {
        return Err(Failure::wrong_count("xadd"));
    }
    if id == NewId::Given(StreamId::MIN) {
        return Err(Failure::fixed("ERR The ID specified in XADD must be greater than 0-0"));
    }

    let key = edit.argument(1).clone();
    let stream = edit.view().stream(&key)?;
    if stream.is_none() && options.must_exist {
        return Ok(Reply::Null);
    }

    let at_ms = edit.now.0;
    let named = |(producer, name): (&Bytes, Option<&Bytes>)| {
        (producer.clone(), name.cloned().unwrap_or_else(|| content_name(pairs)))
    };
    let message = options.idempotence.map(named);
    // A repeated message gets the id of its first attempt, and adds nothing.
    if let Some((stream, (producer, message))) = stream.zip(message.as_ref())
        && let Some(id) = stream.receipt(producer, message, at_ms)
    {
        return Ok(shown_id(id));
    }

    let last = stream.map_or(StreamId::MIN, |stream| stream.counters().last);
    if last == StreamId::MAX {
        return Err(Failure::fixed(
            "ERR The stream has exhausted the last possible ID, unable to add more items",
        ));
    }
    let now_ms = u64::try_from(edit.view().calendar().0).unwrap_or(0);
    let id = next_id(last, id, now_ms).ok_or(Failure::fixed(
        "ERR The ID specified in XADD is equal or smaller than the target stream top item",
    ))?;

    let references = options.references.unwrap_or_default();
    let add = |edit: &mut Edit<'_>| {
        let change = StreamChange::Add { id, pairs: pairs.to_vec() };
        edit.make(Change::Stream { key: key.clone(), change });
        if let Some((producer, message)) = message {
            let change =
                StreamChange::Remember { producer, receipt: Receipt { message, id, at_ms } };
            edit.make(Change::Stream { key: key.clone(), change });
        }
        if let Some(trim) = options.trim {
            delete::trim(edit, &key, &trim, references)?;
        }
        Ok(shown_id(id))
    };
    if references == References::Keep { add(edit) } else { edit.atomically(add) }
}

pub(crate) fn xtrim(edit: &mut Edit<'_>) -> CommandResult {
    let options = Options::parse(edit.arguments, false)?;
    let trim = options.trim.ok_or(Failure::SYNTAX)?;
    Ok(Reply::count(delete::trim(
        edit,
        edit.argument(1),
        &trim,
        options.references.unwrap_or_default(),
    )?))
}

pub(crate) fn xdel(edit: &mut Edit<'_>) -> CommandResult {
    let key = edit.argument(1).clone();
    if edit.view().stream(&key)?.is_none() {
        return Ok(Reply::Integer(0));
    }
    let ids = ids(&edit.arguments[2..])?;
    edit.budget().spend(FIND_STEPS * ids.len())?;
    Ok(Reply::count(edit.make(Change::Stream { key, change: StreamChange::Delete { ids } }).count))
}

pub(crate) fn xlen(view: &View<'_>) -> CommandResult {
    Ok(Reply::count(view.stream(view.argument(1))?.map_or(0, Stream::len)))
}

/// Sets a stream's counters.
pub(crate) fn xsetid(edit: &mut Edit<'_>) -> CommandResult {
    let last = id(edit.argument(2), 0)?;
    let mut added = None;
    let mut last_deleted = StreamId::MIN;
    let mut args = edit.arguments[3..].iter();
    while let Some(arg) = args.next() {
        let value = args.next().ok_or(Failure::SYNTAX)?;
        match () {
            () if is(arg, "entriesadded") => {
                let negative = Failure::fixed("ERR entries_added must be positive");
                added = Some(u64::try_from(integer(value)?).map_err(|_| negative)?);
            }
            () if is(arg, "maxdeletedid") => {
                last_deleted = id(value, 0)?;
                if last < last_deleted {
                    return Err(Failure::fixed(
                        "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id",
                    ));
                }
            }
            () => return Err(Failure::SYNTAX),
        }
    }

    let key = edit.argument(1).clone();
    let view = edit.view();
    let stream = view.stream(&key)?.ok_or(Failure::NO_SUCH_KEY)?;
    let old = stream.counters();
    if last < old.last_deleted {
        return Err(Failure::fixed(
            "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id",
        ));
    }
    view.budget().spend(FIND_STEPS)?;
    if stream.last().is_some_and(|entry| last < entry.id) {
        return Err(Failure::fixed(
            "ERR The ID specified in XSETID is smaller than the target stream top item",
        ));
    }
    if added.is_some_and(|added| added < stream.len() as u64) {
        return Err(Failure::fixed(
            "ERR The entries_added specified in XSETID is smaller than the target stream length",
        ));
    }

    let last_deleted = if last_deleted == StreamId::MIN { old.last_deleted } else { last_deleted };
    let counters = StreamCounters { last, last_deleted, added: added.unwrap_or(old.added) };
    edit.make(Change::Stream { key, change: StreamChange::SetCounters(counters) });
    Ok(Reply::OK)
}
