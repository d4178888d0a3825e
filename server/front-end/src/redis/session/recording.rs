//! Describes each response of a session to `outcome::record`, and records the slow ones.
//!
//! **Invariant:** each reply is recorded once. A `CommandFailure` is recorded before it becomes a
//! reply, and the replies of shards when the whole request ends.

use super::RedisSession;
use crate::access::Principal;
use crate::failure::{Cause, Failure};
use crate::observe::slow_log::{self, Ended};
use crate::outcome::{self, Outcome};
use crate::redis::rights::is_of_tenant;
use crate::redis::summary::Label;
use quorate_driver::Keyspace;
use quorate_node::RefusalCause;
use quorate_redis_data::{Command, Response};
use quorate_redis_server::{CommandFailure, Quorum, ReplyCode, Session};
use quorate_resp::Reply;
use std::time::Duration;

impl RedisSession {
    /// The errors of a database without a keyspace count for the default one.
    fn keyspace(&self, database: u16) -> &Keyspace {
        self.databases.get(database).unwrap_or(&self.store.rules)
    }

    #[inline]
    pub(super) fn request<'a>(
        &'a self,
        command: &'static str,
        keyspace: Option<&'a Keyspace>,
    ) -> outcome::Request<'a> {
        outcome::Request {
            principal: Some(&self.access.principal),
            meter: Some(&self.meter),
            address: &self.address,
            ..outcome::Request::new(&self.store.handle, command, keyspace)
        }
    }

    /// A request of the user that the client wants to become.
    pub(super) fn login_request<'a>(
        &'a self,
        principal: &'a Principal,
        command: &'static str,
        keyspace: Option<&'a Keyspace>,
    ) -> outcome::Request<'a> {
        outcome::Request {
            principal: Some(principal),
            meter: None,
            ..self.request(command, keyspace)
        }
    }

    /// Records a request without a summary, if it is fast, and all its commands are of one kind and
    /// have succeeded. Returns whether it was recorded.
    #[inline]
    pub(super) fn try_record_successes(
        &self,
        keyspace_index: usize,
        commands: &[Command],
        response: &Response,
        took: Duration,
    ) -> bool {
        let Response::Replies(replies) = response else { return false };
        let spec = commands[0].spec();
        let is_like_first = |(command, reply): (&Command, &Reply)| {
            std::ptr::eq(command.spec(), spec) && !reply.is_error()
        };
        if self.store.slow_log.is_slow(took) || !commands.iter().zip(replies).all(is_like_first) {
            return false;
        }

        let request = self.request(spec.name, Some(&self.databases.keyspaces[keyspace_index]));
        let count = replies.len();
        outcome::record(
            request,
            Outcome::Succeeded { is_read: spec.is_read(), count, took: Some(took) },
        );
        true
    }

    /// Records the rest of the request in the summary, and clears that.
    pub(super) fn record_response(&mut self, response: Result<&Response, &CommandFailure>) {
        let labels = &self.summary.labels[..];
        match response {
            Ok(Response::Replies(replies)) => self.record_replies(labels, replies),
            Ok(Response::Watching(_)) => self.record_successes(labels),
            Err(failure) => {
                let keys = self.summary.key.iter().cloned().collect();
                let failure = Failure { keys, ..Failure::of_command(*failure) };
                for label in labels.iter().filter(|label| !label.is_recorded) {
                    self.record_failure(
                        Some(*label),
                        label.command,
                        label.database,
                        failure.clone(),
                    );
                }
            }
        }

        let is_late = |took: &Duration| *took >= self.store.handle.meters().clients.slow_call();
        if self.store.slow_log.is_slow(self.summary.executed)
            || self.summary.took.as_ref().is_some_and(is_late)
        {
            self.record_slow();
        }
        self.summary.clear();
    }

    fn record_replies(&self, labels: &[Label], replies: &[Reply]) {
        let mut recorded = 0;
        for (position, (label, reply)) in labels.iter().zip(replies).enumerate() {
            let error = match reply {
                Reply::Array(replies) if label.command == "exec" => {
                    replies.iter().find_map(error_in)
                }
                reply => error_in(reply),
            };
            let Some(error) = error else { continue };
            self.record_successes(&labels[recorded..position]);
            recorded = position + 1;
            if !label.is_recorded {
                // Any command of a transaction can be a script, which can return any error.
                let failure = Failure::of_reply(error, label.runs_script || !reply.is_error());
                self.record_failure(Some(*label), label.command, label.database, failure);
            }
        }
        self.record_successes(&labels[recorded..replies.len().min(labels.len())]);
    }

    fn record_successes(&self, labels: &[Label]) {
        let are_alike = |one: &Label, other: &Label| {
            std::ptr::eq(one.command, other.command) && one.database == other.database
        };
        for alike in labels.chunk_by(are_alike) {
            let Label { command, database, is_read, .. } = alike[0];
            let outcome =
                Outcome::Succeeded { is_read, count: alike.len(), took: self.summary.took };
            outcome::record(self.request(command, Some(self.keyspace(database))), outcome);
        }
    }

    /// Records the failure of the reply at this position, and returns that reply.
    pub(super) fn fail(&mut self, position: usize, failure: CommandFailure) -> Reply {
        if let Some(label) = self.summary.take_label(position) {
            self.record_failure(
                Some(label),
                label.command,
                label.database,
                Failure::of_command(failure),
            );
        }
        failure.reply()
    }

    /// Records the failure of a command with its keys. `position` is that of its reply: `None` if
    /// that is inside the reply to `EXEC`, which counts as a whole.
    pub(super) fn record_refusal(
        &mut self,
        position: Option<usize>,
        command: &Command,
        failure: Failure,
    ) {
        let label = position.and_then(|position| self.summary.take_label(position));
        let failure = Failure { keys: command.keys().cloned().collect(), ..failure };
        self.record_failure(label, command.spec().name, command.database(), failure);
    }

    /// Counts a failure for `label`, if there is one. The audit log names the command and its
    /// database instead, which differ from the label in a transaction.
    pub(super) fn record_failure(
        &self,
        label: Option<Label>,
        name: &str,
        database: u16,
        mut failure: Failure,
    ) {
        let keyspace = label.map(|label| self.keyspace(label.database));
        let has_quota = |keyspace: &Keyspace| keyspace.declaration().hard_quota().is_some();
        match failure.cause {
            // A client can demand more nodes than there are.
            Cause::Other(RefusalCause::TooFewReplicas) if self.quorum != Quorum::default() => {
                failure.cause = RefusalCause::Client.into();
            }
            // A shard reports its quota as Redis reports `maxmemory`.
            Cause::Other(RefusalCause::Memory) if keyspace.is_some_and(has_quota) => {
                failure.cause = RefusalCause::Quota.into();
            }
            _ => {}
        }

        let request = outcome::Request {
            action: &name.to_uppercase(),
            keyspace_name: self.databases.get(database).map(|keyspace| keyspace.name().as_bytes()),
            ..self.request(label.map_or("", |label| label.command), keyspace)
        };
        outcome::record(request, Outcome::Failed(&failure));
    }

    /// Counts a command of the connection or the server.
    pub(super) fn count_own_command(&self, name: &str, reply: Option<&Reply>) {
        // Logins are recorded on their own, and a transaction counts once.
        if self.user().is_none() || matches!(name, "auth" | "hello" | "multi" | "watch") {
            return;
        }

        let failure = reply.and_then(error_in).map(|error| Failure::of_reply(error, false));
        outcome::record_without_data(&self.store.handle, &self.meter, name, failure.as_ref());
    }

    /// `principal` has the user that the client claims to be.
    pub(super) fn record_failed_login(&self, principal: &Principal) {
        let failure = Failure::refused(Cause::LoginFailed, ReplyCode::WrongPassword.name());
        outcome::record(self.login_request(principal, "AUTH", None), Outcome::Failed(&failure));
    }

    #[cold]
    fn record_slow(&self) {
        let summary = &self.summary;
        let Some((main, label)) = summary.main.zip(summary.labels.first()) else { return };
        if self.store.slow_log.is_slow(summary.executed) {
            // `root` and users with a permission can work with the keys of a tenant, too.
            let auth = self.access.auth();
            let is_of_tenant = summary
                .labels
                .chunk_by(|a, b| a.database == b.database)
                .any(|labels| is_of_tenant(&auth, self.keyspace(labels[0].database).name()));
            self.store.slow_log.add(
                self.client,
                is_of_tenant,
                &summary.arguments,
                summary.argument_count,
                summary.others,
                summary.executed,
            );
        }
        let ended = Ended {
            command: main.name,
            key: summary.key.as_deref(),
            took: summary.took.unwrap_or_default(),
            executed: summary.executed,
            len_bytes: summary.len_bytes,
        };
        let requester =
            self.access.principal.requester(&self.address, self.keyspace(label.database));
        slow_log::record(&self.store.handle, requester, &ended);
    }
}

fn error_in(reply: &Reply) -> Option<&[u8]> {
    if let Reply::Error(error) = reply { Some(error) } else { None }
}
