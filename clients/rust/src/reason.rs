//! The errors of a server that the client must tell apart, although they share a code.
//!
//! **Invariant:** only this module compares the text of an error, and only with texts of etcd and
//! gRPC. These never change, because all etcd clients compare them. Our own errors have a name.

use tonic::Status;

/// The metadata with the name of one of Quorate's own errors.
const ERROR_NAME: &str = "quorate-error";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Reason {
    AuthNotEnabled,
    AuthRevisionOld,
    InvalidToken,
    /// The call has no credentials.
    UserNameEmpty,
    /// The endpoint has no vote yet.
    Learner,
    MessageTooLarge,
    TooManyRequests,
    /// The member is cut off, and did nothing.
    NoMajority,
    WriteSessionNotFound,
    /// The write was applied before, but its response is lost.
    ResponseNotKept,
    KeyNotFound,
    PlayerNotFound,
}

const NAMES: [(&str, Reason); 5] = [
    ("no-majority", Reason::NoMajority),
    ("write-session-not-found", Reason::WriteSessionNotFound),
    ("response-not-kept", Reason::ResponseNotKept),
    // The field `code` of an HTTP error.
    ("key_not_found", Reason::KeyNotFound),
    ("player_not_found", Reason::PlayerNotFound),
];

/// How the texts of etcd end. Their prefix depends on the call.
const ETCD_TEXTS: [(&str, Reason); 6] = [
    ("authentication is not enabled", Reason::AuthNotEnabled),
    ("revision of auth store is old", Reason::AuthRevisionOld),
    ("invalid auth token", Reason::InvalidToken),
    ("user name is empty", Reason::UserNameEmpty),
    ("rpc not supported for learner", Reason::Learner),
    ("too many requests", Reason::TooManyRequests),
];

impl Reason {
    pub(crate) fn of(status: &Status) -> Option<Reason> {
        if let Some(name) = status.metadata().get(ERROR_NAME)
            && let Some((_, reason)) = NAMES.iter().find(|(known, _)| name == *known)
        {
            return Some(*reason);
        }

        let text = status.message();
        // In this text of gRPC, two lengths follow.
        if text.contains("larger than max") {
            return Some(Reason::MessageTooLarge);
        }
        ETCD_TEXTS.iter().find(|(end, _)| text.ends_with(end)).map(|(_, reason)| *reason)
    }

    /// Whether this is the reason of `status`.
    pub(crate) fn explains(self, status: &Status) -> bool {
        Reason::of(status) == Some(self)
    }
}

/// Adds the name of an error to its status.
pub(crate) fn named(mut status: Status, name: &str) -> Status {
    if let Ok(name) = name.parse() {
        status.metadata_mut().insert(ERROR_NAME, name);
    }
    status
}

#[cfg(test)]
mod tests {
    use super::{Reason, Status, named};

    #[test]
    fn our_errors_are_known_by_name_and_those_of_etcd_by_text() {
        let cut_off = Status::unavailable("this member cannot reach a majority");
        assert_eq!(Reason::of(&cut_off), None);
        assert_eq!(Reason::of(&named(cut_off, "no-majority")), Some(Reason::NoMajority));

        let anonymous = Status::invalid_argument("etcdserver: user name is empty");
        assert_eq!(Reason::of(&anonymous), Some(Reason::UserNameEmpty));
    }
}
