//! Executes the requests of clients.

use super::requests::QuorumRequest;
use super::responses::{Dependencies, PendingResponse};
use super::rows::Reader;
use super::{Replica, admit, fail};
use crate::input::Effect;
use quorate_crdt::{Evaluated, Update};
use quorate_leaderless::{self as leaderless, Fetch, NewUpdate, RequestId, Rows};
use quorate_redis_data::pubsub::SubscriberInterest;
use quorate_redis_data::transfer::{TransferRequest, TransferResponse, Values};
use quorate_redis_data::{Command, MemoryMeter, SESSION_LOST, ShardRequest, ShardResponse};
use quorate_redis_data::{Watched, as_commands};
use quorate_resp::Reply;
use quorate_table::TableError;
use quorate_types::Bytes;
use quorate_types::{Dot, LogIndex, RequestFailure, Time, VersionVector, bug, reach};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of responses that wait for other replicas or for the disk.
const RESPONSES_MAX: usize = 65_536;
/// The approximate maximum size of updates that are replicated together.
const BATCH_LEN_BYTES: usize = 1 << 20;
/// Commands that arrived together are executed until their replies have this size. The session
/// sends the rest again.
const REPLIES_LEN_BYTES: usize = 4 << 20;

/// Executed requests, and their updates.
#[derive(Default)]
struct Batch {
    updates: Vec<NewUpdate>,
    len_bytes: usize,
    /// The responses. The flag says whether a response belongs to a session.
    executed: Vec<(PendingResponse, bool)>,
}

impl Replica {
    /// Whether requests must wait: for the time, for the first list of replicas, until the replica
    /// knows how to number its updates, or until received rows are durable on this node, because
    /// these rows could be lost.
    pub(super) fn must_wait(&self) -> bool {
        let mut is_merging = self.rows.is_merging();
        bug!(ROWS_SERVED_HALF, is_merging = false);
        let is_starting = self.core.is_starting() || !self.core.replicas().is_known();
        is_merging || is_starting || !self.wall_clock.is_set()
    }

    /// Executes the paused requests, unless they must still wait. A node that turns out to have no
    /// copy forwards them.
    pub(super) fn resume(&mut self, now: Time, out: &mut Vec<Effect>) {
        if !self.must_wait() || self.is_elsewhere() {
            let paused = self.requests.resume();
            self.on_requests(now, paused, out);
        }
    }

    pub(super) fn on_requests(
        &mut self,
        now: Time,
        requests: impl IntoIterator<Item = QuorumRequest>,
        out: &mut Vec<Effect>,
    ) {
        if self.is_elsewhere() {
            return self.forwarding.forward(now, requests, out);
        }

        // A read with a quorum first waits for other replicas. Reads with the same quorum share a
        // query.
        let is_ready = self.core.has_data() && !self.must_wait();
        let mut reads = BTreeMap::<usize, Vec<QuorumRequest>>::new();
        let mut others = Vec::new();
        for (request, quorum) in requests {
            // A backup needs the newest writes, and any replica can serve it. Another node can
            // choose another replica. But the clients of this one may need writes that only it has.
            let is_returned = self.forwarding.takes_all_requests
                && matches!(request.origin, crate::Origin::Member(..));
            let goes_elsewhere = is_returned || admit::is_backup(&request.body);
            if goes_elsewhere && self.takes_no_updates() && self.forwarding.is_possible() {
                self.forwarding.forward(now, [(request, quorum)], out);
                continue;
            }

            let read_quorum = quorum.reads.map_or(self.protocol.read_quorum, usize::from);
            let must_query = read_quorum > 1 && is_ready && admit::has_read(&request.body);
            if must_query && self.is_paused() {
                fail(self.id, request.origin, RequestFailure::DiskFailed, out);
                continue;
            }

            let queue =
                if must_query { reads.entry(read_quorum).or_default() } else { &mut others };
            queue.push((request, quorum));
        }

        for (read_quorum, reads) in reads {
            if let Some(id) = self.requests.wait_for_replicas(now, reads, out) {
                self.feed(now, leaderless::Input::Read { id, quorum: read_quorum }, out);
            }
        }
        self.execute(now, others, out);
    }

    /// Why a request cannot be executed while this node or another replica is full.
    fn refusal_for_room(&self, request: &ShardRequest) -> Option<RequestFailure> {
        if self.is_paused() {
            // It serves what it has, like a replica that is cut off. Nothing else will arrive.
            // But a backup would pass its aging data off as that of the present.
            let can_serve =
                request.is_read() && self.has_seen_updates(request) && !admit::is_backup(request);
            // Its data can have half of a merge, which may not continue soon.
            let can_serve = can_serve && !self.rows.is_merging_in_steps();
            return (!can_serve).then_some(RequestFailure::DiskFailed);
        }
        (self.pause.refuses_growth() && admit::may_add_data(request))
            .then_some(RequestFailure::TooFewReplicas)
    }

    fn has_seen_updates(&self, request: &ShardRequest) -> bool {
        bug!(TOKEN_IGNORED, return true);
        match request {
            ShardRequest::Session { seen, .. } => self.core.covers(seen),
            _ => true,
        }
    }

    /// Executes the requests whose sessions have seen newer data, if this replica has caught up.
    pub(super) fn execute_behind(&mut self, now: Time, out: &mut Vec<Effect>) {
        let requests = self.requests.take_behind();
        self.execute(now, requests, out);
    }

    /// Executes requests in order. Their updates are replicated together.
    pub(super) fn execute(
        &mut self,
        now: Time,
        requests: Vec<QuorumRequest>,
        out: &mut Vec<Effect>,
    ) {
        let mut batch = Batch::default();
        for queued in requests {
            let refusal = if self.has_failed {
                Some(RequestFailure::DiskFailed)
            } else if self.responses.len() + batch.executed.len() >= RESPONSES_MAX {
                Some(RequestFailure::Overloaded)
            } else if queued.0.deadline <= now {
                Some(RequestFailure::NotApplied)
            } else {
                let body = &queued.0.body;
                self.admission.refusal(body).or_else(|| self.refusal_for_room(body))
            };

            match refusal {
                Some(failure) => fail(self.id, queued.0.origin, failure, out),
                None if self.must_wait() => self.requests.pause(now, queued, out),
                None if !self.core.has_data() => {
                    fail(self.id, queued.0.origin, RequestFailure::Loading, out);
                }
                None if !self.has_seen_updates(&queued.0.body) => {
                    self.requests.wait_for_updates(now, queued, out);
                }
                None => self.execute_one(now, queued, &mut batch, out),
            }

            if batch.len_bytes >= BATCH_LEN_BYTES {
                self.replicate(now, &mut batch, out);
            }
        }
        self.replicate(now, &mut batch, out);
        self.publish(out);
    }

    /// Sets the receivers of notifications about changed keys, and the memory meter for large
    /// requests.
    pub fn set_up(
        &mut self,
        interest: Arc<dyn SubscriberInterest>,
        meter: Option<Arc<dyn MemoryMeter>>,
    ) {
        self.data.set_interest(interest);
        self.data.set_memory_meter(meter);
    }

    /// Sends the notifications about changed keys. As in Redis, a subscriber can get them before
    /// the change is durable.
    pub(super) fn publish(&mut self, out: &mut Vec<Effect>) {
        let messages = self.data.take_published();
        // The subscribers are those of the keyspace that serves. A load, or old data that expires,
        // is no news.
        if !messages.is_empty() && !self.admission.restrictions.stage.is_closed() {
            out.push(Effect::PublishMessages { messages });
        }
    }

    fn execute_one(
        &mut self,
        now: Time,
        (request, quorum): QuorumRequest,
        batch: &mut Batch,
        out: &mut Vec<Effect>,
    ) {
        let origin = request.origin;
        let deadline = request.deadline;
        let write_quorum =
            quorum.writes.map(|writes| usize::from(writes).min(self.core.replicas().next.len()));
        if !request.body.is_read() && !self.core.accepts_writes(write_quorum) {
            let is_slow = !self.core.has_capacity();
            let failure =
                if is_slow { RequestFailure::Overloaded } else { RequestFailure::TooFewReplicas };
            return fail(self.id, origin, failure, out);
        }

        let (request, seen) = match request.body {
            ShardRequest::Session { request, seen } => (*request, Some(seen)),
            request => (request, None),
        };
        // The response replaces what the session has seen, so the session gets this error once.
        let mut is_lost = seen.as_ref().is_some_and(|seen| self.core.lacks(seen));
        reach!("node: a session has seen a write that is lost", if is_lost);
        bug!(TOKEN_IGNORED, is_lost = false);

        let executed = match request {
            ShardRequest::Transaction { .. } if is_lost => {
                Ok((ShardResponse::Replies(vec![SESSION_LOST]), None))
            }
            request if is_lost => Ok((request.refusal(SESSION_LOST), None)),
            ShardRequest::Commands(commands) => self.evaluate(now, &commands, false, batch),
            ShardRequest::Watch(keys) => Ok((self.watch(now, keys), None)),
            ShardRequest::Transaction { watched, .. } if self.has_changed(now, &watched) => {
                Ok((ShardResponse::Replies(vec![Reply::NullArray]), None))
            }
            ShardRequest::Transaction { commands, .. } => {
                self.evaluate(now, &commands, true, batch)
            }
            ShardRequest::ReadRows { backup, chunk } => {
                // The rows must match the version of the core.
                self.replicate(now, batch, out);
                // Without rows, their state no longer exists, and the reader starts again.
                let rows = self.read_for_backup(now, backup, chunk, out);
                Ok((rows.unwrap_or(ShardResponse::RowsGone), None))
            }
            ShardRequest::Transfer(request) => {
                let executed = self.execute_transfer(now, &request, batch);
                executed.map(|(response, written)| (ShardResponse::Transfer(response), written))
            }
            other => Ok((
                other.refusal(Reply::error("ERR this request needs a keyspace with a leader")),
                None,
            )),
        };

        let (body, written) = match executed {
            Ok(executed) => executed,
            Err(error) => {
                // The earlier requests of the batch were executed completely.
                self.replicate(now, batch, out);
                self.on_merge_failed(now, &error, out);
                return fail(self.id, origin, RequestFailure::DiskFailed, out);
            }
        };

        // The position is set after the updates of the batch have positions.
        let dependencies = Dependencies { position: LogIndex(0), written };
        let response =
            PendingResponse { origin, body: Some(body), dependencies, write_quorum, deadline };
        batch.executed.push((response, seen.is_some()));
    }

    fn watch(&mut self, now: Time, keys: Vec<(u16, Bytes)>) -> ShardResponse {
        if let Some(refusal) = self.data.terms().watch_refusal() {
            return ShardRequest::Watch(keys).refusal(refusal);
        }
        ShardResponse::Watching(self.data.watch(
            self.wall_clock.unix_ms(now),
            self.seeds.next_u64(),
            keys,
        ))
    }

    fn has_changed(&self, now: Time, watched: &[Watched]) -> bool {
        watched.iter().any(|watched| !self.data.is_unchanged(self.wall_clock.unix_ms(now), watched))
    }

    /// Executes the request of a job. Returns the number of its update, if it has written anything.
    fn execute_transfer(
        &mut self,
        now: Time,
        request: &TransferRequest,
        batch: &mut Batch,
    ) -> Result<(TransferResponse, Option<u64>), TableError> {
        let dataset = self.data.dataset();
        let response = match request {
            request if !self.admission.allows(request) => TransferResponse::NotYet,
            // Without a leader, the confirmations of all members are the fence.
            TransferRequest::Fence { .. } | TransferRequest::Count => {
                TransferResponse::Counts(dataset.counts())
            }
            TransferRequest::Inspect { target, from } => dataset.inspect(*target, *from),
            TransferRequest::Summarize { merge, has_digests, from } => {
                dataset.summarize(merge, *has_digests, *from)
            }
            TransferRequest::Merge(_) => TransferResponse::Refused("it has no leader".to_owned()),
            TransferRequest::Match(checks) => dataset.match_checks(checks),
            TransferRequest::Read(read) => {
                self.data.export(self.wall_clock.unix_ms(now), self.seeds.next_u64(), read)
            }
            TransferRequest::Load(values) => return self.load(now, values, batch),
        };
        Ok((response, None))
    }

    fn load(
        &mut self,
        now: Time,
        values: &Values,
        batch: &mut Batch,
    ) -> Result<(TransferResponse, Option<u64>), TableError> {
        let now_ms = if values.is_absolute { self.wall_clock.unix_ms(now) } else { 0 };
        let commands = match as_commands(values) {
            Ok(commands) => commands,
            Err(key) => return Ok((TransferResponse::Different(key), None)),
        };

        let (replies, written) = match admit::refusal(&commands, false, self.data.terms()) {
            Some(refusal) => (vec![refusal], None),
            None => self.make_update(now, &commands, usize::MAX, batch)?,
        };

        let response = match replies.iter().find(|reply| reply.is_error()) {
            Some(Reply::Error(text)) => {
                TransferResponse::Refused(String::from_utf8_lossy(text).into_owned())
            }
            _ => self.data.dataset().compare(&values.checks, Some(now_ms)),
        };
        Ok((response, written))
    }

    /// Executes commands. Returns the number of their update, if they have written anything.
    fn evaluate(
        &mut self,
        now: Time,
        commands: &[Command],
        is_transaction: bool,
        batch: &mut Batch,
    ) -> Result<(ShardResponse, Option<u64>), TableError> {
        let refusal = admit::refusal(commands, is_transaction, self.data.terms());
        let over_budget =
            || self.data.transaction_refusal(self.wall_clock.unix_ms(now), 0, commands);
        if let Some(refusal) = refusal.or_else(|| is_transaction.then(over_budget).flatten()) {
            let replies = vec![refusal; if is_transaction { 1 } else { commands.len() }];
            return Ok((ShardResponse::Replies(replies), None));
        }

        let mut len = commands.len().max(1);
        bug!(DELTA_IN_CHUNKS, {
            if is_transaction {
                len = 1;
            }
        });

        let max_bytes = if is_transaction { usize::MAX } else { REPLIES_LEN_BYTES };
        let mut updates =
            commands.chunks(len).map(|commands| self.make_update(now, commands, max_bytes, batch));
        let (mut replies, mut written) = updates.next().transpose()?.unwrap_or_default();
        for update in updates {
            let (more, last) = update?;
            replies.extend(more);
            written = last.or(written);
        }

        if is_transaction {
            replies = vec![Reply::Array(replies)];
        }
        Ok((ShardResponse::Replies(replies), written))
    }

    /// Executes commands until their replies have `max_bytes`. Their writes are one update, so
    /// other replicas show all of it or nothing.
    fn make_update(
        &mut self,
        now: Time,
        commands: &[Command],
        max_bytes: usize,
        batch: &mut Batch,
    ) -> Result<(Vec<Reply>, Option<u64>), TableError> {
        // The core has not numbered the earlier updates of the batch yet.
        let Dot { replica, sequence } = self.core.next_dot();
        let dot = Dot { replica, sequence: sequence + batch.updates.len() as u64 };
        let unix_ms = self.wall_clock.unix_ms(now);
        let seed = self.seeds.next_u64();
        let Evaluated { replies, update } =
            self.data.evaluate_some(self.rows.tables(), dot, unix_ms, seed, commands, max_bytes)?;

        let Some(Update { time, body }) = update else { return Ok((replies, None)) };
        batch.len_bytes += body.len();
        batch.updates.push(NewUpdate { time, body });
        Ok((replies, Some(dot.sequence)))
    }

    /// Logs and sends the updates of the batch. Its responses wait for that.
    fn replicate(&mut self, now: Time, batch: &mut Batch, out: &mut Vec<Effect>) {
        let Batch { updates, executed, .. } = std::mem::take(batch);
        if !updates.is_empty() {
            self.rows.on_changed(now, self.data.changed_rows());
            self.feed(now, leaderless::Input::Write { updates }, out);
        }

        for (mut response, is_in_session) in executed {
            response.dependencies.position = self.core.position();
            if is_in_session {
                let shown = self.core.spreading_version();
                response.body = response
                    .body
                    .map(|body| ShardResponse::Session { shown, response: Box::new(body) });
            }
            self.responses.hold(now, response, out);
        }
    }

    /// A chunk of all rows. `None` if their state no longer exists.
    fn read_for_backup(
        &mut self,
        now: Time,
        backup: u64,
        chunk: u64,
        out: &mut Vec<Effect>,
    ) -> Option<ShardResponse> {
        let fetch =
            Fetch { request: RequestId(backup), version: VersionVector::new(), sequence: chunk };
        match self.rows.read(now, &mut self.data, &self.core, Reader::Backup(backup), &fetch, 0) {
            Ok(rows) => {
                rows.map(|Rows { data, is_last, .. }| ShardResponse::Rows { rows: data, is_last })
            }
            Err(error) => {
                self.on_tables_failed(now, &error, out);
                None
            }
        }
    }
}
