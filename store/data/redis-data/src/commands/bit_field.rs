//! The operations of `BITFIELD`: integers of any width, at any bit of a string.

use crate::argument::{integer, is};
use crate::failure::Failure;
use bytes::Bytes;
use quorate_resp::{Reply, parse_integer};

const BAD_TYPE: Failure = Failure::fixed(
    "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
);

/// Redis refuses larger offsets, also for reads.
const BITS_MAX: usize = 1 << 32;
const BAD_OFFSET: Failure = Failure::fixed("ERR bit offset is not an integer or out of range");

/// The position of a bit. With a `#`, it counts fields of `width` bits.
pub(crate) fn offset(text: &[u8], width: u32) -> Result<usize, Failure> {
    let (number, factor) = match text.strip_prefix(b"#") {
        Some(number) if width > 0 => (number, i64::from(width)),
        _ => (text, 1),
    };
    let offset = parse_integer(number).and_then(|number| number.checked_mul(factor));
    let offset = offset.and_then(|offset| usize::try_from(offset).ok());
    offset.filter(|offset| *offset < BITS_MAX).ok_or(BAD_OFFSET)
}

/// How to handle a number that does not fit.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

#[derive(Clone, Copy)]
enum Operation {
    Get,
    Set(i64),
    IncrementBy(i64),
}

/// An integer in a string, and what to do with it.
pub(crate) struct Field {
    is_signed: bool,
    width: u32,
    /// Its first bit.
    first: usize,
    operation: Operation,
    overflow: Overflow,
}

/// The signedness and width of a type such as `i16`.
fn parse_type(text: &[u8]) -> Result<(bool, u32), Failure> {
    let (is_signed, width) = match text {
        [b'i', width @ ..] => (true, width),
        [b'u', width @ ..] => (false, width),
        _ => return Err(BAD_TYPE),
    };
    let max = if is_signed { 64 } else { 63 };
    let width = parse_integer(width).filter(|width| (1..=max).contains(width)).ok_or(BAD_TYPE)?;
    Ok((is_signed, width as u32))
}

impl Field {
    pub(crate) fn parse_all(mut args: &[Bytes]) -> Result<Vec<Field>, Failure> {
        let mut fields = Vec::new();
        let mut overflow = Overflow::Wrap;
        while let Some(name) = args.first() {
            let field = |kind: &Bytes, at: &Bytes| -> Result<Field, Failure> {
                let (is_signed, width) = parse_type(kind)?;
                let first = offset(at, width)?;
                Ok(Field { is_signed, width, first, operation: Operation::Get, overflow })
            };
            match args {
                [_, kind, at, rest @ ..] if is(name, "get") => {
                    fields.push(field(kind, at)?);
                    args = rest;
                }
                [_, kind, at, number, rest @ ..] if is(name, "set") || is(name, "incrby") => {
                    let field = field(kind, at)?;
                    let number = integer(number)?;
                    let operation = if is(name, "set") {
                        Operation::Set(number)
                    } else {
                        Operation::IncrementBy(number)
                    };
                    fields.push(Field { operation, ..field });
                    args = rest;
                }
                [_, mode, rest @ ..] if is(name, "overflow") => {
                    overflow = match mode {
                        mode if is(mode, "wrap") => Overflow::Wrap,
                        mode if is(mode, "sat") => Overflow::Saturate,
                        mode if is(mode, "fail") => Overflow::Fail,
                        _ => return Err(Failure::fixed("ERR Invalid OVERFLOW type specified")),
                    };
                    args = rest;
                }
                _ => return Err(Failure::SYNTAX),
            }
        }
        Ok(fields)
    }

    pub(crate) fn writes(&self) -> bool {
        !matches!(self.operation, Operation::Get)
    }

    /// Its last bit.
    pub(crate) fn last(&self) -> usize {
        self.first + self.width as usize - 1
    }

    /// The bytes that contain it, as one number, and the position of its lowest bit there.
    fn window(&self, bytes: &[u8]) -> (u128, u32) {
        let positions = self.first >> 3..=self.last() >> 3;
        let window = positions.fold(0, |all, position| {
            all << 8 | u128::from(bytes.get(position).copied().unwrap_or(0))
        });
        (window, 7 - (self.last() & 7) as u32)
    }

    fn mask(&self) -> u128 {
        (1 << self.width) - 1
    }

    /// The reply, and the bytes that change, with their offset.
    pub(crate) fn apply(&self, bytes: &[u8]) -> (Reply, Option<(usize, Vec<u8>)>) {
        let (window, shift) = self.window(bytes);
        let bits = (window >> shift & self.mask()) as i128;
        let is_negative = self.is_signed && bits >> (self.width - 1) == 1;
        let old = if is_negative { bits - (1 << self.width) } else { bits };
        let (new, is_old_returned) = match self.operation {
            Operation::Get => return (Reply::Integer(old as i64), None),
            // Redis reads the number of an unsigned field without its sign.
            Operation::Set(number) if !self.is_signed => (i128::from(number as u64), true),
            Operation::Set(number) => (i128::from(number), true),
            Operation::IncrementBy(number) => (old + i128::from(number), false),
        };
        let Some(new) = self.fitting(new) else { return (Reply::Null, None) };
        let reply = Reply::Integer(if is_old_returned { old } else { new } as i64);
        if new == old {
            return (reply, None);
        }
        let changed = window & !(self.mask() << shift) | (new as u128 & self.mask()) << shift;
        let count = (self.last() >> 3) - (self.first >> 3) + 1;
        (reply, Some((self.first >> 3, changed.to_be_bytes()[16 - count..].to_vec())))
    }

    /// The number that is stored instead; `None` if nothing is.
    fn fitting(&self, number: i128) -> Option<i128> {
        let span = 1i128 << self.width;
        let lowest = if self.is_signed { -(span >> 1) } else { 0 };
        let highest = lowest + span - 1;
        if (lowest..=highest).contains(&number) {
            return Some(number);
        }
        match self.overflow {
            Overflow::Wrap => Some((number - lowest).rem_euclid(span) + lowest),
            Overflow::Saturate => Some(number.clamp(lowest, highest)),
            Overflow::Fail => None,
        }
    }
}
