//! Executes commands that arrived together.
//!
//! **Idea:** successive commands that each shard can execute by itself form a batch. A command that
//! needs several shards at once runs alone between two batches, because the commands around it may
//! use the same keys.
//!
//! **Invariant:** after a failure, nothing new begins. A write with an unknown outcome could
//! overtake it, and each further step could wait for the same shard again.

use crate::batch::Batch;
use crate::context::{Context, Rerouted};
use crate::fan_out::Outcome;
use crate::leaderboard::Leaderboard;
use crate::leaderboard_commands::may_continue;
use crate::plan;
use crate::remainder::Remainder;
use crate::transaction::Transaction;
use quorate_redis_data::{Command, Spread};
use quorate_resp::Reply;
use quorate_types::{RequestFailure, bug};
use std::collections::VecDeque;
use std::task::{Poll, ready};

pub(crate) struct Pipeline {
    /// The commands that have not begun.
    left: VecDeque<Command>,
    outcomes: Vec<Outcome>,
    /// What a fence has left of the commands at these positions.
    pub remainders: Vec<(usize, Remainder)>,
    has_failed: bool,
    /// Whether the shards of a leaderboard have failed a command. The next one may depend on it.
    has_leaderboard_failed: bool,
    /// The commands of the last batch that may concern a leaderboard, with their positions.
    leaderboards: VecDeque<(usize, Command)>,
    running: Option<Running>,
}

enum Running {
    Batch(Batch),
    Alone(Box<Transaction>),
    /// Replaces the outcome at this position.
    Leaderboard(usize, Box<Leaderboard>),
}

impl Rerouted for Pipeline {
    fn advance(&mut self, context: &mut Context<'_>) -> Poll<Vec<Outcome>> {
        Pipeline::advance(self, context)
    }
}

impl Pipeline {
    pub fn new(commands: Vec<Command>) -> Pipeline {
        Pipeline {
            left: commands.into(),
            outcomes: Vec::new(),
            remainders: Vec::new(),
            has_failed: false,
            has_leaderboard_failed: false,
            leaderboards: VecDeque::new(),
            running: None,
        }
    }

    /// Returns the outcome of each command.
    pub fn advance(&mut self, context: &mut Context<'_>) -> Poll<Vec<Outcome>> {
        let done = self.outcomes.len();
        match &mut self.running {
            Some(Running::Batch(batch)) => {
                self.outcomes.append(&mut ready!(batch.advance(context)));
                let left = batch.take_remainders().into_iter();
                self.remainders.extend(left.map(|(at, remainder)| (done + at, remainder)));
            }
            Some(Running::Alone(transaction)) => {
                self.outcomes.push(ready!(transaction.advance(context)));
            }
            Some(Running::Leaderboard(position, leaderboard)) => {
                let outcome = ready!(leaderboard.advance(context));
                self.has_leaderboard_failed |= outcome.is_err();
                self.outcomes[*position] = outcome;
                if let Some(remainder) = leaderboard.remainder.take() {
                    self.remainders.push((*position, remainder));
                }
            }
            None => {}
        }
        self.has_failed |=
            self.has_leaderboard_failed || self.outcomes[done..].iter().any(Result::is_err);

        self.running = self.next_leaderboard(context).or_else(|| self.next_commands(context));
        let begins_commands = matches!(self.running, Some(Running::Batch(_) | Running::Alone(_)));
        assert!(
            !(self.has_failed && begins_commands),
            "after a failure, no further command begins"
        );

        if self.running.is_some() {
            Poll::Pending
        } else {
            Poll::Ready(std::mem::take(&mut self.outcomes))
        }
    }

    /// Continues a command whose shard has replied that the players of its leaderboard are
    /// elsewhere.
    fn next_leaderboard(&mut self, context: &mut Context<'_>) -> Option<Running> {
        while let Some((position, command)) = self.leaderboards.pop_front() {
            let Ok(reply) = &mut self.outcomes[position] else { continue };
            let created = plan::declared_leaderboard(context.shards(), &command)
                .filter(|_| *reply == Reply::OK);
            let is_new = created.is_some();
            let Some(spread) = created.or_else(|| Spread::of(reply, &command.arguments()[1]))
            else {
                continue;
            };

            match context.limit_replies().refusal().filter(|_| command.spec().is_read()) {
                // A new leaderboard continues after a failure: its rules exist, and need their
                // shards.
                _ if self.has_leaderboard_failed && !is_new => {
                    self.outcomes[position] = Err(RequestFailure::NotApplied);
                }
                Some(refusal) => *reply = refusal,
                None => {
                    return Some(Running::Leaderboard(
                        position,
                        Box::new(Leaderboard::new(command, spread, is_new)),
                    ));
                }
            }
        }
        None
    }

    /// Begins the next command that must run alone, or the next batch. `None`: each command has an
    /// outcome.
    fn next_commands(&mut self, context: &mut Context<'_>) -> Option<Running> {
        assert!(
            self.leaderboards.is_empty(),
            "commands begin only after all earlier ones have ended"
        );
        context.refresh_shards();
        let shards = context.shards();
        let first = self.left.front()?;

        // After a failure, or when the replies are too large, the remaining commands do not run.
        let refusal = context.limit_replies().refusal().map(Ok);
        let outcome = if self.has_failed { Some(Err(RequestFailure::NotApplied)) } else { refusal };
        if let Some(outcome) = outcome {
            self.outcomes.resize(self.outcomes.len() + self.left.len(), outcome);
            return None;
        }

        // A stale read does not need one moment for all its shards.
        let may_be_stale = context.staleness_of_shards().is_some();
        let alone = |command: &Command| {
            plan::alone(shards, command).filter(|plan| !may_be_stale || *plan != plan::Plan::Read)
        };
        if let Some(plan) = alone(first) {
            return Some(Running::Alone(Box::new(Transaction::command(
                plan,
                self.left.pop_front()?,
            ))));
        }

        // The commands for the shards of a leaderboard follow the batch. Later commands must see it
        // created or dropped.
        let ends_batch = |command: &Command| {
            command.spec().name == "lb.drop"
                || plan::declared_leaderboard(shards, command).is_some()
        };
        let pairs = self.left.iter().zip(self.left.iter().skip(1));
        let count =
            1 + pairs.take_while(|(last, next)| !ends_batch(last) && alone(next).is_none()).count();
        let mut commands: Vec<Command> = self.left.drain(..count).collect();
        bug!(PIPELINE_REORDERED, {
            if self.left.front().is_some_and(|next| alone(next).is_some()) && commands.len() > 1 {
                // The last command of the batch and the one that runs alone change places.
                self.left.insert(1, commands.pop()?);
            }
        });

        for (position, command) in (self.outcomes.len()..).zip(&mut commands) {
            // Commands that are routed again belong to another pipeline, which continues them.
            if context.round.within.is_none() && may_continue(command, shards.is_sharded) {
                self.leaderboards.push_back((position, command.clone()));
                command.accept_redirect();
            }
        }
        Some(Running::Batch(Batch::new(context, commands)))
    }
}
