//! Sagas, idempotency keys and rate limits as JSON, as described in `docs/using/sagas.md`,
//! `docs/using/idempotency.md` and `docs/using/rate-limits.md`.
//!
//! Their records are ordinary keys in the [`Home`] of the request, so the caller needs permission
//! to read or write these. Sagas have finer rights. A user who may only write them gets no content
//! of a record, neither in a response nor in an error.

use super::redis_command::failed;
use axum::body::Body;
use axum::extract::Request;
use http::Method;
use http::request::Parts;
use quorate_front_end::NodeRecordStore;
use quorate_front_end::gate::Caller;
use quorate_front_end::home::{FOREIGN_LIMIT, Home};
use quorate_front_end::http_request::{body_of, to_parse};
use quorate_front_end::page::Page;
use quorate_http::{
    ErrorCode, Response, Route, json_error, parsed_document_len_bytes, parsed_len_bytes,
};
use quorate_idempotency::api as idempotency;
use quorate_kv::{KeyRange, Need};
use quorate_limits::Demand;
use quorate_limits::driver::{KEYS as RULES, api as limits, counter_key};
use quorate_saga::driver::{Client, Right, api as sagas};

/// Paths of sagas, idempotency keys and rate limits start with these.
pub(super) const PREFIXES: [&str; 3] = [sagas::PATH, idempotency::PREFIX, limits::PREFIX];
/// The keys of the records of sagas start with this.
const SAGA_KEYS: &str = "sagas/";

/// Checks that the client may access the keys that start with `keys`.
fn permit(home: &Home, method: &Method, keys: &str) -> Result<(), Response> {
    let range = KeyRange::prefix(keys.as_bytes());
    let need = if method.is_safe() { Need::Read(&range) } else { Need::Write(&range) };
    if home.may(&[need]) {
        return Ok(());
    }
    let text = format!(
        "permission denied: the user needs the permission for the keys that start with {keys:?}"
    );
    Err(json_error(ErrorCode::PermissionDenied, &text))
}

async fn whole(
    home: &Home,
    mut parts: Parts,
    body: Body,
    body_len_max_bytes: usize,
) -> Result<quorate_http::Request, Response> {
    let body = body_of(&mut parts, body, body_len_max_bytes).await?;
    // Definitions and rules can be TOML.
    let len_bytes = if parts.method == Method::PUT {
        parsed_document_len_bytes(&body)
    } else {
        parsed_len_bytes(&body)
    };
    Ok(http::Request::from_parts(parts, to_parse(&home.server, body, len_bytes).await?))
}

fn saga_client(home: &Home) -> Client {
    if home.user().is_none() && home.may(&[Need::Write(&KeyRange::prefix(SAGA_KEYS.as_bytes()))]) {
        return Client::default();
    }
    let user = home.user().map(str::to_owned);
    let home = home.clone();
    let may = move |right: Right, name: &str| {
        let key = KeyRange::one(right.key(name));
        home.may(&[if right.is_write() { Need::Write(&key) } else { Need::Read(&key) }])
    };
    Client::new(user, may)
}

pub(super) async fn saga(
    caller: Caller,
    route: Route<sagas::Action>,
    request: Request,
) -> Result<Page, Page> {
    let (parts, body) = request.into_parts();
    let home = Home::enter(caller.clone(), &parts).await?;
    let request = whole(&home, parts, body, sagas::BODY_LEN_MAX_BYTES).await?;
    let none = || json_error(ErrorCode::PathNotFound, "this node does not drive sagas");
    let driver = home.server.options.sagas.as_ref().ok_or_else(none)?.of(&home.served.keyspace);
    let driver = driver.map_err(|error| json_error(ErrorCode::Unavailable, &error.to_string()))?;
    let text = "sagas run only in the default keyspace, and in the home of a user";
    let driver = driver.ok_or_else(|| json_error(ErrorCode::KeyspaceNotFound, text))?;
    if sagas::adds_records(route.action, &request) {
        home.check_space(request.body().len())?;
    }
    let driver = driver.for_client(saga_client(&home));
    // A request can wait for the end of its saga.
    tokio::select! {
        response = sagas::respond(&driver, &route, &request) => Ok(Page(response)),
        refusal = caller.revoked(quorate_front_end::gate::Right::User) => Err(refusal),
    }
}

pub(super) async fn idempotency_key(
    caller: Caller,
    route: Route<idempotency::Action>,
    request: Request,
) -> Result<Page, Page> {
    let (parts, body) = request.into_parts();
    let home = Home::enter(caller, &parts).await?;
    // A wider permission would let the user read and delete the records of others, through the etcd
    // API.
    let records = home.served.idempotency.prefix_of(&route.arguments.text("scope"));
    permit(&home, &parts.method, &records)?;

    let request = whole(&home, parts, body, idempotency::BODY_LEN_MAX_BYTES).await?;
    if request.method() == Method::POST {
        home.check_space(request.body().len())?;
    }
    let may_read = permit(&home, &Method::GET, &records).is_ok();
    Ok(Page(idempotency::respond(&home.served.idempotency, &route, &request, may_read).await))
}

pub(super) async fn limit(
    caller: Caller,
    route: Route<limits::Action>,
    request: Request,
) -> Result<Page, Page> {
    let (parts, body) = request.into_parts();
    let home = Home::enter(caller, &parts).await?;
    let (domain, demand) = match limits::parse(&route)? {
        limits::Target::Count { domain, entries, hits } => {
            (domain, Demand { entries, hits, rate: None })
        }
        limits::Target::Rules { domain } => {
            permit(&home, &parts.method, RULES)?;
            let request =
                whole(&home, parts, body, home.server.options.receive_limit_len_bytes()).await?;
            if request.method() == Method::PUT {
                home.check_space(request.body().len())?;
            }
            let record_store = NodeRecordStore::new(home.served.keyspace.clone());
            return Ok(Page(limits::rules(&record_store, &domain, &request).await));
        }
    };

    // This comes first, so that a refusal does not reveal which rules exist.
    if !home.may(&[Need::WriteKey(counter_key(&domain, &demand.entries).as_bytes())]) {
        let text = format!(
            "permission denied: the user needs the permission to write the keys {RULES}DOMAIN/…"
        );
        return Err(Page(json_error(ErrorCode::PermissionDenied, &text)));
    } else if !home.is_own {
        return Err(Page(json_error(ErrorCode::InvalidRequest, FOREIGN_LIMIT)));
    }

    let node_limits = &home.served.limits;
    let rules = node_limits.rules(&domain).ok_or_else(limits::no_rules)?;
    let memory = &home.server.options.memory;
    let members = home.server.member_count();
    let checked = node_limits
        .check(memory, members, home.counter_session(), &domain, &rules, &[demand])
        .await;
    let verdict = checked.map(|verdicts| verdicts[0]);
    Ok(Page(limits::counted(verdict).map_err(|uncounted| failed(uncounted.reason.as_bytes()))?))
}
