//! A queue of clients: the first one holds the lock or leads, the others wait for their turn.
//!
//! **Problem.** Only one of many clients may hold a lock or be the leader. The next one follows as
//! soon as the first one leaves or its lease expires. No client may get its turn after its own
//! lease has expired. **Idea.** Each client has one key under a common prefix, attached to its
//! lease. The key with the lowest create revision is first. A waiting call watches its own key and
//! the one before it. **Invariants.** A client that had to wait gets its turn only after a
//! linearizable read confirms that its key is now the oldest one, and still has its original create
//! revision and lease. A call that fails while waiting deletes its key, unless another call has
//! written the key since. The number of waiting calls is limited for each member. **Source.**
//! etcd's concurrency package. Deviations: a call that joins an existing key writes it again, so
//! that an earlier call that ends later knows that the key is no longer its own. A waiting call
//! returns immediately when its key is deleted. A lease that was granted for a call is renewed
//! while the call waits, because no client can do it.

use super::{kv, lease};
use crate::budget::Permit;
use crate::error;
use crate::grpc::{CallError, Code, Reply};
use crate::requests::call::{Rpc, WriteOutcome};
use crate::requests::large_requests::{RangeReading, SMALL};
use crate::server::REQUEST_BYTES;
use quorate_driver::{RequestOptions, WatchStream};
use quorate_kv::watch::{WatchMessage, WatchRequest, WatchSpec};
use quorate_kv::{
    Command, Compare, CompareResult, CompareTarget, Cost, DeleteRequest, KeyRange, KeyValue,
    Operation, OperationResponse, Outcome, PutRequest, RangeRequest, RangeResponse, ReadError,
    SortOrder, SortTarget, TxnRequest, View,
};
use quorate_node::RefusalCause;
use quorate_types::{Bytes, LeaseId, LogIndex, Revision};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// The TTL of a lease that is granted for a call without one.
const GRANTED_TTL_S: i64 = 60;
/// How often such a lease is renewed while its call waits.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(20);

/// The maximum number of leases whose keys are in a list of all queues.
const LISTED_LEASES_MAX: usize = 10_000;
/// The maximum number of listed keys of each lease.
const LISTED_KEYS_MAX: usize = 100;
/// The list ends when it has read this much. Each key counts as at least [`LISTED_KEY_LEN_BYTES`].
const LISTED_READ_MAX_BYTES: usize = 64 << 20;
const LISTED_KEY_LEN_BYTES: usize = 512;
/// It also ends when its keys have this size.
pub const LISTED_LEN_MAX_BYTES: usize = 2 << 20;
/// It contains the beginning of each value.
const LISTED_VALUE_LEN_BYTES: usize = 100;

/// A client's request to enter the queue.
pub(super) struct Candidate {
    pub(super) name: Bytes,
    /// The lease; 0 requests a new one.
    pub(super) lease: i64,
    /// The value of the key.
    pub(super) value: Bytes,
    /// The error text if the key is deleted before the client's turn.
    pub(super) lost: &'static str,
}

/// A key in the queue.
pub(super) struct QueuedKey {
    pub(super) name: Bytes,
    pub(super) key: Bytes,
    /// The create revision, which is the fencing token.
    pub(super) token: Revision,
    /// The lease of the key.
    pub(super) lease: LeaseId,
    /// The revision of this call's write.
    written: Revision,
    /// Whether the lease was granted for this call.
    has_own_lease: bool,
}

/// The state for a response.
#[derive(Clone, Copy)]
pub(super) struct Seen {
    pub(super) revision: Revision,
    pub(super) index: LogIndex,
}

/// Why a client did not get its turn.
enum End {
    /// The key was deleted or replaced.
    Lost,
    /// Another failure.
    Failed(CallError),
}

impl From<CallError> for End {
    fn from(status: CallError) -> Self {
        End::Failed(status)
    }
}

/// Creates the response when it is the client's turn.
type Respond = fn(&Rpc, &QueuedKey, Seen) -> Result<Reply, CallError>;

/// All keys of the queue `name`.
pub(super) fn range(name: &[u8]) -> KeyRange {
    KeyRange::prefix(&prefix(name))
}

fn prefix(name: &[u8]) -> Vec<u8> {
    [name, b"/"].concat()
}

/// The key of a lease, as etcd writes it.
fn key(name: &[u8], lease: LeaseId) -> Bytes {
    let sign = if lease.0 < 0 { "-" } else { "" };
    let mut key = prefix(name);
    key.extend_from_slice(format!("{sign}{:x}", lease.0.unsigned_abs()).as_bytes());
    key.into()
}

/// The keys of clients that hold or wait for locks and elections, by name. The first one of each
/// name has its turn. `view` can have more leases than are read.
///
/// # Errors
/// [`ReadError`] if the tables failed.
pub fn all(view: &View) -> Result<BTreeMap<Bytes, Vec<KeyValue>>, ReadError> {
    let mut queues: BTreeMap<Bytes, Vec<KeyValue>> = BTreeMap::new();
    let mut read_len_bytes = 0;
    let mut kept_len_bytes = 0;
    'leases: for (lease, _) in view.due_leases(u64::MAX, LISTED_LEASES_MAX) {
        for found in view.lease_keys(lease, LISTED_KEYS_MAX)? {
            read_len_bytes += found.len().max(LISTED_KEY_LEN_BYTES);
            if read_len_bytes > LISTED_READ_MAX_BYTES || kept_len_bytes > LISTED_LEN_MAX_BYTES {
                break 'leases;
            }
            let Some(end) = found.iter().rposition(|byte| *byte == b'/') else { continue };
            let own = key(&found[..end], lease);
            if found != own {
                continue;
            }
            let request =
                RangeRequest { range: KeyRange::one(own.clone()), ..RangeRequest::default() };
            for client in view.range(&request)?.kvs {
                read_len_bytes += client.value.len();
                kept_len_bytes += own.len();
                queues.entry(own.slice(..end)).or_default().push(listed(client));
            }
        }
    }
    queues.values_mut().for_each(|clients| clients.sort_by_key(|client| client.create_revision));
    Ok(queues)
}

fn listed(client: KeyValue) -> KeyValue {
    let value =
        Bytes::copy_from_slice(&client.value[..client.value.len().min(LISTED_VALUE_LEN_BYTES)]);
    KeyValue { value, ..client }
}

/// The first key in the queue for a list, unless finding it takes long.
pub fn first_listed(view: &View, name: &[u8]) -> Option<KeyValue> {
    let max_cost = Cost { steps: SMALL.steps / 16, ..SMALL };
    view.range_within(&oldest(range(name)), max_cost).ok()?.kvs.pop().map(listed)
}

/// The first key in the queue, and its memory.
pub(super) async fn first(
    call: &Rpc,
    view: &Arc<View>,
    name: &[u8],
    keys_only: bool,
) -> Result<(Option<KeyValue>, Permit), CallError> {
    find(call, view, RangeRequest { keys_only, ..oldest(range(name)) }).await
}

/// The first pair of a response. Any prefix can be the name of a queue, so the read can be large.
async fn find(
    call: &Rpc,
    view: &Arc<View>,
    request: RangeRequest,
) -> Result<(Option<KeyValue>, Permit), CallError> {
    let convert = |found: RangeResponse| Ok(found.kvs.into_iter().next());
    call.memory_waiter().read(RangeReading { view: view.clone(), request, convert }).await
}

fn oldest(range: KeyRange) -> RangeRequest {
    RangeRequest {
        range,
        limit: 1,
        sort_order: SortOrder::Ascend,
        sort_target: SortTarget::Create,
        ..RangeRequest::default()
    }
}

/// A rejection as etcd sends it for these services: the text without a specific code.
pub(super) fn uncoded(status: CallError) -> CallError {
    match status.code() {
        Code::NotFound | Code::InvalidArgument | Code::OutOfRange => {
            status.with_code(Code::Unknown)
        }
        _ => status,
    }
}

/// Waits in the queue until it is the client's turn. This runs in a separate task, which notices
/// when the client disconnects.
pub(super) async fn enter(
    call: Rpc,
    contender: Candidate,
    respond: Respond,
) -> Result<Reply, CallError> {
    kv::allow_conditions(&call)?;
    call.refuse_number()?;
    let charge =
        call.server.connection.holder.try_charge(REQUEST_BYTES).ok_or_else(error::overloaded)?;
    let (client, receiver) = oneshot::channel();
    tokio::spawn(async move {
        let _charge = charge;
        stand(call, contender, respond, client).await;
    });
    receiver.await.unwrap_or_else(|_| Err(error::stopped()))
}

async fn stand(
    mut call: Rpc,
    contender: Candidate,
    respond: Respond,
    mut client: oneshot::Sender<Result<Reply, CallError>>,
) {
    let lost = contender.lost;
    let (queued_key, served) = match QueuedKey::take(&call, contender).await {
        Ok(taken) => taken,
        Err(status) => {
            let _ = client.send(Err(uncoded(status)));
            return;
        }
    };
    let had_to_wait = served.is_none();
    let end = match served {
        Some(seen) => Ok(seen),
        None => Waiter::new(&call, &queued_key).wait(&mut client).await,
    };
    let reply = match end {
        Ok(seen) => respond(&call, &queued_key, seen),
        Err(End::Lost) => {
            if queued_key.has_own_lease {
                queued_key.give_back(&mut call).await;
            }
            Err(CallError::new(Code::Unknown, lost).caused_by(RefusalCause::Client))
        }
        Err(End::Failed(status)) => {
            queued_key.give_back(&mut call).await;
            Err(status)
        }
    };
    let is_served = reply.is_ok();
    // If the client had its turn before this call, it keeps it.
    if client.send(reply).is_err() && is_served && (had_to_wait || queued_key.has_own_lease) {
        queued_key.give_back(&mut call).await;
    }
}

impl QueuedKey {
    /// Writes the key. Also returns the state if the key is already the oldest one.
    async fn take(
        call: &Rpc,
        contender: Candidate,
    ) -> Result<(QueuedKey, Option<Seen>), CallError> {
        let has_own_lease = contender.lease == 0;
        let lease = if has_own_lease {
            let Outcome::LeaseGranted { id, .. } =
                lease::granted(call, None, GRANTED_TTL_S).await?.outcome
            else {
                unreachable!("a grant has a grant's outcome")
            };
            id
        } else {
            LeaseId(contender.lease)
        };

        // One transaction enters the queue, and finds out whether this key is the oldest.
        let key = key(&contender.name, lease);
        let put = PutRequest {
            key: key.clone(),
            value: contender.value,
            lease: Some(lease),
            ..PutRequest::default()
        };
        let own = RangeRequest {
            range: KeyRange::one(key.clone()),
            keys_only: true,
            ..RangeRequest::default()
        };
        let success = vec![
            Operation::Put(put),
            Operation::Range(own),
            Operation::Range(RangeRequest { keys_only: true, ..oldest(range(&contender.name)) }),
        ];

        let done =
            call.execute(Command::Txn(TxnRequest { success, ..TxnRequest::default() })).await;
        if done.is_err() && has_own_lease {
            // No other client knows this lease. If it cannot be revoked, it expires.
            let _ = call.execute(Command::LeaseRevoke { id: lease }).await;
        }

        let WriteOutcome { outcome, revision, index, .. } = done?;
        let Outcome::Txn(response) = outcome else {
            unreachable!("a transaction has a transaction's outcome")
        };
        let [_, OperationResponse::Range(own), OperationResponse::Range(oldest)] =
            response.responses.as_slice()
        else {
            unreachable!("a put and two ranges were requested")
        };

        let token = own.kvs[0].create_revision;
        let is_first = oldest.kvs[0].create_revision == token;
        let queued_key =
            QueuedKey { name: contender.name, key, token, lease, written: revision, has_own_lease };
        Ok((queued_key, is_first.then_some(Seen { revision, index })))
    }

    /// Leaves the queue, if the key is still as this call wrote it. It retries as long as any
    /// request may take. Then the key remains until its lease expires.
    async fn give_back(&self, call: &mut Rpc) {
        call.is_cleaning_up = true;
        call.options = RequestOptions::default();
        let command = if self.has_own_lease {
            Command::LeaseRevoke { id: self.lease }
        } else {
            let unchanged = Compare {
                range: KeyRange::one(self.key.clone()),
                result: CompareResult::Equal,
                target: CompareTarget::Mod(self.written.0),
            };
            let delete = DeleteRequest { range: KeyRange::one(self.key.clone()), prev_kv: false };
            Command::Txn(TxnRequest {
                compare: vec![unchanged],
                success: vec![Operation::Delete(delete)],
                failure: Vec::new(),
            })
        };
        if let Err(status) = call.execute(command).await {
            tracing::debug!(
                "cannot delete the key of a waiter; it stays until its lease expires: {}",
                status.message()
            );
        }
    }

    /// The previous key in the queue, if there is one.
    async fn before(&self, call: &Rpc, view: &Arc<View>) -> Result<Option<Bytes>, End> {
        let own = RangeRequest {
            range: KeyRange::one(self.key.clone()),
            keys_only: true,
            ..RangeRequest::default()
        };
        let own = view.range(&own).map_err(|failed| error::read(&failed))?;
        let is_same = |stored: &KeyValue| {
            stored.create_revision == self.token && stored.lease == Some(self.lease)
        };
        if !own.kvs.first().is_some_and(is_same) {
            return Err(End::Lost);
        }
        let before = RangeRequest {
            sort_order: SortOrder::Descend,
            max_create_revision: self.token.0 - 1,
            keys_only: true,
            ..oldest(range(&self.name))
        };
        Ok(find(call, view, before).await?.0.map(|pair| pair.key))
    }
}

/// A client that waits for its turn.
struct Waiter<'a> {
    call: &'a Rpc,
    queued_key: &'a QueuedKey,
    stream: WatchStream,
    /// The previous key that is watched besides the own one, and its watcher.
    watched: Option<(Bytes, i64)>,
    next_watcher: i64,
}

impl<'a> Waiter<'a> {
    fn new(call: &'a Rpc, queued_key: &'a QueuedKey) -> Self {
        Waiter {
            call,
            queued_key,
            stream: call.served.keyspace.watch(),
            watched: None,
            next_watcher: 1,
        }
    }

    async fn wait(
        mut self,
        client: &mut oneshot::Sender<Result<Reply, CallError>>,
    ) -> Result<Seen, End> {
        let deadline = self.call.deadline();
        loop {
            // Never older than what a watcher has reported, nor than the response to this call's
            // write.
            let view = self.call.served.keyspace.local_view();
            let Some(before) = self.queued_key.before(self.call, &view).await? else { break };
            let revoked = self.call.revoked(Some(KeyRange::one(before.clone())));
            self.watch(before, view.revision()).await;
            tokio::select! {
                changed = self.changed() => changed?,
                status = revoked => return Err(status.into()),
                () = client.closed() => return Err(CallError::cancelled("context canceled").into()),
                () = passed(deadline) => return Err(error::deadline_exceeded().into()),
            }
        }
        let view = tokio::select! {
            view = self.call.newest_view() => view?,
            () = passed(deadline) => return Err(error::deadline_exceeded().into()),
        };
        match self.queued_key.before(self.call, &view).await? {
            None => Ok(Seen { revision: view.revision(), index: view.applied().0 }),
            Some(_) => unreachable!("a key that is created later has a later create revision"),
        }
    }

    /// Watches for the deletion of `before` instead of the previous key, and on the first call also
    /// for the deletion of the own key.
    async fn watch(&mut self, before: Bytes, seen: Revision) {
        match self.watched.take() {
            Some((key, id)) if key == before => {
                self.watched = Some((key, id));
                return;
            }
            Some((_, id)) => self.stream.sender.request(WatchRequest::Cancel { id }).await,
            None => {
                self.create(self.queued_key.key.clone(), seen).await;
            }
        }
        let id = self.create(before.clone(), seen).await;
        self.watched = Some((before, id));
    }

    async fn create(&mut self, key: Bytes, seen: Revision) -> i64 {
        let id = self.next_watcher;
        self.next_watcher += 1;
        let spec = WatchSpec {
            id: Some(id),
            range: KeyRange::one(key),
            start_revision: seen.0 + 1,
            no_put: true,
            ..WatchSpec::default()
        };
        self.stream.sender.request(WatchRequest::Create(spec)).await;
        id
    }

    /// Returns when a watched key may have been deleted. Meanwhile, it renews the lease if that was
    /// granted for this call.
    async fn changed(&mut self) -> Result<(), CallError> {
        let mut stopping = self.call.server.stopping();
        let mut leaderless = self.call.served.leadership.leaderless();
        let needs_leader = self.call.options.require_leader;
        let mut renewal = tokio::time::interval(RENEWAL_INTERVAL);
        renewal.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                message = self.stream.next() => {
                    let message = message.ok_or_else(error::stopped)?;
                    self.stream.sender.consumed(message.len_bytes());
                    match message {
                        WatchMessage::Events { .. } => return Ok(()),
                        WatchMessage::Compacted { .. } => {
                            self.stream = self.call.served.keyspace.watch();
                            self.watched = None;
                            return Ok(());
                        }
                        WatchMessage::Refused { .. } | WatchMessage::Ended { .. } => return Err(error::overloaded()),
                        _ => {}
                    }
                }
                _ = renewal.tick(), if self.queued_key.has_own_lease => {
                    // If the lease cannot be renewed, it expires, and the watched key is deleted.
                    let _ = self.call.served.renewals.renew(vec![self.queued_key.lease]).await;
                }
                () = stopping.raised() => return Err(error::stopped()),
                () = leaderless.raised(), if needs_leader => return Err(error::no_leader()),
            }
        }
    }
}

/// Waits until `deadline`; forever if there is none.
async fn passed(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline.into()).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::{key, uncoded};
    use crate::grpc::{CallError, Code};
    use quorate_types::LeaseId;

    #[test]
    fn keys_are_those_that_etcds_clients_make() {
        let check = |lease, expect: &str| assert_eq!(key(b"n", LeaseId(lease)), expect);
        check(1, "n/1");
        check(0x694d_71dd_acfd_a227, "n/694d71ddacfda227");
        check(-0x1f, "n/-1f");
        check(i64::MIN, "n/-8000000000000000");
    }

    #[test]
    fn only_final_refusals_lose_their_code() {
        let check = |code, expect| {
            let status = uncoded(CallError::new(code, "text"));
            assert_eq!((status.code(), status.message()), (expect, "text"));
        };
        check(Code::NotFound, Code::Unknown);
        check(Code::InvalidArgument, Code::Unknown);
        check(Code::Unavailable, Code::Unavailable);
        check(Code::DeadlineExceeded, Code::DeadlineExceeded);
        check(Code::PermissionDenied, Code::PermissionDenied);
        check(Code::Unauthenticated, Code::Unauthenticated);
    }
}
