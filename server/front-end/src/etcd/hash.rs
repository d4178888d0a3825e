//! Hashes of this member's state, to compare members.
//!
//! As in etcd, the hash covers this member's data. It reads the whole store, so it runs on a
//! separate thread and waits for its turn among the large reads.

use crate::error;
use crate::grpc::{CallError, Reply};
use crate::requests::call::Rpc;
use quorate_proto::etcdserverpb as pb;
use quorate_types::Revision;

/// The `compact_revision` of a store that was never compacted.
const NEVER_COMPACTED: i64 = -1;

/// Hashes everything that replicas agree on.
pub(super) async fn whole(call: Rpc, _: pb::HashRequest) -> Result<Reply, CallError> {
    let view = call.served.keyspace.local_view();
    let header = Some(call.header(view.revision()));
    let (hash, _) = call.memory_waiter().on_thread(0, move || view.hash()).await?;
    Reply::new(&pb::HashResponse { header, hash: hash.map_err(|failed| error::read(&failed))? })
}

/// Hashes the keys with their history.
pub(super) async fn history(call: Rpc, request: pb::HashKvRequest) -> Result<Reply, CallError> {
    let view = call.served.keyspace.local_view();
    let header = Some(call.header(view.revision()));
    let (found, _) =
        call.memory_waiter().on_thread(0, move || view.hash_history(request.revision)).await?;
    let found = found.map_err(|refused| error::read(&refused))?;
    let compacted = Some(found.compacted).filter(|compacted| *compacted > Revision(0));
    Reply::new(&pb::HashKvResponse {
        header,
        hash: found.hash,
        compact_revision: compacted.map_or(NEVER_COMPACTED, |compacted| compacted.0),
        hash_revision: found.revision.0,
    })
}
