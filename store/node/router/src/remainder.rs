//! What is left of a write that some shards have executed, and a fence has refused in the others.
//!
//! **Idea:** such a write treats each key or player by itself. So the rest is the same command with
//! fewer arguments, and any set of shards can execute it.

use quorate_redis_data::Command;
use quorate_resp::Reply;
use quorate_types::RequestFailure;

/// The part of a command that [`Retry`](crate::Retry) sends again.
#[derive(Clone, PartialEq, Debug)]
pub struct Remainder {
    pub(crate) command: Command,
    /// The reply to the part that is done: a count, an array with a null for each element that is
    /// left, or `OK`. A null if nothing is done.
    pub(crate) partial: Reply,
}

impl Remainder {
    /// Nothing is done, but the command has other arguments by now.
    pub(crate) fn whole(command: Command) -> Remainder {
        Remainder { command, partial: Reply::Null }
    }

    /// Whether these outcomes of the parts of a write leave a remainder. None of them may be
    /// unknown.
    pub(crate) fn is_left(outcomes: &[Result<Reply, RequestFailure>]) -> bool {
        let is_done_or_refused = |outcome: &Result<Reply, RequestFailure>| match outcome {
            Ok(reply) => !reply.is_error(),
            Err(failure) => matches!(failure, RequestFailure::Fenced | RequestFailure::NotApplied),
        };
        outcomes.contains(&Err(RequestFailure::Fenced))
            && outcomes.iter().any(Result::is_ok)
            && outcomes.iter().all(is_done_or_refused)
    }
}

/// The reply to a whole command, from [`Remainder::partial`] and the reply to the rest.
pub(crate) fn whole_reply(partial: Reply, rest: Reply) -> Reply {
    match (partial, rest) {
        (Reply::Integer(done), Reply::Integer(rest)) => Reply::Integer(done + rest),
        (Reply::Array(mut all), Reply::Array(rest)) => {
            for (gap, element) in
                all.iter_mut().filter(|element| **element == Reply::Null).zip(rest)
            {
                *gap = element;
            }
            Reply::Array(all)
        }
        (_, rest) => rest,
    }
}
