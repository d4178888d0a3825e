//! Commands that give pending entries to another consumer.

use super::arguments::{id, start};
use super::group::see;
use super::{change_group, charge_delivery, naming, no_group, shown, shown_id};
use crate::argument::{at_least, integer, is};
use crate::context::Edit;
use crate::failure::Failure;
use crate::limits::request_budget::RequestBudget;
use crate::spec::CommandResult;
use crate::value::{
    GroupChange, GroupPosition, PendingEntry, Stream, StreamGroup, StreamId, counted_on,
};
use bytes::Bytes;
use quorate_resp::{Reply, parse_integer};

/// The default of `XAUTOCLAIM`'s `COUNT`.
const COUNT_DEFAULT: usize = 100;
/// `XAUTOCLAIM` looks at this number of entries for each one that it may return.
const SEEN_FOR_EACH: usize = 10;
/// The highest `COUNT`, as in Redis.
const COUNT_MAX: i64 = i64::MAX / 16;

/// An entry's id, when it was delivered, and how often.
type Delivery = (StreamId, i64, u64);

/// Entries that move to another consumer.
struct Claims<'a> {
    budget: &'a RequestBudget,
    stream: &'a Stream,
    only_ids: bool,
    entries: Vec<Delivery>,
    /// Pending entries that no longer exist.
    gone: Vec<StreamId>,
    replies: Vec<Reply>,
}

impl<'a> Claims<'a> {
    fn new(budget: &'a RequestBudget, stream: &'a Stream, only_ids: bool) -> Claims<'a> {
        Claims {
            budget,
            stream,
            only_ids,
            entries: Vec::new(),
            gone: Vec::new(),
            replies: Vec::new(),
        }
    }

    /// Claims an entry. `deliveries` is how often it was delivered before, or is to count as
    /// delivered.
    fn claim(&mut self, id: StreamId, delivered_ms: i64, deliveries: u64) -> Result<(), Failure> {
        self.replies.push(match self.stream.get(id).filter(|_| !self.only_ids) {
            Some(entry) => shown(self.budget, entry)?,
            None => shown_id(id),
        });
        self.entries.push((id, delivered_ms, deliveries));
        Ok(())
    }

    /// The changes, and the replies.
    fn end(self) -> (Vec<Delivery>, Vec<StreamId>, Vec<Reply>) {
        (self.entries, self.gone, self.replies)
    }
}

/// Makes the changes after `position`, which differs from that of the group if the client has set
/// it.
fn apply(
    edit: &mut Edit<'_>,
    position: Option<GroupPosition>,
    old: GroupPosition,
    entries: Vec<Delivery>,
    gone: Vec<StreamId>,
) -> Result<(), Failure> {
    let [key, group, consumer] = [1, 2, 3].map(|at| edit.argument(at).clone());
    if !gone.is_empty() {
        change_group(edit, &key, &group, GroupChange::Acknowledge { ids: gone });
    }
    if !entries.is_empty() {
        let now_ms = edit.now.0;
        let position = position.unwrap_or(old);
        change_group(
            edit,
            &key,
            &group,
            GroupChange::Deliver { consumer, now_ms, is_active: true, position, entries },
        );
        return Ok(());
    }
    if let Some(position) = position {
        change_group(edit, &key, &group, GroupChange::SetPosition(position));
    }
    see(edit, &key, &group, &consumer)
}

/// The options of `XCLAIM`, with times in milliseconds since 1970.
struct Options {
    delivered_ms: Option<i64>,
    deliveries: Option<u64>,
    last: StreamId,
    creates: bool,
    /// An entry stays pending although it was deleted. Only Quorate has this option, to load dumps.
    keeps_deleted: bool,
    only_ids: bool,
}

impl Options {
    fn parse(args: &[Bytes], now_ms: i64, ahead_ms: i64) -> Result<Options, Failure> {
        let mut options = Options {
            delivered_ms: None,
            deliveries: None,
            last: StreamId::MIN,
            creates: false,
            keeps_deleted: false,
            only_ids: false,
        };
        let number = |text: &Bytes, option: &str| {
            let invalid =
                || Failure::made(format!("ERR Invalid {option} option argument for XCLAIM"));
            parse_integer(text).ok_or_else(invalid)
        };

        let mut at = 0;
        while let Some(arg) = args.get(at) {
            at += 1;
            match args.get(at) {
                _ if is(arg, "force") => options.creates = true,
                _ if is(arg, "keepref") => options.keeps_deleted = true,
                _ if is(arg, "justid") => options.only_ids = true,
                Some(value) if is(arg, "idle") => {
                    options.delivered_ms = Some(now_ms.wrapping_sub(number(value, "IDLE")?));
                    at += 1;
                }
                Some(value) if is(arg, "time") => {
                    options.delivered_ms = Some(number(value, "TIME")?.saturating_sub(ahead_ms));
                    at += 1;
                }
                Some(value) if is(arg, "retrycount") => {
                    options.deliveries = u64::try_from(number(value, "RETRYCOUNT")?).ok();
                    at += 1;
                }
                Some(value) if is(arg, "lastid") => {
                    options.last = id(value, 0)?;
                    at += 1;
                }
                _ => return Err(naming(["ERR Unrecognized XCLAIM option '", "'", ""], [arg, b""])),
            }
        }

        // A time in the future, or before 1970, counts as now.
        options.delivered_ms = options.delivered_ms.filter(|at_ms| (0..=now_ms).contains(at_ms));
        Ok(options)
    }
}

fn found<'a>(edit: &'a Edit<'_>) -> Result<(&'a Stream, &'a StreamGroup), Failure> {
    let key = edit.argument(1);
    let name = edit.argument(2);
    let stream = edit.view().stream(key)?;
    let group = stream.and_then(|stream| Some((stream, stream.group(name)?)));
    group.ok_or_else(|| no_group(key, name))
}

fn idle_ms(text: &Bytes, command: &str) -> Result<i64, Failure> {
    let invalid = || Failure::made(format!("ERR Invalid min-idle-time argument for {command}"));
    Ok(parse_integer(text).ok_or_else(invalid)?.max(0))
}

pub(crate) fn xclaim(edit: &mut Edit<'_>) -> CommandResult {
    let (stream, group) = found(edit)?;
    let least_ms = idle_ms(edit.argument(4), "XCLAIM")?;
    let ids: Vec<StreamId> =
        edit.arguments[5..].iter().map_while(|text| id(text, 0).ok()).collect();
    let now_ms = edit.now.0;
    let options =
        Options::parse(&edit.arguments[5 + ids.len()..], now_ms, edit.dataset.ahead_ms())?;

    let old = group.position();
    let position = (options.last > old.last).then_some(GroupPosition { last: options.last, ..old });
    let mut claims = Claims::new(edit.budget(), stream, options.only_ids);
    let mut claimed = std::collections::BTreeMap::new();

    for id in ids {
        charge_delivery(edit.budget(), edit.argument(3))?;
        // An id can occur twice.
        let known = claimed
            .get(&id)
            .copied()
            .or_else(|| group.pending(id).map(|entry| (entry.delivered_ms, entry.deliveries)));
        if stream.get(id).is_none() && !(options.keeps_deleted && id <= stream.counters().last) {
            // The entry was deleted from the stream, so it stops being pending.
            if known.is_some() {
                claims.gone.push(id);
            }
            continue;
        }

        let is_idle = |(at_ms, _)| least_ms == 0 || now_ms.saturating_sub(at_ms) >= least_ms;
        let deliveries = match known {
            Some(known) if !is_idle(known) => continue,
            Some((_, deliveries)) => deliveries,
            // A new pending entry counts as delivered once already.
            None if options.creates => 1,
            None => continue,
        };

        let more = u64::from(!options.only_ids);
        let deliveries = options.deliveries.unwrap_or(counted_on(deliveries, more));
        let delivered_ms = options.delivered_ms.unwrap_or(now_ms);
        claimed.insert(id, (delivered_ms, deliveries));
        claims.claim(id, delivered_ms, deliveries)?;
    }

    let (entries, gone, replies) = claims.end();
    apply(edit, position, old, entries, gone)?;
    Ok(Reply::Array(replies))
}

pub(crate) fn xautoclaim(edit: &mut Edit<'_>) -> CommandResult {
    let least_ms = idle_ms(edit.argument(4), "XAUTOCLAIM")?;
    let first = start(edit.argument(5))?;
    let mut count = COUNT_DEFAULT;
    let mut only_ids = false;
    let mut args = edit.arguments[6..].iter();
    while let Some(arg) = args.next() {
        if is(arg, "justid") {
            only_ids = true;
        } else if let Some(value) = args.next().filter(|_| is(arg, "count")) {
            let invalid = Failure::fixed("ERR COUNT must be > 0");
            integer(value).ok().filter(|count| *count <= COUNT_MAX).ok_or(invalid.clone())?;
            count = at_least(value, 1, invalid)?;
        } else {
            return Err(Failure::SYNTAX);
        }
    }

    let (stream, group) = found(edit)?;
    let now_ms = edit.now.0;
    let old = group.position();
    let mut claims = Claims::new(edit.budget(), stream, only_ids);
    let mut pending = group.pending_from(first);
    let mut seen = 0;

    while seen < count.saturating_mul(SEEN_FOR_EACH)
        && claims.entries.len() + claims.gone.len() < count
        && let Some(PendingEntry { id, delivered_ms, deliveries, .. }) = pending.next()
    {
        seen += 1;
        charge_delivery(edit.budget(), edit.argument(3))?;
        if stream.get(*id).is_none() {
            claims.gone.push(*id);
        } else if least_ms == 0 || now_ms.saturating_sub(*delivered_ms) >= least_ms {
            claims.claim(*id, now_ms, counted_on(*deliveries, u64::from(!only_ids)))?;
        }
    }

    let next = pending.next().map_or(StreamId::MIN, |entry| entry.id);
    drop(pending);
    let (entries, gone, replies) = claims.end();
    let gone_replies = gone.iter().copied().map(shown_id).collect();
    apply(edit, None, old, entries, gone)?;
    Ok(Reply::Array(vec![shown_id(next), Reply::Array(replies), Reply::Array(gone_replies)]))
}
