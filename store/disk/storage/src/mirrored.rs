//! Small files that no other node can replace, in two copies.
//!
//! **Invariant:** the first copy is never older than the second one. A caller relies on a content
//! only after both have it, so either copy is enough.
//!
//! ```text
//! NAME, NAME.copy    CRC-32C of the rest (4, little endian) | "QUOR" | content
//! ```

use crate::disk::{Disk, DiskError, read_file, replace_file};
use quorate_types::Bytes;
use std::path::{Path, PathBuf};

/// Without it, a file of four zeros would be valid.
const MAGIC: &[u8] = b"QUOR";

/// What the copies of a file contain.
#[derive(PartialEq, Eq, Debug)]
pub enum Content {
    Missing,
    Damaged,
    Valid(Bytes),
}

pub(crate) fn copies(path: &Path) -> [PathBuf; 2] {
    [path.to_owned(), path.with_extension("copy")]
}

fn read_copy(disk: &dyn Disk, path: &Path) -> Result<Content, DiskError> {
    let file = match read_file(disk, path) {
        Ok(Some(file)) => file,
        Ok(None) => return Ok(Content::Missing),
        Err(error) if error.is_unreadable() => return Ok(Content::Damaged),
        Err(error) => return Err(error),
    };
    let checked = file
        .split_first_chunk()
        .filter(|(sum, rest)| u32::from_le_bytes(**sum) == crc32c::crc32c(rest));
    let content = checked.and_then(|(_, rest)| rest.strip_prefix(MAGIC));
    Ok(content.map_or(Content::Damaged, |content| Content::Valid(Bytes::copy_from_slice(content))))
}

/// The content of the first valid copy. Repairs the other one, unless the disk is full. Only the
/// writer of the file may call this.
///
/// # Errors
/// [`DiskError`]; the content is unchanged.
pub fn read(disk: &dyn Disk, path: &Path) -> Result<Content, DiskError> {
    let [first, second] = copies(path).map(|copy| read_copy(disk, &copy));
    match (first?, second?) {
        (first, second) if first == second => Ok(first),
        (Content::Valid(content), _) | (_, Content::Valid(content)) => {
            match write(disk, path, &content) {
                Ok(()) | Err(DiskError::Full { .. }) => Ok(Content::Valid(content)),
                Err(error) => Err(error),
            }
        }
        _ => Ok(Content::Damaged),
    }
}

/// Replaces both copies, durably.
///
/// # Errors
/// [`DiskError`]; the file has its old or its new content.
pub fn write(disk: &dyn Disk, path: &Path, content: &[u8]) -> Result<(), DiskError> {
    let rest = [MAGIC, content].concat();
    let file = [&crc32c::crc32c(&rest).to_le_bytes(), &rest[..]].concat();
    copies(path).iter().try_for_each(|copy| replace_file(disk, copy, &file))
}

/// A copy that is damaged or missing. Any thread can call this.
///
/// # Errors
/// [`DiskError`].
pub fn find_damage(disk: &dyn Disk, path: &Path) -> Result<Option<PathBuf>, DiskError> {
    for copy in copies(path) {
        if !matches!(read_copy(disk, &copy)?, Content::Valid(_)) {
            return Ok(Some(copy));
        }
    }
    Ok(None)
}
