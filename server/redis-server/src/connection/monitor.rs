//! `MONITOR`, and what it shows of this connection.

use super::Connection;
use crate::commands::is;
use crate::server_command::{ServerCommand, flag};
use crate::store::Store;
use bytes::Bytes;
use quorate_redis_data::Command;
use quorate_redis_data::pubsub::ScriptMonitor;
use quorate_resp::Reply;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};

const REDACTED: Bytes = Bytes::from_static(b"(redacted)");

impl<S: Store, T: AsyncRead + AsyncWrite + Unpin + Send> Connection<S, T> {
    /// `MONITOR`. The confirmation comes before the first command.
    pub(super) fn monitor(&mut self) -> Option<Reply> {
        if self.is_in_exec {
            return Some(Reply::error("ERR MONITOR isn't allowed for DENY BLOCKING client"));
        }
        self.push_reply(&Reply::OK);
        if std::mem::replace(&mut self.state.is_monitor, true) {
            return None;
        }
        // They are checked again before the first command is shown.
        let subscriptions = self.open_subscriptions(u64::MAX);
        subscriptions.rules = u64::MAX;
        let mailbox = Arc::downgrade(&subscriptions.mailbox);
        self.state.port.monitors.add(mailbox);
        let port: Arc<dyn ScriptMonitor> = self.state.port.clone();
        self.store.broker(|broker| broker.script_monitors().add(Arc::downgrade(&port)));
        None
    }

    /// Shows data commands that are executed now.
    pub(super) fn show(&self, commands: &[Command]) {
        let monitors = &self.state.port.monitors;
        if monitors.are_there() {
            let show = |command: &Command| {
                monitors.show(&self.client.address, command.database(), command.arguments());
            };
            commands.iter().for_each(show);
        }
    }

    /// Shows another command, without passwords.
    pub(super) fn show_own(&self, command: &ServerCommand, arguments: &[Bytes]) {
        if !self.state.port.monitors.are_there() || command.flags & flag::ADMIN != 0 {
            return;
        }
        let mut shown = arguments.to_vec();
        let first = match command.name {
            "auth" => 1,
            "hello" => {
                shown.iter().position(|arg| is(arg, "AUTH")).map_or(shown.len(), |at| at + 1)
            }
            _ => shown.len(),
        };
        shown.iter_mut().skip(first).for_each(|arg| *arg = REDACTED);
        self.show_args(&shown);
    }

    /// Shows these arguments as a command.
    pub(super) fn show_args(&self, args: &[Bytes]) {
        let monitors = &self.state.port.monitors;
        if monitors.are_there() {
            monitors.show(&self.client.address, self.state.database, args);
        }
    }
}
