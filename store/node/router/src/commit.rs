//! Commits a transaction that each of its shards can execute by itself.
//!
//! The router splits the transaction, and the leader of its last shard coordinates two-phase commit
//! (ADR 0026). Only the router decides which shard has a key.

use crate::context::{Context, Stop, unexpected};
use crate::coverage_points;
use crate::fan_out::{FanOut, Scope};
use quorate_redis_data::{
    Command, CrossShardTransaction, LockId, Refusal, ShardRequest, ShardResponse, Step, Watched,
};
use quorate_resp::Reply;
use quorate_types::bug;
use std::collections::BTreeMap;

/// A transaction whose response is pending.
pub(crate) struct Commit {
    fan_out: FanOut,
    shards: Vec<usize>,
}

/// Splits a transaction into the steps of its shards.
fn split(
    context: &Context<'_>,
    watched: &[Watched],
    commands: &[Command],
) -> (FanOut, BTreeMap<usize, Step>) {
    let (fan_out, split) = FanOut::split(context, commands.to_vec(), Scope::in_transaction);
    let step = |commands| Step { watched: Vec::new(), commands };
    let mut steps: BTreeMap<usize, Step> =
        split.into_iter().map(|(shard, part)| (shard, step(part.commands))).collect();
    for (shard, watched) in context.shards().group(watched.iter().cloned(), |watched| &watched.key)
    {
        bug!(
            WATCHED_SHARD_LEFT_OUT,
            if !steps.contains_key(&shard) {
                continue;
            }
        );
        steps.entry(shard).or_default().watched = watched;
    }
    (fan_out, steps)
}

/// The reply to each command of a transaction, from the replies of its shards.
fn merge(fan_out: &mut FanOut, replies: impl Iterator<Item = (usize, Vec<Reply>)>) -> Vec<Reply> {
    let outcomes = replies.map(|(shard, replies)| (shard, replies.into_iter().map(Ok).collect()));
    fan_out.merge(outcomes).into_iter().flatten().collect()
}

/// Reads in several shards whose responses are pending.
pub(crate) struct Reads {
    fan_out: FanOut,
    shards: Vec<usize>,
}

impl Reads {
    /// Sends reads that each shard refuses if one of these versions has changed.
    pub fn send(context: &mut Context<'_>, versions: &[Watched], commands: &[Command]) -> Reads {
        let (fan_out, steps) = split(context, versions, commands);
        let shards = steps.keys().copied().collect();
        for (shard, Step { watched, commands }) in steps {
            context.send(shard, ShardRequest::Transaction { watched, commands });
        }
        Reads { fan_out, shards }
    }

    /// The reply to each command, after the round.
    ///
    /// # Errors
    /// The first failure or refusal.
    pub fn replies(&mut self, context: &mut Context<'_>) -> Result<Vec<Reply>, Stop> {
        let replies = |response| match response {
            ShardResponse::Replies(replies) => of_multi(replies),
            other => unexpected(&other),
        };
        let replies: Vec<_> =
            context.take_responses()?.into_iter().map(replies).collect::<Result<_, _>>()?;
        Ok(merge(&mut self.fan_out, self.shards.iter().copied().zip(replies)))
    }
}

/// The replies to the commands of a transaction, from its only reply.
pub(crate) fn of_multi(mut replies: Vec<Reply>) -> Result<Vec<Reply>, Stop> {
    match replies.pop().expect("a transaction has a reply") {
        Reply::Array(replies) => Ok(replies),
        error => Err(Stop::Refused(Refusal::Error(error))),
    }
}

impl Commit {
    /// Sends a transaction to its coordinator. With `aborts_on_error`, nothing is done if any
    /// command fails. `lock` identifies the locks that the router holds on its keys.
    pub fn send(
        context: &mut Context<'_>,
        watched: &[Watched],
        commands: &[Command],
        aborts_on_error: bool,
        lock: Option<LockId>,
    ) -> Commit {
        let (fan_out, steps) = split(context, watched, commands);
        let shards: Vec<usize> = steps.keys().copied().collect();
        let mut coordinator = shards.last();
        bug!(FIRST_SHARD_COORDINATES, coordinator = shards.first());
        let transaction = CrossShardTransaction {
            shards: context.shards().numbers,
            steps,
            aborts_on_error,
            lock,
        };
        context.send(
            coordinator.copied().unwrap_or(0),
            ShardRequest::Coordinate(Box::new(transaction)),
        );
        Commit { fan_out, shards }
    }

    /// The reply to each command, after the round.
    ///
    /// # Errors
    /// If the transaction was aborted, or its outcome is unknown.
    pub fn replies(&mut self, context: &mut Context<'_>) -> Result<Vec<Reply>, Stop> {
        let response = context.take_response().inspect_err(|stop| {
            if !matches!(stop, Stop::Failed(failure) if failure.may_be_done()) {
                coverage_points::TRANSACTION_ABORTED.reach();
            }
        })?;
        let ShardResponse::Committed(replies) = response else { unexpected(&response) };
        coverage_points::TRANSACTION_COMMITTED.reach();
        Ok(merge(&mut self.fan_out, self.shards.iter().copied().zip(replies)))
    }
}
