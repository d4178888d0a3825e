//! `SCAN` and similar commands: iterate in steps over everything that exists during the whole scan.
//!
//! A cursor is a position in the order of the names' hashes. This order depends only on the names,
//! so a cursor is valid on every replica, and remains valid when the table grows. Small values are
//! returned in one step.

use crate::argument::{integer, is};
use crate::context::View;
use crate::failure::Failure;
use crate::limits::request_budget::{ELEMENT_LEN_BYTES, LOOKUP_STEPS};
use crate::spec::CommandResult;
use crate::value::{Field, PACKED_LEN_MAX_BYTES};
use bytes::Bytes;
use quorate_resp::{Reply, double_text};

/// The default number of names in a step.
const COUNT_DEFAULT: usize = 10;
/// The maximum number of names in a step, so that other commands do not wait long.
const COUNT_MAX: usize = 1_000_000;

struct Options<'a> {
    count: usize,
    pattern: Option<&'a Bytes>,
    kind: Option<&'a Bytes>,
    has_values: bool,
}

impl<'a> Options<'a> {
    fn parse(
        view: &View<'_>,
        arguments: &'a [Bytes],
        command: &str,
    ) -> Result<Options<'a>, Failure> {
        let mut options =
            Options { count: COUNT_DEFAULT, pattern: None, kind: None, has_values: true };
        let mut args = arguments.iter();
        while let Some(arg) = args.next() {
            if is(arg, "novalues") {
                if command != "hscan" {
                    return Err(Failure::fixed("ERR NOVALUES option can only be used in HSCAN"));
                }
                options.has_values = false;
                continue;
            }
            let value = args.next().ok_or(Failure::SYNTAX)?;
            if is(arg, "count") {
                let count = usize::try_from(integer(value)?).unwrap_or(0);
                options.count =
                    Some(count).filter(|count| *count > 0).ok_or(Failure::SYNTAX)?.min(COUNT_MAX);
            } else if is(arg, "match") {
                options.pattern = Some(value);
            } else if is(arg, "type") && command == "scan" {
                options.kind = Some(value);
            } else {
                return Err(Failure::SYNTAX);
            }
        }
        // A walk cannot be stopped.
        view.budget().expect(LOOKUP_STEPS * options.count)?;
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

/// Parses a cursor like C's `strtoull`, but it must not be negative.
fn cursor(text: &[u8]) -> Result<u64, Failure> {
    let text = str::from_utf8(text).unwrap_or_default().trim_ascii_start();
    let is_zero = text
        .strip_prefix('-')
        .is_some_and(|digits| digits.starts_with('0') && digits.parse() == Ok(0));
    if is_zero { Ok(0) } else { text.parse().map_err(|_| Failure::fixed("ERR invalid cursor")) }
}

fn scan_reply(view: &View<'_>, next: u64, items: Vec<Reply>) -> CommandResult {
    view.budget().check()?;
    Ok(Reply::Array(vec![Reply::Bulk(next.to_string().into()), Reply::Array(items)]))
}

pub(crate) fn scan(view: &View<'_>) -> CommandResult {
    let cursor = cursor(view.argument(1))?;
    let options = Options::parse(view, &view.arguments[2..], "scan")?;
    let mut items = Vec::new();
    let next = view.keys().walk(cursor, options.count, |entry| {
        let kind_fits = options.kind.is_none_or(|kind| is(kind, entry.value.kind()));
        if options.takes(view, entry.name, ELEMENT_LEN_BYTES + entry.name.len())
            && kind_fits
            && !entry.is_expired(view.now)
        {
            items.push(Reply::Bulk(Bytes::copy_from_slice(entry.name)));
        }
    });
    scan_reply(view, next, items)
}

pub(crate) fn hscan(view: &View<'_>) -> CommandResult {
    let cursor = cursor(view.argument(2))?;
    let Some(hash) = view.hash(view.argument(1))? else { return scan_reply(view, 0, Vec::new()) };
    let options = Options::parse(view, &view.arguments[3..], "hscan")?;
    let mut items = Vec::new();
    let next = hash.walk(cursor, options.count, |Field { name, value, .. }| {
        let copied_bytes = (name.len() + value.len()).min(2 * PACKED_LEN_MAX_BYTES);
        if options.takes(view, &name, 2 * ELEMENT_LEN_BYTES + copied_bytes) {
            items.push(Reply::Bulk(name.to_bytes()));
            items.extend(options.has_values.then(|| Reply::Bulk(value.to_bytes())));
        }
    });
    scan_reply(view, next, items)
}

pub(crate) fn sscan(view: &View<'_>) -> CommandResult {
    let cursor = cursor(view.argument(2))?;
    let Some(set) = view.set(view.argument(1))? else { return scan_reply(view, 0, Vec::new()) };
    let options = Options::parse(view, &view.arguments[3..], "sscan")?;
    let mut items = Vec::new();
    let next = set.walk(cursor, options.count, |member| {
        if options.takes(view, member, ELEMENT_LEN_BYTES + member.len()) {
            items.push(Reply::Bulk(Bytes::copy_from_slice(member)));
        }
    });
    scan_reply(view, next, items)
}

pub(crate) fn zscan(view: &View<'_>) -> CommandResult {
    let cursor = cursor(view.argument(2))?;
    let Some(set) = view.sorted_set(view.argument(1))? else {
        return scan_reply(view, 0, Vec::new());
    };
    let options = Options::parse(view, &view.arguments[3..], "zscan")?;
    let mut items = Vec::new();
    let next = set.scan(cursor, options.count, |member, score| {
        if options.takes(view, member, 3 * ELEMENT_LEN_BYTES + member.len()) {
            let score = Bytes::from(double_text(score.get()));
            items.extend([Reply::Bulk(Bytes::copy_from_slice(member)), Reply::Bulk(score)]);
        }
    });
    scan_reply(view, next, items)
}
