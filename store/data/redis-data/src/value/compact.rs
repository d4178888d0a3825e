//! The stored form of an element of a list, or of a value in a small hash: a number needs less than
//! half its digits.
//!
//! ```text
//! number    0x80 + its lowest 6 bits | the other bits, the lowest byte first
//! escaped   0xC0 | bytes that begin with 0x80 to 0xC0
//! other     the bytes themselves; no text in UTF-8 begins with 0x80 to 0xC0
//! ```
//!
//! **Invariant:** `expand(compact(x)) == x`, and all bytes can be expanded.

use super::packed::{Digits, Element};
use quorate_resp::parse_integer;

const NUMBER: u8 = 0x80;
const ESCAPE: u8 = 0xc0;
const FIRST_BITS: u32 = 6;

/// Calls `work` with the stored form of `element`.
#[inline]
pub(super) fn compact<T>(element: &[u8], work: impl FnOnce(&[u8]) -> T) -> T {
    let number = match element {
        // A shorter number would save at most a byte.
        [b'1'..=b'9', _, _, ..] => parse_integer(element),
        [NUMBER..=ESCAPE, ..] => return work(&[&[ESCAPE], element].concat()),
        _ => None,
    };
    let Some(number) = number else { return work(element) };
    let rest = number >> FIRST_BITS;
    let mut stored = [NUMBER | (number % (1 << FIRST_BITS)) as u8; 9];
    stored[1..].copy_from_slice(&rest.to_le_bytes());
    work(&stored[..stored.len() - rest.leading_zeros() as usize / 8])
}

#[inline]
pub(super) fn expand(stored: &[u8]) -> Element<'_> {
    match stored {
        [first @ NUMBER..ESCAPE, rest @ ..] => {
            let rest = rest.iter().rev().fold(0, |sum, byte| sum << 8 | u64::from(*byte));
            Element::Number(Digits::of(rest << FIRST_BITS | u64::from(first - NUMBER)))
        }
        [ESCAPE, element @ ..] | element => Element::Packed(element),
    }
}

#[cfg(test)]
mod tests {
    use super::{compact, expand};
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(quorate_testkit::cases(256))]

        #[test]
        fn every_element_comes_back(bytes: Vec<u8>, number: u64, shift in 0..64_u32, digits in "[-+ ]?[0-9]{0,21}[ .]?") {
            for element in [bytes, (number >> shift).to_string().into_bytes(), digits.into_bytes()] {
                prop_assert_eq!(compact(&element, |stored| expand(stored).to_vec()), element);
            }
        }
    }

    #[test]
    fn ids_and_timestamps_are_short() {
        assert_eq!(compact(b"1000000", <[u8]>::len), 3);
        assert_eq!(compact(b"1700000000000", <[u8]>::len), 6);
    }
}
