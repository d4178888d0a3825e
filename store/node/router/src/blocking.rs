//! Blocking commands, such as `BLPOP`.
//!
//! **Problem:** a client can disconnect at the moment when it is served. **Invariant:** then the
//! element that was taken for it returns to its list, sorted set or stream.
//!
//! **Keys in several shards:** only one of them may serve the command. So it waits with a *probe*
//! in each, which takes nothing. When one responds, the command runs as a transaction that does not
//! block. An element that it has moved to another shard stays there.

use crate::context::{Context, Stop, unexpected};
use crate::fan_out::Outcome;
use crate::interface::{CallId, Effect, Warning};
use crate::plan;
use crate::transaction::Transaction;
use quorate_redis_data::{Command, Refusal, ShardRequest, ShardResponse, Watched};
use quorate_resp::Reply;
use quorate_types::{RequestFailure, ShardSet};
use std::collections::BTreeMap;
use std::task::{Poll, ready};
use std::time::Duration;

/// The maximum number of attempts to put an element back.
const REQUEUE_ATTEMPTS_MAX: u32 = 300;
/// The pause between these attempts.
const REQUEUE_PAUSE: Duration = Duration::from_millis(100);

pub(crate) struct Blocking {
    command: Command,
    is_unblocked: bool,
    is_disconnected: bool,
    has_resolved: bool,
    /// Whether it has seen that its keys, which are in several shards, have nothing for it.
    has_found_nothing: bool,
    state: BlockingRound,
}

/// What the current round is for.
enum BlockingRound {
    Begin,
    /// The command has no `$` left.
    Resolved,
    /// Replaces `$` in a read of streams with their last IDs, so that the command misses nothing
    /// after a new leader gets it.
    LastEntries(Box<Transaction>),
    /// The only shard has the command.
    Waiting(CallId),
    /// Finds the first key that exists.
    Choosing,
    Taking(Box<Transaction>),
    Probing(Vec<CallId>),
    Requeue(Requeue),
}

impl Blocking {
    pub fn new(command: Command) -> Blocking {
        Blocking {
            command,
            is_unblocked: false,
            is_disconnected: false,
            has_resolved: false,
            has_found_nothing: false,
            state: BlockingRound::Begin,
        }
    }

    /// Whether [`Blocking::command`] has ids instead of the `$` of the client.
    pub fn has_resolved(&self) -> bool {
        self.has_resolved
    }

    pub fn command(&self) -> &Command {
        &self.command
    }

    pub fn unblock(&mut self, context: &mut Context<'_>) {
        let calls = match &self.state {
            _ if self.is_unblocked => &[],
            BlockingRound::Waiting(call) => std::slice::from_ref(call),
            BlockingRound::Probing(calls) => calls,
            _ => &[],
        };
        context.out.extend(calls.iter().copied().map(Effect::Cancel));
        self.is_unblocked = true;
    }

    /// Returns whether an element may have been taken. Then this must be advanced until it ends.
    pub fn disconnect(&mut self, context: &mut Context<'_>) -> bool {
        self.is_disconnected = true;
        self.unblock(context);
        matches!(
            self.state,
            BlockingRound::Waiting(_) | BlockingRound::Requeue(_) | BlockingRound::Taking(_)
        )
    }

    /// Returns the reply for the client.
    pub fn advance(&mut self, context: &mut Context<'_>) -> Poll<Outcome> {
        self.state = match &mut self.state {
            BlockingRound::Begin if self.is_unblocked => return Poll::Ready(Ok(Reply::NullArray)),
            BlockingRound::Begin => {
                context.refresh_shards();
                context.blocks_until(&self.command);
                match self.command.last_entries() {
                    commands if commands.is_empty() => BlockingRound::Resolved,
                    // The leader executes every transaction, whatever level the keyspace has.
                    commands => {
                        BlockingRound::LastEntries(transaction(context, Vec::new(), commands))
                    }
                }
            }
            BlockingRound::LastEntries(transaction) => {
                if let Reply::Array(entries) = ready!(transaction.advance(context))? {
                    self.command.read_after(&entries);
                    self.has_resolved = true;
                }
                BlockingRound::Resolved
            }
            BlockingRound::Resolved => self.begin(context),

            // The keys are in several shards.
            BlockingRound::Choosing => match context.take_responses() {
                Ok(responses) => self.choose(context, responses),
                Err(Stop::Refused(Refusal::Moved { .. })) => BlockingRound::Begin,
                Err(Stop::Refused(refusal)) => return Poll::Ready(Ok(refusal.reply())),
                // As a command in one shard does, it waits for the next leader.
                Err(Stop::Failed(RequestFailure::NotApplied)) => self.probe(context),
                Err(Stop::Failed(failure)) => return Poll::Ready(Err(failure)),
            },
            BlockingRound::Taking(transaction) => {
                match ready!(transaction.advance(context)).map(taken) {
                    // An earlier key has changed.
                    Ok(None) => BlockingRound::Begin,
                    // Nothing was taken, so the command waits for an element.
                    Ok(Some(Reply::Null | Reply::NullArray)) => self.on_nothing(context),
                    Err(RequestFailure::NotApplied) => self.probe(context),
                    Ok(Some(reply)) if self.is_disconnected && self.command.has_taken(&reply) => {
                        BlockingRound::Requeue(Requeue::new(&self.command, reply))
                    }
                    Ok(Some(reply)) => return Poll::Ready(Ok(reply)),
                    Err(failure) => return Poll::Ready(Err(failure)),
                }
            }
            BlockingRound::Probing(calls) => {
                // The first response has ended the round, and the other probes still wait.
                context.out.extend(calls.drain(..).map(Effect::Cancel));
                if let Some(end) = self.after_probes(context) {
                    return Poll::Ready(end);
                }
                BlockingRound::Begin
            }

            // One shard has all keys.
            BlockingRound::Waiting(_) => match context.take_outcome().map(only_reply) {
                // The shard was split.
                Ok(None) => BlockingRound::Begin,
                Ok(Some(reply)) if self.is_disconnected && self.command.has_taken(&reply) => {
                    BlockingRound::Requeue(Requeue::new(&self.command, reply))
                }
                // With an integer, the leader has put the element back.
                Ok(Some(Reply::Integer(_))) | Err(RequestFailure::NotApplied)
                    if self.is_unblocked =>
                {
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

    fn begin(&self, context: &mut Context<'_>) -> BlockingRound {
        assert!(
            !self.is_disconnected,
            "no further element is taken for a client that has disconnected"
        );
        let commands = vec![self.command.clone()];
        if context.shards().are_together(self.command.keys()) {
            let call = context.send(
                plan::first_shard(context.shards(), &[], &commands),
                ShardRequest::Commands(commands),
            );
            if self.is_unblocked {
                context.out.push(Effect::Cancel(call));
            }
            BlockingRound::Waiting(call)
        } else if self.command.takes_from_first_key() {
            context.watch(self.command.database_keys());
            BlockingRound::Choosing
        } else {
            BlockingRound::Taking(transaction(context, Vec::new(), commands))
        }
    }

    /// Pops from the first key that exists, unless one before it changes. That key itself is not
    /// watched, so its consumers do not conflict.
    fn choose(
        &mut self,
        context: &mut Context<'_>,
        responses: Vec<ShardResponse>,
    ) -> BlockingRound {
        let versions = responses.into_iter().flat_map(plan::watched);
        let mut versions: BTreeMap<_, _> =
            versions.map(|version| (version.key.clone(), version)).collect();
        let mut empty = Vec::new();
        for watched in self.command.keys().filter_map(|key| versions.remove(key)) {
            if watched.version.is_there {
                return BlockingRound::Taking(transaction(
                    context,
                    empty,
                    vec![self.command.only_for(&watched.key)],
                ));
            }
            empty.push(watched);
        }
        self.on_nothing(context)
    }

    fn on_nothing(&mut self, context: &mut Context<'_>) -> BlockingRound {
        self.has_found_nothing = true;
        self.probe(context)
    }

    fn probe(&self, context: &mut Context<'_>) -> BlockingRound {
        if self.is_unblocked {
            return BlockingRound::Begin;
        }
        let shards: ShardSet =
            self.command.awaited_keys().map(|key| context.shards().of(key)).collect();
        let calls = shards
            .iter()
            .map(|shard| context.send(shard, ShardRequest::Commands(vec![self.command.probe()])))
            .collect();
        context.end_round_with(|_| true);
        BlockingRound::Probing(calls)
    }

    /// The outcome, unless the command looks at its keys again.
    fn after_probes(&self, context: &mut Context<'_>) -> Option<Outcome> {
        for call in context.take_calls() {
            match call.outcome.map(only_reply) {
                Ok(Some(error @ Reply::Error(_))) => return Some(Ok(error)),
                Ok(_) | Err(RequestFailure::NotApplied) => {}
                Err(failure) => return Some(Err(failure)),
            }
        }

        // A null reply claims that the keys were empty. If each attempt has failed, nobody knows.
        let at_timeout = match self.has_found_nothing {
            true => Ok(Reply::NullArray),
            false => Err(RequestFailure::NotApplied),
        };
        (context.blocks_until(&self.command) <= context.now).then_some(at_timeout)
    }
}

fn transaction(
    context: &Context<'_>,
    watched: Vec<Watched>,
    commands: Vec<Command>,
) -> Box<Transaction> {
    let plan = plan::transaction(context.shards(), &watched, &commands)
        .expect("with leaders, named keys have a plan");
    Box::new(Transaction::multi(plan, watched, commands))
}

/// The reply to the only command of a transaction. `None` if a watched key has changed.
fn taken(reply: Reply) -> Option<Reply> {
    match reply {
        Reply::Array(mut replies) => replies.pop(),
        Reply::NullArray => None,
        error => Some(error),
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
    /// What is put back afterward, in other shards.
    others: Vec<(Command, Reply)>,
    attempts: u32,
    is_sent: bool,
}

impl Requeue {
    pub fn new(command: &Command, reply: Reply) -> Requeue {
        // The reply names the keys, which select the shards.
        let of_stream = |stream: &(Reply, Reply)| match &stream.0 {
            Reply::Bulk(key) => Some((command.only_for(key), Reply::Table(vec![stream.clone()]))),
            _ => None,
        };
        let mut others = match &reply {
            Reply::Array(taken) if let Some(Reply::Bulk(key)) = taken.first() => {
                vec![(command.only_for(key), reply.clone())]
            }
            Reply::Table(streams) => streams.iter().filter_map(of_stream).collect(),
            _ => Vec::new(),
        };
        let (command, reply) = others.pop().unwrap_or_else(|| (command.clone(), reply));
        Requeue { command, reply, others, attempts: 0, is_sent: false }
    }

    fn next_key(&mut self) -> Poll<()> {
        let Some(next) = self.others.pop() else { return Poll::Ready(()) };
        (self.command, self.reply) = next;
        self.attempts = 0;
        Poll::Pending
    }

    pub fn advance(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.is_sent = !self.is_sent;
        if self.is_sent {
            self.attempts += 1;
            context.refresh_shards();
            let shard =
                plan::first_shard(context.shards(), &[], std::slice::from_ref(&self.command));
            context.send(
                shard,
                ShardRequest::Requeue { command: self.command.clone(), reply: self.reply.clone() },
            );
            return Poll::Pending;
        }
        let failure = match context.take_outcome().map(only_reply) {
            // A leader that was replaced returns the element. So does a shard that was split.
            Ok(Some(reply)) if self.command.has_taken(&reply) => RequestFailure::NoLeader,
            Ok(_) => return self.next_key(),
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
        self.next_key()
    }
}
