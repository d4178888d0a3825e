//! The gate of gRPC calls. `gate` describes those of all protocols.
//!
//! Only `authorize` creates an `Rpc`, and it looks the method up in one table (`access::rights`).
//! Methods that are not in the table need the root role. Permissions for keys are decided by
//! `kv::rights` in two places that no handler can bypass: on the view that a read uses, and when a
//! write is applied.
//!
//! Without a majority, a password or the token of a new login shows the status of the cluster. For
//! any other call, a majority must confirm its user first. A node with a failed log reaches none.
//!
//! A call uses the keyspace in its metadata, or else the home of its user, or else the default
//! keyspace.
//!
//! While costly calls keep the thread busy, calls that use keys wait in line, and are refused if
//! they keep waiting too long (ADR 76).
//!
//! **Source.** etcd's `AuthInfoFromCtx`. The table covers the unguarded methods in etcd's advisory
//! CVE-2026-33413.

use crate::access::{Principal, Proof, Right, rights, scope};
use crate::call_error::CallError;
use crate::error;
use crate::observe::counters::Method;
use crate::requests::call::{KEYSPACE, Rpc};
use crate::requests::credentials;
use crate::requests::exchange::Exchange;
use crate::server::Server;
use http::HeaderMap;
use http::request::Parts;
use quorate_driver::Keyspace;
use quorate_kv::{Need, User, View};
use quorate_node::RefusalCause;
use quorate_node::declaration::DEFAULT_KEYSPACE;
use std::sync::Arc;

/// Reads a call's metadata, and authenticates and admits its client. `exchange` gets the client
/// even if it is refused.
///
/// # Errors
/// The status for the client, for example if it may not call `method`.
pub(crate) async fn authorize(
    server: Arc<Server>,
    method: Method,
    request: &Parts,
    exchange: &mut Exchange,
) -> Result<Rpc, CallError> {
    // A thread that only serves reads may never be about to sleep.
    quorate_driver::help_if_overdue(std::time::Instant::now());

    let mut call = Rpc::read(server, method, &request.headers, exchange.principal.clone())?;
    let mut users = call.served.keyspace.local_view();
    if rights::of(method) != Right::Open {
        let principal = authenticate(&call, request, &mut users).await?;
        let needs_majority = may_be_outdated(&call, method, &principal);
        exchange.principal = principal.confirmed();
        if needs_majority {
            // The credentials match this node's users, so the call counts even if this fails.
            exchange.keyspace = Some(presumed_keyspace(
                &call,
                method,
                &request.headers,
                &exchange.principal,
                &users,
            ));
            users = Box::pin(call.newest_view()).await?;
        }
        call.principal = exchange.principal.clone();
        let admitted = admit(&mut call, method, &request.headers, &users).await;

        // A denied user counts as well, but an anonymous client does not.
        if call.principal.name().is_some() || !users.auth().is_enabled() {
            exchange.keyspace = Some(call.keyspace().clone());
            exchange.first_key = Some(call.first_key.clone());
        }
        admitted?;
    }

    call.read_level(&request.headers)?;
    call.await_leader().await?;
    call.queued = call.await_turn().await?;
    call.check_quotas().await?;
    Ok(call)
}

/// Replaces `users` with the newest ones if the token needs that.
async fn authenticate(
    call: &Rpc,
    request: &Parts,
    users: &mut Arc<View>,
) -> Result<Principal, CallError> {
    // The member that issued the token may know newer users and roles than this one.
    let hint = credentials::token(&request.headers)
        .and_then(|token| call.server.tokens.revision_hint(token));
    let known = users.auth().revision() + u64::from(users.auth().is_enabled());
    if hint.is_some_and(|hint| hint >= known) {
        *users = Box::pin(call.newest_view()).await?;
    }

    credentials::authenticate(&call.server, users.auth(), &request.headers, &request.extensions)
        .await
}

/// Whether a majority must confirm the user before the call.
fn may_be_outdated(call: &Rpc, method: Method, principal: &Principal) -> bool {
    match principal.proof {
        _ if matches!(method, Method::Status | Method::MemberList) => false,
        Proof::Unconfirmed(_) => true,
        // Rate limits stay available in a partition.
        Proof::Password(_) => !call.server.follows_users() && method != Method::ShouldRateLimit,
        _ => false,
    }
}

/// The keyspace that a call counts for while it waits for that confirmation.
#[cold]
fn presumed_keyspace(
    call: &Rpc,
    method: Method,
    headers: &HeaderMap,
    principal: &Principal,
    users: &View,
) -> Keyspace {
    let auth = users.auth();
    let named = headers.get(KEYSPACE).and_then(|name| name.to_str().ok());
    let homes = principal.user(auth).into_iter().flat_map(|user| &user.homes);
    let may_use = |name: &str| {
        principal.permit(auth, users, scope(&call.server.handle, name), &[Need::Admitted]).is_ok()
    };

    let keyspaces = call.server.keyspaces();
    let served = named
        .into_iter()
        .chain(homes.map(String::as_str))
        .filter(|name| !method.is_about_cluster() && may_use(name))
        .find_map(|name| keyspaces.get(name));
    served.unwrap_or(&call.served).keyspace.clone()
}

/// Selects the keyspace of the call, if the client has the right for the method there.
async fn admit(
    call: &mut Rpc,
    method: Method,
    headers: &HeaderMap,
    users: &View,
) -> Result<(), CallError> {
    let user = call.principal.user(users.auth());
    call.is_tenant = user.is_some_and(User::is_tenant);
    let named = headers.get(KEYSPACE).map(|name| String::from_utf8_lossy(name.as_bytes()));

    if method == Method::Watch
        && named.is_none()
        && matches!(call.principal.proof, Proof::InvalidToken)
    {
        // As in etcd, each watcher of this stream is refused. Clients then log in again.
        return Ok(());
    }

    let name = match (&named, user) {
        _ if method.is_about_cluster() => DEFAULT_KEYSPACE,
        (Some(name), _) => name,
        (None, Some(user)) if !user.homes.is_empty() => home(call, user).await?,
        (None, _) => DEFAULT_KEYSPACE,
    };
    // This comes first, so that the response is the same whether or not the keyspace exists.
    call.principal.permit(
        users.auth(),
        users,
        scope(&call.server.handle, name),
        rights::of(method).needs(),
    )?;

    if name != DEFAULT_KEYSPACE {
        if call.server.handle.keyspace(name).is_none() {
            sync_catalog(call).await?;
        }
        call.enter(name).map_err(|status| status.caused_by(RefusalCause::NoKeyspace))?;
    }
    Ok(())
}

/// A keyspace may be newer than the catalog of this node.
async fn sync_catalog(call: &Rpc) -> Result<(), CallError> {
    let synced = Box::pin(call.server.handle.sync_catalog()).await;
    synced.map_err(|failure| error::failure(failure, false))?;
    Ok(())
}

/// The home keyspace of a user that has etcd keys.
async fn home<'a>(call: &Rpc, user: &'a User) -> Result<&'a str, CallError> {
    let find = || {
        let keyspaces = call.server.keyspaces();
        user.homes.iter().find(|name| keyspaces.contains_key(*name)).map(String::as_str)
    };
    if find().is_none() && user.homes.iter().any(|name| call.server.handle.keyspace(name).is_none())
    {
        sync_catalog(call).await?;
    }

    find().ok_or_else(|| {
        let text = "this user has no home keyspace with etcd keys, or it was deleted: `quorate user show` shows the homes";
        CallError::failed_precondition(text).caused_by(RefusalCause::NoKeyspace)
    })
}
