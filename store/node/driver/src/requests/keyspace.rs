//! The interface to the data of a keyspace, for front ends and embedding programs. It works from
//! any thread.

use crate::requests::watch_stream::WatchStream;
use crate::runtime::handle::{Handle, HandleInner};
use crate::runtime::inbox::Event;
use crate::runtime::registry::Hosted;
use crate::runtime::shard_handle::ShardHandle;
use crate::runtime::turns;
use crate::runtime::waiters::Completion;
use quorate_kv::{Command, Envelope, Quota, Refusal, View};
use quorate_node::declaration::{Data, Durability, Level};
use quorate_node::{Input, ReadRequest, ServingState, WriteRequest, WriteResult};
use quorate_trace::Span;
use quorate_types::{GroupId, LogIndex, ProposalId, RequestFailure, Time, TraceContext};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// A request fails here this long after its deadline, if the node has not completed it.
const GRACE: Duration = Duration::from_millis(500);
/// A job can refuse writes for a while with [`Refusal::Held`]. They are proposed again after this
/// pause.
const HELD_PAUSE: Duration = Duration::from_millis(100);
/// How often a write to a restored store checks whether the time is known.
const CLOCK_PAUSE: Duration = Duration::from_millis(20);
/// How long it waits for most clocks to agree.
const AGREEMENT_MAX: Duration = Duration::from_secs(1);

/// A whole keyspace on a running node. What concerns only one of its shards, such as the leader, is
/// in a [`ShardHandle`]. A keyspace with etcd keys always has exactly one shard.
///
/// It follows changes of its declaration. After a deletion, an undo or a conversion, it is
/// [retired](Keyspace::is_retired).
#[derive(Clone)]
pub struct Keyspace {
    pub(crate) node: Arc<HandleInner>,
    pub(crate) hosted: Arc<Hosted>,
    /// Whether a job uses this value. Its requests pass even if the keyspace is retired.
    pub(crate) is_for_job: bool,
}

/// The options of a request for etcd keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RequestOptions {
    /// The time limit from now on. The request timeout of the node is its default and its maximum.
    pub timeout: Option<Duration>,
    /// Fails immediately if there is no known leader.
    pub require_leader: bool,
    /// The span of the caller, if its trace is recorded.
    pub trace: Option<TraceContext>,
}

/// How fresh a read must be.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Freshness {
    /// Includes all writes that were acknowledged before the read.
    Linearizable,
    /// Includes all writes that were acknowledged at least this long before the read.
    Within(Duration),
    /// Includes this log index, which the session of the client has seen.
    Session(LogIndex),
    /// Any state of this node.
    Local,
}

/// A write whose caller waits. If this is dropped, the shard learns that the caller has left.
struct AwaitedWrite<'a> {
    shard: &'a ShardHandle,
    sequence: u64,
}

impl Drop for AwaitedWrite<'_> {
    fn drop(&mut self) {
        let input = Input::Abandoned { group: self.shard.group.id, sequence: self.sequence };
        // If the queue is full, the write is executed. Its outcome is unknown either way.
        let _ = self.shard.inbox.request(Event::Input(input));
    }
}

impl Keyspace {
    pub(crate) fn new(node: &Arc<HandleInner>, hosted: &Arc<Hosted>) -> Keyspace {
        Keyspace { node: node.clone(), hosted: hosted.clone(), is_for_job: false }
    }

    /// The id in the catalog. No other keyspace ever has it.
    #[must_use]
    #[inline]
    pub fn id(&self) -> GroupId {
        self.first_shard().group.id
    }

    /// Whether it fails all requests with [`RequestFailure::NoKeyspace`]. Its name may belong to
    /// another keyspace now.
    #[must_use]
    pub fn is_retired(&self) -> bool {
        self.hosted.is_retired()
    }

    /// Returns when it [is retired](Keyspace::is_retired).
    pub async fn retired(&self) {
        let _ = self.node.generations.subscribe().wait_for(|_| self.is_retired()).await;
    }

    /// The keyspace that has replaced this one in a conversion, if there is one.
    #[must_use]
    pub fn successor(&self) -> Option<Keyspace> {
        let named = Handle { inner: self.node.clone() }.keyspace(self.name())?;
        (named.id() != self.id() && named.lineage() == self.lineage()).then_some(named)
    }

    /// Identifies the keyspace for Pub/Sub subscribers. Unlike the id, it stays the same in a
    /// conversion.
    #[must_use]
    pub fn lineage(&self) -> GroupId {
        self.first_shard().group.declaration.load().lineage()
    }

    /// Whether a job has closed the keyspace, so that its shards refuse all requests. The result of
    /// the job contains all earlier writes.
    pub(crate) fn is_fenced(&self) -> bool {
        self.first_shard().group.declaration.load().restrictions.stage.is_closed()
    }

    /// The maximum size of the data, in a keyspace with etcd keys.
    #[must_use]
    pub fn quota(&self) -> Quota {
        let declared = self.first_shard().group.declaration.load().quota_bytes;
        declared.map_or(self.node.config.maintenance.quota, |size| Quota { len_bytes: size.0 })
    }

    /// Shard 0, which every keyspace has. It is the only one unless the keyspace
    /// [is sharded](Keyspace::is_sharded).
    #[must_use]
    #[inline]
    pub fn first_shard(&self) -> &ShardHandle {
        &self.hosted.shards[0]
    }

    /// The shards that this node knows to exist, in the order of their numbers.
    pub fn shards(&self) -> impl Iterator<Item = &ShardHandle> {
        self.hosted.routing.shards().numbers.iter().map(|number| &*self.hosted.shards[number])
    }

    /// Like [`Keyspace::shards`], but includes a new shard whose split may not have happened yet.
    pub(crate) fn opened_shards(&self) -> impl Iterator<Item = &Arc<ShardHandle>> {
        self.declaration().shard_set().iter().filter_map(|number| self.hosted.shards.get(number))
    }

    /// The shard that contains `key`.
    #[must_use]
    pub fn shard_of(&self, key: &[u8]) -> &ShardHandle {
        &self.hosted.shards[self.hosted.routing.shards().of(key)]
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.hosted.name
    }

    /// The declaration that is in force on this node now.
    #[must_use]
    pub fn declaration(&self) -> Arc<quorate_node::declaration::Keyspace> {
        self.first_shard().group.declaration.load_full()
    }

    /// Whether the keyspace declares shards.
    #[must_use]
    pub fn is_sharded(&self) -> bool {
        self.first_shard().group.declaration.load().is_sharded()
    }

    /// Whether a leader orders the writes. This never changes.
    #[must_use]
    pub fn has_leader(&self) -> bool {
        self.first_shard().group.has_leader
    }

    /// The declared consistency level.
    #[must_use]
    pub fn level(&self) -> Level {
        self.first_shard().group.declaration.load().level
    }

    /// The maximum staleness of reads, if one is declared.
    #[must_use]
    pub fn max_staleness(&self) -> Option<Duration> {
        self.first_shard().group.declaration.load().max_staleness()
    }

    /// Which failures an acknowledged write survives, on a node with a disk.
    #[must_use]
    pub fn durability(&self) -> Durability {
        self.first_shard().group.declaration.load().durability
    }

    /// The kind of data, which determines the supported requests.
    #[must_use]
    pub fn data(&self) -> Data {
        self.first_shard().group.data
    }

    /// The users and roles on this node, with their changes. Only the default keyspace has any.
    #[must_use]
    pub fn users(&self) -> watch::Receiver<quorate_kv::Auth> {
        self.first_shard().group.auth.subscribe()
    }

    /// The newest view on this node. It can be old.
    #[must_use]
    pub fn local_view(&self) -> Arc<View> {
        self.first_shard().group.view()
    }

    /// The log time as estimated by this node, in nanoseconds. Lease expiries use it.
    #[must_use]
    pub fn log_time_ns(&self) -> u64 {
        self.node.clock.now().0.saturating_add_signed(self.first_shard().group.clock_offset_ns())
    }

    /// Whether this node has found damage in the tables of the keyspace, and still uses them.
    #[must_use]
    pub fn has_damaged_file(&self) -> bool {
        self.node.shared.integrity.damaged_tables().contains_key(&self.id())
    }

    /// The number of watchers on this node that have not received all past events.
    #[must_use]
    pub fn slow_watchers(&self) -> u64 {
        self.first_shard().group.slow_watchers()
    }

    /// When a request that begins now times out.
    pub(crate) fn deadline(&self, options: RequestOptions) -> Time {
        let timeout = options.timeout.unwrap_or_else(|| self.node.config.timing.request_timeout());
        self.node.clock.now() + timeout.min(self.node.config.timing.request_timeout())
    }

    /// Fails if this node must not begin a request to `shard`. Nothing was done then.
    pub(crate) fn check_serving(&self, shard: &ShardHandle) -> Result<(), RequestFailure> {
        if shard.group.diverged().is_some() {
            Err(RequestFailure::Corrupt)
        } else if self.is_retired() && !self.is_for_job {
            Err(if self.is_fenced() { RequestFailure::Fenced } else { RequestFailure::NoKeyspace })
        } else if self.node.shared.is_leaving() {
            // The other members no longer respond to a removed node. Its clients must use another
            // one.
            Err(RequestFailure::NoLeader)
        } else {
            Ok(())
        }
    }

    /// Whether it has stopped serving clients, and no job has taken over its data.
    pub(crate) fn is_deleted(&self) -> bool {
        self.is_retired() && !self.is_fenced()
    }

    /// The facts that decide whether a response of `shard` may go to its client. Read them after
    /// the response has arrived.
    #[inline]
    pub(crate) fn serving_state(&self, shard: &ShardHandle) -> ServingState {
        ServingState { has_diverged: shard.diverged().is_some(), is_deleted: self.is_deleted() }
    }

    /// Waits while other requests have used up the time of this keyspace on the current thread.
    /// [`note_steps`](crate::note_steps) reports their work. `waited` is how long the request has
    /// waited for earlier turns. Returns it with this wait.
    ///
    /// # Errors
    /// [`RequestFailure::Overloaded`] if requests keep waiting too long.
    pub async fn await_turn(&self, waited: Duration) -> Result<Duration, RequestFailure> {
        let arrived_at = Instant::now();
        if !turns::must_wait(self.id(), arrived_at) {
            return Ok(waited);
        }

        let now = Box::pin(turns::wait(self.id(), arrived_at)).await;
        let waited = waited + now.saturating_duration_since(arrived_at);
        if turns::is_overloaded(self.id(), now, self.node.clock.at(now), waited) {
            return Err(RequestFailure::Overloaded);
        }
        Ok(waited)
    }

    /// Executes an etcd command at most once, and waits for the outcome. The command must have
    /// passed [`quorate_kv::validate`]. The node sets the id and the trace of the envelope. If the
    /// future is dropped, the command may or may not be executed.
    ///
    /// # Errors
    /// [`RequestFailure`], which says whether the command may have been executed.
    pub async fn execute(
        &self,
        envelope: impl Into<Envelope>,
        options: RequestOptions,
    ) -> Result<WriteResult, RequestFailure> {
        let traced = self.begin_step(options);
        let trace = traced.map(|(context, _)| context);
        let response = self.execute_traced(Envelope { trace, ..envelope.into() }, options).await;
        self.end_step(options, "write", traced, response.as_ref().err().copied());
        response
    }

    /// Like [`Keyspace::execute`], but starts no span: the envelope already has its trace context.
    pub(crate) async fn execute_traced(
        &self,
        mut envelope: Envelope,
        options: RequestOptions,
    ) -> Result<WriteResult, RequestFailure> {
        let deadline = self.deadline(options);
        if self.local_view().awaits_revision_floor() {
            envelope.unix_ms = Some(Box::pin(self.common_time(deadline)).await?);
        }

        // Only during a job can a write be held, so only then is it copied.
        while self.first_shard().group.declaration.load().restrictions.stage.destination().is_some()
        {
            let response = self.propose_once(envelope.clone(), options, deadline).await?;
            if response.outcome != Err(Refusal::Held)
                || self.node.clock.until(deadline) < 4 * HELD_PAUSE
            {
                return Ok(response);
            }
            tokio::time::sleep(HELD_PAUSE).await;
        }
        self.propose_once(envelope, options, deadline).await
    }

    /// The time of most members, in milliseconds since 1970. A node that has just started waits for
    /// the list of members and for their clocks. It never relies on its own clock alone.
    async fn common_time(&self, deadline: Time) -> Result<i64, RequestFailure> {
        let clock = &self.node.clock;
        let monitor = &self.node.shared.monitor;
        let patient_until = clock.now() + AGREEMENT_MAX.min(clock.until(deadline) / 2);

        while clock.now() < deadline {
            let may_decide = clock.now() >= patient_until
                || monitor.with(|state| state.clocks().is_agreed(clock.now(), clock.unix()));
            if may_decide && let Some(unix) = monitor.wall_time(clock).common {
                return Ok(unix.0);
            }
            tokio::time::sleep(CLOCK_PAUSE).await;
        }
        Err(RequestFailure::NotApplied)
    }

    /// Sends a write to the executor of the shard, and waits until it is applied here or has
    /// failed.
    async fn propose_once(
        &self,
        mut envelope: Envelope,
        options: RequestOptions,
        deadline: Time,
    ) -> Result<WriteResult, RequestFailure> {
        let shard = self.first_shard();
        self.check_serving(shard)?;
        self.check_not_paused(shard)?;
        shard.group.declaration.load().admit(&mut envelope)?;

        // The id of the proposal contains the number of the waiter, so the apply thread finds it.
        let (waiting, completion) = self.node.shared.waiters.register();
        envelope.id = ProposalId { origin: self.node.me, sequence: waiting.sequence };
        let write = WriteRequest { envelope, deadline, require_leader: options.require_leader };
        shard.inbox.request(Event::Write(shard.group.id, write, self.node.clock.now()))?;

        let awaited = AwaitedWrite { shard, sequence: waiting.sequence };
        let completion = self.wait(completion, deadline).await;
        std::mem::forget(awaited);

        match completion? {
            Completion::Write(response) => {
                self.serving_state(shard).check_shard_response()?;
                match response.outcome {
                    // The keyspace has stopped accepting writes, but this node did not know yet.
                    Err(Refusal::Fenced) => Err(RequestFailure::ReadOnly),
                    _ => Ok(response),
                }
            }
            Completion::Failed(failure) => Err(failure),
            Completion::ReadReady | Completion::Redis(_) => {
                unreachable!("the number belongs to a write")
            }
        }
    }

    /// An immutable view that is as fresh as requested. The caller can read from it for any length
    /// of time.
    ///
    /// # Errors
    /// [`RequestFailure`]; nothing was read.
    pub async fn view(
        &self,
        freshness: Freshness,
        options: RequestOptions,
    ) -> Result<Arc<View>, RequestFailure> {
        self.check_serving(self.first_shard())?;

        match freshness {
            // Lost tables look like an empty keyspace.
            _ if self.first_shard().group.status.borrow().damage
                == Some(quorate_node::Damage::Tables) =>
            {
                Err(RequestFailure::Loading)
            }
            Freshness::Local => Ok(self.local_view()),
            Freshness::Session(at_least) => self.view_at(at_least, options).await,
            Freshness::Linearizable => self.recent_view(Duration::ZERO, options).await,
            Freshness::Within(max)
                if self.first_shard().group.staleness().is_fresh(self.node.clock.now(), max) =>
            {
                Ok(self.local_view())
            }
            Freshness::Within(max) => self.recent_view(max, options).await,
        }
    }

    /// The newest view, after the node has confirmed that it is recent enough.
    async fn recent_view(
        &self,
        max_staleness: Duration,
        options: RequestOptions,
    ) -> Result<Arc<View>, RequestFailure> {
        self.confirm(self.first_shard(), max_staleness, options).await?;
        let view = self.check_serving(self.first_shard()).map(|()| self.local_view())?;
        if !view.awaits_revision_floor() {
            return Ok(view);
        }

        // Clients may have seen later revisions than a restored store has. Any write raises them.
        // If none is possible, the keys can still be read.
        let _ = Box::pin(self.execute_traced(Envelope::by_node(Command::Tick), options)).await;
        Ok(self.local_view())
    }

    /// Waits until this node has applied all writes to `shard` that are older than `max_staleness`.
    pub(crate) async fn confirm(
        &self,
        shard: &ShardHandle,
        max_staleness: Duration,
        options: RequestOptions,
    ) -> Result<(), RequestFailure> {
        self.check_not_paused(shard)?;

        let traced = self.begin_step(options);
        let deadline = self.deadline(options);
        let (waiting, completion) = self.node.shared.waiters.register();
        let sequence = waiting.sequence;
        let require_leader = options.require_leader;
        let read = ReadRequest { sequence, deadline, require_leader, max_staleness };
        let requested_at = self.node.clock.now();
        shard.inbox.request(Event::Read(shard.group.id, read))?;

        let completion = self.wait(completion, deadline).await;
        self.node.shared.meters.read_confirmed(self.node.clock.now().since(requested_at));
        self.end_step(options, "read index", traced, completion.as_ref().err().copied());

        match completion? {
            Completion::ReadReady => Ok(()),
            Completion::Failed(failure) => Err(failure),
            Completion::Write(_) | Completion::Redis(_) => {
                unreachable!("the number belongs to a read")
            }
        }
    }

    /// The newest view, as soon as it includes the log index `at_least`.
    async fn view_at(
        &self,
        at_least: LogIndex,
        options: RequestOptions,
    ) -> Result<Arc<View>, RequestFailure> {
        let view = self.local_view();
        if view.applied().0 >= at_least {
            return Ok(view);
        }

        let wait = self.node.clock.until(self.deadline(options));
        let mut applied = self.first_shard().group.applied.subscribe();
        match tokio::time::timeout(wait, applied.wait_for(|applied| *applied >= at_least)).await {
            Ok(Ok(_)) => Ok(self.local_view()),
            Ok(Err(_)) => Err(RequestFailure::Stopped),
            Err(_) => Err(RequestFailure::NotApplied),
        }
    }

    /// Starts the span of a step of a traced request.
    fn begin_step(&self, options: RequestOptions) -> Option<(TraceContext, Instant)> {
        let (tracer, parent) = self.node.shared.tracer.as_ref().zip(options.trace)?;
        Some((tracer.child(parent), Instant::now()))
    }

    /// Ends the span of [`Keyspace::begin_step`], if there is one.
    fn end_step(
        &self,
        options: RequestOptions,
        name: &'static str,
        begun: Option<(TraceContext, Instant)>,
        error: Option<RequestFailure>,
    ) {
        if let (Some(tracer), Some((context, start))) = (&self.node.shared.tracer, begun) {
            let parent = options.trace.map(|parent| parent.span);
            let span = tracer.span(context, parent, name, start, Instant::now());
            tracer.end(Span { error: error.map(|error| error.to_string()), ..span });
        }
    }

    /// Waits for the completion of a request. The node normally fails a late request itself, and
    /// knows whether it was executed. If it has not done so after [`GRACE`], the outcome is
    /// unknown.
    pub(crate) async fn wait(
        &self,
        completion: tokio::sync::oneshot::Receiver<Completion>,
        deadline: Time,
    ) -> Result<Completion, RequestFailure> {
        let wait = self.node.clock.until(deadline) + GRACE;
        match tokio::time::timeout(wait, completion).await {
            Ok(Ok(completion)) => Ok(completion),
            // The node drops all waiters when it stops or is removed.
            Ok(Err(_)) => Err(RequestFailure::Stopped),
            Err(_) => {
                tracing::debug!(keyspace = self.name(), "a request was not completed in time");
                Err(RequestFailure::TimedOut)
            }
        }
    }

    /// Opens a stream for watches of etcd keys. It ends when the keyspace is retired.
    #[must_use]
    pub fn watch(&self) -> WatchStream {
        let stream = WatchStream::open(self.hosted.shards[0].clone());
        // Retiring ends only the streams that are open at that moment, so this is checked
        // afterward.
        if self.is_retired() {
            stream.end();
        }
        stream
    }
}
