//! One cache line of the table.

use crate::slab::Slot;

/// Number of slots in a bucket.
pub const WAYS: usize = 12;
/// Tag of an empty slot.
const IDLE: u8 = 0;
const LANES_01: u64 = 0x0101_0101_0101_0101;
const LANES_80: u64 = 0x8080_8080_8080_8080;

/// Tags, slots, and the number of members that overflowed past this bucket into later ones.
#[derive(Clone, Copy, Debug)]
#[repr(align(64))]
pub struct Bucket {
    tags: [u8; WAYS],
    /// Members that did not fit here.
    pub passed: u32,
    slots: [u32; WAYS],
}

const _: () = assert!(size_of::<Bucket>() == 64);

/// The eight bits of a hash that are stored; never 0.
pub fn tag_of(hash: u64) -> u8 {
    (hash as u8).max(1)
}

/// Sets the high bit of each byte of `word` that equals `byte`, and perhaps of bytes above such a
/// byte.
fn lanes_equal(word: u64, byte: u8) -> u64 {
    let differs = word ^ (LANES_01 * u64::from(byte));
    differs.wrapping_sub(LANES_01) & !differs & LANES_80
}

impl Bucket {
    pub const EMPTY: Bucket = Bucket { tags: [IDLE; WAYS], passed: 0, slots: [0; WAYS] };

    /// A bit for each slot whose tag may be `tag`: all that match, and rarely one that does not.
    #[inline]
    fn ways_with(&self, tag: u8) -> u32 {
        let low: [u8; 8] = self.tags[..8].try_into().expect("twelve tags hold eight");
        let high: [u8; 4] = self.tags[8..].try_into().expect("four tags are left");
        let low = lanes_equal(u64::from_le_bytes(low), tag);
        // The upper half repeats the lower one, and is discarded.
        let high = lanes_equal(
            u64::from(u32::from_le_bytes(high)) | (u64::from(!tag) * LANES_01) << 32,
            tag,
        );
        squeeze(low) | (squeeze(high) & 0xf) << 8
    }

    /// The used slots with the tag `tag`.
    #[inline]
    pub fn matching(&self, tag: u8) -> impl Iterator<Item = (usize, Slot)> + '_ {
        let mut ways = self.ways_with(tag);
        std::iter::from_fn(move || {
            while ways != 0 {
                let way = ways.trailing_zeros() as usize;
                ways &= ways - 1;
                if self.tags[way] == tag {
                    return Some((way, Slot(self.slots[way])));
                }
            }
            None
        })
    }

    /// The index of the first empty slot.
    pub fn idle_way(&self) -> Option<usize> {
        self.tags.iter().position(|tag| *tag == IDLE)
    }

    pub fn put(&mut self, way: usize, tag: u8, slot: Slot) {
        self.tags[way] = tag;
        self.slots[way] = slot.0;
    }

    pub fn clear(&mut self, way: usize) {
        self.put(way, IDLE, Slot(0));
    }

    /// All slots with their tags.
    pub fn slots(&self) -> impl Iterator<Item = (u8, Slot)> + '_ {
        let both = self.tags.iter().zip(&self.slots);
        both.filter(|(tag, _)| **tag != IDLE).map(|(tag, slot)| (*tag, Slot(*slot)))
    }
}

/// Combines the high bits of the eight bytes of a word.
fn squeeze(lanes: u64) -> u32 {
    ((lanes >> 7).wrapping_mul(0x0102_0408_1020_4080) >> 56) as u32
}

#[cfg(test)]
mod tests {
    use super::{Bucket, WAYS, squeeze};
    use crate::slab::Slot;

    #[test]
    fn lanes_are_squeezed_in_order() {
        for lane in 0..8 {
            assert_eq!(squeeze(0x80 << (8 * lane)), 1 << lane);
        }
        assert_eq!(squeeze(0x8080_8080_8080_8080), 0xff);
    }

    #[test]
    fn a_tag_is_found_in_every_way_and_nowhere_else() {
        for tag in 1..=255u8 {
            let mut bucket = Bucket::EMPTY;
            for way in 0..WAYS {
                bucket.put(way, tag ^ (way as u8 % 2), Slot(way as u32));
            }
            let found: Vec<usize> = bucket.matching(tag).map(|(way, _)| way).collect();
            assert_eq!(found, [0, 2, 4, 6, 8, 10]);
        }
        assert_eq!(Bucket::EMPTY.matching(1).count(), 0);
        assert_eq!(Bucket::EMPTY.idle_way(), Some(0));
    }
}
