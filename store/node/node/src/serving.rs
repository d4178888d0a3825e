//! Decides whether a node may give its client a response, or must report an unknown outcome.
//!
//! **Problem:** a request can be accepted and committed, and still not be safe to acknowledge.
//! While it ran, the node may have found that its replica differs from the leader's, so the
//! response may be wrong. Or the keyspace may have been deleted, so no client can read the write.
//!
//! **Idea:** when a response is ready, the driver reads the [`ServingState`] and passes the
//! response through it.
//!
//! **Invariant:** a write that may be in the log is never reported as "nothing was done". If its
//! response is withheld, it fails with [`RequestFailure::TimedOut`], which means "unknown".

use crate::machine::ticket::TicketOutcome;
use quorate_redis_data::{Request, Response};
use quorate_resp::Reply;
use quorate_router::RoutedResponse;
use quorate_types::{RequestFailure, bug};

/// What a Redis request can do to the data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RequestKind {
    Read,
    Write,
    /// A command such as `BLPOP`. If its reply is null, it has changed nothing.
    BlockingWrite,
}

impl RequestKind {
    #[must_use]
    #[inline]
    pub fn of(request: &Request) -> RequestKind {
        if request.commands().iter().all(|command| command.only_reads()) {
            RequestKind::Read
        } else if request.waiting().is_some() {
            RequestKind::BlockingWrite
        } else {
            RequestKind::Write
        }
    }
}

/// What a node knows about a shard and its keyspace at the moment when a response is ready.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ServingState {
    /// Whether the replica on this node differs from the leader's.
    pub has_diverged: bool,
    /// Whether the keyspace has stopped serving clients under its name. A keyspace that a job has
    /// fenced does not count, because the result of the job contains its writes.
    pub is_deleted: bool,
}

impl ServingState {
    /// Checks the response of one shard: to an etcd write, to a router, or to a job. It ignores
    /// [`ServingState::is_deleted`], because jobs use keyspaces that serve no clients.
    ///
    /// # Errors
    /// [`RequestFailure::TimedOut`] if the response may be wrong. A write is in the log
    /// nevertheless.
    #[inline]
    pub fn check_shard_response(self) -> Result<(), RequestFailure> {
        if self.has_diverged { Err(RequestFailure::TimedOut) } else { Ok(()) }
    }

    /// The outcome that counts for a Redis request that ran without a router, and has waited for a
    /// ticket.
    #[must_use]
    #[inline]
    pub fn check_ticket(self, outcome: TicketOutcome) -> TicketOutcome {
        if self.may_acknowledge() { outcome } else { TicketOutcome::Unknown }
    }

    /// Checks the response of a router. That of a read always passes, because the responses of its
    /// shards have passed [`ServingState::check_shard_response`].
    ///
    /// # Errors
    /// [`RequestFailure::TimedOut`] if a write must not be acknowledged, or
    /// [`RequestFailure::NoKeyspace`] if its keyspace is deleted and it has changed nothing.
    #[inline]
    pub fn check_routed_response(
        self,
        kind: RequestKind,
        response: &RoutedResponse,
    ) -> Result<(), RequestFailure> {
        if kind == RequestKind::Read || self.may_acknowledge() {
            return Ok(());
        }

        // A replica that differs could have a null reply although the leader has taken an element.
        let has_changed_nothing =
            kind == RequestKind::BlockingWrite && !self.has_diverged && is_null(response);
        Err(if has_changed_nothing { RequestFailure::NoKeyspace } else { RequestFailure::TimedOut })
    }

    #[inline]
    fn may_acknowledge(self) -> bool {
        bug!(DELETED_WRITE_ACKNOWLEDGED, return !self.has_diverged);
        !self.has_diverged && !self.is_deleted
    }
}

fn is_null(response: &RoutedResponse) -> bool {
    let Response::Replies(replies) = &response.body else { return false };
    matches!(replies[..], [Reply::Null | Reply::NullArray])
}

#[cfg(test)]
mod tests {
    use super::{RequestKind, ServingState};
    use crate::bugs;
    use crate::machine::ticket::TicketOutcome;
    use quorate_redis_data::{Command, Request, Response};
    use quorate_resp::Reply;
    use quorate_router::RoutedResponse;
    use quorate_types::RequestFailure::{self, NoKeyspace, TimedOut};
    use quorate_types::{Bytes, LogIndex};

    const SERVING: ServingState = ServingState { has_diverged: false, is_deleted: false };
    const DIVERGED: ServingState = ServingState { has_diverged: true, ..SERVING };
    const DELETED: ServingState = ServingState { is_deleted: true, ..SERVING };
    const BOTH: ServingState = ServingState { has_diverged: true, is_deleted: true };
    const COMMITTED: TicketOutcome = TicketOutcome::Committed(LogIndex(7));

    fn routed(state: ServingState, line: &'static str, reply: Reply) -> Result<(), RequestFailure> {
        let arguments = line.split(' ').map(|word| Bytes::from_static(word.as_bytes())).collect();
        let request = Request::Commands(vec![Command::parse(arguments, 0).unwrap()]);
        let response = RoutedResponse::new(Response::Replies(vec![reply]));
        state.check_routed_response(RequestKind::of(&request), &response)
    }

    #[test]
    fn responses_of_shards_and_tickets_are_withheld_as_the_table_says() {
        for (state, of_shard, of_ticket) in [
            (SERVING, Ok(()), COMMITTED),
            (DELETED, Ok(()), TicketOutcome::Unknown),
            (DIVERGED, Err(TimedOut), TicketOutcome::Unknown),
            (BOTH, Err(TimedOut), TicketOutcome::Unknown),
        ] {
            assert_eq!(state.check_shard_response(), of_shard, "{state:?}");
            assert_eq!(state.check_ticket(COMMITTED), of_ticket, "{state:?}");
        }
        assert_eq!(SERVING.check_ticket(TicketOutcome::Lost), TicketOutcome::Lost);
    }

    #[test]
    fn responses_of_routers_are_withheld_as_the_table_says() {
        let element = || Reply::Array(vec![Reply::Bulk("a".into()), Reply::Bulk("1".into())]);
        for (state, line, reply, expect) in [
            (SERVING, "SET a 1", Reply::OK, Ok(())),
            (SERVING, "BLPOP a 1", Reply::NullArray, Ok(())),
            (DELETED, "GET a", Reply::Null, Ok(())),
            (DELETED, "SET a 1", Reply::OK, Err(TimedOut)),
            // This write has a null reply although it has created the key.
            (DELETED, "SET a 1 GET", Reply::Null, Err(TimedOut)),
            (DELETED, "BLPOP a 1", element(), Err(TimedOut)),
            (DELETED, "BLPOP a 1", Reply::NullArray, Err(NoKeyspace)),
            (DELETED, "BLMOVE a b LEFT LEFT 1", Reply::Null, Err(NoKeyspace)),
            (DIVERGED, "SET a 1", Reply::OK, Err(TimedOut)),
            (BOTH, "BLPOP a 1", Reply::NullArray, Err(TimedOut)),
        ] {
            assert_eq!(routed(state, line, reply), expect, "{state:?}: {line}");
        }
    }

    #[test]
    fn with_the_injected_bug_a_write_to_a_deleted_keyspace_is_acknowledged() {
        let run = || (routed(DELETED, "SET a 1", Reply::OK), DELETED.check_ticket(COMMITTED));
        assert_eq!(run(), (Err(TimedOut), TicketOutcome::Unknown));
        assert_eq!(bugs::DELETED_WRITE_ACKNOWLEDGED.inject_into(run).unwrap(), (Ok(()), COMMITTED));
    }
}
