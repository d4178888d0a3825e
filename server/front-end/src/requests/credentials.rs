//! Authenticates a gRPC call or an HTTP request.
//!
//! The client sends a token, or a name and a password (`Authorization: Basic`). Without either, it
//! is the common name of its certificate, if certificates are required. The JSON API of etcd does
//! not pass a certificate on.

use crate::access::{Identity, Principal, Proof};
use crate::call_error::CallError;
use crate::passwords::PASSWORD_TIMEOUT;
use crate::server::Server;
use crate::tls::PeerIdentity;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{Extensions, HeaderMap, header};
use quorate_kv::Auth;
use quorate_redis_server::Owner;
use std::time::SystemTime;

pub(crate) const LOGIN_REQUIRED: &str = "authentication is required: send a token, or a name and a password, in the header Authorization";
const TOKEN: &str = "token";
const BEARER: &str = "Bearer ";
const BASIC: &str = "Basic ";

/// Checks the credentials of a request. Wrong ones give a principal without any right.
///
/// # Errors
/// Too many passwords wait for their check, or the user has too many connections.
pub(crate) async fn authenticate(
    server: &Server,
    auth: &Auth,
    headers: &HeaderMap,
    extensions: &Extensions,
) -> Result<Principal, CallError> {
    let principal = identify(server, auth, headers, extensions).await?;
    // A token that has expired leaves the connection with its user.
    if let Some(user) = principal.name()
        && server.connection.holder.user_id() != server.assign(user)?
    {
        // What follows is measured for this user, from the next poll on.
        tokio::task::yield_now().await;
    } else if !auth.is_enabled() {
        server.connection.assign(Owner::Anybody).expect("only users have a share");
    }
    Ok(principal)
}

async fn identify(
    server: &Server,
    auth: &Auth,
    headers: &HeaderMap,
    extensions: &Extensions,
) -> Result<Principal, CallError> {
    let proof = if !auth.is_enabled() {
        Proof::None
    } else if let Some((name, password)) = name_and_password(headers) {
        return Box::pin(Principal::by_password(
            &server.passwords,
            auth,
            server.claim(&name),
            password,
            PASSWORD_TIMEOUT,
        ))
        .await;
    } else if let Some(token) = token(headers) {
        let now = SystemTime::now();
        let unconfirmed = || {
            server
                .tokens
                .unconfirmed_identity(token, auth, now)
                .map_or(Proof::InvalidToken, Proof::Unconfirmed)
        };
        server.tokens.identity(token, auth, now).map_or_else(unconfirmed, Proof::Signature)
    } else if let Some(PeerIdentity(Some(name))) = extensions.get() {
        Proof::Signature(Identity { since: None, ..Identity::of(auth, name) })
    } else {
        Proof::None
    };
    Ok(Principal { address: server.address, proof })
}

/// A client whose credentials do not matter, or are not checked yet.
pub(crate) fn anonymous(server: &Server) -> Principal {
    Principal { address: server.address, proof: Proof::None }
}

/// The credentials in the header `Authorization: Basic`.
pub(crate) fn name_and_password(headers: &HeaderMap) -> Option<(String, String)> {
    let encoded = token(headers)?.strip_prefix(BASIC)?;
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
