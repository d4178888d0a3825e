//! Blocking commands, such as `BLPOP`.
//!
//! **Problem:** a client can disconnect at the moment when it is served. **Invariant:** then the element that was taken
//! for it returns to its list, sorted set or stream.

use crate::context::{Context, unexpected};
use crate::fan_out::Outcome;
use crate::interface::{CallId, Effect, Warning};
use crate::plan;
use quorate_redis_data::{Command, Refusal, ShardRequest, ShardResponse};
use quorate_resp::Reply;
use quorate_types::RequestFailure;
use std::task::{Poll, ready};
use std::time::Duration;

/// The maximum number of attempts to put an element back.
const REQUEUE_ATTEMPTS_MAX: u32 = 300;
/// The pause between these attempts.
const REQUEUE_PAUSE: Duration = Duration::from_millis(100);

pub(crate) struct Blocking {
    shard: usize,
    command: Command,
    is_unblocked: bool,
    is_disconnected: bool,
    state: BlockingRound,
}

/// What the current round is for.
enum BlockingRound {
    Begin,
    /// The shard is chosen.
    Planned,
    /// Replaces `$` in a read of streams with their last IDs, so that the command misses nothing after a new leader
    /// gets it.
    LastEntries,
    Waiting(CallId),
    Requeue(Requeue),
}

impl Blocking {
    pub fn new(command: Command) -> Blocking {
        Blocking {
            shard: 0,
            command,
            is_unblocked: false,
            is_disconnected: false,
            state: BlockingRound::Begin,
        }
    }

    pub fn unblock(&mut self, context: &mut Context<'_>) {
        if let (BlockingRound::Waiting(call), false) = (&self.state, self.is_unblocked) {
            context.out.push(Effect::Cancel(*call));
        }
        self.is_unblocked = true;
    }

    /// Returns whether an element may have been taken. Then this must be advanced until it ends.
    pub fn disconnect(&mut self, context: &mut Context<'_>) -> bool {
        self.is_disconnected = true;
        self.unblock(context);
        matches!(self.state, BlockingRound::Waiting(_) | BlockingRound::Requeue(_))
    }

    /// Returns the reply for the client.
    pub fn advance(&mut self, context: &mut Context<'_>) -> Poll<Outcome> {
        self.state = match &mut self.state {
            BlockingRound::Begin if self.is_unblocked => return Poll::Ready(Ok(Reply::NullArray)),
            BlockingRound::Begin => {
                context.refresh_shards();
                match plan::blocking(context.shards(), &self.command) {
                    Ok(shard) => self.shard = shard,
                    Err(refusal) => return Poll::Ready(Ok(refusal)),
                }
                BlockingRound::Planned
            }
            BlockingRound::Planned => match self.command.last_entries() {
                commands if commands.is_empty() => self.wait(context),
                commands => {
                    // The leader executes every transaction, whatever level the keyspace has.
                    context.send(self.shard, ShardRequest::Transaction { watched: Vec::new(), commands });
                    BlockingRound::LastEntries
                }
            },
            BlockingRound::LastEntries => match context.take_outcome()? {
                ShardResponse::Refused(Refusal::Moved { .. }) => BlockingRound::Begin,
                response => {
                    if let ShardResponse::Replies(replies) = response
                        && let [Reply::Array(entries)] = &replies[..]
                    {
                        self.command.read_after(entries);
                    }
                    self.wait(context)
                }
            },
            BlockingRound::Waiting(_) => match context.take_outcome().map(only_reply) {
                Ok(None) => BlockingRound::Begin,
                Ok(Some(reply)) if self.is_disconnected && self.command.has_taken(&reply) => {
                    BlockingRound::Requeue(Requeue::new(self.command.clone(), reply))
                }
                // With an integer, the leader has put the element back.
                Ok(Some(Reply::Integer(_))) | Err(RequestFailure::NotApplied) if self.is_unblocked => {
                    return Poll::Ready(Ok(Reply::NullArray));
                }
                Ok(Some(reply)) => return Poll::Ready(Ok(reply)),
                Err(failure) => return Poll::Ready(Err(failure)),
            },
            BlockingRound::Requeue(requeue) => {
                ready!(requeue.advance(context));
                return Poll::Ready(Ok(Reply::NullArray));
            }
        };
        Poll::Pending
    }

    fn wait(&self, context: &mut Context<'_>) -> BlockingRound {
        assert!(!self.is_disconnected, "no further element is taken for a client that has disconnected");
        let call = context.send(self.shard, ShardRequest::Commands(vec![self.command.clone()]));
        context.out.extend(self.is_unblocked.then_some(Effect::Cancel(call)));
        BlockingRound::Waiting(call)
    }
}

/// `None` if the shard was split, and has done nothing.
fn only_reply(response: ShardResponse) -> Option<Reply> {
    match response {
        ShardResponse::Replies(mut replies) => Some(replies.pop().expect("a command has a reply")),
        ShardResponse::Refused(Refusal::Moved { .. }) => None,
        other => unexpected(&other),
    }
}

/// Puts back what a blocking command has taken.
pub(crate) struct Requeue {
    command: Command,
    reply: Reply,
    attempts: u32,
    is_sent: bool,
}

impl Requeue {
    pub fn new(command: Command, reply: Reply) -> Requeue {
        Requeue { command, reply, attempts: 0, is_sent: false }
    }

    pub fn advance(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.is_sent = !self.is_sent;
        if self.is_sent {
            self.attempts += 1;
            context.refresh_shards();
            let shard = plan::first_shard(context.shards(), &[], std::slice::from_ref(&self.command));
            context.send(
                shard,
                ShardRequest::Requeue { command: self.command.clone(), reply: self.reply.clone() },
            );
            return Poll::Pending;
        }
        let failure = match context.take_outcome().map(only_reply) {
            // A leader that was replaced returns the element. So does a shard that was split.
            Ok(Some(reply)) if self.command.has_taken(&reply) => RequestFailure::NoLeader,
            Ok(_) => return Poll::Ready(()),
            Err(failure) => failure,
        };
        let may_pass = matches!(
            failure,
            RequestFailure::NoLeader | RequestFailure::NotApplied | RequestFailure::Overloaded
        );
        if may_pass && self.attempts < REQUEUE_ATTEMPTS_MAX {
            assert!(!failure.may_be_done(), "a write is sent again only if its shard did nothing");
            context.pause(REQUEUE_PAUSE);
            return Poll::Pending;
        }
        context.out.push(Effect::Warn(Warning::ElementLost(failure)));
        Poll::Ready(())
    }
}
