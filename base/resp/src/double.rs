//! Parses and prints doubles like Redis 7.0.
//!
//! Redis 7.0 prints with C's `%.17g`: up to 17 significant digits, correctly rounded, without trailing zeros, in
//! scientific form where the exponent is below -4 or at least 17. So 0.1 is `0.10000000000000001`; the shortest form
//! came with Redis 7.2.

use crate::number::put_integer;

/// A double in the protocol, usually a score.
pub type Double = f64; // tidy: allow(f64) the protocol's own type: carried and printed, never decided by

/// The number of digits that distinguish every double from its neighbors.
const DIGITS: i32 = 17;

/// Whole numbers below this have no more than [`DIGITS`] digits.
const WHOLE_MAX: i64 = 100_000_000_000_000_000;
/// Powers of ten, indexed by the exponent.
const POWERS: [u64; 20] = powers();

const fn powers() -> [u64; 20] {
    let mut powers = [1; 20];
    let mut at = 1;
    while at < powers.len() {
        powers[at] = powers[at - 1] * 10;
        at += 1;
    }
    powers
}

/// Appends the text of `value`, as Redis 7.0 prints it.
pub fn put_double(out: &mut Vec<u8>, value: Double) {
    let whole = value as i64;
    let is_whole = whole as Double == value && whole.abs() < WHOLE_MAX;
    if is_whole && (whole != 0 || value.is_sign_positive()) {
        put_integer(out, whole);
    } else if !put_plain(out, value) {
        out.extend_from_slice(any_text(value).as_bytes());
    }
}

/// Appends a number between a thousandth and 2^53 that is not whole, like most scores. All intermediate results fit
/// into 128 bits, so that only the last digit is rounded. Returns false for other numbers.
fn put_plain(out: &mut Vec<u8>, value: Double) -> bool {
    let (bits, magnitude) = (value.to_bits(), value.abs());
    if !(0.001..9_007_199_254_740_992.0).contains(&magnitude) {
        return false;
    }
    let mantissa = u128::from(bits & ((1 << 52) - 1) | 1 << 52);
    // The number is the mantissa divided by two to this power, which is 1 to 62.
    let shift = 1075 - (bits >> 52 & 2047) as u32;
    let whole = (mantissa >> shift) as u64;
    // The number of digits after the point: seventeen in total, and the first one is not zero.
    let mut places = match whole {
        0 => DIGITS as usize + usize::from(magnitude < 0.1) + usize::from(magnitude < 0.01),
        _ => DIGITS as usize - 1 - whole.ilog10() as usize,
    };
    let scaled = mantissa * u128::from(POWERS[places]);
    let (memoized, lost, half) = (scaled >> shift, scaled & ((1 << shift) - 1), 1 << (shift - 1));
    let mut digits = memoized as u64 + u64::from(lost > half || (lost == half && memoized & 1 == 1));
    while digits.is_multiple_of(10) && places > 0 {
        digits /= 10;
        places -= 1;
    }
    if value.is_sign_negative() {
        out.push(b'-');
    }
    put_integer(out, (digits / POWERS[places]) as i64);
    if places > 0 {
        out.push(b'.');
        let fraction = digits % POWERS[places];
        let zeros = places - 1 - fraction.max(1).ilog10() as usize;
        out.resize(out.len() + zeros, b'0');
        put_integer(out, fraction as i64);
    }
    true
}

/// The text of `value`, as Redis 7.0 prints it.
#[must_use]
pub fn double_text(value: Double) -> String {
    let mut text = Vec::new();
    put_double(&mut text, value);
    String::from_utf8(text).expect("digits are text")
}

/// Formats any number with the standard library.
fn any_text(value: Double) -> String {
    if value.is_nan() {
        return "nan".to_owned();
    }
    if value.is_infinite() {
        return if value > 0.0 { "inf" } else { "-inf" }.to_owned();
    }
    // "-d.dddddddddddddddde-7": correctly rounded, by the standard library.
    let scientific = format!("{:.*e}", (DIGITS - 1) as usize, value);
    let (mantissa, exponent) = scientific.split_once('e').expect("`{:e}` prints an exponent");
    let exponent: i32 = exponent.parse().expect("`{:e}` prints its exponent in decimal");
    let (sign, mantissa) = match mantissa.strip_prefix('-') {
        Some(rest) => ("-", rest),
        None => ("", mantissa),
    };
    let digits: String = mantissa.chars().filter(|c| *c != '.').collect();
    if (-4..DIGITS).contains(&exponent) {
        return format!("{sign}{}", plain(&digits, exponent));
    }
    let digits = digits.trim_end_matches('0');
    let (first, rest) = digits.split_at(1.min(digits.len()));
    let point = if rest.is_empty() { "" } else { "." };
    let exponent_sign = if exponent < 0 { '-' } else { '+' };
    format!("{sign}{first}{point}{rest}e{exponent_sign}{:02}", exponent.abs())
}

/// Formats `digits` in plain notation. The first digit has the place value ten to the `exponent`.
fn plain(digits: &str, exponent: i32) -> String {
    let text = if exponent < 0 {
        format!("0.{}{digits}", "0".repeat((-exponent - 1) as usize))
    } else {
        let (whole, fraction) = digits.split_at(exponent as usize + 1);
        format!("{whole}.{fraction}")
    };
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// Parses a decimal number, or `inf`, `infinity` and `nan` in any case, with or without a sign.
#[must_use]
pub fn parse_double(text: &[u8]) -> Option<Double> {
    // The standard library accepts exactly this, and rounds correctly.
    std::str::from_utf8(text).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::{any_text, double_text, parse_double};
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn quick_ways_print_the_same(bits: u64, exponent in 1000u64..1090, decimals: i64, places in 0..19i32) {
            let near = f64::from_bits(bits & !(2047 << 52) | exponent << 52);
            let written = decimals as f64 / 10f64.powi(places);
            for value in [near, written, decimals as f64, f64::from(decimals as i32) / 8.0] {
                prop_assert_eq!(double_text(value), any_text(value));
            }
        }

        #[test]
        fn doubles_round_trip(bits: u64) {
            let value = f64::from_bits(bits);
            let back = parse_double(double_text(value).as_bytes()).unwrap();
            prop_assert!(back == value || (back.is_nan() && value.is_nan()), "{value:?} {back:?}");
        }
    }

    /// Each text is the reply of Redis 7.0.15 to `ZSCORE`, or C's output where a score cannot have that value.
    #[test]
    fn texts_are_those_of_redis() {
        let check = |value: f64, expect| assert_eq!(double_text(value), expect);
        check(0.1, "0.10000000000000001");
        check(1e21, "1e+21");
        check(3.0, "3");
        check(f64::INFINITY, "inf");
        check(f64::NEG_INFINITY, "-inf");
        check(0.0, "0");
        check(-0.0, "-0");
        check(1e17, "1e+17");
        check(123_456_789_012_345_678.0, "1.2345678901234568e+17");
        check(1e16, "10000000000000000");
        check(0.0001, "0.0001");
        check(0.00001, "1.0000000000000001e-05");
        check(1.5e-7, "1.4999999999999999e-07");
        check(1e-320, "9.9998886718268301e-321");
        check(f64::MAX, "1.7976931348623157e+308");
        check(-2.5, "-2.5");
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
