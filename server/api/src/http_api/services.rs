//! Sagas, idempotency keys and rate limits as JSON, as described in `docs/using/sagas.md`, `docs/using/idempotency.md`
//! and `docs/using/rate-limits.md`.
//!
//! Their records are ordinary keys, so the caller needs permission to read or write these. Sagas have finer rights.
//! A user who may only
//! write them gets no content of a record, neither in a response nor in an error.

use super::redis_command::{failed, session};
use axum::extract::Request;
use http::Method;
use quorate_front_end::admission::{self, Visitor};
use quorate_front_end::extract::{Node, Page};
use quorate_front_end::http_request::{body_of, to_parse};
use quorate_front_end::sagas::NodeRecordStore;
use quorate_front_end::server::Server;
use quorate_http::{ErrorCode, Response, json_error, parsed_document_len_bytes, parsed_len_bytes};
use quorate_idempotency::api as idempotency;
use quorate_kv::{KeyRange, Need};
use quorate_limits::driver::{KEYS as RULES, api as limits};
use quorate_redis_server::Session;
use quorate_saga::driver::{Client, api as sagas};

/// Paths of sagas, idempotency keys and rate limits start with these.
pub(super) const PREFIXES: [&str; 3] = [sagas::PATH, idempotency::PREFIX, limits::PREFIX];
/// The keys of their records start with these.
const SAGA_KEYS: &str = "sagas/";
const IDEMPOTENCY_KEYS: &str = "idempotency/";

/// The whole request, if its client may access the keys that start with `keys`.
async fn authorized(
    server: &Server,
    request: Request,
    keys: &str,
    body_len_max_bytes: usize,
) -> Result<quorate_http::Request, Response> {
    let (parts, body) = request.into_parts();
    let range = KeyRange::prefix(keys.as_bytes());
    let need = if parts.method == Method::GET { Need::Read(&range) } else { Need::Write(&range) };
    if !admission::may(server, &parts.headers, &parts.extensions, &[need]) {
        let text = format!(
            "permission denied: send the token of a user who may access the keys that start with {keys:?}, in the header \
             Authorization"
        );
        // A user without this right is still signed in.
        let is_known =
            admission::visitor(server, &parts.headers, &parts.extensions).await != Visitor::Stranger;
        return Err(json_error(
            if is_known { ErrorCode::PermissionDenied } else { ErrorCode::Unauthenticated },
            &text,
        ));
    }
    whole(server, Request::from_parts(parts, body), body_len_max_bytes).await
}

/// Checks that the client has a valid token, and may use the default keyspace.
fn authenticate(server: &Server, request: &Request) -> Result<(), Page> {
    if admission::may(server, request.headers(), request.extensions(), &[Need::Anybody]) {
        return Ok(());
    }
    // Logging in again would not help a tenant.
    let is_tenant = session(server, request.headers()).is_ok_and(|session| session.is_tenant());
    let text = "log in, and send the token in the header Authorization";
    Err(if is_tenant { Page::not_for_tenants() } else { Page(json_error(ErrorCode::Unauthenticated, text)) })
}

async fn whole(
    server: &Server,
    request: Request,
    body_len_max_bytes: usize,
) -> Result<quorate_http::Request, Response> {
    let (mut parts, body) = request.into_parts();
    let body = body_of(&mut parts, body, body_len_max_bytes).await?;
    // Definitions and rules can be TOML.
    let len_bytes =
        if parts.method == Method::PUT { parsed_document_len_bytes(&body) } else { parsed_len_bytes(&body) };
    Ok(http::Request::from_parts(parts, to_parse(server, body, len_bytes).await?))
}

/// Whether the client may read the keys that start with `keys`.
fn may_read(server: &Server, request: &quorate_http::Request, keys: &str) -> bool {
    let range = KeyRange::prefix(keys.as_bytes());
    admission::may(server, request.headers(), request.extensions(), &[Need::Read(&range)])
}

pub(super) async fn saga(Node(server): Node, request: Request) -> Result<Page, Page> {
    authenticate(&server, &request)?;
    let request = whole(&server, request, sagas::BODY_LEN_MAX_BYTES).await?;
    let headers = request.headers().clone();
    let extensions = request.extensions().clone();
    let none = || json_error(ErrorCode::PathNotFound, "this node does not drive sagas");
    let sagas = server.options.sagas.as_ref().ok_or_else(none)?;
    let client = match admission::user(&server, &headers, &extensions) {
        None if admission::may(
            &server,
            &headers,
            &extensions,
            &[Need::Write(&KeyRange::prefix(SAGA_KEYS.as_bytes()))],
        ) =>
        {
            Client::default()
        }
        user => {
            let server = server.clone();
            Client::new(user, move |right, name| {
                let key = KeyRange::one(right.key(name));
                admission::may(
                    &server,
                    &headers,
                    &extensions,
                    &[if right.is_write() { Need::Write(&key) } else { Need::Read(&key) }],
                )
            })
        }
    };
    Ok(Page(sagas::respond(&sagas.for_client(client), &request).await))
}

pub(super) async fn idempotency_key(Node(server): Node, request: Request) -> Result<Page, Page> {
    let request = authorized(&server, request, IDEMPOTENCY_KEYS, idempotency::BODY_LEN_MAX_BYTES).await?;
    let may_read = may_read(&server, &request, IDEMPOTENCY_KEYS);
    Ok(Page(idempotency::respond(&server.idempotency, &request, may_read).await))
}

pub(super) async fn limit(Node(server): Node, request: Request) -> Result<Page, Page> {
    authenticate(&server, &request)?;
    let (domain, entries, hits) = match limits::parse(request.method(), request.uri())? {
        limits::Target::Count { domain, entries, hits } => (domain, entries, hits),
        limits::Target::Rules { domain } => {
            let request =
                authorized(&server, request, RULES, server.options.receive_limit_len_bytes()).await?;
            return Ok(Page(limits::rules(&NodeRecordStore::new(&server.handle), &domain, &request).await));
        }
    };
    let mut session = session(&server, request.headers())?;
    if session.is_tenant() {
        return Err(Page::not_for_tenants());
    }
    quorate_front_end::limits::permit(&session, &domain, &entries).map_err(|refusal| failed(&refusal))?;
    let view = server.default_keyspace().keyspace.local_view();
    let rules = server.limits.rules(&view, &domain).ok_or_else(limits::no_rules)?;
    let checked = server
        .limits
        .check(
            &mut session,
            &server.options.memory,
            &view,
            &domain,
            &rules,
            &quorate_limits::Demand { entries, hits, rate: None },
        )
        .await;
    Ok(Page(limits::counted(checked).map_err(|uncounted| failed(uncounted.reason.as_bytes()))?))
}
