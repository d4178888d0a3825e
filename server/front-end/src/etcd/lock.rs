//! The Lock service: the first one in the queue with the lock's name holds the lock, as long as its
//! key exists.
//!
//! A lock cannot stop its holder from working after its lease has expired. But the create revision
//! of the key grows from holder to holder. So a resource that the lock protects can reject late
//! requests.

use super::queue::{self, Candidate, QueuedKey, Seen};
use crate::grpc::{CallError, Reply};
use crate::requests::call::Rpc;
use quorate_kv::{Command, DeleteRequest, KeyRange};
use quorate_proto::v3lockpb as pb;
use quorate_types::Bytes;

/// etcd's text if the key was deleted before the client held the lock.
const EXPIRED: &str = "mutex: session is expired";

pub(super) async fn lock(call: Rpc, request: pb::LockRequest) -> Result<Reply, CallError> {
    let contender =
        Candidate { name: request.name, lease: request.lease, value: Bytes::new(), lost: EXPIRED };
    queue::enter(call, contender, locked).await
}

fn locked(call: &Rpc, queued_key: &QueuedKey, seen: Seen) -> Result<Reply, CallError> {
    let response =
        pb::LockResponse { header: Some(call.header(seen.revision)), key: queued_key.key.clone() };
    call.reply(&response, seen.index)
}

pub(super) async fn unlock(call: Rpc, request: pb::UnlockRequest) -> Result<Reply, CallError> {
    let delete = DeleteRequest { range: KeyRange::one(request.key), prev_kv: false };
    let done = call.execute(Command::Delete(delete)).await.map_err(queue::uncoded)?;
    call.reply(&pb::UnlockResponse { header: Some(call.header(done.revision)) }, done.index)
}
