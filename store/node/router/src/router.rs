//! The entry of the core: it selects the state machine for a request, and advances it after each
//! round.

use crate::backup::Backup;
use crate::blocking::{Blocking, Requeue};
use crate::context::{Context, Round, Stop, unexpected};
use crate::fan_out::Outcome;
use crate::interface::{Effect, Input, RoutedResponse, Routing, Session};
use crate::pipeline::Pipeline;
use crate::plan::{self, Plan};
use crate::remainder::Remainder;
use crate::strict::Strict;
use crate::transaction::Transaction;
use quorate_redis_data::{
    Command, Refusal, Request, Response, ShardRequest, ShardResponse, Step, Watched,
};
use quorate_resp::Reply;
use quorate_types::{Bytes, LogIndex, RequestFailure, Time, bug};
use std::sync::Arc;
use std::task::{Poll, ready};

/// Routes one request. A client begins its next request after the response to this one.
pub struct Router {
    routing: Arc<Routing>,
    session: Session,
    round: Round,
    /// `None` before the first input, and at the end.
    job: Option<Job>,
    is_connected: bool,
}

/// The state machine for a request. The large ones are boxed, so that the most common one is cheap.
enum Job {
    /// One shard executes the whole request, and its response is the client's.
    Single {
        /// Whether the request is a transaction.
        is_multi: bool,
    },
    /// The reply is known without any shard.
    Refused(Reply),
    Watch(Vec<(u16, Bytes)>),
    Observe,
    Pipeline(Box<Pipeline>),
    Transaction(Box<Transaction>),
    Strict(Box<Strict>),
    Blocking(Box<Blocking>),
    Requeue(Box<Requeue>),
    Backup(Box<Backup>),
}

impl Router {
    #[must_use]
    pub fn new(routing: Arc<Routing>, session: Session) -> Router {
        Router { routing, session, round: Round::default(), job: None, is_connected: true }
    }

    /// The session, with everything that the responses so far have shown.
    pub fn session(&mut self) -> &mut Session {
        &mut self.session
    }

    /// Whether the router has ended, or has not begun. It ignores responses that still arrive.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.job.is_none()
    }

    /// When [`Input::Tick`] is due.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Time> {
        self.job.as_ref().and_then(|_| self.round.next_deadline())
    }

    /// Handles an input, and appends the effects to `out`.
    pub fn step(&mut self, now: Time, input: Input, out: &mut Vec<Effect>) {
        let Router { routing, session, round, job, is_connected } = self;
        let context = &mut Context {
            now,
            routing,
            session,
            round,
            out,
            reroute: |commands| Box::new(Pipeline::new(commands)),
        };
        if job.is_none() {
            context.refresh_shards();
        }

        match (input, &mut *job) {
            (Input::Execute(request), _) => *job = Some(Job::begin(context, request)),
            (Input::Observe, _) => {
                context.send_to_all(&ShardRequest::Commands(Vec::new()));
                *job = Some(Job::Observe);
            }
            (Input::Backup { skipped }, _) => {
                *job = Some(Job::Backup(Box::new(Backup::new(skipped))));
            }
            (Input::Response { call, body, seen }, _) => context.on_response(call, body, seen),
            (Input::Failed { call, failure }, _) => {
                context.round.complete(call, Err(failure), LogIndex(0), context.session);
            }
            (Input::Tick, _) => context.round.expire(now),
            (Input::Continue, _) => context.round.resume(),
            (Input::Unblock, Some(Job::Blocking(blocking))) => blocking.unblock(context),
            (Input::Unblock, _) => {}
            (Input::Disconnect, running) => {
                *is_connected = false;
                // A job continues without its client only to put back an element that it has taken.
                let continues = match running {
                    Some(Job::Blocking(blocking)) => blocking.disconnect(context),
                    Some(Job::Single { .. }) => {
                        context.cancel_round();
                        false
                    }
                    running => matches!(running, Some(Job::Requeue(_))),
                };
                if !continues {
                    *job = None;
                }
            }
        }

        // A job can take several steps without sending anything, so this is a loop.
        while let Some(running) = job.as_mut().filter(|_| !context.round.is_open()) {
            if let Poll::Ready(end) = running.advance(context) {
                if *is_connected {
                    context.out.push(end);
                }
                *job = None;
            }
        }

        if job.is_none() {
            context.release_all();
        }
    }
}

impl Job {
    /// Selects the state machine for a request. If one shard can execute all of it, this sends it.
    fn begin(context: &mut Context<'_>, request: Request) -> Job {
        context.renew_proofs();

        let shards = context.shards();
        let (shard, body) = match request {
            Request::Commands(mut commands) => match &commands[..] {
                [only] if shards.have_leaders && only.is_blocking() => {
                    return Job::Blocking(Box::new(Blocking::new(commands.remove(0))));
                }
                all => match plan::only_shard(shards, all) {
                    Some(shard) => (shard, ShardRequest::Commands(commands)),
                    None => return Job::Pipeline(Box::new(Pipeline::new(commands))),
                },
            },
            Request::Transaction { watched, commands, is_strict: true } if !commands.is_empty() => {
                let strict = Strict::new(context, watched, commands);
                return strict.map_or_else(Job::Refused, |strict| Job::Strict(Box::new(strict)));
            }
            Request::Transaction { watched, commands, .. } => {
                return Job::of_transaction(context, watched, commands);
            }
            Request::Watch(keys) => {
                context.watch(keys.clone());
                return Job::Watch(keys);
            }
            Request::Requeue { command, reply } => {
                return Job::Requeue(Box::new(Requeue::new(&command, reply)));
            }
        };

        context.send(shard, body);
        Job::Single { is_multi: false }
    }

    fn of_transaction(
        context: &mut Context<'_>,
        watched: Vec<Watched>,
        commands: Vec<Command>,
    ) -> Job {
        let shards = context.shards();
        // A connection merges transactions only in an unsharded keyspace with a leader. So the
        // keyspace has changed since then.
        if Command::are_merged(&commands) && (shards.is_sharded || !shards.have_leaders) {
            return Job::Refused(Refusal::Changed.reply());
        }

        match plan::transaction(shards, &watched, &commands) {
            Err(refusal) => Job::Refused(refusal),
            // Only a script can need something from another shard.
            Ok(Plan::Single(shard))
                if !(shards.is_sharded && commands.iter().any(Command::runs_script)) =>
            {
                context.send(shard, ShardRequest::Transaction { watched, commands });
                Job::Single { is_multi: true }
            }
            Ok(plan) => Job::Transaction(Box::new(Transaction::multi(plan, watched, commands))),
        }
    }

    /// Plans a request again, after a shard that was split has refused it.
    fn begin_again(&mut self, context: &mut Context<'_>, request: Request) -> Poll<Effect> {
        context.refresh_shards();
        *self = Job::begin(context, request);
        Poll::Pending
    }

    /// Continues after a round. Returns the last effect.
    fn advance(&mut self, context: &mut Context<'_>) -> Poll<Effect> {
        let one = |reply| Response::Replies(vec![reply]);
        let mut failures = Vec::new();
        let mut remainders = Vec::new();

        let body = match self {
            Job::Single { is_multi } => match context.take_outcome() {
                Ok(ShardResponse::Replies(replies)) => Ok(Response::Replies(replies)),
                // The shard was split and has done nothing. It returns the request, because the
                // router keeps no copy.
                Ok(ShardResponse::Refused(Refusal::Moved { returned, .. })) => {
                    let Step { mut watched, mut commands } = *returned;
                    bug!(WATCH_SURVIVES_SPLIT, watched.clear());
                    bug!(MOVED_COMMANDS_REORDERED, commands.reverse());
                    let request = if *is_multi {
                        Request::Transaction { watched, commands, is_strict: false }
                    } else {
                        Request::Commands(commands)
                    };
                    return self.begin_again(context, request);
                }
                Ok(ShardResponse::Refused(refusal)) => Ok(one(refusal.reply())),
                Ok(other) => unexpected(&other),
                Err(failure) => Err(failure),
            },
            Job::Refused(refusal) => Ok(one(refusal.clone())),
            Job::Watch(keys) => match context.take_responses() {
                Err(Stop::Refused(Refusal::Moved { .. })) => {
                    let request = Request::Watch(std::mem::take(keys));
                    return self.begin_again(context, request);
                }
                Ok(responses) => {
                    Ok(Response::Watching(responses.into_iter().flat_map(plan::watched).collect()))
                }
                Err(Stop::Refused(refusal)) => Ok(one(refusal.reply())),
                Err(Stop::Failed(failure)) => Err(failure),
            },
            Job::Observe => {
                // The responses have already advanced the session. Only a failure matters here.
                match context.take_calls().into_iter().find_map(|call| call.outcome.err()) {
                    Some(failure) => Err(failure),
                    None => Ok(Response::Replies(Vec::new())),
                }
            }
            Job::Pipeline(pipeline) => {
                let outcomes = ready!(pipeline.advance(context));
                remainders = std::mem::take(&mut pipeline.remainders);
                match common_failure(&outcomes) {
                    // With remainders, a `Retry` needs the reply to each command.
                    Some(failure) if remainders.is_empty() => Err(failure),
                    _ => Ok(replies(outcomes, &mut failures)),
                }
            }
            Job::Transaction(transaction) => ready!(transaction.advance(context)).map(one),
            Job::Strict(strict) => ready!(strict.advance(context)).map(one),
            Job::Blocking(blocking) => match ready!(blocking.advance(context)) {
                Err(RequestFailure::Fenced) if blocking.has_resolved() => {
                    // With `$` again, it would miss the entries that are added before its retry.
                    remainders.push((0, Remainder::whole(blocking.command().clone())));
                    Ok(replies(vec![Err(RequestFailure::Fenced)], &mut failures))
                }
                outcome => outcome.map(one),
            },
            Job::Requeue(requeue) => {
                ready!(requeue.advance(context));
                Ok(Response::Replies(Vec::new()))
            }
            Job::Backup(backup) => return backup.advance(context).map(Effect::Backup),
        };

        // Each shard has its own log, so one index cannot describe a sharded keyspace.
        let seen = if context.shards().is_sharded { LogIndex(0) } else { context.session.seen };
        Poll::Ready(Effect::Respond(body.map(|body| RoutedResponse {
            body,
            seen,
            failures,
            remainders,
        })))
    }
}

/// The failure of all commands of a pipeline, if it is the same one.
fn common_failure(outcomes: &[Outcome]) -> Option<RequestFailure> {
    let failure = outcomes.first()?.as_ref().err()?;
    outcomes.iter().all(|outcome| outcome.as_ref().err() == Some(failure)).then_some(*failure)
}

/// The replies of a pipeline. Adds its failures to `failures`.
fn replies(outcomes: Vec<Outcome>, failures: &mut Vec<(usize, RequestFailure)>) -> Response {
    let reply = |(position, outcome): (usize, Outcome)| {
        outcome.unwrap_or_else(|failure| {
            failures.push((position, failure));
            Reply::error(format!("ERR {failure}"))
        })
    };
    Response::Replies(outcomes.into_iter().enumerate().map(reply).collect())
}
