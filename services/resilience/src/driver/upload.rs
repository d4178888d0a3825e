//! The body of a request that is passed on as it arrives.
//!
//! **Problem.** An upload may take long, but must not get stuck. Buffers take megabytes at once, so
//! an upstream that reads slowly looks like one that has stopped. **Idea.** Each forwarded chunk
//! gives the upstream time to read it. The timeout of the attempt starts when that time is over.

use quorate_types::Lock;
use std::sync::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// The upstream has the timeout of an attempt to read this much.
const PART_LEN_BYTES: u32 = 64 << 10;
/// The longest time for everything in the buffers.
const READING_MAX: Duration = Duration::from_secs(60);

/// The progress of such a body.
#[derive(Debug)]
pub struct Upload(Mutex<Progress>);

#[derive(Clone, Copy, Debug)]
struct Progress {
    /// The caller has to send the next chunk, or the last one was invalid.
    is_owed: bool,
    /// When the last chunk was forwarded.
    moved_at: Instant,
    /// When the upstream must have read all forwarded chunks.
    read_at: Instant,
    /// The timeout of the attempt.
    timeout: Duration,
}

impl Default for Upload {
    fn default() -> Upload {
        let now = Instant::now();
        Upload(Mutex::new(Progress {
            is_owed: false,
            moved_at: now,
            read_at: now,
            timeout: Duration::ZERO,
        }))
    }
}

impl Upload {
    /// Records that a chunk, or the end of the body, was forwarded.
    pub fn on_chunk(&self, len_bytes: usize) {
        let mut progress = self.0.hold();
        let now = Instant::now();
        let reading = progress.timeout.saturating_mul(len_bytes.try_into().unwrap_or(u32::MAX))
            / PART_LEN_BYTES;
        let read_at =
            now + progress.read_at.duration_since(now).saturating_add(reading).min(READING_MAX);
        *progress = Progress { is_owed: false, moved_at: now, read_at, ..*progress };
    }

    /// Records that the next chunk is awaited, or that the last one was invalid. If the request
    /// fails now, the upstream is not to blame.
    pub fn on_owed(&self) {
        self.0.hold().is_owed = true;
    }

    /// Records the start of an attempt. Earlier ones have forwarded nothing.
    pub(crate) fn on_start(&self, timeout: Duration) {
        let mut progress = self.0.hold();
        let now = Instant::now();
        *progress = Progress { moved_at: now, read_at: now, timeout, ..*progress };
    }

    pub(crate) fn is_owed(&self) -> bool {
        self.0.hold().is_owed
    }

    pub(crate) fn moved_at(&self) -> Instant {
        self.0.hold().moved_at
    }

    /// The upstream's deadline. The body itself limits how long the next chunk may take.
    pub(crate) fn deadline(&self) -> Instant {
        let Progress { is_owed, read_at, timeout, .. } = *self.0.hold();
        if is_owed { Instant::now() + timeout } else { read_at + timeout }
    }
}
