//! Starts the jobs that restore or import, and passes them the data of their commands.

use super::JobInfo;
use crate::owned::Owned;
use crate::request::{check_no_leftover_rights, failed, invalid, refused};
use http::StatusCode;
use quorate_control::jobs::check_owner_load;
use quorate_driver::{AuditEvent, audit_name, without_client};
use quorate_front_end::gate::Caller;
use quorate_front_end::server::Server;
use quorate_http::{ErrorCode, Response, json_error, response};
use quorate_membership::{JobId, Load, Task};
use quorate_node::declaration::Keyspace;
use quorate_types::codec::{Codec, decode_whole};
use quorate_types::{Bytes, layout};

/// The body of `POST /v1/loads`. The same request again finds its job.
#[derive(Clone, Debug)]
pub struct LoadRequest {
    pub load: Load,
    /// Homes and permissions may name a new keyspace already.
    pub keeps_rights: bool,
    /// The bootstrap id of the cluster that is meant, if the command has got it from another port.
    pub cluster: Option<u64>,
}

layout! { struct LoadRequest = 1 { load, keeps_rights, cluster } }

pub(super) fn decode<T: Codec>(body: Bytes) -> Result<T, Response> {
    decode_whole(body)
        .map_err(|_| invalid("the body is invalid: use the `quorate` command of the same release"))
}

/// `owned` is `None` for root.
pub(super) async fn start(
    server: &Server,
    caller: &Caller,
    owned: Option<&Owned>,
    body: Bytes,
) -> Result<JobInfo, Response> {
    let LoadRequest { load, keeps_rights, cluster } = decode(body)?;
    if let Some(owned) = owned {
        check_owner(server, owned, &load)?;
    }
    if cluster.is_some_and(|id| id != server.handle.metadata().bootstrap_id) {
        let text = "this endpoint belongs to another cluster than --to: name the right one with --endpoints";
        return Err(json_error(ErrorCode::Conflict, text));
    }
    let wanted =
        Keyspace::decode(&load.declaration).map_err(|_| invalid("the declaration is invalid"))?;
    wanted.check().map_err(|error| refused(&error.into()))?;
    if load.into.is_none() && !keeps_rights {
        check_no_leftover_rights(server, &wanted.name)?;
    }
    let event = caller.principal.audit_event("load keyspace");
    let event = AuditEvent {
        keyspace: Some(wanted.name),
        targets: vec![audit_name(load.source.as_bytes())],
        ..event
    };
    super::start(server, Task::Load(Box::new(Load { sealed: None, ..load })), event).await
}

fn check_owner(server: &Server, owned: &Owned, load: &Load) -> Result<(), Response> {
    let text = "permission denied: an owner can only restore its own keyspace, in place";
    let keyspace = load.into.as_ref().and_then(|(id, _)| owned.serving(*id));
    let keyspace = keyspace.ok_or_else(|| json_error(ErrorCode::PermissionDenied, text))?;
    check_owner_load(&server.handle.metadata(), server.handle.unix_s(), keyspace, load)
        .map_err(|reason| json_error(ErrorCode::Conflict, &reason))
}

/// The response is an optional [`Stop`](quorate_control::jobs::Stop).
pub(super) async fn feed(server: &Server, id: JobId, body: Bytes) -> Result<Response, Response> {
    let fed = without_client(server.handle.feed_job(id, decode(body)?)).await;
    Ok(response(
        StatusCode::OK,
        "application/octet-stream",
        fed.map_err(|error| failed(&error))?.encoded(),
    ))
}
