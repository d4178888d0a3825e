//! Executes `MULTI`, or one command, at one moment in all of its shards.
//!
//! **Reads need no locks and no log entries.** First, all shards report the versions of their keys.
//! Then each one returns the values, unless a version has changed. So all keys had these values at
//! the moment between the two rounds. If they change too often, the reads are committed like
//! writes, which locks their keys.

use crate::commit::{Commit, Reads, of_multi};
use crate::context::{Context, Stop, unexpected};
use crate::coverage_points;
use crate::fan_out::{Outcome, Scope};
use crate::interface::{Effect, Warning};
use crate::optimistic::Optimistic;
use crate::plan::{self, Plan};
use crate::script_search;
use quorate_redis_data::{Command, Refusal, ResourceLimit, ShardRequest, ShardResponse, Watched};
use quorate_resp::Reply;
use quorate_types::{Bytes, bug};
use std::task::{Poll, ready};

/// How often reads are tried without locks.
const READ_TRIES_MAX: u8 = 2;

pub(crate) struct Transaction {
    watched: Vec<Watched>,
    commands: Vec<Command>,
    /// Whether the client has sent `MULTI`. Otherwise, there is one command.
    is_multi: bool,
    /// Whether nothing is done if a command of `MULTI` fails.
    is_strict: bool,
    read_tries: u8,
    /// Whether the commands declare no key, and were not sent to the shard of a key that they use
    /// yet.
    may_move: bool,
    state: TransactionRound,
}

/// What the current round is for.
enum TransactionRound {
    Begin(Plan),
    /// This shard has refused the commands.
    Refused(usize, Refusal),
    Single(usize),
    /// Searches a script for this shard.
    Search(usize, Bytes),
    /// Gets the versions of the keys to read.
    Versions,
    Read(Reads),
    /// Checks that all shards respond.
    Probe,
    Commit(Commit),
    Optimistic(Box<Optimistic>),
}

/// The next state, or the reply to each command.
enum Next {
    TransactionRound(TransactionRound),
    Done(Vec<Reply>),
}

impl Transaction {
    fn new(
        state: TransactionRound,
        watched: Vec<Watched>,
        commands: Vec<Command>,
        is_multi: bool,
    ) -> Transaction {
        let may_move =
            watched.is_empty() && commands.iter().all(|command| command.keys().next().is_none());
        Transaction {
            watched,
            commands,
            is_multi,
            is_strict: false,
            read_tries: 0,
            may_move,
            state,
        }
    }

    pub fn multi(plan: Plan, watched: Vec<Watched>, commands: Vec<Command>) -> Transaction {
        Transaction::new(TransactionRound::Begin(plan), watched, commands, true)
    }

    pub fn strict(plan: Plan, watched: Vec<Watched>, commands: Vec<Command>) -> Transaction {
        Transaction { is_strict: true, ..Transaction::multi(plan, watched, commands) }
    }

    pub fn command(plan: Plan, command: Command) -> Transaction {
        Transaction::new(TransactionRound::Begin(plan), Vec::new(), vec![command], false)
    }

    /// Continues a script that its shard has refused.
    pub fn refused(shard: usize, command: Command, refusal: Refusal) -> Transaction {
        Transaction::new(
            TransactionRound::Refused(shard, refusal),
            Vec::new(),
            vec![command],
            false,
        )
    }

    /// Returns the reply for the client.
    pub fn advance(&mut self, context: &mut Context<'_>) -> Poll<Outcome> {
        context.limit_replies();
        Poll::Ready(match ready!(self.next(context)) {
            Ok(Next::TransactionRound(state)) => {
                self.state = state;
                return Poll::Pending;
            }
            Ok(Next::Done(replies)) if self.is_multi => Ok(Reply::Array(replies)),
            Ok(Next::Done(mut replies)) => Ok(replies.pop().expect("a command has a reply")),
            // Shards execute even one command as a transaction.
            Err(Stop::Refused(Refusal::Error(error)))
                if !self.is_multi && error == ResourceLimit::Memory.transaction_refusal() =>
            {
                Ok(ResourceLimit::Memory.refusal())
            }
            Err(Stop::Refused(Refusal::Moved { .. })) => match self.plan_again(context) {
                Ok(plan) => {
                    self.state = TransactionRound::Begin(plan);
                    return Poll::Pending;
                }
                Err(refusal) => Ok(refusal),
            },
            Err(Stop::Refused(refusal)) => Ok(refusal.reply()),
            Err(Stop::Failed(failure)) => Err(failure),
        })
    }

    /// A shard was split, and nothing was done.
    fn plan_again(&mut self, context: &mut Context<'_>) -> Result<Plan, Reply> {
        context.refresh_shards();
        bug!(WATCH_SURVIVES_SPLIT, self.watched.clear());
        let shards = context.shards();
        if self.is_multi {
            return plan::transaction(shards, &self.watched, &self.commands);
        }
        let single = || Plan::Single(plan::first_shard(shards, &[], &self.commands));
        Ok(plan::alone(shards, &self.commands[0]).unwrap_or_else(single))
    }

    /// Evaluates the last round, and returns the next state or the replies.
    fn next(&mut self, context: &mut Context<'_>) -> Poll<Result<Next, Stop>> {
        let state = match &mut self.state {
            TransactionRound::Begin(plan) => {
                let plan = *plan;
                self.begin(context, plan)
            }
            TransactionRound::Refused(shard, refusal) => {
                let shard = *shard;
                let refusal = refusal.clone();
                self.on_refusal(context, shard, refusal)?
            }

            // One shard executes all commands.
            TransactionRound::Single(shard) => {
                match context.take_outcome().map_err(Stop::Failed)? {
                    ShardResponse::Replies(replies) if self.is_multi => {
                        return Poll::Ready(of_multi(replies).map(Next::Done));
                    }
                    ShardResponse::Replies(replies) => return Poll::Ready(Ok(Next::Done(replies))),
                    ShardResponse::Stopped { refusal, .. } | ShardResponse::Refused(refusal) => {
                        TransactionRound::Refused(*shard, refusal)
                    }
                    other => unexpected(&other),
                }
            }
            TransactionRound::Search(shard, name) => {
                script_search::end(context, name, &mut self.commands)?;
                TransactionRound::Begin(Plan::Single(*shard))
            }

            // Several shards are read without locks.
            TransactionRound::Versions => {
                let versions: Vec<Watched> =
                    context.take_responses()?.into_iter().flat_map(plan::watched).collect();
                self.read(context, &versions)
            }
            TransactionRound::Read(reads) => match reads.replies(context) {
                Ok(replies) => {
                    coverage_points::SHARDS_READ.reach();
                    return Poll::Ready(Ok(Next::Done(replies)));
                }
                // A key has changed between the two rounds. A commit locks the keys, so it cannot
                // starve.
                Err(Stop::Refused(Refusal::Changed)) => {
                    TransactionRound::Begin(if self.read_tries < READ_TRIES_MAX {
                        Plan::Read
                    } else {
                        Plan::Commit
                    })
                }
                Err(stop) => return Poll::Ready(Err(stop)),
            },

            // Several shards commit together.
            TransactionRound::Probe => {
                context.take_responses()?;
                self.commit(context)
            }
            TransactionRound::Commit(commit) => {
                return Poll::Ready(commit.replies(context).map(Next::Done));
            }
            TransactionRound::Optimistic(optimistic) => {
                return optimistic.advance(context).map_ok(Next::Done);
            }
        };
        Poll::Ready(Ok(Next::TransactionRound(state)))
    }

    fn begin(&mut self, context: &mut Context<'_>, plan: Plan) -> TransactionRound {
        match plan {
            // Only a coordinator can abort after an error.
            Plan::Single(_) | Plan::Read if self.is_strict => self.commit(context),
            Plan::Single(shard) => {
                let watched = self.watched.clone();
                let commands = self.commands.clone();
                let body = if self.is_multi {
                    ShardRequest::Transaction { watched, commands }
                } else {
                    ShardRequest::Commands(commands)
                };
                context.send(shard, body);
                TransactionRound::Single(shard)
            }
            Plan::Read => {
                debug_assert!(
                    self.commands.iter().all(|command| command.spec().is_read()),
                    "only reads run in several shards without a commit"
                );
                self.read_tries += 1;
                bug!(READ_ONCE, return self.read(context, &[]));
                context.watch(self.commands.iter().flat_map(Command::database_keys));
                TransactionRound::Versions
            }
            // It locks whole shards. If one did not respond, the others would stay locked until the
            // deadline.
            Plan::Commit
                if self.commands.iter().any(|command| Scope::of(command) != Scope::Keys) =>
            {
                context.send_to_all(&ShardRequest::Watch(Vec::new()));
                TransactionRound::Probe
            }
            Plan::Commit => self.commit(context),
            Plan::Optimistic => self.optimistic(context, Vec::new()),
        }
    }

    fn read(&self, context: &mut Context<'_>, versions: &[Watched]) -> TransactionRound {
        TransactionRound::Read(Reads::send(context, versions, &self.commands))
    }

    fn commit(&self, context: &mut Context<'_>) -> TransactionRound {
        bug!(TRANSACTION_FANNED_OUT, return self.read(context, &self.watched));
        // `MULTI` continues after an error, but half of a command must not take effect.
        let mut aborts_on_error = !self.is_multi || self.is_strict;
        bug!(STRICT_IGNORES_ERRORS, aborts_on_error = !self.is_multi);
        TransactionRound::Commit(Commit::send(
            context,
            &self.watched,
            &self.commands,
            aborts_on_error,
            None,
        ))
    }

    fn optimistic(
        &mut self,
        context: &Context<'_>,
        undeclared: Vec<(u16, Bytes)>,
    ) -> TransactionRound {
        let watched = std::mem::take(&mut self.watched);
        let commands = std::mem::take(&mut self.commands);
        let optimistic = Optimistic::new(context, watched, commands, undeclared, self.is_strict);
        TransactionRound::Optimistic(Box::new(optimistic))
    }

    /// A shard has refused the commands, and has done nothing.
    fn on_refusal(
        &mut self,
        context: &mut Context<'_>,
        shard: usize,
        refusal: Refusal,
    ) -> Result<TransactionRound, Stop> {
        Ok(match refusal {
            Refusal::MissingScript(name) => {
                script_search::begin(context, &name);
                TransactionRound::Search(shard, name)
            }
            // All keys that it uses may be in that one shard.
            Refusal::MissingKeys(keys) if std::mem::take(&mut self.may_move) => {
                TransactionRound::Begin(Plan::Single(
                    keys.first().map_or(0, |(_, key)| context.shards().of(key)),
                ))
            }
            Refusal::MissingKeys(keys) => {
                coverage_points::UNDECLARED_KEYS.reach();
                context.out.push(Effect::Warn(Warning::UndeclaredKeys));
                self.optimistic(context, keys)
            }
            Refusal::Changed
            | Refusal::Error(_)
            | Refusal::Incomplete(_)
            | Refusal::Moved { .. } => {
                return Err(Stop::Refused(refusal));
            }
        })
    }
}
