//! Parses and prints doubles like Redis.
//!
//! Whole numbers up to 2^62 have all their digits. Others get the fewest digits that distinguish
//! them from their neighbors, with an exponent if they are very large or very small.

use crate::number::put_integer;
use std::io::Write;

/// A double in the protocol, usually a score.
pub type Double = f64; // tidy: allow(f64) the protocol's own type: carried and printed, never decided by

/// The largest number that is printed as an integer.
const WHOLE_MAX: u64 = 1 << 62;

/// Appends the text of `value`, as Redis prints it.
pub fn put_double(out: &mut Vec<u8>, value: Double) {
    let whole = value as i64;
    let is_whole = whole as Double == value && whole.unsigned_abs() <= WHOLE_MAX;
    if is_whole && (whole != 0 || value.is_sign_positive()) {
        return put_integer(out, whole);
    }
    if value.is_nan() {
        return out.extend_from_slice(b"nan");
    }
    let start = out.len();
    write!(out, "{value:e}").expect("a vector takes everything");
    // Infinity has no exponent.
    let Some(at) = out[start..].iter().position(|byte| *byte == b'e').map(|at| start + at) else {
        return;
    };
    let exponent =
        crate::parse_integer(&out[at + 1..]).expect("`{:e}` prints its exponent in decimal");
    let digits = out[start..at].iter().filter(|byte| byte.is_ascii_digit()).count() as i64;
    // The place value of the last digit.
    let last = exponent + 1 - digits;
    if (-6..8).contains(&last) || (last < 0 && exponent.abs() < 4) {
        out.truncate(start);
        write!(out, "{value}").expect("a vector takes everything");
    } else if exponent >= 0 {
        out.insert(at + 1, b'+');
    }
}

/// The text of `value`, as Redis prints it.
#[must_use]
pub fn double_text(value: Double) -> String {
    let mut text = Vec::new();
    put_double(&mut text, value);
    String::from_utf8(text).expect("digits are text")
}

/// Parses a decimal number, or `inf`, `infinity` and `nan` in any case, with or without a sign.
#[must_use]
pub fn parse_double(text: &[u8]) -> Option<Double> {
    // The standard library accepts exactly this, and rounds correctly.
    std::str::from_utf8(text).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::{double_text, parse_double};
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(quorate_testkit::cases(256))]

        #[test]
        fn doubles_round_trip(bits: u64) {
            let value = f64::from_bits(bits);
            let back = parse_double(double_text(value).as_bytes()).unwrap();
            prop_assert!(back == value || (back.is_nan() && value.is_nan()), "{value:?} {back:?}");
        }
    }

    /// Each text is the reply of Redis 8.8 to `ZSCORE`.
    #[test]
    fn texts_are_those_of_redis() {
        let check = |value: f64, expect| assert_eq!(double_text(value), expect);
        check(0.1, "0.1");
        check(1e21, "1e+21");
        check(3.0, "3");
        check(f64::INFINITY, "inf");
        check(f64::NEG_INFINITY, "-inf");
        check(0.0, "0");
        check(-0.0, "-0");
        check(1e17, "100000000000000000");
        check(123_456_789_012_345_678.0, "123456789012345680");
        check(1e16, "10000000000000000");
        check(0.0001, "0.0001");
        check(0.00001, "0.00001");
        check(1.5e-7, "1.5e-7");
        check(1e-320, "1e-320");
        check(f64::MAX, "1.7976931348623157e+308");
        check(-2.5, "-2.5");
        check(12_345.123_456_7, "1.23451234567e+4");
        check(1_234.123_456_7, "1234.1234567");
        check(9.876_543_210_98e18, "9876543210980000000");
        check(100.0, "100");
    }

    #[test]
    fn noise_is_no_double() {
        for text in ["", "a", "1 ", " 1", "0x10", "1e", "--1"] {
            assert_eq!(parse_double(text.as_bytes()), None, "{text}");
        }
        assert_eq!(parse_double(b"-INF"), Some(f64::NEG_INFINITY));
        assert_eq!(parse_double(b"+2e3"), Some(2000.0));
    }
}
