//! The requests that a shard gets from routers and from other shards, and its responses. Clients
//! never send these.

use crate::command::Command;
use crate::databases::locks::TransactionId;
use crate::databases::wall_clock::FrozenClock;
use crate::limits::cache_budget::CacheShare;
use crate::pubsub::Message;
use crate::refusal::Refusal;
use crate::request::Watched;
use crate::spec::Group;
use crate::transfer::{TransferRequest, TransferResponse};
use bytes::Bytes;
use quorate_resp::Reply;
use quorate_types::{LogIndex, ShardSet, VersionVector};
use std::collections::BTreeMap;

/// The reply to a [session](ShardRequest::Session) that has seen updates which no replica has any
/// more.
pub const SESSION_LOST: Reply = Reply::Error(Bytes::from_static(
    b"SESSIONLOST this session has seen writes that were lost with a node, so their shard did not execute the command: \
      read the data again; the session continues without these writes",
));

/// The approximate encoded size of the numbers of a watched key.
const NUMBERS_LEN_BYTES: usize = 16;

/// A request to one shard. All its keys are in this shard, unless it says otherwise.
///
/// Each variant names its response. [`ShardRequest::refusal`] makes the response to a request that
/// is not executed.
#[derive(Clone, PartialEq, Debug)]
pub enum ShardRequest {
    /// Independent commands, in order: `Replies`, or `Stopped`.
    Commands(Vec<Command>),
    /// Databases and keys: `Watching`.
    Watch(Vec<(u16, Bytes)>),
    /// Commands that are evaluated atomically, if no watched key has changed: `Replies` with one
    /// array.
    Transaction { watched: Vec<Watched>, commands: Vec<Command> },
    /// Puts back what a blocking command took: `Replies` with an integer, or with `reply` if
    /// nothing was done.
    Requeue { command: Command, reply: Reply },

    /// Like `Watch`, but first waits until nobody else writes or locks these keys. Then other
    /// writers wait, until `Unlock` or for this time. Only this leader knows the lock.
    Lock { id: LockId, keys: Vec<(u16, Bytes)>, duration_ms: u64 },
    /// Releases a lock: `Done`.
    Unlock { id: LockId },
    /// Reads whole values, if no watched key has changed: `Values`. It leaves out those from
    /// `value_max_bytes` on, and those with which the sum would exceed `len_max_bytes`.
    ReadValues {
        watched: Vec<Watched>,
        keys: Vec<(u16, Bytes)>,
        value_max_bytes: usize,
        len_max_bytes: usize,
    },
    /// Evaluates commands and undoes them, if no watched key has changed: `Values`, with the
    /// rehearsed commands.
    Rehearse { watched: Vec<Watched>, commands: Vec<Command> },
    /// Evaluates commands with the `Values` of any shards, without changing a key: `DryRun`.
    DryRun(Box<DryRunInput>),

    /// Commits a transaction in several shards. This shard is the last of them, and coordinates:
    /// `Committed`.
    Coordinate(Box<CrossShardTransaction>),
    /// Prepares the step of this shard: `Vote`. Unless it `waits`, it does not wait for locks.
    Prepare { id: TransactionId, waits: bool, step: Box<Step>, lock: Option<LockId> },
    /// The coordinator has decided: `Done`, as soon as the transaction is no longer prepared.
    /// Its log has the decision at or before the index `cause`.
    Finish { id: TransactionId, commits: bool, cause: LogIndex },
    /// Queries the coordinator: `Decision`.
    Query { id: TransactionId },

    /// A step of a backup of all shards.
    Barrier(BarrierRequest),
    /// A replica of a cache has memory only for this share of the declared size: `Done`.
    Shrink(CacheShare),

    /// A request of a session, in a keyspace without a leader: `Session`. The replica first waits
    /// until it has the updates that the session has seen, as far as they still exist.
    Session { seen: VersionVector, request: Box<ShardRequest> },
    /// Reads a chunk of a replica's data, in a keyspace without a leader: `Rows`, or `RowsGone`.
    /// All chunks of a `backup` are from one state, and `chunk` counts from 0.
    ReadRows { backup: u64, chunk: u64 },
    /// A step of a job: `Transfer`.
    Transfer(Box<TransferRequest>),
}

/// Identifies the locks of one attempt of a router. It is random.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct LockId(pub u64);

/// A transaction that a router has split among its shards.
#[derive(Clone, PartialEq, Debug)]
pub struct CrossShardTransaction {
    /// All shards of the keyspace, as far as the router knows them.
    pub shards: ShardSet,
    /// By the numbers of the shards.
    pub steps: BTreeMap<usize, Step>,
    /// Whether nothing is done if any command fails.
    pub aborts_on_error: bool,
    /// Set for an optimistic attempt: the router's locks on its keys, if it has any.
    pub lock: Option<LockId>,
}

/// The work of one shard in a cross-shard transaction. If a command has no keys, it locks the whole
/// shard.
#[derive(Clone, PartialEq, Default, Debug)]
pub struct Step {
    pub watched: Vec<Watched>,
    pub commands: Vec<Command>,
}

/// A request to one shard of a keyspace with leaders, about a backup of all shards at one moment.
#[derive(Clone, PartialEq, Debug)]
pub enum BarrierRequest {
    /// Logs a *barrier* entry: all replicas keep their rows as they are now. Then the shard
    /// executes nothing for a moment: `Done`. `backup` is random.
    Begin { backup: u64 },
    /// Ends the pause: `Barrier`, with its log index if that is at most `upto` and nothing has been
    /// written since.
    Resume { upto: LogIndex },
    /// Reads a chunk of the rows at the barrier with this log index: `Rows`, or `RowsGone`.
    /// `reader` is new for each attempt, and `chunk` counts from 0.
    Read { barrier: LogIndex, reader: u64, chunk: u64 },
    /// Drops the rows of all barriers of this backup: `Done`.
    End { backup: u64 },
}

/// The response to a [`ShardRequest`].
#[derive(Clone, PartialEq, Debug)]
pub enum ShardResponse {
    /// There are fewer replies than commands if those after a long reply were
    /// [postponed](crate::Spec::may_be_costly).
    Replies(Vec<Reply>),
    /// The replies to the first commands. The next one was refused, and the others were not
    /// executed.
    Stopped {
        replies: Vec<Reply>,
        refusal: Refusal,
    },
    /// Nothing was done.
    Refused(Refusal),
    Watching(Vec<Watched>),
    /// For each key, a command that brings it into its current state.
    Values(Vec<Command>),
    DryRun(DryRun),
    /// The replies of each shard, in the order of the steps.
    Committed(Vec<Vec<Reply>>),
    Vote(Vote),
    Decision {
        id: TransactionId,
        decision: Decision,
    },
    Barrier(Option<LogIndex>),
    Rows {
        rows: Bytes,
        is_last: bool,
    },
    /// The replica no longer has the state that a backup reads.
    RowsGone,
    /// Another response, and the updates that it shows. Updates that every replica has are omitted.
    Session {
        shown: VersionVector,
        response: Box<ShardResponse>,
    },
    Done,
    Transfer(TransferResponse),
}

/// Commands, and what a router knows about their keys.
#[derive(Clone, PartialEq, Default, Debug)]
pub struct DryRunInput {
    /// For each key with a small value or none, a command that brings it into its current state.
    pub values: Vec<Command>,
    /// The databases and keys whose values have stayed in their shards.
    pub large: Vec<(u16, Bytes)>,
    /// Commands on those, with their replies.
    pub rehearsed: Vec<Command>,
    pub commands: Vec<Command>,
    pub seed: u64,
    /// That of the first run.
    pub clock: Option<FrozenClock>,
}

impl DryRunInput {
    /// The approximate encoded size.
    #[must_use]
    pub fn len_bytes(&self) -> usize {
        [&self.values, &self.rehearsed, &self.commands]
            .into_iter()
            .map(|list| rehearsed_len_bytes(list))
            .sum()
    }
}

/// What commands would do.
#[derive(Clone, PartialEq, Debug)]
pub struct DryRun {
    pub replies: Vec<Reply>,
    /// For each key that would change, a command that brings it into its new state.
    pub changes: Vec<Command>,
    /// What they would publish, including keyspace notifications.
    pub messages: Vec<Message>,
}

/// A participant's vote in two-phase commit.
#[derive(Clone, PartialEq, Debug)]
pub enum Vote {
    /// The step is in the log, and can be committed. These are the replies to its commands.
    Prepared(Vec<Reply>),
    /// A key is locked, and the request does not wait.
    Locked,
    Rejected(Refusal),
}

/// A coordinator's decision.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Decision {
    Commit,
    /// The transaction will never commit.
    Abort,
    Undecided,
}

impl Step {
    pub(crate) fn len_bytes(&self) -> usize {
        watched_len_bytes(&self.watched) + rehearsed_len_bytes(&self.commands)
    }
}

fn commands_len_bytes(commands: &[Command]) -> usize {
    commands.iter().map(Command::len_bytes).sum()
}

/// The size of commands, with the replies that they carry.
fn rehearsed_len_bytes(commands: &[Command]) -> usize {
    let rehearsals = commands.iter().filter_map(|command| command.rehearsal.as_ref());
    commands_len_bytes(commands)
        + rehearsals.map(|rehearsal| rehearsal.reply.len_bytes()).sum::<usize>()
}

fn watched_len_bytes(watched: &[Watched]) -> usize {
    watched.iter().map(|watched| NUMBERS_LEN_BYTES + watched.key.len()).sum()
}

impl ShardRequest {
    /// The request to send if the client of a blocking command cannot get this response. `None` if
    /// nothing was taken.
    #[must_use]
    pub fn requeue(&self, response: &ShardResponse) -> Option<ShardRequest> {
        let (command, ShardResponse::Replies(replies)) = (self.waiting()?, response) else {
            return None;
        };
        let reply = replies.last().filter(|reply| command.has_taken(reply))?;
        Some(ShardRequest::Requeue { command: command.clone(), reply: reply.clone() })
    }

    /// The response if the request is not executed, because of this error.
    #[must_use]
    pub fn refusal(&self, error: Reply) -> ShardResponse {
        match self {
            ShardRequest::Commands(commands) => ShardResponse::Replies(vec![error; commands.len()]),
            ShardRequest::Requeue { .. } => ShardResponse::Replies(vec![error]),
            ShardRequest::Prepare { .. } => {
                ShardResponse::Vote(Vote::Rejected(Refusal::Error(error)))
            }
            _ => ShardResponse::Refused(Refusal::Error(error)),
        }
    }

    /// Whether a shard refuses it if its range is not the one that the sender assumes. The others
    /// end something that has begun in this shard.
    #[must_use]
    pub fn depends_on_range(&self) -> bool {
        !matches!(
            self,
            ShardRequest::Unlock { .. }
                | ShardRequest::Finish { .. }
                | ShardRequest::Query { .. }
                | ShardRequest::Barrier(BarrierRequest::Read { .. } | BarrierRequest::End { .. })
        )
    }

    /// The response of a shard whose range has another end than the sender assumes.
    #[must_use]
    pub fn moved(self, range_end: u16) -> ShardResponse {
        let moved = |watched, commands| Refusal::Moved {
            range_end,
            returned: Box::new(Step { watched, commands }),
        };
        match self {
            ShardRequest::Commands(commands) => ShardResponse::Refused(moved(Vec::new(), commands)),
            ShardRequest::Transaction { watched, commands } => {
                ShardResponse::Refused(moved(watched, commands))
            }
            ShardRequest::Requeue { reply, .. } => ShardResponse::Replies(vec![reply]),
            ShardRequest::Prepare { .. } => {
                ShardResponse::Vote(Vote::Rejected(moved(Vec::new(), Vec::new())))
            }
            _ => ShardResponse::Refused(moved(Vec::new(), Vec::new())),
        }
    }

    /// The size of all arguments and keys.
    #[must_use]
    pub fn len_bytes(&self) -> usize {
        match self {
            ShardRequest::Commands(commands) | ShardRequest::Transaction { commands, .. } => {
                commands_len_bytes(commands)
            }
            ShardRequest::Watch(keys) | ShardRequest::Lock { keys, .. } => {
                keys.iter().map(|(_, key)| key.len()).sum()
            }
            ShardRequest::Requeue { reply, .. } => reply.len_bytes(),
            ShardRequest::ReadValues { watched, .. } => 2 * watched_len_bytes(watched),
            ShardRequest::DryRun(input) => input.len_bytes(),
            ShardRequest::Rehearse { commands, .. } => rehearsed_len_bytes(commands),
            ShardRequest::Coordinate(transaction) => {
                transaction.steps.values().map(Step::len_bytes).sum()
            }
            ShardRequest::Prepare { step, .. } => step.len_bytes(),
            ShardRequest::Session { request, .. } => request.len_bytes(),
            ShardRequest::Transfer(request) => request.len_bytes(),
            ShardRequest::Unlock { .. }
            | ShardRequest::Finish { .. }
            | ShardRequest::Query { .. }
            | ShardRequest::Barrier(_)
            | ShardRequest::Shrink(_)
            | ShardRequest::ReadRows { .. } => 0,
        }
    }

    /// The command, if it may block.
    #[must_use]
    #[inline]
    pub fn waiting(&self) -> Option<&Command> {
        let ShardRequest::Commands(commands) = self else { return None };
        commands.first().filter(|command| commands.len() == 1 && command.is_blocking())
    }

    /// The commands that it executes for a client. `None` if it only ends earlier work, or belongs
    /// to the cluster.
    #[must_use]
    pub fn client_commands(&self) -> Option<Box<dyn Iterator<Item = &Command> + '_>> {
        Some(match self {
            ShardRequest::Commands(commands) | ShardRequest::Transaction { commands, .. } => {
                Box::new(commands.iter())
            }
            ShardRequest::DryRun(input) => Box::new(input.commands.iter()),
            ShardRequest::Prepare { step, .. } => Box::new(step.commands.iter()),
            ShardRequest::Coordinate(transaction) => {
                Box::new(transaction.steps.values().flat_map(|step| &step.commands))
            }
            ShardRequest::Requeue { .. }
            | ShardRequest::Watch(_)
            | ShardRequest::Lock { .. }
            | ShardRequest::Rehearse { .. }
            | ShardRequest::ReadValues { .. } => Box::new(std::iter::empty()),
            ShardRequest::Session { request, .. } => return request.client_commands(),
            ShardRequest::Unlock { .. }
            | ShardRequest::Finish { .. }
            | ShardRequest::Query { .. }
            | ShardRequest::Barrier(_)
            | ShardRequest::Shrink(_)
            | ShardRequest::ReadRows { .. }
            | ShardRequest::Transfer(_) => return None,
        })
    }

    /// Whether it runs or loads scripts, which can take long.
    #[must_use]
    pub fn runs_scripts(&self) -> bool {
        let commands = match self {
            ShardRequest::Commands(commands) | ShardRequest::Transaction { commands, .. } => {
                commands
            }
            ShardRequest::DryRun(input) => &input.commands,
            _ => return false,
        };
        commands.iter().any(|command| command.spec().group == Group::Script)
    }

    /// Whether a second execution changes nothing that a client can see.
    #[must_use]
    pub fn can_repeat(&self) -> bool {
        let only_read = |commands: &[Command]| {
            commands.iter().all(|command| command.spec().only_reads() || command.is_probe())
        };
        match self {
            ShardRequest::Commands(commands) | ShardRequest::Transaction { commands, .. } => {
                only_read(commands)
            }
            ShardRequest::Coordinate(transaction) => {
                transaction.steps.values().all(|step| only_read(&step.commands))
            }
            ShardRequest::Requeue { .. } | ShardRequest::Prepare { .. } => false,
            ShardRequest::Session { request, .. } => request.can_repeat(),
            ShardRequest::Transfer(request) => request.can_repeat(),
            ShardRequest::Watch(_)
            | ShardRequest::Lock { .. }
            | ShardRequest::Unlock { .. }
            | ShardRequest::Rehearse { .. }
            | ShardRequest::ReadValues { .. }
            | ShardRequest::DryRun { .. }
            | ShardRequest::Finish { .. }
            | ShardRequest::Query { .. }
            | ShardRequest::Barrier(_)
            | ShardRequest::Shrink(_)
            | ShardRequest::ReadRows { .. } => true,
        }
    }

    /// Whether every replica can execute it. A script or a blocking command that changes nothing
    /// still needs the leader.
    #[must_use]
    pub fn is_read(&self) -> bool {
        match self {
            ShardRequest::Commands(commands) | ShardRequest::Transaction { commands, .. } => {
                commands.iter().all(|command| command.spec().is_read())
            }
            ShardRequest::Watch(_) | ShardRequest::ReadRows { .. } => true,
            ShardRequest::Session { request, .. } => request.is_read(),
            ShardRequest::Transfer(request) => request.is_read(),
            _ => false,
        }
    }
}

impl ShardResponse {
    /// Whether a blocking command has waited until its deadline without a result. Its sender may
    /// send it again. Every other reply is final, also the other null, with which `CACHE.BGET`
    /// tells its client to compute a value.
    #[must_use]
    pub fn is_end_of_wait(&self) -> bool {
        matches!(self, ShardResponse::Replies(replies) if matches!(replies[..], [Reply::NullArray]))
    }

    /// The approximate encoded size.
    #[must_use]
    pub fn len_bytes(&self) -> usize {
        let sum = |replies: &[Reply]| replies.iter().map(Reply::len_bytes).sum::<usize>();
        match self {
            ShardResponse::Replies(replies) | ShardResponse::Vote(Vote::Prepared(replies)) => {
                sum(replies)
            }
            ShardResponse::Stopped { replies, refusal } => sum(replies) + refusal.len_bytes(),
            ShardResponse::Refused(refusal) | ShardResponse::Vote(Vote::Rejected(refusal)) => {
                refusal.len_bytes()
            }
            ShardResponse::Watching(watched) => watched_len_bytes(watched),
            ShardResponse::Values(values) => rehearsed_len_bytes(values),
            ShardResponse::DryRun(result) => result.len_bytes(),
            ShardResponse::Committed(shards) => shards.iter().map(|replies| sum(replies)).sum(),
            ShardResponse::Rows { rows, .. } => rows.len(),
            ShardResponse::Transfer(response) => response.len_bytes(),
            ShardResponse::Session { response, .. } => response.len_bytes(),
            ShardResponse::Vote(Vote::Locked)
            | ShardResponse::Decision { .. }
            | ShardResponse::Barrier(_)
            | ShardResponse::RowsGone
            | ShardResponse::Done => 0,
        }
    }

    /// The replies to commands that were executed.
    pub fn replies_mut(&mut self) -> impl Iterator<Item = &mut Reply> {
        let lists = match self {
            ShardResponse::Replies(replies) | ShardResponse::Stopped { replies, .. } => {
                std::slice::from_mut(replies)
            }
            ShardResponse::Committed(shards) => shards,
            _ => &mut [],
        };
        lists.iter_mut().flatten()
    }
}

impl DryRun {
    pub(crate) fn len_bytes(&self) -> usize {
        let messages =
            self.messages.iter().map(|message| message.channel.len() + message.payload.len());
        self.replies.iter().map(Reply::len_bytes).chain(messages).sum::<usize>()
            + rehearsed_len_bytes(&self.changes)
    }
}
