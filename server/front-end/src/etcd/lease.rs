//! The Lease service.

use super::convert::lease_id;
use crate::error;
use crate::grpc::{CallError, Incoming, Messages, Reply, Responses, Streamed, decode, encode_into};
use crate::requests::call::{Rpc, WriteOutcome};
use crate::requests::large_requests::{ReadFailure, Reading, SizedReading};
use bytes::BytesMut;
use quorate_kv::{Command, Cost, Need, Outcome, ReadError, Refusal, View};
use quorate_proto::etcdserverpb::{self as pb, ResponseHeader};
use quorate_types::{Bytes, LeaseId};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// A random id is almost never in use, so this many attempts are enough.
const MAX_DRAWS: usize = 3;
/// Renewals of a stream that are sent together.
const JOINED_RENEWALS: usize = 256;
/// The memory of a lease in a list.
const LISTED_LEASE_LEN_BYTES: u64 = 16;
/// The TTL of a lease that does not exist.
const NO_LEASE_TTL: i64 = -1;

pub(super) async fn grant(call: Rpc, request: pb::LeaseGrantRequest) -> Result<Reply, CallError> {
    let done = granted(&call, lease_id(request.id), request.ttl).await?;
    let Outcome::LeaseGranted { id, ttl_s } = done.outcome else {
        unreachable!("a grant has a grant's outcome")
    };
    let header = Some(call.header(done.revision));
    call.reply(
        &pb::LeaseGrantResponse { header, id: id.0, ttl: ttl_s, error: String::new() },
        done.index,
    )
}

/// Grants a lease with this id, or with a random one.
pub(super) async fn granted(
    call: &Rpc,
    requested: Option<LeaseId>,
    ttl_s: i64,
) -> Result<WriteOutcome, CallError> {
    let mut draws = 0;
    loop {
        let id = requested.map_or_else(draw, Ok)?;
        draws += 1;
        match call.execute(Command::LeaseGrant { id, ttl_s }).await {
            Err(status) if requested.is_none() && draws < MAX_DRAWS && is_taken(&status) => {}
            done => break done,
        }
    }
}

fn is_taken(status: &CallError) -> bool {
    status.refusal() == Some(Refusal::LeaseExists)
}

/// A positive id.
fn draw() -> Result<LeaseId, CallError> {
    let random = getrandom::u64()
        .map_err(|_| CallError::internal("the operating system provides no random numbers"))?;
    Ok(LeaseId((random >> 1).max(1) as i64))
}

pub(super) async fn revoke(call: Rpc, request: pb::LeaseRevokeRequest) -> Result<Reply, CallError> {
    let done = call.execute(Command::LeaseRevoke { id: LeaseId(request.id) }).await?;
    let header = Some(call.header(done.revision));
    call.reply(&pb::LeaseRevokeResponse { header }, done.index)
}

pub(super) async fn time_to_live(
    call: Rpc,
    request: pb::LeaseTimeToLiveRequest,
) -> Result<Reply, CallError> {
    let view = call.view(false).await?;
    let call = Arc::new(call);
    call.respond(LeaseReading { call: call.clone(), view, request }).await
}

struct LeaseReading {
    call: Arc<Rpc>,
    view: Arc<View>,
    request: pb::LeaseTimeToLiveRequest,
}

impl Reading for LeaseReading {
    type Output = Reply;

    fn measure(&self, limit: Cost) -> Result<Cost, ReadError> {
        if self.request.keys {
            self.view.lease_keys_cost(LeaseId(self.request.id), limit)
        } else {
            Ok(Cost::default())
        }
    }

    fn run(&self, max_cost: Cost) -> Result<Reply, ReadFailure> {
        let LeaseReading { call, view, request } = self;
        // First, because the check of the permissions reads all keys, too.
        self.measure(max_cost)?;
        let needs = [Need::Anybody, Need::ReadLease(LeaseId(request.id))];
        call.permit(view, if request.keys { &needs } else { &needs[..1] })?;
        let now_ns = call.served.keyspace.log_time_ns();
        let lease =
            view.lease(LeaseId(request.id), request.keys, now_ns).map_err(ReadError::from)?;
        let header = Some(call.header(view.revision()));
        let gone = pb::LeaseTimeToLiveResponse {
            header,
            id: request.id,
            ttl: NO_LEASE_TTL,
            ..Default::default()
        };
        let response = lease.map_or(gone, |lease| pb::LeaseTimeToLiveResponse {
            header,
            id: request.id,
            ttl: lease.remaining_ttl_s,
            granted_ttl: lease.granted_ttl_s,
            keys: lease.keys,
        });
        Ok(call.reply(&response, view.applied().0)?)
    }
}

/// As in etcd, this node responds from its current state. In a session, the response is never older
/// than what the session has seen.
pub(super) async fn leases(call: Rpc, _: pb::LeaseLeasesRequest) -> Result<Reply, CallError> {
    let view = call.view(true).await?;
    call.permit(&view, &[Need::Anybody])?;
    let call = Arc::new(call);
    let own = call.clone();
    let len_bytes = view.lease_count() as u64 * LISTED_LEASE_LEN_BYTES;
    let read = move || {
        let leases = view.leases().into_iter().map(|id| pb::LeaseStatus { id: id.0 }).collect();
        own.reply(
            &pb::LeaseLeasesResponse { header: Some(own.header(view.revision())), leases },
            view.applied().0,
        )
    };
    call.respond(SizedReading { len_bytes, read }).await
}

pub(super) async fn keep_alive(
    call: Rpc,
    requests: Messages<Incoming>,
) -> Result<Streamed, CallError> {
    let (responses, streamed) = Streamed::channel(call.server.outbox(), call.revoked(None));
    tokio::spawn(call.server.clone().fairly(async move {
        let task = KeepAlive { call, requests };
        if let Err(status) = task.run(&responses).await {
            // The client may have disconnected.
            let _ = responses.send(Err(status)).await;
        }
    }));
    Ok(streamed)
}

struct KeepAlive {
    call: Rpc,
    requests: Messages<Incoming>,
}

impl KeepAlive {
    async fn run(mut self, responses: &Responses) -> Result<(), CallError> {
        let mut stopping = self.call.server.stopping();
        let mut leaderless = self.call.served.leadership.leaderless();
        let needs_leader = self.call.options.require_leader;
        loop {
            let first = tokio::select! {
                request = self.requests.next() => request?,
                () = responses.closed() => return Ok(()),
                () = stopping.raised() => return Err(error::stopped()),
                () = leaderless.raised(), if needs_leader => return Err(error::no_leader()),
            };
            let Some(first) = first else { return Ok(()) };
            let ids = self.gather(first)?;
            let frame = self.renew(ids).await?;
            if responses.send(Ok(frame)).await.is_err() {
                return Ok(());
            }
        }
    }

    /// Collects the renewals that arrived together.
    fn gather(&mut self, first: Bytes) -> Result<Vec<LeaseId>, CallError> {
        let mut ids = Vec::new();
        let mut next = Some(first);
        while let Some(bytes) = next {
            ids.push(LeaseId(decode::<pb::LeaseKeepAliveRequest>(bytes)?.id));
            next = match pin!(self.requests.next()).poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(Ok(message)) if ids.len() < JOINED_RENEWALS => message,
                _ => None,
            };
        }
        Ok(ids)
    }

    async fn renew(&self, ids: Vec<LeaseId>) -> Result<Bytes, CallError> {
        // As in etcd, the header has the revision before the renewal.
        let header = self.call.header(self.call.served.keyspace.local_view().revision());
        let ttls_s = self
            .call
            .served
            .renewals
            .renew(ids.clone())
            .await
            .map_err(|error| self.call.failed(error))?;
        assert_eq!(ttls_s.len(), ids.len(), "each renewal has a result");
        let mut frame = BytesMut::new();
        for (id, ttl_s) in ids.into_iter().zip(ttls_s) {
            encode_into(&response(header, id, ttl_s), &mut frame)?;
        }
        Ok(frame.freeze())
    }
}

fn response(header: ResponseHeader, id: LeaseId, ttl_s: Option<i64>) -> pb::LeaseKeepAliveResponse {
    pb::LeaseKeepAliveResponse { header: Some(header), id: id.0, ttl: ttl_s.unwrap_or(0) }
}
