//! Requests from connections to the data, and their responses.
//!
//! A front end handles connections, and the data's owner handles the data, on one node or replicated. These types
//! connect them. Commands that arrived together are one request, so that they share a log entry.

use crate::cache_budget::CacheShare;
use crate::command::Command;
use crate::entry::Version;
use crate::locks::TransactionId;
use crate::pubsub::Message;
use crate::slot::slot;
use crate::spec::Group;
use bytes::Bytes;
use quorate_resp::Reply;
use quorate_types::{LogIndex, VersionVector};

/// A request of a connection.
#[derive(Clone, PartialEq, Debug)]
pub enum Request {
    /// Independent commands, in order. A command that [may block](Command::may_wait) must be alone, so that no
    /// response waits for it.
    Commands(Vec<Command>),
    /// `WATCH`: databases and keys.
    Watch(Vec<(u16, Bytes)>),
    /// `EXEC`: commands that are evaluated atomically, if no watched key has changed. They never block.
    Transaction {
        /// All [`Response::Watching`] responses since the last transaction.
        watched: Vec<Watched>,
        commands: Vec<Command>,
    },
    /// Puts back what a [blocking command](Command::may_wait) took, because its client disconnected before it got
    /// the response. Nodes send this, never clients.
    Requeue { command: Command, reply: Reply },
    /// A request of a session, in a keyspace without a leader. The replica first waits until it has the updates that
    /// the session has seen, as far as they still exist. The response is a [`Response::Session`].
    Session { seen: VersionVector, request: Box<Request> },
    /// Reads a chunk of a replica's data, for a backup, in a keyspace without a leader. Nodes send this, never clients.
    ReadRows {
        /// Identifies the backup. All its chunks are from one state.
        backup: u64,
        /// Counts from 0.
        chunk: u64,
    },
    /// A step of commands that need the values of several shards at once. Nodes send this, never clients.
    Optimistic(OptimisticRequest),
    /// Commands or a transaction whose keys are in several shards of a keyspace. The last of these shards executes it,
    /// together with the others. Nodes send this, never clients.
    CrossShard(Box<Request>),
    /// A step of such a request in another shard. Nodes send this, never clients.
    Shard(ShardRequest),
    /// A step of a backup of all shards. Nodes send this, never clients.
    Barrier(BarrierRequest),
    /// A replica of a cache has memory only for this share of the declared size. Nodes send this, never clients.
    Shrink(CacheShare),
}

/// A step of commands that need the values of several shards at once.
#[derive(Clone, PartialEq, Debug)]
pub enum OptimisticRequest {
    /// Read the states of these keys, as for [`Command::put_state`]. The response is that to a transaction, or an error
    /// if they are larger than `len_max_bytes`.
    Read { watched: Vec<Watched>, keys: Vec<(u16, Bytes)>, len_max_bytes: usize },
    /// Evaluate commands with these states, without changing anything. The response is a [`Response::DryRun`].
    DryRun {
        /// A [`Command::put_state`] for each key.
        state: Vec<Command>,
        commands: Vec<Command>,
    },
    /// The changes of a dry run: all of them, or none if a watched key has changed or one of the commands fails. This
    /// is always in a [`Request::CrossShard`].
    Write { watched: Vec<Watched>, commands: Vec<Command> },
}

impl OptimisticRequest {
    /// A key of the shard that executes it: the last one for a write.
    fn key(&self) -> Option<&Bytes> {
        match self {
            OptimisticRequest::Read { keys, watched, .. } => {
                keys.first().map(|(_, key)| key).or_else(|| watched.first().map(|watched| &watched.key))
            }
            OptimisticRequest::DryRun { commands, .. } => {
                commands.iter().find_map(|command| command.keys().next())
            }
            OptimisticRequest::Write { watched, commands } => {
                let keys =
                    watched.iter().map(|watched| &watched.key).chain(commands.iter().flat_map(Command::keys));
                keys.max_by_key(|key| slot(key))
            }
        }
    }
}

/// A request of one shard of a keyspace to another, about a cross-shard transaction.
#[derive(Clone, PartialEq, Debug)]
pub enum ShardRequest {
    /// Prepare these commands. The response is that to a transaction, or [`Reply::Null`] if another transaction has
    /// locked one of the keys and this one does not wait.
    Prepare { id: TransactionId, waits: bool, watched: Vec<Watched>, commands: Vec<Command> },
    /// The deciding shard has decided. The response is [`Reply::OK`] as soon as the transaction is no longer prepared.
    Finish { id: TransactionId, commits: bool },
    /// Query the deciding shard for its decision. The response is 1 if it commits, 0 if it never will, and
    /// [`Reply::Null`] if it is undecided.
    Query { id: TransactionId },
}

/// A request to one shard of a keyspace with leaders, about a backup of all shards at one moment.
#[derive(Clone, PartialEq, Debug)]
pub enum BarrierRequest {
    /// Log a *barrier*: all replicas keep their rows as they are now. Then execute nothing for a moment. `backup` is
    /// random.
    Begin { backup: u64 },
    /// Continue. The response is the log index of the barrier if that is at most `upto` and nothing has been written
    /// since, and [`Reply::Null`] otherwise.
    Resume { upto: LogIndex },
    /// Read a chunk of the rows at the barrier with this log index. `reader` is new for each attempt, and `chunk`
    /// counts from 0. The response is a [`Response::Rows`], or [`Reply::Null`] if the rows are gone.
    Read { barrier: LogIndex, reader: u64, chunk: u64 },
    /// Drop the rows of all barriers of this backup.
    End { backup: u64 },
}

impl Request {
    /// The request to send if the client of `command` disconnected before it got this response. `None` if nothing was
    /// taken.
    #[must_use]
    pub fn requeue(command: Command, response: Response) -> Option<Request> {
        let Response::Replies(mut replies) = response else { return None };
        let reply = replies.pop().filter(|_| command.spec().may_wait() && !command.spec().only_reads())?;
        matches!(reply, Reply::Bulk(_) | Reply::Array(_) | Reply::Table(_))
            .then_some(Request::Requeue { command, reply })
    }

    /// The size of all arguments.
    #[must_use]
    pub fn len_bytes(&self) -> usize {
        let sum = |commands: &[Command]| commands.iter().flat_map(Command::arguments).map(Bytes::len).sum();
        match self {
            Request::Commands(commands) | Request::Transaction { commands, .. } => sum(commands),
            Request::Optimistic(OptimisticRequest::DryRun { state, commands }) => sum(state) + sum(commands),
            Request::Optimistic(OptimisticRequest::Write { commands, .. }) => sum(commands),
            Request::Watch(keys) => keys.iter().map(|(_, key)| key.len()).sum(),
            Request::Requeue { reply, .. } => reply.len_bytes(),
            Request::Shard(ShardRequest::Prepare { commands, .. }) => sum(commands),
            Request::Session { request, .. } | Request::CrossShard(request) => request.len_bytes(),
            Request::ReadRows { .. }
            | Request::Shard(_)
            | Request::Barrier(_)
            | Request::Shrink(_)
            | Request::Optimistic(OptimisticRequest::Read { .. }) => 0,
        }
    }

    /// The first key. It selects the shard that executes the request.
    #[must_use]
    pub fn key(&self) -> Option<&Bytes> {
        match self {
            Request::Commands(commands) => commands.iter().find_map(|command| command.keys().next()),
            Request::Transaction { watched, commands } => {
                let key = commands.iter().find_map(|command| command.keys().next());
                key.or_else(|| watched.first().map(|watched| &watched.key))
            }
            Request::Watch(keys) => keys.first().map(|(_, key)| key),
            Request::Optimistic(request) => request.key(),
            Request::Requeue { command, .. } => command.keys().next(),
            Request::Session { request, .. } | Request::CrossShard(request) => request.key(),
            Request::ReadRows { .. } | Request::Shard(_) | Request::Barrier(_) | Request::Shrink(_) => None,
        }
    }

    /// The command, if it may block.
    #[must_use]
    pub fn waiting(&self) -> Option<&Command> {
        match self {
            Request::Commands(commands) => match &commands[..] {
                [command] if command.may_wait() => Some(command),
                _ => None,
            },
            _ => None,
        }
    }

    /// Whether it runs scripts, which can take long.
    #[must_use]
    pub fn runs_scripts(&self) -> bool {
        match self {
            Request::Commands(commands)
            | Request::Transaction { commands, .. }
            | Request::Optimistic(OptimisticRequest::DryRun { commands, .. }) => {
                commands.iter().any(|command| command.spec().group == Group::Script)
            }
            _ => false,
        }
    }

    /// Whether it changes nothing, so that it can be repeated.
    #[must_use]
    pub fn can_repeat(&self) -> bool {
        match self {
            Request::Commands(commands) | Request::Transaction { commands, .. } => {
                commands.iter().all(|command| command.spec().only_reads())
            }
            Request::Optimistic(request) => !matches!(request, OptimisticRequest::Write { .. }),
            Request::Watch(_) | Request::ReadRows { .. } | Request::Barrier(_) | Request::Shrink(_) => true,
            Request::Requeue { .. } | Request::Shard(ShardRequest::Prepare { .. }) => false,
            // Only the first one finishes the prepared transaction.
            Request::Shard(ShardRequest::Finish { .. } | ShardRequest::Query { .. }) => true,
            Request::Session { request, .. } | Request::CrossShard(request) => request.can_repeat(),
        }
    }

    /// Whether every replica can execute it. A script or a blocking command that changes nothing still needs the
    /// leader.
    #[must_use]
    pub fn is_read(&self) -> bool {
        match self {
            Request::Commands(commands) | Request::Transaction { commands, .. } => {
                commands.iter().all(|command| command.spec().is_read())
            }
            Request::Watch(_) | Request::ReadRows { .. } => true,
            Request::Requeue { .. }
            | Request::Optimistic(_)
            | Request::CrossShard(_)
            | Request::Shard(_)
            | Request::Barrier(_)
            | Request::Shrink(_) => false,
            Request::Session { request, .. } => request.is_read(),
        }
    }
}

impl Response {
    /// The approximate encoded size.
    #[must_use]
    pub fn len_bytes(&self) -> usize {
        match self {
            Response::Replies(replies) => replies.iter().map(Reply::len_bytes).sum(),
            Response::Watching(watched) => {
                watched.iter().map(|watched| NUMBERS_LEN_BYTES + watched.key.len()).sum()
            }
            Response::Session { response, .. } => response.len_bytes(),
            Response::Rows { rows, .. } => rows.len(),
            Response::DryRun { replies, changes, messages } => {
                let arguments = changes.iter().flat_map(Command::arguments).map(Bytes::len);
                let messages = messages.iter().map(|message| message.channel.len() + message.payload.len());
                replies.iter().map(Reply::len_bytes).chain(arguments).chain(messages).sum()
            }
        }
    }
}

/// The size of numbers.
const NUMBERS_LEN_BYTES: usize = 16;

/// A watched key and its version when the watch began.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Watched {
    /// Identifies the leadership that counted `version`. Versions of different leaderships cannot be compared.
    pub epoch: u64,
    pub database: u16,
    pub key: Bytes,
    pub version: Version,
}

/// The response to a request.
#[derive(Clone, PartialEq, Debug)]
pub enum Response {
    /// The reply to each command, or to a transaction. There are fewer replies than commands if those after a long
    /// reply were [postponed](crate::Spec::may_be_costly); these were not executed.
    Replies(Vec<Reply>),
    /// The keys that are watched now.
    Watching(Vec<Watched>),
    /// The response to a [`Request::Session`], and the updates that it shows. Updates that every replica has are
    /// omitted.
    Session { shown: VersionVector, response: Box<Response> },
    /// The response to a [`Request::ReadRows`] or a [`BarrierRequest::Read`].
    Rows { rows: Bytes, is_last: bool },
    /// The result of an [`OptimisticRequest::DryRun`].
    DryRun {
        replies: Vec<Reply>,
        /// A [`Command::put_state`] for each key that would change.
        changes: Vec<Command>,
        messages: Vec<Message>,
    },
}
