//! `SCAN` and similar commands: iterate in steps over everything that exists during the whole scan.
//!
//! A cursor is a position in the order of the names' hashes. This order depends only on the names, so a cursor is valid
//! on every replica, and remains valid when the table grows. Small values are returned in one step.

use crate::argument::{integer, is};
use crate::context::View;
use crate::failure::Failure;
use crate::request_budget::{ELEMENT_LEN_BYTES, LOOKUP_STEPS};
use crate::spec::CommandResult;
use bytes::Bytes;
use quorate_resp::{Double, Reply, double_text, put_integer};

/// The default number of names in a step.
const COUNT_DEFAULT: usize = 10;
/// The maximum number of names in a step, so that other commands do not wait long.
const COUNT_MAX: usize = 1_000_000;

/// Redis does not store larger scores as integers in small sorted sets.
const PACKED_INTEGER_MAX: u64 = 1 << 62;

struct Options<'a> {
    count: usize,
    pattern: Option<&'a Bytes>,
    kind: Option<&'a Bytes>,
}

impl<'a> Options<'a> {
    fn parse(arguments: &'a [Bytes], takes_kind: bool) -> Result<Options<'a>, Failure> {
        let mut options = Options { count: COUNT_DEFAULT, pattern: None, kind: None };
        let mut args = arguments.iter();
        while let Some(arg) = args.next() {
            let value = args.next().ok_or(Failure::SYNTAX)?;
            if is(arg, "count") {
                let count = usize::try_from(integer(value)?).unwrap_or(0);
                options.count = Some(count).filter(|count| *count > 0).ok_or(Failure::SYNTAX)?.min(COUNT_MAX);
            } else if is(arg, "match") {
                options.pattern = Some(value);
            } else if is(arg, "type") && takes_kind {
                options.kind = Some(value);
            } else {
                return Err(Failure::SYNTAX);
            }
        }
        Ok(options)
    }

    /// Whether the reply gets this name, which then needs `len_bytes` of memory.
    fn takes(&self, view: &View<'_>, name: &[u8], len_bytes: usize) -> bool {
        let budget = view.budget();
        budget.spend(LOOKUP_STEPS).is_ok()
            && self.pattern.is_none_or(|pattern| budget.matches(pattern, name))
            && budget.allocate(len_bytes).is_ok()
    }
}

/// Parses the cursor of `SCAN`.
///
/// # Errors
/// The reply, if it is invalid.
pub fn scan_cursor(text: &[u8]) -> Result<u64, Reply> {
    Ok(cursor(text)?)
}

/// Parses a cursor like C's `strtoul`: signs are allowed, and minus counts down from 2^64.
fn cursor(text: &[u8]) -> Result<u64, Failure> {
    let (is_negative, digits) = match text.split_first() {
        Some((b'-', rest)) => (true, rest),
        Some((b'+', rest)) => (false, rest),
        _ => (false, text),
    };
    let is_number =
        digits.iter().all(u8::is_ascii_digit) && (digits.len() == text.len() || !digits.is_empty());
    let add = |sum: u64, digit: &u8| sum.checked_mul(10)?.checked_add(u64::from(digit - b'0'));
    let value = if is_number { digits.iter().try_fold(0, add) } else { None };
    let value = value.ok_or(Failure::fixed("ERR invalid cursor"))?;
    Ok(if is_negative { value.wrapping_neg() } else { value })
}

fn scan_reply(view: &View<'_>, next: u64, items: Vec<Reply>) -> CommandResult {
    view.budget().check()?;
    Ok(Reply::Array(vec![Reply::Bulk(next.to_string().into()), Reply::Array(items)]))
}

pub(crate) fn scan(view: &View<'_>) -> CommandResult {
    let cursor = cursor(view.argument(1))?;
    let options = Options::parse(&view.arguments[2..], true)?;
    let mut items = Vec::new();
    let next = view.keys().walk(cursor, options.count, |key, entry| {
        let kind_fits = options.kind.is_none_or(|kind| is(kind, entry.value.kind()));
        if options.takes(view, key, ELEMENT_LEN_BYTES) && kind_fits && !entry.is_expired(view.now) {
            items.push(Reply::Bulk(key.clone()));
        }
    });
    scan_reply(view, next, items)
}

pub(crate) fn hscan(view: &View<'_>) -> CommandResult {
    let cursor = cursor(view.argument(2))?;
    let Some(hash) = view.hash(view.argument(1))? else { return scan_reply(view, 0, Vec::new()) };
    let options = Options::parse(&view.arguments[3..], false)?;
    let mut items = Vec::new();
    let next = hash.walk(cursor, options.count, |field, value| {
        if options.takes(view, field, 2 * ELEMENT_LEN_BYTES) {
            items.extend([Reply::Bulk(field.clone()), Reply::Bulk(value.clone())]);
        }
    });
    scan_reply(view, next, items)
}

pub(crate) fn sscan(view: &View<'_>) -> CommandResult {
    let cursor = cursor(view.argument(2))?;
    let Some(set) = view.set(view.argument(1))? else { return scan_reply(view, 0, Vec::new()) };
    let options = Options::parse(&view.arguments[3..], false)?;
    let mut items = Vec::new();
    let next = set.walk(cursor, options.count, |member| {
        if options.takes(view, &member, ELEMENT_LEN_BYTES) {
            items.push(Reply::Bulk(member));
        }
    });
    scan_reply(view, next, items)
}

/// A score in the reply of a scan. In small sorted sets, Redis prints whole numbers with all their digits.
fn score_text(score: Double, is_packed: bool) -> Vec<u8> {
    let whole = score as i64;
    let is_whole = whole as Double == score && whole.unsigned_abs() <= PACKED_INTEGER_MAX;
    if !is_packed || !is_whole {
        return double_text(score).into_bytes();
    }
    let mut text = Vec::new();
    put_integer(&mut text, whole);
    text
}

pub(crate) fn zscan(view: &View<'_>) -> CommandResult {
    let cursor = cursor(view.argument(2))?;
    let Some(set) = view.sorted_set(view.argument(1))? else { return scan_reply(view, 0, Vec::new()) };
    let options = Options::parse(&view.arguments[3..], false)?;
    let mut items = Vec::new();
    let next = set.scan(cursor, options.count, |member, score| {
        if options.takes(view, member, 3 * ELEMENT_LEN_BYTES + member.len()) {
            let score = Bytes::from(score_text(score.get(), set.is_packed()));
            items.extend([Reply::Bulk(Bytes::copy_from_slice(member)), Reply::Bulk(score)]);
        }
    });
    scan_reply(view, next, items)
}
