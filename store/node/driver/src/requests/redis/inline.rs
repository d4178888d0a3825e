//! Executes a request on the thread of its client, if one shard of this node can do that at once
//! (ADR 54).
//!
//! Most reads end in [`Keyspace::begin_redis`], which needs no future.

use crate::requests::keyspace::Keyspace;
use crate::runtime::apply_thread::InlineResponse;
use crate::runtime::tickets;
use crate::runtime::turns;

use quorate_node::{Origin, RedisRequest};
use quorate_redis_data::{Request, Response, ShardResponse};
use quorate_router::{RoutedResponse, ShardPositions, Shortcut};
use quorate_types::{LogIndex, NO_WAITER, RequestFailure, Time};
use std::time::{Duration, Instant};

/// What a session requires, as in [`RedisOptions`](super::RedisOptions).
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
    /// When it had its turn. Its timeout counts from then.
    pub(super) begun_at: Time,
    progress: Progress,
}

#[derive(Debug)]
enum Progress {
    AwaitsTurn,
    Held(tickets::Outcome, Shortcut, ShardResponse),
    NeedsRouter,
}

impl Keyspace {
    /// Begins a request that has just arrived, and leaves it unchanged. Returns its response and
    /// how long that took.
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
        let shard = &self.hosted.shards[shortcut.shard];
        // During a reload, requests and cancellations pass the group. This request must not
        // overtake them.
        if shard.group.is_reloading() || self.check_serving(shard).is_err() {
            return Err(Progress::NeedsRouter);
        }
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

    /// Waits for the turn and the ticket of a request. `None`: nothing was done, and it needs a
    /// router.
    pub(super) async fn finish_inline(
        &self,
        pending: &mut Pending,
        request: &mut Request,
        session: SessionPosition<'_>,
    ) -> Option<Result<RoutedResponse, RequestFailure>> {
        let SessionPosition { seen, mut positions, max_staleness } = session;
        if matches!(pending.progress, Progress::AwaitsTurn) {
            pending.begun_at = self.node.clock.at(turns::wait(self.id(), pending.arrived_at).await);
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
        Some(outcome.resolve(request.commands(), body)?.map(|response| {
            let body = shortcut.finish(response.body, response.seen, seen, positions);
            RoutedResponse { seen: *seen, ..RoutedResponse::new(body) }
        }))
    }
}
