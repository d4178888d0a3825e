//! Reads and writes Redis dump files (RDB).
//!
//! **Problem.** A file can contain millions of keys, or one key with millions of members, and
//! almost every Redis version encodes small values differently. **Idea.** [`Reader`] returns a file
//! item by item: a key and then its [parts](Part), regardless of their encoding. [`Writer`] accepts
//! the same items and uses only simple encodings, which every Redis since 4.0 reads. **Invariant.**
//! A damaged file causes an error: no panic, no endless loop, and no more memory than for the
//! longest string or two million small elements. The data is known to be complete only when
//! [`Reader::next`] has returned the end. `DUMP` and `RESTORE` use the same format for a single
//! value. **Source.** The files that Redis up to 8.8 and Valkey up to 9.1 write; `layout` lists the
//! numbers.

mod commands;
mod error;
mod expiring_hash;
mod format;
mod input;
mod item;
mod layout;
mod pack;
mod packed;
mod read;
mod skip;
mod stream;
mod write;

pub use commands::Commands;
pub use error::ReadError;
pub use format::{Flavor, HEADER_LEN_BYTES, is_file};
pub use item::{Item, Key, Kind, ModuleType, Part};
pub use pack::Pack;
pub use read::{Reader, functions};
pub use stream::release;
pub use write::Writer;
