//! Finds the scripts that shards make slow.
//!
//! **Problem:** a script with keys in several shards runs again for each key that it discovers. A
//! job of a queue then costs 30 times as much, and shards never merge.
//!
//! **Idea:** each run notes the lowest and the highest bucket of its keys. If they differ, a split
//! can come between them. The replica remembers the run, and its keyspace does not split by itself.

use crate::databases::slot::bucket;
use bytes::Bytes;

/// A longer prefix is shortened.
const PREFIX_LEN_MAX_BYTES: usize = 39;
/// A prefix ends with one of these, so that it has no part of an id.
const SEPARATORS: &[u8] = b":/.|_-";

/// A run of a script whose keys splits can separate, or has separated. The newer one is the
/// greater one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SpanningScript {
    /// Milliseconds since 1970.
    pub at_ms: i64,
    /// Whether it has already run across shards.
    pub is_separated: bool,
    /// The last command for all keys, such as `scan`, in this script or an earlier one, and its
    /// time. Shards would break that script, so later ones must not hide it.
    pub command: Option<(i64, &'static str)>,
    prefix: [u8; PREFIX_LEN_MAX_BYTES],
    prefix_len: u8,
}

impl SpanningScript {
    /// The text with which all its keys begin. It can be empty.
    #[must_use]
    pub fn prefix(&self) -> &[u8] {
        &self.prefix[..self.prefix_len.into()]
    }
}

/// The keys that one run of a script has declared or used.
#[derive(Default)]
pub(crate) struct KeySpan {
    /// Their common prefix, and their lowest and highest bucket.
    keys: Option<(Bytes, u8, u8)>,
    command: Option<&'static str>,
}

impl KeySpan {
    pub(crate) fn add(&mut self, key: &Bytes) {
        let at = bucket(key);
        let Some((prefix, lowest, highest)) = &mut self.keys else {
            self.keys = Some((key.clone(), at, at));
            return;
        };

        *lowest = at.min(*lowest);
        *highest = at.max(*highest);
        if !key.starts_with(prefix) {
            prefix.truncate(prefix.iter().zip(key).take_while(|(own, other)| own == other).count());
        }
    }

    /// The script has used a command that concerns all keys.
    pub(crate) fn add_all(&mut self, command: &'static str) {
        self.command = Some(command);
    }

    /// `None` if no split can separate the keys. `is_separated` is set for a dry run.
    pub(crate) fn judge(&self, is_separated: bool, at_ms: i64) -> Option<SpanningScript> {
        let (common, lowest, highest) = match &self.keys {
            Some((common, lowest, highest)) => (&common[..], *lowest, *highest),
            None => (&[][..], 0, 0),
        };

        if lowest == highest && self.command.is_none() {
            return None;
        }

        // Keys with different tags are apart on purpose. A tag in their prefix would put all of
        // them into one slot, so they get no such advice.
        let common = if common.contains(&b'{') { &[] } else { common };
        let common = &common[..common.len().min(PREFIX_LEN_MAX_BYTES)];
        let len = common.iter().rposition(|byte| SEPARATORS.contains(byte)).map_or(0, |at| at + 1);
        let mut prefix = [0; PREFIX_LEN_MAX_BYTES];
        prefix[..len].copy_from_slice(&common[..len]);
        let command = self.command.map(|name| (at_ms, name));
        Some(SpanningScript { at_ms, is_separated, command, prefix, prefix_len: len as u8 })
    }
}
