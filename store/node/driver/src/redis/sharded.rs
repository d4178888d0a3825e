//! Requests to a keyspace with shards, or without a leader. They go to the shards that contain their keys. Without a
//! leader, they can belong to a session.

use super::RedisOptions;
use super::ReplyBudget;
use crate::keyspace::{Keyspace, RequestOptions};
use futures_util::future::{join_all, try_join_all};
use quorate_node::{FanOut, Optimistic, Progress, Quorum, RedisResponse, ShardMap};
use quorate_redis_data::{Command, Group, MissingKeys, ProcessMemory, Request, Response, Watched};
use quorate_resp::Reply;
use quorate_types::{Bytes, LogIndex, RequestFailure, VersionVector};
use std::collections::BTreeMap;
use std::sync::Once;

/// The memory for the replies to commands that arrived together, if the node has enough.
const REPLIES_MAX_BYTES: usize = 768 << 20;

/// A session's position in a keyspace without a leader: for each shard, the updates that it has seen and that other
/// nodes may lack.
pub type SeenUpdates = BTreeMap<usize, VersionVector>;

impl Keyspace {
    /// Whether the keyspace is sharded.
    #[must_use]
    pub fn is_sharded(&self) -> bool {
        self.declaration().is_sharded()
    }

    /// The memory that this node has for the replies to commands that arrived together.
    #[must_use]
    pub fn reply_budget(&self) -> ReplyBudget {
        let process = self.node.config.memory_meter.as_ref().and_then(|meter| meter.last_measured());
        ReplyBudget::new(process.map_or(usize::MAX, ProcessMemory::replies_max_bytes).min(REPLIES_MAX_BYTES))
    }

    fn shard_map(&self) -> ShardMap {
        ShardMap { count: self.shards.len(), have_leaders: self.level().has_leader() }
    }

    /// Executes commands of a Redis client that arrived together, in all shards at the same time. Each shard executes
    /// its commands in order. Returns the outcome of each command.
    pub async fn execute_each(
        &self,
        commands: Vec<Command>,
        RedisOptions { quorum, updates: mut session, .. }: RedisOptions<'_>,
    ) -> Vec<Result<Reply, RequestFailure>> {
        let (begun_at, shards) = (self.node.clock.now(), self.shard_map());
        let (mut outcomes, mut apart) = (Vec::with_capacity(commands.len()), Vec::new());
        let reply_budget = &self.reply_budget();
        for command in commands {
            if !shards.flushes_all_shards(&command) && !shards.spans_shards(&command) {
                apart.push(command);
                continue;
            }
            // The commands before and after it may use the same keys.
            let before = std::mem::take(&mut apart);
            outcomes.extend(self.execute_apart(before, quorum, reply_budget, session.as_deref_mut()).await);
            let mut outcome = match reply_budget.refusal() {
                Some(refusal) => Ok(refusal),
                None => self.execute_cross_shard(command).await,
            };
            outcome.iter_mut().for_each(|reply| reply_budget.keep(reply));
            outcomes.push(outcome);
        }
        outcomes.extend(self.execute_apart(apart, quorum, reply_budget, session).await);
        let answered = outcomes.iter().filter(|outcome| outcome.is_ok()).count();
        self.count(begun_at, answered, true);
        self.count(begun_at, outcomes.len() - answered, false);
        outcomes
    }

    /// Executes a command whose keys are in several shards.
    async fn execute_cross_shard(&self, command: Command) -> Result<Reply, RequestFailure> {
        if self.shard_map().flushes_all_shards(&command) {
            // If a shard did not respond, the others would stay locked until the deadline.
            let count = Command::parse(vec![Bytes::from_static(b"DBSIZE")], command.database());
            let count = vec![count.expect("the command exists")];
            self.execute_apart(count, Quorum::default(), &self.reply_budget(), None).await.swap_remove(0)?;
        }
        let request = Request::Commands(vec![command]);
        let response = if let Some(begun) = self.begin_optimistic(&request) {
            self.execute_optimistically(begun).await?
        } else {
            match self.shard_map().place(request) {
                Err(refusal) => return Ok(refusal),
                Ok((position, request)) => {
                    self.shard_at(position).execute_once(request, RedisOptions::default()).await?.body
                }
            }
        };
        Ok(only_reply(response))
    }

    fn begin_optimistic(&self, request: &Request) -> Option<(Optimistic, Vec<Request>)> {
        Optimistic::begin_if_needed(request, self.shard_map()).filter(|_| self.level().has_leader())
    }

    /// Whether a shard may refuse these commands with [`MissingKeys`].
    fn may_miss_keys(&self, commands: &[Command]) -> bool {
        let is_script = |command: &Command| command.spec().group == Group::Script;
        self.is_sharded() && self.level().has_leader() && commands.iter().any(is_script)
    }

    /// Executes a request that its shard has refused with [`MissingKeys`].
    async fn execute_with_missing_keys(&self, request: &Request) -> Result<Response, RequestFailure> {
        static WARNING: Once = Once::new();
        WARNING.call_once(|| {
            tracing::warn!(
                keyspace = self.name(),
                "a script uses keys in other shards without declaring them, which is slow: put the same {{tag}} into \
                 the names of its keys. This is logged only once"
            );
        });
        match Optimistic::begin(request, self.shard_map()) {
            // It is rare, and its future is large.
            Some(begun) => Box::pin(self.execute_optimistically(begun)).await,
            None => Ok(Response::Replies(vec![MissingKeys::reply()])),
        }
    }

    /// Executes a request that needs the values of several shards at once.
    async fn execute_optimistically(
        &self,
        (mut optimistic, mut requests): (Optimistic, Vec<Request>),
    ) -> Result<Response, RequestFailure> {
        let deadline = self.deadline(RequestOptions::default());
        let send = async |request: Request| {
            let (can_repeat, position) =
                (request.can_repeat(), request.key().map_or(0, |key| self.shard_map().of(key)));
            match self.shard_at(position).execute_once(request, RedisOptions::default()).await {
                Err(failure) if can_repeat && failure.may_be_done() => Err(RequestFailure::NotApplied),
                response => Ok(response?.body),
            }
        };
        loop {
            // A script may take as long as it needs, but then it is not repeated.
            if matches!(requests.first(), Some(Request::Watch(_))) && self.node.clock.now() >= deadline {
                return Err(RequestFailure::NotApplied);
            }
            match optimistic.on_responses(try_join_all(requests.into_iter().map(send)).await?) {
                Progress::Send(next) => requests = next,
                Progress::Done(response, messages) => {
                    messages.iter().for_each(|message| _ = self.node.shared.pubsub.publish(message));
                    return Ok(response);
                }
            }
        }
    }

    /// Watches keys in several shards. The response is an error if one of them is busy.
    async fn watch_apart(&self, keys: Vec<(u16, Bytes)>) -> Result<Response, RequestFailure> {
        let mut shards: BTreeMap<usize, Vec<(u16, Bytes)>> = BTreeMap::new();
        for key in keys {
            shards.entry(self.shard_map().of(&key.1)).or_default().push(key);
        }
        let watch = async |(position, keys)| {
            let request = Request::Watch(keys);
            Ok::<_, RequestFailure>(
                self.shard_at(position).execute_once(request, RedisOptions::default()).await?.body,
            )
        };
        let mut all: Vec<Watched> = Vec::new();
        for response in try_join_all(shards.into_iter().map(watch)).await? {
            match response {
                Response::Watching(watched) => all.extend(watched),
                refusal => return Ok(refusal),
            }
        }
        Ok(Response::Watching(all))
    }

    /// Executes commands that each concern one shard, or all of them.
    async fn execute_apart(
        &self,
        commands: Vec<Command>,
        quorum: Quorum,
        reply_budget: &ReplyBudget,
        mut session: Option<&mut SeenUpdates>,
    ) -> Vec<Result<Reply, RequestFailure>> {
        let mut fan_out = FanOut::new(commands, self.shard_map());
        let execute = |(position, commands)| {
            let mut seen = seen_in(session.as_deref(), position);
            async move {
                let outcomes =
                    self.shard_at(position).execute_in_order(commands, quorum, reply_budget, &mut seen).await;
                (position, outcomes, seen)
            }
        };
        let done = join_all(fan_out.take_commands().into_iter().map(execute)).await;
        let mut outcomes = BTreeMap::new();
        for (position, outcome, seen) in done {
            outcomes.insert(position, outcome);
            note(session.as_deref_mut(), position, seen);
        }
        fan_out.merge(&outcomes)
    }

    /// Adds everything to the session that a read on this node would show now.
    ///
    /// # Errors
    /// [`RequestFailure`] if a shard does not respond. Then the session is as before.
    pub async fn note_updates(&self, session: &mut SeenUpdates) -> Result<(), RequestFailure> {
        let shards = (0..self.shards.len()).map(|position| {
            let mut seen = seen_in(Some(session), position);
            async move {
                let nothing = Request::Commands(Vec::new());
                self.shard_at(position).execute_after(nothing, RedisOptions::default(), &mut seen).await?;
                Ok::<_, RequestFailure>((position, seen))
            }
        });
        for (position, seen) in try_join_all(shards).await? {
            note(Some(session), position, seen);
        }
        Ok(())
    }

    /// A chunk of the data of one of [`Keyspace::shards`], and whether it is the last one. All chunks of a backup are
    /// from one state.
    ///
    /// # Errors
    /// [`RequestFailure::Loading`] if this state is gone: begin again with another number. Any other [`RequestFailure`]
    /// if no node responds.
    pub async fn read_rows(&self, backup: u64, chunk: u64) -> Result<(Bytes, bool), RequestFailure> {
        let request = Request::ReadRows { backup, chunk };
        match self.execute_once(request, RedisOptions::default()).await?.body {
            Response::Rows { rows, is_last } => Ok((rows, is_last)),
            _ => Err(RequestFailure::Loading),
        }
    }

    fn shard_at(&self, position: usize) -> Keyspace {
        Keyspace { position, ..self.clone() }
    }

    /// Executes a request in this shard once it has what the session has seen. Then the session has seen the response,
    /// too.
    async fn execute_after(
        &self,
        request: Request,
        options: RedisOptions<'_>,
        seen: &mut Option<VersionVector>,
    ) -> Result<RedisResponse, RequestFailure> {
        let Some(version) = seen else { return self.execute_once(request, options).await };
        let request = Request::Session { seen: version.clone(), request: Box::new(request) };
        let RedisResponse { body, seen: position } = self.execute_once(request, options).await?;
        let Response::Session { shown, response } = body else {
            return Ok(RedisResponse { body, seen: position });
        };
        *version = shown;
        Ok(RedisResponse { body: *response, seen: position })
    }

    async fn execute_in_order(
        &self,
        commands: Vec<Command>,
        quorum: Quorum,
        reply_budget: &ReplyBudget,
        seen: &mut Option<VersionVector>,
    ) -> Vec<Result<Reply, RequestFailure>> {
        let (count, mut rest) = (commands.len(), commands);
        let (mut outcomes, mut has_missed_keys) = (Vec::with_capacity(count), false);
        while outcomes.len() < count {
            if let Some(refusal) = reply_budget.refusal() {
                outcomes.resize(count, Ok(refusal));
                break;
            }
            let done = outcomes.len();
            // After a long reply, the rest is left for another request.
            let may_stop = rest.iter().skip(1).any(|command| command.spec().may_be_costly());
            let may_miss_keys = self.may_miss_keys(&rest);
            let sent = if has_missed_keys {
                // The next ones may be refused as well.
                rest[..1].to_vec()
            } else if may_stop || may_miss_keys {
                rest.clone()
            } else {
                std::mem::take(&mut rest)
            };
            let request = Request::Commands(sent);
            let options = RedisOptions { quorum, ..RedisOptions::default() };
            match self.execute_after(request, options, seen).await {
                Ok(RedisResponse { body: Response::Replies(mut replies), .. }) => {
                    assert!(!replies.is_empty(), "the first command is always executed");
                    // The shard has executed neither such a script nor the commands after it.
                    let script = replies.iter().position(|reply| may_miss_keys && MissingKeys::is(reply));
                    replies.truncate(script.unwrap_or(usize::MAX));
                    rest.drain(..replies.len().min(rest.len()));
                    outcomes.extend(replies.into_iter().map(Ok));
                    if script.is_some() {
                        has_missed_keys = true;
                        let request = Request::Commands(vec![rest.remove(0)]);
                        match self.execute_with_missing_keys(&request).await {
                            Ok(response) => outcomes.push(Ok(only_reply(response))),
                            Err(failure) => outcomes.resize(count, Err(failure)),
                        }
                    }
                }
                Ok(_) => unreachable!("commands have replies"),
                Err(failure) => outcomes.resize(count, Err(failure)),
            }
            outcomes[done..].iter_mut().flatten().for_each(|reply| reply_budget.keep(reply));
        }
        outcomes
    }

    /// Executes a request in a keyspace with shards or without a leader.
    pub(super) async fn execute_in_shards(
        &self,
        request: Request,
        options: RedisOptions<'_>,
    ) -> Result<RedisResponse, RequestFailure> {
        let shards = self.shard_map();
        let waits = shards.have_leaders && request.waiting().is_some();
        let response = |body| RedisResponse { body, seen: LogIndex(0) };
        let request = match request {
            Request::Commands(commands) if self.is_sharded() && !waits => {
                let outcomes = self.execute_each(commands, options).await;
                let replies = outcomes.into_iter().collect::<Result<Vec<Reply>, _>>()?;
                return Ok(response(Response::Replies(replies)));
            }
            Request::Watch(keys) if shards.have_leaders => {
                return Ok(response(self.watch_apart(keys).await?));
            }
            request => request,
        };
        if let Some(begun) = self.begin_optimistic(&request).filter(|_| !waits) {
            return Ok(response(self.execute_optimistically(begun).await?));
        }
        let placed = match &request {
            Request::Transaction { watched, commands } if self.is_sharded() && !shards.have_leaders => {
                let refusal = shards.transaction_error(watched.iter().map(|watched| &watched.key), commands);
                refusal.map_or(Ok((request.key().map_or(0, |key| shards.of(key)), request)), Err)
            }
            _ if !shards.have_leaders => Ok((request.key().map_or(0, |key| shards.of(key)), request)),
            _ => shards.place(request),
        };
        let (position, mut request) = match placed {
            Ok(placed) => placed,
            Err(refusal) => return Ok(response(Response::Replies(vec![refusal]))),
        };
        let RedisOptions { quorum, updates: session, unblocked, .. } = options;
        let (shard, mut seen) = (self.shard_at(position), seen_in(session.as_deref(), position));
        if shards.have_leaders {
            shard.read_from_now(&mut request).await?;
        }
        let options = RedisOptions { quorum, unblocked, ..RedisOptions::default() };
        let copy = matches!(&request, Request::Transaction { commands, .. } if self.may_miss_keys(commands))
            .then(|| request.clone());
        let mut response = shard.execute_after(request, options, &mut seen).await?;
        if let Some(request) = copy
            && matches!(&response.body, Response::Replies(replies) if replies.iter().any(MissingKeys::is))
        {
            response.body = self.execute_with_missing_keys(&request).await?;
        }
        note(session, position, seen);
        // The shards have logs of their own, so a position in one of them says nothing about the keyspace.
        let seen = if self.is_sharded() { LogIndex(0) } else { response.seen };
        Ok(RedisResponse { seen, ..response })
    }
}

fn only_reply(response: Response) -> Reply {
    match response {
        Response::Replies(mut replies) => replies.pop().expect("a command has a reply"),
        _ => unreachable!("commands have replies"),
    }
}

/// The updates of one shard that the session has seen, if there is a session.
fn seen_in(session: Option<&SeenUpdates>, position: usize) -> Option<VersionVector> {
    session.map(|session| session.get(&position).cloned().unwrap_or_default())
}

/// The session has seen these updates of a shard, and nothing else that other nodes may lack.
fn note(session: Option<&mut SeenUpdates>, position: usize, seen: Option<VersionVector>) {
    let Some((session, seen)) = session.zip(seen) else { return };
    if seen.is_empty() {
        session.remove(&position);
    } else {
        session.insert(position, seen);
    }
}
