//! How a request can end without an outcome.

use std::fmt;

/// Why a request has no outcome. Each variant says whether anything was done.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RequestFailure {
    /// Nothing was done: no leader is known, and the request did not want to wait for one.
    NoLeader,
    /// Nothing was done: for seconds, this node has reached neither the leader nor a majority of
    /// the replicas.
    NoMajority,
    /// Nothing was done: the deadline came before the request entered any log.
    NotApplied,
    /// A write **may have been done, or may still be**: the deadline came first, or a snapshot from
    /// the leader replaced the part of the log with its outcome.
    TimedOut,
    /// Nothing was done: fewer nodes can be reached than the keyspace declares for this.
    TooFewReplicas,
    /// Nothing was done: this node is new or repairs itself, and still copies the keyspace's data
    /// from the others.
    Loading,
    /// Nothing was done: a bounded queue is full.
    Overloaded,
    /// Nothing was done: this node's disk accepts no more writes, or its state machine has stopped.
    DiskFailed,
    /// Nothing was done: this replica differs from the leader's, so it serves no requests.
    Corrupt,
    /// Nothing was done: the keyspace was deleted or has another name now.
    NoKeyspace,
    /// Nothing was done: the keyspace is declared read-only.
    ReadOnly,
    /// Nothing was done: a job restores these keys, or switches their shards. The request can be
    /// repeated in a moment.
    Fenced,
    /// The node is shutting down. A write in progress **may have been done**.
    Stopped,
}

crate::layout! {
    enum RequestFailure: "failure" {
        1 = NoLeader,
        2 = NotApplied,
        3 = TimedOut,
        4 = Overloaded,
        5 = DiskFailed,
        6 = Corrupt,
        7 = Stopped,
        8 = TooFewReplicas,
        9 = Loading,
        10 = NoMajority,
        11 = NoKeyspace,
        12 = ReadOnly,
        13 = Fenced,
    }
}

impl RequestFailure {
    /// Whether a write may have been done, or may still be.
    #[must_use]
    pub fn may_be_done(self) -> bool {
        matches!(self, RequestFailure::TimedOut | RequestFailure::Stopped)
    }
}

impl fmt::Display for RequestFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RequestFailure::NoLeader => "no leader is known",
            RequestFailure::NoMajority => {
                "this node cannot reach a majority of the replicas; nothing was done"
            }
            RequestFailure::NotApplied => {
                "the request timed out before it was accepted; nothing was done"
            }
            RequestFailure::TimedOut => {
                "the request timed out; a write may or may not have been applied"
            }
            RequestFailure::TooFewReplicas => {
                "too few nodes can be reached for what the keyspace declares"
            }
            RequestFailure::Loading => "the node is new and still copies the data of this keyspace",
            RequestFailure::Overloaded => "the node is overloaded: try again later",
            RequestFailure::DiskFailed => {
                "the node is full, or its disk failed, so it accepts no writes"
            }
            RequestFailure::Corrupt => {
                "the data of this replica differs from the leader's, so it does not serve requests"
            }
            RequestFailure::NoKeyspace => "the keyspace was deleted; nothing was done",
            RequestFailure::ReadOnly => "the keyspace is read-only; nothing was done",
            RequestFailure::Fenced => {
                "a job restores these keys, or switches their shards; nothing was done"
            }
            RequestFailure::Stopped => "the node is shutting down",
        })
    }
}

impl std::error::Error for RequestFailure {}

/// A keyspace is over one of its quotas. Nothing was done.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OverQuota {
    /// Per second, on each node.
    Requests(u32),
    /// On each node.
    Connections(u32),
}

impl fmt::Display for OverQuota {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (quota, unit, advice) = match *self {
            OverQuota::Requests(max) => (
                max,
                "requests per second on this node",
                "send fewer, or raise quota_requests_per_s",
            ),
            OverQuota::Connections(max) => {
                (max, "connections on this node", "close some, or raise quota_connections")
            }
        };
        write!(
            f,
            "the keyspace has used its quota of {quota} {unit}, so nothing was done: {advice}"
        )
    }
}

impl std::error::Error for OverQuota {}
