//! The requests of clients, and their responses.
//!
//! A front end handles connections, and a router finds the shards for a request. These types
//! connect them. Commands that arrived together are one request, so that they share a log entry.

use crate::command::Command;
use crate::databases::entry::Version;
use bytes::Bytes;
use quorate_resp::Reply;

/// A request of a connection.
#[derive(Clone, PartialEq, Debug)]
pub enum Request {
    /// Independent commands, in order. A command that [may block](Command::is_blocking) must be
    /// alone, so that no response waits for it.
    Commands(Vec<Command>),
    /// `WATCH`: databases and keys.
    Watch(Vec<(u16, Bytes)>),
    /// `EXEC`: commands that are evaluated atomically, if no watched key has changed. They never
    /// block.
    Transaction {
        /// All [`Response::Watching`] responses since the last transaction.
        watched: Vec<Watched>,
        commands: Vec<Command>,
        /// `EXEC.STRICT`: if a command fails, nothing is done, and its error is the only reply.
        is_strict: bool,
    },
    /// Puts back what a [blocking command](Command::is_blocking) took, because its client cannot
    /// get this reply.
    Requeue { command: Command, reply: Reply },
}

/// The response to a request of a connection.
#[derive(Clone, PartialEq, Debug)]
pub enum Response {
    /// The reply to each command, or to a transaction. There are fewer replies than commands if
    /// those after a long reply were [postponed](crate::Spec::may_be_costly); these were not
    /// executed.
    Replies(Vec<Reply>),
    /// The keys that are watched now.
    Watching(Vec<Watched>),
}

/// A watched key and its version when the watch began.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Watched {
    /// Identifies the leadership that counted `version`. Versions of different leaderships cannot
    /// be compared.
    pub epoch: u64,
    pub database: u16,
    pub key: Bytes,
    pub version: Version,
}

impl Request {
    /// The request to send if the client of `command` cannot get this response. `None` if nothing
    /// was taken.
    #[must_use]
    pub fn requeue(command: Command, response: Response) -> Option<Request> {
        let Response::Replies(mut replies) = response else { return None };
        let reply = replies.pop().filter(|reply| command.has_taken(reply))?;
        Some(Request::Requeue { command, reply })
    }

    /// The commands of a pipeline or a transaction.
    #[must_use]
    pub fn commands(&self) -> &[Command] {
        match self {
            Request::Commands(commands) | Request::Transaction { commands, .. } => commands,
            Request::Watch(_) | Request::Requeue { .. } => &[],
        }
    }

    /// The size of the arguments of all commands.
    #[must_use]
    pub fn len_bytes(&self) -> usize {
        self.commands().iter().map(Command::len_bytes).sum()
    }

    /// The command, if it may block.
    #[must_use]
    #[inline]
    pub fn waiting(&self) -> Option<&Command> {
        let Request::Commands(commands) = self else { return None };
        commands.first().filter(|command| commands.len() == 1 && command.is_blocking())
    }

    /// Whether every replica can execute it.
    #[must_use]
    #[inline]
    pub fn is_read(&self) -> bool {
        !matches!(self, Request::Requeue { .. })
            && self.commands().iter().all(|command| command.spec().is_read())
    }
}
