//! Errors that say whether a command was executed, and what to do.
//!
//! The first word is a code that Redis clients use to distinguish errors. Where Redis has a
//! suitable code, it is used, because clients react to it: they retry after `TRYAGAIN` and
//! `CLUSTERDOWN`, but not after `NOPERM`. A write with an unknown outcome has a code that no client
//! retries automatically.

use quorate_resp::Reply;
use quorate_types::{OverQuota, RequestFailure};
use std::fmt;
use std::time::Duration;

/// Why a command has no reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CommandFailure {
    /// The store did not respond; the failure says whether writes may have been applied.
    Failed(RequestFailure),
    /// This node cannot prove that its data is as fresh as declared, and no leader responded.
    /// Nothing was read.
    TooStale {
        max_staleness: Duration,
    },
    /// The client requests a maximum staleness, and the keyspace has no leader. Nothing was read.
    StalenessUnknown,
    /// This node may lack what the session has seen on another one. Nothing was done.
    BehindSession,
    /// The disk of a replica is almost full, and the command may add data. Nothing was done.
    DiskAlmostFull,
    OverQuota(OverQuota),
    /// The requests of this user need more than its share of the memory. Nothing was done.
    TooManyArguments,
    /// The node has had no memory for the copies of a large write. Nothing was done.
    NoMemory,
    /// The keyspace was deleted during the command. Nothing was done.
    KeyspaceReplaced,
    /// The user may not use this keyspace, or it does not exist. Nothing was done.
    KeyspaceNotPermitted,
    /// The user may not run this command. Nothing was done.
    CommandNotPermitted {
        command: &'static str,
    },
    /// The user may not access one of the keys. Nothing was done.
    KeyNotPermitted,
    /// The user may not use one of the channels. Nothing was done.
    ChannelNotPermitted,
}

impl From<RequestFailure> for CommandFailure {
    fn from(failure: RequestFailure) -> Self {
        CommandFailure::Failed(failure)
    }
}

fn unable(f: &mut fmt::Formatter<'_>, why: &dyn fmt::Display) -> fmt::Result {
    write!(
        f,
        "MISCONF this node cannot serve the command ({why}), so nothing was done: use another node"
    )
}

impl fmt::Display for CommandFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            CommandFailure::Failed(RequestFailure::NoLeader) => {
                "CLUSTERDOWN no leader is known, so nothing was done: try again, or use another node"
            }
            CommandFailure::Failed(RequestFailure::NoMajority) => {
                "CLUSTERDOWN this node cannot reach a majority of the replicas, so nothing was done: use another node, or try again"
            }
            CommandFailure::Failed(RequestFailure::TooFewReplicas) => {
                "CLUSTERDOWN this node reaches fewer nodes than the keyspace declares, or the client demands, so nothing was done: try again, or use another node"
            }
            CommandFailure::Failed(RequestFailure::NoKeyspace) => {
                "ERR no Redis keyspace has this database or this name, so nothing was done: `quorate keyspace list` shows the keyspaces, also deleted ones"
            }
            CommandFailure::Failed(RequestFailure::ReadOnly) => "READONLY the keyspace is read-only, so nothing was done",
            CommandFailure::Failed(RequestFailure::Fenced) => {
                "TRYAGAIN a job restores these keys, or switches their shards, so nothing was done: try again; `quorate job list` shows the job"
            }
            CommandFailure::Failed(RequestFailure::Loading) => {
                "LOADING this node is new and still copies the data, so nothing was done: use another node"
            }
            CommandFailure::Failed(RequestFailure::NotApplied) => {
                "TRYAGAIN the command was not accepted in time, so nothing was done: try again"
            }
            CommandFailure::Failed(RequestFailure::TimedOut) => {
                "UNKNOWN no response in time: a write may have been applied, or may still be; read the data before you repeat it"
            }
            CommandFailure::Failed(RequestFailure::Overloaded) => {
                "TRYAGAIN this node is overloaded, so nothing was done: try again later"
            }
            CommandFailure::Failed(failure @ (RequestFailure::DiskFailed | RequestFailure::Corrupt)) => {
                return unable(f, failure);
            }
            CommandFailure::Failed(RequestFailure::Stopped) => {
                "UNKNOWN this node is shutting down: a write may have been applied; read the data from another node before you repeat it"
            }

            CommandFailure::TooStale { max_staleness } => {
                return write!(
                    f,
                    "TRYAGAIN this node's data may be older than the {max_staleness:?} that are permitted, and no leader responded: try again, or use another node"
                );
            }
            CommandFailure::StalenessUnknown => {
                "ERR a causal or eventual keyspace cannot limit the staleness of reads, so nothing was read: leave out the limit (docs/reference/limits.md)"
}
            CommandFailure::BehindSession => {
                "TRYAGAIN this node did not get in time what the session has seen elsewhere, so nothing was done: use another node, or try again"
            }

            CommandFailure::DiskAlmostFull => {
                "MISCONF the disk of a replica is almost full, and the command may add data, so nothing was done"
            }
            CommandFailure::CommandNotPermitted { command } => {
                return write!(f, "NOPERM this user has no permissions to run the '{command}' command");
            }
            CommandFailure::OverQuota(quota) => return write!(f, "QUOTA {quota}"),
            CommandFailure::NoMemory => {
                "OOM nothing was done: the node has no memory for such a large write at the moment: try again"
            }
            CommandFailure::TooManyArguments => {
                "OOM nothing was done: this user has no memory left for so many arguments: send fewer at once"
            }
            CommandFailure::KeyspaceReplaced => {
                "TRYAGAIN the keyspace was deleted, so nothing was done: try again"
            }
            CommandFailure::KeyspaceNotPermitted => "NOPERM this user has no permissions in a keyspace with this name",
            CommandFailure::KeyNotPermitted => {
                "NOPERM this user has no permissions to access one of the keys used as arguments"
            }
            CommandFailure::ChannelNotPermitted => {
                "NOPERM this user has no permissions to access one of the channels used as arguments"
            }
        })
    }
}

impl std::error::Error for CommandFailure {}

impl CommandFailure {
    /// The error reply.
    #[must_use]
    pub fn reply(&self) -> Reply {
        Reply::error(self.to_string())
    }
}
