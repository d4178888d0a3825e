//! Finds the snapshots that `--keep-last` deletes. The container image has no other program for it.

use super::KEYSPACES_FILE;
use std::fs;
use std::io;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The snapshots in `dir` to delete, so that `keep` are left together with `new`, oldest first.
/// `new` is never among them, even if a clock was wrong.
///
/// # Errors
/// If `dir` exists, but cannot be read.
pub(super) fn expired(dir: &Path, new: &Path, keep: NonZeroUsize) -> io::Result<Vec<PathBuf>> {
    if !dir.try_exists()? {
        return Ok(Vec::new());
    }
    let mut others = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() && Some(&*entry.file_name()) != new.file_name() {
            others.extend(saved_at(&entry.path()).map(|time| (time, entry.path())));
        }
    }
    others.sort();
    others.truncate(others.len().saturating_sub(keep.get() - 1));
    Ok(others.into_iter().map(|(_, path)| path).collect())
}

/// When a snapshot was completed. `None` if the directory is incomplete, or contains anything else.
fn saved_at(dir: &Path) -> Option<SystemTime> {
    let ends_in = |path: &Path, ending: &str| path.extension().is_some_and(|found| found == ending);
    let belongs =
        |path: &Path| path.ends_with(KEYSPACES_FILE) || ends_in(path, "db") || ends_in(path, "rdb");
    let is_snapshot = !ends_in(dir, "part")
        && dir.join("default.db").is_file()
        && fs::read_dir(dir).ok()?.all(|entry| entry.is_ok_and(|entry| belongs(&entry.path())));
    fs::metadata(dir.join(KEYSPACES_FILE)).ok().filter(|_| is_snapshot)?.modified().ok()
}

#[cfg(test)]
mod tests {
    use super::{KEYSPACES_FILE, expired};
    use std::fs::{self, File};
    use std::num::NonZeroUsize;
    use std::time::{Duration, UNIX_EPOCH};

    #[test]
    fn only_the_oldest_complete_snapshots_are_deleted() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = |name: &str| dir.path().join(name);
        let oldest_first = ["new", "notes", "settings", "d.part", "c", "b", "a"];
        for (name, seconds) in oldest_first.into_iter().zip(1..) {
            fs::create_dir(path(name)).expect("created");
            fs::write(path(name).join("default.db"), "").expect("written");
            let file = File::create(path(name).join(KEYSPACES_FILE)).expect("created");
            file.set_modified(UNIX_EPOCH + Duration::from_secs(seconds)).expect("set");
        }
        fs::write(path("notes/notes.txt"), "").expect("written");
        fs::remove_file(path("settings/default.db")).expect("removed");
        let expired = expired(dir.path(), &path("new"), NonZeroUsize::new(3).expect("not zero"));
        assert_eq!(expired.expect("readable"), [path("c")]);
    }
}
