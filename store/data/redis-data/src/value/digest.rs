//! Digests of values: 64 bits that are updated with each change.
//!
//! Replicas compare the hash of their whole state from time to time, and a value can have ten
//! million elements. So each collection keeps a digest that costs the same for each added or
//! removed element: a sum of hashes for unordered elements, and a [`Sequence`] for ordered ones. A
//! digest detects accidental differences, not attacks.

use super::End;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// The digest of some bytes.
pub(crate) fn of(bytes: &[u8]) -> u64 {
    xxh3_64(bytes)
}

/// The digest of some bytes, combined with their name or position.
pub(crate) fn under(name: u64, bytes: &[u8]) -> u64 {
    xxh3_64_with_seed(bytes, name)
}

/// The digest of two digests in order.
pub(crate) fn link(one: u64, next: u64) -> u64 {
    let product = u128::from(one | 1) * u128::from(next.rotate_left(32) | 1);
    (product >> 64) as u64 ^ product as u64
}

/// The modulus.
const PRIME: u64 = (1 << 61) - 1;
/// The factor for each position.
const BASE: u64 = 0x1357_9bdf_0246_8ace;
const BASE_INVERSE: u64 = power(BASE, PRIME - 2);

const fn times(one: u64, other: u64) -> u64 {
    let product = one as u128 * other as u128;
    let sum = (product & PRIME as u128) as u64 + (product >> 61) as u64;
    if sum >= PRIME { sum - PRIME } else { sum }
}

const fn plus(one: u64, other: u64) -> u64 {
    let sum = one + other;
    if sum >= PRIME { sum - PRIME } else { sum }
}

fn minus(one: u64, other: u64) -> u64 {
    plus(one, PRIME - other)
}

const fn power(base: u64, mut exponent: u64) -> u64 {
    let mut square = base;
    let mut result = 1;
    while exponent > 0 {
        if exponent & 1 == 1 {
            result = times(result, square);
        }
        square = times(square, square);
        exponent >>= 1;
    }
    result
}

/// The digest of ordered elements: the sum of their digests, each multiplied by a power for its
/// position. Elements can be added and removed at both ends, and two sequences can be joined,
/// without reading the other elements.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Sequence {
    sum: u64,
    /// `BASE` to the number of elements.
    power: u64,
}

impl Default for Sequence {
    fn default() -> Sequence {
        Sequence { sum: 0, power: 1 }
    }
}

/// An element of a [`Sequence`], as its digest.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ElementDigest(u64);

impl ElementDigest {
    pub(crate) fn of(bytes: &[u8]) -> ElementDigest {
        ElementDigest(xxh3_64(bytes) % PRIME)
    }
}

impl Sequence {
    pub(crate) fn of<'a>(elements: impl Iterator<Item = &'a [u8]>) -> Sequence {
        let mut sequence = Sequence::default();
        elements.for_each(|element| sequence.push(End::Right, ElementDigest::of(element)));
        sequence
    }

    pub(crate) fn digest(self) -> u64 {
        self.sum
    }

    pub(crate) fn push(&mut self, end: End, ElementDigest(element_digest): ElementDigest) {
        match end {
            End::Left => self.sum = plus(times(self.sum, BASE), element_digest),
            End::Right => self.sum = plus(self.sum, times(element_digest, self.power)),
        }
        self.power = times(self.power, BASE);
    }

    /// Removes the element at this end.
    pub(crate) fn pop(&mut self, end: End, ElementDigest(element_digest): ElementDigest) {
        self.power = times(self.power, BASE_INVERSE);
        match end {
            End::Left => self.sum = times(minus(self.sum, element_digest), BASE_INVERSE),
            End::Right => self.sum = minus(self.sum, times(element_digest, self.power)),
        }
    }

    /// Replaces `old`, which is at `index`, with `new`.
    pub(crate) fn replace(
        &mut self,
        index: usize,
        ElementDigest(old): ElementDigest,
        ElementDigest(new): ElementDigest,
    ) {
        let change = minus(new, old);
        self.sum = plus(self.sum, times(change, power(BASE, index as u64)));
    }

    /// Appends another sequence.
    pub(crate) fn append(&mut self, next: Sequence) {
        self.sum = plus(self.sum, times(next.sum, self.power));
        self.power = times(self.power, next.power);
    }
}

#[cfg(test)]
mod tests {
    use super::{ElementDigest, End, Sequence};
    use proptest::prelude::*;

    fn of(elements: &[Vec<u8>]) -> Sequence {
        Sequence::of(elements.iter().map(Vec::as_slice))
    }

    proptest! {
        #![proptest_config(quorate_testkit::cases(256))]

        #[test]
        fn a_sequence_follows_its_elements(start: Vec<Vec<u8>>, next: Vec<Vec<u8>>, one: Vec<u8>, at: usize) {
            let all = [start.clone(), next.clone()].concat();
            let mut sequence = of(&start);
            sequence.append(of(&next));
            prop_assert_eq!(sequence, of(&all));
            sequence.push(End::Left, ElementDigest::of(&one));
            prop_assert_eq!(sequence, of(&[vec![one.clone()], all.clone()].concat()));
            sequence.pop(End::Left, ElementDigest::of(&one));
            sequence.push(End::Right, ElementDigest::of(&one));
            prop_assert_eq!(sequence, of(&[all.clone(), vec![one.clone()]].concat()));
            sequence.pop(End::Right, ElementDigest::of(&one));
            prop_assert_eq!(sequence, of(&all));
            if let Some(position) = at.checked_rem(all.len()) {
                let mut changed = all.clone();
                sequence.replace(position, ElementDigest::of(&all[position]), ElementDigest::of(&one));
                changed[position] = one;
                prop_assert_eq!(sequence, of(&changed));
                prop_assert_eq!(sequence == of(&all), changed == all);
            }
        }
    }

    #[test]
    fn order_and_repetition_count() {
        let all = |text: &str| {
            of(&text.split(' ').map(|word| word.as_bytes().to_vec()).collect::<Vec<_>>())
        };
        let texts = ["a b a c a", "a c a b a", "a b c a a", "a a b c a", "a b a c a a", "a"];
        for (at, one) in texts.iter().enumerate() {
            texts[..at].iter().for_each(|other| {
                assert_ne!(all(one).digest(), all(other).digest(), "{one}, {other}");
            });
        }
    }
}
