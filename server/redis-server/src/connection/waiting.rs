//! Commands that may block.

use super::{Connection, subscriptions};
use crate::commands::{is, syntax_error};
use crate::info::Synced;
use crate::store::{Session, Store};
use bytes::Bytes;
use quorate_redis_data::{Command, Request, Response};
use quorate_resp::{Reply, parse_integer};
use std::io;
use std::pin::pin;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

/// How often a paused client checks whether it may continue.
const RESUME_INTERVAL: Duration = Duration::from_millis(100);

/// The memory for each argument of a blocked command.
const WAITING_KEY_BYTES: usize = 512;

/// Whether a blocking command found nothing.
fn is_empty(response: &Response) -> bool {
    matches!(response, Response::Replies(replies) if matches!(replies[..], [Reply::Null | Reply::NullArray]))
}

/// The timeout of `WAIT`; `None` means forever.
fn wait_timeout(text: &[u8]) -> Result<Option<Duration>, Reply> {
    match parse_integer(text) {
        None => Err(Reply::error("ERR timeout is not an integer or out of range")),
        Some(..0) => Err(Reply::error("ERR timeout is negative")),
        Some(ms) => Ok((ms > 0).then(|| Duration::from_millis(ms.unsigned_abs()))),
    }
}

impl<S: Store, T: AsyncRead + AsyncWrite + Unpin + Send> Connection<S, T> {
    /// Executes a blocking command until it has a reply, the client disconnects or the connection
    /// must end. If the client disconnected before it was served, no element is lost: the store
    /// puts the element back if the future was dropped, or if this function requests it.
    pub(super) async fn wait(&mut self, command: Command) -> io::Result<()> {
        self.execute_batch().await?;
        self.wire.flush().await?;

        self.note(command.spec().name, 1);
        self.show(std::slice::from_ref(&command));
        self.state.connected().begin_waiting();
        // The shard has an entry for each of its keys.
        self.wire
            .keep_beside(2 * command.len_bytes() + WAITING_KEY_BYTES * command.arguments().len());

        let connected = self.state.connected().clone();
        let response = {
            let mut response = pin!(self.session.execute(Request::Commands(vec![command.clone()])));
            tokio::select! {
                biased;
                response = &mut response => response,
                () = subscriptions::ended(&mut self.wire, self.subscriptions.as_deref()) => {
                    self.state.is_closing = true;
                    return Ok(());
                }
                () = connected.ending() => {
                    // Nobody would put an element back once the node has stopped, so this waits for
                    // the response.
                    self.state.is_closing = true;
                    self.store.unblock(self.client.id).await;
                    response.await
                }
            }
        };

        if self.state.is_closing && response.as_ref().is_ok_and(is_empty) {
            return Ok(());
        }

        // If the client has left meanwhile, the element that was taken for it is put back.
        let found = response.as_ref().ok().filter(|response| !is_empty(response));
        if let Some(requeue) =
            found.and_then(|found| Request::requeue(command.clone(), found.clone()))
            && self.wire.has_ended().await
        {
            self.session.execute(requeue).await.map_err(io::Error::other)?;
            self.state.is_closing = true;
            return Ok(());
        }

        self.specs.clear();
        self.specs.push(command.spec());
        // The client has asked to wait, so this time says nothing about the server.
        self.count(&response, Duration::ZERO);
        let was_unblocked_with_error = self.state.connected().end_waiting();
        // If the client was served at the same moment, it gets the element, because no other client
        // has it.
        let response = if was_unblocked_with_error && response.as_ref().is_ok_and(is_empty) {
            Ok(Response::Replies(vec![Reply::error(
                "UNBLOCKED client unblocked via CLIENT UNBLOCK",
            )]))
        } else {
            response
        };

        self.write_replies(response, 1).await?;
        self.forget_reply(&command);
        Ok(())
    }

    /// `WAITAOF`. Copies count only if writes are on the disks before they are acknowledged.
    pub(super) async fn wait_for_disks(&mut self, arguments: &[Bytes]) -> Option<Reply> {
        let needs_local = match [1, 2].map(|at| parse_integer(&arguments[at])) {
            [None, _] => return Some(Reply::error("ERR value is not an integer or out of range")),
            [Some(..0 | 2..), _] => {
                return Some(Reply::error("ERR value is out of range, value must between 0 and 1"));
            }
            [_, None | Some(..0)] => {
                return Some(Reply::error("ERR value is out of range, must be positive"));
            }
            [Some(local), _] => local == 1,
        };
        if let Err(refusal) = wait_timeout(&arguments[3]) {
            return Some(refusal);
        }
        let is_on_disk = self.store.info(self.state.database).await.synced == Synced::First;
        if needs_local && !is_on_disk {
            return Some(Reply::error(
                "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.",
            ));
        }
        let copies = if is_on_disk {
            self.wait_for_replicas(&arguments[2..]).await?
        } else {
            Reply::Integer(0)
        };
        Some(Reply::Array(vec![Reply::flag(is_on_disk), copies]))
    }

    /// `WAIT`, with a number of copies and a timeout. In a transaction it does not wait. Returns
    /// `None` if the client has disconnected.
    pub(super) async fn wait_for_replicas(&mut self, arguments: &[Bytes]) -> Option<Reply> {
        let Some(copies) = parse_integer(&arguments[0]) else {
            return Some(Reply::error("ERR value is not an integer or out of range"));
        };
        let timeout = match wait_timeout(&arguments[1]) {
            Ok(timeout) => timeout,
            Err(refusal) => return Some(refusal),
        };
        let timeout = if self.is_in_exec { Some(Duration::ZERO) } else { timeout };
        let copies = usize::try_from(copies).unwrap_or(0);
        let connected = self.state.connected().clone();
        tokio::select! {
            biased;
            copied = self.session.wait_for_replicas(self.state.database, copies, timeout) => {
                Some(Reply::Integer(i64::try_from(copied).unwrap_or(i64::MAX)))
            }
            () = self.wire.ended() => {
                self.state.is_closing = true;
                None
            }
            () = connected.ending() => {
                self.state.is_closing = true;
                None
            }
        }
    }

    /// Waits while clients are paused. Returns false if the client has disconnected. Then its
    /// commands must not be executed: it may have sent them again.
    pub(super) async fn until_resumed(&mut self, is_read: bool) -> bool {
        while let Some(left) = self.store.pause_left(is_read) {
            let connected = self.state.connected().clone();
            connected.seen().is_paused = true;
            let has_ended = tokio::select! {
                () = tokio::time::sleep(left.min(RESUME_INTERVAL)) => false,
                () = self.wire.ended() => true,
                () = connected.ending() => true,
            };
            connected.seen().is_paused = false;
            if has_ended {
                self.state.is_closing = true;
                return false;
            }
        }
        true
    }

    /// `SESSION [token]`: returns a token for what this connection has seen, or continues from one.
    pub(super) async fn session(&mut self, arguments: &[Bytes]) -> Reply {
        match &arguments[1..] {
            [] => self.session.token().await.map_or_else(|failure| failure.reply(), Reply::Bulk),
            [token] => self.session.resume(token).map_or_else(|refusal| refusal, |()| Reply::OK),
            _ => Reply::error(
                "ERR syntax error: SESSION returns a token, and SESSION <token> continues from it",
            ),
        }
    }

    /// `QUORUM [READS n] [WRITES n]`. 0 stands for what the keyspace declares.
    pub(super) fn quorum(&mut self, arguments: &[Bytes]) -> Reply {
        let syntax_error =
            || Reply::error("ERR syntax error: use QUORUM [READS number] [WRITES number]");
        let mut quorum = *self.session.quorum();
        let (pairs, rest) = arguments[1..].as_chunks::<2>();
        for [name, number] in pairs {
            let copies = match parse_integer(number).map(u8::try_from) {
                Some(Ok(copies)) => Some(copies).filter(|copies| *copies > 0),
                _ => return Reply::error("ERR value is not an integer or out of range"),
            };
            match name {
                name if is(name, "READS") => quorum.reads = copies,
                name if is(name, "WRITES") => quorum.writes = copies,
                _ => return syntax_error(),
            }
        }
        if !rest.is_empty() {
            return syntax_error();
        }
        *self.session.quorum() = quorum;
        if !pairs.is_empty() {
            return Reply::OK;
        }
        let number = |copies: Option<u8>| Reply::Integer(copies.unwrap_or(0).into());
        Reply::Map(vec![
            (Reply::text("reads"), number(quorum.reads)),
            (Reply::text("writes"), number(quorum.writes)),
        ])
    }

    /// `STALENESS [milliseconds]`. 0 stands for what the keyspace declares.
    pub(super) fn staleness(&mut self, arguments: &[Bytes]) -> Reply {
        let max_staleness = self.session.max_staleness();
        match &arguments[1..] {
            [] => {
                let ms = max_staleness
                    .map_or(0, |max| i64::try_from(max.as_millis()).unwrap_or(i64::MAX));
                Reply::Integer(ms)
            }
            [ms] => match parse_integer(ms).map(u64::try_from) {
                Some(Ok(ms)) => {
                    *max_staleness = Some(Duration::from_millis(ms)).filter(|max| !max.is_zero());
                    self.state.connected().seen().accepts_stale_reads = ms > 0;
                    Reply::OK
                }
                _ => Reply::error("ERR value is not an integer or out of range"),
            },
            _ => Reply::error("ERR syntax error: use STALENESS [milliseconds]"),
        }
    }

    /// `CLIENT UNBLOCK`.
    pub(super) async fn unblock(&mut self, arguments: &[Bytes]) -> Reply {
        let fails_on_unblock = match arguments {
            [_, _, _] => false,
            [_, _, _, how] if is(how, "TIMEOUT") => false,
            [_, _, _, how] if is(how, "ERROR") => true,
            [_, _, _, _] => {
                return Reply::error("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR");
            }
            _ => return syntax_error(),
        };
        let Some(id) = parse_integer(&arguments[2]) else {
            return Reply::error("ERR value is not an integer or out of range");
        };
        let connected = u64::try_from(id).ok().and_then(|id| self.state.port.clients.get(id));
        let connected = connected.filter(|other| self.state.may_see(other));
        let Some(connected) = connected.filter(|connected| connected.unblock(fails_on_unblock))
        else {
            return Reply::Integer(0);
        };
        Reply::flag(self.store.unblock(connected.id).await)
    }
}
