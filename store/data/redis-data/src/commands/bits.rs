//! Commands for the bits of strings. The first bit of a string is the highest one of its first
//! byte.

use crate::argument::{integer, is};
use crate::commands::bit_field::{Field, offset};
use crate::context::{Edit, View};
use crate::databases::effect::{Change, Expiry};
use crate::dataset::EFFECT_LEN_BYTES;
use crate::failure::Failure;
use crate::limits::request_budget::EDIT_STEPS;
use crate::spec::CommandResult;
use crate::value::StringEncoding;
use bytes::Bytes;
use quorate_resp::{Reply, parse_integer};

/// A loop over single bytes is this many times slower than a copy.
const BYTEWISE_FACTOR: usize = 4;

/// The content of a string; empty if it does not exist.
fn content(view: &View<'_>, key: &[u8]) -> Result<Bytes, Failure> {
    Ok(view.text(key)?.map(|text| text.to_bytes()).unwrap_or_default())
}

fn bit(bytes: &[u8], offset: usize) -> bool {
    bytes.get(offset >> 3).is_some_and(|byte| byte >> (7 - (offset & 7)) & 1 == 1)
}

/// Makes the string long enough for the bit at `last`. As in Redis, it is not stored as a number or
/// in a short form afterwards.
pub(crate) fn make_space(edit: &mut Edit<'_>, key: &Bytes, last: usize) -> Result<(), Failure> {
    let position = last >> 3;
    let len = edit.view().text(key)?.map_or(0, |text| text.bytes().len());
    edit.reserve_string(key, len, position, 1)?;
    let current =
        edit.view().text(key)?.map(|text| (text.bytes().get(position).copied(), text.encoding()));
    let byte = match current {
        Some((Some(_), "raw")) => return Ok(()),
        Some((Some(byte), _)) => byte,
        _ => 0,
    };
    edit.make(Change::Overwrite {
        key: key.clone(),
        offset: position,
        bytes: Bytes::copy_from_slice(&[byte]),
    });
    Ok(())
}

pub(crate) fn setbit(edit: &mut Edit<'_>) -> CommandResult {
    let key = edit.argument(1).clone();
    let at = offset(edit.argument(2), 0)?;
    let is_on = match parse_integer(edit.argument(3)) {
        Some(0) => false,
        Some(1) => true,
        _ => return Err(Failure::fixed("ERR bit is not an integer or out of range")),
    };
    let is_as_wanted = |bytes: &[u8]| at >> 3 < bytes.len() && bit(bytes, at) == is_on;
    if edit.view().text(&key)?.is_some_and(|text| is_as_wanted(text.bytes())) {
        // Even a change of the encoding would end a `WATCH`.
        return Ok(Reply::flag(is_on));
    }
    make_space(edit, &key, at)?;
    let bytes = content(&edit.view(), &key)?;
    let was_on = bit(&bytes, at);
    if was_on != is_on {
        let changed = bytes[at >> 3] ^ 1 << (7 - (at & 7));
        drop(bytes);
        edit.make(Change::Overwrite {
            key,
            offset: at >> 3,
            bytes: Bytes::copy_from_slice(&[changed]),
        });
    }
    Ok(Reply::flag(was_on))
}

pub(crate) fn getbit(view: &View<'_>) -> CommandResult {
    let at = offset(view.argument(2), 0)?;
    Ok(Reply::flag(bit(&content(view, view.argument(1))?, at)))
}

/// The first and the last bit between two arguments, which count bytes or bits, from the end if
/// negative. `None` if there are none.
fn range(len_bytes: usize, start: i64, end: i64, counts_bits: bool) -> Option<(usize, usize)> {
    let bits = i64::try_from(len_bytes).unwrap_or(i64::MAX >> 3) << 3;
    let total = if counts_bits { bits } else { bits >> 3 };
    let position = |index: i64| if index < 0 { index.saturating_add(total).max(0) } else { index };
    let start = position(start);
    let end = position(end).min(total - 1);
    if start > end {
        return None;
    }
    let (first, last) = if counts_bits { (start, end) } else { (start << 3, (end << 3) + 7) };
    Some((first as usize, last as usize))
}

/// Whether a range counts bits.
fn unit(word: Option<&Bytes>) -> Result<bool, Failure> {
    match word {
        None => Ok(false),
        Some(word) if is(word, "byte") => Ok(false),
        Some(word) if is(word, "bit") => Ok(true),
        Some(_) => Err(Failure::SYNTAX),
    }
}

pub(crate) fn bitcount(view: &View<'_>) -> CommandResult {
    let (start, end, counts_bits) = match &view.arguments[2..] {
        [] => (0, -1, false),
        [start, end, rest @ ..] if rest.len() <= 1 => {
            (integer(start)?, integer(end)?, unit(rest.first())?)
        }
        _ => return Err(Failure::SYNTAX),
    };
    let Some(text) = view.text(view.argument(1))? else { return Ok(Reply::Integer(0)) };
    let bytes = text.bytes();
    let range = range(bytes.len(), start, end, counts_bits)
        .filter(|_| start >= 0 || end >= 0 || start <= end);
    let Some((first, last)) = range else { return Ok(Reply::Integer(0)) };
    view.budget().read(BYTEWISE_FACTOR * ((last - first) >> 3))?;
    let whole =
        bytes[first >> 3..=last >> 3].iter().map(|byte| byte.count_ones() as usize).sum::<usize>();
    // The bits of the outer bytes that are not in the range.
    let before = (first & !7..first).filter(|at| bit(bytes, *at)).count();
    let behind = (last + 1..(last | 7) + 1).filter(|at| bit(bytes, *at)).count();
    Ok(Reply::count(whole - before - behind))
}

/// The first bit from `at` to `last` that is on, or off.
fn first_bit(bytes: &[u8], mut at: usize, last: usize, wanted: bool) -> Option<usize> {
    let other = if wanted { 0 } else { u8::MAX };
    while at <= last {
        if at & 7 == 0 && bytes[at >> 3] == other {
            at += 8;
        } else if bit(bytes, at) == wanted {
            return Some(at);
        } else {
            at += 1;
        }
    }
    None
}

pub(crate) fn bitpos(view: &View<'_>) -> CommandResult {
    let wanted = match integer(view.argument(2))? {
        0 => false,
        1 => true,
        _ => return Err(Failure::fixed("ERR The bit argument must be 1 or 0.")),
    };
    let rest = &view.arguments[3..];
    let (start, end, counts_bits) = match rest {
        [] => (0, -1, false),
        [start] => (integer(start)?, -1, false),
        [start, end, unit_word @ ..] if unit_word.len() <= 1 => {
            let start = integer(start)?;
            let counts_bits = unit(unit_word.first())?;
            (start, integer(end)?, counts_bits)
        }
        _ => return Err(Failure::SYNTAX),
    };
    let Some(text) = view.text(view.argument(1))? else {
        return Ok(Reply::Integer(if wanted { -1 } else { 0 }));
    };
    let bytes = text.bytes();
    let Some((first, last)) = range(bytes.len(), start, end, counts_bits) else {
        return Ok(Reply::Integer(-1));
    };
    let found = first_bit(bytes, first, last, wanted);
    view.budget().read(BYTEWISE_FACTOR * ((found.unwrap_or(last) - first) >> 3))?;
    Ok(match found {
        Some(at) => Reply::count(at),
        // Without an end, zeros follow the string.
        None if !wanted && rest.len() < 2 => Reply::count(last + 1),
        None => Reply::Integer(-1),
    })
}

pub(crate) fn bitop(edit: &mut Edit<'_>) -> CommandResult {
    type Operation = fn(u8, u8) -> u8;
    let word = edit.argument(1);
    let key = edit.argument(2).clone();
    let operations: [(&str, Operation); 4] = [
        ("and", |left, right| left & right),
        ("or", |left, right| left | right),
        ("xor", |left, right| left ^ right),
        ("not", |byte, _| !byte),
    ];
    let (name, operation) =
        operations.into_iter().find(|(name, _)| is(word, name)).ok_or(Failure::SYNTAX)?;
    let sources = &edit.arguments[3..];
    if name == "not" && sources.len() != 1 {
        return Err(Failure::fixed("ERR BITOP NOT must be called with a single source key."));
    }

    let view = edit.view();
    let sources = sources.iter().map(|key| content(&view, key)).collect::<Result<Vec<_>, _>>()?;
    let len = sources.iter().map(Bytes::len).max().unwrap_or(0);
    edit.budget().read((BYTEWISE_FACTOR * len).saturating_mul(sources.len()))?;
    edit.budget().allocate(len)?;
    edit.reserve_string(&key, 0, 0, len)?;

    let mut value = sources[0].to_vec();
    value.resize(len, 0);
    if name == "not" {
        for byte in &mut value {
            *byte = operation(*byte, 0);
        }
    }
    for source in &sources[1..] {
        let padded = source.iter().copied().chain(std::iter::repeat(0));
        for (byte, other) in value.iter_mut().zip(padded) {
            *byte = operation(*byte, other);
        }
    }

    edit.make(if len == 0 {
        Change::Delete { key }
    } else {
        Change::PutString {
            key,
            value: value.into(),
            encoding: StringEncoding::Raw,
            expiry: Expiry::Never,
        }
    });
    Ok(Reply::count(len))
}

pub(crate) fn bitfield(edit: &mut Edit<'_>) -> CommandResult {
    let key = edit.argument(1).clone();
    let fields = Field::parse_all(&edit.arguments[2..])?;
    let Some(last) = fields.iter().filter(|field| field.writes()).map(Field::last).max() else {
        return read_fields(&edit.view(), &fields);
    };
    // Each field is a change of its own.
    edit.budget().allocate(fields.len().saturating_mul(EFFECT_LEN_BYTES + key.len()))?;
    edit.budget().spend(fields.len() * EDIT_STEPS)?;
    make_space(edit, &key, last)?;
    let mut replies = Vec::with_capacity(fields.len());
    for field in &fields {
        // A change would copy the string if this still referred to it.
        let (reply, new) = field.apply(&content(&edit.view(), &key)?);
        replies.push(reply);
        if let Some((offset, bytes)) = new {
            edit.make(Change::Overwrite { key: key.clone(), offset, bytes: bytes.into() });
        }
    }
    Ok(Reply::Array(replies))
}

fn read_fields(view: &View<'_>, fields: &[Field]) -> CommandResult {
    let bytes = content(view, view.argument(1))?;
    Ok(Reply::Array(fields.iter().map(|field| field.apply(&bytes).0).collect()))
}

pub(crate) fn bitfield_ro(view: &View<'_>) -> CommandResult {
    let fields = Field::parse_all(&view.arguments[2..])?;
    if fields.iter().any(Field::writes) {
        return Err(Failure::fixed("ERR BITFIELD_RO only supports the GET subcommand"));
    }
    read_fields(view, &fields)
}
