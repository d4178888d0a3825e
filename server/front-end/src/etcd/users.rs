//! The Auth service's users. Passwords are hashed here, so they are never in the log.

use super::auth::{change, keyspace, rules};
use crate::grpc::{CallError, Reply};
use crate::password_hash::is_bcrypt;
use crate::requests::call::Rpc;
use crate::requests::large_requests::{SizedReading, list_len_bytes};
use base64::Engine;
use base64::prelude::BASE64_STANDARD as BASE64;
use quorate_kv::{AuthCommand, Need, Refusal};
use quorate_proto::etcdserverpb as pb;
use quorate_types::Bytes;
use std::collections::BTreeSet;

pub(super) async fn add(call: Rpc, request: pb::AuthUserAddRequest) -> Result<Reply, CallError> {
    if request.name.is_empty() {
        return Err(crate::error::refusal(Refusal::UserNameEmpty));
    }
    let no_password = request.options.is_some_and(|options| options.no_password);
    let password_hash = match no_password {
        true => None,
        false => Some(hash(&call, request.password, &request.hashed_password).await?),
    };
    let done = change(&call, AuthCommand::UserAdd { name: request.name, password_hash }).await?;
    Reply::new(&pb::AuthUserAddResponse { header: Some(call.header(done.revision)) })
}

/// Users may see themselves.
pub(super) async fn get(call: Rpc, request: pb::AuthUserGetRequest) -> Result<Reply, CallError> {
    let view = rules(&call).await?;
    call.permit(&view, &[Need::User(&request.name)])?;
    let user = view.auth().user(&request.name);
    let user = user.ok_or_else(|| crate::error::refusal(Refusal::UserNotFound))?;
    let header = Some(call.header(view.revision()));
    let len_bytes = list_len_bytes(user.roles.iter().map(String::len));
    let read = move || {
        let user = view.auth().user(&request.name).expect("it was found in this view");
        let [roles, homes] =
            [&user.roles, &user.homes].map(|names| names.iter().cloned().collect());
        Reply::new(&pb::AuthUserGetResponse { header, roles, homes })
    };
    call.respond(SizedReading { len_bytes, read }).await
}

pub(super) async fn list(call: Rpc, _: pb::AuthUserListRequest) -> Result<Reply, CallError> {
    let view = rules(&call).await?;
    call.permit(&view, &[Need::Root])?;
    let header = Some(call.header(view.revision()));
    let len_bytes = list_len_bytes(view.auth().users().map(|(name, _)| name.len()));
    let read = move || {
        let users = view.auth().users().map(|(name, _)| name.to_owned()).collect();
        Reply::new(&pb::AuthUserListResponse { header, users })
    };
    call.respond(SizedReading { len_bytes, read }).await
}

pub(super) async fn delete(
    call: Rpc,
    request: pb::AuthUserDeleteRequest,
) -> Result<Reply, CallError> {
    let done = change(&call, AuthCommand::UserDelete { name: request.name }).await?;
    Reply::new(&pb::AuthUserDeleteResponse { header: Some(call.header(done.revision)) })
}

pub(super) async fn change_password(
    call: Rpc,
    request: pb::AuthUserChangePasswordRequest,
) -> Result<Reply, CallError> {
    let password_hash = hash(&call, request.password, &request.hashed_password).await?;
    let done = change(&call, AuthCommand::UserChangePassword { name: request.name, password_hash })
        .await?;
    Reply::new(&pb::AuthUserChangePasswordResponse { header: Some(call.header(done.revision)) })
}

pub(super) async fn add_password(
    call: Rpc,
    request: pb::AuthUserChangePasswordRequest,
) -> Result<Reply, CallError> {
    let password_hash = hash(&call, request.password, &request.hashed_password).await?;
    let done =
        change(&call, AuthCommand::UserAddPassword { name: request.name, password_hash }).await?;
    Reply::new(&pb::AuthChangeResponse { header: Some(call.header(done.revision)) })
}

pub(super) async fn remove_old_password(
    call: Rpc,
    request: pb::AuthUserRemoveOldPasswordRequest,
) -> Result<Reply, CallError> {
    let done = change(&call, AuthCommand::UserRemoveOldPassword { name: request.name }).await?;
    Reply::new(&pb::AuthChangeResponse { header: Some(call.header(done.revision)) })
}

pub(super) async fn grant_role(
    call: Rpc,
    request: pb::AuthUserGrantRoleRequest,
) -> Result<Reply, CallError> {
    let done = change(&call, AuthCommand::UserGrantRole { user: request.user, role: request.role })
        .await?;
    Reply::new(&pb::AuthUserGrantRoleResponse { header: Some(call.header(done.revision)) })
}

pub(super) async fn revoke_role(
    call: Rpc,
    request: pb::AuthUserRevokeRoleRequest,
) -> Result<Reply, CallError> {
    let done =
        change(&call, AuthCommand::UserRevokeRole { user: request.name, role: request.role })
            .await?;
    Reply::new(&pb::AuthUserRevokeRoleResponse { header: Some(call.header(done.revision)) })
}

pub(super) async fn set_homes(
    call: Rpc,
    request: pb::AuthUserSetHomesRequest,
) -> Result<Reply, CallError> {
    let homes = request.homes.into_iter().collect::<BTreeSet<_>>();
    let mut kinds = Vec::new();
    for home in &homes {
        let data = keyspace(&call, home).await?.data();
        if kinds.contains(&data) {
            let text =
                "a user has at most one home keyspace with etcd keys, and one with Redis data";
            return Err(CallError::invalid_argument(text));
        }
        kinds.push(data);
    }
    let done = change(&call, AuthCommand::UserSetHomes { name: request.name, homes }).await?;
    Reply::new(&pb::AuthChangeResponse { header: Some(call.header(done.revision)) })
}

/// Hashes `password`. If the client sent only a hash in base64, returns that.
async fn hash(call: &Rpc, password: String, hashed: &str) -> Result<Bytes, CallError> {
    if !password.is_empty() || hashed.is_empty() {
        return call.server.passwords.hash(password, call.server.address, call.timeout()).await;
    }
    let hash = BASE64.decode(hashed).ok().filter(|hash| is_bcrypt(hash));
    hash.map(Bytes::from).ok_or_else(|| {
        CallError::invalid_argument(
            "etcdserver: the hashed password is not a bcrypt hash in base64",
        )
    })
}
