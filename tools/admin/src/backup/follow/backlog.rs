//! The newest commands for replicas. As in Redis, an *offset* counts the bytes of these commands.
//!
//! **Invariant:** the backlog ends after a whole transaction. So a dump that is taken at its end is
//! a whole cut.

use bytes::Bytes;
use std::collections::VecDeque;

/// This much stays after all replicas have it, so that one can lose its connection for a moment.
const KEPT_BYTES: u64 = 64 << 20;
/// What a chunk needs besides its bytes. So the pings of an idle follower have a limit, too.
const CHUNK_OVERHEAD_BYTES: u64 = 128;

pub(super) struct Backlog {
    /// Names these offsets. Redis calls it the replication id.
    history: String,
    chunks: VecDeque<Chunk>,
    end: u64,
    /// The commands so far lead to all writes that were acknowledged before this time.
    at_ms: Option<i64>,
    max_bytes: u64,
}

struct Chunk {
    start: u64,
    bytes: Bytes,
    /// The last moment that needs no byte of it.
    before_ms: Option<i64>,
}

impl Backlog {
    /// No replica can continue before the first [`Backlog::restart`].
    pub fn new(max_bytes: u64) -> Backlog {
        Backlog { history: "0".repeat(40), chunks: VecDeque::new(), end: 0, at_ms: None, max_bytes }
    }

    pub fn history(&self) -> &str {
        &self.history
    }

    pub fn end(&self) -> u64 {
        self.end
    }

    pub fn at_ms(&self) -> Option<i64> {
        self.at_ms
    }

    /// Begins a history at a moment that the commands so far do not lead to.
    pub fn restart(&mut self, history: String, at_ms: i64) {
        self.history = history;
        self.chunks.clear();
        self.at_ms = Some(at_ms);
    }

    /// Adds the commands that lead to `at_ms`. Replicas still need those from `needed` on, but lose
    /// them at the limit. The newest ones always stay.
    pub fn push(&mut self, bytes: Bytes, at_ms: Option<i64>, needed: Option<u64>) {
        let before_ms = std::mem::replace(&mut self.at_ms, at_ms);
        if bytes.is_empty() {
            return;
        }

        let start = self.end;
        self.end += bytes.len() as u64;
        self.chunks.push_back(Chunk { start, bytes, before_ms });

        while let Some(second) = self.chunks.get(1) {
            let len_bytes =
                self.end - second.start + CHUNK_OVERHEAD_BYTES * self.chunks.len() as u64;
            let is_needed = needed.is_some_and(|needed| needed < second.start);
            if len_bytes <= self.max_bytes && (is_needed || len_bytes <= KEPT_BYTES) {
                break;
            }
            self.chunks.pop_front();
        }
    }

    /// The next bytes after `offset`, which are empty at the end. `None` if they are gone.
    pub fn after(&self, history: &str, offset: u64) -> Option<Bytes> {
        if history != self.history || self.at_ms.is_none() {
            return None;
        } else if offset == self.end {
            return Some(Bytes::new());
        }
        let chunk = self.chunk_with(offset)?;
        Some(chunk.bytes.slice((offset - chunk.start) as usize..))
    }

    /// The moment of a replica that has executed all bytes before `offset`, if that is known.
    pub fn moment_at(&self, offset: u64) -> Option<i64> {
        if offset == self.end { self.at_ms } else { self.chunk_with(offset)?.before_ms }
    }

    fn chunk_with(&self, offset: u64) -> Option<&Chunk> {
        let position = self.chunks.partition_point(|chunk| chunk.start <= offset).checked_sub(1)?;
        self.chunks.get(position).filter(|_| offset < self.end)
    }
}

#[cfg(test)]
mod tests {
    use super::{Backlog, Bytes, KEPT_BYTES};

    fn backlog(max_bytes: u64) -> Backlog {
        let mut backlog = Backlog::new(max_bytes);
        backlog.restart("first".to_owned(), 10);
        backlog
    }

    #[test]
    fn a_replica_continues_only_within_its_history() {
        let mut backlog = backlog(u64::MAX);
        backlog.push("abc".into(), Some(20), None);
        backlog.push(Bytes::new(), Some(30), None);
        backlog.push("de".into(), Some(40), None);

        let after = [0, 1, 3, 5, 6].map(|offset| backlog.after("first", offset));
        let expected = [Some("abc"), Some("bc"), Some("de"), Some(""), None];
        assert_eq!(after, expected.map(|text| text.map(Bytes::from)));
        let moments = [0, 3, 5].map(|offset| backlog.moment_at(offset));
        assert_eq!(moments, [Some(10), Some(30), Some(40)]);

        backlog.restart("second".to_owned(), 50);
        assert_eq!((backlog.after("first", 5), backlog.after("second", 3)), (None, None));
    }

    #[test]
    fn a_slow_replica_keeps_its_commands_up_to_the_limit() {
        let chunk = Bytes::from(vec![0; KEPT_BYTES as usize]);
        for (needed, pushes, is_kept) in [(None, 3, false), (Some(0), 3, true), (Some(0), 5, false)]
        {
            let mut backlog = backlog(4 * KEPT_BYTES);
            (0..pushes).for_each(|_| backlog.push(chunk.clone(), Some(20), needed));
            assert_eq!(backlog.after("first", 0).is_some(), is_kept, "{needed:?}, {pushes}");
        }

        let mut backlog = backlog(1);
        backlog.push(chunk, Some(20), None);
        assert!(backlog.after("first", 0).is_some(), "a large transaction is sent, too");
    }
}
