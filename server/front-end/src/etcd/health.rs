//! gRPC's health service: whether this node serves requests at all. `/readyz` also checks the
//! quorum.

use crate::grpc::{CallError, Incoming, Messages, Reply, Responses, Streamed, decode, encode};
use crate::requests::call::Rpc;
use crate::server::Server;
use quorate_proto::health::health_check_response::ServingStatus;
use quorate_proto::health::{HealthCheckRequest, HealthCheckResponse};

pub(super) async fn check(call: Rpc, request: HealthCheckRequest) -> Result<Reply, CallError> {
    if !is_known(&request) {
        return Err(CallError::not_found("unknown service"));
    }
    Reply::new(&response(serving(&call.server)))
}

pub(super) async fn watch(
    call: Rpc,
    mut messages: Messages<Incoming>,
) -> Result<Streamed, CallError> {
    let request: HealthCheckRequest = decode(messages.only().await?)?;
    let (responses, streamed) = Streamed::channel(call.server.outbox(), call.revoked(None));
    tokio::spawn(async move {
        // The client knows why the stream ended.
        let _ = follow(&call.server, is_known(&request), &responses).await;
    });
    Ok(streamed)
}

async fn follow(server: &Server, is_known: bool, responses: &Responses) -> Option<()> {
    let mut failure = server.handle.failure();
    let mut stopping = server.stopping();
    loop {
        failure.mark_unchanged();
        let status = if is_known { serving(server) } else { ServingStatus::ServiceUnknown };
        responses.send(encode(&response(status))).await.ok()?;
        tokio::select! {
            changed = failure.changed() => changed.ok()?,
            () = stopping.raised() => return None,
            () = responses.closed() => return None,
        }
    }
}

/// There is only one service: the server as a whole.
fn is_known(request: &HealthCheckRequest) -> bool {
    request.service.is_empty()
}

fn serving(server: &Server) -> ServingStatus {
    let has_failed = server.handle.failure().borrow().is_some();
    if has_failed { ServingStatus::NotServing } else { ServingStatus::Serving }
}

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status as i32 }
}
