//! Authenticates callers, and checks whether they may call a method.
//!
//! **Problem.** A method that forgets to check permissions is a security hole. **Idea.** Only [`authorize`] creates a
//! [`Rpc`], and it looks the method up in one table (`access::rights`); methods that are not in the table need the
//! root role. Permissions for keys are decided by `kv::rights` in two places that no handler can bypass: on the view
//! that a read uses, and when a write is applied. **Invariant.** This module only decides who the caller is.
//!
//! The caller is the user of its token. Without a token, and if client certificates are required, it is the common name
//! of the certificate. Calls through the JSON API have no certificate, because that API does not pass it on.
//!
//! The token of a login without a majority shows the status of the cluster. For any other call, a majority must
//! confirm its user first. The other HTTP APIs refuse it.
//!
//! **Source.** etcd's `AuthInfoFromCtx`. The table covers the unguarded methods in etcd's advisory CVE-2026-33413.

use crate::access::{Caller, Right, rights};
use crate::call::{KEYSPACE, Rpc};
use crate::counters::Method;
use crate::error;
use crate::passwords::PASSWORD_TIMEOUT;
use crate::server::Server;
use crate::tls::PeerIdentity;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{Extensions, HeaderMap, header};
use quorate_driver::Freshness;
use quorate_kv::{Auth, Need, ROOT};
use std::sync::Arc;
use std::time::SystemTime;
use tonic::Status;

pub(crate) const LOGIN_REQUIRED: &str =
    "authentication is required: send a token, or a name and a password, in the header Authorization\n";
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
    let is_user = |server: &Server| may(server, headers, extensions, Right::User.needs());
    if headers.contains_key(KEYSPACE) && !is_user(&server) {
        // An unauthenticated client gets the same response for all keyspaces, whether they exist or not.
        let mut plain = headers.clone();
        plain.remove(KEYSPACE);
        let call = admit(server.clone(), method, &plain, extensions).await?;
        if rights::of(method) == Right::Open {
            return Ok(call);
        }
        // Meanwhile, this node may have learned of a new user.
        if !is_user(&server) {
            return Err(error::invalid_token());
        }
    }
    admit(server, method, headers, extensions).await
}

/// Like [`authorize`], but its errors describe the keyspace of the call.
async fn admit(
    server: Arc<Server>,
    method: Method,
    headers: &HeaderMap,
    extensions: &Extensions,
) -> Result<Rpc, Status> {
    if let Some(name) = headers.get(crate::call::KEYSPACE).and_then(|name| name.to_str().ok())
        && !method.is_about_cluster()
        && server.handle.keyspace(name).is_none()
    {
        // The keyspace may be newer than the catalog of this node.
        Box::pin(server.handle.sync_catalog()).await.map_err(|failure| error::failure(failure, false))?;
    }
    let mut call = Rpc::read(server, method, headers)?;
    call.await_leader().await?;
    call.peer_identity = extensions.get().and_then(|PeerIdentity(name)| name.clone());
    call.caller = caller(&call, method, headers).await?;
    Ok(call)
}

/// The user who makes `call`; none while access control is disabled.
///
/// # Errors
/// The status for the client, if it may not call `method`.
async fn caller(call: &Rpc, method: Method, headers: &HeaderMap) -> Result<Option<Caller>, Status> {
    let right = rights::of(method);
    let users = &call.server.default_keyspace().keyspace;
    let mut view = users.local_view();
    let token = token(headers);
    if right == Right::Open {
        // Everybody may call it, but the user still matters if there is one.
        return Ok(identify(&call.server, call.peer_identity.as_deref(), token, view.auth()).unwrap_or(None));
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
    let auth = view.auth();
    let caller = match identified {
        // The stream is accepted, but each watch on it is refused. As with etcd, clients then log in again.
        Err(_) if method == Method::Watch && call.is_of_default_keyspace() => {
            return Ok(Some(Caller::unknown(auth.revision())));
        }
        identified => identified?,
    };
    let by = caller.as_ref().map(|caller| caller.by(auth));
    let needs = if call.is_of_default_keyspace() { right.needs() } else { &[Need::Root] };
    view.permit(by.as_ref(), needs).map_err(|refused| error::read(&refused))?;
    Ok(caller)
}

/// The user of a token from a login without a majority.
fn unconfirmed(server: &Server, token: Option<&str>, auth: &Auth) -> Option<Caller> {
    server.tokens.unconfirmed_caller(token?, auth, SystemTime::now())
}

/// Whether the client may see the status, the health and the overview. A login without a majority is enough.
pub(crate) async fn may_see_health(server: &Server, headers: &HeaderMap, extensions: &Extensions) -> bool {
    may_see_cluster(server, headers, extensions).await
        || unconfirmed(server, token(headers), server.default_keyspace().keyspace.local_view().auth())
            .is_some()
}

/// Whether the client may see a page that describes the cluster: every user may, and everybody while access control is
/// disabled. Instead of a token, the client can send a name and a password (`Authorization: Basic`): logging in needs a
/// leader, and operators look at these pages when there is none.
pub(crate) async fn may_see_cluster(server: &Server, headers: &HeaderMap, extensions: &Extensions) -> bool {
    let Some((name, password)) = name_and_password(headers) else {
        return may(server, headers, extensions, Right::User.needs());
    };
    let view = server.default_keyspace().keyspace.local_view();
    let hash = view.auth().user(&name).and_then(|user| user.password_hash.clone());
    let checked = server.passwords.matches(server.claim(&name), password, hash, PASSWORD_TIMEOUT);
    !view.auth().is_enabled() || checked.await.unwrap_or(false)
}

/// Whether a client that [may see the cluster](may_see_cluster) has the root role. It does not check the password
/// again. Without a leader, a password may be out of date, and does not count.
pub(crate) fn is_root(server: &Server, headers: &HeaderMap, extensions: &Extensions) -> bool {
    let Some((name, _)) = name_and_password(headers) else {
        return may(server, headers, extensions, &[Need::Root]);
    };
    let view = server.default_keyspace().keyspace.local_view();
    let has_role = view.auth().user(&name).is_some_and(|user| user.roles.contains(ROOT));
    !view.auth().is_enabled() || has_role && server.default_keyspace().has_leader()
}

/// Whether the client of an HTTP request has these permissions in the default keyspace. While access control is
/// disabled, everybody has them.
pub(crate) fn may(server: &Server, headers: &HeaderMap, extensions: &Extensions, needs: &[Need<'_>]) -> bool {
    let view = server.default_keyspace().keyspace.local_view();
    let certificate = extensions.get().and_then(|PeerIdentity(name)| name.as_deref());
    let caller = identify(server, certificate, token(headers), view.auth());
    let by = caller.map(|caller| caller.map(|caller| caller.by(view.auth())));
    by.is_ok_and(|by| view.permit(by.as_ref(), needs).is_ok())
}

/// The name of the user who sends an HTTP request, if access control is enabled.
pub(crate) fn user(server: &Server, headers: &HeaderMap, extensions: &Extensions) -> Option<String> {
    let view = server.default_keyspace().keyspace.local_view();
    let certificate = extensions.get().and_then(|PeerIdentity(name)| name.as_deref());
    identify(server, certificate, token(headers), view.auth()).ok()?.map(|caller| caller.name)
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
pub(crate) fn token(headers: &HeaderMap) -> Option<&str> {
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
