//! A connection's session: its user, what it has seen, and how its commands get to their keyspaces.

mod admission;
mod notifications;
mod recording;
mod users;

use super::Inner;
use super::databases::Databases;
use super::own_shards::own_shards;
use super::rights::{Access, is_open, is_own};
use super::seen::SeenKeyspaces;
use super::summary::{Label, RequestSummary};
use crate::access;
use crate::access::{Identity, Principal, Proof};
use crate::connections::Connection;
use crate::failure::Failure;
use crate::metadata::session::{BadToken, Seen};
use crate::observe::audit;
use crate::outcome::{self, Outcome};
use crate::passwords::{Claim, PASSWORD_TIMEOUT};
use admission::Admission;
use quorate_driver::{
    AuditEvent, AuditKind, ConnectionPermits, Keyspace, RedisOptions, ReplyBudget, RequestFailure,
    RoutedResponse, ShardHandle, UserMeter, audit_name,
};
use quorate_kv::{Need, User};
use quorate_node::RefusalCause;
use quorate_node::declaration::{Data, Level};
use quorate_redis_data::pubsub::{Message, Notifications, Topic};
use quorate_redis_data::{Command, Request, Response, Rights, Watched};
use quorate_redis_server::{
    Acl, Address, AuthFailure, Client, CommandFailure, Homes, Login, Quorum, Session,
};
use quorate_resp::Reply;
use quorate_tls::ClientAddress;
use quorate_types::{Bytes, GroupId};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// How often a paused client checks whether it may continue.
const RESUME_INTERVAL: Duration = Duration::from_millis(100);
/// The user name while access control is disabled.
const ANYBODY: &str = "default";

/// Connections count their ids up, and other sessions down.
static NEXT_WITHOUT_CONNECTION: AtomicU64 = AtomicU64::new(u64::MAX);

pub struct RedisSession {
    pub(super) store: Arc<Inner>,
    client: u64,
    access: Access,
    /// Of the user in `access`.
    meter: Arc<UserMeter>,
    /// The keyspaces for whose quotas the connection counts.
    permits: ConnectionPermits,
    /// The number of login attempts that have not succeeded, for [`Claim`].
    login_attempts: AtomicU64,
    /// As of the last request. `seen` refers to the positions of its keyspaces.
    pub(super) databases: Arc<Databases>,
    seen: SeenKeyspaces,
    /// The client's quorum, which overrides the declared one in keyspaces without a leader.
    quorum: Quorum,
    /// The maximum staleness of reads that the client requests in keyspaces with a leader.
    max_staleness: Option<Duration>,
    lists_only_own_shards: bool,
    /// The position of the keyspace and the admission of a request that has begun and must wait.
    begun: Option<(usize, Admission)>,
    /// How far its keyspace got with that request.
    pending: Option<quorate_driver::Pending>,
    address: Option<ClientAddress>,
    summary: RequestSummary,
}

impl RedisSession {
    pub(super) fn new(store: Arc<Inner>, client: &Client) -> RedisSession {
        let identity = client
            .certificate_name
            .as_ref()
            .map(|name| Identity::of(store.rules.local_view().auth(), name));
        let proof = identity
            .filter(|identity| identity.since.is_some())
            .map_or(Proof::None, Proof::Signature);
        RedisSession {
            client: client.id,
            address: Some(client.address.clone()),
            ..RedisSession::of(store, Principal { address: client.address.ip(), proof })
        }
    }

    /// A session for a client without a Redis connection.
    pub(super) fn of(store: Arc<Inner>, principal: Principal) -> RedisSession {
        let mut permits = ConnectionPermits::default();
        permits.set_user(principal.name());
        let meter = store.handle.meters().users.of(principal.name());

        let mut access = Access::new(&store.rules, principal);
        let databases = store.databases(&access.homes());
        access.refresh(&databases);
        let seen = SeenKeyspaces::new(databases.keyspaces.len());
        RedisSession {
            store,
            client: NEXT_WITHOUT_CONNECTION.fetch_sub(1, Ordering::Relaxed),
            access,
            meter,
            permits,
            login_attempts: AtomicU64::new(0),
            databases,
            seen,
            quorum: Quorum::default(),
            max_staleness: None,
            lists_only_own_shards: false,
            begun: None,
            pending: None,
            address: None,
            summary: RequestSummary::default(),
        }
    }

    pub(crate) fn has_database(&self, number: u16) -> bool {
        self.databases.get(number).is_some()
    }

    pub(super) fn within(mut self, connection: &Connection) -> RedisSession {
        self.permits = ConnectionPermits::within(&connection.permits);
        self.permits.set_user(self.access.principal.name());
        self
    }

    pub(super) fn for_service(mut self) -> RedisSession {
        self.access.is_service = true;
        self
    }

    /// Whether `check` holds for the user's rights in the keyspace with this id or lineage.
    fn has_rights(&self, id: GroupId, check: impl FnOnce(&Rights) -> bool) -> bool {
        let index = self
            .databases
            .declared
            .iter()
            .position(|keyspace| keyspace.id == id || keyspace.lineage() == id);
        self.access.has(&self.databases, index.unwrap_or(usize::MAX), check)
    }

    fn audit_event(&self, action: &str, database: u16, targets: Vec<String>) -> AuditEvent {
        let keyspace = self.databases.get(database).map(|keyspace| keyspace.name().to_owned());
        AuditEvent {
            keyspace,
            targets,
            ..self.access.principal.audit_event(&action.to_uppercase())
        }
    }

    fn command_event(&self, command: &Command) -> AuditEvent {
        let keys = command.keys().map(|key| audit_name(key)).collect();
        self.audit_event(command.spec().name, command.database(), keys)
    }

    /// What the session has seen of a database, if its keyspace has no leader and other nodes may
    /// lack any of it.
    pub fn seen_updates(&self, database: u16) -> Seen {
        let index = self.databases.index(database);
        let keyspace = self.databases.get(database);
        keyspace.map(|keyspace| self.seen.of_leaderless(index, keyspace)).unwrap_or_default()
    }

    /// The session continues another one, which has seen this.
    pub fn resume_from(&mut self, seen: &Seen) {
        self.follow_catalog();
        self.seen.resume(&self.store.handle, &self.databases.keyspaces, seen);
    }

    /// Uses the newest catalog and users of this node.
    fn follow_catalog(&mut self) {
        if self.databases.generation != self.store.handle.generation() {
            self.move_to(&self.homes());
        } else if self.access.is_outdated() {
            self.access.refresh(&self.databases);
        }
    }

    fn move_to(&mut self, homes: &Homes) {
        let before = std::mem::replace(&mut self.databases, self.store.databases(homes));
        self.access.refresh(&self.databases);
        self.seen.rearrange(&self.store.handle, &before.keyspaces, &self.databases.keyspaces);
    }

    /// Whether `request` uses a database that has no keyspace here, or one that the session has
    /// seen replaced. The catalog of this node may be too old.
    fn needs_catalog(&self, request: &Request) -> bool {
        request.commands().iter().any(|command| {
            let declared = self.databases.declared.get(self.databases.index(command.database()));
            declared.is_none_or(|declared| self.seen.has_replaced(declared))
        })
    }

    async fn update_catalog(&mut self) -> Result<(), RequestFailure> {
        self.store.handle.sync_catalog().await?;
        self.follow_catalog();
        self.seen.on_newest_catalog(&self.databases.keyspaces);
        Ok(())
    }

    /// Whether the keyspace can begin these commands with its default options. Otherwise,
    /// [`RedisSession::send`] must choose them.
    #[inline]
    fn has_default_options(&self, keyspace_index: usize, commands: &[Command]) -> bool {
        let declared = self.databases.declared.get(keyspace_index);
        declared.is_some_and(|declared| {
            declared.level.has_leader() && !self.seen.has_replaced(declared)
        }) && self.max_staleness.is_none()
            && commands.iter().all(|command| command.first_key().is_some())
    }

    /// Executes a blocking command. If its permission ends meanwhile, it ends, and puts back what
    /// it has taken.
    async fn wait_while_permitted(&mut self, request: Request) -> Result<Response, CommandFailure> {
        self.follow_catalog();
        let command = request.commands()[0].clone();
        let databases = self.databases.clone();
        let revoked = self.access.clone().revoked(&databases, &command);
        let store = self.store.clone();
        let client = self.client;

        let response = {
            let mut response = std::pin::pin!(self.execute_any(request));
            tokio::select! {
                biased;
                response = &mut response => response?,
                () = revoked => {
                    store.waiting.unblock(client);
                    response.await?
                }
            }
        };

        let Err(refusal) = self.access.permit(&self.databases, &command) else {
            return Ok(response);
        };

        if let Some(requeue) = Request::requeue(command, response) {
            self.execute_any(requeue).await?;
        }
        Err(refusal)
    }

    async fn execute_any(&mut self, request: Request) -> Result<Response, CommandFailure> {
        if let Request::Requeue { command, .. } = &request {
            // This needs no permission: the user may have lost it, and must not keep what was
            // taken.
            return self.send(self.databases.index(command.database()), request).await;
        }

        while let Some(left) = self.store.handle.pubsub().pause_left(request.is_read()) {
            tokio::time::sleep(left.min(RESUME_INTERVAL)).await;
        }
        self.follow_catalog();
        if self.needs_catalog(&request) {
            Box::pin(self.update_catalog()).await?;
        }

        match request {
            Request::Commands(commands) => self.execute_commands(commands).await,
            Request::Watch(keys) => {
                self.check_watched("watch", keys.iter().map(|(database, key)| (*database, key)))?;
                let keyspace_index =
                    keys.first().map_or(0, |(database, _)| self.databases.index(*database));
                self.execute_in(keyspace_index, Request::Watch(keys)).await
            }
            Request::Transaction { watched, commands, is_strict } => {
                let keys = watched.iter().map(|watched| (watched.database, &watched.key));
                self.check_watched("exec", keys)?;
                self.execute_transaction(watched, commands, is_strict).await
            }
            Request::Requeue { .. } => unreachable!("it was executed above"),
        }
    }

    /// Admits checked commands to their keyspace, and executes them.
    async fn execute_in(
        &mut self,
        keyspace_index: usize,
        mut request: Request,
    ) -> Result<Response, CommandFailure> {
        let admission = self.admit(keyspace_index, &mut request);
        self.execute_admitted(keyspace_index, request, admission).await
    }

    async fn execute_admitted(
        &mut self,
        keyspace_index: usize,
        request: Request,
        admission: Admission,
    ) -> Result<Response, CommandFailure> {
        let follow_up = match admission {
            Ok(follow_up) => follow_up,
            Err(failure) => {
                let requests = request.commands().len().max(1);
                Box::pin(self.pace(keyspace_index, requests, failure)).await;
                return Err(failure);
            }
        };

        let is_transaction = matches!(request, Request::Transaction { .. });
        let mut response = self.send(keyspace_index, request).await;
        match (&mut response, follow_up) {
            (Ok(response), follow_up) => {
                self.finish(keyspace_index, follow_up, is_transaction, response);
            }
            (Err(failure), Some(follow_up)) => follow_up.fail(*failure),
            (Err(_), None) => {}
        }
        response
    }

    /// Executes a request in one keyspace, which shows at least what the session has seen there.
    async fn send(
        &mut self,
        keyspace_index: usize,
        request: Request,
    ) -> Result<Response, CommandFailure> {
        let pending = self.pending.take();
        let keyspace =
            self.databases.keyspaces.get(keyspace_index).ok_or(RequestFailure::NoKeyspace)?;
        let level = self.databases.declared[keyspace_index].level;
        let is_read = request.is_read();
        let may_be_ahead = self.seen.may_be_ahead(keyspace_index, level, is_read);
        let max_staleness = self.max_staleness.filter(|_| is_read);
        if max_staleness.is_some() && !level.has_leader() {
            return Err(CommandFailure::StalenessUnknown);
        }

        let only_shards = match self.lists_only_own_shards && pending.is_none() {
            true => Box::pin(own_shards(keyspace, &request)).await?,
            false => None,
        };
        let explain = |failure| explain(failure, keyspace, is_read, max_staleness, may_be_ahead);

        let waiting = request.waiting().filter(|_| level.has_leader());
        let is_blocking = waiting.is_some();
        let (unblocked, blocked) =
            is_blocking.then(|| self.store.waiting.enter(self.client)).unzip();
        let Quorum { reads, writes } = self.quorum;
        let mut options = RedisOptions {
            quorum: quorate_node::Quorum { reads, writes },
            unblocked,
            only_shards,
            // A token has no positions of shards. Only a linearizable read certainly shows what its
            // session has seen.
            max_staleness: max_staleness
                .filter(|_| !(self.seen.is_resumed() && keyspace.is_sharded())),
            ..self.seen.options(keyspace_index, keyspace.id(), level)
        };

        let response = if is_blocking {
            let response = Box::pin(keyspace.execute_redis(request, options));
            Box::pin(until_replaced(&self.store, self.client, keyspace, response)).await
        } else {
            let runs_script =
                !level.has_leader() && request.commands().iter().any(Command::runs_script);
            let (response, took) = match pending {
                Some(pending) => keyspace.finish_redis(pending, request, &mut options).await,
                None => keyspace.execute_redis_timed(request, &mut options).await,
            };
            *self.summary.took.get_or_insert_default() += took;
            // A replica without a leader does not measure its commands.
            self.summary.executed += if !level.has_leader() && (is_read || runs_script) {
                took
            } else {
                options.executed
            };
            response
        };
        drop(blocked);

        let RoutedResponse { mut body, seen, failures, .. } = response.map_err(explain)?;
        let failures: Vec<_> =
            failures.into_iter().map(|(position, failure)| (position, explain(failure))).collect();
        self.seen.note_position(keyspace_index, seen);

        // Some shards of a pipeline can fail, while the others reply.
        if let Response::Replies(replies) = &mut body {
            for (position, failure) in failures {
                replies[position] = self.fail(self.summary.part_start + position, failure);
            }
        }
        Ok(body)
    }

    /// Executes commands in order, with one request for successive commands of a keyspace. Commands
    /// without permission are rejected, and the others are executed.
    async fn execute_commands(
        &mut self,
        commands: Vec<Command>,
    ) -> Result<Response, CommandFailure> {
        let keyspace_index = self.databases.index(commands.first().map_or(0, Command::database));
        if commands.iter().all(|command| self.is_for(keyspace_index, command)) {
            return self.execute_in(keyspace_index, Request::Commands(commands)).await;
        }

        // A command is rejected, or the commands use several keyspaces.
        let count = commands.len();
        let mut replies = Vec::with_capacity(count);
        let mut rest = commands.into_iter().peekable();
        let mut reply_budget = None::<ReplyBudget>;
        while let Some(first) = rest.next() {
            if let Some(refusal) =
                self.reject(replies.len(), &first).or_else(|| reply_budget.as_ref()?.refusal())
            {
                replies.push(refusal);
                continue;
            }

            let keyspace_index = self.databases.index(first.database());
            let mut chunk = vec![first];
            while let Some(next) = rest.next_if(|next| self.is_for(keyspace_index, next)) {
                chunk.push(next);
            }

            let chunk_len = chunk.len();
            self.summary.part_start = replies.len();
            match self.execute_in(keyspace_index, Request::Commands(chunk)).await {
                Ok(Response::Replies(mut some)) => {
                    if rest.peek().is_some() {
                        let reply_budget =
                            reply_budget.get_or_insert_with(|| self.store.rules.reply_budget());
                        for reply in &mut some {
                            reply_budget.keep(reply);
                        }
                    }
                    let are_all = some.len() == chunk_len;
                    replies.extend(some);
                    // After a long reply, the connection sends the rest again.
                    if !are_all {
                        break;
                    }
                }
                Ok(_) => unreachable!("commands have replies"),
                Err(failure) => {
                    // Earlier commands are done, and later ones are not started.
                    for position in replies.len()..count {
                        replies.push(self.fail(position, failure));
                    }
                    break;
                }
            }
        }
        Ok(Response::Replies(replies))
    }

    /// Executes commands that take effect atomically, which must be in one keyspace.
    async fn execute_transaction(
        &mut self,
        watched: Vec<Watched>,
        commands: Vec<Command>,
        is_strict: bool,
    ) -> Result<Response, CommandFailure> {
        if Command::are_merged(&commands) {
            // The connection sends the parts again, and the rejection is recorded then.
            if commands.iter().any(|command| self.check(command).is_err()) {
                return Ok(Response::Replies(vec![Reply::NullArray]));
            }
        } else if let Some(refusal) = commands.iter().find_map(|command| self.reject(0, command)) {
            return Ok(Response::Replies(vec![refusal]));
        }
        let databases =
            watched.iter().map(|key| key.database).chain(commands.iter().map(Command::database));
        let mut keyspace_indexes = databases.map(|database| self.databases.index(database));
        let keyspace_index = keyspace_indexes.next().unwrap_or(self.databases.index(0));
        if keyspace_indexes.any(|other| other != keyspace_index) {
            let text = "ERR a transaction cannot use databases of different keyspaces";
            return Ok(Response::Replies(vec![Reply::error(text)]));
        }
        self.execute_in(keyspace_index, Request::Transaction { watched, commands, is_strict }).await
    }
}

impl Session for RedisSession {
    fn user(&self) -> Option<&str> {
        if self.access.is_enabled() { self.access.name() } else { Some(ANYBODY) }
    }

    fn login(&self) -> Option<Login> {
        let identity = self.access.principal.identity()?;
        Some(Login {
            user: identity.name.clone(),
            since: identity.since?,
            password: identity.password_id(),
        })
    }

    fn permit(&self, command: &Command) -> Result<(), CommandFailure> {
        self.access.permit(&self.databases, command)
    }

    fn may_run(&self, database: u16, name: &str) -> bool {
        self.access.has(&self.databases, self.databases.index(database), |rights| {
            rights.may_run(name.as_bytes())
        })
    }

    async fn manage_users(&mut self, database: u16, arguments: &[Bytes]) -> Reply {
        Box::pin(self.execute_acl(database, arguments)).await.unwrap_or_else(|refusal| refusal)
    }

    fn may_administer(&self) -> bool {
        !self.access.is_enabled() || self.access.is(User::is_root)
    }

    fn may_see_others(&self, command: &str) -> bool {
        let auth = self.access.auth();
        let user = self.access.principal.user(&auth);
        user.is_some_and(|user| user.homes.is_empty() && Acl::of(&user.acl).grants(command))
    }

    fn has_own_notifications(&self, database: u16) -> bool {
        let Some(keyspace) = self.databases.get(database) else { return false };
        if self.may_administer() {
            return keyspace.declaration().notifications().is_some();
        }
        let auth = self.access.auth();
        let index = self.databases.index(database);
        self.access
            .principal
            .user(&auth)
            .is_some_and(|user| is_own(&auth, user, &self.databases, index))
            && self.has_rights(keyspace.id(), |rights| rights.can_write_all())
    }

    async fn set_own_notifications(
        &mut self,
        database: u16,
        notifications: Notifications,
    ) -> Result<(), Reply> {
        Box::pin(self.declare_notifications(database, notifications)).await
    }

    fn may_dump(&self, database: u16) -> bool {
        // The dump is of the keyspace that has the database now.
        let databases = self.store.databases(&self.databases.homes);
        !self.access.is_enabled()
            || self.access.find_rights(&databases, databases.index(database)).can_read_all()
    }

    fn is_tenant(&self) -> bool {
        self.access.is(User::is_tenant)
    }

    fn homes(&self) -> Homes {
        self.databases.homes.clone()
    }

    fn first_database(&self) -> u16 {
        self.databases.first()
    }

    async fn enter(&mut self, keyspace: &str) -> Result<(), CommandFailure> {
        // This comes first, so that the response is the same whether or not the keyspace exists.
        let users = self.store.rules.local_view();
        let handle = &self.store.handle;
        let permitted = self.access.principal.permit(
            users.auth(),
            &users,
            access::scope(handle, keyspace),
            &[Need::Admitted],
        );
        // The patterns of a user without a home reach a keyspace by its number and by its name.
        let has_patterns = |user: &User| user.homes.is_empty() && !user.acl.is_empty();
        let is_reached = || {
            self.access.principal.user(users.auth()).is_some_and(has_patterns)
                && handle.declarations().get(keyspace).is_some_and(|it| is_open(users.auth(), it))
        };
        if permitted.is_err() && !is_reached() {
            return Err(CommandFailure::KeyspaceNotPermitted);
        }

        if handle.find_keyspace(keyspace).await?.is_none_or(|found| found.data() != Data::Redis) {
            return Err(RequestFailure::NoKeyspace.into());
        }
        self.move_to(&Homes::new([keyspace.to_owned()].into()));
        Ok(())
    }

    async fn use_channels(&mut self, database: u16) -> Result<GroupId, CommandFailure> {
        self.follow_catalog();
        if self.databases.get(database).is_none() {
            self.store.handle.sync_catalog().await?;
            self.follow_catalog();
        }

        let id = self.databases.get(database).ok_or(RequestFailure::NoKeyspace)?.lineage();
        if !self.has_rights(id, |rights| !rights.is_empty()) {
            return Err(CommandFailure::ChannelNotPermitted);
        }

        let keyspace_index = self.databases.index(database);
        if let Err(failure) = self.check_quotas(keyspace_index, 1) {
            Box::pin(self.pace(keyspace_index, 1, failure)).await;
            let label = Label::named("publish", database);
            self.record_failure(Some(label), "publish", database, Failure::of_command(failure));
            return Err(failure);
        }
        Ok(id)
    }

    #[cold]
    fn on_invalid_command(&self, name: Option<&'static str>, database: u16) {
        let name = name.unwrap_or("other");
        // An anonymous client must not cause a finding.
        let label = self.user().map(|_| Label::named(name, database));
        let failure =
            Failure::refused(RefusalCause::Client, "ERR unknown command or wrong arguments");
        self.record_failure(label, name, database, failure);
    }

    fn on_too_many_connections(&self) {
        outcome::record_refused_user(&self.store.handle, self.user().unwrap_or_default());
    }

    fn on_messages(&self) {
        self.meter.sent_message();
    }

    fn audit(&self, name: &str, database: u16, arguments: &[Bytes], reply: Option<&Reply>) {
        self.count_own_command(name, reply);

        let action = || name.replace('|', " ");
        if let Some(denial) = reply.and_then(Failure::of_denial) {
            // The successes of these commands do not count for a keyspace, so neither does this.
            let keys = audit_targets(name, arguments).cloned().collect();
            return self.record_failure(None, &action(), database, Failure { keys, ..denial });
        }

        let kind = match name {
            "client|pause" | "client|unpause" | "config|set" | "monitor" | "acl|setuser"
            | "acl|deluser" => AuditKind::Change,
            "client|kill" | "sync" => AuditKind::Keyspace,
            _ => return,
        };
        self.store.handle.audit().record(kind, || {
            let targets = audit_targets(name, arguments).map(|name| audit_name(name)).collect();
            let event = self.audit_event(&action(), database, targets);
            AuditEvent { outcome: audit::outcome_of(reply.unwrap_or(&Reply::OK)), ..event }
        });
    }

    fn may_subscribe(&self, topic: &Topic) -> bool {
        self.has_rights(topic.keyspace, |rights| rights.may_subscribe(topic))
    }

    fn may_track(&self, keyspace: GroupId, prefix: &[u8]) -> bool {
        self.has_rights(keyspace, |rights| rights.may_read_prefix(prefix))
    }

    fn may_publish(&self, message: &Message) -> bool {
        self.has_rights(message.keyspace, |rights| rights.may_publish(&message.channel))
    }

    fn leader_elsewhere(&self, database: u16, key: &Bytes, is_read: bool) -> Option<Address> {
        let is_current = self.databases.generation == self.store.handle.generation();
        let newest = (!is_current).then(|| self.store.databases(&self.databases.homes));
        let keyspace = newest.as_ref().unwrap_or(&self.databases).get(database)?;
        let may_be_stale = keyspace.level() != Level::Linearizable || self.max_staleness.is_some();
        if is_read && may_be_stale {
            return None;
        }

        let leader = keyspace.shard_of(key).status().borrow().leader;
        let Some(leader) = leader else { return self.store.address_beyond_minority(keyspace) };
        (leader != self.store.handle.node_id()).then(|| self.store.address(leader)).flatten()
    }

    fn merges_transactions(&self, database: u16) -> bool {
        let Some(declared) = self.databases.declared.get(self.databases.index(database)) else {
            return false;
        };
        // A refused attempt would count for the quota.
        declared.level.has_leader()
            && !declared.is_sharded()
            && declared.quota_requests_per_s.is_none()
    }

    fn argument_bytes(&self, database: u16) -> usize {
        // These are measured: for the update and its rows, and for the parts and locks of a
        // transaction.
        match self.databases.declared.get(self.databases.index(database)) {
            Some(declared) if !declared.level.has_leader() => 512,
            Some(declared) if declared.is_sharded() => 256,
            _ => 64,
        }
    }

    fn list_only_own_shards(&mut self, is_limited: bool) {
        self.lists_only_own_shards = is_limited;
    }

    async fn authenticate(&mut self, user: &Bytes, password: &Bytes) -> Result<(), AuthFailure> {
        let view = self.store.rules.local_view();
        let auth = view.auth();
        if !auth.is_enabled() {
            let is_known =
                user != ANYBODY && str::from_utf8(user).is_ok_and(|name| auth.user(name).is_some());
            return Err(if is_known { AuthFailure::NotEnabled } else { AuthFailure::NotRequired });
        }

        let (Ok(name), Ok(password)) = (str::from_utf8(user), str::from_utf8(password)) else {
            let known = str::from_utf8(user).ok().filter(|name| auth.user(name).is_some());
            let proof = Proof::WrongPassword(known.map(str::to_owned));
            self.record_failed_login(&Principal { address: self.access.principal.address, proof });
            return Err(AuthFailure::Wrong);
        };
        let claim = Claim {
            user: name,
            address: self.access.principal.address,
            attempts: &self.login_attempts,
        };
        let principal = Principal::by_password(
            &self.store.passwords,
            auth,
            claim,
            password.to_owned(),
            PASSWORD_TIMEOUT,
        )
        .await;
        let principal = principal
            .map_err(|_| AuthFailure::CommandFailure(RequestFailure::Overloaded.into()))?;

        let Some(user) = principal.user(auth) else {
            self.record_failed_login(&principal);
            return Err(AuthFailure::Wrong);
        };

        let homes = Homes::new(user.homes.clone());
        // Idle connections of a tenant count, too.
        if let Some(home) =
            self.store.databases(&homes).keyspaces.first().filter(|_| !homes.is_empty())
            && let Err(quota) = home.admit(&mut self.permits, 0)
        {
            let failure = Failure::of_command(CommandFailure::OverQuota(quota));
            let request = self.login_request(&principal, "auth", Some(home));
            outcome::record(request, Outcome::Failed(&failure));
            home.pace_refusal(1).await;
            return Err(AuthFailure::CommandFailure(CommandFailure::OverQuota(quota)));
        }

        self.permits.set_user(principal.name());
        self.meter = self.store.handle.meters().users.of(principal.name());
        self.access.principal = principal;
        self.move_to(&homes);
        Ok(())
    }

    async fn wait_for_replicas(
        &mut self,
        database: u16,
        copies: usize,
        timeout: Option<Duration>,
    ) -> usize {
        let keyspace_index = self.databases.index(database);
        let until = timeout.map(|timeout| Instant::now() + timeout);
        loop {
            let left = until.map(|until| until.saturating_duration_since(Instant::now()));
            let Some(keyspace) = self.databases.keyspaces.get(keyspace_index) else { return 0 };
            let copied =
                keyspace.wait_for_replicas(self.seen.position(keyspace_index), copies, left).await;
            let is_over = left.is_some_and(|left| left.is_zero()) || keyspace.level().has_leader();
            match copied {
                Ok(copied) if copied >= copies || is_over => return copied,
                Ok(_) => {}
                Err(_) => return 0,
            }
        }
    }

    fn quorum(&mut self) -> &mut Quorum {
        &mut self.quorum
    }

    fn max_staleness(&mut self) -> &mut Option<Duration> {
        &mut self.max_staleness
    }

    async fn token(&mut self) -> Result<Bytes, CommandFailure> {
        self.follow_catalog();
        let seen =
            self.seen.for_token(&self.databases.keyspaces, self.store.handle.keyspaces()).await?;
        Ok(Bytes::copy_from_slice(seen.token(self.store.handle.cluster_id()).as_bytes()))
    }

    fn resume(&mut self, token: &[u8]) -> Result<(), Reply> {
        let seen = Seen::decode(token, self.store.handle.cluster_id()).and_then(|seen| {
            self.seen.has_room_for(&seen).then_some(seen).ok_or(BadToken::TooLong)
        });
        self.resume_from(&seen.map_err(|bad| Reply::error(format!("ERR {bad}")))?);
        Ok(())
    }

    #[inline]
    fn begin(&mut self, now: Instant, request: &mut Request) -> Option<(Response, Duration)> {
        self.follow_catalog();
        let Request::Commands(commands) = &*request else { return None };
        let index = self.databases.index(commands.first()?.database());

        // `execute` waits for the end of a pause, and replies to each command that is rejected.
        if !self.has_default_options(index, commands)
            || self.store.handle.pubsub().pause_left(false).is_some()
            || !commands.iter().all(|command| self.is_for(index, command))
        {
            return None;
        }
        let follow_up = match self.admit(index, request) {
            Ok(follow_up) => follow_up,
            refused => {
                self.begun = Some((index, refused));
                return None;
            }
        };

        let position = self.seen.session_position(index);
        let (mut response, took) =
            match self.databases.keyspaces[index].begin_redis(now, request, position) {
                Ok(done) => done,
                Err(pending) => {
                    self.begun = Some((index, Ok(follow_up)));
                    self.pending = Some(pending);
                    return None;
                }
            };

        if follow_up.is_some()
            || !self.try_record_successes(index, request.commands(), &response, took)
        {
            self.summary.begin(request);
            self.summary.took = Some(took);
            self.summary.executed = took;
            self.finish(index, follow_up, false, &mut response);
            self.record_response(Ok(&response));
        }
        Some((response, took))
    }

    async fn execute(&mut self, request: Request) -> Result<Response, CommandFailure> {
        self.summary.begin(&request);
        let is_merged = Command::are_merged(request.commands());
        let response = match self.begun.take() {
            Some((index, admission)) => self.execute_admitted(index, request, admission).await,
            None if request.waiting().is_some() => {
                Box::pin(self.wait_while_permitted(request)).await
            }
            None => self.execute_any(request).await,
        };

        if is_merged && is_sent_separately(response.as_ref()) {
            self.summary.clear();
        } else {
            self.record_response(response.as_ref());
        }
        response
    }
}

/// Whether the connection sends the parts of merged transactions again after this response. No
/// client gets it, so it does not count.
fn is_sent_separately(response: Result<&Response, &CommandFailure>) -> bool {
    match response {
        Ok(Response::Replies(replies)) => !matches!(replies[..], [Reply::Array(_)]),
        Ok(Response::Watching(_)) => false,
        Err(failure) => matches!(failure, CommandFailure::OverQuota(_)),
    }
}

/// The arguments of a server command that the audit log shows. Values and rules can be passwords.
fn audit_targets<'a>(
    name: &str,
    arguments: &'a [Bytes],
) -> impl Iterator<Item = &'a Bytes> + use<'a> {
    let (step, count) = match name {
        "config|set" => (2, usize::MAX),
        "acl|setuser" => (1, 1),
        "acl|deluser" => (1, usize::MAX),
        _ => (1, 0),
    };
    arguments.iter().skip(2).step_by(step).take(count)
}

/// Converts a failure to the client's error. `may_be_ahead`: the node may lack what the session has
/// seen.
fn explain(
    failure: RequestFailure,
    keyspace: &Keyspace,
    is_read: bool,
    requested: Option<Duration>,
    may_be_ahead: bool,
) -> CommandFailure {
    let max_staleness = requested.or(keyspace.max_staleness().filter(|_| is_read));
    let lacks_leader = |shard: &ShardHandle| shard.status().borrow().leader.is_none();
    let has_no_leader = || keyspace.level().has_leader() && keyspace.shards().any(lacks_leader);
    match (failure, max_staleness) {
        (
            RequestFailure::NotApplied | RequestFailure::NoLeader | RequestFailure::NoMajority,
            Some(max_staleness),
        ) => CommandFailure::TooStale { max_staleness },
        (RequestFailure::NoKeyspace, _) => CommandFailure::KeyspaceReplaced,
        (RequestFailure::NotApplied, _) if may_be_ahead => CommandFailure::BehindSession,
        (RequestFailure::NotApplied, _) if has_no_leader() => RequestFailure::NoLeader.into(),
        (failure, _) => failure.into(),
    }
}

/// Returns when the keyspace serves no clients, and no conversion has replaced it.
async fn ended(mut keyspace: Keyspace) {
    loop {
        keyspace.retired().await;
        let Some(successor) = keyspace.successor() else { return };
        keyspace = successor;
    }
}

/// Waits for the response to a blocking command, which ends when its keyspace is deleted.
async fn until_replaced(
    store: &Inner,
    client: u64,
    keyspace: &Keyspace,
    mut response: impl Future<Output = Result<RoutedResponse, RequestFailure>> + Unpin,
) -> Result<RoutedResponse, RequestFailure> {
    tokio::select! {
        biased;
        response = &mut response => return response,
        () = ended(keyspace.clone()) => store.waiting.unblock(client),
    };
    // The shards of a purged keyspace do not respond.
    let response = tokio::time::timeout(store.handle.timing().request_timeout(), response).await;
    response.unwrap_or(Err(RequestFailure::NoKeyspace))
}
