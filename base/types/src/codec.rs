//! The byte encoding of everything that Quorate logs or sends between its nodes.
//!
//! Fields are in a fixed order. Unsigned numbers are LEB128 varints (at most 10 bytes), signed ones
//! are zigzag varints, and byte strings start with their length. There are no tags: the first byte
//! or field of a message is its type or version. The layout of a type never changes after its
//! release.
//!
//! Decoding never panics and never allocates more than the input's own size.

use bytes::{Buf, Bytes};
use std::fmt;

/// Why bytes could not be decoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DecodeError {
    /// The input ended inside a field.
    Truncated,
    /// A varint was longer than 64 bits or a field held a value that its type does not have.
    Invalid {
        /// The field's name, for the log line.
        field: &'static str,
    },
    /// A whole message was read and bytes were left over.
    Trailing { len_bytes: usize },
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DecodeError::Truncated => write!(f, "the input ends inside a field"),
            DecodeError::Invalid { field } => write!(f, "the field `{field}` has an invalid value"),
            DecodeError::Trailing { len_bytes } => {
                write!(f, "{len_bytes} extra bytes follow the message")
            }
        }
    }
}

impl std::error::Error for DecodeError {}

/// Appends fields to a byte vector.
pub trait Write {
    /// One byte.
    fn put_u8(&mut self, value: u8);
    /// A LEB128 varint.
    fn put_varint(&mut self, value: u64);
    /// A zigzag varint.
    fn put_signed(&mut self, value: i64) {
        self.put_varint(((value << 1) ^ (value >> 63)) as u64);
    }
    /// True as 1, false as 0.
    fn put_bool(&mut self, value: bool) {
        self.put_u8(u8::from(value));
    }
    /// Length, then bytes.
    fn put_bytes(&mut self, bytes: &[u8]);
}

impl Write for Vec<u8> {
    fn put_u8(&mut self, value: u8) {
        self.push(value);
    }
    fn put_varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.push(value as u8);
    }
    fn put_bytes(&mut self, bytes: &[u8]) {
        self.put_varint(bytes.len() as u64);
        self.extend_from_slice(bytes);
    }
}

/// A value that has one encoding. [`layout!`](macro@crate::layout) implements it from a list of
/// fields.
pub trait Codec: Sized {
    /// Appends the encoded value.
    fn encode(&self, out: &mut Vec<u8>);

    /// The encoded value.
    fn encoded(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.encode(&mut out);
        out
    }

    /// Reads what [`Codec::encode`] wrote.
    ///
    /// # Errors
    /// [`DecodeError`] for anything else.
    fn decode(input: &mut Reader) -> Result<Self, DecodeError>;
}

/// An enum whose encoding starts with the number of the variant. Other fields can follow before
/// those of the variant.
pub trait Tagged: Sized {
    /// Appends the variant's number, then what `between` appends, then the variant's fields.
    fn encode_with(&self, out: &mut Vec<u8>, between: impl FnOnce(&mut Vec<u8>));

    /// Reads the fields of the variant with this number.
    ///
    /// # Errors
    /// [`DecodeError`] if there is no such variant, or a field is invalid.
    fn decode_as(number: u8, input: &mut Reader) -> Result<Self, DecodeError>;
}

/// Appends a count, then the items.
pub fn encode_list<T: Codec>(items: &[T], out: &mut Vec<u8>) {
    out.put_varint(items.len() as u64);
    items.iter().for_each(|item| item.encode(out));
}

/// Decodes a value that takes up the whole input.
///
/// # Errors
/// [`DecodeError`] if the bytes are not exactly one valid value.
pub fn decode_whole<T: Codec>(input: Bytes) -> Result<T, DecodeError> {
    let mut reader = Reader::new(input);
    let value = reader.read()?;
    reader.finish()?;
    Ok(value)
}

/// Takes fields off the front of a buffer. Byte strings are slices of it, not copies.
#[derive(Clone, Debug)]
pub struct Reader {
    rest: Bytes,
    /// The number of [`Reader::nested`] values that are being read.
    depth: usize,
}

impl Reader {
    /// Reads from the start of `input`.
    #[must_use]
    pub fn new(input: Bytes) -> Self {
        Reader { rest: input, depth: 0 }
    }

    /// How many bytes are left.
    #[must_use]
    pub fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// The next value.
    ///
    /// # Errors
    /// As [`Codec::decode`].
    pub fn read<T: Codec>(&mut self) -> Result<T, DecodeError> {
        T::decode(self)
    }

    /// Reads a value that can contain others like it, up to `depth_max` levels.
    ///
    /// # Errors
    /// As `read`; [`DecodeError::Invalid`] if there are more levels.
    pub fn nested<T>(
        &mut self,
        depth_max: usize,
        read: impl FnOnce(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<T, DecodeError> {
        if self.depth >= depth_max {
            return Err(DecodeError::Invalid { field: "depth" });
        }
        self.depth += 1;
        let value = read(self);
        self.depth -= 1;
        value
    }

    /// One byte.
    ///
    /// # Errors
    /// [`DecodeError::Truncated`] at the end of the input. Nothing was taken.
    pub fn u8(&mut self) -> Result<u8, DecodeError> {
        let first = *self.rest.first().ok_or(DecodeError::Truncated)?;
        self.rest.advance(1);
        Ok(first)
    }

    /// A LEB128 varint.
    ///
    /// # Errors
    /// [`DecodeError::Truncated`] or, past 64 bits, [`DecodeError::Invalid`]. Nothing was taken.
    pub fn varint(&mut self) -> Result<u64, DecodeError> {
        let mut value = 0u64;
        for (position, byte) in self.rest.iter().enumerate() {
            let shift = 7 * position as u32;
            if shift > 63 || (shift == 63 && *byte > 1) {
                return Err(DecodeError::Invalid { field: "varint" });
            }
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                self.rest.advance(position + 1);
                return Ok(value);
            }
        }
        Err(DecodeError::Truncated)
    }

    /// A zigzag varint.
    ///
    /// # Errors
    /// As [`Reader::varint`].
    pub fn signed(&mut self) -> Result<i64, DecodeError> {
        let raw = self.varint()?;
        Ok((raw >> 1) as i64 ^ -((raw & 1) as i64))
    }

    /// A flag.
    ///
    /// # Errors
    /// [`DecodeError::Truncated`], or [`DecodeError::Invalid`] for a byte that is neither 0 nor 1.
    pub fn bool(&mut self) -> Result<bool, DecodeError> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(DecodeError::Invalid { field: "flag" }),
        }
    }

    /// A byte string, sharing the input's memory.
    ///
    /// # Errors
    /// [`DecodeError::Truncated`] if fewer bytes are left than the length says.
    pub fn bytes(&mut self) -> Result<Bytes, DecodeError> {
        let len = usize::try_from(self.varint()?).map_err(|_| DecodeError::Truncated)?;
        if len > self.rest.len() {
            return Err(DecodeError::Truncated);
        }
        Ok(self.rest.split_to(len))
    }

    /// A count of items that each take at least one byte: never more than the bytes that are left,
    /// so that a hostile count cannot make the caller reserve memory.
    ///
    /// # Errors
    /// As [`Reader::varint`]; [`DecodeError::Truncated`] if the items cannot be there.
    pub fn count(&mut self) -> Result<usize, DecodeError> {
        let count = usize::try_from(self.varint()?).map_err(|_| DecodeError::Truncated)?;
        if count > self.rest.len() { Err(DecodeError::Truncated) } else { Ok(count) }
    }

    /// A count, followed by that number of items.
    ///
    /// # Errors
    /// As [`Reader::count`], and as `item`.
    pub fn list<T>(
        &mut self,
        mut item: impl FnMut(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Vec<T>, DecodeError> {
        let count = self.count()?;
        (0..count).map(|_| item(self)).collect()
    }

    /// Bytes without a length.
    ///
    /// # Errors
    /// [`DecodeError::Truncated`] if fewer are left.
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let array = *self.rest.first_chunk().ok_or(DecodeError::Truncated)?;
        self.rest.advance(N);
        Ok(array)
    }

    /// Takes all that is left, sharing the input's memory.
    pub fn rest(&mut self) -> Bytes {
        std::mem::take(&mut self.rest)
    }

    /// Confirms that everything was read.
    ///
    /// # Errors
    /// [`DecodeError::Trailing`] if not.
    pub fn finish(self) -> Result<(), DecodeError> {
        if self.rest.is_empty() {
            Ok(())
        } else {
            Err(DecodeError::Trailing { len_bytes: self.rest.len() })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{DecodeError, Reader, Write};
    use bytes::Bytes;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(quorate_testkit::cases(256))]

        #[test]
        fn fields_round_trip(a: u64, b: i64, c: bool, d: Vec<u8>) {
            let mut out = Vec::new();
            out.put_varint(a);
            out.put_signed(b);
            out.put_bool(c);
            out.put_bytes(&d);
            let mut reader = Reader::new(Bytes::from(out));
            prop_assert_eq!(reader.varint(), Ok(a));
            prop_assert_eq!(reader.signed(), Ok(b));
            prop_assert_eq!(reader.bool(), Ok(c));
            prop_assert_eq!(reader.bytes().map(|x| x.to_vec()), Ok(d));
            prop_assert_eq!(reader.finish(), Ok(()));
        }

        #[test]
        fn noise_never_panics(noise: Vec<u8>) {
            let mut reader = Reader::new(Bytes::from(noise));
            while reader.remaining() > 0 {
                if reader.bytes().is_err() && reader.varint().is_err() {
                    break;
                }
            }
        }
    }

    #[test]
    fn bounds() {
        let check = |input: &[u8], expect| {
            assert_eq!(Reader::new(Bytes::copy_from_slice(input)).varint(), expect);
        };
        check(&[], Err(DecodeError::Truncated));
        check(&[0x80], Err(DecodeError::Truncated));
        check(&[0xff; 10], Err(DecodeError::Invalid { field: "varint" }));
        check(&[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1], Ok(u64::MAX));
        assert_eq!(Reader::new(Bytes::from_static(&[9, 1])).bytes(), Err(DecodeError::Truncated));
        assert_eq!(Reader::new(Bytes::from_static(&[9, 1])).count(), Err(DecodeError::Truncated));
    }
}
