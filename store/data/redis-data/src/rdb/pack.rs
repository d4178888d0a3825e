//! Writes a listpack. `packed.rs` describes the format.

/// Strings below this length store it in their first byte.
const SHORT_LEN_BYTES: usize = 64;
/// Longer strings below this length store it in their first two bytes.
const MIDDLE_LEN_BYTES: usize = 4096;
/// The length and the number of elements at the start.
const HEAD_LEN_BYTES: usize = 6;

/// A list of integers and strings, in Redis' packed form.
pub struct Pack {
    bytes: Vec<u8>,
    count: usize,
}

impl Default for Pack {
    fn default() -> Pack {
        Pack::new()
    }
}

impl Pack {
    #[must_use]
    pub fn new() -> Pack {
        Pack { bytes: vec![0; HEAD_LEN_BYTES], count: 0 }
    }

    pub fn integer(&mut self, value: i64) {
        let start = self.bytes.len();
        match (u8::try_from(value), i32::try_from(value)) {
            (Ok(value @ 0..=127), _) => self.bytes.push(value),
            (_, Ok(value)) => {
                self.bytes.push(0xf3);
                self.bytes.extend(value.to_le_bytes());
            }
            _ => {
                self.bytes.push(0xf4);
                self.bytes.extend(value.to_le_bytes());
            }
        }
        self.end(start);
    }

    pub fn string(&mut self, text: &[u8]) {
        let start = self.bytes.len();
        let len = text.len();
        match len {
            0..SHORT_LEN_BYTES => self.bytes.push(0x80 | len as u8),
            SHORT_LEN_BYTES..MIDDLE_LEN_BYTES => {
                self.bytes.extend([0xe0 | (len >> 8) as u8, len as u8]);
            }
            _ => {
                self.bytes.push(0xf0);
                self.bytes.extend((len as u32).to_le_bytes());
            }
        }
        self.bytes.extend_from_slice(text);
        self.end(start);
    }

    /// Appends the length of an element, seven bits in a byte. All but the first byte have their
    /// highest bit set.
    fn end(&mut self, start: usize) {
        let len = self.bytes.len() - start;
        let more = super::packed::LISTPACK_BACKWARDS.iter().filter(|more| len >= **more).count();
        for at in (0..=more).rev() {
            let is_first = at == more;
            self.bytes.push((len >> (7 * at)) as u8 & 0x7f | if is_first { 0 } else { 0x80 });
        }
        self.count += 1;
    }

    /// The whole list. `None` if it is longer than 4 GiB.
    #[must_use]
    pub fn finish(mut self) -> Option<Vec<u8>> {
        self.bytes.push(0xff);
        let len = u32::try_from(self.bytes.len()).ok()?;
        self.bytes[..4].copy_from_slice(&len.to_le_bytes());
        self.bytes[4..6]
            .copy_from_slice(&u16::try_from(self.count).unwrap_or(u16::MAX).to_le_bytes());
        Some(self.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::Pack;
    use crate::rdb::packed::listpack;

    #[test]
    fn what_is_packed_is_read() {
        let mut pack = Pack::new();
        let integers = [0, 127, 128, -1, i64::from(i32::MAX), i64::from(i32::MAX) + 1, i64::MIN];
        let texts: Vec<Vec<u8>> =
            [0, 1, 63, 64, 4095, 4096, 16_400].map(|len| vec![b'x'; len]).to_vec();
        integers.iter().for_each(|value| pack.integer(*value));
        texts.iter().for_each(|text| pack.string(text));
        let expect = integers.iter().map(|value| value.to_string().into_bytes()).chain(texts);
        let read = listpack(pack.finish().expect("it is short").into()).expect("it is whole");
        assert!(read.iter().map(|element| element.to_vec()).eq(expect));
    }
}
