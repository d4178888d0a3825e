//! Scores, and the integers that order them.
//!
//! Comparing floats is slow and not total. Their bits compare as integers in the same order, once
//! the sign bit is flipped for positive numbers and all bits for negative ones. One more rule is
//! needed: both zeros have the same position.

use quorate_types::codec::{Codec, DecodeError, Reader, Write};
use std::cmp::Ordering;
use std::fmt;

/// A number, an infinity or a zero of either sign, never NaN. Both zeros are equal, but keep their
/// own bits.
#[derive(Clone, Copy)]
pub struct Score {
    bits: u64,
}

const SIGN: u64 = 1 << 63;

impl Score {
    /// The score with this value; `None` for NaN.
    #[must_use]
    // tidy: allow(f64) scores are floats by their protocol; all decisions use `key`
    pub fn new(value: f64) -> Option<Score> {
        (!value.is_nan()).then(|| Score { bits: value.to_bits() })
    }

    /// The original value, bit for bit.
    #[must_use]
    // tidy: allow(f64) handed back as it came
    pub fn get(self) -> f64 {
        // tidy: allow(f64) handed back as it came
        f64::from_bits(self.bits)
    }

    /// The sum, rounded the same way on every machine; `None` if it is NaN, like that of both
    /// infinities.
    #[must_use]
    pub fn plus(self, other: Score) -> Option<Score> {
        Score::new(self.get() + other.get())
    }

    /// The product, rounded the same way on every machine; `None` if it is NaN, like that of zero
    /// and an infinity.
    #[must_use]
    pub fn times(self, other: Score) -> Option<Score> {
        Score::new(self.get() * other.get())
    }

    /// An integer with the same order as the score.
    #[must_use]
    pub fn key(self) -> u64 {
        if self.bits == SIGN {
            SIGN
        } else if self.bits & SIGN == 0 {
            self.bits | SIGN
        } else {
            !self.bits
        }
    }

    pub(crate) fn to_bits(self) -> u64 {
        self.bits
    }

    pub(crate) fn from_bits(bits: u64) -> Score {
        Score { bits }
    }
}

/// The bytes of the float in reverse order, as a varint. Whole numbers end with zeros, which need
/// no space this way.
impl Codec for Score {
    fn encode(&self, out: &mut Vec<u8>) {
        out.put_varint(self.bits.swap_bytes());
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        // tidy: allow(f64) bits that are not a number are invalid
        let score = Score::new(f64::from_bits(input.varint()?.swap_bytes()));
        score.ok_or(DecodeError::Invalid { field: "score" })
    }
}

impl PartialEq for Score {
    fn eq(&self, other: &Score) -> bool {
        self.key() == other.key()
    }
}

impl Eq for Score {}

impl PartialOrd for Score {
    fn partial_cmp(&self, other: &Score) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Score {
    fn cmp(&self, other: &Score) -> Ordering {
        self.key().cmp(&other.key())
    }
}

impl fmt::Debug for Score {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.get())
    }
}

#[cfg(test)]
mod tests {
    use super::Score;

    #[test]
    fn order_is_that_of_the_values() {
        let values = [
            f64::NEG_INFINITY,
            -1e300,
            -1.0,
            -f64::MIN_POSITIVE,
            -5e-324,
            0.0,
            5e-324,
            1.0,
            1.5,
            f64::INFINITY,
        ];
        let scores: Vec<Score> = values.iter().map(|value| Score::new(*value).unwrap()).collect();
        assert!(scores.windows(2).all(|pair| pair[0] < pair[1] && pair[0].key() < pair[1].key()));
        assert!(
            values
                .iter()
                .zip(&scores)
                .all(|(value, score)| score.get().to_bits() == value.to_bits())
        );
    }

    #[test]
    fn both_zeros_are_equal_but_keep_their_sign() {
        let minus = Score::new(-0.0).unwrap();
        let plus = Score::new(0.0).unwrap();
        assert_eq!(minus, plus);
        assert_eq!(minus.key(), plus.key());
        assert!(minus.get().is_sign_negative() && plus.get().is_sign_positive());
    }

    #[test]
    fn what_is_not_a_number_is_no_score() {
        assert!(Score::new(f64::NAN).is_none());
        assert!(Score::new(-f64::NAN).is_none());
        let score = |value| Score::new(value).unwrap();
        assert_eq!(score(f64::INFINITY).plus(score(f64::NEG_INFINITY)), None);
        assert_eq!(score(f64::INFINITY).times(score(0.0)), None);
        assert_eq!(score(0.1).plus(score(0.2)), Some(score(0.30000000000000004)));
    }
}
