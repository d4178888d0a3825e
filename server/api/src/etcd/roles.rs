//! The Auth service's roles.

use super::auth::{change, rules};
use crate::call::Rpc;
use crate::error;
use crate::grpc::{Reply, Status};
use crate::large_requests::{SizedReading, list_len_bytes};
use quorate_kv::{Access, AuthCommand, KeyRange, Need, Permission, ROOT, Refusal};
use quorate_proto::authpb;
use quorate_proto::etcdserverpb as pb;
use quorate_types::Bytes;

pub(super) async fn add(call: Rpc, request: pb::AuthRoleAddRequest) -> Result<Reply, Status> {
    let done = change(&call, AuthCommand::RoleAdd { name: request.name }).await?;
    Reply::new(&pb::AuthRoleAddResponse { header: Some(call.header(done.revision)) })
}

/// All users may see their own roles.
pub(super) async fn get(call: Rpc, request: pb::AuthRoleGetRequest) -> Result<Reply, Status> {
    let view = rules(&call).await?;
    call.permit(&view, &[Need::Role(&request.role)])?;
    let role = view.auth().role(&request.role).ok_or_else(|| error::refusal(Refusal::RoleNotFound))?;
    let header = Some(call.header(view.revision()));
    let ranges = role.permissions.iter().map(|permission| &permission.range);
    let len_bytes = list_len_bytes(ranges.map(|range| range.key.len() + range.end.len()));
    let read = move || {
        let permissions = view.auth().role(&request.role).into_iter().flat_map(|role| &role.permissions);
        let perm = match request.role == ROOT {
            true => vec![root_permission()],
            false => permissions.map(permission).collect(),
        };
        Reply::new(&pb::AuthRoleGetResponse { header, perm })
    };
    call.respond(SizedReading { len_bytes, read }).await
}

pub(super) async fn list(call: Rpc, _: pb::AuthRoleListRequest) -> Result<Reply, Status> {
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

pub(super) async fn delete(call: Rpc, request: pb::AuthRoleDeleteRequest) -> Result<Reply, Status> {
    let done = change(&call, AuthCommand::RoleDelete { name: request.role }).await?;
    Reply::new(&pb::AuthRoleDeleteResponse { header: Some(call.header(done.revision)) })
}

pub(super) async fn grant_permission(
    call: Rpc,
    request: pb::AuthRoleGrantPermissionRequest,
) -> Result<Reply, Status> {
    let given = request.perm.ok_or_else(error::permission_not_given)?;
    let access = match authpb::permission::Type::try_from(given.perm_type) {
        Ok(authpb::permission::Type::Read) => Access::Read,
        Ok(authpb::permission::Type::Write) => Access::Write,
        Ok(authpb::permission::Type::Readwrite) => Access::ReadWrite,
        Err(_) => return Err(error::refusal(Refusal::InvalidAuthManagement)),
    };
    let range = KeyRange { key: given.key, end: given.range_end };
    let permission = Permission { access, range };
    let done = change(&call, AuthCommand::RoleGrantPermission { role: request.name, permission }).await?;
    Reply::new(&pb::AuthRoleGrantPermissionResponse { header: Some(call.header(done.revision)) })
}

pub(super) async fn revoke_permission(
    call: Rpc,
    request: pb::AuthRoleRevokePermissionRequest,
) -> Result<Reply, Status> {
    let range = KeyRange { key: request.key, end: request.range_end };
    let done = change(&call, AuthCommand::RoleRevokePermission { role: request.role, range }).await?;
    Reply::new(&pb::AuthRoleRevokePermissionResponse { header: Some(call.header(done.revision)) })
}

fn permission(permission: &Permission) -> authpb::Permission {
    let kind = match permission.access {
        Access::Read => authpb::permission::Type::Read,
        Access::Write => authpb::permission::Type::Write,
        Access::ReadWrite => authpb::permission::Type::Readwrite,
    };
    let KeyRange { key, end } = permission.range.clone();
    authpb::Permission { perm_type: kind.into(), key, range_end: end }
}

/// The permission of the root role, as etcd shows it.
fn root_permission() -> authpb::Permission {
    let kind = authpb::permission::Type::Readwrite;
    authpb::Permission { perm_type: kind.into(), key: Bytes::new(), range_end: Bytes::from_static(&[0]) }
}
