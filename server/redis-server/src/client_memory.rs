//! Memory that the node uses for its clients: requests that were read ahead, queued commands, replies, and published
//! messages.
//!
//! **Problem.** A client can send many requests and read no replies. Each connection has a limit, but there can be ten
//! thousand. **Idea.** Each connection counts its memory in coarse steps, so that small requests cost nothing. If all
//! connections together exceed their share of the memory, the one with the most is closed, like Redis does with
//! `maxmemory-clients`.

use crate::connected::Connected;
use crate::port::Port;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Smaller changes are not counted.
const STEP_LEN_BYTES: usize = 64 << 10;

/// A part of the memory of one connection, which is released when this is dropped.
pub(crate) struct MemoryGuard {
    port: Arc<Port>,
    connected: Arc<Connected>,
    counted_len_bytes: usize,
}

impl MemoryGuard {
    pub(crate) fn new(port: Arc<Port>, connected: Arc<Connected>) -> MemoryGuard {
        MemoryGuard { port, connected, counted_len_bytes: 0 }
    }

    /// Updates the size. False if the connection was closed because of that.
    pub(crate) fn set(&mut self, len_bytes: usize) -> bool {
        if len_bytes.abs_diff(self.counted_len_bytes) < STEP_LEN_BYTES {
            return true;
        }
        self.count(len_bytes);
        !self.connected.is_closed()
    }

    fn count(&mut self, len_bytes: usize) {
        let before = std::mem::replace(&mut self.counted_len_bytes, len_bytes);
        let own = &self.connected.held_len_bytes;
        let all = &self.port.held_len_bytes;
        if len_bytes < before {
            own.fetch_sub(before - len_bytes, Ordering::Relaxed);
            all.fetch_sub(before - len_bytes, Ordering::Relaxed);
            return;
        }
        own.fetch_add(len_bytes - before, Ordering::Relaxed);
        if all.fetch_add(len_bytes - before, Ordering::Relaxed) + len_bytes - before
            > self.port.held_len_max_bytes()
        {
            self.port.close_largest();
        }
    }
}

impl Drop for MemoryGuard {
    fn drop(&mut self) {
        self.count(0);
    }
}
