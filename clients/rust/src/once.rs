//! Writes that can be repeated safely: they are numbered within a session of the cluster, and each
//! number is applied once.
//!
//! **Invariant:** each number belongs to a single write, and is acknowledged only when it will not
//! be repeated.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};

use tonic::metadata::{Ascii, MetadataMap, MetadataValue};

use crate::reason::Reason;

/// The metadata for a write's number, and for the session's id when it is opened.
pub(crate) const HEADER: &str = "quorate-write";
/// Requests a session.
pub(crate) const OPEN: &str = "open";
/// How far a number may be above the acknowledged one. The cluster's limit is 256.
const WINDOW: u64 = 200;

#[derive(Default)]
enum Session {
    /// No session was requested yet.
    #[default]
    Unopened,
    /// The servers do not support sessions.
    Unsupported,
    Open(Arc<str>),
}

#[derive(Default)]
struct Numbering {
    session: Session,
    /// The last number in use.
    last: u64,
    outstanding: BTreeSet<u64>,
}

/// The state of a client's session.
#[derive(Default)]
pub(crate) struct Once {
    state: Mutex<Numbering>,
    /// Held by the task that opens the session.
    pub(crate) opening: tokio::sync::Mutex<()>,
}

/// The result of requesting a number.
pub(crate) enum Allocation<'a> {
    Number(Number<'a>),
    /// None: the write can be sent only once.
    Nothing,
    /// Open a session first.
    MustOpen,
}

impl Once {
    fn state(&self) -> MutexGuard<'_, Numbering> {
        self.state.lock().expect("no code panics while it holds this lock")
    }

    /// The next number, if the session has a free one.
    pub(crate) fn next(&self) -> Allocation<'_> {
        let mut state = self.state();
        let session = match &state.session {
            Session::Unopened => return Allocation::MustOpen,
            Session::Unsupported => return Allocation::Nothing,
            Session::Open(session) => session.clone(),
        };
        if state.last + 1 - state.acknowledged() > WINDOW {
            return Allocation::Nothing;
        }
        state.last += 1;
        let number = state.last;
        state.outstanding.insert(number);
        Allocation::Number(Number { once: self, session, number })
    }

    /// Whether no session was requested yet.
    pub(crate) fn must_open(&self) -> bool {
        matches!(self.state().session, Session::Unopened)
    }

    /// Handles the response to [`OPEN`]: an id, or nothing.
    pub(crate) fn opened(&self, response: &MetadataMap) {
        let id = response.get(HEADER).and_then(|id| id.to_str().ok());
        let session = id.map_or(Session::Unsupported, |id| Session::Open(id.into()));
        *self.state() = Numbering { session, ..Numbering::default() };
    }

    /// Gives up the session, unless a write is in progress. Returns the header that closes it.
    pub(crate) fn close(&self) -> Option<MetadataValue<Ascii>> {
        let mut state = self.state();
        let Session::Open(session) = &state.session else { return None };
        if !state.outstanding.is_empty() {
            return None;
        }
        let header = format!("{session}/close").parse().expect("an id that came in a header");
        *state = Numbering::default();
        Some(header)
    }

    fn forget(&self, session: &Arc<str>) {
        let mut state = self.state();
        if matches!(&state.session, Session::Open(known) if Arc::ptr_eq(known, session)) {
            *state = Numbering::default();
        }
    }
}

impl Numbering {
    fn acknowledged(&self) -> u64 {
        self.outstanding.first().map_or(self.last, |first| first - 1)
    }
}

/// A write's number, as long as the write can be repeated.
pub(crate) struct Number<'a> {
    once: &'a Once,
    session: Arc<str>,
    number: u64,
}

impl Number<'_> {
    /// The header for the next attempt.
    pub(crate) fn header(&self) -> MetadataValue<Ascii> {
        let acknowledged = self.once.state().acknowledged().min(self.number - 1);
        let text = format!("{}/{}/{acknowledged}", self.session, self.number);
        text.parse().expect("an id that came in a header, and digits")
    }

    /// Whether this error means that the session has expired. The next number then belongs to
    /// a new session.
    pub(crate) fn session_is_gone(&self, reason: Option<Reason>) -> bool {
        let is_gone = reason == Some(Reason::WriteSessionNotFound);
        if is_gone {
            self.once.forget(&self.session);
        }
        is_gone
    }
}

impl Drop for Number<'_> {
    fn drop(&mut self) {
        let mut state = self.once.state();
        if matches!(&state.session, Session::Open(session) if Arc::ptr_eq(session, &self.session)) {
            state.outstanding.remove(&self.number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Allocation, HEADER, Number, Once, Reason, WINDOW};
    use tonic::metadata::MetadataMap;

    fn open(once: &Once, id: &'static str) {
        let mut response = MetadataMap::new();
        response.insert(HEADER, id.parse().expect("text"));
        once.opened(&response);
    }

    fn number(once: &Once) -> Number<'_> {
        match once.next() {
            Allocation::Number(number) => number,
            Allocation::Nothing | Allocation::MustOpen => panic!("no number"),
        }
    }

    #[test]
    fn finished_writes_are_acknowledged() {
        let once = Once::default();
        assert!(matches!(once.next(), Allocation::MustOpen));
        open(&once, "1f");
        let first = number(&once);
        let second = number(&once);
        let third = number(&once);
        let check = |number: &Number<'_>, expect: &str| assert_eq!(number.header(), expect);
        check(&first, "1f/1/0");
        check(&third, "1f/3/0");
        drop(first);
        check(&third, "1f/3/1");
        drop(second);
        check(&third, "1f/3/2");
    }

    #[test]
    fn there_is_a_bound_on_what_is_outstanding() {
        let once = Once::default();
        open(&once, "1");
        let numbers: Vec<Number<'_>> = (0..WINDOW).map(|_| number(&once)).collect();
        assert!(matches!(once.next(), Allocation::Nothing));
        drop(numbers);
        assert_eq!(number(&once).header(), format!("1/{}/{WINDOW}", WINDOW + 1).as_str());
    }

    #[test]
    fn a_session_that_is_gone_is_opened_anew_once() {
        let once = Once::default();
        open(&once, "1");
        let first = number(&once);
        let second = number(&once);
        assert!(!first.session_is_gone(None));
        assert!(first.session_is_gone(Some(Reason::WriteSessionNotFound)));
        assert!(matches!(once.next(), Allocation::MustOpen));
        open(&once, "2");
        assert!(second.session_is_gone(Some(Reason::WriteSessionNotFound)));
        drop((first, second));
        assert_eq!(number(&once).header(), "2/1/0", "the new one is left alone");
    }

    #[test]
    fn servers_without_sessions_are_asked_once() {
        let once = Once::default();
        once.opened(&MetadataMap::new());
        assert!(matches!(once.next(), Allocation::Nothing));
    }
}
