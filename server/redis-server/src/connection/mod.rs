//! A connection: reads requests in order, groups data commands into batches, and writes the
//! replies.
//!
//! Connection and server commands must run after all previous commands, so most of them end a
//! batch: see `pipeline`. A blocking command is a batch of its own, and previous replies are sent
//! first, because its client may need them to unblock it.

mod dump;
mod exec;
mod functions;
mod identity;
mod monitor;
mod pipeline;
mod subscriptions;
mod tracking;
mod waiting;

use crate::accounts::Charge;
use crate::client_memory::MemoryGuard;
use crate::commands::{client, cluster, config, is, unsupported};
use crate::failure::CommandFailure;
use crate::memory::Reserved;
use crate::outages;
use crate::pool::WRITE_COPIES;
use crate::refused_watches::RefusedWatches;
use crate::server_command::{Run, ServerCommand, Step, flag};
use crate::state::{ConnectionState, ReplyMode};
use crate::store::{Client, Session, Store};
use crate::table::{self, Found};
use crate::transaction::{Queued, Transaction};
use crate::visible_topics::VisibleTopics;
use crate::wire::{BufferLimits, Filled, WhenIdle, Wire};
use bytes::Bytes;
use quorate_redis_data::{Command, Request, ResourceLimit, Response, Spec, Watched, slot};
use quorate_resp::{Reply, RequestLimits, RequestParser};
use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::time::{Duration, Instant};
use subscriptions::Subscriptions;
use tokio::io::{AsyncRead, AsyncWrite};

pub(crate) use tracking::forget_tracked_keys;

/// The maximum number of commands in a batch.
const BATCH_MAX: usize = 1024;
/// A connection that is busy with its own commands lets the others of its thread run after this
/// time.
const TURN: Duration = Duration::from_micros(500);
/// A request with fewer arguments needs no accounting of its memory.
const FREE_ARGUMENTS: usize = 8192;
const BATCH_KEPT_MAX: usize = 32;
/// Less output needs no accounting of its memory.
const SHORT_LEN_BYTES: usize = 16 << 10;
/// The maximum size of the requests in a batch. The last one can exceed it.
const BATCH_LEN_MAX_BYTES: usize = 1 << 20;
/// From this size on, writes reserve memory for their copies.
const LARGE_WRITE_LEN_BYTES: usize = 256 << 10;

/// A request that may have to wait for the batch.
enum Next {
    /// It is not a data command.
    Other(Vec<Bytes>),
    Refuse(Reply),
    /// It begins or ends a batch.
    Separate(Command),
}

/// A connection with its client.
pub(crate) struct Connection<S: Store, T> {
    wire: Wire<T>,
    store: S,
    client: Client,
    session: S::Session,
    state: ConnectionState,
    /// Commands for the next batch.
    batch: Vec<Command>,
    pipeline: pipeline::Pipeline,
    /// The commands that are being executed.
    specs: Vec<&'static Spec>,
    chunk_len_bytes: usize,
    transaction: Option<Transaction>,
    /// By database and key.
    watched: BTreeMap<(u16, Bytes), Watched>,
    refused_watches: RefusedWatches,
    subscriptions: Option<Box<Subscriptions<S>>>,
    /// Whether the commands of a transaction are being executed, none of which may wait.
    is_in_exec: bool,
    /// When the connection has last read the clock, which costs as much as a lookup.
    now: Instant,
    /// Whether it has only parsed its input since then.
    is_now_fresh: bool,
    /// How long its own commands, such as `PUBLISH`, have taken since it let other connections run.
    busy_time: Duration,
    /// The number of errors since the last success.
    errors_in_a_row: u32,
}

impl<S: Store, T: AsyncRead + AsyncWrite + Unpin + Send> Connection<S, T> {
    pub(crate) fn new(stream: T, store: S, client: Client, state: ConnectionState) -> Self {
        let session = store.session(&client);
        let limits = limits(&state, &session);
        let held = MemoryGuard::new(state.connected().clone());
        let wire = Wire::new(stream, RequestParser::new(limits), held);
        let batch = Vec::new();
        let watched = BTreeMap::new();
        let mut connection = Connection {
            wire,
            store,
            client,
            session,
            state,
            batch,
            pipeline: pipeline::Pipeline::default(),
            specs: Vec::new(),
            chunk_len_bytes: 0,
            transaction: None,
            watched,
            refused_watches: RefusedWatches::default(),
            subscriptions: None,
            is_in_exec: false,
            now: Instant::now(),
            is_now_fresh: false,
            busy_time: Duration::ZERO,
            errors_in_a_row: 0,
        };
        connection.begin_session();
        connection
    }

    /// Serves the client until one side closes the connection.
    ///
    /// # Errors
    /// Errors of the connection.
    pub(crate) async fn serve(mut self: Box<Self>) -> io::Result<()> {
        // The future for requests is several times as large as the connection, so it exists only
        // while the connection is busy.
        while !self.state.is_closing && self.listen(WhenIdle::Wait).await? == Filled::Input {
            // `Box::pin` would build it on the stack, and then copy its kilobytes.
            Box::into_pin(Box::write(Box::new_uninit(), self.serve_while_busy())).await?;
            self.batch.shrink_to_fit();
            self.specs = Vec::new();
        }
        self.wire.close().await
    }

    /// Executes requests until the connection is idle or must be closed.
    async fn serve_while_busy(&mut self) -> io::Result<()> {
        while !self.state.is_closing {
            let buffered = self.wire.input.buffer().len();
            match self.wire.input.next_request() {
                Ok(Some(request)) => {
                    self.chunk_len_bytes += buffered - self.wire.input.buffer().len();
                    if let Some(next) = self.take(request) {
                        self.dispatch(next).await?;
                    }
                    if self.is_batch_full() {
                        self.execute_batch().await?;
                    }
                    if self.should_flush() {
                        self.is_now_fresh = false;
                        self.wire.flush().await?;
                    }
                }
                // The input has no further request, so the batch cannot grow.
                Ok(None) => {
                    let received_len_bytes = self.wire.received_len_bytes;
                    self.execute_batch().await?;
                    if self.state.is_caching() {
                        if self.state.redirect().is_some() {
                            // The replies leave first, because the messages take another
                            // connection.
                            self.wire.flush().await?;
                        }
                        self.collect_some(usize::MAX);
                    }
                    self.wire.flush().await?;

                    // Requests may have arrived while the replies could not be sent.
                    if self.wire.received_len_bytes > received_len_bytes {
                        continue;
                    }
                    match self.listen(WhenIdle::Return).await? {
                        Filled::Input => {}
                        Filled::Idle => break,
                        Filled::End => self.state.is_closing = true,
                    }
                }
                Err(long) if long.is_skipped() => self.refuse(&long.reply()).await?,
                Err(broken) => {
                    self.execute_batch().await?;
                    tracing::debug!(
                        client = self.client.id,
                        "closing a connection: protocol error"
                    );
                    self.push_reply(&broken.reply());
                    self.state.is_closing = true;
                }
            }
        }
        Ok(())
    }

    /// Waits for the next request.
    async fn listen(&mut self, when_idle: WhenIdle) -> io::Result<Filled> {
        if let Some(transaction) = &mut self.transaction {
            transaction.detach();
        }
        self.wire.keep_beside(self.transaction.as_ref().map_or(0, Transaction::memory_bytes));
        self.state.connected().set_idle(true);
        if self.state.connected().is_ending() {
            return Ok(Filled::End);
        }

        let filled = self.fill(when_idle).await;
        self.state.connected().set_idle(false);
        self.read_clock();
        self.is_now_fresh = true;
        filled
    }

    fn read_clock(&mut self) -> Instant {
        self.now = Instant::now();
        (self.state.port.config.while_busy)(self.now);
        self.now
    }

    /// Whether this node has no memory for more data in this database.
    fn is_full(&self, database: u16) -> bool {
        let memory = &self.state.port.config.memory;
        memory.is_full() && self.store.is_stopped_by(memory, database)
    }

    /// Adds a command to the batch or the transaction, unless it needs more.
    fn take(&mut self, request: Vec<Bytes>) -> Option<Next> {
        let Some(spec) = quorate_redis_data::find(&request[0]) else {
            return Some(Next::Other(request));
        };
        let database = self
            .transaction
            .as_ref()
            .map_or(self.state.database, |transaction| transaction.database);
        let mut command = match Command::new(spec, request, database) {
            Ok(command) => command,
            Err(refusal) => {
                self.session.on_invalid_command(Some(spec.name), database);
                return Some(Next::Refuse(refusal));
            }
        };

        // The user can change only between two batches, and the store checks again.
        if self.batch.is_empty() && self.session.user().is_none() {
            self.session.audit(spec.name, database, &[], Some(&unauthenticated()));
            return Some(Next::Refuse(unauthenticated()));
        }
        if let Some(refusal) = self.refuse_if_subscribed(spec.name) {
            return Some(Next::Refuse(refusal));
        }
        if let Some(moved) = self.moved(database, spec.is_read(), command.first_key()) {
            return Some(Next::Refuse(moved));
        }

        if self.is_full(database) {
            if spec.may_take_memory() {
                self.store.on_out_of_memory(database);
                return Some(Next::Refuse(ResourceLimit::Memory.refusal()));
            }
            command.note_resource_limit(ResourceLimit::Memory);
        }

        if !self.state.touches {
            command.leave_untouched();
        }

        if let Some(transaction) = &mut self.transaction {
            transaction.has_keys |= command.first_key().is_some();
            self.queue(Queued::Data(command));
            return None;
        }

        // These cannot simply join the batch: see `dispatch`.
        if command.is_blocking()
            || !self.pipeline.accepts(&command)
            || self.may_be_repeated(&command)
        {
            return Some(Next::Separate(command));
        }
        self.batch.push(command);
        None
    }

    async fn dispatch(&mut self, next: Next) -> io::Result<()> {
        self.is_now_fresh = false;
        let command = match next {
            Next::Other(request) => return self.take_other(request).await,
            Next::Refuse(refusal) => return self.refuse(&refusal).await,
            Next::Separate(command) => command,
        };
        if command.is_blocking() {
            return self.wait(command).await;
        }
        if !self.pipeline.accepts(&command) {
            self.execute_batch().await?;
        }

        let is_last = self.may_be_repeated(&command);
        self.batch.push(command);
        if is_last {
            self.execute_batch().await?;
        }
        Ok(())
    }

    /// The leader's address, if the client must use it for this key.
    fn moved(&self, database: u16, is_read: bool, key: Option<&Bytes>) -> Option<Reply> {
        // The first key of a transaction chooses the node. The others may have other leaders.
        let has_chosen =
            !self.watched.is_empty() || self.transaction.as_ref().is_some_and(|open| open.has_keys);
        let is_taken_here =
            has_chosen || !self.state.is_cluster_client() || (is_read && self.state.reads_here);
        let key = key.filter(|_| !is_taken_here)?;
        let leader = self.session.leader_elsewhere(database, key, is_read)?;
        Some(Reply::error(format!("MOVED {} {leader}", slot(key))))
    }

    /// Handles a command that is not a data command.
    async fn take_other(&mut self, request: Vec<Bytes>) -> io::Result<()> {
        let command = match table::find(&request) {
            Found::ServerCommand(command) => command,
            Found::Refused(refusal) => {
                // Only what a session executes counts. Libraries probe for the other commands.
                let executed = ["watch", "exec", "exec.strict"];
                if let Some(name) = executed.into_iter().find(|name| is(&request[0], name)) {
                    self.session.on_invalid_command(Some(name), self.state.database);
                }
                return self.refuse_own(&request[0], &refusal).await;
            }
            Found::Nothing => {
                if ["post", "host:"].iter().any(|name| is(&request[0], name)) {
                    return self.end_attack().await;
                }
                self.session.on_invalid_command(None, self.state.database);
                if let Some(absent) = unsupported::respond(&request[0]) {
                    return self.refuse(&absent).await;
                }
                let Err(unknown) = Command::parse(request, 0) else {
                    unreachable!("the data has no such command")
                };
                return self.refuse(&unknown).await;
            }
        };

        if let Some(denial) = self.denial(command) {
            self.session.audit(command.name, self.state.database, &[], Some(&denial));
            if matches!(command.run, Run::Step(Step::Watch)) {
                self.refused_watches.on_refused(self.state.database, &request[1..]);
            }
            return self.refuse_own(&request[0], &denial).await;
        }
        if let Some(refusal) =
            self.refuse_if_subscribed(command.name).or_else(|| command.refuse_if_long(&request))
        {
            return self.refuse(&refusal).await;
        }

        if command.flags & flag::DENYOOM != 0 && self.is_full(self.state.database) {
            self.store.on_out_of_memory(self.state.database);
            return self.refuse(&ResourceLimit::Memory.refusal()).await;
        }

        if self.transaction.is_some() && !command.is_never_queued() {
            self.queue(Queued::ServerCommand(command, request));
            return Ok(());
        }

        let Some(request) = self.join_batch(command, request).await? else { return Ok(()) };
        self.execute_batch().await?;
        // As in Redis, a client gets the reply to `PUBLISH` before its own message.
        self.collect_messages();
        if let Some(reply) = self.run(command, &request).await {
            self.append_reply(&reply);
        }
        Ok(())
    }

    /// The error, if the client must log in for this command, or its user may not run it.
    fn denial(&self, command: &ServerCommand) -> Option<Reply> {
        if command.is_allowed_before_auth() {
            None
        } else if self.session.user().is_none() {
            Some(unauthenticated())
        } else if self.session.may_run(self.state.database, command.name) {
            None
        } else {
            Some(CommandFailure::CommandNotPermitted { command: command.name }.reply())
        }
    }

    /// The client speaks HTTP: a web page can make a browser send requests to this port. As in
    /// Redis, the connection is closed without a reply, and no command is executed.
    async fn end_attack(&mut self) -> io::Result<()> {
        self.execute_batch().await?;
        self.state.is_closing = true;
        tracing::warn!(
            client = %self.client.address,
            "possible attack: closed a connection that sent HTTP to the Redis port, as a web page can make a browser do"
        );
        Ok(())
    }

    /// The same as [`Connection::refuse`], for a command that is not a data command.
    async fn refuse_own(&mut self, name: &Bytes, refusal: &Reply) -> io::Result<()> {
        let ends_transaction = is(name, "exec") || is(name, "exec.strict");
        if ends_transaction { self.refuse_exec(refusal).await } else { self.refuse(refusal).await }
    }

    /// Replies with an error, without executing anything.
    async fn refuse(&mut self, refusal: &Reply) -> io::Result<()> {
        self.execute_batch().await?;
        if let Some(transaction) = &mut self.transaction {
            transaction.is_aborted = true;
        }
        self.push_reply(refusal);
        Ok(())
    }

    /// Executes a connection or server command. Returns `None` if there is no reply, or it was
    /// already written.
    ///
    /// The future is boxed because `EXEC` calls this for queued commands.
    fn run<'a>(
        &'a mut self,
        command: &'static ServerCommand,
        arguments: &'a [Bytes],
    ) -> Pin<Box<dyn Future<Output = Option<Reply>> + Send + 'a>> {
        let started_at = self.read_clock();
        self.note(command.name, 1);
        if !matches!(command.run, Run::Step(Step::Exec { .. })) {
            self.show_own(command, arguments);
        }
        Box::pin(async move {
            let reply = self.run_now(command, arguments).await;
            // The session has executed these, and recorded their outcome.
            if !matches!(command.run, Run::Step(Step::Exec { .. } | Step::Watch)) {
                self.session.audit(command.name, self.state.database, arguments, reply.as_ref());
            }

            self.now = Instant::now();
            let has_failed = reply.as_ref().is_some_and(Reply::is_error);
            let took = if command.is_blocking() { Duration::ZERO } else { self.now - started_at };
            self.state.port.statistics.served(table::position(command), took, has_failed);

            self.busy_time += self.now - started_at;
            if self.busy_time >= TURN {
                self.busy_time = Duration::ZERO;
                tokio::task::yield_now().await;
            }
            reply
        })
    }

    async fn run_now(
        &mut self,
        command: &'static ServerCommand,
        arguments: &[Bytes],
    ) -> Option<Reply> {
        self.state.is_administrator = self.session.may_administer();
        self.state.is_tenant = self.session.is_tenant();
        self.state.sees_others =
            command.has_admin_flag() && self.session.may_see_others(command.name);
        let is_refused = match command.run {
            Run::Step(Step::Sync) => !self.session.may_dump(self.state.database),
            Run::Step(Step::ConfigSet) if config::is_only_notifications(arguments) => {
                !self.state.is_administrator
                    && !self.session.has_own_notifications(self.state.database)
            }
            _ => command.is_administration() && !self.state.is_administrator,
        };
        if is_refused {
            return Some(CommandFailure::CommandNotPermitted { command: command.name }.reply());
        }

        if command.is_for_clusters() && !self.state.port.config.redirects {
            return Some(cluster::disabled());
        }

        Some(match command.run {
            Run::Here(respond) => respond(&mut self.state, arguments),
            Run::Informed(respond) => {
                let info = self.store.info(self.state.database).await;
                respond(&self.state, &info, arguments)
            }
            Run::Subscribed(respond) => {
                match self.session.use_channels(self.state.database).await {
                    Ok(keyspace) => self.store.broker(|broker| {
                        let may_see = &|topic: &_| self.session.may_subscribe(topic);
                        let is_local = self.state.is_cluster_client();
                        respond(&VisibleTopics { broker, keyspace, may_see, is_local }, arguments)
                    }),
                    Err(failure) => failure.reply(),
                }
            }
            Run::Listed(respond) => respond(table::commands(), arguments),
            Run::Container => unreachable!("a container alone has too few arguments"),
            Run::Step(step) => return self.step(step, arguments).await,
            Run::Subscribe(kind) => {
                return self.subscribe(command.name, kind, &arguments[1..]).await;
            }
            Run::Unsubscribe(kind) => {
                self.unsubscribe(command.name, kind, &arguments[1..]);
                return None;
            }
            Run::Publish(kind) => self.publish(kind, arguments).await,
        })
    }

    async fn step(&mut self, step: Step, arguments: &[Bytes]) -> Option<Reply> {
        Some(match step {
            Step::Auth => self.auth(arguments).await,
            Step::Hello => self.hello(arguments).await,
            Step::Keyspace => self.enter(&arguments[1]).await,
            Step::Users => self.session.manage_users(self.state.database, &arguments[1..]).await,
            Step::Categories => crate::acl::categories(arguments),
            Step::Reset => self.reset(),
            Step::Multi => self.multi(),
            Step::Exec { is_strict } => return self.exec(is_strict).await,
            Step::Discard => self.discard(),
            Step::Watch => self.watch(arguments).await,
            Step::Unwatch => self.unwatch(),
            Step::Unblock => self.unblock(arguments).await,
            Step::Pause => match client::pause(arguments) {
                Ok(pause) => {
                    self.store.set_pause(pause).await;
                    Reply::OK
                }
                Err(refusal) => refusal,
            },
            Step::Reply => return self.reply(arguments),
            Step::Wait => return self.wait_for_replicas(&arguments[1..]).await,
            Step::WaitForDisks => return self.wait_for_disks(arguments).await,
            Step::Quorum => self.quorum(arguments),
            Step::Staleness => self.staleness(arguments),
            Step::Session => self.session(arguments).await,
            Step::ConfigSet => self.set_config(arguments).await.unwrap_or_else(|refusal| refusal),
            Step::Sync => return self.send_dump().await,
            Step::Monitor => return self.monitor(),
            Step::Track => self.track(arguments).await.unwrap_or_else(|refusal| refusal),
        })
    }

    /// `CONFIG SET`.
    async fn set_config(&mut self, arguments: &[Bytes]) -> Result<Reply, Reply> {
        let database = self.state.database;
        let info = self.store.info(database).await;
        let changes = config::Changes::parse(&self.state, &info, arguments)?;
        // Only this step can fail, so it comes first.
        if let Some(wanted) = changes.notifications {
            let is_own =
                !self.state.is_administrator || self.session.has_own_notifications(database);
            if is_own {
                self.session.set_own_notifications(database, wanted).await?;
            }
            if self.state.is_administrator && (is_own || wanted != info.notifications) {
                self.store.set_notifications(wanted).await;
            }
        }
        changes.apply(&self.state.port);
        Ok(Reply::OK)
    }

    /// `CLIENT REPLY`.
    fn reply(&mut self, arguments: &[Bytes]) -> Option<Reply> {
        let mode = arguments[2].to_ascii_lowercase();
        match &mode[..] {
            b"on" => {
                self.state.wanted = ReplyMode::All;
                return Some(Reply::OK);
            }
            b"off" => self.state.wanted = ReplyMode::None,
            b"skip" if self.state.wanted == ReplyMode::None => {}
            b"skip" => self.state.wanted = ReplyMode::AllButNext,
            _ => return Some(crate::commands::syntax_error()),
        }
        None
    }

    /// Executes a batch without transactions, and writes the replies.
    async fn execute_commands(&mut self) -> io::Result<()> {
        let Some(last) = self.batch.last() else { return Ok(()) };
        let name = last.spec().name;
        let count = self.batch.len();
        let function = self.may_be_repeated(last).then(|| last.clone());

        let is_paused = self.store.pause_left(false).is_some();
        self.is_now_fresh &= !is_paused;
        if is_paused
            && !self.until_resumed(self.batch.iter().all(|command| command.spec().is_read())).await
        {
            self.batch.clear();
            return Ok(());
        }

        self.note(name, count);
        self.show(&self.batch);
        self.note_reads(&self.batch, false);
        self.session.list_only_own_shards(self.state.is_cluster_client());

        let mut batch = std::mem::take(&mut self.batch);
        let memory =
            if is_large(&batch) { Some(Box::pin(self.memory_for(&batch)).await) } else { None };
        if let Some(Err(failure)) = memory {
            self.write_replies(Err(failure), count).await?;
            return Ok(());
        }

        while !batch.is_empty() {
            // After a long reply, the rest of the batch may have to be executed again.
            let may_be_left = batch.iter().skip(1).any(|command| command.spec().may_be_costly());
            let count = batch.len();
            let mut again = if may_be_left { batch.clone() } else { Vec::new() };
            self.specs.clear();
            self.specs.extend(batch.iter().map(Command::spec));

            let started_at =
                if std::mem::take(&mut self.is_now_fresh) { self.now } else { self.read_clock() };
            let mut request = Request::Commands(batch);
            let (mut response, took) = match self.session.begin(started_at, &mut request) {
                Some((response, took)) => {
                    self.reuse(request);
                    (Ok(response), took)
                }
                None => (self.session.execute(request).await, started_at.elapsed()),
            };

            if let (Some(command), Ok(Response::Replies(replies))) = (&function, &mut response)
                && let Some(Reply::Error(error)) = replies.get(count - 1)
                && let Some(reply) = Box::pin(self.repeated_change(command, error)).await
            {
                replies[count - 1] = reply;
            }

            self.count(&response, took);
            let replied = match self.write_short(&response) {
                Some(replied) => replied,
                None => self.write_replies(response, count).await?,
            };
            assert!(replied > 0 && (replied == count || may_be_left), "each command has a reply");

            if replied == count {
                break;
            }
            batch = again.split_off(replied);
        }
        Ok(())
    }

    /// Takes the memory that the store needs for a [large](is_large) request. Writes wait for it.
    async fn memory_for(
        &mut self,
        commands: &[Command],
    ) -> Result<(Option<Charge>, Option<Reserved>), CommandFailure> {
        let charge = self.charge_arguments(commands)?;
        let written_bytes = written_bytes(commands);
        if written_bytes < LARGE_WRITE_LEN_BYTES {
            return Ok((charge, None));
        }

        self.is_now_fresh = false;
        let memory = &self.state.port.config.memory;
        let reserved = memory.reserve_later(WRITE_COPIES * written_bytes).await;
        Ok((charge, Some(reserved.ok_or(CommandFailure::NoMemory)?)))
    }

    /// Charges the memory that the store needs for the arguments of a long request.
    fn charge_arguments(&self, commands: &[Command]) -> Result<Option<Charge>, CommandFailure> {
        let count = argument_count(commands);
        if count <= FREE_ARGUMENTS {
            return Ok(None);
        }
        let len_bytes = count * self.session.argument_bytes(commands[0].database());
        self.state
            .connected()
            .holder
            .try_charge(len_bytes)
            .map(Some)
            .ok_or(CommandFailure::TooManyArguments)
    }

    /// Keeps the memory of a short batch for the next one.
    fn reuse(&mut self, request: Request) {
        if let Request::Commands(mut commands) = request
            && commands.capacity() <= BATCH_KEPT_MAX
        {
            commands.clear();
            self.batch = commands;
        }
    }

    /// Writes replies that fit into the output, and that nothing must precede. Returns how many.
    fn write_short(&mut self, response: &Result<Response, CommandFailure>) -> Option<usize> {
        let Ok(Response::Replies(replies)) = response else { return None };
        let len_bytes =
            self.wire.output.len() + replies.iter().map(Reply::memory_bytes).sum::<usize>();
        if len_bytes >= SHORT_LEN_BYTES || self.subscriptions.is_some() || !self.pipeline.is_empty()
        {
            return None;
        }

        for reply in replies {
            self.append_reply(reply);
        }
        Some(replies.len())
    }

    /// Counts the commands in `specs`.
    fn count(&self, response: &Result<Response, CommandFailure>, took: Duration) {
        let statistics = &self.state.port.statistics;
        match response {
            Ok(Response::Replies(replies)) => {
                statistics.executed(&self.specs[..replies.len().min(self.specs.len())], took);
                for (spec, reply) in self.specs.iter().zip(replies) {
                    if reply.is_error() {
                        statistics.failed(spec);
                    }
                }
            }
            Ok(_) => {}
            Err(_) => {
                for spec in &self.specs {
                    statistics.rejected(spec);
                }
            }
        }
    }

    /// Writes the replies to up to `count` commands. Returns how many.
    async fn write_replies(
        &mut self,
        response: Result<Response, CommandFailure>,
        count: usize,
    ) -> io::Result<usize> {
        let replies = match response {
            Ok(Response::Replies(replies)) => replies,
            Ok(_) => unreachable!("commands return replies"),
            Err(failure) => vec![failure.reply(); count],
        };
        self.collect_messages();

        let len_bytes = replies.iter().map(Reply::memory_bytes).sum();
        self.wire.keep_beside(len_bytes);
        let are_short = len_bytes < self.wire.buffer_limits.output_len_bytes;
        for reply in &replies {
            if !self.pipeline.is_empty() {
                self.run_deferred().await?;
                self.pipeline.replied += 1;
            }
            self.note_reply(reply);
            match self.state.wanted {
                ReplyMode::All if are_short => {
                    reply.write(self.state.protocol, &mut self.wire.output);
                }
                ReplyMode::All => self.write(reply).await?,
                ReplyMode::AllButNext => self.state.wanted = ReplyMode::All,
                ReplyMode::None => {}
            }
        }

        self.wire.keep_beside(0);
        self.send_much().await?;
        Ok(replies.len())
    }

    /// Writes a reply of any length, and sends the output whenever it is large enough.
    async fn write(&mut self, reply: &Reply) -> io::Result<()> {
        let mut chunks = reply.chunks(self.state.protocol);
        while chunks.write(&mut self.wire.output, self.wire.buffer_limits.output_len_bytes) {
            self.wire.flush().await?;
        }
        self.send_much().await
    }

    /// Adds a reply to the output, after the messages that have arrived.
    fn push_reply(&mut self, reply: &Reply) {
        self.collect_messages();
        self.append_reply(reply);
    }

    /// Adds a reply to the output, if the client wants replies.
    fn append_reply(&mut self, reply: &Reply) {
        self.note_reply(reply);
        match self.state.wanted {
            ReplyMode::All => reply.write(self.state.protocol, &mut self.wire.output),
            ReplyMode::AllButNext => self.state.wanted = ReplyMode::All,
            ReplyMode::None => {}
        }
    }

    /// Counts an error. If the reason is that this node is cut off, the connection may end after
    /// the requests that it has received.
    fn note_reply(&mut self, reply: &Reply) {
        if !reply.is_error() {
            self.errors_in_a_row = 0;
            return;
        }
        self.errors_in_a_row = self.errors_in_a_row.saturating_add(1);
        self.state.port.statistics.replied(reply);

        let connected = self.state.connected();
        if outages::may_explain(reply)
            && !connected.is_ending()
            && self.store.is_cut_off(self.state.database)
        {
            let can_read = !outages::waits_in_vain(&connected.seen(), &self.store);
            if !can_read || self.errors_in_a_row >= outages::ERRORS_IN_A_ROW_MAX {
                tracing::debug!(
                    client = self.client.id,
                    can_read,
                    "ending a connection: this node is cut off"
                );
                connected.end();
            }
        }
    }

    fn should_flush(&self) -> bool {
        self.wire.output.len() >= self.wire.buffer_limits.output_len_bytes
    }

    /// Sends the output if it is large enough.
    async fn send_much(&mut self) -> io::Result<()> {
        if self.should_flush() { self.wire.flush().await } else { Ok(()) }
    }

    /// Updates the state that other connections see.
    fn note(&self, command: &'static str, count: usize) {
        let mut seen = self.state.connected().seen();
        seen.command = command;
        seen.traffic.commands += count as u64;
        seen.traffic.received_len_bytes = self.wire.received_len_bytes;
        seen.traffic.sent_len_bytes = self.wire.sent_len_bytes;
        seen.active_at = self.now;
    }
}

/// Whether these commands need memory from the pool. Most do not.
#[inline]
fn is_large(commands: &[Command]) -> bool {
    argument_count(commands) > FREE_ARGUMENTS || written_bytes(commands) >= LARGE_WRITE_LEN_BYTES
}

#[inline]
fn argument_count(commands: &[Command]) -> usize {
    commands.iter().map(|command| command.arguments().len()).sum()
}

#[inline]
fn written_bytes(commands: &[Command]) -> usize {
    let writes = commands.iter().filter(|command| command.spec().may_take_memory());
    writes.flat_map(Command::arguments).map(Bytes::len).sum()
}

/// The limits for requests. Before authentication, only short ones are accepted.
fn limits(state: &ConnectionState, session: &impl Session) -> RequestLimits {
    if session.user().is_some() {
        state.port.config.limits
    } else {
        RequestLimits::unauthenticated()
    }
}

/// The limits for the memory of the client.
fn buffer_limits(session: &impl Session) -> BufferLimits {
    if session.user().is_some() {
        BufferLimits::AUTHENTICATED
    } else {
        BufferLimits::UNAUTHENTICATED
    }
}

fn unauthenticated() -> Reply {
    Reply::error("NOAUTH Authentication required.")
}
