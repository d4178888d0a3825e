//! The requests of one round, and the only way to send them.
//!
//! **Invariant:** every request to a shard passes [`Context::send`], and every response passes
//! [`Round::complete`].

use crate::coverage_points;
use crate::interface::{CallId, Effect, Routing, Session, ShardCall};
use crate::reply_budget::ReplyBudget;
use crate::shard_map::ShardMap;
use quorate_redis_data::{Command, Refusal, ShardRequest, ShardResponse};
use quorate_resp::Reply;
use quorate_types::{Bytes, LogIndex, RequestFailure, Rng, Time, bug};
use std::task::Poll;
use std::time::Duration;

/// A request fails this long after its deadline, if its shard has not responded.
const GRACE: Duration = Duration::from_millis(500);
/// The pause after a refusal that names a shard which this node has not opened yet.
const MOVED_PAUSE: Duration = Duration::from_millis(5);
/// With a shorter bound, it costs too much to keep all shards ready for stale reads.
const REFRESHED_STALENESS_MIN: Duration = Duration::from_secs(1);
/// A command that blocks on several shards looks at its keys at least this often.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const NEVER: Time = Time(u64::MAX);

/// Why requests to shards have no result.
#[derive(Debug)]
pub(crate) enum Stop {
    Failed(RequestFailure),
    /// Nothing was done.
    Refused(Refusal),
}

impl From<RequestFailure> for Stop {
    fn from(failure: RequestFailure) -> Stop {
        Stop::Failed(failure)
    }
}

/// A request of the current round.
pub(crate) struct RoundRequest {
    pub shard: usize,
    /// Until there is a response: the failure if none arrives in time.
    pub outcome: Result<ShardResponse, RequestFailure>,
    /// The log index that the response shows.
    pub seen: LogIndex,
    is_pending: bool,
    /// Whether a second execution would change nothing that a client can see.
    can_repeat: bool,
    give_up_at: Time,
}

/// The requests to shards that a router has sent together, and now waits for.
#[derive(Default)]
pub(crate) struct Round {
    /// The shards that the current plan assumes.
    pub shards: ShardMap,
    /// While commands of a shard that was split are routed again: its old range. Commands for all
    /// shards stay in it.
    pub within: Option<std::ops::Range<u16>>,
    /// Since when shards refuse requests although this node has no newer map.
    stuck_since: Option<Time>,
    /// When a blocking command times out. A split does not restart its timeout.
    blocks_until: Option<Time>,
    /// The requests of this round. Their ids are consecutive, and end before `next_id`.
    calls: Vec<RoundRequest>,
    next_id: u64,
    /// The number of `calls` without an outcome.
    pending: usize,
    /// Ends the round early with a response that it accepts.
    is_enough: Option<fn(&ShardResponse) -> bool>,
    /// The round does not end before this time.
    paused_until: Option<Time>,
    /// Requests that release what the router holds in shards.
    releases: Vec<(usize, ShardRequest)>,
    budget: Option<ReplyBudget>,
}

impl Round {
    /// Whether the router has something to wait for.
    pub fn is_open(&self) -> bool {
        self.pending > 0 || self.paused_until.is_some()
    }

    pub fn next_deadline(&self) -> Option<Time> {
        let pending = self.calls.iter().filter(|call| call.is_pending);
        pending.map(|call| call.give_up_at).chain(self.paused_until).min().filter(|at| *at != NEVER)
    }

    /// Ends the pause and the requests whose time is over.
    pub fn expire(&mut self, now: Time) {
        self.paused_until = self.paused_until.filter(|until| *until > now);
        for call in self.calls.iter_mut().filter(|call| call.is_pending && call.give_up_at <= now) {
            call.is_pending = false;
            self.pending -= 1;
        }
    }

    /// Ends the pause.
    pub fn resume(&mut self) {
        self.paused_until = None;
    }

    fn first_id(&self) -> u64 {
        self.next_id - self.calls.len() as u64
    }

    /// Records the outcome of a request, and adds what it shows to the session. Ignores those of
    /// earlier rounds.
    pub fn complete(
        &mut self,
        id: CallId,
        mut outcome: Result<ShardResponse, RequestFailure>,
        seen: LogIndex,
        session: &mut Session,
    ) {
        let at = id.0.checked_sub(self.first_id()).and_then(|at| usize::try_from(at).ok());
        let Some(call) = at.and_then(|at| self.calls.get_mut(at)).filter(|call| call.is_pending)
        else {
            return;
        };

        // A replica without a leader wraps its response, to name the updates that the client has
        // now seen.
        if let Ok(ShardResponse::Session { shown, response }) = outcome {
            let mut updates = session.updates.as_mut();
            bug!(SESSION_NOT_ADVANCED, updates = None);
            match updates {
                Some(updates) if shown.is_empty() => drop(updates.remove(&call.shard)),
                Some(updates) => drop(updates.insert(call.shard, shown)),
                None => {}
            }
            outcome = Ok(*response);
        }

        // A long reply is dropped as soon as it arrives, because many shards can send one at the
        // same time.
        if let (Some(budget), Ok(response)) = (&mut self.budget, &mut outcome) {
            response.replies_mut().for_each(|reply| budget.keep(reply));
        }

        let is_enough =
            self.is_enough.zip(outcome.as_ref().ok()).is_some_and(|(accepts, body)| accepts(body));
        call.outcome = outcome.map_err(|failure| without_doubt(failure, call.can_repeat));
        call.seen = seen;
        call.is_pending = false;
        self.pending -= 1;

        if is_enough {
            for call in &mut self.calls {
                call.is_pending = false;
            }
            self.pending = 0;
        }
    }
}

/// Turns the unknown outcome of a timeout into "nothing was done", if the request is safe to
/// repeat.
fn without_doubt(failure: RequestFailure, can_repeat: bool) -> RequestFailure {
    let mut is_certain = can_repeat;
    bug!(TIMEOUT_CALLED_NOT_APPLIED, is_certain = true);
    if failure == RequestFailure::TimedOut && is_certain {
        RequestFailure::NotApplied
    } else {
        failure
    }
}

/// Commands that are routed again after a split. They can need any of the other state machines.
pub(crate) trait Rerouted: Send + Sync {
    /// Returns the outcome of each command.
    fn advance(&mut self, context: &mut Context<'_>) -> Poll<Vec<Result<Reply, RequestFailure>>>;
}

/// What a state machine of the router can use during one step.
pub(crate) struct Context<'a> {
    pub now: Time,
    pub routing: &'a Routing,
    pub session: &'a mut Session,
    pub round: &'a mut Round,
    pub out: &'a mut Vec<Effect>,
    pub reroute: fn(Vec<Command>) -> Box<dyn Rerouted>,
}

impl Context<'_> {
    pub fn shards(&self) -> ShardMap {
        self.round.shards
    }

    /// Takes the newest map of this node. The caller must plan again.
    pub fn refresh_shards(&mut self) {
        self.round.shards = self.routing.shards();
    }

    /// Records a response. If it shows that this node cannot route the request yet, the round lasts
    /// a little longer. After the timeout, the request fails.
    pub fn on_response(&mut self, call: CallId, body: ShardResponse, seen: LogIndex) {
        if let ShardResponse::Refused(Refusal::Moved { range_end, .. }) = body
            && call.0 >= self.round.first_id()
        {
            coverage_points::RANGE_MOVED.reach();
            self.routing.shards.learn(range_end);
            let old = self.shards();
            let new = self.routing.shards();
            let has = |map: ShardMap| map.numbers.contains(range_end.into());
            if has(new) != has(old) || new.is_sharded != old.is_sharded {
                // This node has learned of the split, so the next plan can succeed at once.
                self.round.stuck_since = None;
            } else if self.now.since(*self.round.stuck_since.get_or_insert(self.now))
                < self.routing.timeout
            {
                self.pause(MOVED_PAUSE);
            } else {
                return self.round.complete(
                    call,
                    Err(RequestFailure::NotApplied),
                    seen,
                    self.session,
                );
            }
        }
        self.round.complete(call, Ok(body), seen, self.session);
    }

    /// A number that differs from node to node, and from round to round.
    pub fn random(&self) -> u64 {
        Rng::new(Rng::new(self.routing.seed ^ self.round.next_id).next_u64() ^ self.now.0)
            .next_u64()
    }

    /// When a blocking command times out. The first call starts its timeout.
    pub fn blocks_until(&mut self, command: &Command) -> Time {
        let end = command.timeout_ms().map_or(NEVER, |ms| self.now + Duration::from_millis(ms));
        *self.round.blocks_until.get_or_insert(end)
    }

    /// Adds a request to the round.
    pub fn send(&mut self, shard: usize, body: ShardRequest) -> CallId {
        let ShardMap { is_sharded, have_leaders, .. } = self.shards();
        // Without a leader, no command blocks or runs scripts.
        let (deadline, may_take_long) = match body.waiting().filter(|_| have_leaders) {
            Some(command) if command.is_probe() => {
                (self.blocks_until(command).min(self.now + PROBE_INTERVAL), false)
            }
            Some(command) => (self.blocks_until(command), true),
            None => (self.now + self.routing.timeout, have_leaders && body.runs_scripts()),
        };
        // The shard responds to these in any case. Once a script has begun, it may take as long as
        // it needs.
        let give_up_at = if may_take_long { NEVER } else { deadline + GRACE };

        let id = CallId(self.round.next_id);
        let can_repeat = body.can_repeat();
        let outcome = Err(without_doubt(RequestFailure::TimedOut, can_repeat));
        self.round.calls.push(RoundRequest {
            shard,
            outcome,
            seen: LogIndex(0),
            is_pending: true,
            can_repeat,
            give_up_at,
        });
        self.round.next_id += 1;
        self.round.pending += 1;
        debug_assert!(
            self.round.pending <= self.round.calls.len(),
            "only sent requests are pending"
        );

        // A replica without a leader must first have the updates that the session has seen.
        let body = match &self.session.updates {
            Some(updates) if !have_leaders => {
                let seen = updates.get(&shard).cloned().unwrap_or_default();
                ShardRequest::Session { seen, request: Box::new(body) }
            }
            _ => body,
        };
        let (seen, max_staleness) = if is_sharded {
            self.freshness(shard, &body)
        } else {
            (self.session.seen, self.session.max_staleness)
        };

        let range_end = self.shards().range_end(shard);
        self.out.push(Effect::Send(ShardCall {
            id,
            shard,
            body,
            range_end,
            deadline,
            seen,
            max_staleness,
        }));
        id
    }

    /// How stale the reads of this client may be, if it permits that and the keyspace has shards
    /// with leaders.
    pub fn staleness_of_shards(&self) -> Option<Duration> {
        let ShardMap { is_sharded, have_leaders, .. } = self.shards();
        self.session.max_staleness.filter(|max| is_sharded && have_leaders && !max.is_zero())
    }

    /// The log index and the maximum staleness for a request to one of several shards. Only plain
    /// reads can be stale.
    fn freshness(&mut self, shard: usize, body: &ShardRequest) -> (LogIndex, Option<Duration>) {
        if self.session.seen > LogIndex(0) && self.shards().have_leaders {
            // The first shard continues the log that the keyspace had without shards.
            self.session.positions.note(0, self.session.seen);
        }
        self.session.positions.on_request(body);

        let max = self
            .staleness_of_shards()
            .filter(|_| matches!(body, ShardRequest::Commands(_)) && body.is_read());
        max.and_then(|_| self.session.positions.required(shard))
            .map_or((LogIndex(0), None), |seen| (seen, max))
    }

    /// A replica renews its proof of freshness only when it is read. So now and then, all shards
    /// get an empty read, before the first round. Otherwise, most reads of rarely used shards would
    /// wait for their leaders.
    pub fn renew_proofs(&mut self) {
        let max = self.staleness_of_shards().filter(|max| *max >= REFRESHED_STALENESS_MIN);
        if max.is_some_and(|max| self.routing.is_refresh_due(self.now, max / 4)) {
            self.send_to_all(&ShardRequest::Commands(Vec::new()));
            // The router does not wait for these responses.
            self.round.calls = Vec::new();
            self.round.pending = 0;
        }
    }

    /// Sends the same request to all shards.
    pub fn send_to_all(&mut self, body: &ShardRequest) {
        for shard in self.shards().numbers.iter() {
            self.send(shard, body.clone());
        }
    }

    /// Watches these databases and keys, in all their shards at once.
    pub fn watch(&mut self, keys: impl IntoIterator<Item = (u16, Bytes)>) {
        for (shard, keys) in self.shards().group(keys, |(_, key)| key) {
            self.send(shard, ShardRequest::Watch(keys));
        }
    }

    /// Ends this round with the first response that `is_enough` accepts. The other requests count
    /// as timed out.
    pub fn end_round_with(&mut self, is_enough: fn(&ShardResponse) -> bool) {
        self.round.is_enough = Some(is_enough);
    }

    /// Lets the leaders skip the requests of this round that they have not begun.
    pub fn cancel_round(&mut self) {
        if self.shards().have_leaders {
            let Round { calls, next_id, .. } = &*self.round;
            let ids = (next_id - calls.len() as u64..).zip(calls);
            let open = ids.filter(|(_, call)| call.is_pending);
            self.out.extend(open.map(|(id, _)| Effect::Cancel(CallId(id))));
        }
    }

    /// Lets this round last at least this long.
    pub fn pause(&mut self, duration: Duration) {
        self.round.paused_until = Some(self.now + duration);
    }

    /// Lets this round last until the caller continues.
    pub fn pause_for_caller(&mut self) {
        self.round.paused_until = Some(NEVER);
    }

    /// Takes the requests of the last round, in the order in which they were sent.
    pub fn take_calls(&mut self) -> Vec<RoundRequest> {
        assert_eq!(
            self.round.pending, 0,
            "a round is evaluated only after all its requests have ended"
        );
        self.round.is_enough = None;
        let calls = std::mem::take(&mut self.round.calls);

        // The session remembers the log indexes of the responses, so that later reads are not
        // older.
        if !self.shards().is_sharded {
            self.session.seen =
                calls.iter().map(|call| call.seen).fold(self.session.seen, LogIndex::max);
        } else if self.shards().have_leaders {
            for call in &calls {
                if let Ok(body) = &call.outcome {
                    self.session.positions.on_response(call.shard, body, call.seen);
                }
            }
        }
        calls
    }

    /// Takes the outcome of a round with one request.
    pub fn take_outcome(&mut self) -> Result<ShardResponse, RequestFailure> {
        self.take_calls().pop().expect("a request was sent").outcome
    }

    /// Takes the response of a round with one request.
    ///
    /// # Errors
    /// Its failure or refusal.
    pub fn take_response(&mut self) -> Result<ShardResponse, Stop> {
        accepted(self.take_outcome()?)
    }

    /// Takes the responses of a round whose requests change nothing.
    ///
    /// # Errors
    /// The first failure or refusal.
    pub fn take_responses(&mut self) -> Result<Vec<ShardResponse>, Stop> {
        self.take_calls().into_iter().map(|call| accepted(call.outcome?)).collect()
    }

    /// Remembers a request that releases something in a shard. It is sent by
    /// [`Context::release_all`], at the latest when the router ends.
    pub fn release_later(&mut self, shard: usize, body: ShardRequest) {
        self.round.releases.push((shard, body));
    }

    /// Sends the newest request of [`Context::release_later`], between two rounds. Nobody waits for
    /// its response. Returns false if there is none.
    pub fn release_last(&mut self) -> bool {
        let Some((shard, body)) = self.round.releases.pop() else { return false };
        self.send(shard, body);
        self.round.calls = Vec::new();
        self.round.pending = 0;
        true
    }

    pub fn release_all(&mut self) {
        while self.release_last() {}
    }

    /// From now on, all replies share one limit. Returns it.
    pub fn limit_replies(&mut self) -> &ReplyBudget {
        self.round.budget.get_or_insert_with(|| self.routing.reply_budget())
    }
}

fn accepted(response: ShardResponse) -> Result<ShardResponse, Stop> {
    match response {
        ShardResponse::Refused(refusal) => Err(Stop::Refused(refusal)),
        response => Ok(response),
    }
}

/// A shard has sent a response that belongs to another kind of request.
#[track_caller]
pub(crate) fn unexpected(response: &ShardResponse) -> ! {
    unreachable!("{response:?} is the response to another request")
}
