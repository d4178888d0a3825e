//! Files that a node no longer uses, because they are damaged or belong to an earlier member.
//!
//! They can have the only copy of some data. So they only get another name, and stay until the node
//! is repaired.

use crate::disk::{Disk, DiskError};
use std::path::Path;

const INFIX: &str = ".aside-";

/// Whether this is the name of a file or directory that was set aside.
#[must_use]
pub fn is_set_aside(name: &str) -> bool {
    name.contains(INFIX)
}

/// Renames the files and directories in `dir` whose names are `selected` to `NAME.aside-NUMBER`,
/// durably.
///
/// # Errors
/// [`DiskError`]; the call can be repeated.
pub fn set_aside(
    disk: &dyn Disk,
    dir: &Path,
    selected: &dyn Fn(&str) -> bool,
) -> Result<(), DiskError> {
    let names = match disk.list(dir) {
        Err(DiskError::NotFound { .. }) => return Ok(()),
        listed => listed?,
    };
    let earlier = names.iter().filter_map(|name| name.split_once(INFIX)?.1.parse::<u32>().ok());
    let number = u64::from(earlier.max().unwrap_or(0)) + 1;
    for name in
        names.iter().filter(|name| !is_set_aside(name) && *name != "lost+found" && selected(name))
    {
        disk.rename(&dir.join(name), &dir.join(format!("{name}{INFIX}{number}")))?;
    }
    disk.sync_dir(dir)
}
