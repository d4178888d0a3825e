//! Errors of reading and writing.

use std::io;

/// Why a file could not be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("this is not a bbolt file, or both its meta pages are damaged")]
    NoMeta,
    #[error("the bbolt file has format version {found}, but only version 2 is supported")]
    Version { found: u32 },
    #[error("the bbolt file is damaged at page {page}: {what}")]
    Damaged {
        page: u64,
        /// The kind of damage.
        what: &'static str,
    },
    #[error("the bbolt file cannot be read: {0}")]
    Io(#[from] io::Error),
}

/// Why a file could not be written. Discard what was written.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// Keys and buckets must be in ascending order.
    #[error("keys and buckets of a bbolt file are written in ascending order, each once")]
    OutOfOrder,
    #[error(
        "a bbolt file cannot hold a key of {key_len_bytes} bytes with a value of {value_len_bytes} bytes"
    )]
    Length { key_len_bytes: usize, value_len_bytes: usize },
    #[error("the bbolt file cannot be written: {0}")]
    Io(#[from] io::Error),
}
