//! Reads and writes Redis dump files (RDB).
//!
//! **Problem.** A file can contain millions of keys, or one key with millions of members, and almost every Redis
//! version encodes small values differently. **Idea.** [`Reader`] returns a file item by item: a key and then its
//! [parts](Part), regardless of their encoding. [`Writer`] accepts the same items and uses only simple encodings, which
//! every Redis since 4.0 reads. **Invariant.** A damaged file causes an error: no panic, no endless loop, and no more
//! memory than for the longest string or two million small elements. The data is known to be complete only when
//! [`Reader::next`] has returned the end. `DUMP` and `RESTORE` use the same format for a single value. **Source.** The
//! files that Redis 7.0 writes and reads; `layout` lists the numbers.

mod commands;
mod error;
mod input;
mod item;
mod layout;
mod module_data;
mod pack;
mod packed;
mod read;
mod stream;
mod write;

pub use commands::Commands;
pub use error::ReadError;
pub use item::{Item, Key, Kind, Part};
pub use pack::Pack;
pub use read::{Reader, functions};
pub use write::Writer;
