//! The Auth service's roles.

use super::auth::{change, keyspace, rules};
use crate::error;
use crate::grpc::{CallError, Reply};
use crate::requests::call::Rpc;
use crate::requests::large_requests::{SizedReading, list_len_bytes};
use quorate_backup::{keyspace_permission, permission, role_message};
use quorate_kv::{Access, AuthCommand, KeyRange, Need, Permission, ROOT, Refusal};
use quorate_node::declaration::DEFAULT_KEYSPACE;
use quorate_proto::authpb;
use quorate_proto::etcdserverpb as pb;
use quorate_types::Bytes;

pub(super) async fn add(call: Rpc, request: pb::AuthRoleAddRequest) -> Result<Reply, CallError> {
    let done = change(&call, AuthCommand::RoleAdd { name: request.name }).await?;
    Reply::new(&pb::AuthRoleAddResponse { header: Some(call.header(done.revision)) })
}

/// All users may see their own roles.
pub(super) async fn get(call: Rpc, request: pb::AuthRoleGetRequest) -> Result<Reply, CallError> {
    let view = rules(&call).await?;
    call.permit(&view, &[Need::Role(&request.role)])?;
    let role =
        view.auth().role(&request.role).ok_or_else(|| error::refusal(Refusal::RoleNotFound))?;
    let header = Some(call.header(view.revision()));
    let ranges = role.permissions.iter().map(|permission| &permission.range);
    let len_bytes = list_len_bytes(ranges.map(|range| range.key.len() + range.end.len()));
    let read = move || {
        let role = role_message(
            &request.role,
            view.auth().role(&request.role).expect("it was found in this view"),
        );
        let perm = if request.role == ROOT { vec![root_permission()] } else { role.key_permission };
        Reply::new(&pb::AuthRoleGetResponse {
            header,
            perm,
            keyspace_perm: role.keyspace_permission,
        })
    };
    call.respond(SizedReading { len_bytes, read }).await
}

pub(super) async fn list(call: Rpc, _: pb::AuthRoleListRequest) -> Result<Reply, CallError> {
    let view = rules(&call).await?;
    call.permit(&view, &[Need::Root])?;
    let header = Some(call.header(view.revision()));
    let len_bytes = list_len_bytes(view.auth().roles().map(|(name, _)| name.len()));
    let read = move || {
        let roles = view.auth().roles().map(|(name, _)| name.to_owned()).collect();
        Reply::new(&pb::AuthRoleListResponse { header, roles })
    };
    call.respond(SizedReading { len_bytes, read }).await
}

pub(super) async fn delete(
    call: Rpc,
    request: pb::AuthRoleDeleteRequest,
) -> Result<Reply, CallError> {
    let done = change(&call, AuthCommand::RoleDelete { name: request.role }).await?;
    Reply::new(&pb::AuthRoleDeleteResponse { header: Some(call.header(done.revision)) })
}

pub(super) async fn grant_permission(
    call: Rpc,
    request: pb::AuthRoleGrantPermissionRequest,
) -> Result<Reply, CallError> {
    let given = request.perm.ok_or_else(error::permission_not_given)?;
    let permission =
        permission(given).ok_or_else(|| error::refusal(Refusal::InvalidAuthManagement))?;
    let done =
        change(&call, AuthCommand::RoleGrantPermission { role: request.name, permission }).await?;
    Reply::new(&pb::AuthRoleGrantPermissionResponse { header: Some(call.header(done.revision)) })
}

pub(super) async fn revoke_permission(
    call: Rpc,
    request: pb::AuthRoleRevokePermissionRequest,
) -> Result<Reply, CallError> {
    let range = KeyRange { key: request.key, end: request.range_end };
    let done = change(
        &call,
        AuthCommand::RoleRevokePermission { role: request.role, keyspace: String::new(), range },
    )
    .await?;
    Reply::new(&pb::AuthRoleRevokePermissionResponse { header: Some(call.header(done.revision)) })
}

pub(super) async fn grant_keyspace(
    call: Rpc,
    request: pb::AuthRoleKeyspaceRequest,
) -> Result<Reply, CallError> {
    let permission =
        request.perm.and_then(keyspace_permission).ok_or_else(error::permission_not_given)?;
    if permission.access == Access::Owner && permission.keyspace == DEFAULT_KEYSPACE {
        return Err(CallError::invalid_argument(
            "keyspace \"default\" contains the users, so only root can own it",
        ));
    }
    keyspace(&call, &permission.keyspace).await?;
    let done =
        change(&call, AuthCommand::RoleGrantPermission { role: request.role, permission }).await?;
    Reply::new(&pb::AuthChangeResponse { header: Some(call.header(done.revision)) })
}

pub(super) async fn revoke_keyspace(
    call: Rpc,
    request: pb::AuthRoleKeyspaceRequest,
) -> Result<Reply, CallError> {
    let Permission { keyspace, range, .. } =
        request.perm.and_then(keyspace_permission).ok_or_else(error::permission_not_given)?;
    let done =
        change(&call, AuthCommand::RoleRevokePermission { role: request.role, keyspace, range })
            .await?;
    Reply::new(&pb::AuthChangeResponse { header: Some(call.header(done.revision)) })
}

/// The permission of the root role, as etcd shows it.
fn root_permission() -> authpb::Permission {
    let kind = authpb::permission::Type::Readwrite;
    authpb::Permission {
        perm_type: kind.into(),
        key: Bytes::new(),
        range_end: Bytes::from_static(&[0]),
    }
}
