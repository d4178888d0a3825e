//! Requests of Redis clients.
//!
//! A request takes the first of these ways that is possible:
//! 1. `inline`: one shard on this node executes it at once, on the thread of the caller.
//! 2. `routed`: a [router](quorate_router) decides which shards get it. This is the only way in a
//!    keyspace without a leader. If a job may switch the keyspace meanwhile, a [`Retry`] repeats
//!    what the old shards refuse.
//!
//! This module also reports the state of the Redis data.

mod inline;
mod routed;

use crate::requests::keyspace::{Keyspace, RequestOptions};
use crate::runtime::inbox::Event;
use crate::runtime::shard_handle::ShardHandle;
use crate::runtime::waiters::Completion;
pub use inline::{Pending, SessionPosition};
use quorate_node::declaration::{DEFAULT_WRITE_QUORUM, Level};
use quorate_node::{
    Input, Quorum, RedisResponse, RedisStatus, ReplicaStatus, RequestKind, ServingState,
};
use quorate_redis_data::{DatabaseSize, Request, ShardResponse, ShardUsage};
use quorate_resp::Reply;
use quorate_router::Retry;
use quorate_router::{
    self as router, BackupFailure, BackupStep, Effect, ReplyBudget, RoutedResponse, SeenUpdates,
    Session, ShardPositions,
};
use quorate_table::Snapshot;
use quorate_types::{LogIndex, RequestFailure, Time};
use routed::Routed;
use std::collections::BTreeSet;
use std::ops::Add;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// How to execute a Redis request. By default as the keyspace declares, for a client without a
/// session.
#[derive(Default)]
pub struct RedisOptions<'a> {
    /// The log position that the client's session has [seen](RoutedResponse::seen). With a leader,
    /// the response is not older.
    pub seen: LogIndex,
    /// Replaces `seen` in a sharded keyspace with leaders: one position for each shard. The node
    /// advances them to what the response shows.
    pub positions: Option<&'a mut ShardPositions>,
    /// The maximum staleness of reads, if the client requests one. Ignored by keyspaces without a
    /// leader.
    pub max_staleness: Option<Duration>,
    /// The updates that a session has seen, if it moves between nodes of a keyspace without a
    /// leader. The node first waits for these updates, and adds those that the response shows.
    pub updates: Option<&'a mut SeenUpdates>,
    /// The quorum that the client requires, in a keyspace without a leader.
    pub quorum: Quorum,
    /// Unblocks a [blocking command](quorate_redis_data::Spec::is_blocking). Then its response is
    /// empty, unless it was served at that moment.
    pub unblocked: Option<oneshot::Receiver<()>>,
    /// Restricts `DBSIZE`, `KEYS`, `SCAN` and `RANDOMKEY` to these shards. If the request continues
    /// in a converted keyspace, the [led shards](Keyspace::led_shards) of that one replace them.
    pub only_shards: Option<Vec<usize>>,
    /// An output: the node adds the time that shards with a leader have spent executing the
    /// request. Time in queues and waits for commits does not count.
    pub executed: Duration,
}

impl RedisOptions<'_> {
    fn position(&mut self) -> SessionPosition<'_> {
        SessionPosition {
            seen: &mut self.seen,
            positions: self.positions.as_deref_mut(),
            max_staleness: self.max_staleness,
        }
    }
}

/// A backup of a keyspace with Redis data. The shards keep their rows for it until it is dropped,
/// at most for an hour.
pub struct Backup<'a> {
    keyspace: &'a Keyspace,
    routed: Routed<'a>,
    /// The input for the next step.
    next: router::Input,
}

impl Backup<'_> {
    /// The next step. With leaders, the first one pauses all shards for about two commits, and at
    /// most for a second in each attempt. Do not call this after the last step or after an error.
    ///
    /// # Errors
    /// [`BackupFailure`]. Nothing was changed.
    pub async fn next(&mut self) -> Result<BackupStep, BackupFailure> {
        let input = std::mem::replace(&mut self.next, router::Input::Continue);
        let Effect::Backup(step) = self.routed.run(self.keyspace.node.clock.now(), input).await
        else {
            unreachable!("a backup has no response")
        };
        step
    }
}

impl Keyspace {
    /// Executes a request on whichever node leads, and waits for the response. A [blocking
    /// command](quorate_redis_data::Spec::is_blocking) waits as long as it says, any other request
    /// as long as the node's request timeout. To disconnect a waiting client, drop the future: what
    /// was taken for it is put back.
    ///
    /// # Errors
    /// [`RequestFailure`], which says whether anything may have been changed.
    pub async fn execute_redis(
        &self,
        request: Request,
        mut options: RedisOptions<'_>,
    ) -> Result<RoutedResponse, RequestFailure> {
        self.execute_redis_timed(request, &mut options).await.0
    }

    /// Like [`Keyspace::execute_redis`], but also returns how long the request took.
    pub async fn execute_redis_timed(
        &self,
        mut request: Request,
        options: &mut RedisOptions<'_>,
    ) -> (Result<RoutedResponse, RequestFailure>, Duration) {
        match self.begin_redis(Instant::now(), &mut request, options.position()) {
            Ok((body, took)) => {
                options.executed += took;
                (Ok(RoutedResponse { seen: options.seen, ..RoutedResponse::new(body) }), took)
            }
            Err(pending) => self.finish_redis(pending, request, options).await,
        }
    }

    /// Continues after [`Keyspace::begin_redis`]. Returns the result of
    /// [`Keyspace::execute_redis`], and how long it took.
    pub async fn finish_redis(
        &self,
        mut pending: Pending,
        mut request: Request,
        options: &mut RedisOptions<'_>,
    ) -> (Result<RoutedResponse, RequestFailure>, Duration) {
        let response =
            match self.finish_inline(&mut pending, &mut request, options.position()).await {
                Some(response) => response,
                None if self.hosted.routing.needs_retry(pending.begun_at, &request) => {
                    Box::pin(self.execute_across_fences(request, options)).await
                }
                None => self.execute_once(pending.begun_at, request, options).await,
            };
        (response, pending.arrived_at.elapsed())
    }

    /// The shards that this node leads. `None` unless the keyspace has several ones with a leader.
    ///
    /// # Errors
    /// If a shard has no leader within the request timeout.
    pub async fn led_shards(&self) -> Result<Option<Vec<usize>>, RequestFailure> {
        if !self.level().has_leader() || self.shards().nth(1).is_none() {
            return Ok(None);
        }

        let find = async {
            let mut own = Vec::new();
            for shard in self.shards() {
                let mut status = shard.status();
                let led = status.wait_for(|status| status.leader.is_some()).await;
                if led.map_err(|_| RequestFailure::NoLeader)?.leader == Some(self.node.me) {
                    own.push(shard.number());
                }
            }
            Ok(Some(own))
        };

        // The timer is large, and most requests do not need it.
        let timeout = self.node.config.timing.request_timeout();
        let found = Box::pin(tokio::time::timeout(timeout, find)).await;
        found.unwrap_or(Err(RequestFailure::NoLeader))
    }

    /// Runs one router for a request. If a fence refuses the request, it is not repeated.
    async fn execute_once(
        &self,
        now: Time,
        request: Request,
        options: &mut RedisOptions<'_>,
    ) -> Result<RoutedResponse, RequestFailure> {
        let kind = RequestKind::of(&request);
        if kind != RequestKind::Read && self.first_shard().group.declaration.load().read_only {
            // The shards refuse it, too. But a pipeline would have reached several of them.
            return Err(RequestFailure::ReadOnly);
        }

        let response = self.route_request(now, router::Input::Execute(request), options).await?;

        // `input_of` has already withheld the responses of diverged shards from the router.
        let state = ServingState { has_diverged: false, is_deleted: self.is_deleted() };
        state.check_routed_response(kind, &response)?;
        Ok(response)
    }

    /// Executes a request while a job may fence the keyspace. Refused commands are repeated: in
    /// this keyspace, or in the one that replaces it.
    async fn execute_across_fences(
        &self,
        request: Request,
        options: &mut RedisOptions<'_>,
    ) -> Result<RoutedResponse, RequestFailure> {
        let clock = self.node.clock;
        let mut retry = Retry::new(request);
        let mut current = self.clone();
        let timeout = self.node.config.timing.request_timeout();
        let can_be_unblocked = options.unblocked.is_some();

        let outcome = loop {
            let attempt = current.execute_once(clock.now(), retry.request(), options).await;
            if let Some(outcome) = retry.on_outcome(attempt) {
                break outcome;
            }

            // The last router has taken the signal, or it has come since.
            let is_unblocked = options.unblocked.as_mut().map_or(can_be_unblocked, |signal| {
                signal.try_recv() != Err(oneshot::error::TryRecvError::Empty)
            });
            let now = clock.now();
            let is_in_job = current.hosted.routing.is_in_job(now) && !current.is_retired();
            if is_unblocked || !retry.on_refused(now, timeout, is_in_job) {
                tracing::debug!(
                    keyspace = self.name(),
                    "a fence has refused a request until its timeout"
                );
                break retry.end_with(RequestFailure::Fenced);
            }

            let _ = tokio::time::timeout(Retry::PAUSE, current.retired()).await;
            if let Some(successor) = current.successor() {
                tracing::debug!(
                    keyspace = self.name(),
                    "a request continues in the converted keyspace"
                );
                current = successor;
                let lists_own_shards = options.only_shards.is_some();
                // What the session has seen says nothing about the new logs.
                let RedisOptions { max_staleness, quorum, unblocked, .. } = std::mem::take(options);
                *options =
                    RedisOptions { max_staleness, quorum, unblocked, ..RedisOptions::default() };
                if let Some(response) = retry.on_replaced() {
                    break Ok(response);
                }

                // A client of Redis Cluster adds up the keys of all primaries. The new keyspace has
                // other shards and leaders.
                if lists_own_shards {
                    match current.led_shards().await {
                        Ok(led) => options.only_shards = led,
                        Err(failure) => break retry.end_with(failure),
                    }
                }
            }
        };

        if current.id() == self.id() {
            return outcome;
        }

        if current.level() == Level::Sequential {
            // The session has no position in the new log, so it cannot demand this write in its
            // next read. Instead, this node applies the write before it responds.
            let _ = current
                .confirm(current.first_shard(), Duration::ZERO, RequestOptions::default())
                .await;
        }
        outcome.map(|response| RoutedResponse { seen: LogIndex(0), ..response })
    }

    /// Runs a router until it responds. The router works on the session in `options`.
    async fn route_request(
        &self,
        now: Time,
        input: router::Input,
        options: &mut RedisOptions<'_>,
    ) -> Result<RoutedResponse, RequestFailure> {
        let session = Session {
            seen: options.seen,
            positions: options.positions.as_deref_mut().map(std::mem::take).unwrap_or_default(),
            max_staleness: options.max_staleness,
            updates: options.updates.as_deref().cloned(),
            only_shards: options.only_shards.clone(),
        };

        let mut routed = Routed::new(self, session, options.quorum, options.unblocked.take());
        let Effect::Respond(response) = routed.run(now, input).await else {
            unreachable!("a request is no backup")
        };

        options.unblocked = routed.take_unblocked();
        options.executed += routed.executed();
        if let Some(positions) = &mut options.positions {
            **positions = std::mem::take(&mut routed.session().positions);
        }
        if let Some(updates) = &mut options.updates {
            **updates = routed.session().updates.take().unwrap_or_default();
        }
        response
    }

    /// Adds everything to the session that a read on this node would show now, in a keyspace
    /// without a leader.
    ///
    /// # Errors
    /// [`RequestFailure`] if a shard does not respond.
    pub async fn note_updates(&self, session: &mut SeenUpdates) -> Result<(), RequestFailure> {
        let mut options = RedisOptions { updates: Some(session), ..RedisOptions::default() };
        self.route_request(self.node.clock.now(), router::Input::Observe, &mut options)
            .await
            .map(drop)
    }

    /// A backup of everything that was acknowledged before its first step.
    #[must_use]
    pub fn backup(&self) -> Backup<'_> {
        self.backup_without(BTreeSet::new())
    }

    /// Like [`Keyspace::backup`], but leaves out the shards with these numbers.
    #[must_use]
    pub fn backup_without(&self, skipped: BTreeSet<usize>) -> Backup<'_> {
        let routed = Routed::new(self, Session::default(), Quorum::default(), None);
        Backup { keyspace: self, routed, next: router::Input::Backup { skipped } }
    }

    /// The rows of this node's replica of a shard with a leader, if it has one. It asks no other
    /// node, so they can lack acknowledged writes.
    #[must_use]
    pub fn replica_rows(&self, number: usize) -> Option<Arc<dyn Snapshot>> {
        let shard = self.opened_shards().find(|shard| shard.number() == number)?;
        let group = &shard.group;
        let is_member = self.has_leader() && group.status.borrow().members.contains(self.node.me);
        let stored = group.stored();
        (is_member && shard.diverged().is_none() && stored.at.index > LogIndex(0))
            .then_some(stored.rows)
    }

    /// The memory that this node has for the replies to commands that arrived together.
    #[must_use]
    pub fn reply_budget(&self) -> ReplyBudget {
        self.hosted.routing.reply_budget()
    }

    /// Waits until `copies` other nodes have everything that a session wrote here, but no longer
    /// than a request may take. `written` is [`RoutedResponse::seen`] of its last write. Returns
    /// how many have it. With a leader, a majority has every acknowledged write. In a sharded
    /// keyspace, the declared number of nodes has it.
    ///
    /// # Errors
    /// [`RequestFailure::Overloaded`] or [`RequestFailure::Stopped`].
    pub async fn wait_for_replicas(
        &self,
        written: LogIndex,
        copies: usize,
        timeout: Option<Duration>,
    ) -> Result<usize, RequestFailure> {
        if self.has_leader() {
            return Ok(self.first_shard().group.status.borrow().members.voters().len() / 2);
        }
        if let Some(copies) = self.declaration().fixed_write_quorum() {
            return Ok(copies - 1);
        }

        let deadline = self.deadline(RequestOptions { timeout, ..RequestOptions::default() });
        let (waiting, completion) = self.node.shared.waiters.register();
        let shard = self.first_shard();
        let group = shard.group.id;
        let sequence = waiting.sequence;
        shard.inbox.request(Event::Input(Input::Wait {
            group,
            sequence,
            written,
            copies,
            deadline,
        }))?;

        match self.wait(completion, deadline).await? {
            Completion::Redis(RedisResponse { body: ShardResponse::Replies(replies), .. }) => {
                match replies[..] {
                    [Reply::Integer(copied)] => Ok(usize::try_from(copied).unwrap_or(0)),
                    _ => unreachable!("the response is one number"),
                }
            }
            Completion::Failed(failure) => Err(failure),
            _ => unreachable!("the response is one number"),
        }
    }

    /// How many nodes must have a write before it is acknowledged, in a keyspace without a leader.
    #[must_use]
    pub fn write_replicas(&self) -> usize {
        self.declaration().writes.unwrap_or(DEFAULT_WRITE_QUORUM).into()
    }

    /// The size of each database on this node, in order. Empty if the keyspace holds etcd keys. On
    /// the leader, this includes uncommitted writes.
    #[must_use]
    pub fn database_sizes(&self) -> Vec<DatabaseSize> {
        let mut all = self.first_shard().group.redis().sizes.clone();
        for shard in self.hosted.shards.iter().skip(1) {
            for (total, size) in all.iter_mut().zip(&shard.group.redis().sizes) {
                total.keys += size.keys;
                total.expiring += size.expiring;
            }
        }
        all
    }

    /// The state of the Redis data on this node. All fields are 0 if the keyspace holds etcd keys.
    #[must_use]
    pub fn redis_status(&self) -> RedisStatus {
        // Inline reads do not publish what they have counted.
        for shard in self.hosted.shards.iter() {
            shard.apply.update_status();
        }

        let shards = self.hosted.shards.iter().map(|shard| shard.redis_status());
        shards.reduce(RedisStatus::add).expect("every keyspace has a shard")
    }

    /// The size of the Redis data of each shard on this node.
    pub fn redis_usage(&self) -> impl Iterator<Item = ShardUsage> {
        let shards = self.hosted.shards.iter().map(|shard| shard.redis_status());
        shards.map(|status| ShardUsage { len_bytes: status.memory_bytes, cache: status.cache })
    }

    /// The size of the tables on this node. The shards of a keyspace share them.
    #[must_use]
    pub fn tables_len_bytes(&self) -> u64 {
        self.first_shard().group.persist_handle().len_bytes()
    }

    /// The state of the replica, if the keyspace has no leader. If it is sharded, this covers all
    /// shards that this node stores.
    #[must_use]
    pub fn replica_status(&self) -> Option<ReplicaStatus> {
        let shards = self.hosted.shards.iter().filter_map(|shard| shard.replica_status());
        shards.reduce(ReplicaStatus::and)
    }

    /// How stale a read from this node's own data can be, if that is known. 0 on the leader.
    #[must_use]
    pub fn redis_staleness(&self) -> Option<Duration> {
        if !self.has_leader() {
            return None;
        }
        let now = self.node.clock.now();
        let of_shard = |shard: &Arc<ShardHandle>| {
            if shard.group.status.borrow().is_leader() {
                return Some(Duration::ZERO);
            }
            shard.redis_status().up_to_date_at.map(|at| now.since(at))
        };
        self.hosted.shards.iter().map(of_shard).collect::<Option<Vec<_>>>()?.into_iter().max()
    }
}

#[cfg(test)]
mod tests {
    use crate::{Quorate, RedisOptions};
    use quorate_node::declaration::{Declarations, REDIS_KEYSPACE};
    use quorate_redis_data::{Command, Request, Response};
    use quorate_resp::Reply;
    use quorate_types::Bytes;
    use std::time::Duration;

    pub(super) fn request(args: &[&'static str]) -> Request {
        let args = args.iter().map(|arg| Bytes::from_static(arg.as_bytes())).collect();
        Request::Commands(vec![Command::parse(args, 0).expect("a command")])
    }

    #[tokio::test]
    async fn while_the_machine_reads_a_snapshot_the_group_finds_the_leader() {
        let declarations = Declarations::default().with_redis().expect("room for it");
        let store = Quorate::open_with(None, declarations).expect("a store");
        let keyspace = store.handle().keyspace(REDIS_KEYSPACE).expect("it is declared");
        keyspace.first_shard().group.set_reloading(true);
        let waiting = tokio::time::timeout(
            Duration::from_millis(50),
            keyspace.execute_redis(request(&["BLPOP", "list", "0"]), RedisOptions::default()),
        );
        assert!(waiting.await.is_err(), "the list is empty");
        let pushed = keyspace
            .execute_redis(request(&["RPUSH", "list", "a"]), RedisOptions::default())
            .await
            .expect("done");
        assert_eq!(pushed.body, Response::Replies(vec![Reply::Integer(1)]));
        let left = keyspace
            .execute_redis(
                request(&["LLEN", "list"]),
                RedisOptions { seen: pushed.seen, ..RedisOptions::default() },
            )
            .await
            .expect("read");
        assert_eq!(
            left.body,
            Response::Replies(vec![Reply::Integer(1)]),
            "a canceled request takes nothing"
        );
    }
}
