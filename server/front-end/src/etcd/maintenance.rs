//! The Maintenance service.

use super::alarm;
use crate::error;
use crate::grpc::{CallError, Reply};
use crate::options::{COMPATIBILITY_LEVEL, COMPATIBILITY_VERSION};
use crate::requests::call::Rpc;
use http::HeaderValue;
use quorate_driver::RequestFailure;
use quorate_proto::etcdserverpb::{self as pb};
use quorate_types::{NodeId, SessionId};

/// The status of this node and the selected keyspace.
pub(super) async fn status(call: Rpc, _: pb::StatusRequest) -> Result<Reply, CallError> {
    call.close_write_session().await?;
    let session = call.open_write_session().await?;
    let view = call.served.keyspace.local_view();
    let status = call.served.status();
    let (applied, _) = view.applied();
    let mut errors: Vec<String> = Vec::new();
    if status.leader.is_none() {
        errors.push(error::no_leader().message().to_owned());
    }
    errors.extend(view.alarms().into_iter().map(alarm::text));
    errors.extend(call.server.handle.failure().borrow().as_ref().map(ToString::to_string));
    let len_bytes = |len: u64| i64::try_from(len).unwrap_or(i64::MAX);
    // Data that is only in memory does not count as disk size yet, but clients expect the part in
    // use to be smaller than the total.
    let db_size =
        len_bytes(call.served.keyspace.tables_len_bytes().max(view.live_len_bytes())).max(1);
    let response = pb::StatusResponse {
        header: Some(call.header(view.revision())),
        version: COMPATIBILITY_VERSION.to_owned(),
        db_size,
        leader: status.leader.map_or(0, |leader| leader.0),
        raft_index: status.commit.max(applied).0,
        raft_term: call.server.default_keyspace().term().0,
        raft_applied_index: applied.0,
        errors,
        db_size_in_use: len_bytes(view.live_len_bytes()).clamp(1, db_size),
        is_learner: call.server.handle.is_learner(),
        storage_version: COMPATIBILITY_LEVEL.to_owned(),
        // 0 means no quota.
        db_size_quota: len_bytes(call.served.keyspace.quota().len_bytes),
        downgrade_info: Some(pb::DowngradeInfo::default()),
    };
    let id = |id: SessionId| HeaderValue::try_from(id.to_string()).expect("digits");
    Ok(Reply { write_session: session.map(id), ..Reply::new(&response)? })
}

/// Frees the space of all keyspaces on this node. Unlike etcd, the node serves clients meanwhile.
pub(super) async fn defragment(call: Rpc, _: pb::DefragmentRequest) -> Result<Reply, CallError> {
    call.audit_start();
    call.server.handle.defragment().await.map_err(|source| error::defragment_failed(&source))?;
    Reply::new(&pb::DefragmentResponse::default())
}

/// Transfers the leadership of the selected keyspace. Returns when this node has seen the new
/// leader.
pub(super) async fn move_leader(
    call: Rpc,
    request: pb::MoveLeaderRequest,
) -> Result<Reply, CallError> {
    let me = call.server.handle.node_id();
    if call.served.status().leader != Some(me) {
        return Err(error::not_leader());
    }
    let to = NodeId(request.target_id);
    if !call.served.status().members.is_voter(to) {
        return Err(error::bad_transferee());
    }
    let mut response = pb::MoveLeaderResponse::default();
    if to != me {
        call.audit_start();
        call.served
            .keyspace
            .first_shard()
            .transfer_leadership(to)
            .map_err(|failure| call.failed(failure))?;
        let mut status = call.served.keyspace.first_shard().status();
        let moved = status.wait_for(|status| status.leader == Some(to));
        let moved = tokio::time::timeout(call.timeout(), moved).await;
        moved.map_err(|_| call.failed(RequestFailure::TimedOut))?.map_err(|_| error::stopped())?;
        response.header = Some(call.header(call.served.keyspace.local_view().revision()));
    }
    Reply::new(&response)
}
