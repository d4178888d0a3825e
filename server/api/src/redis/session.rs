//! A connection's session: its user, what it has seen, and how its commands get to their keyspaces.

use super::Inner;
use super::databases::{self, Databases};
use super::own_shards::own_shards;
use super::rights::{self, Rules};
use super::seen::SeenKeyspaces;
use crate::passwords::{Claim, PASSWORD_TIMEOUT};
use crate::session::Seen;
use quorate_driver::{Keyspace, RedisOptions, ReplyBudget, RequestFailure, RoutedResponse};
use quorate_kv::{Auth, By};
use quorate_node::declaration::{DATABASES_MAX, Level};
use quorate_redis_data::pubsub::Topic;
use quorate_redis_data::{Command, Request, ResourceLimit, Response, Watched};
use quorate_redis_server::{Address, AuthFailure, Client, CommandFailure, Login, Quorum, Session};
use quorate_resp::Reply;
use quorate_types::Bytes;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};
/// How often a paused client checks whether it may continue.
const RESUME_INTERVAL: Duration = Duration::from_millis(100);
/// The user name while access control is disabled.
const ANYBODY: &str = "default";

pub struct RedisSession {
    pub(super) store: Arc<Inner>,
    client: u64,
    /// The client's address.
    address: IpAddr,
    login: Option<Login>,
    /// The number of login attempts that have not succeeded, for [`Claim`].
    login_attempts: AtomicU64,
    /// As of the last request. `seen` refers to the positions of its keyspaces.
    databases: Arc<Databases>,
    seen: SeenKeyspaces,
    /// The client's quorum, which overrides the declared one in keyspaces without a leader.
    quorum: Quorum,
    /// The maximum staleness of reads that the client requests in keyspaces with a leader.
    max_staleness: Option<Duration>,
    lists_only_own_shards: bool,
}

impl RedisSession {
    pub(super) fn new(store: Arc<Inner>, client: &Client) -> RedisSession {
        let (id, address) = (client.id, client.address.ip());
        RedisSession { client: id, address, ..RedisSession::of(store, client.certificate_name.as_deref()) }
    }

    /// A session for this user, and for a client that never blocks.
    pub(super) fn of(store: Arc<Inner>, user: Option<&str>) -> RedisSession {
        let databases = store.databases();
        let seen = SeenKeyspaces::new(databases.keyspaces.len());
        let login = user.and_then(|name| login(store.rules.local_view().auth(), name));
        RedisSession {
            store,
            client: 0,
            address: Ipv4Addr::UNSPECIFIED.into(),
            login,
            login_attempts: AtomicU64::new(0),
            databases,
            seen,
            quorum: Quorum::default(),
            max_staleness: None,
            lists_only_own_shards: false,
        }
    }

    /// The user of the connection, if it is still valid for these rules.
    fn known(&self, auth: &Auth) -> Option<&str> {
        if !auth.is_enabled() {
            return Some(ANYBODY);
        }
        self.login.as_ref().filter(|login| accepts(auth, login)).map(|login| &*login.user)
    }

    /// The user for permission checks; `None` while access control is disabled.
    ///
    /// # Errors
    /// The front end only accepts commands after authentication, but the rules may have changed since.
    fn by(&self, auth: &Auth) -> Result<Option<By>, CommandFailure> {
        if !auth.is_enabled() {
            return Ok(None);
        }
        let name = self.known(auth).ok_or(CommandFailure::KeyNotPermitted)?.to_owned();
        Ok(Some(By::User { name, auth_revision: auth.revision() }))
    }

    /// What the session has seen of a database, if its keyspace has no leader and other nodes may lack any of it.
    pub(crate) fn seen_updates(&self, database: u16) -> Seen {
        let keyspace_index = self.databases.index(database);
        let name = self.databases.get(database).map_or("", Keyspace::name);
        self.seen.of_leaderless(keyspace_index, name)
    }

    /// The session continues another one, which has seen this.
    pub(crate) fn resume_from(&mut self, seen: &Seen) {
        self.follow_catalog();
        self.seen.resume(&self.store.handle, &self.databases.keyspaces, seen);
    }

    /// Uses the newest catalog of this node.
    fn follow_catalog(&mut self) {
        if self.databases.generation != self.store.handle.generation() {
            let before = std::mem::replace(&mut self.databases, self.store.databases());
            self.seen.rearrange(&before.keyspaces, &self.databases.keyspaces);
        }
    }

    /// Whether the catalog of this node may be too old to decide which keyspace gets `request`.
    fn needs_catalog(&self, request: &Request) -> bool {
        // Database 0 changes hands only when all members know it.
        self.databases.at_risk(request) > 1
            || request.commands().iter().any(|command| self.databases.get(command.database()).is_none())
    }

    async fn update_catalog(&mut self, request: &Request) -> Result<(), RequestFailure> {
        if request.commands().iter().any(|command| self.databases.get(command.database()).is_none()) {
            self.store.handle.sync_catalog().await?;
        } else {
            self.are_still_selected(self.databases.at_risk(request)).await?;
        }
        self.follow_catalog();
        Ok(())
    }

    /// Whether the databases with these bits are still in the keyspaces that this session knows.
    async fn are_still_selected(&self, bits: u16) -> Result<bool, RequestFailure> {
        for number in databases::numbers(bits) {
            let Some(keyspace) = self.databases.get(number) else { continue };
            if !self.store.handle.is_still_selected(number, keyspace).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Executes a request in one keyspace, which shows at least what the session has seen there.
    async fn execute_in(
        &mut self,
        keyspace_index: usize,
        request: Request,
    ) -> Result<Response, CommandFailure> {
        let keyspace = self.databases.keyspaces.get(keyspace_index).ok_or(RequestFailure::NoKeyspace)?;
        let (level, is_read, at_risk) =
            (keyspace.level(), request.is_read(), self.databases.at_risk(&request));
        let may_be_ahead = self.seen.may_be_ahead(keyspace_index, level, is_read);
        let max_staleness = self.max_staleness.filter(|_| is_read);
        if max_staleness.is_some() && !level.has_leader() {
            return Err(CommandFailure::StalenessUnknown);
        }
        let only_shards = match self.lists_only_own_shards {
            true => own_shards(&self.store.handle, keyspace, &request).await?,
            false => None,
        };
        let explain = |failure| explain(failure, keyspace, is_read, max_staleness, may_be_ahead);
        let waiting = request.waiting().filter(|_| level.has_leader());
        let may_wait = waiting.is_some();
        let (unblocked, _blocked) = may_wait.then(|| self.store.waiting.enter(self.client)).unzip();
        let Quorum { reads, writes } = self.quorum;
        let options = RedisOptions {
            seen: self.seen.position(keyspace_index),
            max_staleness,
            updates: self.seen.updates(keyspace_index, level),
            quorum: quorate_node::Quorum { reads, writes },
            unblocked,
            only_shards,
        };
        let (name, len_bytes, begun) = (name(&request), request.len_bytes(), Instant::now());
        let response = keyspace.execute_redis(request, options).await;
        if !may_wait {
            self.store.slow.call_ended(&self.store.handle, name, begun.elapsed(), len_bytes);
        }
        let RoutedResponse { mut body, seen, failures } = response.map_err(explain)?;
        let may_have_moved =
            at_risk > 1 || at_risk > 0 && self.databases.generation != self.store.handle.generation();
        if may_have_moved && Box::pin(self.are_still_selected(at_risk)).await != Ok(true) {
            // The write may be in a database that another keyspace hides now.
            return Err(RequestFailure::TimedOut.into());
        }
        self.seen.note_position(keyspace_index, seen);
        if let Response::Replies(replies) = &mut body {
            failures.into_iter().for_each(|(position, failure)| replies[position] = explain(failure).reply());
        }
        Ok(body)
    }

    /// Checks whether the command is allowed and needs only one keyspace.
    ///
    /// # Errors
    /// The error reply, if not.
    fn admit(&self, rules: &Rules<'_>, command: &Command) -> Result<(), Reply> {
        rules.permit(command).map_err(|refusal| refusal.reply())?;
        if command.spec().may_take_memory() && self.store.handle.disk_is_low() {
            self.store.count_refusal(command.database(), quorate_node::RefusalCause::Disk);
            return Err(CommandFailure::DiskAlmostFull.reply());
        }
        let keyspace_index = |number| {
            Some(self.databases.index(u16::try_from(number).ok().filter(|number| *number < DATABASES_MAX)?))
        };
        let here = self.databases.index(command.database());
        match command.other_database().and_then(keyspace_index) {
            Some(there) if there != here => Err(Reply::error(
                "ERR that database is in another keyspace: read the value and write it there instead",
            )),
            _ => Ok(()),
        }
    }

    /// Whether the command is allowed, and belongs to this keyspace.
    fn is_for(&self, keyspace_index: usize, rules: &Rules<'_>, command: &Command) -> bool {
        // A command is refused later, and must count only once.
        let lacks_space = command.spec().may_take_memory() && self.store.handle.disk_is_low();
        !lacks_space
            && self.databases.index(command.database()) == keyspace_index
            && self.admit(rules, command).is_ok()
    }

    /// Executes commands in order, with one request for successive commands of a keyspace. Commands without permission
    /// are rejected, and the others are executed.
    async fn execute_commands(
        &mut self,
        rules: &Rules<'_>,
        commands: Vec<Command>,
    ) -> Result<Response, CommandFailure> {
        let keyspace_index = self.databases.index(commands.first().map_or(0, Command::database));
        if commands.iter().all(|command| self.is_for(keyspace_index, rules, command)) {
            return self.execute_in(keyspace_index, Request::Commands(commands)).await;
        }
        let count = commands.len();
        let mut replies = Vec::with_capacity(count);
        let (mut rest, mut reply_budget) = (commands.into_iter().peekable(), None::<ReplyBudget>);
        while let Some(first) = rest.next() {
            if let Some(refusal) =
                self.admit(rules, &first).err().or_else(|| reply_budget.as_ref()?.refusal())
            {
                replies.push(refusal);
                continue;
            }
            let keyspace_index = self.databases.index(first.database());
            let mut chunk = vec![first];
            while let Some(next) = rest.next_if(|next| self.is_for(keyspace_index, rules, next)) {
                chunk.push(next);
            }
            let chunk_len = chunk.len();
            match self.execute_in(keyspace_index, Request::Commands(chunk)).await {
                Ok(Response::Replies(mut some)) => {
                    if rest.peek().is_some() {
                        let reply_budget =
                            reply_budget.get_or_insert_with(|| self.store.rules.reply_budget());
                        some.iter_mut().for_each(|reply| reply_budget.keep(reply));
                    }
                    let are_all = some.len() == chunk_len;
                    replies.extend(some);
                    if !are_all {
                        break;
                    }
                }
                Ok(_) => unreachable!("commands have replies"),
                Err(failure) => {
                    // Earlier commands are done, and later ones are not started.
                    replies.resize(count, failure.reply());
                    break;
                }
            }
        }
        Ok(Response::Replies(replies))
    }

    /// Executes commands that take effect atomically, which must be in one keyspace.
    async fn execute_transaction(
        &mut self,
        rules: &Rules<'_>,
        watched: Vec<Watched>,
        commands: Vec<Command>,
    ) -> Result<Response, CommandFailure> {
        if let Some(refusal) = commands.iter().find_map(|command| self.admit(rules, command).err()) {
            return Ok(Response::Replies(vec![refusal]));
        }
        let databases = watched.iter().map(|key| key.database).chain(commands.iter().map(Command::database));
        let mut keyspace_indexes = databases.map(|database| self.databases.index(database));
        let keyspace_index = keyspace_indexes.next().unwrap_or(self.databases.index(0));
        if keyspace_indexes.any(|other| other != keyspace_index) {
            let text = "ERR a transaction cannot use databases of different keyspaces";
            return Ok(Response::Replies(vec![Reply::error(text)]));
        }
        self.execute_in(keyspace_index, Request::Transaction { watched, commands }).await
    }
}

/// The request's name in the slow log.
fn name(request: &Request) -> &'static str {
    match request {
        Request::Commands(commands) => commands.first().map_or("", |command| command.spec().name),
        Request::Transaction { .. } => "exec",
        _ => "other",
    }
}

impl Session for RedisSession {
    fn user(&self) -> Option<&str> {
        self.known(self.store.rules.local_view().auth())
    }

    fn login(&self) -> Option<&Login> {
        self.login.as_ref()
    }

    fn permit(&self, command: &Command) -> Result<(), CommandFailure> {
        let view = self.store.rules.local_view();
        Rules { view: &view, by: self.by(view.auth())? }.permit(command)
    }

    fn may_administer(&self) -> bool {
        let view = self.store.rules.local_view();
        let by = self.by(view.auth());
        by.is_ok_and(|by| by.is_none_or(|by| rights::has_all(&view, &by, true)))
    }

    fn may_subscribe(&self, topic: &Topic) -> bool {
        let view = self.store.rules.local_view();
        self.by(view.auth()).is_ok_and(|by| by.is_none_or(|by| rights::may_subscribe(&view, &by, topic)))
    }

    fn may_publish(&self, channel: &Bytes) -> bool {
        let view = self.store.rules.local_view();
        self.by(view.auth()).is_ok_and(|by| by.is_none_or(|by| rights::may_publish(&view, &by, channel)))
    }

    fn leader_elsewhere(&self, (database, key): (u16, &Bytes), is_read: bool) -> Option<Address> {
        let is_current = self.databases.generation == self.store.handle.generation();
        let newest = (!is_current).then(|| self.store.databases());
        let keyspace = newest.as_ref().unwrap_or(&self.databases).get(database)?.route(key);
        let may_be_stale = keyspace.level() != Level::Linearizable || self.max_staleness.is_some();
        if is_read && may_be_stale {
            return None;
        }
        let leader = keyspace.status().borrow().leader;
        let Some(leader) = leader else { return self.store.address_beyond_minority(&keyspace) };
        (leader != self.store.handle.node_id()).then(|| self.store.address(leader)).flatten()
    }

    fn list_only_own_shards(&mut self, is_limited: bool) {
        self.lists_only_own_shards = is_limited;
    }

    async fn authenticate(&mut self, user: &Bytes, password: &Bytes) -> Result<(), AuthFailure> {
        let view = self.store.rules.local_view();
        let auth = view.auth();
        if !auth.is_enabled() {
            return Err(AuthFailure::NotRequired);
        }
        let (Ok(name), Ok(password)) = (str::from_utf8(user), str::from_utf8(password)) else {
            return Err(AuthFailure::Wrong);
        };
        let hash = auth.user(name).and_then(|user| user.password_hash.clone());
        let claimed = Claim { user: name, address: self.address, attempts: &self.login_attempts };
        match self.store.passwords.matches(claimed, password.to_owned(), hash, PASSWORD_TIMEOUT).await {
            Ok(true) => {
                self.login = login(auth, name);
                Ok(())
            }
            Ok(false) => {
                tracing::info!(user = name, "login failed: wrong password");
                Err(AuthFailure::Wrong)
            }
            Err(_) => Err(AuthFailure::CommandFailure(RequestFailure::Overloaded.into())),
        }
    }

    async fn wait_for_replicas(&mut self, database: u16, copies: usize, timeout: Option<Duration>) -> usize {
        let keyspace_index = self.databases.index(database);
        let until = timeout.map(|timeout| Instant::now() + timeout);
        loop {
            let left = until.map(|until| until.saturating_duration_since(Instant::now()));
            let Some(keyspace) = self.databases.keyspaces.get(keyspace_index) else { return 0 };
            let copied = keyspace.wait_for_replicas(self.seen.position(keyspace_index), copies, left).await;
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
        let seen = self.seen.for_token(&self.databases.keyspaces).await?;
        Ok(Bytes::copy_from_slice(seen.token(self.store.handle.cluster_id()).as_bytes()))
    }

    fn resume(&mut self, token: &[u8]) -> Result<(), Reply> {
        let seen = Seen::decode(token, self.store.handle.cluster_id());
        self.resume_from(&seen.map_err(|bad| Reply::error(format!("ERR {bad}")))?);
        Ok(())
    }

    async fn execute(&mut self, mut request: Request) -> Result<Response, CommandFailure> {
        if let Request::Commands(commands) | Request::Transaction { commands, .. } = &mut request
            && self.store.handle.disk_is_low()
        {
            commands.iter_mut().for_each(|command| command.note_resource_limit(ResourceLimit::Disk));
        }
        if let Request::Requeue { command, .. } = &request {
            // This needs no permission: the user may have lost it, and must not keep what was taken.
            return self.execute_in(self.databases.index(command.database()), request).await;
        }
        while let Some(left) = self.store.handle.pubsub().pause_left(request.is_read()) {
            tokio::time::sleep(left.min(RESUME_INTERVAL)).await;
        }
        self.follow_catalog();
        if self.needs_catalog(&request) {
            Box::pin(self.update_catalog(&request)).await?;
        }
        let view = self.store.rules.local_view();
        let rules = Rules { view: &view, by: self.by(view.auth())? };
        match request {
            Request::Commands(commands) => self.execute_commands(&rules, commands).await,
            Request::Watch(keys) => {
                rules.may_watch(keys.iter().map(|(_, key)| key))?;
                let keyspace_index = keys.first().map_or(0, |(database, _)| self.databases.index(*database));
                self.execute_in(keyspace_index, Request::Watch(keys)).await
            }
            Request::Transaction { watched, commands } => {
                rules.may_watch(watched.iter().map(|watched| &watched.key))?;
                self.execute_transaction(&rules, watched, commands).await
            }
            Request::Requeue { .. } => unreachable!("it was executed above"),
        }
    }
}

/// Converts a failure to the client's error. `may_be_ahead`: the node may lack what the session has seen.
fn explain(
    failure: RequestFailure,
    keyspace: &Keyspace,
    is_read: bool,
    requested: Option<Duration>,
    may_be_ahead: bool,
) -> CommandFailure {
    let max_staleness = requested.or(keyspace.max_staleness().filter(|_| is_read));
    let lacks_leader = |shard: Keyspace| shard.status().borrow().leader.is_none();
    let has_no_leader = || keyspace.level().has_leader() && keyspace.shards().any(lacks_leader);
    match (failure, max_staleness) {
        (
            RequestFailure::NotApplied | RequestFailure::NoLeader | RequestFailure::NoMajority,
            Some(max_staleness),
        ) => CommandFailure::TooStale { max_staleness },
        (RequestFailure::NotApplied, _) if may_be_ahead => CommandFailure::BehindSession,
        (RequestFailure::NotApplied, _) if has_no_leader() => RequestFailure::NoLeader.into(),
        (failure, _) => failure.into(),
    }
}

fn login(auth: &Auth, name: &str) -> Option<Login> {
    auth.user(name).map(|user| Login { user: name.to_owned(), since: user.since })
}

/// Whether a login is still valid.
pub(super) fn accepts(auth: &Auth, login: &Login) -> bool {
    !auth.is_enabled() || auth.user(&login.user).is_some_and(|user| user.since == login.since)
}
