//! The content of registers, and how increments add up.

use crate::bitmap::BitChanges;
use quorate_ranking::Score;
use quorate_redis_data::{add_decimals, hyper_log_log_union};
use std::sync::Arc;

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub enum Value {
    /// Deleted, or never written.
    #[default]
    Absent,
    /// A string, or the value of a hash field. Numbers are in decimal, as in Redis.
    Bytes(Arc<[u8]>),
    /// A member of a set. It has no value besides its name.
    Member,
    /// The score of a member of a sorted set.
    Score(Score),
    /// When a key expires, in milliseconds since 1970.
    ExpiresAt(i64),
}

/// How the shares of several replicas are combined.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Combine {
    Sum,
    Max,
    Min,
    /// Of HyperLogLogs.
    Union,
    /// The shares are [`BitChanges`].
    Bits,
}

impl Combine {
    /// Whether an update has only the new part of a share, because merging a part twice does no
    /// harm.
    pub fn is_sent_in_parts(self) -> bool {
        matches!(self, Combine::Union | Combine::Bits)
    }
}

/// About how much memory a shared copy of `text` needs, with its counters and the allocator's
/// rounding.
pub fn heap_bytes(text: &[u8]) -> usize {
    if text.is_empty() { 0 } else { (2 * size_of::<usize>() + text.len()).next_multiple_of(16) }
}

impl Value {
    pub fn heap_bytes(&self) -> usize {
        if let Value::Bytes(text) = self { heap_bytes(text) } else { 0 }
    }

    /// Empty unless it is a string.
    pub fn text(&self) -> &[u8] {
        if let Value::Bytes(text) = self { text } else { &[] }
    }

    /// The number with the other sign.
    pub fn negated(&self) -> Value {
        match (self, self.text()) {
            (Value::Score(score), _) => {
                Value::Score(Score::new(-score.get()).expect("it is a number"))
            }
            (_, [b'-', digits @ ..]) => Value::Bytes(digits.into()),
            (_, [b'+', digits @ ..] | digits) => Value::Bytes([b"-", digits].concat().into()),
        }
    }

    /// The integer that it spells, even beyond 64 bits.
    pub fn integer(&self) -> Option<i128> {
        if let Value::Bytes(text) = self { integer(text) } else { None }
    }

    /// Adds `other`. Fractions are rounded, so replicas must add in the same order.
    pub fn combined(&self, combine: Combine, other: &Value) -> Value {
        match (self, other) {
            _ if combine == Combine::Union => {
                Value::Bytes(hyper_log_log_union([self.text(), other.text()])[..].into())
            }
            _ if combine == Combine::Bits => {
                let mut changes = BitChanges::default();
                [self, other].into_iter().for_each(|part| changes.add(part.text()));
                Value::Bytes(changes.encode().into())
            }
            (Value::Score(one), Value::Score(other)) => Value::Score(match combine {
                // Infinity minus infinity is not a number: the first value stays.
                Combine::Sum => one.plus(*other).unwrap_or(*one),
                Combine::Max => *one.max(other),
                Combine::Min => *one.min(other),
                Combine::Union | Combine::Bits => unreachable!("they are handled above"),
            }),
            (Value::Bytes(one), Value::Bytes(other)) => Value::Bytes(sum(one, other)),
            (_, Value::Bytes(other)) => Value::Bytes(sum(b"0", other)),
            (_, other) => other.clone(),
        }
    }
}

fn integer(text: &[u8]) -> Option<i128> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// The sum of two numbers. A string that is not a number counts as zero.
fn sum(one: &[u8], other: &[u8]) -> Arc<[u8]> {
    if let Some(sum) =
        integer(one).zip(integer(other)).and_then(|(left, right)| left.checked_add(right))
    {
        return sum.to_string().as_bytes().into();
    }
    let sum = add_decimals(one, other).or_else(|| add_decimals(b"0", other));
    sum.map_or_else(|| one.into(), |sum| sum[..].into())
}

#[cfg(test)]
mod tests {
    use super::{Combine, Value};

    #[test]
    fn numbers_add_up_and_other_strings_count_as_zero() {
        let check = |left: &str, right: &str, expect: &str| {
            let value = |text: &str| Value::Bytes(text.as_bytes().into());
            assert_eq!(
                value(left).combined(Combine::Sum, &value(right)),
                value(expect),
                "{left} + {right}"
            );
        };
        check("5", "-7", "-2");
        check("9223372036854775807", "9223372036854775807", "18446744073709551614");
        check("10", "0.5", "10.5");
        check("1.5", "1.5", "3");
        check("apple", "3", "3");
        check("3", "apple", "3");
        check(
            "170141183460469231731687303715884105727",
            "1",
            "170141183460469231731687303715884105728",
        );
    }
}
