//! `MULTI`, `EXEC`, `EXEC.STRICT`, `DISCARD`, `WATCH`, `UNWATCH`.

use super::Connection;
use crate::commands::connection;
use crate::refused_watches::RefusedWatches;
use crate::reply_code::ABORTED_BECAUSE;
use crate::state::ReplyMode;
use crate::store::{Session, Store};
use crate::transaction::{Place, Queued, Transaction};
use bytes::Bytes;
use quorate_redis_data::{Command, Request, ResourceLimit, Response, Watched};
use quorate_resp::Reply;
use std::io;
use std::time::Instant;
use tokio::io::{AsyncRead, AsyncWrite};

/// The maximum number of watched keys of a connection.
const WATCHED_MAX: usize = 1 << 20;

impl<S: Store, T: AsyncRead + AsyncWrite + Unpin + Send> Connection<S, T> {
    pub(super) fn multi(&mut self) -> Reply {
        if self.transaction.is_some() {
            return Reply::error("ERR MULTI calls can not be nested");
        }
        self.transaction = Some(Transaction::new(self.state.database));
        self.note_queued();
        Reply::OK
    }

    /// Queues a command for `EXEC`.
    pub(super) fn queue(&mut self, queued: Queued) {
        let transaction =
            self.transaction.as_mut().expect("commands are queued inside a transaction");
        if let Queued::ServerCommand(command, arguments) = &queued
            && command.name == "select"
            && let Ok(database) = connection::database(&self.state, arguments)
        {
            transaction.database = database;
        }

        let is_taken =
            transaction.push(queued, self.state.port.config.limits.request_len_max_bytes);
        self.wire.keep_beside(transaction.memory_bytes());
        self.note_queued();
        self.reply_in_order(if is_taken {
            Reply::Status(Bytes::from_static(b"QUEUED"))
        } else {
            Reply::error("ERR the transaction is too long")
        });
    }

    pub(super) fn discard(&mut self) -> Reply {
        if self.transaction.take().is_none() {
            return Reply::error("ERR DISCARD without MULTI");
        }
        self.note_queued();
        self.unwatch()
    }

    /// A rejected `EXEC` also ends the transaction.
    pub(super) async fn refuse_exec(&mut self, refusal: &Reply) -> io::Result<()> {
        self.transaction = None;
        self.take_watched();
        self.note_queued();
        let Reply::Error(why) = refusal else { unreachable!("a refusal is an error") };
        let why = why.strip_prefix(b"ERR ").unwrap_or(why);
        let text = [ABORTED_BECAUSE, why].concat();
        self.refuse(&Reply::error(text)).await
    }

    /// Ends all watches, and returns them.
    pub(super) fn take_watched(&mut self) -> Vec<Watched> {
        self.refused_watches = RefusedWatches::None;
        self.wire.watched_len_bytes = 0;
        self.state.connected().seen().watched = 0;
        std::mem::take(&mut self.watched).into_values().collect()
    }

    pub(super) fn unwatch(&mut self) -> Reply {
        self.take_watched();
        Reply::OK
    }

    /// Executes the queued commands. Returns `None` if it has written the replies itself, because
    /// `HELLO` can change their format in between. With `is_strict`, nothing is done if a command
    /// fails.
    pub(super) async fn exec(&mut self, is_strict: bool) -> Option<Reply> {
        let Some(transaction) = self.transaction.take() else {
            return Some(Reply::error("ERR EXEC without MULTI"));
        };
        self.note_queued();

        let is_aborted = transaction.is_aborted || !self.refused_watches.is_empty();
        let watched = self.take_watched();
        if is_aborted {
            return Some(Reply::error(
                "EXECABORT Transaction discarded because of previous errors.",
            ));
        }

        let (commands, server_commands) = transaction.into_commands();
        if is_strict && commands.len() < server_commands.len() {
            // They run after the transaction, so their errors could not abort it.
            return Some(Reply::error(
                "NOSTRICT EXEC.STRICT takes only commands with keys, and no scripts",
            ));
        }
        self.execute_transaction(watched, commands, &server_commands, is_strict).await
    }

    /// Returns the reply if it is not an array, and writes it otherwise.
    pub(super) async fn execute_transaction(
        &mut self,
        watched: Vec<Watched>,
        commands: Vec<Command>,
        server_commands: &[Place],
        is_strict: bool,
    ) -> Option<Reply> {
        if !self.until_resumed(commands.iter().all(|command| command.spec().is_read())).await {
            return None;
        }

        // The memory may have become full since they were queued.
        let growing = commands.iter().filter(|command| command.spec().may_take_memory());
        if let Some(database) =
            growing.map(|command| command.database()).find(|number| self.is_full(*number))
        {
            self.store.on_out_of_memory(database);
            return Some(ResourceLimit::Memory.transaction_refusal());
        }
        let _memory = match Box::pin(self.memory_for(&commands)).await {
            Ok(memory) => memory,
            Err(failure) => return Some(failure.reply()),
        };

        self.note("exec", commands.len());
        self.show(&commands);
        self.note_reads(&commands, true);
        self.specs.clear();
        self.specs.extend(commands.iter().map(Command::spec));

        let started_at = Instant::now();
        let response = if commands.is_empty() && watched.is_empty() {
            Ok(Response::Replies(vec![Reply::Array(Vec::new())]))
        } else {
            self.session.execute(Request::Transaction { watched, commands, is_strict }).await
        };
        let replies = match response {
            Ok(Response::Replies(mut replies)) => match replies.pop() {
                Some(Reply::Array(replies)) => replies,
                Some(other) => return Some(other),
                None => unreachable!("a transaction has one reply"),
            },
            Ok(_) => unreachable!("a transaction returns a reply"),
            Err(failure) => return Some(failure.reply()),
        };

        self.state.port.statistics.executed(&self.specs, started_at.elapsed());
        for (spec, reply) in self.specs.iter().zip(&replies) {
            if reply.is_error() {
                self.state.port.statistics.failed(spec);
            }
        }

        // If the client has disconnected, the next write fails.
        self.is_in_exec = true;
        let _ = self.respond_to_all(server_commands, replies).await;
        self.is_in_exec = false;
        self.show_args(&[Bytes::from_static(b"exec")]);
        None
    }

    /// Writes the replies of the data commands, and executes the connection's own commands, in the
    /// order of the queue.
    async fn respond_to_all(&mut self, queued: &[Place], replies: Vec<Reply>) -> io::Result<()> {
        let is_wanted = self.state.wanted == ReplyMode::All;
        if is_wanted {
            self.wire.output.extend_from_slice(format!("*{}\r\n", queued.len()).as_bytes());
        }
        self.wire.keep_beside(replies.iter().map(Reply::memory_bytes).sum());

        let mut replies = replies.into_iter();
        for queued in queued {
            let reply = match queued {
                None => replies.next(),
                Some((command, arguments)) => self.run(command, arguments).await,
            };
            self.collect_messages();
            if let Some(reply) = &reply {
                self.note_reply(reply);
            }
            if let Some(reply) = reply.filter(|_| is_wanted) {
                self.write(&reply).await?;
            }
        }

        self.wire.keep_beside(0);
        if self.state.wanted == ReplyMode::AllButNext {
            self.state.wanted = ReplyMode::All;
        }
        Ok(())
    }

    pub(super) async fn watch(&mut self, arguments: &[Bytes]) -> Reply {
        if self.transaction.is_some() {
            return Reply::error("ERR WATCH inside MULTI is not allowed");
        }

        let keys = &arguments[1..];
        let reply = self.watch_keys(keys).await;
        if reply.is_error() {
            self.refused_watches.on_refused(self.state.database, keys);
        } else {
            self.refused_watches.on_accepted(self.state.database, keys);
        }
        reply
    }

    async fn watch_keys(&mut self, keys: &[Bytes]) -> Reply {
        let database = self.state.database;
        if let Some(moved) = self.moved(database, false, keys.first()) {
            return moved;
        }

        // A key that is watched already keeps its older version.
        let keys = keys.iter().map(|key| (database, Bytes::copy_from_slice(key)));
        let keys: Vec<_> = keys.filter(|key| !self.watched.contains_key(key)).collect();
        if keys.is_empty() {
            return Reply::OK;
        }
        if self.watched.len() + keys.len() > WATCHED_MAX {
            return Reply::error("ERR too many keys are watched");
        }

        match self.session.execute(Request::Watch(keys)).await {
            Ok(Response::Watching(watched)) => {
                for one in watched {
                    self.wire.watched_len_bytes += 2 * size_of::<Watched>() + one.key.len();
                    self.watched.insert((one.database, one.key.clone()), one);
                }
                self.state.connected().seen().watched = self.watched.len();
                Reply::OK
            }
            // This keyspace does not support WATCH.
            Ok(Response::Replies(refusal)) => refusal.into_iter().next().expect("one reply"),
            Err(failure) => failure.reply(),
        }
    }

    pub(super) fn note_queued(&self) {
        self.state.connected().seen().queued =
            self.transaction.as_ref().map(|transaction| transaction.queued.len());
    }
}
