//! Parses scores like Redis, which uses C's `strtod`: decimal and hexadecimal numbers and
//! infinities, rounded to the nearest double.

use quorate_ranking::Score;
use quorate_resp::{Double, parse_double, parse_integer};

/// Bits of a double after its leading one.
const FRACTION_BITS: i64 = 52;
/// The weight of the lowest bit that a double can have.
const LOWEST_BIT: i64 = -1074;
/// The weight of the highest one.
const HIGHEST_BIT: i64 = 1023;
/// Exponents beyond this, either way, give zero or infinity whatever the digits are.
const EXPONENT_MAX: i64 = 400_000;
/// Hexadecimal digits that are kept; of the others it is enough to know whether any is set.
const HEX_DIGITS_MAX: u32 = 17;

/// Parses a score, weight or increment without any additional characters. Fails if the number is
/// too small or too large for a double.
#[must_use]
pub fn parse_score(text: &[u8]) -> Option<Score> {
    // Most are whole numbers. The conversion rounds as `strtod` does.
    if let Some(integer) = parse_integer(text) {
        return Score::new(integer as Double);
    }
    read(text).filter(|(_, is_lost)| !is_lost && !text.is_empty()).map(|(score, _)| score)
}

/// Parses the bound of a range. Redis only checks that nothing is left after the number: leading
/// white space, an empty string (which is zero) and numbers out of range are accepted, and a zero
/// byte ends it.
pub(crate) fn parse_bound(text: &[u8]) -> Option<Score> {
    read_loosely(text).map(|(score, _)| score)
}

/// Parses a number for `SORT`: like a bound, but neither empty nor out of range.
pub(crate) fn parse_sort_score(text: &[u8]) -> Option<Score> {
    read_loosely(text).filter(|(_, is_lost)| !is_lost).map(|(score, _)| score)
}

fn read_loosely(text: &[u8]) -> Option<(Score, bool)> {
    let text = text.split(|byte| *byte == 0).next().unwrap_or(text);
    if text.is_empty() {
        return parse_score(b"0").map(|score| (score, false));
    }
    let is_space = |byte: &&u8| matches!(**byte, b' ' | b'\t'..=b'\r');
    let spaces = text.iter().take_while(is_space).count();
    read(&text[spaces..])
}

/// The number, and whether it was rounded to zero or infinity.
fn read(text: &[u8]) -> Option<(Score, bool)> {
    let (is_negative, digits) = match text.split_first()? {
        (b'-', rest) => (true, rest),
        (b'+', rest) => (false, rest),
        _ => (false, text),
    };
    if let [b'0', b'x' | b'X', digits @ ..] = digits {
        return hexadecimal(is_negative, digits);
    }
    let score = Score::new(parse_double(text)?)?;
    let value = score.get();
    let is_number = digits[0].is_ascii_digit() || digits[0] == b'.';
    let has_value = |digits: &[u8]| digits.iter().any(|byte| (b'1'..=b'9').contains(byte));
    let mantissa = digits.split(|byte| byte | 0x20 == b'e').next();
    let is_lost =
        (value.is_infinite() && is_number) || (value == 0.0 && mantissa.is_some_and(has_value));
    Some((score, is_lost))
}

fn hexadecimal(is_negative: bool, text: &[u8]) -> Option<(Score, bool)> {
    let mut bits = 0u128;
    let mut kept = 0;
    let mut has_rest = false;
    let mut exponent = 0i64;
    let mut has_digits = false;
    let mut is_fraction = false;
    let mut rest = text;
    while let Some((byte, behind)) = rest.split_first() {
        match char::from(*byte).to_digit(16) {
            Some(digit) => {
                has_digits = true;
                let is_kept = kept < HEX_DIGITS_MAX;
                if is_kept {
                    bits = bits << 4 | u128::from(digit);
                    kept += u32::from(bits != 0);
                }
                has_rest |= !is_kept && digit != 0;
                exponent += 4 * (i64::from(!is_kept) - i64::from(is_fraction));
            }
            None if *byte == b'.' && !is_fraction => is_fraction = true,
            None => break,
        }
        rest = behind;
    }
    match rest {
        [] => {}
        [b'p' | b'P', written @ ..] => exponent += written_exponent(written)?,
        _ => return None,
    }
    has_digits.then(|| rounded(is_negative, bits, has_rest, exponent)).flatten()
}

/// A signed decimal number; capped, since beyond some size it makes no difference.
fn written_exponent(text: &[u8]) -> Option<i64> {
    let (sign, digits) = match text.split_first()? {
        (b'-', rest) => (-1, rest),
        (b'+', rest) => (1, rest),
        _ => (1, text),
    };
    if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let cap = |value: i64, digit: &u8| (value * 10 + i64::from(digit - b'0')).min(EXPONENT_MAX);
    Some(sign * digits.iter().fold(0, cap))
}

/// The double nearest to `bits`, a little more if `has_rest`, times two to the `exponent`; ties to
/// even.
fn rounded(is_negative: bool, bits: u128, has_rest: bool, exponent: i64) -> Option<(Score, bool)> {
    let sign = u64::from(is_negative) << 63;
    let of_bits = |bits: u64| Score::new(Double::from_bits(bits | sign));
    if bits == 0 {
        return Some((of_bits(0)?, false));
    }
    // Two bits more than any number has, so that half of the last one is always among them.
    let bits = bits << 56;
    let exponent = exponent - 56;
    let top = exponent + 127 - i64::from(bits.leading_zeros());
    if top > HIGHEST_BIT {
        return Some((of_bits(Double::INFINITY.to_bits())?, true));
    }
    let lowest = (top - FRACTION_BITS).max(LOWEST_BIT);
    let shift = (lowest - exponent).min(127);
    let kept = bits >> shift;
    let lost = bits & ((1 << shift) - 1);
    let half = 1u128 << (shift - 1);
    let is_up = lost > half || (lost == half && (has_rest || kept & 1 == 1));
    let kept = kept as u64 + u64::from(is_up);
    // The first bit is the exponent's lowest one, so that rounding up into the next power of two
    // comes out right, and so do numbers below the normal ones.
    let value = (((lowest - LOWEST_BIT) as u64) << FRACTION_BITS) + kept;
    let score = of_bits(value)?;
    Some((score, value == 0 || score.get().is_infinite()))
}

#[cfg(test)]
mod tests {
    use super::{parse_bound, parse_score};
    use proptest::prelude::*;

    fn bits(score: Option<quorate_ranking::Score>) -> Option<u64> {
        score.map(|score| score.get().to_bits())
    }

    #[test]
    fn texts_are_read_as_c_reads_them() {
        let check = |text: &str, expect: Option<f64>| {
            assert_eq!(bits(parse_score(text.as_bytes())), expect.map(f64::to_bits), "{text}");
        };
        check("10", Some(10.0));
        check("-0", Some(-0.0));
        check("0.1", Some(0.1));
        check("+.5e1", Some(5.0));
        check("9223372036854775807", Some(9_223_372_036_854_775_807.0));
        check("9007199254740993", Some(9_007_199_254_740_992.0));
        check("inf", Some(f64::INFINITY));
        check("-Infinity", Some(f64::NEG_INFINITY));
        check("0x10", Some(16.0));
        check("-0X1.8P+1", Some(-3.0));
        check("0x.8", Some(0.5));
        check("0x0p99", Some(0.0));
        check("0x1fffffffffffff8", Some(144_115_188_075_855_872.0));
        check("0x10000000000000.8", Some(4_503_599_627_370_496.0));
        check("0x10000000000000.80000000000000000001", Some(4_503_599_627_370_497.0));
        check("0x10000000000001.8", Some(4_503_599_627_370_498.0));
        check("0x1p-1074", Some(5e-324));
        check("0x1.8p-1075", Some(5e-324));
        check("0x1.fffffffffffffp1023", Some(f64::MAX));
        check("5e-324", Some(5e-324));
        check("1e-400", None);
        check("0e-400", Some(0.0));
        check("1e400", None);
        check("0x1p-1075", None);
        check("0x1.fffffffffffff8p1023", None);
        check("0x1p1024", None);
        check("0x1p99999", None);
        check("0x1p-99999", None);
        for text in
            ["", " 1", "1 ", "nan", "-nan", "x", "1e", ".", "0x", "0x.", "0x1p", "0xg", "1_0", "+"]
        {
            check(text, None);
        }
    }

    #[test]
    fn bounds_are_read_leniently() {
        let check = |text: &str, expect: Option<f64>| {
            assert_eq!(bits(parse_bound(text.as_bytes())), expect.map(f64::to_bits), "{text:?}");
        };
        check("", Some(0.0));
        check("\0x", Some(0.0));
        check(" \t\x0b1\0x", Some(1.0));
        check("1e400", Some(f64::INFINITY));
        check("-1e-400", Some(-0.0));
        check("-0x1p-9999", Some(-0.0));
        for text in [" ", "1 ", "nan", "+", "x"] {
            check(text, None);
        }
    }

    proptest! {
        #![proptest_config(quorate_testkit::cases(256))]

        #[test]
        fn hexadecimal_is_exact(bits: u64, digits in "[0-9a-f]{1,14}") {
            let value = f64::from_bits(bits);
            prop_assume!(value.is_finite());
            let fraction = bits & ((1 << 52) - 1);
            let exponent = (bits >> 52 & 2047) as i64;
            let sign = if value.is_sign_negative() { "-" } else { "" };
            let first = u8::from(exponent > 0);
            let text = format!("{sign}0x{first}.{fraction:013x}p{}", exponent.max(1) - 1023);
            prop_assert_eq!(super::read(text.as_bytes()).unwrap().0.get().to_bits(), bits);
            let whole = u64::from_str_radix(&digits, 16).unwrap();
            let text = format!("0x{digits}");
            prop_assert_eq!(parse_score(text.as_bytes()).unwrap().get(), whole as f64);
        }
    }
}
