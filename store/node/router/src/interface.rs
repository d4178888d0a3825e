//! The inputs and effects of a router, and what it knows about its keyspace and its client.

use crate::rank_histogram::RankHistograms;
use crate::remainder::Remainder;
use crate::reply_budget::ReplyBudget;
use crate::shard_map::{KnownShards, ShardMap};
use crate::shard_positions::ShardPositions;
use quorate_redis_data::pubsub::Message;
use quorate_redis_data::{MemoryMeter, Request, Response, ShardRequest, ShardResponse};
use quorate_types::{Bytes, LogIndex, RequestFailure, ShardSet, Time, VersionVector};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The memory for the replies to commands that arrived together, if the node has enough.
const REPLIES_MAX_BYTES: usize = 768 << 20;

/// To copy and to log a value of this size costs about as much as another dry run.
const COPIED_MAX_BYTES: usize = 4 << 10;

/// What all routers of a keyspace share on one node.
pub struct Routing {
    pub(crate) shards: KnownShards,
    pub(crate) timeout: Duration,
    pub(crate) seed: u64,
    /// Larger values stay in their shards during a dry run.
    pub copied_max_bytes: usize,
    meter: Option<Arc<dyn MemoryMeter>>,
    pub(crate) histograms: RankHistograms,
    /// When all shards last got a stale read, in ns. 0: never.
    refreshed_at: AtomicU64,
    /// Until when a shard may refuse requests because of a job, in ns.
    fenced_until: AtomicU64,
}

impl Routing {
    /// `timeout` applies to each request to a shard. `seed` differs from node to node. Without a
    /// `meter`, only a fixed limit applies to replies.
    #[must_use]
    pub fn new(
        shards: ShardMap,
        timeout: Duration,
        seed: u64,
        meter: Option<Arc<dyn MemoryMeter>>,
    ) -> Routing {
        Routing {
            shards: KnownShards::new(shards),
            timeout,
            seed,
            copied_max_bytes: COPIED_MAX_BYTES,
            meter,
            histograms: RankHistograms::default(),
            refreshed_at: AtomicU64::new(0),
            fenced_until: AtomicU64::new(0),
        }
    }

    /// Returns true at most once in each `interval`, among all routers.
    pub(crate) fn is_refresh_due(&self, now: Time, interval: Duration) -> bool {
        let next = |at| (at == 0 || now.since(Time(at)) >= interval).then_some(now.0);
        self.refreshed_at.try_update(Ordering::Relaxed, Ordering::Relaxed, next).is_ok()
    }

    /// The catalog has changed. `shards` are known to exist, and this node can send requests to the
    /// `opened` ones.
    pub fn declare(&self, shards: ShardMap, opened: ShardSet) {
        self.shards.declare(shards, opened);
    }

    /// The catalog says whether a job uses the keyspace. Leaders can learn of its end later than
    /// this node.
    pub fn set_in_job(&self, now: Time, is_in_job: bool) {
        let until = if is_in_job { u64::MAX } else { (now + 2 * self.timeout).0 };
        if is_in_job || self.fenced_until.load(Ordering::Relaxed) == u64::MAX {
            self.fenced_until.store(until, Ordering::Relaxed);
        }
    }

    /// Whether a request needs a [`Retry`](crate::Retry), which costs a copy of it. Without one, a
    /// fence makes it fail.
    #[must_use]
    pub fn needs_retry(&self, now: Time, request: &Request) -> bool {
        // A blocking command can wait until a job begins.
        self.is_in_job(now) || request.waiting().is_some()
    }

    /// Whether a job may fence the keyspace now.
    #[must_use]
    #[inline]
    pub fn is_in_job(&self, now: Time) -> bool {
        now.0 < self.fenced_until.load(Ordering::Relaxed)
    }

    /// The shards that this node knows to exist.
    #[must_use]
    pub fn shards(&self) -> ShardMap {
        self.shards.get()
    }

    /// The memory that this node has for the replies to commands that arrived together.
    #[must_use]
    pub fn reply_budget(&self) -> ReplyBudget {
        let of_node = self.meter.as_ref().and_then(|meter| meter.request_max_bytes());
        let of_node = of_node.and_then(|max_bytes| usize::try_from(max_bytes).ok());
        ReplyBudget::new(of_node.unwrap_or(usize::MAX).min(REPLIES_MAX_BYTES))
    }
}

/// A session's position in a keyspace without a leader: for each shard, the updates that it has
/// seen and that other nodes may lack.
pub type SeenUpdates = BTreeMap<usize, VersionVector>;

/// What a client has seen, and what it requires. The default is a new client without requirements.
#[derive(Clone, Default, Debug)]
pub struct Session {
    /// The log index that the client has seen. Ignored with shards, because each one has its own
    /// log.
    pub seen: LogIndex,
    /// The same for each shard with a leader. The router adds what responses show.
    pub positions: ShardPositions,
    /// The maximum staleness of reads, if the client requests one.
    pub max_staleness: Option<Duration>,
    /// What the client has seen, if it moves between the nodes of a keyspace without a leader. A
    /// replica first waits for these updates. The router adds those that responses show.
    pub updates: Option<SeenUpdates>,
    /// Restricts `DBSIZE`, `KEYS`, `SCAN` and `RANDOMKEY` to these shards, in ascending order.
    pub only_shards: Option<Vec<usize>>,
}

/// Identifies a request to a shard, within one router.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct CallId(pub(crate) u64);

/// What has happened. The first input is `Execute`, `Observe` or `Backup`, and none of them follows
/// later.
#[derive(Debug)]
pub enum Input {
    /// Execute the request of a client.
    Execute(Request),
    /// Add everything to [`Session::updates`] that a read on this node would show now. The response
    /// has no replies.
    Observe,
    /// Read the rows of all shards. The effects are [`Effect::Backup`].
    Backup {
        /// The shards to leave out, because they are unavailable.
        skipped: std::collections::BTreeSet<usize>,
    },
    /// A shard has responded, with its data at the log index `seen`.
    Response { call: CallId, body: ShardResponse, seen: LogIndex },
    /// A request to a shard has failed.
    Failed { call: CallId, failure: RequestFailure },
    /// The caller is ready for the next [`Effect::Backup`].
    Continue,
    /// End a blocking command. Its reply is empty, unless it was served at this moment.
    Unblock,
    /// The client has disconnected, and gets no response. The router can still have work: it puts
    /// back an element that was taken for the client.
    Disconnect,
    /// The next deadline has come.
    Tick,
}

/// What the caller must do.
#[derive(Debug)]
pub enum Effect {
    /// Send a request to a shard, and return its response or failure.
    Send(ShardCall),
    /// Cancel a request that still waits. It gets a response nevertheless.
    Cancel(CallId),
    /// Publish these messages.
    Publish(Vec<Message>),
    /// Write this to the node's log.
    Warn(Warning),
    /// Respond to the client. The failure says whether anything may have been changed.
    Respond(Result<RoutedResponse, RequestFailure>),
    /// The next step of a backup. After a failure, there is none.
    Backup(Result<BackupStep, BackupFailure>),
}

/// A request to a shard.
#[derive(Debug)]
pub struct ShardCall {
    pub id: CallId,
    pub shard: usize,
    pub body: ShardRequest,
    /// The shard refuses the request unless this is its [`ShardMap::range_end`].
    pub range_end: u16,
    /// The shard must not execute it later.
    pub deadline: Time,
    /// The response must not show data from before this log index.
    pub seen: LogIndex,
    /// The maximum staleness of a read. `None`: as the keyspace declares.
    pub max_staleness: Option<Duration>,
}

/// The response for a client.
#[derive(Clone, PartialEq, Debug)]
pub struct RoutedResponse {
    pub body: Response,
    /// The log index that the client has seen now. 0 with shards.
    pub seen: LogIndex,
    /// The commands of a pipeline that have failed while others have not, by position. Their
    /// replies are errors.
    pub failures: Vec<(usize, RequestFailure)>,
    /// Those of them that are done in part, and can be completed after a fence. Until then, their
    /// outcome is unknown.
    pub remainders: Vec<(usize, Remainder)>,
}

impl RoutedResponse {
    /// A response without failures, and without a position in a log.
    #[must_use]
    pub fn new(body: Response) -> RoutedResponse {
        RoutedResponse { body, seen: LogIndex(0), failures: Vec::new(), remainders: Vec::new() }
    }
}

/// Something that operators should know.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Warning {
    #[error(
        "a script uses keys in other shards without declaring them, which is slow: put the same {{tag}} into the \
         names of its keys"
    )]
    UndeclaredKeys,
    #[error(
        "an element was taken from a list for a client that had disconnected, and may be lost: {0}"
    )]
    ElementLost(RequestFailure),
}

/// A step of a backup. The shards arrive one after the other, the last one first. With leaders,
/// they show one moment.
#[derive(Clone, PartialEq, Debug)]
pub enum BackupStep {
    /// The next chunk of the rows of a shard. After a failure, the first chunk arrives again, and
    /// the earlier ones are void. The caller requests the next step with [`Input::Continue`].
    Rows { shard: usize, rows: Bytes, is_first: bool, is_last: bool },
    /// All shards were read.
    Done,
}

/// Why a backup has failed. Nothing was changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BackupFailure {
    #[error("{0}")]
    Request(#[from] RequestFailure),
    #[error("not all shards paused within a second: try again when the cluster is less busy")]
    NoMoment,
    #[error(
        "a shard no longer has the rows of this backup, because its nodes have changed: try again"
    )]
    RowsGone,
}
