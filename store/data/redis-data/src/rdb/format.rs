//! Whose format a file has, and which version of it.
//!
//! Valkey 8 writes the format of Redis 7.2. Since then, both have given the same numbers to
//! different things.

use crate::rdb::error::ReadError;
use crate::rdb::layout::{MAGIC, VALKEY_MAGIC, VALKEY_VERSION, VERSION_KNOWN, VERSION_WITH_SUM};

/// The length of a file's magic and version.
pub const HEADER_LEN_BYTES: usize = 9;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Format {
    Redis { version: u32 },
    Valkey,
}

/// Whether a file that begins with these bytes is a dump file, of any version.
#[must_use]
pub fn is_file(start: &[u8]) -> bool {
    start.starts_with(MAGIC) || start.starts_with(VALKEY_MAGIC)
}

impl Format {
    pub fn of_file(header: &[u8; HEADER_LEN_BYTES]) -> Result<Format, ReadError> {
        let digits = header.strip_prefix(MAGIC).or(header.strip_prefix(VALKEY_MAGIC));
        let version = digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
        let format = Format::of_version(version.ok_or(ReadError::Foreign)?)?;
        let has_own_magic = (format == Format::Valkey) == header.starts_with(VALKEY_MAGIC);
        if has_own_magic { Ok(format) } else { Err(ReadError::Foreign) }
    }

    /// The format of a single value, which has no magic.
    pub fn of_version(version: u32) -> Result<Format, ReadError> {
        match version {
            0..=VERSION_KNOWN => Ok(Format::Redis { version }),
            VALKEY_VERSION => Ok(Format::Valkey),
            found => Err(ReadError::Version { found }),
        }
    }

    pub fn has_checksum(self) -> bool {
        !matches!(self, Format::Redis { version: ..VERSION_WITH_SUM })
    }
}

/// The server that must be able to load a written file. The choice matters only if fields expire.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Flavor {
    Redis,
    /// Version 9 or later.
    Valkey,
}
