//! Reads bytes, numbers and strings from a file, and computes the checksum.

use crate::rdb::error::ReadError;
use bytes::Bytes;
use crc::{CRC_64_REDIS, Crc, Digest, Table};
use std::io::{self, Read};

/// The checksum of the format.
pub static SUM: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// The longest string that Redis keeps.
const TEXT_LEN_MAX_BYTES: u64 = 512 << 20;
/// The initial buffer for a string, whatever its length field says.
const RESERVED_LEN_MAX_BYTES: u64 = 64 << 10;

/// The possible contents of a length field.
enum Length {
    Bytes(u64),
    /// The number of a special string encoding.
    Packed(u8),
}

pub struct Input<R> {
    source: R,
    sum: Digest<'static, u64, Table<16>>,
    offset: u64,
    /// The size that further strings can have together. Short data can expand to a thousand times
    /// its size.
    left_len_bytes: u64,
}

impl<R: Read> Input<R> {
    pub fn new(source: R) -> Input<R> {
        Input { source, sum: SUM.digest(), offset: 0, left_len_bytes: u64::MAX }
    }

    /// Reads from `source`, with a limit for the size of all strings together.
    pub fn with_limit(source: R, len_max_bytes: usize) -> Input<R> {
        Input { left_len_bytes: len_max_bytes as u64, ..Input::new(source) }
    }

    /// Checks the length of a string before it is read or expanded.
    fn admit(&mut self, length: u64) -> Result<(), ReadError> {
        self.left_len_bytes = self.left_len_bytes.checked_sub(length).ok_or(ReadError::TooLong)?;
        Ok(())
    }

    pub fn damaged(&self, what: &'static str) -> ReadError {
        ReadError::Damaged { offset: self.offset, what }
    }

    /// The checksum of all bytes so far.
    pub fn sum(&self) -> u64 {
        self.sum.clone().finalize()
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], ReadError> {
        let mut bytes = [0; N];
        self.source.read_exact(&mut bytes).map_err(failed)?;
        self.take(&bytes);
        Ok(bytes)
    }

    fn take(&mut self, bytes: &[u8]) {
        self.sum.update(bytes);
        self.offset += bytes.len() as u64;
    }

    pub fn u8(&mut self) -> Result<u8, ReadError> {
        self.array().map(|[byte]| byte)
    }

    fn any_length(&mut self) -> Result<Length, ReadError> {
        let first = self.u8()?;
        let low = u64::from(first & 0x3f);
        Ok(Length::Bytes(match (first >> 6, first) {
            (0, _) => low,
            (1, _) => low << 8 | u64::from(self.u8()?),
            (_, 0x80) => u32::from_be_bytes(self.array()?).into(),
            (_, 0x81) => u64::from_be_bytes(self.array()?),
            (3, _) => return Ok(Length::Packed(first & 0x3f)),
            _ => return Err(self.damaged("a length")),
        }))
    }

    pub fn length(&mut self) -> Result<u64, ReadError> {
        match self.any_length()? {
            Length::Bytes(length) => Ok(length),
            Length::Packed(_) => Err(self.damaged("a length")),
        }
    }

    /// Skips this number of lengths.
    pub fn pass_lengths(&mut self, count: usize) -> Result<(), ReadError> {
        (0..count).try_for_each(|_| self.length().map(drop))
    }

    pub fn string(&mut self) -> Result<Bytes, ReadError> {
        match self.any_length()? {
            Length::Bytes(length) => {
                self.admit(length)?;
                self.bytes(length).map(Bytes::from)
            }
            Length::Packed(0) => Ok(digits(i8::from_le_bytes(self.array()?).into())),
            Length::Packed(1) => Ok(digits(i16::from_le_bytes(self.array()?).into())),
            Length::Packed(2) => Ok(digits(i32::from_le_bytes(self.array()?).into())),
            Length::Packed(3) => {
                let packed = self.length()?;
                let length = self.length()?;
                self.admit(length)?;
                let packed = self.bytes(packed)?;
                let length =
                    usize::try_from(length).ok().filter(|len| *len as u64 <= TEXT_LEN_MAX_BYTES);
                let text = length.and_then(|length| expand(&packed, length));
                text.map(Bytes::from).ok_or_else(|| self.damaged("a compressed string"))
            }
            Length::Packed(_) => Err(self.damaged("a string's form")),
        }
    }

    fn bytes(&mut self, length: u64) -> Result<Vec<u8>, ReadError> {
        if length > TEXT_LEN_MAX_BYTES {
            return Err(self.damaged("a string's length"));
        }
        let mut bytes = Vec::with_capacity(length.min(RESERVED_LEN_MAX_BYTES) as usize);
        self.source.by_ref().take(length).read_to_end(&mut bytes).map_err(failed)?;
        if (bytes.len() as u64) < length {
            return Err(ReadError::Truncated);
        }
        self.take(&bytes);
        Ok(bytes)
    }
}

fn failed(error: io::Error) -> ReadError {
    if error.kind() == io::ErrorKind::UnexpectedEof {
        ReadError::Truncated
    } else {
        ReadError::Io(error)
    }
}

pub fn digits(integer: i64) -> Bytes {
    integer.to_string().into()
}

/// Decompresses LZF data of `length` bytes: runs of new bytes, and copies of earlier ones.
fn expand(mut packed: &[u8], length: usize) -> Option<Vec<u8>> {
    let mut out: Vec<u8> = Vec::with_capacity(length.min(RESERVED_LEN_MAX_BYTES as usize));
    while let Some((control, rest)) = packed.split_first() {
        let control = usize::from(*control);
        if control < 32 {
            let (run, rest) = rest.split_at_checked(control + 1)?;
            out.extend_from_slice(run);
            packed = rest;
        } else {
            let (more, rest) = if control >> 5 == 7 { rest.split_first()? } else { (&0, rest) };
            let copied = (control >> 5) + usize::from(*more) + 2;
            let (low, rest) = rest.split_first()?;
            let start = out.len().checked_sub(((control & 31) << 8 | usize::from(*low)) + 1)?;
            // A copy may overlap with its own output, and then repeats it.
            let end = out.len() + copied;
            while out.len() < end {
                out.extend_from_within(start..out.len().min(start + end - out.len()));
            }
            packed = rest;
        }
        if out.len() > length {
            return None;
        }
    }
    (out.len() == length).then_some(out)
}
