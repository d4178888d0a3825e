//! The type that Redis uses for increments: x87's 80-bit float with a 64-bit mantissa, rounded to
//! nearest, ties to even.
//!
//! `INCRBYFLOAT` parses both numbers with C's `strtold`, adds them, and prints the sum with 17
//! decimals without trailing zeros. `rustc_apfloat` calculates with integers, so every machine
//! returns the same digits as Redis on x86-64.

use rustc_apfloat::ieee::X87DoubleExtended;
use rustc_apfloat::{Float, Round, Status};

/// Redis accepts no longer text.
const TEXT_LEN_MAX_BYTES: usize = 5 * 1024;
/// Decimals that are printed.
const DECIMALS: usize = 17;
/// Ten to the power of [`DECIMALS`].
const TEN_TO_DECIMALS: u128 = 100_000_000_000_000_000;
/// The difference between the stored exponent of a number and the exponent of its lowest bit.
const EXPONENT_BIAS: i32 = 16_383 + 63;

/// A number, or infinity.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct Wide(X87DoubleExtended);

impl Wide {
    /// Parses `text` like C's `strtold`, with Redis' restrictions: no white space, nothing after
    /// the number, not NaN, and not too large or too small.
    pub(crate) fn parse(text: &[u8]) -> Option<Wide> {
        if text.len() >= TEXT_LEN_MAX_BYTES {
            return None;
        }
        let text = std::str::from_utf8(text).ok()?.to_ascii_lowercase();
        let digits = text.strip_prefix(['-', '+']).unwrap_or(&text);
        if digits == "inf" || digits == "infinity" {
            let infinity = X87DoubleExtended::INFINITY;
            return Some(Wide(if text.starts_with('-') { -infinity } else { infinity }));
        }
        // The crate also knows names of infinity and NaN, accepts an empty exponent, and wants one
        // after hexadecimal digits.
        let is_hex = digits.starts_with("0x");
        let has_empty_exponent = !is_hex && digits.ends_with(['e', '+', '-']);
        if has_empty_exponent
            || !digits.starts_with(|first: char| first.is_ascii_digit() || first == '.')
        {
            return None;
        }
        let exponent = if is_hex && !digits.contains('p') { "p0" } else { "" };
        let parsed =
            X87DoubleExtended::from_str_r(&format!("{text}{exponent}"), Round::NearestTiesToEven)
                .ok()?;
        let number = parsed.value;
        let is_lost = number.is_infinite() || (number.is_zero() && !parsed.status.is_empty());
        (!is_lost).then_some(Wide(number))
    }

    /// About how many steps it takes to parse or print `text`. An exponent can stand for thousands
    /// of digits.
    pub(crate) fn steps(text: &[u8]) -> usize {
        let text = &text[..text.len().min(TEXT_LEN_MAX_BYTES)];
        let exponent = text.iter().rev().position(|byte| matches!(byte, b'e' | b'E'));
        let digits =
            if exponent.is_some_and(|len| len > 3) { TEXT_LEN_MAX_BYTES } else { text.len() };
        50 + digits * digits / 100
    }

    pub(crate) fn is_infinite(self) -> bool {
        self.0.is_infinite()
    }

    /// The sum; `None` for NaN or infinity, which are errors.
    pub(crate) fn add(self, other: Wide) -> Option<Wide> {
        let sum = (self.0 + other.0).value;
        sum.is_finite().then_some(Wide(sum))
    }

    /// The mantissa, and the exponent of its lowest bit.
    fn parts(self) -> (u64, i32) {
        let bits = self.0.to_bits();
        let exponent = (bits >> 64) as i32 & 0x7fff;
        (bits as u64, exponent.max(1) - EXPONENT_BIAS)
    }

    /// With 17 decimals, without the zeros at their end.
    ///
    /// # Panics
    /// If it is infinite.
    pub(crate) fn text(self) -> String {
        assert!(self.0.is_finite(), "no increment gives infinity");
        let (mantissa, exponent) = self.parts();
        if exponent >= 0 {
            // All digits: the number is whole, and none has more than 4,933.
            return format!("{:5000.5000}", self.0);
        }
        // Below 2^64 * 10^17 < 2^121.
        let scaled = u128::from(mantissa) * TEN_TO_DECIMALS;
        let shift = exponent.unsigned_abs().min(127);
        let kept = scaled >> shift;
        let lost = scaled & ((1 << shift) - 1);
        let half = 1u128 << (shift - 1);
        let kept = kept + u128::from(lost > half || (lost == half && kept & 1 == 1));
        if kept == 0 {
            return "0".to_owned();
        }
        let whole = kept / TEN_TO_DECIMALS;
        let fraction = kept % TEN_TO_DECIMALS;
        let text =
            format!("{}{whole}.{fraction:0DECIMALS$}", if self.0.is_negative() { "-" } else { "" });
        text.trim_end_matches('0').trim_end_matches('.').to_owned()
    }

    /// In thousandths, rounded up; `None` if it does not fit into 63 bits.
    pub(crate) fn ceil_thousandths(self) -> Option<i64> {
        let thousand = X87DoubleExtended::from_u128(1000).value;
        let scaled = self.0.mul_r(thousand, Round::TowardPositive).value;
        let whole = scaled.to_i128_r(64, Round::TowardPositive, &mut false);
        let fits = !whole.status.contains(Status::INVALID_OP);
        fits.then_some(whole.value).and_then(|whole| i64::try_from(whole).ok())
    }
}

#[cfg(test)]
mod tests {
    use super::Wide;

    fn sum(a: &str, b: &str) -> Option<String> {
        Some(Wide::parse(a.as_bytes())?.add(Wide::parse(b.as_bytes())?)?.text())
    }

    /// Expected results from Redis 7.0.15.
    #[test]
    fn sums_are_those_of_redis() {
        let check =
            |a, b, expect: &str| assert_eq!(sum(a, b).as_deref(), Some(expect), "{a} + {b}");
        check("10", "0x10", "26");
        check("3.0", "5", "8");
        check("-0", "-0", "0");
        check("1e-4950", "0", "0");
        check("3e-4951", "0", "0");
        check("0.1", "0.2", "0.3");
        check("10.5", "0.1", "10.6");
        check("5.0e3", "200", "5200");
        check("1", "-1", "0");
        check("-1.5", "1", "-0.5");
        check("9007199254740993", "0", "9007199254740993");
        check("18446744073709551615", "1", "18446744073709551616");
        check("18446744073709551616", "1", "18446744073709551616");
        check("18446744073709551616", "3", "18446744073709551620");
        check("1e20", "-1e20", "0");
        check("0.00000000000000001", "0", "0.00000000000000001");
        check("0.000000000000000005", "0", "0");
        check("0.000000000000000015", "0", "0.00000000000000002");
        check("0.000000000000000004", "0", "0");
        check("-0.000000000000000004", "0", "0");
    }

    #[test]
    fn what_is_no_number() {
        for text in [
            "", " 1", "1 ", "x", "nan", "1e", "1e5x", "1.2.3", ".", "0x", "1e99999", "1e-4951",
            "-", "1e4933",
        ] {
            assert_eq!(Wide::parse(text.as_bytes()), None, "{text}");
        }
        assert_eq!(sum("inf", "1"), None);
        assert_eq!(sum("1.1e4932", "1.1e4932"), None);
        assert!(sum("1e4932", "0").is_some_and(|text| text.len() == 4933));
        assert!(Wide::parse(&[b'1'; 5119]).is_none());
        assert!(Wide::parse(format!("0.{}1e4900", "0".repeat(4900)).as_bytes()).is_some());
    }

    #[test]
    fn thousandths() {
        let check = |text: &str, expect| {
            assert_eq!(Wide::parse(text.as_bytes()).unwrap().ceil_thousandths(), expect, "{text}");
        };
        check("0", Some(0));
        check("0.0001", Some(1));
        check("1.5", Some(1500));
        check("-1", Some(-1000));
        check("1e30", None);
        check("9223372036854775", Some(9_223_372_036_854_775_000));
        check("9223372036854776", None);
    }
}
