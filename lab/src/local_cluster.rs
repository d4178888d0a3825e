//! Files that `quorate up` leaves in its data directory: its keyspace declarations, so that the
//! next run needs no `--config`, and its endpoints while it runs, so that other commands find all
//! nodes.

use quorate_command::connection::ENDPOINTS_FILE;
use quorate_command::failure::Failure;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

const KEYSPACES_FILE: &str = "keyspaces.toml";
const LOCK_FILE: &str = "lock";

/// Creates the data directory if it does not exist, and keeps other clusters from using it until
/// the result is dropped.
///
/// # Errors
/// A [`Failure`] if another cluster uses it, or if it cannot be written.
pub(crate) fn lock(data: &Path) -> Result<File, Failure> {
    let path = data.join(LOCK_FILE);
    let file = fs::create_dir_all(data).and_then(|()| File::create(&path));
    let locked = file.map_err(TryLockError::Error).and_then(|file| file.try_lock().map(|()| file));
    locked.map_err(|error| match error {
        TryLockError::WouldBlock => Failure::new(format!(
            "{} is in use by another `quorate up`: stop that one, or choose another directory with --data-dir",
            data.display()
        )),
        TryLockError::Error(source) => Failure::File { path, source },
    })
}

/// The declaration file to use: `given`, or else that of the last run.
pub fn declaration_file(data: &Path, given: Option<&Path>) -> Option<PathBuf> {
    let kept = data.join(KEYSPACES_FILE);
    given.map(Path::to_owned).or_else(|| kept.is_file().then_some(kept))
}

/// A running cluster. Other commands find its endpoints until this is dropped.
pub(crate) struct Published {
    endpoints_file: PathBuf,
}

impl Published {
    /// Call this only when all nodes are ready: declarations that they rejected must not replace
    /// the old ones.
    pub(crate) fn new(
        data: &Path,
        endpoints: &[&str],
        declarations: Option<&Path>,
    ) -> io::Result<Self> {
        if let Some(file) = declarations {
            // This goes through another file, because `from` may be the saved file itself.
            let new = data.join("keyspaces.toml.new");
            fs::write(&new, fs::read(file)?)?;
            fs::rename(&new, data.join(KEYSPACES_FILE))?;
        }
        let endpoints_file = data.join(ENDPOINTS_FILE);
        fs::write(&endpoints_file, endpoints.join("\n") + "\n")?;
        Ok(Published { endpoints_file })
    }
}

impl Drop for Published {
    fn drop(&mut self) {
        // If the file remains, commands report that these nodes do not respond.
        let _ = fs::remove_file(&self.endpoints_file);
    }
}

#[cfg(test)]
mod tests {
    use super::{Published, declaration_file, lock};
    use quorate_command::connection::local_endpoints;
    use std::fs;

    #[test]
    fn one_cluster_at_a_time_uses_a_directory() {
        let dir = tempfile::tempdir().expect("a directory");
        let data = dir.path().join("new");
        let first = lock(&data).expect("it is free");
        let refused = lock(&data).expect_err("it is in use").to_string();
        assert!(refused.contains("in use by another `quorate up`"), "{refused}");
        drop(first);
        lock(&data).expect("it is free again");
    }

    #[test]
    fn the_next_run_has_the_declarations_and_others_find_the_nodes() {
        let dir = tempfile::tempdir().expect("a directory");
        let data = dir.path();
        let given = dir.path().join("given.toml");
        assert_eq!(declaration_file(data, None), None);
        fs::write(&given, "first").expect("written");
        let running = Published::new(data, &["a:1", "b:2"], Some(&given)).expect("published");
        assert_eq!(local_endpoints(data), ["a:1", "b:2"]);
        drop(running);
        assert!(local_endpoints(data).is_empty());
        let kept = declaration_file(data, None).expect("kept");
        drop(Published::new(data, &[], Some(&kept)).expect("published"));
        assert_eq!(fs::read_to_string(&kept).expect("still there"), "first");
        assert_eq!(declaration_file(data, Some(&given)), Some(given));
    }
}
