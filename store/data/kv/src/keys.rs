use quorate_types::Bytes;

/// A range of keys. If `end` is empty: only `key`. If `end` is a single zero byte: `key` and all
/// larger keys. Otherwise: `key <= k < end`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Hash, PartialOrd, Ord)]
pub struct KeyRange {
    pub key: Bytes,
    pub end: Bytes,
}
