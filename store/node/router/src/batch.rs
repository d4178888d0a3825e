//! Executes independent commands in all their shards at the same time.
//!
//! A shard can stop before the end of its commands: after a long reply, or at a script that needs
//! something from another shard. Such a script continues alone, once all earlier commands of all
//! shards are done. If a shard was split, its remaining commands are a pipeline of their own.
//!
//! **Invariant:** each shard executes its commands once, and in order. There is no order between
//! shards.

use crate::context::{Context, Rerouted, unexpected};
use crate::coverage_points;
use crate::fan_out::{FanOut, Outcome, Scope, ShardCommands};
use crate::remainder::Remainder;
use crate::shard_map::ShardMap;
use crate::transaction::Transaction;
use quorate_redis_data::{Command, Refusal, ShardRequest, ShardResponse};
use quorate_types::{RequestFailure, bug};
use std::collections::{BTreeMap, VecDeque};
use std::task::{Poll, ready};

pub(crate) struct Batch {
    fan_out: FanOut,
    queues: BTreeMap<usize, ShardQueue>,
    /// The shards that the queues assume.
    shards: ShardMap,
    /// A shard that has stopped, and the state machine that executes what it has refused.
    continued: Option<(usize, Continued)>,
}

enum Continued {
    Script(Box<Transaction>),
    Moved(Box<dyn Rerouted>),
}

/// The commands for one shard.
struct ShardQueue {
    /// Those without an outcome. It is empty after they were sent, if the shard cannot stop before
    /// their end.
    left: VecDeque<Command>,
    /// For each command, the position of the original one.
    positions: Vec<usize>,
    outcomes: Vec<Outcome>,
    /// The maximum number of commands in the next request. It is 1 after a stop, because the next
    /// script may stop, too.
    window: usize,
    /// Why the shard has stopped at the first of `left`.
    refusal: Option<Refusal>,
}

impl Batch {
    pub fn new(context: &Context<'_>, commands: Vec<Command>) -> Batch {
        let (fan_out, split) = FanOut::split(context, commands, Scope::of);
        let queue = |(shard, ShardCommands { commands, positions })| {
            let outcomes = Vec::with_capacity(commands.len());
            (
                shard,
                ShardQueue {
                    left: commands.into(),
                    positions,
                    outcomes,
                    window: usize::MAX,
                    refusal: None,
                },
            )
        };
        Batch {
            fan_out,
            queues: split.into_iter().map(queue).collect(),
            shards: context.shards(),
            continued: None,
        }
    }

    /// After the batch has ended: the commands that a fence has refused in part, by position.
    pub fn take_remainders(&mut self) -> Vec<(usize, Remainder)> {
        std::mem::take(&mut self.fan_out.remainders)
    }

    /// Returns the outcome of each command.
    pub fn advance(&mut self, context: &mut Context<'_>) -> Poll<Vec<Outcome>> {
        if let Some((shard, continued)) = &mut self.continued {
            let queue = self.queues.get_mut(shard).expect("it has stopped");
            match continued {
                Continued::Script(script) => queue.add(ready!(script.advance(context))),
                Continued::Moved(pipeline) => {
                    // A command for all shards must reach only those that the split shard has
                    // become.
                    let outer = context.round.within.replace(self.shards.numbers.buckets(*shard));
                    let outcomes = pipeline.advance(context);
                    context.round.within = outer;
                    queue.outcomes.append(&mut ready!(outcomes));
                }
            }
            self.continued = None;
            // The other state machine may have taken a newer map, but the queues assume the old
            // one.
            context.round.shards = self.shards;
        }

        for call in context.take_calls() {
            self.queues
                .get_mut(&call.shard)
                .expect("it has sent the request")
                .on_outcome(call.outcome);
        }

        for (shard, queue) in self.queues.iter_mut().filter(|(_, queue)| queue.is_ready()) {
            match context.limit_replies().refusal() {
                Some(refusal) => queue.end_with(Ok(refusal)),
                None => _ = context.send(*shard, ShardRequest::Commands(queue.next_commands())),
            }
        }
        if context.round.is_open() {
            return Poll::Pending;
        }

        // No shard can continue by itself. The earliest refused command goes first, so that it
        // follows all earlier commands of all shards.
        let stopped = self.queues.iter_mut().filter(|(_, queue)| queue.refusal.is_some());
        if let Some((shard, queue)) =
            stopped.min_by_key(|(_, queue)| queue.positions[queue.outcomes.len()])
        {
            coverage_points::PIPELINE_CONTINUED.reach();
            let continued = match queue.refusal.take().expect("it has stopped") {
                // This node knows no other shard yet, so the same one gets the commands again.
                Refusal::Moved { .. }
                    if context.routing.shards().range_end(*shard)
                        == self.shards.range_end(*shard) =>
                {
                    None
                }
                Refusal::Moved { .. } => {
                    Some(Continued::Moved((context.reroute)(queue.left.drain(..).collect())))
                }
                refusal => {
                    let command = queue.left.pop_front().expect("it has stopped at one");
                    Some(Continued::Script(Box::new(Transaction::refused(
                        *shard, command, refusal,
                    ))))
                }
            };
            self.continued = continued.map(|continued| (*shard, continued));
            return Poll::Pending;
        }

        debug_assert!(
            self.queues.values().all(|queue| queue.outcomes.len() >= queue.positions.len()),
            "a batch ends only when each command has an outcome"
        );
        let queues = std::mem::take(&mut self.queues).into_iter();
        Poll::Ready(self.fan_out.merge(queues.map(|(shard, queue)| (shard, queue.outcomes))))
    }
}

impl ShardQueue {
    /// Whether the shard has commands left, and can execute the next one.
    fn is_ready(&self) -> bool {
        self.outcomes.len() < self.positions.len() && self.refusal.is_none()
    }

    /// The commands for the next request to the shard.
    fn next_commands(&mut self) -> Vec<Command> {
        debug_assert!(
            self.outcomes.len() + self.left.len() <= self.positions.len(),
            "a command that has an outcome is not sent again"
        );

        // If the shard may stop early, the queue keeps a copy to send the rest again.
        let may_stop = |(at, command): (usize, &Command)| {
            command.runs_script() || at > 0 && command.spec().may_be_costly()
        };
        if self.window < self.left.len() || self.left.iter().enumerate().any(may_stop) {
            self.left.iter().take(self.window).cloned().collect()
        } else {
            std::mem::take(&mut self.left).into()
        }
    }

    fn on_outcome(&mut self, outcome: Result<ShardResponse, RequestFailure>) {
        assert!(self.is_ready(), "a shard that has stopped or failed gets no further commands");

        let replies = match outcome {
            Ok(ShardResponse::Replies(replies)) => {
                assert!(!replies.is_empty(), "the first command is always executed");
                self.window = self.window.saturating_mul(2);
                replies
            }
            Ok(ShardResponse::Stopped { replies, refusal }) => {
                bug!(EXECUTED_COMMANDS_REPEATED, {
                    if !replies.is_empty() && self.window > 1 {
                        self.window = 1;
                        return;
                    }
                });
                self.window = 1;
                self.refusal = Some(refusal);
                replies
            }
            Ok(ShardResponse::Refused(Refusal::Moved { range_end, mut returned })) => {
                // The queue has kept no copy, so it takes the commands that the shard has returned.
                if self.left.is_empty() {
                    self.left = std::mem::take(&mut returned.commands).into();
                }
                bug!(MOVED_COMMANDS_REORDERED, self.left.make_contiguous().reverse());
                self.refusal = Some(Refusal::Moved { range_end, returned });
                return;
            }
            Ok(other) => unexpected(&other),
            Err(failure) => return self.end_with(Err(failure)),
        };

        self.left.drain(..replies.len().min(self.left.len()));
        self.outcomes.extend(replies.into_iter().map(Ok));
    }

    /// Adds the outcome of the script at which the shard has stopped.
    fn add(&mut self, outcome: Outcome) {
        assert!(self.outcomes.len() < self.positions.len(), "each command has only one outcome");
        let has_failed = outcome.is_err();
        self.outcomes.push(outcome);
        if has_failed {
            self.end_with(Err(RequestFailure::NotApplied));
        }
    }

    /// All commands that are left have this outcome.
    fn end_with(&mut self, outcome: Outcome) {
        self.outcomes.resize(self.positions.len(), outcome);
    }
}
