//! How an attempt can end, or why it was not made.

use std::time::Duration;

/// Why an attempt was not made.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Refusal {
    /// The caller has stopped waiting, or will have before there can be a response.
    #[error("the deadline has passed")]
    DeadlineExceeded,
    /// Too many calls failed.
    #[error("the circuit breaker is open")]
    BreakerOpen {
        /// How long it will refuse all calls.
        retry_after: Duration,
    },
    /// Too many calls are in flight.
    #[error("too many requests are in flight")]
    Overloaded,
}

/// How an attempt ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The upstream did its work, even if the response is that the request was wrong.
    Succeeded,
    /// The upstream is at fault.
    Failed,
    /// There was no connection. The request had no effect, so it is safe to repeat it.
    Unreached,
    /// The connection ended without a response. The request may have taken effect.
    Disconnected,
    /// There was no response in time.
    TimedOut,
    /// The upstream, or something behind it, has too much to do, or refuses calls. A retry would
    /// add to it.
    Rejected,
    /// The caller left. This says nothing about the upstream.
    Canceled,
}
