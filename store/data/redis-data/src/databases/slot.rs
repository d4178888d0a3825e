//! The slot of a key in Redis Cluster, and names for several slots.

use bytes::Bytes;
use crc::{CRC_16_XMODEM, Crc, Table};
use quorate_types::BUCKETS;
use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::sync::LazyLock;

/// The number of slots.
pub const SLOTS: u16 = 16384;

/// The slot of a key. If there is text between the first `{` and the next `}`, only this text
/// counts, so that clients can put keys into the same slot.
///
/// Source: Redis Cluster's specification, "Key distribution model".
#[must_use]
pub fn slot(key: &[u8]) -> u16 {
    crc16(tag(key).unwrap_or(key)) % SLOTS
}

/// The bucket of a key. A shard owns a range of buckets.
#[must_use]
pub fn bucket(key: &[u8]) -> u8 {
    (slot(key) / (SLOTS / BUCKETS)) as u8
}

/// The slots in these buckets, of which there is at least one.
#[must_use]
pub fn slots_of(buckets: Range<u16>) -> RangeInclusive<u16> {
    buckets.start * (SLOTS / BUCKETS)..=buckets.end * (SLOTS / BUCKETS) - 1
}

/// The maximum number of [`spread_names`].
pub(crate) const PLACES: u16 = 128;
/// Successive names are this many slot ranges apart, so that successive shards, and all that a node
/// leads, get few of them.
const STEP: u16 = 17;

/// For each of [`PLACES`] equal ranges of slots, the smallest number with a slot in it.
static TAGS: LazyLock<Vec<u32>> = LazyLock::new(|| {
    let mut tags: BTreeMap<u16, u32> = BTreeMap::new();
    for number in 0.. {
        tags.entry(slot(number.to_string().as_bytes()) / (SLOTS / PLACES)).or_insert(number);
        if tags.len() == PLACES.into() {
            break;
        }
    }
    tags.into_values().collect()
});

/// Names that begin with this prefix, in slots that are far from each other. Data is found with
/// them, so they must never change.
pub(crate) fn spread_names(prefix: &[u8], count: u16) -> impl Iterator<Item = Bytes> {
    let place = |name: u16| usize::from(name * STEP % PLACES);
    (0..count)
        .map(move |name| [prefix, format!("{{{}}}", TAGS[place(name)]).as_bytes()].concat().into())
}

/// Whether the key's slot depends only on text in braces.
#[must_use]
pub fn has_tag(key: &[u8]) -> bool {
    tag(key).is_some()
}

/// Whether a name in braces is the tag of a key that begins with this name.
pub(crate) fn can_be_tag(name: &[u8]) -> bool {
    !name.is_empty() && memchr::memchr2(b'{', b'}', name).is_none()
}

fn tag(key: &[u8]) -> Option<&[u8]> {
    memchr::memchr(b'{', key).and_then(|open| {
        let rest = &key[open + 1..];
        let len = rest.iter().position(|byte| *byte == b'}')?;
        Some(&rest[..len]).filter(|tag| !tag.is_empty())
    })
}

/// CRC-16/XMODEM: polynomial 0x1021, starting with 0.
fn crc16(bytes: &[u8]) -> u16 {
    static CRC: Crc<u16, Table<16>> = Crc::<u16, Table<16>>::new(&CRC_16_XMODEM);
    CRC.checksum(bytes)
}

#[cfg(test)]
mod tests {
    use super::{crc16, slot};

    /// Expected values from `CLUSTER KEYSLOT` of Redis 7.0.
    #[test]
    fn keys_are_where_redis_has_them() {
        assert_eq!(crc16(b"123456789"), 0x31c3, "the sum's well-known check");
        let slots =
            ["foo", "{foo}bar", "a{foo}{bar}", "", "{}foo", "a{b"].map(|key| slot(key.as_bytes()));
        assert_eq!(slots, [12182, 12182, 12182, 0, 9500, 13340]);
    }
}
