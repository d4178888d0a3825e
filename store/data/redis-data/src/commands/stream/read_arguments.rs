//! The arguments of `XREAD` and `XREADGROUP`.

use crate::argument::{behind_option, integer, is};
use crate::failure::Failure;
use bytes::Bytes;
use quorate_resp::parse_integer;

/// A client that has blocked gets at most this number of entries, unless it gave another one.
const COUNT_AFTER_BLOCKING: &str = "1000";
/// The last entry at this moment.
pub(crate) const LAST: &str = "$";

/// The parsed arguments of `XREAD` or `XREADGROUP`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadArguments<'a> {
    /// `Some` if the client blocks, with the timeout in milliseconds (`None` means forever).
    pub(crate) block: Option<Option<u64>>,
    pub(super) count: Option<usize>,
    /// A group and one of its consumers.
    pub(crate) group: Option<[&'a Bytes; 2]>,
    /// Whether entries count as acknowledged immediately.
    pub(super) acknowledges: bool,
    pub(super) keys: &'a [Bytes],
    /// An id for each key.
    pub(super) ids: &'a [Bytes],
}

fn timeout(text: &Bytes) -> Result<Option<u64>, Failure> {
    let ms = parse_integer(text)
        .ok_or(Failure::fixed("ERR timeout is not an integer or out of range"))?;
    let ms = u64::try_from(ms).map_err(|_| Failure::fixed("ERR timeout is negative"))?;
    Ok((ms > 0).then_some(ms))
}

fn only_for_groups(option: &str) -> Failure {
    Failure::made(format!(
        "ERR The {option} option is only supported by XREADGROUP. You called XREAD instead."
    ))
}

impl<'a> ReadArguments<'a> {
    pub(crate) fn parse(arguments: &'a [Bytes]) -> Result<ReadArguments<'a>, Failure> {
        let is_group = is(&arguments[0], "xreadgroup");
        let mut block = None;
        let mut count = None;
        let mut group = None;
        let mut acknowledges = false;
        let mut at = 1;

        while let Some(arg) = arguments.get(at) {
            match &arguments[at + 1..] {
                [value, ..] if is(arg, "block") => (block, at) = (Some(timeout(value)?), at + 1),
                [value, ..] if is(arg, "count") => {
                    count = usize::try_from(integer(value)?).ok().filter(|count| *count > 0);
                    at += 1;
                }
                rest @ [_, ..] if is(arg, "streams") => {
                    if rest.len() % 2 == 1 {
                        let (name, ids) = if is_group {
                            ("xreadgroup", "ID or '>'")
                        } else {
                            ("xread", "ID, '+', or '$'")
                        };
                        return Err(Failure::made(format!(
                            "ERR Unbalanced '{name}' list of streams: for each stream key an {ids} must be specified."
                        )));
                    }
                    if is_group && group.is_none() {
                        return Err(Failure::fixed("ERR Missing GROUP option for XREADGROUP"));
                    }
                    let (keys, ids) = rest.split_at(rest.len() / 2);
                    return Ok(ReadArguments { block, count, group, acknowledges, keys, ids });
                }
                [_, _, ..] if is(arg, "group") && !is_group => {
                    return Err(only_for_groups("GROUP"));
                }
                [name, consumer, ..] if is(arg, "group") => {
                    (group, at) = (Some([name, consumer]), at + 2);
                }
                _ if is(arg, "noack") && !is_group => return Err(only_for_groups("NOACK")),
                _ if is(arg, "noack") => acknowledges = true,
                _ => return Err(Failure::SYNTAX),
            }
            at += 1;
        }
        // `STREAMS` is missing.
        Err(Failure::SYNTAX)
    }
}

/// The arguments of a command that has blocked, with `key` as its only key.
pub(crate) fn only_stream(arguments: &[Bytes], key: &Bytes) -> Vec<Bytes> {
    let Some(start) = behind_option(arguments, "streams") else { return arguments.to_vec() };
    let (options, rest) = arguments.split_at(start);
    let (keys, ids) = rest.split_at(rest.len() / 2);
    let id = keys.iter().position(|other| other == key).map_or(&ids[0], |at| &ids[at]);
    // An option that the client gave comes later, so it counts.
    let count = ["COUNT", COUNT_AFTER_BLOCKING].map(|arg| Bytes::from_static(arg.as_bytes()));
    [&options[..1], &count, &options[1..], &[key.clone(), id.clone()]].concat()
}
