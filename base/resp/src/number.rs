//! Decimal integers as Redis reads and writes them.
//!
//! Only the canonical form is an integer: no plus sign, no leading zeros, no spaces, no "-0". So a
//! string is an integer exactly if printing the integer returns the same string. This lets Redis
//! store such strings as numbers.

/// Longest canonical form: `-9223372036854775808`.
pub(crate) const INTEGER_LEN_MAX: usize = 20;

/// The integer that `text` is the canonical form of.
#[must_use]
pub fn parse_integer(text: &[u8]) -> Option<i64> {
    let (is_negative, digits) = match text.split_first()? {
        (b'-', digits) => (true, digits),
        _ => (false, text),
    };
    if text.len() > INTEGER_LEN_MAX || digits.is_empty() {
        return None;
    }
    if digits[0] == b'0' {
        return (text.len() == 1).then_some(0);
    }
    let mut value = 0i64;
    for digit in digits {
        let digit = i64::from(digit.wrapping_sub(b'0'));
        if digit > 9 {
            return None;
        }
        // The negative range is larger by one, so the value is accumulated as a negative number.
        value = value.checked_mul(10)?.checked_sub(digit)?;
    }
    if is_negative { Some(value) } else { value.checked_neg() }
}

/// Appends the canonical form of `value`.
pub fn put_integer(out: &mut Vec<u8>, value: i64) {
    // Most lengths in replies have one or two digits.
    match value {
        0..10 => return out.push(b'0' + value as u8),
        10..100 => {
            return out.extend_from_slice(&[b'0' + value as u8 / 10, b'0' + value as u8 % 10]);
        }
        _ => {}
    }
    let mut digits = [0u8; INTEGER_LEN_MAX];
    let mut at = digits.len();
    let mut rest = value.unsigned_abs();
    loop {
        at -= 1;
        digits[at] = b'0' + (rest % 10) as u8;
        rest /= 10;
        if rest == 0 {
            break;
        }
    }
    if value < 0 {
        out.push(b'-');
    }
    out.extend_from_slice(&digits[at..]);
}

#[cfg(test)]
mod tests {
    use super::{parse_integer, put_integer};
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(quorate_testkit::cases(256))]

        #[test]
        fn integers_round_trip(value: i64) {
            let mut out = Vec::new();
            put_integer(&mut out, value);
            prop_assert_eq!(&out, &value.to_string().into_bytes());
            prop_assert_eq!(parse_integer(&out), Some(value));
        }

        #[test]
        fn only_canonical_forms_are_integers(text in "[-+ 0-9a]{0,21}") {
            let expect = text.parse::<i64>().ok().filter(|value| value.to_string() == text);
            prop_assert_eq!(parse_integer(text.as_bytes()), expect);
        }
    }

    #[test]
    fn bounds() {
        let check =
            |text: &str, expect| assert_eq!(parse_integer(text.as_bytes()), expect, "{text}");
        check("9223372036854775807", Some(i64::MAX));
        check("9223372036854775808", None);
        check("-9223372036854775808", Some(i64::MIN));
        check("-9223372036854775809", None);
        for text in ["", "-", "+1", "01", "-0", " 1", "1 ", "1.0", "99999999999999999999"] {
            check(text, None);
        }
    }
}
