//! The entry of a key: value, expiry and version.

use crate::collections::hash_seed::HashSeed;
use crate::collections::name_table::Named;
use crate::databases::usage::Usage;
use crate::value::{Body, Opened, Value};

/// Wall-clock time in milliseconds since 1970. The caller passes it in.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct UnixMs(pub i64);

/// The version of a key for a watcher: equal as long as nothing has changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Version {
    /// The number of its last change, or of the last change that shares its counter.
    pub(crate) number: u64,
    /// Whether the key existed.
    pub is_there: bool,
}

/// Where a key is in its database. Removing a key moves the last one of its bucket.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub(crate) struct Position {
    pub(crate) bucket: u8,
    pub(crate) index: u32,
}

/// A key in the table of its bucket: 32 bytes.
#[derive(Clone, Debug)]
pub(crate) struct Record {
    pub(crate) body: Body,
    /// The number of the last change to it.
    pub(crate) version: u64,
    pub(crate) usage: Usage,
    /// The hash of the name, so that the table can grow without reading the bodies.
    pub(crate) hash: u32,
}

impl Named for Record {
    #[inline]
    fn name(&self) -> &[u8] {
        self.body.name()
    }

    #[inline]
    fn hash(&self, _: HashSeed) -> u32 {
        self.hash
    }
}

impl Record {
    #[inline]
    pub(crate) fn entry(&self) -> Entry<'_> {
        let Opened { name, expires_at_ms, content } = self.body.open();
        Entry { name, value: content.value(), expires_at_ms, record: self }
    }
}

/// A key with its value and its expiry.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry<'a> {
    pub(crate) name: &'a [u8],
    pub(crate) value: Value<'a>,
    pub(crate) expires_at_ms: Option<i64>,
    pub(crate) record: &'a Record,
}

impl<'a> Entry<'a> {
    /// Whether its own expiry has passed.
    #[inline]
    pub(crate) fn is_due(self, now: UnixMs) -> bool {
        self.expires_at_ms.is_some_and(|at_ms| now.0 > at_ms)
    }

    /// What readers see at `now`: nothing if the key or all its fields have expired.
    #[inline]
    pub(crate) fn at_time(self, now: UnixMs) -> Option<Entry<'a>> {
        match self.value {
            _ if self.is_due(now) => None,
            Value::Hash(hash) => {
                let hash = hash.at_time(now.0);
                (!hash.is_empty()).then_some(Entry { value: Value::Hash(hash), ..self })
            }
            _ => Some(self),
        }
    }

    /// Whether readers do not see it at `now`.
    pub(crate) fn is_expired(self, now: UnixMs) -> bool {
        self.at_time(now).is_none()
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn two_keys_share_a_cache_line() {
        assert_eq!(size_of::<super::Record>(), 32);
    }
}
