//! Error replies with Redis' texts, because clients compare them.

use quorate_resp::Reply;
use std::borrow::Cow;

/// An error. Nothing was changed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Failure {
    Text(Cow<'static, [u8]>),
    /// The key is a leaderboard whose players are in this many shards.
    Spread {
        shards: u16,
        is_lowest_best: bool,
    },
}

const SPREAD: &str = "SPREAD the players of this leaderboard are in several shards: write with LB.ADD and LB.REM, read \
                      with LB commands, ZSCORE, ZREVRANK or ZREVRANGE, and use neither MULTI nor scripts (docs/reference/limits.md)";

/// Errors of Redis itself that other crates must recognize. Their codes do not identify them, but
/// their texts never change.
pub mod known {
    pub const NOT_INTEGER: &str = "ERR value is not an integer or out of range";
    pub const FIELD_NOT_INTEGER: &str = "ERR hash value is not an integer";
    pub const NO_LIBRARY: &str = "ERR Library not found";
    pub const SCRIPT_RUNS: &str =
        "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.";
}

impl Failure {
    pub(crate) const WRONG_TYPE: Failure =
        Failure::fixed("WRONGTYPE Operation against a key holding the wrong kind of value");
    pub(crate) const SYNTAX: Failure = Failure::fixed("ERR syntax error");
    pub(crate) const NOT_INTEGER: Failure = Failure::fixed(known::NOT_INTEGER);
    pub(crate) const NOT_FLOAT: Failure = Failure::fixed("ERR value is not a valid float");
    pub(crate) const NO_SUCH_KEY: Failure = Failure::fixed("ERR no such key");
    pub(crate) const NOT_POSITIVE: Failure =
        Failure::fixed("ERR value is out of range, must be positive");
    pub(crate) const OUT_OF_RANGE: Failure = Failure::fixed("ERR value is out of range");
    pub(crate) const LONG_MIN: Failure = Failure::fixed(
        "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807",
    );
    pub(crate) const INT_RANGE: Failure =
        Failure::fixed("ERR value is out of range, value must between -2147483648 and 2147483647");
    pub(crate) const TOO_LONG: Failure =
        Failure::fixed("ERR string exceeds maximum allowed size (proto-max-bulk-len)");
    pub(crate) const OVERFLOW: Failure =
        Failure::fixed("ERR increment or decrement would overflow");
    pub(crate) const INFINITE: Failure =
        Failure::fixed("ERR increment would produce NaN or Infinity");
    pub(crate) const NO_ROOM_FOR_COUNTER: Failure = Failure::fixed(
        "OOM the keys that begin with quorate: fill half of this cache: raise its maxmemory",
    );
    pub(crate) const NO_DATABASE: Failure = Failure::fixed("ERR DB index is out of range");
    pub(crate) const SAME_OBJECT: Failure =
        Failure::fixed("ERR source and destination objects are the same");

    pub(crate) const fn fixed(text: &'static str) -> Failure {
        Failure::Text(Cow::Borrowed(text.as_bytes()))
    }

    /// An error that may contain arbitrary bytes from the client.
    pub(crate) fn made(text: impl Into<Vec<u8>>) -> Failure {
        Failure::Text(Cow::Owned(text.into()))
    }

    pub(crate) fn wrong_count(name: &str) -> Failure {
        Failure::made(format!("ERR wrong number of arguments for '{name}' command"))
    }

    pub(crate) fn bad_expiry(name: &str) -> Failure {
        Failure::made(format!("ERR invalid expire time in '{name}' command"))
    }
}

impl From<Failure> for Reply {
    fn from(failure: Failure) -> Reply {
        match failure {
            Failure::Text(Cow::Borrowed(text)) => Reply::error(text),
            Failure::Text(Cow::Owned(text)) => Reply::error(text),
            Failure::Spread { .. } => Reply::error(SPREAD),
        }
    }
}
