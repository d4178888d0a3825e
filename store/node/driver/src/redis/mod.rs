//! Requests of Redis clients.
//!
//! [`Keyspace::execute_redis`] executes them. With a leader, it gives a request to the state machine of this
//! node, which evaluates it or sends it to the leader. Without one, the replicas of its keys execute it.

mod barrier;
mod blocking;
mod reply_budget;
mod sharded;

use crate::apply_thread::ApplyJob;
use crate::inbox::Event;
use crate::keyspace::{Freshness, Keyspace, RequestOptions};
use crate::shard_handle::ShardHandle;
use crate::waiters::Completion;
use blocking::BlockingRequest;
use quorate_node::declaration::DEFAULT_WRITE_QUORUM;
use quorate_node::{
    Input, MachineInput, Origin, Quorum, RedisRequest, RedisResponse, RedisStatus, ReplicaStatus, ToGroup,
    ToMachine,
};
use quorate_redis_data::{Command, DatabaseSize, Request, Response, ShardUsage};
use quorate_resp::Reply;
use quorate_table::Snapshot;
use quorate_types::{LogIndex, RequestFailure, Time, VersionVector};
use std::ops::Add;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

pub use barrier::{BarrierError, ShardBarrier};
pub use reply_budget::ReplyBudget;
pub use sharded::SeenUpdates;

/// How to execute a Redis request. By default as the keyspace declares, for a client without a session.
#[derive(Default)]
pub struct RedisOptions<'a> {
    /// The log position that the client's session has [seen](RedisResponse::seen). With a leader, the response is not
    /// older.
    pub seen: LogIndex,
    /// The maximum staleness of reads, if the client requests one. Ignored by keyspaces that are
    /// [sharded](Keyspace::is_sharded) or have no leader.
    pub max_staleness: Option<Duration>,
    /// The updates that a session has seen, if it moves between nodes of a keyspace without a leader. The node first
    /// waits for these updates, and adds those that the response shows.
    pub updates: Option<&'a mut SeenUpdates>,
    /// The quorum that the client requires, in a keyspace without a leader.
    pub quorum: Quorum,
    /// Unblocks a [blocking command](quorate_redis_data::Spec::may_wait). Then its response is empty, unless it was
    /// served at that moment.
    pub unblocked: Option<oneshot::Receiver<()>>,
}

impl Keyspace {
    /// Executes a request on whichever node leads, and waits for the response. A [blocking
    /// command](quorate_redis_data::Spec::may_wait) waits as long as it says, any other request as long as the node's
    /// request timeout. To disconnect a waiting client, drop the future: what was taken for it is put back.
    ///
    /// # Errors
    /// [`RequestFailure`], which says whether anything may have been changed.
    pub async fn execute_redis(
        &self,
        mut request: Request,
        options: RedisOptions<'_>,
    ) -> Result<RedisResponse, RequestFailure> {
        let (can_repeat, begun_at) = (request.can_repeat(), self.node.clock.now());
        let count = match &request {
            // The latency of a blocking command is not meaningful.
            _ if request.waiting().is_some() => 0,
            // `execute_each` counts them.
            Request::Commands(_) if self.is_sharded() => 0,
            Request::Commands(commands) => commands.len(),
            _ => 1,
        };
        let response = if self.is_sharded() || !self.level().has_leader() {
            self.execute_in_shards(request, options).await
        } else {
            match self.read_from_now(&mut request).await {
                Ok(()) => self.execute_once(request, options).await,
                Err(error) => Err(error),
            }
        };
        self.count(begun_at, count, response.is_ok());
        response.map_err(|error| match error {
            RequestFailure::TimedOut if can_repeat => RequestFailure::NotApplied,
            other => other,
        })
    }

    /// Replaces `$` in a blocking stream read with the last ID, so that a retry misses nothing.
    async fn read_from_now(&self, request: &mut Request) -> Result<(), RequestFailure> {
        let reads = request.waiting().map(Command::last_entries).unwrap_or_default();
        if !reads.is_empty() {
            // The leader executes every transaction, whatever level the keyspace has.
            let reads = Request::Transaction { watched: Vec::new(), commands: reads };
            let found = self.execute_once(reads, RedisOptions::default()).await?;
            if let (Request::Commands(commands), Response::Replies(replies)) = (request, found.body)
                && let [Reply::Array(entries)] = &replies[..]
            {
                commands[0].read_after(entries);
            }
        }
        Ok(())
    }

    /// Sends a request to the thread that executes it, and waits for the response. This ignores
    /// [`RedisOptions::updates`].
    async fn execute_once(
        &self,
        body: Request,
        options: RedisOptions<'_>,
    ) -> Result<RedisResponse, RequestFailure> {
        self.check_serving()?;
        // Without a leader, no command waits for data or runs scripts.
        let has_leader = self.level().has_leader();
        let blocking = body.waiting().filter(|_| has_leader).cloned();
        let runs_scripts = has_leader && body.runs_scripts();
        let deadline = match blocking.as_ref().map(Command::timeout_ms) {
            Some(None) => Time(u64::MAX),
            Some(Some(ms)) => self.node.clock.now() + Duration::from_millis(ms),
            None => self.deadline(RequestOptions::default()),
        };
        let (waiting, completion) = self.node.shared.waiters.register();
        let origin = Origin::Here(waiting.sequence);
        let RedisOptions { seen, max_staleness, .. } = options;
        let request = RedisRequest { origin, body, deadline, seen, max_staleness, is_repeated: false };
        let via_group = self.submit(request, options.quorum)?;
        let completion = match blocking {
            Some(command) => {
                let request = Some((waiting, completion));
                BlockingRequest { keyspace: self, command, request, via_group }
                    .wait(options.unblocked)
                    .await?
            }
            // Once it has begun, a script may take as long as it needs. There is a response in any case.
            None if runs_scripts => completion.await.map_err(|_| RequestFailure::Stopped)?,
            None => self.wait(completion, deadline).await?,
        };
        match completion {
            // A replica that differs may send a wrong response, although the effects are in the log.
            Completion::Redis(_) if self.shard().group.diverged().is_some() => Err(RequestFailure::TimedOut),
            Completion::Redis(response) => Ok(response),
            Completion::Failed(failure) => Err(failure),
            Completion::Write(_) | Completion::ReadReady => unreachable!("request numbers are unique"),
        }
    }

    /// Sends a request to the machine, which evaluates it if this node leads. Otherwise, the group sends it to the
    /// leader. Returns whether it went to the group or to a replica instead: the machine may be replacing its data, and
    /// a keyspace without a leader has none.
    fn submit(&self, request: RedisRequest, quorum: Quorum) -> Result<bool, RequestFailure> {
        let group = self.shard().group.id;
        if !self.level().has_leader() {
            if self.node.peer_directory.bootstrapping.is_pending() {
                // Another member may know that this one has lost its data.
                return Err(RequestFailure::NoLeader);
            }
            self.send(Event::Redis(group, request, quorum))?;
        } else if self.shard().group.is_reloading() {
            self.send(Event::Input(Input::Redis { group, requests: vec![request], quorum }))?;
        } else {
            self.send_to_machine(ToMachine::Execute { requests: vec![request] });
            return Ok(false);
        }
        Ok(true)
    }

    /// Waits until `copies` other nodes have everything that a session wrote here, but no longer than a request may
    /// take. `written` is [`RedisResponse::seen`] of its last write. Returns how many have it. With a leader, a
    /// majority has every acknowledged write. In a sharded keyspace, the declared number of nodes has it.
    ///
    /// # Errors
    /// [`RequestFailure::Overloaded`] or [`RequestFailure::Stopped`].
    pub async fn wait_for_copies(
        &self,
        written: LogIndex,
        copies: usize,
        timeout: Option<Duration>,
    ) -> Result<usize, RequestFailure> {
        if self.level().has_leader() {
            return Ok(self.shard().group.status.borrow().members.voters().len() / 2);
        }
        if self.is_sharded() {
            return Ok(self.write_copies() - 1);
        }
        let deadline = self.deadline(RequestOptions { timeout, ..RequestOptions::default() });
        let (waiting, completion) = self.node.shared.waiters.register();
        let (group, sequence) = (self.shard().group.id, waiting.sequence);
        self.send(Event::Input(Input::Wait { group, sequence, written, copies, deadline }))?;
        match self.wait(completion, deadline).await? {
            Completion::Redis(RedisResponse { body: Response::Replies(replies), .. }) => match replies[..] {
                [Reply::Integer(copied)] => Ok(usize::try_from(copied).unwrap_or(0)),
                _ => unreachable!("the response is one number"),
            },
            Completion::Failed(failure) => Err(failure),
            _ => unreachable!("the response is one number"),
        }
    }

    /// How many nodes must have a write before it is acknowledged, in a keyspace without a leader.
    #[must_use]
    pub fn write_copies(&self) -> usize {
        self.declaration().writes.unwrap_or(DEFAULT_WRITE_QUORUM).into()
    }

    /// The size of each database on this node, in order. Empty if the keyspace holds etcd keys. On the leader, this
    /// includes uncommitted writes.
    #[must_use]
    pub fn database_sizes(&self) -> Vec<DatabaseSize> {
        let mut all = self.shard().group.redis().sizes.clone();
        for shard in self.shards.iter().skip(1) {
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
        let shards = self.shards.iter().map(|shard| shard.group.redis().status);
        shards.reduce(RedisStatus::add).expect("every keyspace has a shard")
    }

    /// The size of the Redis data of each shard on this node.
    pub fn redis_usage(&self) -> impl Iterator<Item = ShardUsage> {
        let shards = self.shards.iter().map(|shard| shard.group.redis().status);
        shards.map(|status| ShardUsage { len_bytes: status.memory_bytes, cache: status.cache })
    }

    /// The size of the tables on this node. The shards of a keyspace share them.
    #[must_use]
    pub fn tables_len_bytes(&self) -> u64 {
        self.shard().group.persist_handle().len_bytes()
    }

    /// The state of the replica, if the keyspace has no leader. If it is sharded, this covers all shards that this node
    /// stores.
    #[must_use]
    pub fn replica_status(&self) -> Option<ReplicaStatus> {
        let shards = self.shards.iter().filter_map(|shard| shard.group.redis().replica.clone());
        shards.reduce(ReplicaStatus::and)
    }

    /// The updates that this node has of each shard that it keeps, if the keyspace has no leader.
    pub fn updates(&self) -> impl Iterator<Item = (usize, VersionVector)> {
        let replicas = self.shards.iter().map(|shard| shard.group.redis().replica.clone());
        let all = replicas.enumerate().filter_map(|(shard_index, replica)| Some((shard_index, replica?)));
        let keeps = |(_, replica): &(usize, ReplicaStatus)| replica.shards > 0 || !self.is_sharded();
        all.filter(keeps).map(|(shard_index, replica)| (shard_index, replica.version))
    }

    /// How stale a read from this node's own data can be, if that is known. 0 on the leader.
    #[must_use]
    pub fn redis_staleness(&self) -> Option<Duration> {
        if !self.level().has_leader() {
            return None;
        }
        let now = self.node.clock.now();
        let of_shard = |shard: &Arc<ShardHandle>| match shard.group.status.borrow().is_leader() {
            true => Some(Duration::ZERO),
            false => shard.group.redis().status.up_to_date_at.map(|at| now.since(at)),
        };
        self.shards.iter().map(of_shard).collect::<Option<Vec<_>>>()?.into_iter().max()
    }

    /// Rows that contain everything that was acknowledged before this call, in a keyspace with one leader.
    /// Rows are written about once a second, and this waits for them.
    ///
    /// # Errors
    /// [`RequestFailure`]. Nothing was changed.
    pub async fn redis_snapshot(&self) -> Result<Arc<dyn Snapshot>, RequestFailure> {
        let seen = self.redis_position().await?;
        let _ = self.view(Freshness::Session(seen), RequestOptions::default()).await?;
        Ok(self.shard().group.stored().rows)
    }

    /// A log index that includes everything that was acknowledged before this call.
    async fn redis_position(&self) -> Result<LogIndex, RequestFailure> {
        // The leader executes every transaction, whatever level the keyspace has.
        let request = Request::Transaction { watched: Vec::new(), commands: Vec::new() };
        let RedisResponse { body, seen } = self.execute_once(request, RedisOptions::default()).await?;
        // Otherwise, the leader is busy with a script.
        let is_executed =
            matches!(body, Response::Replies(replies) if matches!(replies[..], [Reply::Array(_)]));
        if is_executed { Ok(seen) } else { Err(RequestFailure::NotApplied) }
    }

    fn send_to_machine(&self, message: ToMachine) {
        let unix = self.node.clock.unix();
        self.shard().apply.send(ApplyJob::new(MachineInput::Redis { message, unix }));
    }

    fn send_to_group(&self, message: ToGroup) -> Result<(), RequestFailure> {
        self.send(Event::Input(Input::FromMachine { group: self.shard().group.id, message }))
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
        keyspace.shard().group.set_reloading(true);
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
        assert_eq!(left.body, Response::Replies(vec![Reply::Integer(1)]), "a canceled request takes nothing");
    }
}
