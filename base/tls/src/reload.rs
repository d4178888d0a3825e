//! A configuration that is reloaded when its files change.

use crate::TlsError;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

/// Minimum time between two checks of the files.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The number of calls of [`reload_all`].
static RELOADS: AtomicU64 = AtomicU64::new(0);

/// Makes each configuration of this process read its files before its next use, even if they look
/// unchanged.
pub fn reload_all() {
    RELOADS.fetch_add(1, Ordering::Relaxed);
}

/// Identifies a version of a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Stamp {
    modified: SystemTime,
    len_bytes: u64,
}

impl Stamp {
    fn of(path: &Path) -> Option<Self> {
        let found = std::fs::metadata(path).ok()?;
        Some(Stamp { modified: found.modified().ok()?, len_bytes: found.len() })
    }
}

type Build<T> = Box<dyn Fn() -> Result<T, TlsError> + Send + Sync>;

/// A `T` that is built from files.
pub(crate) struct Reloading<T> {
    files: Vec<PathBuf>,
    build: Build<T>,
    state: Mutex<Loaded<T>>,
}

struct Loaded<T> {
    current: Arc<T>,
    /// The versions of the files before `current` was read; `None` if a file could not be accessed.
    stamps: Vec<Option<Stamp>>,
    checked_at: Instant,
    reloads: u64,
    /// Why the current files are invalid, if they are.
    complaint: Option<String>,
}

impl<T> Reloading<T> {
    /// Reads the files for the first time.
    ///
    /// # Errors
    /// The errors of `build`.
    pub(crate) fn new(
        files: Vec<PathBuf>,
        build: impl Fn() -> Result<T, TlsError> + Send + Sync + 'static,
    ) -> Result<Self, TlsError> {
        let stamps = stamps(&files);
        let current = Arc::new(build()?);
        let state = Loaded {
            current,
            stamps,
            checked_at: Instant::now(),
            reloads: RELOADS.load(Ordering::Relaxed),
            complaint: None,
        };
        Ok(Reloading { files, build: Box::new(build), state: Mutex::new(state) })
    }

    /// The newest valid configuration. Files are read on a thread for blocking work.
    pub(crate) async fn current(self: &Arc<Self>) -> Arc<T>
    where
        T: Send + Sync + 'static,
    {
        if self.is_due(Instant::now()) {
            let this = self.clone();
            // This fails only during a shutdown.
            let _ = tokio::task::spawn_blocking(move || this.check()).await;
        }
        self.lock().current.clone()
    }

    /// The same, for callers that may block.
    pub(crate) fn current_blocking(&self) -> Arc<T> {
        if self.is_due(Instant::now()) {
            self.check();
        }
        self.lock().current.clone()
    }

    pub(crate) fn complaint(&self) -> Option<String> {
        self.lock().complaint.clone()
    }

    fn lock(&self) -> MutexGuard<'_, Loaded<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the caller must check the files, because it is time and no other task does it.
    fn is_due(&self, now: Instant) -> bool {
        let mut state = self.lock();
        let reloads = RELOADS.load(Ordering::Relaxed);
        if std::mem::replace(&mut state.reloads, reloads) != reloads {
            state.stamps.clear();
            return true;
        }
        let is_due = now.saturating_duration_since(state.checked_at) >= CHECK_INTERVAL;
        if is_due {
            state.checked_at = now;
        }
        is_due
    }

    /// Checks the files, and reloads them if they changed. Only the caller waits for it.
    fn check(&self) {
        // Taken before reading, so that the next check finds concurrent changes.
        let stamps = stamps(&self.files);
        {
            let state = self.lock();
            if stamps == state.stamps && state.complaint.is_none() {
                return;
            }
        }
        let built = (self.build)();
        let mut state = self.lock();
        match built {
            Ok(built) => {
                tracing::info!(files = ?self.files, "loaded new certificates");
                state.current = Arc::new(built);
                state.stamps = stamps;
                state.complaint = None;
            }
            Err(error) => {
                let complaint = error.to_string();
                if state.complaint.as_ref() != Some(&complaint) {
                    tracing::warn!(
                        error = complaint,
                        "cannot load the changed certificates; the previous ones stay in use"
                    );
                }
                state.complaint = Some(complaint);
            }
        }
    }
}

fn stamps(files: &[PathBuf]) -> Vec<Option<Stamp>> {
    files.iter().map(|path| Stamp::of(path)).collect()
}

#[cfg(test)]
mod tests {
    use super::{CHECK_INTERVAL, Reloading};
    use crate::TlsError;
    use std::time::Instant;

    #[test]
    fn changes_are_seen_once_the_files_make_sense() {
        let dir = tempfile::tempdir().unwrap();
        let left = dir.path().join("left");
        let right = dir.path().join("right");
        let write = |path, text: &str| std::fs::write(path, text).unwrap();
        write(&left, "a");
        write(&right, "a");
        let files = vec![left.clone(), right.clone()];
        let read = files.clone();
        let build = move || {
            let text = |at: usize| std::fs::read_to_string(&read[at]).unwrap_or_default();
            let same = text(0) == text(1) && !text(0).is_empty();
            same.then(|| text(0)).ok_or(TlsError::NothingToVerifyBy)
        };
        let pair = Reloading::new(files, build).unwrap();
        let mut now = Instant::now();
        assert!(!pair.is_due(now), "checked a moment ago");
        write(&left, "bb");
        write(&right, "bb");
        let mut check = |expect: &str| {
            now += CHECK_INTERVAL;
            assert!(pair.is_due(now) && !pair.is_due(now));
            pair.check();
            assert_eq!(*pair.lock().current, expect);
        };
        check("bb");
        write(&left, "ccc");
        check("bb");
        check("bb");
        write(&right, "ccc");
        check("ccc");
        std::fs::remove_file(&left).unwrap();
        check("ccc");
        write(&left, "ccc");
        check("ccc");
        write(&right, "dddd");
        write(&left, "dddd");
        check("dddd");
    }
}
