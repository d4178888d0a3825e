//! Small collections that Redis stores as a single string.
//!
//! ```text
//! integers   width u32 | count u32 | integers, each of that width
//! listpack   length u32 | count u16 | entry … | 0xff        entry   form and content | its length, to be read backwards
//! ziplist    length u32 | offset u32 | count u16 | entry … | 0xff        entry   length of the one before | form and content
//! zipmap     count u8 | pair … | 0xff        pair    length | field | length | unused u8 | value | that many unused bytes
//! ```

use crate::rdb::input::digits;
use bytes::{Buf, Bytes};

const END: u8 = 0xff;
/// In a ziplist, the length of the previous entry has five bytes if the first one is this.
const LONG_BEFORE: u8 = 0xfe;
const LONG_BEFORE_LEN_BYTES: usize = 5;
/// From these lengths on, the back length of a listpack entry needs one more byte. Except for the
/// first one, they are lower than seven bits for each byte would require.
pub const LISTPACK_BACKWARDS: [usize; 4] = [128, 16_383, 2_097_151, 268_435_455];
/// The maximum number of elements in a packed collection. In memory, an element can need a hundred
/// times its packed size.
const ELEMENTS_MAX: usize = 1 << 21;

/// The elements of a packed set of integers.
pub fn integers(mut packed: Bytes) -> Option<Vec<Bytes>> {
    let width = packed.try_get_u32_le().ok()? as usize;
    let count = packed.try_get_u32_le().ok()? as usize;
    if !matches!(width, 2 | 4 | 8)
        || count > ELEMENTS_MAX
        || width.checked_mul(count)? != packed.len()
    {
        return None;
    }
    Some((0..count).map(|_| digits(packed.get_int_le(width))).collect())
}

/// The fields and values of a small hash, as Redis stored it before 2.6.
pub fn zipmap(mut packed: Bytes) -> Option<Vec<Bytes>> {
    packed.try_get_u8().ok()?;
    let mut elements = Vec::new();
    while elements.len() <= ELEMENTS_MAX {
        let len = match packed.try_get_u8().ok()? {
            END => return packed.is_empty().then_some(elements),
            LONG_BEFORE => packed.try_get_u32_le().ok()? as usize,
            short => short.into(),
        };
        let is_value = elements.len() % 2 == 1;
        let unused: usize = if is_value { packed.try_get_u8().ok()?.into() } else { 0 };
        packed.get(..len.checked_add(unused)?)?;
        elements.push(packed.split_to(len));
        packed.advance(unused);
    }
    None
}

/// The elements of a listpack.
pub fn listpack(mut packed: Bytes) -> Option<Vec<Bytes>> {
    if packed.try_get_u32_le().ok()? as usize != packed.len() + 4 {
        return None;
    }
    packed.try_get_u16_le().ok()?;
    let mut elements = Vec::new();
    while elements.len() <= ELEMENTS_MAX {
        let before = packed.len();
        let first = packed.try_get_u8().ok()?;
        if first == END {
            return packed.is_empty().then_some(elements);
        }
        elements.push(match first {
            0x00..=0x7f => digits(first.into()),
            0x80..=0xbf => take(&mut packed, usize::from(first & 0x3f))?,
            // 13 bits, the highest of which is the sign.
            0xc0..=0xdf => {
                let bits = i64::from(first & 0x1f) << 8 | i64::from(packed.try_get_u8().ok()?);
                digits(if bits < 1 << 12 { bits } else { bits - (1 << 13) })
            }
            0xe0..=0xef => {
                let length =
                    usize::from(first & 0x0f) << 8 | usize::from(packed.try_get_u8().ok()?);
                take(&mut packed, length)?
            }
            0xf0 => {
                let length = packed.try_get_u32_le().ok()?;
                take(&mut packed, length as usize)?
            }
            0xf1..=0xf4 => integer(&mut packed, [2, 3, 4, 8][usize::from(first - 0xf1)])?,
            _ => return None,
        });
        let length = before - packed.len();
        let backwards = 1 + LISTPACK_BACKWARDS.iter().filter(|more| length >= **more).count();
        take(&mut packed, backwards)?;
    }
    None
}

/// The elements of a ziplist.
pub fn ziplist(mut packed: Bytes) -> Option<Vec<Bytes>> {
    if packed.try_get_u32_le().ok()? as usize != packed.len() + 4 {
        return None;
    }
    take(&mut packed, 4 + 2)?;
    let mut elements = Vec::new();
    while elements.len() <= ELEMENTS_MAX {
        match *packed.first()? {
            END => return (packed.len() == 1).then_some(elements),
            LONG_BEFORE => take(&mut packed, LONG_BEFORE_LEN_BYTES)?,
            _ => take(&mut packed, 1)?,
        };
        let first = packed.try_get_u8().ok()?;
        elements.push(match first {
            0x00..=0x3f => take(&mut packed, usize::from(first))?,
            0x40..=0x7f => {
                let length =
                    usize::from(first & 0x3f) << 8 | usize::from(packed.try_get_u8().ok()?);
                take(&mut packed, length)?
            }
            0x80 => {
                let length = packed.try_get_u32().ok()?;
                take(&mut packed, length as usize)?
            }
            0xc0 => integer(&mut packed, 2)?,
            0xd0 => integer(&mut packed, 4)?,
            0xe0 => integer(&mut packed, 8)?,
            0xf0 => integer(&mut packed, 3)?,
            0xfe => integer(&mut packed, 1)?,
            0xf1..=0xfd => digits(i64::from(first & 0x0f) - 1),
            _ => return None,
        });
    }
    None
}

fn take(packed: &mut Bytes, length: usize) -> Option<Bytes> {
    (packed.len() >= length).then(|| packed.split_to(length))
}

fn integer(packed: &mut Bytes, width: usize) -> Option<Bytes> {
    packed.try_get_int_le(width).ok().map(digits)
}

#[cfg(test)]
mod tests {
    use super::{integers, listpack, ziplist};
    use bytes::Bytes;
    use proptest::prelude::*;

    fn text(elements: Option<Vec<Bytes>>) -> Vec<String> {
        let elements = elements.expect("it is whole");
        elements.iter().map(|element| String::from_utf8_lossy(element).into_owned()).collect()
    }

    /// Current Redis versions no longer write ziplists.
    #[test]
    fn ziplists_of_earlier_versions() {
        let entries: [(&[u8], &str); 8] = [
            (&[0xf1], "0"),
            (&[0xfd], "12"),
            (&[0xfe, 0x9c], "-100"),
            (&[0xc0, 0x39, 0x30], "12345"),
            (&[0xf0, 0xff, 0xff, 0x7f], "8388607"),
            (&[0xd0, 0, 0, 0, 0x80], "-2147483648"),
            (&[0x02, b'h', b'i'], "hi"),
            (&[0x40, 0x03, b'a', b'b', b'c'], "abc"),
        ];
        let mut body = vec![0; 6];
        for (at, (entry, _)) in entries.iter().enumerate() {
            // The length of the previous entry in one of its two forms, which is not needed here.
            body.extend_from_slice(if at % 2 == 0 { &[9] } else { &[0xfe, 9, 0, 0, 0] });
            body.extend_from_slice(entry);
        }
        body.push(0xff);
        let list = [&(body.len() as u32 + 4).to_le_bytes()[..], &body].concat();
        let expect: Vec<&str> = entries.iter().map(|(_, text)| *text).collect();
        assert_eq!(text(ziplist(list.clone().into())), expect);
        assert_eq!(ziplist(list[..list.len() - 1].to_vec().into()), None);
    }

    #[test]
    fn entries_of_listpacks_have_their_length_behind_them() {
        for (len, backwards) in [(100, 1), (16_377, 2), (16_378, 3), (16_400, 3)] {
            let mut body = vec![0, 0, 0xf0];
            body.extend_from_slice(&u32::try_from(len).expect("short").to_le_bytes());
            body.extend(std::iter::repeat_n(b'x', len));
            body.extend(std::iter::repeat_n(0, backwards));
            body.push(0xff);
            let list = [&(body.len() as u32 + 4).to_le_bytes()[..], &body].concat();
            assert_eq!(listpack(list.into()).map(|elements| elements[0].len()), Some(len));
        }
    }

    proptest! {
        #![proptest_config(quorate_testkit::cases(256))]

        /// Invalid lengths and encodings return `None` without a panic.
        #[test]
        fn any_bytes_are_elements_or_none(body: Vec<u8>) {
            let length = (body.len() as u32 + 4).to_le_bytes();
            for bytes in [body.clone(), [&length[..], &body].concat()] {
                let bytes = Bytes::from(bytes);
                for read in [integers, listpack, ziplist] {
                    let elements = read(bytes.clone()).unwrap_or_default();
                    prop_assert!(elements.len() <= bytes.len());
                }
            }
        }
    }
}
