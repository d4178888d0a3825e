//! The rows of the table `sessions`, and an index by last use.
//!
//! ```text
//! key                        value
//! id u64                     used, log time ns | acknowledged | size of the stored responses | [owner]
//! id u64 | number u64        revision | response, see `session`
//! ```

use crate::tables::row::{self, corrupt};
use crate::tables::staged_rows::StagedRows;
use quorate_table::{Direction, Read, TableError};
use quorate_types::codec::{DecodeError, Reader, Write};
use quorate_types::{Bytes, SessionId};
use std::collections::BTreeSet;
use std::ops::Bound;

/// Default number of sessions in a store.
pub const SESSIONS_MAX: usize = 10_000;

/// The sessions by the time of their last use.
///
/// **Invariant:** it contains exactly the sessions in the rows.
#[derive(Debug)]
pub(crate) struct SessionIndex {
    by_use: BTreeSet<(u64, SessionId)>,
}

impl SessionIndex {
    pub(crate) fn open(rows: &dyn Read) -> Result<Self, TableError> {
        let mut by_use = BTreeSet::new();
        for item in
            rows.range(row::SESSIONS, (Bound::Unbounded, Bound::Unbounded), Direction::Forward)
        {
            let (id, value) = item?;
            if let Key::Session(id) = key(&id)? {
                by_use.insert((session(&value)?.used_ns, id));
            }
        }
        Ok(SessionIndex { by_use })
    }

    pub(crate) fn len(&self) -> usize {
        self.by_use.len()
    }

    /// The session that was idle for the longest time.
    pub(crate) fn most_idle(&self) -> Option<SessionId> {
        self.by_use.first().map(|(_, id)| *id)
    }

    /// Creates, changes or ends a session. `from` is its current state.
    pub(crate) fn set(
        &mut self,
        rows: &mut StagedRows,
        id: SessionId,
        from: Option<&Session>,
        to: Option<&Session>,
    ) {
        if let Some(from) = from {
            self.by_use.remove(&(from.used_ns, id));
        }
        self.by_use.extend(to.map(|to| (to.used_ns, id)));
        let key = Bytes::copy_from_slice(&session_key(id));
        let from = from.map(session_row);
        rows.replace(row::SESSIONS, key, from.as_deref(), to.map(session_row));
    }
}

/// A session without its responses.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Session {
    /// The approximate log time of the last use.
    pub(crate) used_ns: u64,
    /// The client has all responses up to this number.
    pub(crate) acknowledged: u64,
    /// The size of the stored responses.
    pub(crate) kept_len_bytes: u64,
    /// The user who opened the session. For an anonymous client, this is empty and not in the row.
    pub(crate) owner: String,
}

/// The kind of a row.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Key {
    Session(SessionId),
    Response,
}

pub(crate) fn session_key(id: SessionId) -> [u8; 8] {
    id.0.to_be_bytes()
}

pub(crate) fn response_key(id: SessionId, sequence: u64) -> [u8; 16] {
    let mut key = [0; 16];
    key[..8].copy_from_slice(&id.0.to_be_bytes());
    key[8..].copy_from_slice(&sequence.to_be_bytes());
    key
}

pub(crate) fn key(key: &[u8]) -> Result<Key, TableError> {
    let damaged = || corrupt("session key", key);
    match key.split_at_checked(8).ok_or_else(damaged)? {
        (id, []) => {
            Ok(Key::Session(SessionId(u64::from_be_bytes(id.try_into().map_err(|_| damaged())?))))
        }
        (_, rest) if rest.len() == 8 => Ok(Key::Response),
        _ => Err(damaged()),
    }
}

pub(crate) fn session_row(session: &Session) -> Bytes {
    let mut out = Vec::with_capacity(24);
    out.put_varint(session.used_ns);
    out.put_varint(session.acknowledged);
    out.put_varint(session.kept_len_bytes);
    if !session.owner.is_empty() {
        out.put_bytes(session.owner.as_bytes());
    }
    out.into()
}

pub(crate) fn session(row: &Bytes) -> Result<Session, TableError> {
    let mut reader = Reader::new(row.clone());
    let mut decode = || {
        let session = Session {
            used_ns: reader.varint()?,
            acknowledged: reader.varint()?,
            kept_len_bytes: reader.varint()?,
            owner: if reader.remaining() == 0 { String::new() } else { reader.read()? },
        };
        if reader.remaining() == 0 {
            Ok(session)
        } else {
            Err(DecodeError::Invalid { field: "session" })
        }
    };
    decode().map_err(|_: DecodeError| corrupt("session", row))
}
