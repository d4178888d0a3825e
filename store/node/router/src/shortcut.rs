//! The fast path for most requests: one shard executes the whole request, so it needs no
//! [`Router`](crate::Router).

use crate::interface::Routing;
use crate::plan::{self, Plan};
use crate::shard_positions::ShardPositions;
use quorate_redis_data::{Command, Request, Response, ShardRequest, ShardResponse};
use quorate_types::{LogIndex, Time};
use std::mem::take;
use std::time::Duration;

/// The only call of a request. Its fields are those of a [`ShardCall`](crate::ShardCall).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Shortcut {
    pub shard: usize,
    pub range_end: u16,
    pub deadline: Time,
    pub seen: LogIndex,
    is_sharded: bool,
}

impl Routing {
    /// The shortcut for a request of a client that has `seen` this log index, if there is one.
    #[must_use]
    #[inline]
    pub fn shortcut(
        &self,
        now: Time,
        request: &Request,
        seen: LogIndex,
        max_staleness: Option<Duration>,
    ) -> Option<Shortcut> {
        let shards = self.shards();
        let is_sharded = shards.is_sharded;
        // A keyspace without a leader has no state machine to call. A stale read of one shard also
        // renews the proofs of the others, and a fence may require a second attempt.
        if !shards.have_leaders
            || is_sharded && max_staleness.is_some()
            || self.needs_retry(now, request)
        {
            return None;
        }

        let shard = match request {
            Request::Commands(commands) => plan::only_shard(shards, commands)?,
            Request::Transaction { watched, commands, is_strict: false } => {
                let may_be_refused =
                    || Command::are_merged(commands) || commands.iter().any(Command::runs_script);
                let Ok(Plan::Single(shard)) = plan::transaction(shards, watched, commands) else {
                    return None;
                };
                // With shards, a router refuses merged transactions, and fetches what a script
                // lacks.
                if is_sharded && may_be_refused() {
                    return None;
                }
                shard
            }
            _ => return None,
        };

        // Each shard has its own log, so the index of the session does not apply to it.
        let seen = if is_sharded { LogIndex(0) } else { seen };
        Some(Shortcut {
            shard,
            range_end: shards.range_end(shard),
            deadline: now + self.timeout,
            seen,
            is_sharded,
        })
    }
}

impl Shortcut {
    /// Moves the content of a request with a shortcut into what the shard gets.
    #[must_use]
    #[inline]
    pub fn lend(request: &mut Request) -> ShardRequest {
        match request {
            Request::Commands(commands) => ShardRequest::Commands(take(commands)),
            Request::Transaction { watched, commands, .. } => {
                ShardRequest::Transaction { watched: take(watched), commands: take(commands) }
            }
            _ => unreachable!("it has no shortcut"),
        }
    }

    /// Moves the content back into the request, after [`Shortcut::lend`].
    #[inline]
    pub fn give_back(body: ShardRequest, request: &mut Request) {
        *request = match body {
            ShardRequest::Commands(commands) => Request::Commands(commands),
            ShardRequest::Transaction { watched, commands } => {
                Request::Transaction { watched, commands, is_strict: false }
            }
            _ => unreachable!("it has no shortcut"),
        };
    }

    /// Builds the response for the client. `shows` is the log index of its data. It advances
    /// `seen`, or `positions` in a sharded keyspace.
    #[inline]
    pub fn finish(
        self,
        body: ShardResponse,
        shows: LogIndex,
        seen: &mut LogIndex,
        positions: Option<&mut ShardPositions>,
    ) -> Response {
        if !self.is_sharded {
            *seen = shows.max(*seen);
        } else if let Some(positions) = positions {
            positions.on_response(self.shard, &body, shows);
        }

        let replies = match body {
            ShardResponse::Replies(replies) => replies,
            ShardResponse::Refused(refusal) => vec![refusal.reply()],
            other => crate::context::unexpected(&other),
        };
        Response::Replies(replies)
    }
}
