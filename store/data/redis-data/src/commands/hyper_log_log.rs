//! HyperLogLog: estimates how many different elements were added, in up to 12 KiB.
//!
//! An element's hash selects one of 16384 registers, which keeps the longest run of zeros that it
//! has seen. The strings have Redis' format, so they can be copied from and to it: a short form for
//! few registers, and one with 6 bits for each register. The short form is always written in the
//! same way.
//!
//! **Source.** The estimator is that of Otmar Ertl, "New cardinality estimation algorithms for
//! HyperLogLog sketches" (2017), as in Redis.

use crate::context::{Edit, View};
use crate::databases::effect::{Change, Expiry};
use crate::failure::Failure;
use crate::spec::CommandResult;
use crate::value::StringEncoding;
use bytes::Bytes;
use quorate_resp::{Double, Reply};

const REGISTER_BITS: u32 = 14;
const REGISTERS: usize = 1 << REGISTER_BITS;
/// The highest value of a register is one more.
const RUN_MAX: usize = 64 - REGISTER_BITS as usize;
const HEADER_LEN_BYTES: usize = 16;
const DENSE_LEN_BYTES: usize = HEADER_LEN_BYTES + REGISTERS * 6 / 8;
/// Longer short forms are replaced. The default of Redis.
const SPARSE_LEN_MAX_BYTES: usize = HEADER_LEN_BYTES + 3000;
/// The highest value that the short form can have.
const SPARSE_VALUE_MAX: u8 = 32;
/// The work to read, merge, count and write all registers.
const REGISTERS_STEPS: usize = REGISTERS / 8;
const ALPHA: Double = 0.721_347_520_444_481_7;

const NOT_ONE: Failure = Failure::fixed("WRONGTYPE Key is not a valid HyperLogLog string value.");
const DAMAGED: Failure = Failure::fixed("INVALIDOBJ Corrupted HLL object detected");

/// The hash that Redis uses (MurmurHash64A).
fn hash(element: &[u8]) -> u64 {
    const FACTOR: u64 = 0xc6a4_a793_5bd1_e995;
    const SEED: u64 = 0xadc8_3b19;
    let mix = |part: u64| {
        let part = part.wrapping_mul(FACTOR);
        (part ^ part >> 47).wrapping_mul(FACTOR)
    };
    let mut hash = SEED ^ (element.len() as u64).wrapping_mul(FACTOR);
    let (words, rest) = element.as_chunks::<8>();
    for word in words {
        hash = (hash ^ mix(u64::from_le_bytes(*word))).wrapping_mul(FACTOR);
    }
    if !rest.is_empty() {
        let last = rest.iter().rev().fold(0, |all, byte| all << 8 | u64::from(*byte));
        hash = (hash ^ last).wrapping_mul(FACTOR);
    }
    let hash = (hash ^ hash >> 47).wrapping_mul(FACTOR);
    hash ^ hash >> 47
}

struct Registers {
    values: Vec<u8>,
    is_dense: bool,
}

impl Registers {
    fn new() -> Registers {
        Registers { values: vec![0; REGISTERS], is_dense: false }
    }

    /// Reads the string under a key; `None` if there is none.
    fn read(view: &View<'_>, key: &[u8]) -> Result<Option<Registers>, Failure> {
        view.budget().spend(REGISTERS_STEPS)?;
        let Some(text) = view.text(key)? else { return Ok(None) };
        Registers::decode(text.bytes()).map(Some)
    }

    fn decode(bytes: &[u8]) -> Result<Registers, Failure> {
        let body =
            bytes.get(HEADER_LEN_BYTES..).filter(|_| bytes.starts_with(b"HYLL")).ok_or(NOT_ONE)?;
        match bytes[4] {
            0 if bytes.len() == DENSE_LEN_BYTES => Ok(Registers::read_dense(body)),
            1 => Registers::read_sparse(body).ok_or(DAMAGED),
            _ => Err(NOT_ONE),
        }
    }

    fn read_dense(body: &[u8]) -> Registers {
        let (groups, _) = body.as_chunks::<3>();
        let values = groups.iter().flat_map(|[first, second, third]| {
            let group = u32::from_le_bytes([*first, *second, *third, 0]);
            [0, 6, 12, 18].map(|shift| (group >> shift & 63) as u8)
        });
        Registers { values: values.collect(), is_dense: true }
    }

    fn read_sparse(mut body: &[u8]) -> Option<Registers> {
        let mut values = Vec::with_capacity(REGISTERS);
        while let Some((first, rest)) = body.split_first() {
            let (value, count) = match first >> 6 {
                0 => (0, usize::from(first & 63) + 1),
                1 => {
                    let (low, behind) = rest.split_first()?;
                    body = behind;
                    (0, (usize::from(first & 63) << 8 | usize::from(*low)) + 1)
                }
                _ => ((first >> 2 & 31) + 1, usize::from(first & 3) + 1),
            };
            if first >> 6 != 1 {
                body = rest;
            }
            if values.len() + count > REGISTERS {
                return None;
            }
            values.resize(values.len() + count, value);
        }
        (values.len() == REGISTERS).then_some(Registers { values, is_dense: false })
    }

    /// Adds an element. Returns whether a register has changed.
    fn add(&mut self, element: &[u8]) -> bool {
        let hash = hash(element);
        let register = &mut self.values[hash as usize & (REGISTERS - 1)];
        let run = (hash >> REGISTER_BITS | 1 << RUN_MAX).trailing_zeros() as u8 + 1;
        let is_longer = run > *register;
        *register = run.max(*register);
        is_longer
    }

    fn merge(&mut self, other: &Registers) {
        self.is_dense |= other.is_dense;
        self.values
            .iter_mut()
            .zip(&other.values)
            .for_each(|(register, other)| *register = (*register).max(*other));
    }

    /// The string for these registers. Its last header field says that Redis must count again.
    fn encode(&self) -> Bytes {
        let sparse = if self.is_dense { None } else { self.sparse() };
        let mut out = vec![0; HEADER_LEN_BYTES];
        out[..4].copy_from_slice(b"HYLL");
        out[4] = u8::from(sparse.is_some());
        out[HEADER_LEN_BYTES - 1] = 1 << 7;
        match sparse {
            Some(body) => out.extend(body),
            None => {
                for group in self.values.as_chunks::<4>().0 {
                    let group =
                        group.iter().rev().fold(0u32, |all, value| all << 6 | u32::from(*value));
                    out.extend_from_slice(&group.to_le_bytes()[..3]);
                }
            }
        }
        out.into()
    }

    /// The short form, if it is short enough.
    fn sparse(&self) -> Option<Vec<u8>> {
        let mut body = Vec::new();
        for run in self.values.chunk_by(|previous, next| previous == next) {
            let value = run[0];
            let mut left = run.len();
            if value > SPARSE_VALUE_MAX || body.len() + HEADER_LEN_BYTES > SPARSE_LEN_MAX_BYTES {
                return None;
            }
            if value == 0 && left > 64 {
                let count = left - 1;
                body.extend([1 << 6 | (count >> 8) as u8, count as u8]);
            } else if value == 0 {
                body.push(left as u8 - 1);
            } else {
                while left > 0 {
                    let count = left.min(4);
                    body.push(1 << 7 | (value - 1) << 2 | (count as u8 - 1));
                    left -= count;
                }
            }
        }
        (body.len() + HEADER_LEN_BYTES <= SPARSE_LEN_MAX_BYTES).then_some(body)
    }

    /// The estimated number of elements.
    fn count(&self) -> i64 {
        let mut histogram = [0u32; RUN_MAX + 2];
        self.values.iter().for_each(|value| histogram[usize::from(*value).min(RUN_MAX + 1)] += 1);
        let all = REGISTERS as Double;
        let mut sum = all * tau((all - Double::from(histogram[RUN_MAX + 1])) / all);
        for count in histogram[1..=RUN_MAX].iter().rev() {
            sum = (sum + Double::from(*count)) * 0.5;
        }
        sum += all * sigma(Double::from(histogram[0]) / all);
        (ALPHA * all * all / sum).round() as i64
    }
}

fn tau(mut x: Double) -> Double {
    if x == 0.0 || x == 1.0 {
        return 0.0;
    }
    let mut factor = 1.0;
    let mut sum = 1.0 - x;
    loop {
        x = x.sqrt();
        factor *= 0.5;
        let next = sum - (1.0 - x) * (1.0 - x) * factor;
        if next == sum {
            return sum / 3.0;
        }
        sum = next;
    }
}

fn sigma(mut x: Double) -> Double {
    if x == 1.0 {
        return Double::INFINITY;
    }
    let mut factor = 1.0;
    let mut sum = x;
    loop {
        x *= x;
        let next = sum + x * factor;
        if next == sum {
            return sum;
        }
        sum = next;
        factor += factor;
    }
}

/// The HyperLogLog of these elements.
#[must_use]
pub fn hyper_log_log_of(elements: &[Bytes]) -> Bytes {
    let mut registers = Registers::new();
    elements.iter().for_each(|element| _ = registers.add(element));
    registers.encode()
}

/// The union of two HyperLogLogs. Any other string counts as empty. Its bytes depend only on its
/// registers.
#[must_use]
pub fn hyper_log_log_union(both: [&[u8]; 2]) -> Bytes {
    let mut union = Registers::new();
    both.into_iter().flat_map(Registers::decode).for_each(|registers| union.merge(&registers));
    Registers { is_dense: false, ..union }.encode()
}

fn put(edit: &mut Edit<'_>, registers: &Registers) {
    let key = edit.argument(1).clone();
    let value = registers.encode();
    edit.make(Change::PutString {
        key,
        value,
        encoding: StringEncoding::Raw,
        expiry: Expiry::Kept,
    });
}

pub(crate) fn pfadd(edit: &mut Edit<'_>) -> CommandResult {
    let known = Registers::read(&edit.view(), edit.argument(1))?;
    let mut has_changed = known.is_none();
    let mut registers = known.unwrap_or_else(Registers::new);
    for element in &edit.arguments[2..] {
        has_changed |= registers.add(element);
    }
    if has_changed {
        put(edit, &registers);
    }
    Ok(Reply::flag(has_changed))
}

fn merged(view: &View<'_>, keys: &[Bytes]) -> Result<Registers, Failure> {
    let mut all = Registers::new();
    for key in keys {
        if let Some(registers) = Registers::read(view, key)? {
            all.merge(&registers);
        }
    }
    Ok(all)
}

pub(crate) fn pfcount(view: &View<'_>) -> CommandResult {
    Ok(Reply::Integer(merged(view, &view.arguments[1..])?.count()))
}

pub(crate) fn pfmerge(edit: &mut Edit<'_>) -> CommandResult {
    let registers = merged(&edit.view(), &edit.arguments[1..])?;
    put(edit, &registers);
    Ok(Reply::OK)
}
