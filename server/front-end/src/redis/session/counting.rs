//! Counts each response of a session, and records the slow ones.

use super::RedisSession;
use crate::observe::blame;
use crate::observe::slow_log::{self, Ended};
use crate::redis::summary::Label;
use quorate_driver::{CLIENT_SAMPLED_ONE_IN, Keyspace};
use quorate_node::RefusalCause;
use quorate_redis_data::{Request, Response};
use quorate_redis_server::{CommandFailure, Quorum};
use quorate_resp::Reply;
use std::time::Duration;

impl RedisSession {
    /// The errors of a database without a keyspace count for the default one.
    pub(super) fn keyspace(&self, database: u16) -> &Keyspace {
        self.databases.get(database).unwrap_or(&self.store.rules)
    }

    /// Counts a request that has not waited. Most of these need no summary.
    #[inline]
    pub(super) fn count_inline(
        &mut self,
        keyspace_index: usize,
        request: &Request,
        response: &Response,
        took: Duration,
    ) {
        let commands = request.commands();
        let spec = commands[0].spec();
        if let Response::Replies(replies) = response
            && !self.store.slow_log.is_slow(took)
            && commands
                .iter()
                .zip(replies)
                .all(|(command, reply)| std::ptr::eq(command.spec(), spec) && !reply.is_error())
        {
            let keyspace = &self.databases.keyspaces[keyspace_index];
            if keyspace.count_successes(spec.name, spec.is_read(), replies.len(), Some(took)) {
                self.add_sample(keyspace, replies.len());
            }
            return;
        }
        self.summary.begin(request);
        self.summary.took = Some(took);
        self.summary.executed = took;
        self.count(Ok(response));
    }

    /// Counts the request in the summary.
    pub(super) fn count(&mut self, response: Result<&Response, &CommandFailure>) {
        let labels = &self.summary.labels[..];
        match response {
            Ok(Response::Replies(replies)) => self.count_replies(labels, replies),
            Ok(Response::Watching(_)) => self.count_successes(labels),
            Err(failure) => {
                let error = failure.to_string();
                labels.iter().for_each(|label| {
                    self.count_error(*label, blame::of_failure(*failure), &error);
                });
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

    fn count_replies(&self, labels: &[Label], replies: &[Reply]) {
        let mut counted = 0;
        for (position, (label, reply)) in labels.iter().zip(replies).enumerate() {
            let Reply::Error(error) = reply else { continue };
            self.count_successes(&labels[counted..position]);
            counted = position + 1;
            // A script can return a very long one.
            let error = String::from_utf8_lossy(&error[..error.len().min(1024)]);
            let (cause, error) = self.summary.blame(*label, &error);
            self.count_error(*label, cause, error);
        }
        self.count_successes(&labels[counted..replies.len().min(labels.len())]);
    }

    fn count_successes(&self, labels: &[Label]) {
        for same in labels.chunk_by(|one, other| {
            std::ptr::eq(one.command, other.command) && one.database == other.database
        }) {
            let keyspace = self.keyspace(same[0].database);
            if keyspace.count_successes(
                same[0].command,
                same[0].is_read,
                same.len(),
                self.summary.took,
            ) {
                self.add_sample(keyspace, same.len());
            }
        }
    }

    fn count_error(&self, label: Label, cause: RefusalCause, error: &str) {
        let keyspace = self.keyspace(label.database);
        let cause = match cause {
            // A client can demand more nodes than there are.
            RefusalCause::TooFewReplicas if self.quorum != Quorum::default() => {
                RefusalCause::Client
            }
            RefusalCause::Memory if keyspace.declaration().hard_quota().is_some() => {
                RefusalCause::Quota
            }
            cause => cause,
        };
        keyspace.count_errors(label.command, cause, 1, error);
    }

    #[cold]
    fn add_sample(&self, keyspace: &Keyspace, requests: usize) {
        let requester = self.access.principal.requester(&self.address, keyspace);
        self.store
            .handle
            .meters()
            .clients
            .add_requests(requester, requests as u64 * CLIENT_SAMPLED_ONE_IN);
    }

    #[cold]
    fn record_slow(&self) {
        let summary = &self.summary;
        let Some((main, label)) = summary.main.zip(summary.labels.first()) else { return };
        if self.store.slow_log.is_slow(summary.executed) {
            self.store.slow_log.add(
                self.client,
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
