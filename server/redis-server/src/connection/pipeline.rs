//! Lets a pipeline share one commit, even if it has transactions, `PUBLISH` or `PING`.
//!
//! **Problem:** replies must leave in order, and a message must not overtake an earlier write. If
//! each such command ended the batch, it would cost a commit.
//!
//! **Idea:** it waits at its position in the batch. A batch with transactions is sent as one
//! transaction, which keeps each of them atomic. So a connection still has one request at a time,
//! and a retry cannot change their order.
//!
//! **Invariant:** the replies are those of executing the commands one by one. If the store refuses
//! the whole batch, nothing was done, and its parts are sent separately.
//!
//! Source: ADR 53.

use super::{BATCH_LEN_MAX_BYTES, BATCH_MAX, Connection};
use crate::server_command::{Run, ServerCommand, Step};
use crate::state::ReplyMode;
use crate::store::{Session, Store};
use crate::transaction::{Place, Queued};
use crate::{CommandFailure, table};
use quorate_redis_data::pubsub::{Broker, Notifications};
use quorate_redis_data::{Command, Group, Request, Response};
use quorate_resp::Reply;
use quorate_types::Bytes;
use std::collections::VecDeque;
use std::io::{self, Write};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite};

/// What happens between two replies of a batch.
pub(super) enum Deferred {
    Reply(Reply),
    Command(&'static ServerCommand, Vec<Bytes>),
    /// The next commands are a transaction.
    Exec(Vec<Place>),
}

/// The parts of a batch besides its data commands. It is empty whenever the batch is.
#[derive(Default)]
pub(super) struct Pipeline {
    /// Each with the number of commands before it.
    deferred: VecDeque<(usize, Deferred)>,
    /// How many commands have their replies.
    pub(super) replied: usize,
    has_transactions: bool,
}

impl Pipeline {
    pub(super) fn is_empty(&self) -> bool {
        self.deferred.is_empty()
    }

    /// Whether a command outside of a transaction can join the batch.
    pub(super) fn accepts(&self, command: &Command) -> bool {
        // The messages of a script would overtake a deferred one.
        if self.has_transactions {
            is_mergeable(command)
        } else {
            self.is_empty() || !command.runs_script()
        }
    }
}

/// Whether the command uses only the keys that it names, and does the same inside a transaction.
fn is_mergeable(command: &Command) -> bool {
    !matches!(command.spec().group, Group::Script | Group::Leaderboard | Group::Server)
        && !command.spec().is_blocking()
        && !command.reads_computed_keys()
        && command.other_database().is_none()
        && command.first_key().is_some()
}

fn data_commands(places: &[Place]) -> usize {
    places.iter().filter(|place| place.is_none()).count()
}

impl<S: Store, T: AsyncRead + AsyncWrite + Unpin + Send> Connection<S, T> {
    pub(super) fn is_batch_full(&self) -> bool {
        let count = self.batch.len().max(self.pipeline.deferred.len() / 4);
        count >= BATCH_MAX || count > 0 && self.chunk_len_bytes >= BATCH_LEN_MAX_BYTES
    }

    /// Sends a reply after those of the batch.
    pub(super) fn reply_in_order(&mut self, reply: Reply) {
        if self.batch.is_empty() {
            self.push_reply(&reply);
        } else {
            self.defer(Deferred::Reply(reply));
        }
    }

    fn defer(&mut self, deferred: Deferred) {
        self.pipeline.deferred.push_back((self.batch.len(), deferred));
    }

    /// Adds a command to the batch, or returns its arguments if it must run after the batch.
    pub(super) async fn join_batch(
        &mut self,
        command: &'static ServerCommand,
        arguments: Vec<Bytes>,
    ) -> io::Result<Option<Vec<Bytes>>> {
        // Subscribers and monitors would notice the other order.
        if self.subscriptions.is_some()
            || self.state.wanted != ReplyMode::All
            || self.state.port.monitors.are_there()
        {
            return Ok(Some(arguments));
        }

        match command.run {
            Run::Step(Step::Exec { is_strict: false }) if self.may_join_transaction() => {
                self.join_transaction().await?;
                self.note(command.name, 1);
                self.state.port.statistics.served(table::position(command), Duration::ZERO, false);
            }
            _ if self.batch.is_empty() => return Ok(Some(arguments)),
            Run::Step(Step::Multi) => {
                let reply = self.run(command, &arguments).await.expect("MULTI has a reply");
                self.defer(Deferred::Reply(reply));
            }
            _ if self.may_defer(command) => self.defer(Deferred::Command(command, arguments)),
            _ => return Ok(Some(arguments)),
        }
        Ok(None)
    }

    fn may_defer(&self, command: &ServerCommand) -> bool {
        match command.run {
            // The notifications of later commands would overtake the message.
            Run::Publish(_) => self.store.broker(Broker::notifications) == Notifications::default(),
            _ => matches!(command.name, "ping" | "echo"),
        }
    }

    fn may_join_transaction(&mut self) -> bool {
        let is_alone = self.batch.is_empty() && self.wire.input.buffer().is_empty();
        let is_unconditional = self.watched.is_empty() && self.refused_watches.is_empty();
        let Some(transaction) = self.transaction.as_ref().filter(|_| !is_alone && is_unconditional)
        else {
            return false;
        };

        let may_join = |queued: &Queued| match queued {
            Queued::Data(command) => is_mergeable(command),
            Queued::ServerCommand(command, _) => self.may_defer(command),
        };
        !transaction.is_aborted
            && transaction.has_keys
            && transaction.queued.len() < BATCH_MAX
            && transaction.memory_bytes() < BATCH_LEN_MAX_BYTES
            && transaction.queued.iter().all(may_join)
            && !self.is_full(self.state.database)
            && self.session.merges_transactions(self.state.database)
    }

    async fn join_transaction(&mut self) -> io::Result<()> {
        let (commands, places) = self.transaction.take().expect("it can join").into_commands();
        self.note_queued();
        if !self.pipeline.has_transactions && !self.batch.iter().all(is_mergeable) {
            self.execute_batch().await?;
        }

        self.pipeline.has_transactions = true;
        self.defer(Deferred::Exec(places));
        self.batch.extend(commands);
        Ok(())
    }

    /// Executes the batch and writes the replies.
    pub(super) async fn execute_batch(&mut self) -> io::Result<()> {
        self.chunk_len_bytes = 0;
        if self.batch.is_empty() {
            self.is_now_fresh = false;
            return Ok(());
        } else if self.pipeline.is_empty() {
            return self.execute_commands().await;
        }

        self.pipeline.replied = 0;
        if self.pipeline.has_transactions {
            Box::pin(self.execute_merged()).await?;
        } else {
            self.execute_commands().await?;
        }
        if !self.pipeline.is_empty() && !self.state.is_closing {
            self.run_deferred().await?;
        }

        self.pipeline = Pipeline::default();
        Ok(())
    }

    /// Does what precedes the next reply of the batch.
    pub(super) async fn run_deferred(&mut self) -> io::Result<()> {
        while self
            .pipeline
            .deferred
            .front()
            .is_some_and(|(position, _)| *position <= self.pipeline.replied)
        {
            let (_, deferred) = self.pipeline.deferred.pop_front().expect("there is one");
            self.complete(deferred).await?;
        }
        Ok(())
    }

    async fn complete(&mut self, deferred: Deferred) -> io::Result<()> {
        match deferred {
            Deferred::Reply(reply) => self.append_reply(&reply),
            Deferred::Command(command, arguments) => {
                let reply =
                    self.run(command, &arguments).await.expect("a deferred command has a reply");
                self.append_reply(&reply);
            }
            Deferred::Exec(places) => {
                write!(self.wire.output, "*{}\r\n", places.len())?;
                let mut position = self.pipeline.replied + data_commands(&places);
                for place in places.into_iter().rev() {
                    match place {
                        None => position -= 1,
                        Some((command, arguments)) => self
                            .pipeline
                            .deferred
                            .push_front((position, Deferred::Command(command, arguments))),
                    }
                }
            }
        }
        Ok(())
    }

    async fn execute_merged(&mut self) -> io::Result<()> {
        let batch = std::mem::take(&mut self.batch);
        if !self.until_resumed(batch.iter().all(|command| command.spec().is_read())).await {
            return Ok(());
        }

        let started_at = Instant::now();
        let mut commands = batch.clone();
        commands[0].begin_merged();
        let request = Request::Transaction { watched: Vec::new(), commands, is_strict: false };
        let reply = match self.session.execute(request).await {
            Ok(Response::Replies(mut replies)) => replies.pop(),
            Ok(Response::Watching(_)) => unreachable!("a transaction returns a reply"),
            Err(CommandFailure::OverQuota(_)) => None,
            Err(failure) => return self.fail_merged(batch.len(), &failure.reply()).await,
        };

        let Some(Reply::Array(replies)) = reply else {
            return self.execute_separately(batch).await;
        };
        assert_eq!(replies.len(), batch.len(), "each command of a transaction has a reply");

        self.note("exec", batch.len());
        self.specs.clear();
        self.specs.extend(batch.iter().map(Command::spec));
        let response = Ok(Response::Replies(replies));
        self.count(&response, started_at.elapsed());
        self.write_replies(response, batch.len()).await?;
        Ok(())
    }

    /// Each transaction and each other command gets this error. Their outcome may be unknown.
    async fn fail_merged(&mut self, count: usize, error: &Reply) -> io::Result<()> {
        let mut done = 0;
        for (position, deferred) in std::mem::take(&mut self.pipeline.deferred) {
            for _ in done..position {
                self.append_reply(error);
            }
            done = position;
            if let Deferred::Exec(places) = deferred {
                done += data_commands(&places);
                self.append_reply(error);
            } else {
                self.complete(deferred).await?;
            }
        }

        for _ in done..count {
            self.append_reply(error);
        }
        Ok(())
    }

    async fn execute_separately(&mut self, batch: Vec<Command>) -> io::Result<()> {
        let count = batch.len();
        let mut rest = batch.into_iter();
        for (position, deferred) in std::mem::take(&mut self.pipeline.deferred) {
            let done = count - rest.len();
            self.batch.extend(rest.by_ref().take(position - done));
            self.execute_commands().await?;
            if self.state.is_closing {
                return Ok(());
            }

            let Deferred::Exec(places) = deferred else {
                self.complete(deferred).await?;
                continue;
            };
            let commands = rest.by_ref().take(data_commands(&places)).collect();
            if let Some(refusal) =
                self.execute_transaction(Vec::new(), commands, &places, false).await
            {
                self.append_reply(&refusal);
            }
        }

        self.batch.extend(rest);
        self.execute_commands().await
    }
}
