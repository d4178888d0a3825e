//! Runs a router: carries out its effects, and waits for its next input.

use crate::requests::keyspace::{Keyspace, RequestOptions};
use crate::runtime::apply_thread::ApplyJob;
use crate::runtime::inbox::Event;
use crate::runtime::shard_handle::ShardHandle;
use crate::runtime::waiters::Completion;
use quorate_node::{MachineInput, Origin, Quorum, RedisRequest, RedisResponse, ToGroup, ToMachine};
use quorate_redis_data::transfer::{TransferRequest, TransferResponse};
use quorate_redis_data::{ShardRequest, ShardResponse};
use quorate_router::{CallId, Effect, Input, Router, Session, ShardCall, Warning};
use quorate_types::{RequestFailure, Time};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Once;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// A running router. If this is dropped early, the router learns that its client has disconnected,
/// and finishes its work in a task of its own.
pub(super) struct Routed<'a> {
    keyspace: &'a Keyspace,
    /// `None` only while it is dropped.
    state: Option<RouterState>,
}

/// A router and its open requests. It borrows nothing, so it can move to another task.
struct RouterState {
    router: Router,
    quorum: Quorum,
    /// The signal that ends a blocking command.
    unblocked: Option<oneshot::Receiver<()>>,
    effects: Vec<Effect>,
    pending: Vec<SentCall>,
    /// The requests that could not be sent.
    unsent: Vec<(CallId, RequestFailure)>,
    /// The sum of the execution times that the shards have reported.
    executed: Duration,
}

/// A request that was sent to a shard, and has no response yet.
struct SentCall {
    call: CallId,
    shard: usize,
    /// Its number among the waiters of this node.
    sequence: u64,
    /// Whether it was sent to the group, not to the machine.
    via_group: bool,
    completion: oneshot::Receiver<Completion>,
}

impl<'a> Routed<'a> {
    pub fn new(
        keyspace: &'a Keyspace,
        session: Session,
        quorum: Quorum,
        unblocked: Option<oneshot::Receiver<()>>,
    ) -> Self {
        let router = Router::new(keyspace.hosted.routing.clone(), session);
        Routed {
            keyspace,
            state: Some(RouterState {
                router,
                quorum,
                unblocked,
                effects: Vec::new(),
                pending: Vec::new(),
                unsent: Vec::new(),
                executed: Duration::ZERO,
            }),
        }
    }

    fn state(&mut self) -> &mut RouterState {
        self.state.as_mut().expect("it is not dropped")
    }

    pub fn session(&mut self) -> &mut Session {
        self.state().router.session()
    }

    /// How long the shards have executed the request.
    pub fn executed(&mut self) -> Duration {
        self.state().executed
    }

    /// Returns the unblock signal if it has not fired, so that the next attempt can use it.
    pub fn take_unblocked(&mut self) -> Option<oneshot::Receiver<()>> {
        self.state().unblocked.take()
    }

    /// Passes an input that arrived at `now`, and runs the router until it has a response or a step
    /// of a backup.
    pub async fn run(&mut self, mut now: Time, mut input: Input) -> Effect {
        let keyspace = self.keyspace;
        let state = self.state();
        loop {
            if let Some(effect) = state.step(keyspace, now, input) {
                return effect;
            }
            input = state.next_input(keyspace).await;
            now = keyspace.node.clock.now();
        }
    }
}

impl Drop for Routed<'_> {
    fn drop(&mut self) {
        let Some(state) = &mut self.state else { return };
        if !state.router.is_idle() {
            state.step(self.keyspace, self.keyspace.node.clock.now(), Input::Disconnect);
        }
        if state.router.is_idle() {
            return state.forget_pending(self.keyspace);
        }

        // Without a runtime, the program is ending, and nobody can wait for a response.
        let Ok(runtime) = Handle::try_current() else { return state.forget_pending(self.keyspace) };

        // A blocking command may have taken an element, which the router must put back.
        let keyspace = self.keyspace.clone();
        let mut state = self.state.take().expect("it was there");
        runtime.spawn(async move {
            while !state.router.is_idle() {
                let input = state.next_input(&keyspace).await;
                state.step(&keyspace, keyspace.node.clock.now(), input);
            }
            state.forget_pending(&keyspace);
        });
    }
}

impl RouterState {
    /// Passes one input to the router, and carries out its effects. Returns the effect that is for
    /// the caller, if there is one.
    fn step(&mut self, keyspace: &Keyspace, now: Time, input: Input) -> Option<Effect> {
        self.router.step(now, input, &mut self.effects);

        let mut for_caller = None;
        for effect in self.effects.drain(..) {
            match effect {
                Effect::Send(call) => {
                    let id = call.id;
                    match keyspace.submit(call, self.quorum) {
                        Ok(pending) => self.pending.push(pending),
                        Err(failure) => self.unsent.push((id, failure)),
                    }
                }
                Effect::Cancel(call) => {
                    for pending in self.pending.iter().filter(|pending| pending.call == call) {
                        keyspace.cancel(pending);
                    }
                }
                Effect::Publish(messages) => {
                    for message in &messages {
                        let _ = keyspace.node.shared.pubsub.publish(message);
                    }
                }
                Effect::Warn(warning @ Warning::UndeclaredKeys) => {
                    static ONCE: Once = Once::new();
                    ONCE.call_once(|| {
                        tracing::warn!(
                            keyspace = keyspace.name(),
                            "{warning}. This is logged only once"
                        );
                    });
                }
                Effect::Warn(warning) => tracing::warn!(keyspace = keyspace.name(), "{warning}"),
                Effect::Respond(_) | Effect::Backup(_) => for_caller = Some(effect),
            }
        }
        for_caller
    }

    /// Waits for the next input of the router: the end of a request, the unblock signal, or its
    /// deadline.
    async fn next_input(&mut self, keyspace: &Keyspace) -> Input {
        if let Some((call, failure)) = self.unsent.pop() {
            return Input::Failed { call, failure };
        }

        let wait = self.router.next_deadline().map(|at| keyspace.node.clock.until(at));
        let input = poll_fn(|context| match self.poll_shards(keyspace, context) {
            Poll::Pending => self.poll_unblocked(context),
            ready => ready,
        });
        match wait {
            Some(wait) => tokio::time::timeout(wait, input).await.unwrap_or(Input::Tick),
            None => input.await,
        }
    }

    /// Takes the first request that has ended.
    #[inline]
    fn poll_shards(&mut self, keyspace: &Keyspace, context: &mut Context<'_>) -> Poll<Input> {
        for (at, pending) in self.pending.iter_mut().enumerate() {
            let Poll::Ready(completion) = Pin::new(&mut pending.completion).poll(context) else {
                continue;
            };
            if let Ok(Completion::Redis(response)) = &completion {
                let executed = Duration::from_micros(response.executed_us);
                self.executed = self.executed.saturating_add(executed);
            }
            let ended = self.pending.swap_remove(at);
            return Poll::Ready(keyspace.input_of(&ended, completion.ok()));
        }
        Poll::Pending
    }

    #[inline]
    fn poll_unblocked(&mut self, context: &mut Context<'_>) -> Poll<Input> {
        let Some(unblocked) = &mut self.unblocked else { return Poll::Pending };
        let signal = ready!(Pin::new(unblocked).poll(context));
        self.unblocked = None;
        match signal {
            Ok(()) => Poll::Ready(Input::Unblock),
            // The sender is gone, so nothing can unblock the command any more.
            Err(_) => Poll::Pending,
        }
    }

    /// Removes the waiters of the requests whose responses nobody needs.
    fn forget_pending(&self, keyspace: &Keyspace) {
        for pending in &self.pending {
            keyspace.node.shared.waiters.forget(pending.sequence);
        }
    }
}

impl Keyspace {
    /// Sends a request to the machine of its shard, which evaluates it if this node leads.
    /// Otherwise, the group sends it to the leader. Without a leader, the replica executes it.
    fn submit(&self, call: ShardCall, quorum: Quorum) -> Result<SentCall, RequestFailure> {
        let ShardCall { id, shard: number, body, range_end, deadline, seen, max_staleness } = call;
        let shard = &self.hosted.shards[number];
        self.check_serving(shard)?;
        self.check_not_paused(shard)?;

        if let ShardRequest::Commands(commands) | ShardRequest::Transaction { commands, .. } = &body
        {
            self.count_load(number, commands.len(), |at| commands[at].keys().next());
        }

        let (sequence, via_group, completion) =
            self.send_request(shard, quorum, |origin| RedisRequest {
                origin,
                body,
                range_end: Some(range_end),
                deadline,
                seen,
                max_staleness,
                is_repeated: false,
            })?;
        Ok(SentCall { call: id, shard: number, sequence, via_group, completion })
    }

    /// Sends the request of a job to a shard, and waits for the response.
    pub(crate) async fn transfer(
        &self,
        shard: &ShardHandle,
        request: TransferRequest,
        quorum: Quorum,
    ) -> Result<TransferResponse, RequestFailure> {
        self.check_serving(shard)?;
        let deadline = self.deadline(RequestOptions::default());
        let body = ShardRequest::Transfer(Box::new(request));
        let (sequence, _, completion) =
            self.send_request(shard, quorum, |origin| RedisRequest::new(origin, body, deadline))?;

        let completion = self.wait(completion, deadline).await;
        self.node.shared.waiters.forget(sequence);

        let completion = completion?;
        if matches!(completion, Completion::Redis(_)) {
            self.serving_state(shard).check_shard_response()?;
        }
        match completion {
            Completion::Redis(RedisResponse {
                body: ShardResponse::Transfer(response), ..
            }) => Ok(response),
            Completion::Failed(failure) => Err(failure),
            // The shard has refused the request, for example because it is too large.
            _ => Err(RequestFailure::NotApplied),
        }
    }

    /// Registers a waiter, and sends the request that `request` builds for it. Returns the number
    /// of the waiter, whether the request went to the group, and the receiver of its completion.
    /// The caller must forget the waiter if it stops waiting.
    #[inline]
    fn send_request(
        &self,
        shard: &ShardHandle,
        quorum: Quorum,
        request: impl FnOnce(Origin) -> RedisRequest,
    ) -> Result<(u64, bool, oneshot::Receiver<Completion>), RequestFailure> {
        let group = shard.group.id;
        let has_leader = shard.group.has_leader;
        if !has_leader && self.node.peer_directory.bootstrapping.is_pending() {
            // Another member may know that this one has lost its data.
            return Err(RequestFailure::NoLeader);
        }

        let (waiting, completion) = self.node.shared.waiters.register();
        let request = request(Origin::Here(waiting.sequence));

        // A keyspace without a leader has no machine, and a machine takes no requests while it
        // replaces its data.
        let via_group = !has_leader || shard.group.is_reloading();
        if !via_group {
            self.send_to_machine(shard, ToMachine::Execute { requests: vec![request] });
        } else if has_leader {
            // Only the machine knows what a stale read must show to clients that cache it. So this
            // read must not be stale.
            let request = RedisRequest { max_staleness: Some(Duration::ZERO), ..request };
            let input = quorate_node::Input::Redis { group, requests: vec![request], quorum };
            shard.inbox.request(Event::Input(input))?;
        } else {
            shard.inbox.request(Event::Redis(group, request, quorum))?;
        }
        Ok((waiting.detach(), via_group, completion))
    }

    /// Cancels a request that still waits. It gets a response nevertheless.
    fn cancel(&self, pending: &SentCall) {
        let shard = &self.hosted.shards[pending.shard];
        let origin = Origin::Here(pending.sequence);

        // The cancellation takes the same way as the request, so that it does not overtake it. The
        // group may have the request by now even if it was sent to the machine. If not, it informs
        // the machine.
        let via_group = pending.via_group || shard.group.is_reloading();
        let input = quorate_node::Input::FromMachine {
            group: shard.group.id,
            message: ToGroup::Cancel { origin },
        };
        if via_group && shard.inbox.request(Event::Input(input)).is_ok() {
            return;
        }
        self.send_to_machine(shard, ToMachine::Cancel { origin });
    }

    fn send_to_machine(&self, shard: &ShardHandle, message: ToMachine) {
        let unix = self.node.shared.monitor.wall_time(&self.node.clock);
        shard.apply.send(ApplyJob::new(MachineInput::Redis { message, unix }));
    }

    /// The input of the router for a request that has ended. Without a completion, the node has
    /// stopped.
    fn input_of(&self, pending: &SentCall, completion: Option<Completion>) -> Input {
        let failure = match completion {
            Some(Completion::Redis(RedisResponse { body, seen, .. })) => {
                match self.serving_state(&self.hosted.shards[pending.shard]).check_shard_response()
                {
                    Ok(()) => return Input::Response { call: pending.call, body, seen },
                    Err(failure) => failure,
                }
            }
            Some(Completion::Failed(failure)) => failure,
            Some(Completion::Write(_) | Completion::ReadReady) => {
                unreachable!("request numbers are unique")
            }
            None => RequestFailure::Stopped,
        };
        Input::Failed { call: pending.call, failure }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::request;
    use crate::{Quorate, RedisOptions};
    use quorate_node::declaration::{Declarations, REDIS_KEYSPACE};
    use quorate_redis_data::Response;
    use quorate_resp::Reply;
    use quorate_types::Bytes;
    use std::time::Duration;

    /// The client is served, but disconnects before it reads the response.
    #[tokio::test]
    async fn what_was_taken_for_a_client_that_disconnected_is_put_back() {
        let declarations = Declarations::default().with_redis().expect("room for it");
        let store = Quorate::open_with(None, declarations).expect("a store");
        let keyspace = store.handle().keyspace(REDIS_KEYSPACE).expect("it is declared");
        let mut waiting = Box::pin(
            keyspace.execute_redis(request(&["BLPOP", "list", "0"]), RedisOptions::default()),
        );
        let response = tokio::time::timeout(Duration::from_millis(1), &mut waiting).await;
        assert!(response.is_err(), "the list is empty");
        keyspace
            .execute_redis(request(&["RPUSH", "list", "a"]), RedisOptions::default())
            .await
            .expect("done");
        drop(waiting);
        let element = keyspace
            .execute_redis(request(&["BLPOP", "list", "5"]), RedisOptions::default())
            .await
            .expect("done");
        let pair = ["list", "a"].map(|text| Reply::Bulk(Bytes::from_static(text.as_bytes())));
        assert_eq!(element.body, Response::Replies(vec![Reply::Array(pair.to_vec())]));
    }
}
