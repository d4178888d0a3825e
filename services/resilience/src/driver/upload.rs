//! The body of a request that is passed on as it arrives.

use quorate_types::Lock;
use std::sync::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// The progress of such a body. The timeout of an attempt restarts with each chunk: an upload may take long, but must
/// not get stuck.
#[derive(Debug)]
pub struct Upload(Mutex<Progress>);

#[derive(Clone, Copy, Debug)]
struct Progress {
    /// The caller has to send the next chunk, or the last one was invalid.
    is_owed: bool,
    /// When the last chunk was forwarded.
    moved_at: Instant,
}

impl Default for Upload {
    fn default() -> Upload {
        Upload(Mutex::new(Progress { is_owed: false, moved_at: Instant::now() }))
    }
}

impl Upload {
    /// Records that a chunk, or the end of the body, was forwarded.
    pub fn on_chunk(&self) {
        *self.0.hold() = Progress { is_owed: false, moved_at: Instant::now() };
    }

    /// Records that the next chunk is awaited, or that the last one was invalid. If the request fails now, the upstream
    /// is not to blame.
    pub fn on_owed(&self) {
        self.0.hold().is_owed = true;
    }

    pub(crate) fn is_owed(&self) -> bool {
        self.0.hold().is_owed
    }

    pub(crate) fn moved_at(&self) -> Instant {
        self.0.hold().moved_at
    }

    /// The upstream's deadline, if it has `timeout` for each chunk. The body itself limits how long the next chunk may
    /// take.
    pub(crate) fn deadline(&self, timeout: Duration) -> Instant {
        let Progress { is_owed, moved_at } = *self.0.hold();
        if is_owed { Instant::now() + timeout } else { moved_at + timeout }
    }
}
