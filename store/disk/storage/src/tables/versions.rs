//! Which files each reader sees.
//!
//! A merge changes no rows, so all readers continue with its result. A flush adds the rows of later
//! commits, so older readers keep the files that they had. **Invariant:** a reader keeps at most
//! one list of files, and the reader of the newest state keeps none.

use super::directory::Files;
use quorate_types::Lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// Files with the rows of all commits up to `flushed`.
pub(super) struct Version {
    pub(super) flushed: u64,
    pub(super) files: Files,
}

pub(super) struct Versions(Mutex<VersionsState>);

struct VersionsState {
    newest: Arc<Version>,
    /// By their last commit: the number of readers, and their files if these are not the newest.
    readers: BTreeMap<u64, (usize, Option<Arc<Version>>)>,
}

impl Versions {
    pub(super) fn new(files: Files) -> Self {
        Versions(Mutex::new(VersionsState {
            newest: Arc::new(Version { flushed: 0, files }),
            readers: BTreeMap::new(),
        }))
    }

    pub(super) fn newest(&self) -> Arc<Version> {
        self.0.hold().newest.clone()
    }

    /// The files for the state after `commit`. It must be the newest one, or have a reader.
    pub(super) fn of(&self, commit: u64) -> Arc<Version> {
        let known = self.0.hold();
        if commit >= known.newest.flushed {
            return known.newest.clone();
        }
        known.readers[&commit].1.clone().expect("older readers keep their files")
    }

    pub(super) fn set_newest(&self, version: Version) {
        let mut known = self.0.hold();
        let flushed = version.flushed;
        let replaced = std::mem::replace(&mut known.newest, Arc::new(version));
        for (_, (_, kept)) in known.readers.range_mut(..flushed) {
            kept.get_or_insert_with(|| replaced.clone());
        }
        // Dropping a version can remove files, and readers must not wait for that.
        drop(known);
    }

    /// Keeps the state after `commit`, which must be the newest one, readable until
    /// [`Versions::remove_reader`].
    pub(super) fn add_reader(&self, commit: u64) {
        self.0.hold().readers.entry(commit).or_default().0 += 1;
    }

    pub(super) fn remove_reader(&self, commit: u64) {
        let mut known = self.0.hold();
        let (count, _) = known.readers.get_mut(&commit).expect("a reader was added before");
        *count -= 1;
        let unused = (*count == 0).then(|| known.readers.remove(&commit));
        drop(known);
        drop(unused);
    }
}
