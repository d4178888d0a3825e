//! Writes items to a file.

use super::format::Flavor;
use super::layout::{
    BUCKETS_PROPERTY, RECEIPT_PROPERTY, SCRIPT_PROPERTY, VALKEY_MAGIC, VALKEY_VERSION,
};
use super::pack::Pack;
use crate::rdb::input::SUM;
use crate::rdb::item::{Kind, Part};
use crate::rdb::layout::{MAGIC, VERSION_WRITTEN, record, value};
use crc::{Digest, Table};
use std::io::{self, Write};

/// Writes a file from its start. The output should be buffered.
pub struct Writer<W> {
    out: W,
    sum: Digest<'static, u64, Table<16>>,
    len_bytes: u64,
    /// Missing parts of the last key.
    left: u64,
    /// Whether this is a single value, as `DUMP` returns it.
    is_value: bool,
    flavor: Flavor,
}

impl<W: Write> Writer<W> {
    /// Starts a file with the name and version of the tool.
    ///
    /// # Errors
    /// If the output fails.
    pub fn new(out: W, flavor: Flavor, tool: &str, version: &str) -> io::Result<Writer<W>> {
        let mut writer = Writer { is_value: false, flavor, ..Writer::of_value(out) };
        let (magic, digits): (&[u8], _) = match flavor {
            Flavor::Redis => (MAGIC, format!("{VERSION_WRITTEN:04}")),
            Flavor::Valkey => (VALKEY_MAGIC, format!("{VALKEY_VERSION:03}")),
        };
        writer.put(magic)?;
        writer.put(digits.as_bytes())?;
        writer.property(tool, version.as_bytes())?;
        Ok(writer)
    }

    /// Writes a single value, as `DUMP` returns it. The name and expiry of the key are left out.
    pub fn of_value(out: W) -> Writer<W> {
        Writer {
            out,
            sum: SUM.digest(),
            len_bytes: 0,
            left: 0,
            is_value: true,
            flavor: Flavor::Redis,
        }
    }

    /// Selects the database for the following keys. `keys` is their number, and `expiring` the
    /// number of those that expire.
    ///
    /// # Errors
    /// If the output fails.
    pub fn database(&mut self, number: u64, keys: u64, expiring: u64) -> io::Result<()> {
        self.put(&[record::SELECT])?;
        self.length(number)?;
        self.put(&[record::SIZES])?;
        self.length(keys)?;
        self.length(expiring)
    }

    /// Starts a key with this number of parts.
    ///
    /// # Errors
    /// If the output fails.
    ///
    /// # Panics
    /// If parts of the last key are missing, or the kind is not supported.
    pub fn key(
        &mut self,
        name: &[u8],
        expires_at_ms: Option<i64>,
        kind: Kind,
        parts: u64,
    ) -> io::Result<()> {
        let packing = match kind {
            Kind::String => value::TEXT,
            Kind::List => value::LIST,
            Kind::Set => value::SET,
            Kind::Hash => value::HASH,
            Kind::SortedSet => value::SORTED_SET,
            Kind::Stream | Kind::Array | Kind::Module(_) => panic!("these are only read"),
        };
        self.begin(name, expires_at_ms, packing)?;
        self.left = parts;
        if kind == Kind::String { Ok(()) } else { self.length(parts) }
    }

    fn begin(&mut self, name: &[u8], expires_at_ms: Option<i64>, packing: u8) -> io::Result<()> {
        assert_eq!(self.left, 0, "a key comes when the one before it is whole");
        if self.is_value {
            return self.put(&[packing]);
        }
        if let Some(at_ms) = expires_at_ms {
            self.put(&[record::EXPIRY_MS])?;
            self.put(&at_ms.to_le_bytes())?;
        }
        self.put(&[packing])?;
        self.string(name)
    }

    /// Notes that the file has only a part of a keyspace, and that this includes these buckets.
    /// Redis ignores it.
    ///
    /// # Errors
    /// If the output fails.
    pub fn buckets(&mut self, buckets: &[u8]) -> io::Result<()> {
        self.property(BUCKETS_PROPERTY, buckets)
    }

    /// Writes a cached script. Redis ignores it.
    ///
    /// # Errors
    /// If the output fails.
    pub fn script(&mut self, text: &[u8]) -> io::Result<()> {
        self.property(SCRIPT_PROPERTY, text)
    }

    /// Writes that the last stream has made this entry of a message. Redis ignores it. `DUMP`
    /// leaves it out.
    pub(crate) fn receipt(&mut self, producer: &[u8], message: &[u8], id: &str) -> io::Result<()> {
        if self.is_value {
            return Ok(());
        }
        let mut pack = Pack::new();
        for part in [producer, message, id.as_bytes()] {
            pack.string(part);
        }
        self.property(RECEIPT_PROPERTY, &pack.finish().expect("the names are short"))
    }

    fn property(&mut self, name: &str, value: &[u8]) -> io::Result<()> {
        self.put(&[record::AUX])?;
        self.string(name.as_bytes())?;
        self.string(value)
    }

    /// Writes a library of functions.
    ///
    /// # Errors
    /// If the output fails.
    pub fn function(&mut self, code: &[u8]) -> io::Result<()> {
        self.put(&[record::FUNCTION])?;
        self.string(code)
    }

    /// Starts a key with a stream. The caller writes the stream with the methods below.
    ///
    /// # Errors
    /// If the output fails.
    ///
    /// # Panics
    /// If parts of the last key are missing.
    pub fn stream(&mut self, name: &[u8], expires_at_ms: Option<i64>) -> io::Result<()> {
        self.begin(name, expires_at_ms, value::STREAM_2)
    }

    /// Starts a key with a hash of this number of fields, of which the first expires at `first_ms`.
    ///
    /// # Errors
    /// If the output fails.
    ///
    /// # Panics
    /// If parts of the last key are missing.
    pub fn expiring_hash(
        &mut self,
        name: &[u8],
        expires_at_ms: Option<i64>,
        first_ms: i64,
        fields: u64,
    ) -> io::Result<()> {
        if self.flavor == Flavor::Valkey {
            self.begin(name, expires_at_ms, value::VALKEY_EXPIRING_HASH)?;
        } else {
            self.begin(name, expires_at_ms, value::EXPIRING_HASH)?;
            self.put(&first_ms.to_le_bytes())?;
        }
        self.left = fields;
        self.length(fields)
    }

    /// Writes a field of such a hash, with its expiry.
    pub(crate) fn expiring_field(
        &mut self,
        field: Part<&[u8]>,
        first_ms: i64,
        at_ms: Option<i64>,
    ) -> io::Result<()> {
        if self.flavor == Flavor::Valkey {
            self.part(field)?;
            return self.put(&at_ms.unwrap_or(-1).to_le_bytes());
        }
        self.length(at_ms.map_or(0, |at_ms| at_ms.abs_diff(first_ms) + 1))?;
        self.part(field)
    }

    /// Writes a part of the last key.
    ///
    /// # Errors
    /// If the output fails.
    ///
    /// # Panics
    /// If the key already has all its parts.
    pub fn part(&mut self, part: Part<&[u8]>) -> io::Result<()> {
        self.left =
            self.left.checked_sub(1).expect("a key has as many parts as it was said to have");
        match part {
            Part::String(text) | Part::Element(text) => self.string(text),
            Part::Field(field, value) => {
                self.string(field)?;
                self.string(value)
            }
            Part::Scored(member, score) => {
                self.string(member)?;
                self.put(&score.to_le_bytes())
            }
        }
    }

    /// Completes the file. Returns the output and the length.
    ///
    /// # Errors
    /// If the output fails.
    ///
    /// # Panics
    /// If parts of the last key are missing.
    pub fn finish(mut self) -> io::Result<(W, u64)> {
        assert_eq!(self.left, 0, "a file ends when its last key is whole");
        if self.is_value {
            self.put(&(VERSION_WRITTEN as u16).to_le_bytes())?;
        } else {
            self.put(&[record::END])?;
        }
        let sum = self.sum.clone().finalize();
        self.put(&sum.to_le_bytes())?;
        self.out.flush()?;
        Ok((self.out, self.len_bytes))
    }

    /// Writes these bytes.
    ///
    /// # Errors
    /// If the output fails.
    pub fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.out.write_all(bytes)?;
        self.sum.update(bytes);
        self.len_bytes += bytes.len() as u64;
        Ok(())
    }

    /// Writes a number.
    ///
    /// # Errors
    /// If the output fails.
    pub fn length(&mut self, length: u64) -> io::Result<()> {
        match length {
            0..=0x3f => self.put(&[length as u8]),
            0x40..=0x3fff => self.put(&[0x40 | (length >> 8) as u8, length as u8]),
            _ => match u32::try_from(length) {
                Ok(length) => {
                    self.put(&[0x80])?;
                    self.put(&length.to_be_bytes())
                }
                Err(_) => {
                    self.put(&[0x81])?;
                    self.put(&length.to_be_bytes())
                }
            },
        }
    }

    /// Writes a string with its length.
    ///
    /// # Errors
    /// If the output fails.
    pub fn string(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.length(bytes.len() as u64)?;
        self.put(bytes)
    }
}
