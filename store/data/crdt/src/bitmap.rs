//! The bits that replicas have set and cleared.
//!
//! **Idea:** each bit counts how often it was switched: an odd *generation* sets it, and an even
//! one clears it. The highest one wins. So changes of different bits never conflict, and merging is
//! a maximum.
//!
//! Source: Yu and Rostad, "A low-cost set CRDT based on causal lengths" (2020).

use std::collections::BTreeMap;

/// Each change builds the whole string again, so it is limited to 1 MiB.
pub const BITS_MAX: u32 = 1 << 23;

/// For each word of 64 bits and each generation, the bits that have reached it and no higher one.
#[derive(Default)]
pub struct BitChanges(BTreeMap<(u32, u32), u64>);

fn word_and_mask(offset: u32) -> (u32, u64) {
    (offset / 64, 1 << (63 - offset % 64))
}

impl BitChanges {
    /// Merges [encoded](BitChanges::encode) changes.
    pub fn add(&mut self, encoded: &[u8]) {
        for record in encoded.as_chunks().0.iter().copied().map(u128::from_be_bytes) {
            let word = (record >> 96) as u32;
            if word < BITS_MAX / 64 {
                *self.0.entry((word, (record >> 64) as u32)).or_default() |= record as u64;
            }
        }
    }

    /// Records of 16 bytes: word, generation and bits. Equal states have equal bytes.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        let mut newer = (0, 0);
        for (&(word, generation), bits) in self.0.iter().rev() {
            let replaced = if newer.0 == word { newer.1 } else { 0 };
            newer = (word, replaced | bits);
            if bits & !replaced != 0 {
                out.extend(
                    (u128::from(word) << 96
                        | u128::from(generation) << 64
                        | u128::from(bits & !replaced))
                    .to_be_bytes(),
                );
            }
        }
        out
    }

    /// The change that gives a bit this value, after these changes.
    pub fn next(&self, offset: u32, is_set: bool) -> BitChanges {
        let (word, mask) = word_and_mask(offset);
        let newest =
            self.0.range((word, 0)..=(word, u32::MAX)).rfind(|(_, bits)| *bits & mask != 0);
        let current = newest.map_or(1, |((_, generation), _)| *generation);
        let generation = current.saturating_add(((current % 2 == 1) != is_set).into());
        BitChanges([((word, generation), mask)].into())
    }

    /// A string with these changes.
    pub fn applied_to(&self, string: &[u8]) -> Vec<u8> {
        let mut string = string.to_vec();
        for (&(word, generation), bits) in &self.0 {
            for (position, mask) in
                (word as usize * 8..).zip(bits.to_be_bytes()).filter(|(_, mask)| *mask != 0)
            {
                string.resize(string.len().max(position + 1), 0);
                string[position] = if generation % 2 == 1 {
                    string[position] | mask
                } else {
                    string[position] & !mask
                };
            }
        }
        string
    }
}
