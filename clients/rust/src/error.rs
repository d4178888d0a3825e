//! Errors, grouped by what the caller can do next.

use std::error::Error as _;

use tonic::{Code, ConnectError, Status};

use crate::reason::Reason;

/// Why a call has no result.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    #[error("no endpoint was specified")]
    NoEndpoint,
    #[error(
        "'{endpoint}' is not an endpoint; use host:port, http://host:port, https://host:port or unix://path"
    )]
    BadEndpoint { endpoint: String },
    #[error(transparent)]
    Tls(#[from] quorate_tls::TlsError),
    #[error("the {name} contains characters that are not allowed in a header")]
    BadHeader {
        /// The name of the setting.
        name: &'static str,
    },
    /// No endpoint responded before the deadline. **Nothing was changed**: the call only reads, or
    /// it was never sent.
    #[error("{call}: no endpoint responded: {}", reason(source))]
    Unavailable {
        call: &'static str,
        /// The result of the last attempt.
        #[source]
        source: Status,
    },
    /// A write was sent, but its response was lost. **It may or may not have been applied**, or may
    /// still be. Read before you write again, or make the write conditional.
    #[error(
        "{call}: the request was sent, but the response was lost; it may or may not have been applied: {}",
        reason(source)
    )]
    OutcomeUnknown {
        call: &'static str,
        /// The result of the attempt.
        #[source]
        source: Status,
    },
    /// A repeated write **was already applied** by an earlier attempt, but its response is lost.
    #[error("{call}: {}", source.message())]
    ResponseLost {
        call: &'static str,
        /// Says when it was applied.
        #[source]
        source: Status,
    },
    /// The cluster rejected the call. **Nothing was changed.**
    #[error("{call}: {}", with_advice(source))]
    Refused {
        call: &'static str,
        #[source]
        source: Status,
    },
    /// The requested revision has been compacted. Nothing was changed.
    #[error("the revision has been compacted; the oldest available one is {oldest}")]
    Compacted {
        /// The oldest available revision.
        oldest: i64,
    },
    /// The server ended a watch permanently. Nothing was changed.
    #[error("the server ended the watch: {reason}")]
    WatchEnded { reason: String },
    /// The lease has expired or was revoked, and its keys were deleted.
    #[error("lease {id:x} has expired or was revoked")]
    LeaseGone { id: i64 },
    /// The lock was lost, or may have been lost. Nothing was changed.
    #[error("the lock {name} was lost")]
    LockLost { name: String },
}

impl Error {
    /// Whether a write with this error may have been applied anyway.
    #[must_use]
    pub fn is_ambiguous(&self) -> bool {
        matches!(self, Error::OutcomeUnknown { .. })
    }

    /// Whether the cluster has rejected the call because it has no credentials.
    #[must_use]
    pub fn needs_login(&self) -> bool {
        matches!(self, Error::Refused { source, .. } if Reason::UserNameEmpty.explains(source))
    }

    /// The gRPC code from the server or the transport, if any.
    #[must_use]
    pub fn code(&self) -> Option<Code> {
        match self {
            Error::Unavailable { source, .. }
            | Error::OutcomeUnknown { source, .. }
            | Error::Refused { source, .. } => Some(source.code()),
            _ => None,
        }
    }
}

/// The message, and what a Quorate node adds to a text of etcd.
fn with_advice(status: &Status) -> String {
    match status.metadata().get("quorate-advice").and_then(|advice| advice.to_str().ok()) {
        Some(advice) => format!("{}: {advice}", status.message()),
        None => status.message().to_owned(),
    }
}

/// A transport's own message is often just "transport error". Its deepest cause says more.
fn reason(status: &Status) -> String {
    let mut deepest = status.source();
    while let Some(next) = deepest.and_then(|error| error.source()) {
        deepest = Some(next);
    }
    let reason = deepest.map_or_else(|| status.message().to_owned(), ToString::to_string);
    // Another protocol, or HTTP/2 without TLS on a port with TLS.
    let is_foreign = reason.ends_with("frame with invalid size");
    if is_foreign {
        format!("{reason}: is this an etcd port, and does it use TLS?")
    } else {
        reason
    }
}

/// How far an attempt got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Delivery {
    /// Or the member was cut off and did nothing. Another one may serve it.
    NeverSent,
    /// It may have been applied, or may still be.
    NoResponse,
    /// The server did not apply it, and will not.
    Refused,
}

/// Classifies a failed attempt. The code is not sufficient, because the transport also creates
/// codes. A status from the server has no source; one from the transport has.
pub(crate) fn delivery(status: &Status) -> Delivery {
    let mut cause = status.source();
    if cause.is_some() {
        while let Some(error) = cause {
            if error.is::<ConnectError>() {
                return Delivery::NeverSent;
            }
            cause = error.source();
        }
        return Delivery::NoResponse;
    }
    match status.code() {
        // etcd rejects this before it proposes anything, but with the code for unexpected errors.
        Code::Unknown if Reason::TooManyRequests.explains(status) => Delivery::Refused,
        _ if is_cut_off(status) => Delivery::NeverSent,
        Code::Unavailable
        | Code::DeadlineExceeded
        | Code::Cancelled
        | Code::Unknown
        | Code::Internal
        | Code::Aborted => Delivery::NoResponse,
        _ => Delivery::Refused,
    }
}

/// Whether the server has refused a call because it reaches no majority.
pub(crate) fn is_cut_off(status: &Status) -> bool {
    Reason::NoMajority.explains(status)
}

#[cfg(test)]
mod tests {
    use super::{Code, ConnectError, Delivery, Status, delivery};
    use crate::reason::named;

    fn check(status: &Status, expect: Delivery) {
        assert_eq!(delivery(status), expect, "{status:?}");
    }

    #[test]
    fn only_what_the_server_says_is_a_refusal() {
        check(&Status::unavailable("etcdserver: request timed out"), Delivery::NoResponse);
        let cut_off = "etcdserver: no leader: this member cannot reach a majority, so nothing was done; use another";
        check(&named(Status::unavailable(cut_off), "no-majority"), Delivery::NeverSent);
        check(&Status::unknown("raft proposal dropped"), Delivery::NoResponse);
        check(&Status::unknown("etcdserver: too many requests"), Delivery::Refused);
        check(
            &Status::out_of_range("etcdserver: mvcc: required revision has been compacted"),
            Delivery::Refused,
        );
        check(
            &Status::resource_exhausted("etcdserver: mvcc: database space exceeded"),
            Delivery::Refused,
        );
    }

    #[test]
    fn a_code_made_by_the_transport_proves_nothing() {
        let mut broken = Status::new(Code::ResourceExhausted, "enhance your calm");
        broken.set_source(std::sync::Arc::new(std::io::Error::other("connection reset")));
        check(&broken, Delivery::NoResponse);
        let mut unconnected = Status::unavailable("tcp connect error");
        unconnected.set_source(std::sync::Arc::new(ConnectError("refused".into())));
        check(&unconnected, Delivery::NeverSent);
    }
}
