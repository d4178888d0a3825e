//! Authenticates callers, and checks whether they may call a method.
//!
//! **Problem.** A method that forgets to check permissions is a security hole. **Idea.** Only `authorize` creates a
//! `Rpc`, and it looks the method up in one table (`access::rights`); methods that are not in the table need the
//! root role. Permissions for keys are decided by `kv::rights` in two places that no handler can bypass: on the view
//! that a read uses, and when a write is applied. **Invariant.** This module only decides who the caller is.
//!
//! The caller is the user of its token. Without a token, and if client certificates are required, it is the common name
//! of the certificate. Calls through the JSON API have no certificate, because that API does not pass it on.
//! Envoy's rate limit service also accepts a name and a password.
//!
//! The token of a login without a majority shows the status of the cluster. For any other call, a majority must
//! confirm its user first. The other HTTP APIs refuse it.
//!
//! A call uses the keyspace in its metadata, or else the home of its user, or else the default keyspace.
//!
//! **Source.** etcd's `AuthInfoFromCtx`. The table covers the unguarded methods in etcd's advisory CVE-2026-33413.

use crate::access::{Caller, Right, rights, scope};
use crate::call::{KEYSPACE, Rpc};
use crate::counters::Method;
use crate::error;
use crate::passwords::PASSWORD_TIMEOUT;
use crate::server::Server;
use crate::tls::PeerIdentity;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{Extensions, HeaderMap, header};
use quorate_driver::{AuditEvent, Freshness, audit_name};
use quorate_kv::{Auth, Need, User, View};
use quorate_node::declaration::DEFAULT_KEYSPACE;
use std::sync::Arc;
use std::time::SystemTime;
use tonic::Status;

pub const LOGIN_REQUIRED: &str =
    "authentication is required: send a token, or a name and a password, in the header Authorization";
const TOKEN: &str = "token";
const BEARER: &str = "Bearer ";
const BASIC: &str = "Basic ";

/// Reads a call's metadata and authenticates the caller. `extensions` has the identity of the peer; the JSON API has
/// none to pass on.
///
/// # Errors
/// The status for the client, for example if it may not call `method`.
pub(crate) async fn authorize(
    server: Arc<Server>,
    method: Method,
    headers: &HeaderMap,
    extensions: &Extensions,
) -> Result<Rpc, Status> {
    let mut call = Rpc::read(server, method, headers)?;
    call.peer_identity = extensions.get().and_then(|PeerIdentity(name)| name.clone());
    let (users, caller) = caller(&call, method, headers).await?;
    let right = rights::of(method);
    let auth = users.auth();
    let user = caller.as_ref().and_then(|caller| auth.user(&caller.name));
    call.is_tenant = user.is_some_and(User::is_tenant);
    let named = headers.get(KEYSPACE).map(|name| String::from_utf8_lossy(name.as_bytes()));
    let name = match (&named, user) {
        _ if right == Right::Open || method.is_about_cluster() => DEFAULT_KEYSPACE,
        (Some(name), _) => name,
        (None, Some(user)) if !user.homes.is_empty() => home(&call, user).await?,
        (None, _) => DEFAULT_KEYSPACE,
    };
    // The stream of a client with an invalid token is accepted, but each watch on it is refused.
    if right != Right::Open && caller.as_ref().is_none_or(|caller| !caller.name.is_empty()) {
        // This comes first, so that the response is the same whether or not the keyspace exists.
        let by = caller.as_ref().map(|caller| caller.by(auth));
        let permitted = users.permit_with(auth, by.as_ref(), scope(&call.server.handle, name), right.needs());
        permitted.map_err(|refused| error::read(&refused))?;
    }
    call.caller = caller;
    if name != DEFAULT_KEYSPACE {
        if call.server.handle.keyspace(name).is_none() {
            sync_catalog(&call).await?;
        }
        call.enter(name)?;
    }
    call.read_level(headers)?;
    call.await_leader().await?;
    Ok(call)
}

/// The event for a gRPC call or an HTTP request.
pub fn audit_event(
    server: &Server,
    headers: &HeaderMap,
    extensions: &Extensions,
    action: &str,
) -> AuditEvent {
    AuditEvent {
        user: claimed_user(server, headers, extensions),
        from: server.address.to_canonical().to_string(),
        action: audit_name(action.as_bytes()),
        keyspace: headers.get(KEYSPACE).map(|name| audit_name(name.as_bytes())),
        ..AuditEvent::default()
    }
}

/// A keyspace may be newer than the catalog of this node.
async fn sync_catalog(call: &Rpc) -> Result<(), Status> {
    Box::pin(call.server.handle.sync_catalog())
        .await
        .map(drop)
        .map_err(|failure| error::failure(failure, false))
}

/// The home keyspace of a user that has etcd keys.
async fn home<'a>(call: &Rpc, user: &'a User) -> Result<&'a str, Status> {
    let find = || {
        let keyspaces = call.server.keyspaces();
        user.homes.iter().find(|name| keyspaces.contains_key(*name)).map(String::as_str)
    };
    if find().is_none() && user.homes.iter().any(|name| call.server.handle.keyspace(name).is_none()) {
        sync_catalog(call).await?;
    }
    find().ok_or_else(|| {
        let text = "this user has no home keyspace with etcd keys, or it was dropped: `quorate user show` shows the homes";
        Status::failed_precondition(text)
    })
}

/// The users, and the one who makes `call`; none while access control is disabled.
///
/// # Errors
/// The status for the client, if its token is invalid.
async fn caller(
    call: &Rpc,
    method: Method,
    headers: &HeaderMap,
) -> Result<(Arc<View>, Option<Caller>), Status> {
    let right = rights::of(method);
    let users = &call.server.default_keyspace().keyspace;
    let mut view = users.local_view();
    let token = token(headers);
    if right == Right::Open {
        // Everybody may call it, but the user still matters if there is one.
        let caller =
            identify(&call.server, call.peer_identity.as_deref(), token, view.auth()).unwrap_or(None);
        return Ok((view, caller));
    }
    // Envoy cannot log in, and sends the same metadata with each call.
    if method == Method::ShouldRateLimit && view.auth().is_enabled() && name_and_password(headers).is_some() {
        let name = Box::pin(password_user(&call.server, headers, view.auth())).await?;
        let name = name.ok_or_else(|| Status::unauthenticated("the user name or the password is wrong"))?;
        let caller = Caller { name, admitted_at: view.auth().revision(), bound_to: None, since: None };
        return Ok((view, Some(caller)));
    }
    // The member that issued the token may know newer users and roles than this one.
    let hint = token.and_then(|token| call.server.tokens.revision_hint(token));
    let known = view.auth().revision() + u64::from(view.auth().is_enabled());
    if hint.is_some_and(|hint| hint >= known) {
        let newest = users.view(Freshness::Linearizable, call.options).await;
        view = newest.map_err(|failure| call.failed(failure))?;
    }
    let mut identified = identify(&call.server, call.peer_identity.as_deref(), token, view.auth());
    if identified.is_err() && unconfirmed(&call.server, token, view.auth()).is_some() {
        if !matches!(method, Method::Status | Method::MemberList) {
            let newest = users.view(Freshness::Linearizable, call.options).await;
            view = newest.map_err(|failure| call.failed(failure))?;
        }
        identified = unconfirmed(&call.server, token, view.auth()).map(Some).ok_or_else(error::invalid_token);
    }
    let caller = match identified {
        // As with etcd, clients log in again when a watch is refused.
        Err(_) if method == Method::Watch && !headers.contains_key(KEYSPACE) => {
            Some(Caller::unknown(view.auth().revision()))
        }
        identified => identified?,
    };
    Ok((view, caller))
}

/// The user in `Authorization: Basic`, if the password is right.
async fn password_user(server: &Server, headers: &HeaderMap, auth: &Auth) -> Result<Option<String>, Status> {
    let Some((name, password)) = name_and_password(headers) else { return Ok(None) };
    let hash = auth.user(&name).and_then(|user| user.password_hash.clone());
    let is_right = server.passwords.matches(server.claim(&name), password, hash, PASSWORD_TIMEOUT).await?;
    Ok(is_right.then_some(name))
}

/// The user of a token from a login without a majority.
fn unconfirmed(server: &Server, token: Option<&str>, auth: &Auth) -> Option<Caller> {
    server.tokens.unconfirmed_caller(token?, auth, SystemTime::now())
}

/// The client of an HTTP request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Visitor {
    /// It has not logged in.
    Stranger,
    /// This user, who sees only its own keyspaces.
    Tenant(String),
    /// Any other user, or anybody while access control is disabled. It may see the pages that describe the cluster.
    Operator,
}

impl Visitor {
    fn named(auth: &Auth, name: Option<String>) -> Visitor {
        match name.and_then(|name| Some((auth.user(&name)?, name))) {
            _ if !auth.is_enabled() => Visitor::Operator,
            None => Visitor::Stranger,
            Some((user, name)) if user.is_tenant() => Visitor::Tenant(name),
            Some(_) => Visitor::Operator,
        }
    }
}

/// Like [`visitor`], for the status, the health and the overview. A login without a majority is enough.
pub async fn observer(server: &Server, headers: &HeaderMap, extensions: &Extensions) -> Visitor {
    match visitor(server, headers, extensions).await {
        // With a wrong password, `is_root` would trust the name beside it.
        Visitor::Stranger if name_and_password(headers).is_none() => {
            let view = server.default_keyspace().keyspace.local_view();
            Visitor::named(
                view.auth(),
                unconfirmed(server, token(headers), view.auth()).map(|caller| caller.name),
            )
        }
        visitor => visitor,
    }
}

/// Authenticates the client of an HTTP request. Instead of a token, it can send a name and a password (`Authorization:
/// Basic`): logging in needs a leader, and operators look at the cluster when there is none.
pub async fn visitor(server: &Server, headers: &HeaderMap, extensions: &Extensions) -> Visitor {
    let view = server.default_keyspace().keyspace.local_view();
    let name = match name_and_password(headers).filter(|_| view.auth().is_enabled()) {
        Some(_) => password_user(server, headers, view.auth()).await.unwrap_or(None),
        None => {
            user(server, headers, extensions).filter(|_| may(server, headers, extensions, &[Need::Anybody]))
        }
    };
    Visitor::named(view.auth(), name)
}

/// The user that a request names, for the audit log. It does not check a password.
fn claimed_user(server: &Server, headers: &HeaderMap, extensions: &Extensions) -> Option<String> {
    let Some((name, _)) = name_and_password(headers) else { return user(server, headers, extensions) };
    // An unknown name may be a password in the wrong field.
    server.default_keyspace().keyspace.local_view().auth().user(&name).map(|_| name)
}

/// Whether a [`Visitor::Operator`] has the root role. It does not check the password
/// again. Without a leader, a password may be out of date, and does not count.
pub fn is_root(server: &Server, headers: &HeaderMap, extensions: &Extensions) -> bool {
    let Some((name, _)) = name_and_password(headers) else {
        return may(server, headers, extensions, &[Need::Root]);
    };
    let view = server.default_keyspace().keyspace.local_view();
    let has_role = view.auth().user(&name).is_some_and(User::is_root);
    !view.auth().is_enabled() || has_role && server.default_keyspace().has_leader()
}

/// Whether the client of an HTTP request has these permissions in the default keyspace. While access control is
/// disabled, everybody has them.
pub fn may(server: &Server, headers: &HeaderMap, extensions: &Extensions, needs: &[Need<'_>]) -> bool {
    let view = server.default_keyspace().keyspace.local_view();
    let certificate = extensions.get().and_then(|PeerIdentity(name)| name.as_deref());
    let caller = identify(server, certificate, token(headers), view.auth());
    let by = caller.map(|caller| caller.map(|caller| caller.by(view.auth())));
    by.is_ok_and(|by| view.permit(by.as_ref(), needs).is_ok())
}

/// The name of the user who sends an HTTP request, if access control is enabled.
pub fn user(server: &Server, headers: &HeaderMap, extensions: &Extensions) -> Option<String> {
    Some(http_caller(server, headers, extensions)??.name)
}

/// `None` if the token is invalid. Otherwise the caller, if access control is enabled and the request names one.
#[expect(clippy::option_option, reason = "the reason for an invalid token does not matter")]
pub(crate) fn http_caller(
    server: &Server,
    headers: &HeaderMap,
    extensions: &Extensions,
) -> Option<Option<Caller>> {
    let view = server.default_keyspace().keyspace.local_view();
    let certificate = extensions.get().and_then(|PeerIdentity(name)| name.as_deref());
    identify(server, certificate, token(headers), view.auth()).ok()
}

/// The user of the token or certificate, if access control is enabled.
fn identify(
    server: &Server,
    certificate: Option<&str>,
    token: Option<&str>,
    auth: &Auth,
) -> Result<Option<Caller>, Status> {
    if !auth.is_enabled() {
        return Ok(None);
    }
    if let Some(token) = token {
        let caller = server.tokens.caller(token, auth, SystemTime::now());
        return caller.map(Some).ok_or_else(error::invalid_token);
    }
    let named = |name: &str| {
        let name = name.to_owned();
        Caller { name, admitted_at: auth.revision(), bound_to: None, since: None }
    };
    Ok(certificate.map(named))
}

/// The credentials in the header `Authorization: Basic`.
pub(crate) fn name_and_password(headers: &HeaderMap) -> Option<(String, String)> {
    let encoded = headers.get(header::AUTHORIZATION)?.to_str().ok()?.strip_prefix(BASIC)?;
    let text = String::from_utf8(STANDARD.decode(encoded).ok()?).ok()?;
    text.split_once(':').map(|(name, password)| (name.to_owned(), password.to_owned()))
}

/// The token of a request, in either header.
pub fn token(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get(TOKEN).or_else(|| headers.get(header::AUTHORIZATION))?.to_str().ok()?;
    Some(value.strip_prefix(BEARER).unwrap_or(value))
}

#[cfg(test)]
mod tests {
    use super::token;
    use http::{HeaderMap, HeaderName, HeaderValue};

    #[test]
    fn tokens_come_under_two_names() {
        let check = |headers: &[(&str, &'static str)], expect: Option<&str>| {
            let mut map = HeaderMap::new();
            for (name, value) in headers {
                map.insert(HeaderName::try_from(*name).unwrap(), HeaderValue::from_static(value));
            }
            assert_eq!(token(&map), expect, "{headers:?}");
        };
        check(&[], None);
        check(&[("token", "t")], Some("t"));
        check(&[("authorization", "t")], Some("t"));
        check(&[("authorization", "Bearer t")], Some("t"));
        check(&[("authorization", "a"), ("token", "t")], Some("t"));
    }
}
