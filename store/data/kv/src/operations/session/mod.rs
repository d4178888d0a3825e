//! Sessions, in which a repeated write is executed only once.
//!
//! **Problem:** a client that gets no response does not know whether its write was executed. If it
//! sends the write again, the write may be executed twice.
//!
//! **Idea:** the client numbers its writes within a session, and the state machine stores the
//! responses. A repeated number gets the stored response and changes nothing. The client also
//! reports the number up to which it has all responses, and those are deleted.
//!
//! **Invariant:** for each session and number, at most one write is executed. A write is rejected
//! if its session no longer exists or if the response to its number was deleted.
//!
//! Limits: [`KvOptions::sessions_max`](crate::KvOptions) sessions, where a new one replaces the one
//! that was idle for the longest time; [`WINDOW`] numbers after the acknowledged one;
//! [`KEPT_LEN_MAX_BYTES`] of responses in a session. Larger responses are not stored, and a
//! repeated write then gets [`Outcome::DoneBefore`].
//!
//! Rejections are not stored. A rejected write has changed nothing, so it can be tried again.
//!
//! Source: Raft dissertation §6.3. The id of a session is the index of the entry that opened it, so
//! ids are never reused.

mod response;

use crate::coverage_points;
use crate::operations::envelope::SessionWrite;
use crate::requests::request::{Command, Outcome, Refusal};
use crate::tables::row;
use crate::tables::session_rows::{self, Session, SessionIndex};
use crate::tables::state::ReadError;
use crate::tables::store::Store;
use quorate_table::{Direction, Read, TableError};
use quorate_types::bug;
use quorate_types::{Bytes, Revision, SessionId};
use std::ops::Bound;

/// Maximum distance of a number from the acknowledged one.
pub const WINDOW: u64 = 256;
/// Maximum size of the responses that a session stores.
pub const KEPT_LEN_MAX_BYTES: u64 = 256 << 10;
/// A response that costs more is not built for a session. The cost of a pair is above its encoded
/// size.
pub(crate) const KEPT_COST_MAX_BYTES: u64 = 4 * KEPT_LEN_MAX_BYTES;
/// The time of the last use is updated at most once per this much log time, because idle times are
/// measured in hours.
const USE_GRAIN_NS: u64 = 60 * 1_000_000_000;

/// What happens to a numbered write.
pub(crate) enum Admission {
    /// It was executed before: its response, and the revision of the store at that time.
    Repeated(Outcome, Revision),
    /// It must be executed, and then recorded in this session.
    New(Session),
}

/// Checks a numbered write. The session of another user counts as missing, so that nobody can read
/// its responses by guessing a number.
pub(crate) fn admit(
    store: &Store,
    write: SessionWrite,
    command: &Command,
    user: &str,
) -> Result<Admission, ReadError> {
    if !is_for_sessions(command) {
        return Err(Refusal::NotForSessions.into());
    }
    let session = find(store, write.session)?.filter(|session| session.owner == user);
    let session = session.ok_or(Refusal::SessionNotFound)?;
    let key = session_rows::response_key(write.session, write.sequence);
    let mut known = store.rows.read().get(row::SESSIONS, &key)?;
    bug!(NUMBERED_WRITE_REPEATED, known = None);
    if let Some(row) = &known {
        coverage_points::SESSION_RESPONSE_REPEATED.reach();
        let (outcome, mut revision) = response::decode(row)?;
        bug!(REPEATED_WRITE_NEW_REVISION, revision = store.meta.revision);
        return Ok(Admission::Repeated(outcome, revision));
    }
    let acknowledged = session.acknowledged.max(write.acknowledged);
    let mut is_old = write.sequence <= acknowledged;
    bug!(LATE_WRITE_REPEATED, is_old = false);
    if is_old || write.sequence.saturating_sub(acknowledged) > WINDOW {
        return Err(Refusal::SessionSequence { acknowledged }.into());
    }
    Ok(Admission::New(session))
}

impl SessionIndex {
    /// Opens a session that only `user` can use, one of at most `max`. An empty name means an
    /// anonymous client.
    pub(crate) fn begin(
        &mut self,
        store: &mut Store,
        user: &str,
        max: usize,
    ) -> Result<Outcome, ReadError> {
        if self.len() >= max
            && let Some(idle) = self.most_idle()
        {
            coverage_points::SESSION_EVICTED.reach();
            self.end(store, idle)?;
        }
        let id = SessionId(store.meta.applied.0);
        let owner = user.to_owned();
        let session = Session { used_ns: store.meta.log_time_ns, owner, ..Session::default() };
        self.set(&mut store.rows, id, None, Some(&session));
        Ok(Outcome::SessionOpened { id })
    }

    /// Deletes a session of `user` with its responses.
    pub(crate) fn close(
        &mut self,
        store: &mut Store,
        id: SessionId,
        user: &str,
    ) -> Result<Outcome, ReadError> {
        find(store, id)?.filter(|session| session.owner == user).ok_or(Refusal::SessionNotFound)?;
        self.end(store, id)?;
        Ok(Outcome::Done)
    }

    /// Stores the response to a write that was admitted to the session `before`.
    pub(crate) fn record(
        &mut self,
        store: &mut Store,
        write: SessionWrite,
        before: &Session,
        outcome: &Outcome,
    ) -> Result<(), TableError> {
        let acknowledged = before.acknowledged.max(write.acknowledged);
        let mut session = Session { acknowledged, ..before.clone() };
        session.kept_len_bytes -= drop_responses(store, write.session, acknowledged)?;
        if store.meta.log_time_ns - session.used_ns >= USE_GRAIN_NS {
            session.used_ns = store.meta.log_time_ns;
        }
        let mut kept = response::encode(outcome, store.meta.revision);
        if session.kept_len_bytes + kept.len() as u64 > KEPT_LEN_MAX_BYTES {
            kept = response::encode(&Outcome::DoneBefore, store.meta.revision);
        }
        session.kept_len_bytes += kept.len() as u64;
        let key = session_rows::response_key(write.session, write.sequence);
        store.rows.replace(row::SESSIONS, Bytes::copy_from_slice(&key), None, Some(kept));
        self.set(&mut store.rows, write.session, Some(before), Some(&session));
        Ok(())
    }

    /// Removes a session and all its responses, of which there are at most [`WINDOW`].
    fn end(&mut self, store: &mut Store, id: SessionId) -> Result<(), TableError> {
        drop_responses(store, id, u64::MAX)?;
        if let Some(session) = find(store, id)? {
            self.set(&mut store.rows, id, Some(&session), None);
        }
        Ok(())
    }
}

fn find(store: &Store, id: SessionId) -> Result<Option<Session>, TableError> {
    let row = store.rows.read().get(row::SESSIONS, &session_rows::session_key(id))?;
    row.map(|row| session_rows::session(&row)).transpose()
}

/// Deletes the responses of a session up to a number, and returns their size.
fn drop_responses(store: &mut Store, id: SessionId, upto: u64) -> Result<u64, TableError> {
    let from = session_rows::response_key(id, 0);
    let to = session_rows::response_key(id, upto);
    let keys = (Bound::Included(&from[..]), Bound::Included(&to[..]));
    let rows: Vec<_> = store
        .rows
        .read()
        .range(row::SESSIONS, keys, Direction::Forward)
        .collect::<Result<_, _>>()?;
    let mut len_bytes = 0;
    for (key, value) in rows {
        len_bytes += value.len() as u64;
        store.rows.replace(row::SESSIONS, key, Some(&value), None);
    }
    Ok(len_bytes)
}

/// Whether a session supports the command. These are the changes of the data by clients.
fn is_for_sessions(command: &Command) -> bool {
    match command {
        Command::Put(_)
        | Command::Delete(_)
        | Command::Txn(_)
        | Command::Compact { .. }
        | Command::LeaseGrant { .. }
        | Command::LeaseRevoke { .. }
        | Command::LeaseRenew { .. } => true,
        Command::LeaseExpire { .. }
        | Command::Tick
        | Command::Alarm(_)
        | Command::Members(_)
        | Command::Auth(_)
        | Command::Copy(_)
        | Command::BackupSettings(_)
        | Command::Fence { .. }
        | Command::Merge { .. }
        | Command::SessionOpen
        | Command::SessionClose { .. } => false,
    }
}
