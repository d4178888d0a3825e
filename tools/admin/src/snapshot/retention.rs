//! Deletes old backups, for `quorate snapshot save --keep-last`. The container image has no other program that could.

use super::KEYSPACES_FILE;
use std::fs;
use std::io;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// Deletes the oldest backups in `dir`, until `keep` are left. `new` always stays, even if a clock was wrong. Returns
/// the others that stay, newest first.
///
/// # Errors
/// If `dir` cannot be read, or a backup cannot be deleted.
pub(super) fn delete_old(dir: &Path, new: &Path, keep: NonZeroUsize) -> io::Result<Vec<PathBuf>> {
    let mut others = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() && Some(&*entry.file_name()) != new.file_name() {
            others.extend(saved_at(&entry.path()).map(|time| (time, entry.path())));
        }
    }
    others.sort();
    let mut others: Vec<PathBuf> = others.into_iter().rev().map(|(_, path)| path).collect();
    others.split_off(others.len().min(keep.get() - 1)).iter().try_for_each(fs::remove_dir_all)?;
    Ok(others)
}

/// When a backup was completed. `None` if the directory is incomplete, or contains anything else.
fn saved_at(dir: &Path) -> Option<SystemTime> {
    let ends_in = |path: &Path, ending: &str| path.extension().is_some_and(|found| found == ending);
    let belongs = |path: &Path| path.ends_with(KEYSPACES_FILE) || ends_in(path, "db") || ends_in(path, "rdb");
    let is_backup = !ends_in(dir, "part")
        && dir.join("default.db").is_file()
        && fs::read_dir(dir).ok()?.all(|entry| entry.is_ok_and(|entry| belongs(&entry.path())));
    fs::metadata(dir.join(KEYSPACES_FILE)).ok().filter(|_| is_backup)?.modified().ok()
}

#[cfg(test)]
mod tests {
    use super::{KEYSPACES_FILE, delete_old};
    use std::fs::{self, File};
    use std::num::NonZeroUsize;
    use std::time::{Duration, UNIX_EPOCH};

    #[test]
    fn only_the_oldest_complete_backups_are_deleted() {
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
        let kept = delete_old(dir.path(), &path("new"), NonZeroUsize::new(3).expect("not zero"));
        assert_eq!(kept.expect("deleted"), [path("a"), path("b")]);
        assert_eq!(oldest_first.into_iter().filter(|name| !path(name).exists()).collect::<Vec<_>>(), ["c"]);
    }
}
