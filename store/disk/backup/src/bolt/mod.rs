//! Reads and writes bbolt files: the format of etcd's database, and so of its snapshots.
//!
//! **Problem.** Files must be compatible with etcd's tools, and files from elsewhere may be
//! damaged. **Idea.** [`Database`] walks a B+ tree over anything that can be read at an offset, and
//! checks each number before using it. [`Writer`] builds trees bottom-up from sorted pairs, so it
//! holds one page for each level and never changes what it has written. **Invariant.** A damaged
//! file causes an error: no panic, no endless loop, no allocation beyond the size of the file.
//! **Source.** The layout of bbolt 1.3, which `layout` describes. The free list is ignored, because
//! readers do not need it.

mod error;
mod layout;
mod read;
mod tree;
mod write;

pub use error::{ReadError, WriteError};
pub use read::{Bucket, Database, Entries, Entry, Source, Value};
pub use write::{KEY_LEN_MAX_BYTES, PAGE_LEN_BYTES, VALUE_LEN_MAX_BYTES, Writer};
