//! The options of a gRPC call: its keyspace, consistency level, timeout and session.
//!
//! The metadata `quorate-keyspace` selects the keyspace, except for members and users, which belong
//! to the cluster. With `quorate-consistency`, a call can use a weaker level than the keyspace
//! declares, but not a stronger one. This node serves a read that is not linearizable from its
//! current state. In a session (`quorate-session`), the read is never older than what the session
//! has already seen. With `quorate-max-staleness-ms`, it misses no write that was acknowledged
//! earlier than that.

use crate::access::{self, Principal, Proof, Right, rights};
use crate::budget::Permit;
use crate::error;
use crate::grpc::{CallError, Reply, timeout};
use crate::metadata::member_option::{self, MemberOption};
use crate::metadata::numbered::{self, Numbered};
use crate::metadata::session::{self, Seen};
use crate::metadata::staleness;
use crate::observe::audit;
use crate::observe::counters::Method;
use crate::observe::request_trace::Steps;
use crate::options::WRITE_OVERHEAD_LEN_BYTES;
use crate::outcome;
use crate::requests::large_requests::{MemoryWaiter, Reading, SMALL, memory_len_bytes};
use crate::server::{Served, Server};
use http::{HeaderMap, HeaderValue};
use prost::Message;
use quorate_driver::{
    AuditEvent, AuditKind, Freshness, Keyspace, RequestFailure, RequestOptions, counted_if,
    is_counted, note_steps,
};
use quorate_kv::{
    Auth, By, Command, Cost, Envelope, KeyRange, Need, Operation, Outcome, ReadError, Refusal,
    Scope, SessionWrite, TxnRequest, View, deleted_len_bytes, growth_len_bytes,
};
use quorate_node::RefusalCause;
use quorate_node::WriteResult;
use quorate_node::declaration::{Data, Level};
use quorate_proto::etcdserverpb::ResponseHeader;
use quorate_redis_data::rdb::Flavor;
use quorate_types::{Bytes, Lock, LogIndex, Revision, SessionId};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

pub(crate) const KEYSPACE: &str = "quorate-keyspace";
const CONSISTENCY: &str = "quorate-consistency";
const HAS_LEADER: &str = "hasleader";
const API_VERSION: &str = "client-api-version";

/// The first reservation of a write for the pairs in its response, in addition to the length of the
/// request.
const FIRST_RESPONSE_LEN_BYTES: u64 = 16 << 10;
/// The first reservation of a write for its changes. It needs no budget, because writes are applied
/// one at a time.
const FIRST_WRITTEN_LEN_BYTES: u64 = 4 << 20;
/// How often a write is measured, if its data keeps growing.
const MEASUREMENTS_MAX: usize = 3;
/// How often a write is proposed again, because a change of users or roles came first.
const OVERTAKEN_MAX: usize = 8;
/// Shorter reads and writes do not count for the turn of their keyspace. Refusing one of them
/// would cost about as much as executing it.
const COSTLY_READ: Duration = Duration::from_micros(250);
const COSTLY_WRITE_LEN_BYTES: usize = 2 << 10;
/// The time of a [step](note_steps), and how much of a request is decoded in it.
const STEP_NS: u64 = 100;
const STEP_LEN_BYTES: usize = 8;

pub(crate) struct Rpc {
    pub server: Arc<Server>,
    pub served: Arc<Served>,
    /// The selected keyspace, if it has Redis data. Only snapshots support that; `served` is the
    /// default keyspace then.
    pub(crate) redis_keyspace: Option<Keyspace>,
    /// The timeout, and whether to wait for a leader.
    pub options: RequestOptions,
    pub principal: Principal,
    /// Whether that user sees only its own keyspaces.
    pub is_tenant: bool,
    /// The node undoes a write of this call. That needs no permission, because the user may have
    /// lost it.
    pub is_cleaning_up: bool,
    method: Method,
    /// The length of the request; 0 for a stream.
    pub(crate) request_len_bytes: usize,
    pub(crate) member_option: Option<MemberOption>,
    /// The shards that a snapshot leaves out: the comma-separated metadata `quorate-skip-shards`.
    pub(crate) skipped_shards: Vec<u8>,
    /// A snapshot of Redis data is for Valkey if it has the metadata `quorate-for-valkey`.
    pub(crate) flavor: Flavor,
    started: Instant,
    /// How long it has waited at the gate for the work of others.
    pub(crate) queued: Duration,
    /// The level of the call's reads.
    level: Level,
    /// The maximum staleness that the client requests for its reads.
    max_staleness: Option<Duration>,
    /// What the session has seen; `None` without a session.
    session: Option<Seen>,
    /// The number of the write, or a request to open or close a session for numbered writes.
    numbered: Option<Numbered>,
    /// Records the steps of the call, if it is traced.
    steps: Option<Steps>,
    pub(crate) first_key: Arc<OnceLock<Bytes>>,
}

/// The result of a write.
pub(crate) struct WriteOutcome {
    pub outcome: Outcome,
    pub revision: Revision,
    pub index: LogIndex,
    /// The memory for the pairs in the outcome.
    pub permit: Option<Permit>,
}

impl Rpc {
    /// Reads a call's metadata. The user and the keyspace are not known yet: only `admission` may
    /// create calls.
    pub fn read(
        server: Arc<Server>,
        method: Method,
        headers: &HeaderMap,
        principal: Principal,
    ) -> Result<Self, CallError> {
        let served = server.default_keyspace().clone();
        if headers
            .get(API_VERSION)
            .is_some_and(|version| str::from_utf8(version.as_bytes()).is_err())
        {
            return Err(error::invalid_api_version());
        }

        let require_leader = headers.get(HAS_LEADER).is_some_and(|value| value == "true");
        let session = headers
            .get(session::HEADER)
            .map(|token| Seen::decode(token.as_bytes(), server.handle.cluster_id()));
        let session =
            session.transpose().map_err(|bad| CallError::invalid_argument(bad.to_string()))?;
        let max_staleness = staleness::requested(headers).map_err(CallError::invalid_argument)?;

        let numbered = headers.get(numbered::HEADER).map(|value| {
            Numbered::parse(value.as_bytes()).ok_or_else(|| {
                CallError::invalid_argument(format!(
                    "{}: {value:?} must be \"open\", SESSION/close or SESSION/NUMBER/ACKNOWLEDGED",
                    numbered::HEADER
                ))
            })
        });
        let numbered = numbered.transpose()?;

        let options = RequestOptions { timeout: timeout(headers), require_leader, trace: None };
        let member_option =
            method.is_about_cluster().then(|| headers.get(member_option::HEADER)).flatten();
        let is_for_valkey =
            method == Method::Snapshot && headers.contains_key("quorate-for-valkey");
        let skipped =
            (method == Method::Snapshot).then(|| headers.get("quorate-skip-shards")?.to_str().ok());
        let skipped = skipped.flatten().into_iter().flat_map(|numbers| numbers.split(','));

        let started = Instant::now();
        Ok(Rpc {
            server,
            served,
            method,
            redis_keyspace: None,
            is_tenant: false,
            is_cleaning_up: false,
            options,
            principal,
            request_len_bytes: 0,
            skipped_shards: skipped.filter_map(|number| number.parse().ok()).collect(),
            flavor: if is_for_valkey { Flavor::Valkey } else { Flavor::Redis },
            member_option: member_option.and_then(|value| MemberOption::parse(value.as_bytes())),
            started,
            queued: Duration::ZERO,
            level: Level::Linearizable,
            max_staleness: max_staleness.filter(|_| !method.is_about_cluster()),
            session,
            numbered,
            steps: None,
            first_key: Arc::default(),
        })
    }

    /// Selects the keyspace of the call, which the caller may use.
    pub fn enter(&mut self, name: &str) -> Result<(), CallError> {
        if let Some(served) = self.server.keyspaces().get(name) {
            self.served = served.clone();
            return Ok(());
        }

        self.redis_keyspace =
            self.server.handle.keyspace(name).filter(|keyspace| keyspace.data() == Data::Redis);
        match self.redis_keyspace {
            Some(_) if self.method == Method::Snapshot => Ok(()),
            Some(_) => Err(CallError::failed_precondition(format!(
                "keyspace {name:?} contains Redis data: use the Redis protocol, or HTTP (/v1/keyspaces/NAME/keys/KEY)"
            ))),
            None if self.is_tenant => {
                Err(CallError::not_found(format!("there is no keyspace {name:?}")))
            }
            None => {
                let declarations = self.server.handle.declarations();
                let declared: Vec<&str> =
                    declarations.iter().map(|declared| declared.name.as_str()).collect();
                let declared = declared.join(", ");
                Err(CallError::not_found(format!(
                    "there is no keyspace {name:?}; the declared ones are {declared}"
                )))
            }
        }
    }

    pub(crate) fn read_level(&mut self, headers: &HeaderMap) -> Result<(), CallError> {
        self.level = level(&self.served, headers.get(CONSISTENCY))?;
        Ok(())
    }

    /// Counts the request for this key. A slow request shows its first one.
    pub(crate) fn count_key(&self, key: &Bytes) {
        self.served.keyspace.count_key(key);
        self.first_key.get_or_init(|| key.clone());
    }

    pub(crate) fn keyspace(&self) -> &Keyspace {
        self.redis_keyspace.as_ref().unwrap_or(&self.served.keyspace)
    }

    /// Waits until this thread has time for a call that uses keys. Returns how long the call has
    /// waited for turns in all. Other calls never wait, so health checks, leases and the calls of
    /// operators work under overload.
    ///
    /// # Errors
    /// The thread is overloaded, or the client's deadline has passed. Nothing was done.
    pub(crate) async fn await_turn(&self) -> Result<Duration, CallError> {
        if !matches!(self.method, Method::Put | Method::Range | Method::DeleteRange | Method::Txn) {
            return Ok(self.queued);
        }

        let turn = self.served.keyspace.await_turn(self.queued).await;
        let queued = turn.map_err(|failure| self.failed(failure))?;
        if queued > self.queued && self.deadline().is_some_and(|at| at <= Instant::now()) {
            return Err(self.failed(RequestFailure::NotApplied));
        }
        Ok(queued)
    }

    /// Counts the call and its connection for the quotas of its keyspace.
    pub(crate) async fn check_quotas(&self) -> Result<(), CallError> {
        if self.method.is_about_cluster() || rights::of(self.method) == Right::Open {
            return Ok(());
        }

        let admitted = {
            let mut permits = self.server.connection.permits.hold();
            permits.set_user(self.principal.name());
            match (self.method, self.numbered) {
                (Method::Status, Some(request @ (Numbered::Open | Numbered::Close(_)))) => {
                    let closes = request != Numbered::Open;
                    self.keyspace().admit_session_request(&mut permits, closes)
                }
                _ => self.keyspace().admit(&mut permits, 1),
            }
        };

        let Err(quota) = admitted else { return Ok(()) };
        Box::pin(self.keyspace().pace_refusal(1)).await;
        Err(CallError::resource_exhausted(quota.to_string()).caused_by(RefusalCause::TrafficQuota))
    }

    /// What the audit log says about this call.
    pub fn audit_event(&self) -> AuditEvent {
        AuditEvent {
            keyspace: (!self.method.is_about_cluster()).then(|| self.keyspace().name().to_owned()),
            ..self.principal.audit_event(self.method.name())
        }
    }

    /// Records the denial of a request within a stream. The stream has counted when it opened.
    pub(crate) fn record_denial(&self, error: &CallError) {
        let request = outcome::Request {
            principal: Some(&self.principal),
            keyspace_name: Some(self.keyspace().name().as_bytes()),
            ..outcome::Request::new(&self.server.handle, self.method.name(), None)
        };
        outcome::record(request, outcome::Outcome::Failed(&error.failure()));
    }

    /// Records that an operation on a whole keyspace begins.
    pub(crate) fn audit_start(&self) {
        let event = || AuditEvent { outcome: "started".to_owned(), ..self.audit_event() };
        self.server.handle.audit().record(AuditKind::Keyspace, event);
    }

    /// Waits for a leader if the call needs one: this member may have just started, or an election
    /// is in progress.
    pub(crate) async fn await_leader(&self) -> Result<(), CallError> {
        if !self.options.require_leader || self.served.has_leader() {
            return Ok(());
        }
        let known = tokio::time::timeout(self.timeout(), self.served.leader_is_known()).await;
        if known == Ok(true) {
            Ok(())
        } else {
            Err(error::no_leader().caused_by(RefusalCause::NoLeader))
        }
    }

    /// Adds tracing to the call.
    pub(crate) fn traced(mut self, steps: Option<Steps>) -> Self {
        self.options.trace = steps.as_ref().map(Steps::context);
        self.steps = steps;
        self
    }

    /// Records a step that began at `start`.
    fn end_step(&self, name: &'static str, start: Option<Instant>) {
        if let (Some(steps), Some(start)) = (&self.steps, start) {
            steps.end(name, start);
        }
    }

    /// The current time, if the call is traced.
    fn begin_step(&self) -> Option<Instant> {
        self.steps.is_some().then(Instant::now)
    }

    /// Whether the call uses the keyspace with users and roles.
    pub(crate) fn is_of_default_keyspace(&self) -> bool {
        Arc::ptr_eq(&self.served, self.server.default_keyspace())
    }

    /// Checks the caller's permissions for a response that is made from `view`. Only the default
    /// keyspace has users, so the others use this node's copy of it.
    pub fn permit(&self, view: &View, needs: &[Need<'_>]) -> Result<(), CallError> {
        let users = (!self.is_of_default_keyspace())
            .then(|| self.server.default_keyspace().keyspace.local_view());
        let auth = users.as_deref().unwrap_or(view).auth();
        let scope = Scope { keyspace: self.served.keyspace.name(), is_shared: users.is_none() };
        self.principal.permit(auth, view, scope, needs)
    }

    /// Checks the right for the method again, after the call has waited.
    pub(crate) fn check_right(&self) -> Result<(), CallError> {
        match rights::of(self.method) {
            Right::Open => Ok(()),
            right => self.permit(&self.served.keyspace.local_view(), right.needs()),
        }
    }

    /// Completes when the user is deleted, has lost the right for the method, or may no longer read
    /// these keys. With this status, clients connect again and learn the reason.
    pub(crate) fn revoked(
        &self,
        reads: Option<KeyRange>,
    ) -> impl Future<Output = CallError> + Send + use<> {
        let right = rights::of(self.method);
        let has_nothing_to_lose =
            right == Right::Open || matches!(self.principal.proof, Proof::InvalidToken);
        let principal = self.principal.lasting();
        let keyspace = self.keyspace().clone();
        let handle = self.server.handle.clone();
        async move {
            let default = handle.default_keyspace();
            let mut needs = right.needs().to_vec();
            needs.extend(reads.as_ref().map(Need::Read));
            let is_refused = |auth: &Auth| {
                principal
                    .permit(
                        auth,
                        &default.local_view(),
                        access::scope(&handle, keyspace.name()),
                        &needs,
                    )
                    .is_err()
            };
            if has_nothing_to_lose || default.users().wait_for(is_refused).await.is_err() {
                std::future::pending::<()>().await;
            }
            error::revoked()
        }
    }

    /// Checks the permissions for a write. The default keyspace does that itself, when it applies
    /// the write.
    async fn permit_write(&self, command: &Command) -> Result<(), CallError> {
        if self.is_of_default_keyspace() || self.is_cleaning_up {
            return Ok(());
        }
        let needs = quorate_kv::needs(command);
        let mut view = self.served.keyspace.local_view();
        let uses_lease = needs.iter().any(|need| matches!(need, Need::WriteLease(_)));
        if uses_lease && self.permit(&view, &[Need::Write(&KeyRange::all())]).is_err() {
            // Another user may have attached a key a moment ago.
            view = Box::pin(self.newest_view()).await?;
        }
        self.permit(&view, &needs)
    }

    /// The user of a write.
    fn by(&self) -> Option<By> {
        if self.is_cleaning_up {
            return Some(By::Node);
        }
        self.principal.identity()?;
        self.principal.by(self.server.default_keyspace().keyspace.local_view().auth())
    }

    /// Converts between the id of a write session in its keyspace and the one that clients see.
    /// After a deletion, a client must not continue the session of another one.
    fn mapped(&self, session: SessionId) -> SessionId {
        SessionId(session.0 ^ u64::from(self.served.keyspace.id().keyspace().0) << 32)
    }

    /// The header of most responses.
    pub fn header(&self, revision: Revision) -> ResponseHeader {
        ResponseHeader {
            cluster_id: self.server.handle.cluster_id().0,
            member_id: self.server.handle.node_id().0,
            // It would show how much the users of the default keyspace write.
            revision: if self.is_tenant && self.method.is_about_cluster() { 0 } else { revision.0 },
            // Clients such as Patroni require that it never decreases, whichever keyspace responds.
            raft_term: self.server.default_keyspace().term().0,
        }
    }

    /// A state to read from, as fresh as the call needs.
    pub async fn view(&self, serializable: bool) -> Result<Arc<View>, CallError> {
        // With a weaker level than the keyspace's, the current state is sufficient.
        let is_as_declared = !serializable && self.level == self.served.keyspace.level();
        let declared = self.served.keyspace.max_staleness().filter(|_| is_as_declared);
        if let Some(max) = declared.into_iter().chain(self.max_staleness).min() {
            let recent = self.served.keyspace.view(Freshness::Within(max), self.options).await;
            let _ = recent.map_err(|error| self.failed(error))?;
        }

        let seen = self.session.as_ref().map(|seen| seen.position(self.served.keyspace.id()));
        let freshness = match (self.level, seen) {
            (Level::Linearizable, _) if !serializable && self.max_staleness.is_none() => {
                Freshness::Linearizable
            }
            (_, None | Some(LogIndex(0))) => Freshness::Local,
            (_, Some(seen)) => Freshness::Session(seen),
        };
        self.served.keyspace.view(freshness, self.options).await.map_err(|error| self.failed(error))
    }

    /// Executes a write. Everything that does not depend on the state is checked before.
    pub async fn execute(&self, command: Command) -> Result<WriteOutcome, CallError> {
        if self.request_len_bytes > self.server.options.max_request_len_bytes {
            return Err(error::refusal(Refusal::TooLarge));
        }
        if self.request_len_bytes >= COSTLY_WRITE_LEN_BYTES {
            note_steps((self.request_len_bytes / STEP_LEN_BYTES) as u64);
        }

        let session = match self.numbered {
            None => None,
            Some(Numbered::Write(write)) => {
                Some(SessionWrite { session: self.mapped(write.session), ..write })
            }
            Some(Numbered::Open | Numbered::Close(_)) => {
                let text =
                    format!("{}: open or close a session with a Status request", numbered::HEADER);
                return Err(CallError::invalid_argument(text));
            }
        };

        let audited = audit::of_write(&command, self.served.keyspace.declaration().audit).map(
            |(kind, targets)| {
                Box::new(audit::Pending::new(
                    &self.server.handle,
                    kind,
                    AuditEvent { targets, ..self.audit_event() },
                ))
            },
        );

        // Only the key of a known user goes to the audit log.
        let key = self.principal.name().and_then(|_| first_key(&command).cloned());
        let done = self.propose(command, session).await.map_err(|error| error.with_key(key));
        match (audited, &done) {
            (Some(audited), Ok(_)) => audited.end(Some(audit::OK.to_owned())),
            (Some(audited), Err(error)) => audited.fail(&error.failure()),
            (None, _) => {}
        }

        let done = done?;
        if done.outcome == Outcome::DoneBefore {
            return Err(error::response_not_kept(done.revision));
        }
        Ok(done)
    }

    /// Opens a session for numbered writes, if the call requests one.
    pub(crate) async fn open_write_session(&self) -> Result<Option<SessionId>, CallError> {
        if self.numbered != Some(Numbered::Open) {
            return Ok(None);
        }
        match self.propose(Command::SessionOpen, None).await?.outcome {
            Outcome::SessionOpened { id } => Ok(Some(self.mapped(id))),
            other => unreachable!("a session is opened, not {other:?}"),
        }
    }

    /// Closes a session for numbered writes, if the call requests that.
    pub(crate) async fn close_write_session(&self) -> Result<(), CallError> {
        if let Some(Numbered::Close(id)) = self.numbered {
            self.propose(Command::SessionClose { id: self.mapped(id) }, None).await?;
        }
        Ok(())
    }

    async fn propose(
        &self,
        command: Command,
        session: Option<SessionWrite>,
    ) -> Result<WriteOutcome, CallError> {
        let start = self.begin_step();
        quorate_kv::validate(&command).map_err(error::refusal)?;
        self.permit_write(&command).await?;
        self.admit(&command, session).await?;
        if let Some(key) = first_key(&command) {
            self.count_key(key);
        }
        self.end_step("admit", start);

        let ceiling = self.served.keyspace.quota().ceiling(&self.served.keyspace.local_view());
        let mut envelope = Envelope { by: self.by(), session, ceiling, ..command.into() };
        let mut overtaken = 0;
        let (response, permit) = loop {
            let (response, permit) = if can_be_large(&envelope.command) {
                Box::pin(self.execute_with_budget(&envelope)).await?
            } else if envelope.by.is_some() {
                (self.send(envelope.clone()).await?, None)
            } else {
                break (self.send(envelope).await?, None);
            };
            if !matches!(response.outcome, Err(Refusal::AuthRevisionOld))
                || overtaken == OVERTAKEN_MAX
            {
                break (response, permit);
            }

            // The write has changed nothing, and most changes do not concern its user.
            drop(permit);
            overtaken += 1;
            envelope.by = Box::pin(self.by_newest_users()).await?;
        };

        let outcome = response.outcome.map_err(error::refusal)?;
        Ok(WriteOutcome { outcome, revision: response.revision, index: response.index, permit })
    }

    /// The user of a write to the default keyspace, if its credentials count for the newest users.
    async fn by_newest_users(&self) -> Result<Option<By>, CallError> {
        let users = self.newest_view().await?;
        self.principal.permit(users.auth(), &users, Scope::DEFAULT, &[Need::Anybody])?;
        Ok(self.principal.by(users.auth()))
    }

    /// Proposes a write when it is the client's turn.
    async fn send(&self, envelope: Envelope) -> Result<WriteResult, CallError> {
        let len_bytes = (self.request_len_bytes + WRITE_OVERHEAD_LEN_BYTES) as u64;
        let _permit = self.memory_waiter().capacity(&self.server.stages.writes, len_bytes).await?;
        self.served
            .keyspace
            .execute(envelope, self.options)
            .await
            .map_err(|error| self.write_failed(error))
    }

    fn write_failed(&self, failure: RequestFailure) -> CallError {
        self.server.counters.write_failed();
        self.failed(failure)
    }

    /// Proposes a write with a small reservation. If all replicas refuse it for that, it is
    /// measured, and proposed again when this node has the memory. So only a user with the
    /// permissions can have it measured.
    async fn execute_with_budget(
        &self,
        envelope: &Envelope,
    ) -> Result<(WriteResult, Option<Permit>), CallError> {
        let response_len_bytes = FIRST_RESPONSE_LEN_BYTES + self.request_len_bytes as u64;
        let first =
            Cost { response_len_bytes, written_len_bytes: FIRST_WRITTEN_LEN_BYTES, ..SMALL };
        let mut permit = match returns_pairs(&envelope.command) {
            true => Some(
                self.memory_waiter()
                    .capacity(&self.server.stages.responses, response_len_bytes)
                    .await?,
            ),
            false => None,
        };
        let mut response = self.send(Envelope { budget: Some(first), ..envelope.clone() }).await?;

        // The data can grow between a measurement and the write.
        for _ in 0..MEASUREMENTS_MAX {
            if response.outcome != Err(Refusal::NeedsLargerBudget) {
                break;
            }

            drop(permit);
            let view = self.served.keyspace.local_view();
            let command = envelope.command.clone();
            let measure = move |limit| match view.cost(&command, limit) {
                Err(ReadError::Refused(other))
                    if ![Refusal::OverBudget, Refusal::NeedsLargerBudget].contains(&other) =>
                {
                    // The log decides, because a numbered write may have been applied before.
                    Ok(Cost::default())
                }
                measured => measured,
            };

            let max_cost = with_margin(self.memory_waiter().measure(measure).await?, first);
            let len_bytes = memory_len_bytes(max_cost) - FIRST_WRITTEN_LEN_BYTES;
            let larger =
                self.memory_waiter().capacity(&self.server.stages.reads, len_bytes).await?;
            (response, permit) = self
                .send_large(Envelope { budget: Some(max_cost), ..envelope.clone() }, larger)
                .await?;
        }
        Ok((response, permit))
    }

    /// Proposes a write from a task of its own, which keeps the memory even if the client stops
    /// waiting.
    async fn send_large(
        &self,
        envelope: Envelope,
        permit: Permit,
    ) -> Result<(WriteResult, Option<Permit>), CallError> {
        let served = self.served.clone();
        let options = RequestOptions { timeout: None, ..self.options };
        let send = async move { (served.keyspace.execute(envelope, options).await, permit) };
        let sending = tokio::spawn(counted_if(is_counted(), send));
        match tokio::time::timeout(self.timeout(), sending).await {
            Ok(Ok((Ok(response), permit))) => Ok((response, Some(permit))),
            Ok(Ok((Err(failure), _))) => Err(self.write_failed(failure)),
            Ok(Err(_)) => Err(error::stopped()),
            Err(_) => Err(self.write_failed(RequestFailure::TimedOut)),
        }
    }

    /// The client, for waiting until there is memory.
    pub(crate) fn memory_waiter(&self) -> MemoryWaiter<'_> {
        MemoryWaiter { server: &self.server, timeout: self.timeout() }
    }

    /// Responds as soon as this thread has time for the read, and there is memory for the response.
    pub(crate) async fn respond(
        &self,
        reading: impl Reading<Output = Reply>,
    ) -> Result<Reply, CallError> {
        // Reads that have passed the gate one by one get their view together.
        self.await_turn().await?;

        let mut read = pin!(self.memory_waiter().read(reading));
        let measured = poll_fn(|context| {
            let began = Instant::now();
            let polled = read.as_mut().poll(context);
            let took = began.elapsed();
            if took >= COSTLY_READ {
                note_steps(took.as_nanos() as u64 / STEP_NS);
            }
            polled
        });
        let (reply, permit) = measured.await?;
        Ok(Reply { permit: Some(permit), ..reply })
    }

    /// Rejects writes early, if the disk is almost full, or because of an alarm or the quota. The
    /// first one that exceeds the quota raises the alarm.
    async fn admit(
        &self,
        command: &Command,
        session: Option<SessionWrite>,
    ) -> Result<(), CallError> {
        let view = self.served.keyspace.local_view();
        let Some((cause, status)) = self.find_obstacle(&view, command).await? else {
            return Ok(());
        };

        // A repeated write changes nothing. It only gets the response to its first attempt.
        if let Some(write) = session
            && view.has_response(write).map_err(|source| error::tables(&source))?
        {
            return Ok(());
        }

        let quota = self.served.keyspace.quota();
        if cause != RefusalCause::Disk
            && let Some(alarm) = quota.alarm_after_refusal(&view, self.server.handle.node_id())
        {
            self.served.raise_once(alarm, self.options).await;
        }
        Err(status.caused_by(cause))
    }

    /// Why this node does not accept a new write with this command, and the response for its
    /// client.
    async fn find_obstacle(
        &self,
        view: &View,
        command: &Command,
    ) -> Result<Option<(RefusalCause, CallError)>, CallError> {
        let full = self.served.keyspace.full_replica();
        if let Some(full) = full.filter(|_| growth_len_bytes(command) > 0) {
            let name = self.server.handle.metadata().name_of(full);
            return Ok(Some((RefusalCause::Disk, error::disk_full(&name))));
        }

        // Usually, the disk has enough space to delete everything, and nothing needs to be
        // measured.
        let may_exceed = |limit: &u64| full.is_some() || view.live_len_bytes() > *limit;
        if let Some(limit) = self.served.keyspace.max_delete_len_bytes().filter(may_exceed) {
            let deleted =
                deleted_len_bytes(view, command, limit).map_err(|source| error::tables(&source))?;
            let Some(len_bytes) = deleted else {
                return Ok(Some((RefusalCause::Disk, error::delete_too_large(limit))));
            };
            if !self.wait_for_deletes(len_bytes).await {
                return Ok(Some((RefusalCause::Disk, error::overloaded())));
            }
        }

        let Err(refused) = self.served.keyspace.quota().admit(view, command) else {
            return Ok(None);
        };
        let cause = if refused == Refusal::NoSpace {
            RefusalCause::Quota
        } else {
            RefusalCause::NodeFailed
        };
        Ok(Some((cause, error::refusal(refused))))
    }

    /// Waits until a disk that is almost full has space for a delete of this size. False after the
    /// call's timeout.
    async fn wait_for_deletes(&self, len_bytes: u64) -> bool {
        let turn = async {
            while len_bytes > 0 && !self.served.keyspace.admit_delete(len_bytes) {
                tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(self.timeout(), turn).await.is_ok()
    }

    /// A state that is not older than this moment, whatever the call's level is.
    pub(crate) async fn newest_view(&self) -> Result<Arc<View>, CallError> {
        let view = self.served.keyspace.view(Freshness::Linearizable, self.options).await;
        view.map_err(|error| self.failed(error))
    }

    /// Rejects a numbered write, because the call makes several writes.
    pub(crate) fn refuse_number(&self) -> Result<(), CallError> {
        if self.numbered.is_none() { Ok(()) } else { Err(error::refusal(Refusal::NotForSessions)) }
    }

    /// The client's deadline, if it has one.
    pub fn deadline(&self) -> Option<Instant> {
        self.options.timeout.and_then(|timeout| self.started.checked_add(timeout))
    }

    /// A response with `message`, which shows the state up to `seen`.
    pub fn reply(&self, message: &impl Message, seen: LogIndex) -> Result<Reply, CallError> {
        let start = self.begin_step();
        let reply = Reply { session: self.token(seen), ..Reply::new(message)? };
        self.end_step("encode", start);
        Ok(reply)
    }

    /// The remaining time for the call.
    pub fn timeout(&self) -> Duration {
        let longest = self.server.handle.timing().request_timeout();
        self.options.timeout.map_or(longest, |timeout| timeout.min(longest))
    }

    /// The status of a request without an outcome.
    pub fn failed(&self, failure: RequestFailure) -> CallError {
        let timed_out = matches!(failure, RequestFailure::TimedOut | RequestFailure::NotApplied);
        if timed_out
            && self.options.timeout.is_some_and(|timeout| timeout <= self.started.elapsed())
        {
            return error::deadline_exceeded();
        }
        error::failure(failure, self.served.leadership.changed_since(self.started))
    }

    fn token(&self, seen: LogIndex) -> Option<HeaderValue> {
        let mut session = self.session.clone()?;
        session.note_position(self.served.keyspace.id(), seen);
        Some(session.token(self.server.handle.cluster_id()))
    }
}

/// The key that a write is most likely about.
fn first_key(command: &Command) -> Option<&quorate_types::Bytes> {
    match command {
        Command::Put(put) => Some(&put.key),
        Command::Delete(delete) => Some(&delete.range.key),
        Command::Txn(txn) => txn.compare.first().map(|compare| &compare.range.key),
        _ => None,
    }
}

/// Whether the cost of a write depends on the data, and not only on its own length.
fn can_be_large(command: &Command) -> bool {
    match command {
        Command::Put(put) => put.prev_kv,
        Command::Delete(delete) => delete.prev_kv || !delete.range.is_one_key(),
        Command::Txn(_) | Command::LeaseRevoke { .. } => true,
        _ => false,
    }
}

fn returns_pairs(command: &Command) -> bool {
    fn of_txn(txn: &TxnRequest) -> bool {
        txn.success.iter().chain(&txn.failure).any(|operation| match operation {
            Operation::Range(_) => true,
            Operation::Put(put) => put.prev_kv,
            Operation::Delete(delete) => delete.prev_kv,
            Operation::Txn(nested) => of_txn(nested),
        })
    }
    match command {
        Command::Put(put) => put.prev_kv,
        Command::Delete(delete) => delete.prev_kv,
        Command::Txn(txn) => of_txn(txn),
        _ => false,
    }
}

/// The reservation for a measured write. The data can grow until it is applied.
fn with_margin(cost: Cost, margin: Cost) -> Cost {
    let more = |needed: u64, margin: u64| needed + needed / 8 + margin;
    Cost {
        response_len_bytes: more(cost.response_len_bytes, margin.response_len_bytes),
        written_len_bytes: more(cost.written_len_bytes, margin.written_len_bytes),
        steps: more(cost.steps, margin.steps),
    }
}

/// The level of a call's reads: the keyspace's own, or a weaker one that the call requests.
fn level(served: &Served, requested: Option<&HeaderValue>) -> Result<Level, CallError> {
    let declared = served.keyspace.level();
    let Some(text) = requested else { return Ok(declared) };
    let Some(requested) = text.to_str().ok().and_then(Level::named) else {
        let names = Level::ALL.map(Level::name).join(", ");
        return Err(CallError::invalid_argument(format!(
            "{CONSISTENCY}: {text:?} must be one of {names}"
        )));
    };
    if declared.allows_read_at(requested) {
        return Ok(requested);
    }
    let name = served.keyspace.name();
    Err(CallError::failed_precondition(format!(
        "{CONSISTENCY}: keyspace {name:?} is {declared} and does not support {requested} requests: a request can only use the level \
         of its keyspace or a weaker one"
    )))
}
