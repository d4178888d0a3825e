//! Numbered writes: metadata that lets a client repeat a write safely.
//!
//! ```text
//! quorate-write: open                           with Status: opens a session; this header of the response has its id
//! quorate-write: SESSION/close                  with Status: deletes the session and its responses
//! quorate-write: SESSION/NUMBER/ACKNOWLEDGED    with a write: id in hex, its number, and up to which number all responses arrived
//! ```
//!
//! `quorate_kv::SessionWrite` describes how the state machine uses it.

use quorate_kv::SessionWrite;
use quorate_types::SessionId;

/// The name of the metadata in requests and responses.
pub const HEADER: &str = "quorate-write";
const OPEN: &[u8] = b"open";
const CLOSE: &str = "close";

/// The request in the metadata.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Numbered {
    /// Open a new session.
    Open,
    /// Delete this session.
    Close(SessionId),
    /// Apply the write only once.
    Write(SessionWrite),
}

impl Numbered {
    /// Parses the header's value; `None` if it is invalid.
    pub fn parse(value: &[u8]) -> Option<Self> {
        if value == OPEN {
            return Some(Numbered::Open);
        }
        let mut parts = str::from_utf8(value).ok()?.split('/');
        let session = SessionId(u64::from_str_radix(parts.next()?, 16).ok()?);
        if parts.clone().eq([CLOSE]) {
            return Some(Numbered::Close(session));
        }
        let sequence = parts.next()?.parse().ok()?;
        let acknowledged = parts.next()?.parse().ok()?;
        let write = SessionWrite { session, sequence, acknowledged };
        parts.next().is_none().then_some(Numbered::Write(write))
    }
}

#[cfg(test)]
mod tests {
    use super::{Numbered, SessionWrite};
    use quorate_types::SessionId;

    #[test]
    fn headers_are_read_or_refused() {
        let check =
            |text: &str, expect| assert_eq!(Numbered::parse(text.as_bytes()), expect, "{text}");
        check("open", Some(Numbered::Open));
        check("1f/close", Some(Numbered::Close(SessionId(0x1f))));
        let write = SessionWrite { session: SessionId(0x1f), sequence: 7, acknowledged: 6 };
        check("1f/7/6", Some(Numbered::Write(write)));
        for bad in [
            "",
            "1f",
            "1f/7",
            "1f/7/6/5",
            "x/7/6",
            "1f/-7/6",
            "1f/7/",
            "Open",
            "close",
            "1f/close/6",
        ] {
            check(bad, None);
        }
        assert_eq!(Numbered::parse(b"\xff"), None);
    }
}
