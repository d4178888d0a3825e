//! Executes a request on the thread of its client, if one shard of this node can do that at once
//! (ADR 54).
//!
//! Most reads end in [`Keyspace::begin_redis`], which needs no future. A write is executed there
//! too, but its response waits for a *ticket*, which ends when the effects are committed or lost.

use crate::requests::keyspace::Keyspace;
use crate::runtime::apply_thread::InlineResponse;
use crate::runtime::tickets;
use crate::runtime::turns;
use quorate_node::{Origin, RedisRequest};
use quorate_redis_data::{Request, Response, ShardResponse};
use quorate_router::{RoutedResponse, ShardPositions, Shortcut};
use quorate_types::{LogIndex, NO_WAITER, RequestFailure, Time};
use std::time::{Duration, Instant};

/// How fresh a response must be for a session. The fields are those of
/// [`RedisOptions`](super::RedisOptions).
#[derive(Debug)]
pub struct SessionPosition<'a> {
    /// The node raises it to what a response shows.
    pub seen: &'a mut LogIndex,
    pub positions: Option<&'a mut ShardPositions>,
    pub max_staleness: Option<Duration>,
}

/// A request that [`Keyspace::finish_redis`] must continue. It may have been executed.
#[derive(Debug)]
pub struct Pending {
    pub(super) arrived_at: Instant,
    /// When its keyspace was allowed to use this thread. Its timeout counts from then.
    pub(super) begun_at: Time,
    progress: Progress,
}

/// Why a request has no response yet.
#[derive(Debug)]
enum Progress {
    /// Nothing was done: its keyspace has used up its [turn](turns) on this thread.
    AwaitsTurn,
    /// It was executed. Its response must wait for the outcome of its ticket.
    Held(tickets::Outcome, Shortcut, ShardResponse),
    /// Nothing was done: it cannot run inline.
    NeedsRouter,
}

impl Keyspace {
    /// Tries to execute a request that has just arrived, without waiting. Returns its response and
    /// how long that took. `request` has the same content afterward.
    ///
    /// # Errors
    /// [`Pending`] if the request must wait.
    #[inline]
    #[expect(clippy::result_large_err, reason = "a box would cost each write an allocation")]
    pub fn begin_redis(
        &self,
        arrived_at: Instant,
        request: &mut Request,
        session: SessionPosition<'_>,
    ) -> Result<(Response, Duration), Pending> {
        let begun_at = self.node.clock.at(arrived_at);
        let pending = |progress| Pending { arrived_at, begun_at, progress };
        if turns::must_wait(self.id(), arrived_at) {
            return Err(pending(Progress::AwaitsTurn));
        }

        let response = self.execute_inline(begun_at, request, session).map_err(pending)?;
        Ok((response, arrived_at.elapsed()))
    }

    /// Executes a request in the state machine of its shard, on this thread.
    #[inline]
    fn execute_inline(
        &self,
        now: Time,
        request: &mut Request,
        session: SessionPosition<'_>,
    ) -> Result<Response, Progress> {
        let SessionPosition { seen, positions, max_staleness } = session;
        let Some(shortcut) = self.hosted.routing.shortcut(now, request, *seen, max_staleness)
        else {
            return Err(Progress::NeedsRouter);
        };

        // During a reload, requests and cancellations go through the group, and this request must
        // not overtake them. If the shard does not serve, the router reports that.
        let shard = &self.hosted.shards[shortcut.shard];
        if shard.group.is_reloading()
            || self.check_serving(shard).is_err()
            || self.check_not_paused(shard).is_err()
        {
            return Err(Progress::NeedsRouter);
        }

        // The commands move into the call and back, so they are not copied.
        let mut call = RedisRequest {
            origin: Origin::Here(NO_WAITER),
            body: Shortcut::lend(request),
            range_end: Some(shortcut.range_end),
            deadline: shortcut.deadline,
            seen: shortcut.seen,
            max_staleness,
            is_repeated: false,
        };
        let response = shard.apply.execute_inline(now, &mut call);
        Shortcut::give_back(call.body, request);

        // Without a response, the router counts the request.
        let commands = request.commands();
        if response.is_some() {
            self.count_load(shortcut.shard, commands.len(), |at| commands[at].first_key());
        }

        match response {
            Some(InlineResponse::Ready(response)) => {
                Ok(shortcut.finish(response.body, response.seen, seen, positions))
            }
            Some(InlineResponse::Held(body, outcome)) => {
                Err(Progress::Held(outcome, shortcut, body))
            }
            None => Err(Progress::NeedsRouter),
        }
    }

    /// Continues a pending request: waits for its turn, executes it, and waits for its ticket.
    /// Returns `None` if it has changed nothing, and a router must execute it.
    pub(super) async fn finish_inline(
        &self,
        pending: &mut Pending,
        request: &mut Request,
        session: SessionPosition<'_>,
    ) -> Option<Result<RoutedResponse, RequestFailure>> {
        let SessionPosition { seen, mut positions, max_staleness } = session;
        if matches!(pending.progress, Progress::AwaitsTurn) {
            let now = turns::wait(self.id(), pending.arrived_at).await;
            pending.begun_at = self.node.clock.at(now);

            // An element that is put back would be lost by a refusal.
            let waited = now.saturating_duration_since(pending.arrived_at);
            if matches!(request, Request::Commands(_) | Request::Transaction { .. })
                && turns::is_overloaded(self.id(), now, pending.begun_at, waited)
            {
                return Some(Err(RequestFailure::Overloaded));
            }

            let session =
                SessionPosition { seen, positions: positions.as_deref_mut(), max_staleness };
            match self.execute_inline(pending.begun_at, request, session) {
                Ok(body) => {
                    return Some(Ok(RoutedResponse { seen: *seen, ..RoutedResponse::new(body) }));
                }
                Err(progress) => pending.progress = progress,
            }
        }

        let Progress::Held(outcome, shortcut, body) =
            std::mem::replace(&mut pending.progress, Progress::NeedsRouter)
        else {
            return None;
        };
        let outcome = *outcome.wait().await;
        let outcome = self.serving_state(&self.hosted.shards[shortcut.shard]).check_ticket(outcome);

        // A request whose entry was lost is repeated, and so is a read with an unknown outcome.
        let response = match outcome.resolve(request.commands(), body)? {
            Ok(response) => response,
            Err(failure) => return Some(Err(failure)),
        };
        let body = shortcut.finish(response.body, response.seen, seen, positions);
        Some(Ok(RoutedResponse { seen: *seen, ..RoutedResponse::new(body) }))
    }
}
