//! Tickets: when a response may leave that its caller keeps.
//!
//! **Invariant:** each ticket ends exactly once. A write is repeated only if its entry can no
//! longer commit (ADR 7).

use crate::messages::redis_messages::RedisResponse;
use quorate_redis_data::{Command, ShardResponse};
use quorate_types::{LogIndex, RequestFailure};

/// Stands for the commit and the round of confirmation that some responses wait for. Unique within
/// a machine.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Ticket(pub(super) u64);

/// The result of [`RedisMachine::execute_inline`](crate::RedisMachine::execute_inline).
#[derive(Debug)]
pub enum Executed {
    /// The client may get this response now.
    Ready(RedisResponse),
    /// Nobody may see this response before
    /// [`MachineEffect::EndTicket`](crate::MachineEffect::EndTicket).
    Held(ShardResponse, Ticket),
}

/// What has become of the requests with a ticket.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TicketOutcome {
    /// Their responses show committed data, up to this log index.
    Committed(LogIndex),
    /// They have changed nothing, and never will.
    Lost,
    /// Their time is over, or a snapshot may contain their effects.
    Unknown,
}

impl TicketOutcome {
    /// The result for a request with these commands and this response. `None`: send it again.
    #[must_use]
    #[inline]
    pub fn resolve(
        self,
        commands: &[Command],
        body: ShardResponse,
    ) -> Option<Result<RedisResponse, RequestFailure>> {
        match self {
            TicketOutcome::Committed(seen) => Some(Ok(RedisResponse::new(body, seen))),
            TicketOutcome::Lost => None,
            TicketOutcome::Unknown => commands
                .iter()
                .any(|command| !command.spec().only_reads())
                .then_some(Err(RequestFailure::TimedOut)),
        }
    }
}
