//! Sagas as JSON: `/v1/sagas`, as described in `docs/using/sagas.md`.

mod bodies;
mod routes;

pub use routes::{Action, ROUTES};

use crate::definition::{StepRequest, check_service};
use crate::driver::choreographies::{self, Named, now_ms};
use crate::driver::definitions;
use crate::driver::rights::Right;
use crate::driver::sagas::{Page, SagaError, Sagas};
use crate::driver::services::{ServiceBody, ServiceList};
use crate::{
    Definition, Filter, Json, Kind, Operation, Order, Refusal, Saga, Signal, Status,
    StoredDefinition,
};
use bodies::{
    CancelBody, ChangedSaga, ChangedSagas, Defined, DefinitionInfo, DefinitionList,
    DefinitionVersions, DoneBody, EditBody, NotDoneBody, RefusedSaga, SagaDetails, SagaList,
    SagaSummary, StartedSaga,
};
use http::StatusCode;
use quorate_http::{ErrorCode, Query, Request, Response, Route, json_error, json_response};
use quorate_idempotency::{Problem, api, fingerprint, optional_key_of};
use quorate_record_store::Freshness;
use quorate_trace::{SpanKind, TRACEPARENT};
use quorate_types::{BoxFuture, TraceContext};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::time::Duration;

/// The path of the API.
pub const PATH: &str = "/v1/sagas";
/// The largest input of a saga, and the largest definition.
pub const BODY_LEN_MAX_BYTES: usize = 256 << 10;
/// The default number of sagas in a list.
const LIST_LEN: usize = 100;
/// The maximum number of sagas in a list.
const LIST_LEN_MAX: usize = 1000;
/// The length of an id that comes from an idempotency key: 128 bits.
const ID_LEN: usize = 32;
const NO_SAGA: &str =
    "there is no such saga; the records of ended ones are deleted after some time";
/// Stands for the name of a definition that the client must not learn.
const ANY_NAME: &str = "DEFINITION";
/// The longest time that a client can wait for the end of a saga.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// A signal or an order of this size is accepted by a store that is almost full.
const SMALL_BODY_LEN_BYTES: usize = 1 << 10;

/// Handles a request for one of the [`ROUTES`], if the [client](Sagas::for_client) has the right.
pub fn respond<'a>(
    sagas: &'a Sagas,
    route: &'a Route<Action>,
    request: &'a Request,
) -> BoxFuture<'a, Response> {
    Box::pin(async move { handle(sagas, route, request).await.unwrap_or_else(|refusal| refusal) })
}

/// Whether a request adds a saga, a definition, an event or a large value. Other requests must also
/// work in a store that is almost full, so that its sagas can end.
#[must_use]
pub fn adds_records(action: Action, request: &Request) -> bool {
    request.body().len() > SMALL_BODY_LEN_BYTES
        || matches!(
            action,
            Action::StartSaga | Action::PutDefinition | Action::PutChoreography | Action::AddEvent
        )
}

async fn handle(
    sagas: &Sagas,
    route: &Route<Action>,
    request: &Request,
) -> Result<Response, Response> {
    let Route { action, arguments } = route;
    let name = &*arguments.text("name");
    let id = &*arguments.text("id");
    let query = &arguments.query;
    let body = request.body();
    let store = &*sagas.record_store;
    let store_failed = |error| api::failed(&error);

    match action {
        Action::PutChoreography => {
            permit(sagas, Right::DefineChoreography, name)?;
            sagas.choreographies.define(store, name, body).await.map_err(store_failed)
        }
        Action::AddEvent => {
            permit(sagas, Right::Signal, name)?;
            sagas.choreographies.add(store, name, request.headers()).await.map_err(store_failed)
        }
        Action::ListInstances => {
            permit(sagas, Right::Read, name)?;
            choreographies::list(store, name, query.has("late")).await.map_err(store_failed)
        }
        Action::GetInstance => {
            permit(sagas, Right::Read, name)?;
            choreographies::show(store, name, &arguments.text("subject"))
                .await
                .map_err(store_failed)
        }

        Action::ListDefinitions => list_definitions(sagas).await,
        Action::PutDefinition => {
            permit(sagas, Right::Define, name)?;
            Ok(define(sagas, name, body).await)
        }
        Action::GetDefinition => {
            get_definition(sagas, name, version(query).map_err(invalid)?).await
        }
        Action::DeleteDefinition => delete_definition(sagas, name, query).await,

        Action::PutService => set_service(sagas, name, body).await,
        Action::ListServices => list_services(sagas).await,
        Action::DeleteService => delete_service(sagas, name).await,

        Action::ListSagas => list(sagas, query).await,
        Action::ChangeSagas => operate_all(sagas, query, body).await,
        Action::PauseSaga
        | Action::ResumeSaga
        | Action::RetrySaga
        | Action::UpgradeSaga
        | Action::EditSaga
        | Action::MarkStepDone
        | Action::MarkStepNotDone
        | Action::CancelSaga => {
            let permit = permit_saga(sagas, Right::Operate, id).await?;
            let verb = request.uri().path().rsplit('/').next().unwrap_or_default();
            carry_out(sagas, id, &order(sagas, verb, body).await.map_err(invalid)?, &permit).await
        }
        Action::SignalSaga => {
            let permit = permit_saga(sagas, Right::Signal, id).await?;
            let refused = query.value("refused").map(|why| Signal::Refused(why.to_owned()));
            let signal = refused.unwrap_or_else(|| Signal::Done(Json::of_message(body)));
            carry_out(sagas, id, &Order::Signal { step: arguments.text("step"), signal }, &permit)
                .await
        }
        Action::StartSaga => {
            permit(sagas, Right::Start, name)?;
            let key = optional_key_of(request.headers()).map_err(Problem::buffered)?;
            // The id wins: it already says which saga is meant.
            let id = query.value("id").map(str::to_owned).or(key.map(|key| id_of(name, &key)));
            Ok(begin(sagas, name, id, query, request).await)
        }
        Action::GetSaga => {
            let mut details = get(sagas, name).await?;
            if let Some(step) = query.value("step") {
                details.request = request_of(sagas, &details.saga, step).await?;
            }
            Ok(json_response(StatusCode::OK, &details))
        }
    }
}

fn denied(right: Right, name: &str) -> Response {
    let access = if right.is_write() { "write" } else { "read" };
    let text = format!(
        "permission denied: the user needs the permission to {access} the key {}",
        right.key(name)
    );
    json_error(ErrorCode::PermissionDenied, &text)
}

fn permit(sagas: &Sagas, right: Right, name: &str) -> Result<(), Response> {
    if sagas.client.may(right, name) { Ok(()) } else { Err(denied(right, name)) }
}

/// Checks that the client has a right for at least one definition.
async fn permit_any(sagas: &Sagas, right: Right) -> Result<(), Response> {
    if sagas.client.may(right, "") {
        return Ok(());
    }
    let (entries, _) = definitions::read(&*sagas.record_store, Freshness::Local)
        .await
        .map_err(|error| api::failed(&error))?;
    let mut names = entries.iter().filter_map(|entry| definitions::name_of(&entry.key));
    if names.any(|(name, _)| sagas.client.may(right, name)) {
        Ok(())
    } else {
        Err(denied(right, ANY_NAME))
    }
}

/// The response if a saga does not exist. A user without any such right does not learn that.
async fn missing(sagas: &Sagas, right: Right) -> Response {
    permit_any(sagas, right)
        .await
        .err()
        .unwrap_or_else(|| json_error(ErrorCode::SagaNotFound, NO_SAGA))
}

/// Checks a right for the definition of a saga.
async fn permit_saga(sagas: &Sagas, right: Right, id: &str) -> Result<Permit, Response> {
    if sagas.client.has_all_rights() {
        return Ok(Permit { filter: Filter::default(), may_read: true });
    }
    match sagas.get(id).await.map_err(|error| failed(&error))? {
        Some(saga) if sagas.client.may(right, &saga.definition) => Ok(Permit {
            may_read: sagas.client.may(Right::Read, &saga.definition),
            filter: Filter { definition: Some(saga.definition), ..Filter::default() },
        }),
        Some(_) => Err(denied(right, ANY_NAME)),
        None => Err(missing(sagas, right).await),
    }
}

/// What a client may do with one saga.
struct Permit {
    /// Another saga can get the same id meanwhile.
    filter: Filter,
    may_read: bool,
}

fn version(query: &Query) -> Result<Option<u32>, String> {
    query
        .value("version")
        .map(str::parse)
        .transpose()
        .map_err(|_| "`version` must be a number".to_owned())
}

/// The names that the client may read, with their versions.
async fn list_definitions(sagas: &Sagas) -> Result<Response, Response> {
    let read = definitions::read(&*sagas.record_store, Freshness::Linearizable).await;
    let (entries, _) = read.map_err(|error| api::failed(&error))?;
    let mut by_name: BTreeMap<&str, [Vec<u32>; 2]> = BTreeMap::new();
    for entry in entries.iter().filter(|entry| !definitions::is_removed(entry)) {
        let readable = definitions::name_of(&entry.key)
            .filter(|(name, _)| sagas.client.may(Right::ReadDefinition, name));
        let Some((name, version)) = readable else { continue };
        by_name.entry(name).or_default()[usize::from(definitions::is_deleted(entry))].push(version);
    }
    let lines = by_name.into_iter().map(|(name, [versions, deleted])| DefinitionVersions {
        name,
        versions,
        deleted,
    });
    Ok(json_response(StatusCode::OK, &DefinitionList { definitions: lines.collect() }))
}

/// This version, or the one that a new saga would use.
async fn get_definition(
    sagas: &Sagas,
    name: &str,
    version: Option<u32>,
) -> Result<Response, Response> {
    permit(sagas, Right::ReadDefinition, name)?;
    let versions = sagas.versions(name).await.map_err(|error| failed(&error))?;
    let is_meant = |stored: &&StoredDefinition| {
        version.map_or(!stored.is_deleted, |version| version == stored.version)
    };
    let stored = versions
        .iter()
        .rfind(is_meant)
        .ok_or_else(|| failed(&Refusal::UnknownDefinition.into()))?;
    let body = DefinitionInfo {
        name,
        version: stored.version,
        deleted: stored.is_deleted,
        definition: &stored.definition,
    };
    Ok(json_response(StatusCode::OK, &body))
}

async fn delete_definition(sagas: &Sagas, name: &str, query: &Query) -> Result<Response, Response> {
    permit(sagas, Right::Define, name)?;
    let deleted = sagas
        .delete(name, version(query).map_err(invalid)?)
        .await
        .map_err(|error| failed(&error))?;
    Ok(json_response(StatusCode::OK, &deleted))
}

async fn define(sagas: &Sagas, name: &str, body: &[u8]) -> Response {
    let definition = match Definition::parse(&String::from_utf8_lossy(body)) {
        Ok(definition) => definition,
        Err(error) => return json_error(ErrorCode::InvalidRequest, &error.to_string()),
    };
    if ["definitions", "services"].contains(&name) {
        return json_error(
            ErrorCode::InvalidRequest,
            "the path for this name is that of a list: choose another one",
        );
    } else if definition.name() != name {
        let text = format!(
            "the definition has the name {:?}, but the path has {name:?}",
            definition.name()
        );
        return json_error(ErrorCode::InvalidRequest, &text);
    }
    match sagas.define(&definition).await {
        Ok(version) => json_response(StatusCode::OK, &Defined { name, version }),
        Err(error) => failed(&error),
    }
}

/// Checks that the services are in the keyspace of the request. The permissions of another one do
/// not apply to them.
fn own_services(sagas: &Sagas) -> Result<(), Response> {
    let text = "the services of all keyspaces are set in the default keyspace, by an operator";
    if sagas.caller.services.is_own { Ok(()) } else { Err(invalid(text.to_owned())) }
}

async fn set_service(sagas: &Sagas, name: &str, body: &[u8]) -> Result<Response, Response> {
    own_services(sagas)?;
    permit(sagas, Right::SetService, name)?;
    let ServiceBody { url } = fields(body, r#"a "url""#).map_err(invalid)?;
    check_service(name, &url).map_err(invalid)?;

    let service =
        sagas.caller.services.set(name, url).await.map_err(|error| api::failed(&error))?;
    Ok(json_response(StatusCode::OK, &service))
}

/// The services that the client may read.
async fn list_services(sagas: &Sagas) -> Result<Response, Response> {
    own_services(sagas)?;
    let mut services = sagas.caller.services.list().await.map_err(|error| api::failed(&error))?;
    services.retain(|service| sagas.client.may(Right::ReadService, &service.name));
    Ok(json_response(StatusCode::OK, &ServiceList { services }))
}

async fn delete_service(sagas: &Sagas, name: &str) -> Result<Response, Response> {
    own_services(sagas)?;
    permit(sagas, Right::SetService, name)?;
    sagas.caller.services.delete(name).await.map_err(|error| api::failed(&error))?;
    Ok(json_response(StatusCode::OK, &Named { name }))
}

/// The id of the saga that a request with this idempotency key starts. So the record of the key is
/// the saga itself, and a repetition finds it. The same event can start sagas of several
/// definitions.
fn id_of(definition: &str, key: &str) -> String {
    let mut id = fingerprint(&[definition, key], b"");
    id.truncate(ID_LEN);
    id
}

async fn begin(
    sagas: &Sagas,
    definition: &str,
    id: Option<String>,
    query: &Query,
    request: &Request,
) -> Response {
    let input = match &request.body()[..] {
        [] => Json::Object(BTreeMap::new()),
        body => match serde_json::from_slice(body) {
            Ok(input) => input,
            Err(error) => {
                return json_error(
                    ErrorCode::InvalidRequest,
                    &format!("the input is not JSON: {error}"),
                );
            }
        },
    };

    let wait = match query.value("wait").map(str::parse) {
        None => None,
        Some(Ok(seconds)) => Some(Duration::from_secs(seconds).min(WAIT_MAX)),
        Some(Err(_)) => {
            return json_error(ErrorCode::InvalidRequest, "`wait` must be a number of seconds");
        }
    };

    let parent = request.headers().get(TRACEPARENT).map(http::HeaderValue::as_bytes);
    let mut span = sagas
        .caller
        .tracer
        .as_ref()
        .and_then(|tracer| tracer.open("saga start", SpanKind::Server, parent));
    let trace = span.as_ref().map(|span| span.context()).or_else(|| TraceContext::parse(parent?));
    let started = sagas.begin(definition, id, input, wait, trace).await;
    if let Some(span) = &mut span {
        match &started {
            Ok(started) => {
                span.set_text("saga.definition", definition);
                span.set_text("saga.id", &started.id);
            }
            Err(error) => span.fail(error.to_string()),
        }
    }

    match started {
        Ok(started) => match &started.saga {
            // A user who may start sagas, but not read them, gets only the id and the status.
            Some(saga) if !sagas.client.may(Right::Read, definition) => {
                let status = if saga.has_ended() { StatusCode::OK } else { StatusCode::ACCEPTED };
                json_response(status, &StartedSaga::Brief { id: &saga.id, status: saga.status })
            }
            Some(saga) if saga.has_ended() => {
                json_response(StatusCode::OK, &StartedSaga::Whole(saga))
            }
            Some(saga) => json_response(StatusCode::ACCEPTED, &StartedSaga::Whole(saga)),
            None => json_response(
                StatusCode::ACCEPTED,
                &StartedSaga::Brief { id: &started.id, status: Status::Running },
            ),
        },
        Err(error) => failed(&error),
    }
}

async fn get(sagas: &Sagas, id: &str) -> Result<SagaDetails, Response> {
    let Some(saga) = sagas.get(id).await.map_err(|error| failed(&error))? else {
        return Err(missing(sagas, Right::Read).await);
    };
    permit(sagas, Right::Read, &saga.definition).map_err(|_| denied(Right::Read, ANY_NAME))?;
    Ok(SagaDetails { timeline: saga.timeline(), saga, request: None })
}

/// Builds the request of a step again, because records do not contain requests.
async fn request_of(
    sagas: &Sagas,
    saga: &Saga,
    step: &str,
) -> Result<Option<StepRequest>, Response> {
    // A request reveals a part of its definition.
    permit(sagas, Right::ReadDefinition, &saga.definition)?;

    let versions = sagas.versions(&saga.definition).await.map_err(|error| failed(&error))?;
    let stored = versions.iter().find(|stored| stored.version == saga.version);
    let mut steps = stored.into_iter().flat_map(|stored| &stored.definition.steps);
    let found = steps.find(|found| found.name == step && found.kind != Kind::Wait);
    Ok(found.and_then(|found| found.request(Operation::Action, &saga.values()).ok()))
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn invalid(text: String) -> Response {
    json_error(ErrorCode::InvalidRequest, &text)
}

/// The filter and the page that a query selects.
fn selection(query: &Query) -> Result<(Filter, Page), String> {
    let number = |name: &str| {
        let value = query.value(name).map(str::parse::<u64>).transpose();
        value.map_err(|_| format!("`{name}` must be a number"))
    };
    let text = |name: &str| query.value(name).filter(|text| !text.is_empty()).map(str::to_owned);
    let is_active = query.value("status") == Some("active");
    let status = query.value("status").filter(|_| !is_active);
    let status = status.map(|name| serde_json::from_value::<Status>(name.into())).transpose();
    let status = status
        .map_err(|_| "`status` must be active, running, compensating, completed or compensated")?;
    let before_ms = |age_s: u64| now_ms().saturating_sub(age_s.saturating_mul(1000));
    let filter = Filter {
        definition: text("definition"),
        step: text("step"),
        status,
        is_active,
        needs_operator: query.has("needs_operator"),
        because: text("because"),
        created_before_ms: number("older_than_s")?.map(before_ms),
        created_since_ms: number("newer_than_s")?.map(before_ms),
        search: text("search"),
    };
    let limit =
        number("limit")?.map_or(LIST_LEN, |limit| limit.clamp(1, LIST_LEN_MAX as u64) as usize);
    Ok((filter, Page { after: text("after").unwrap_or_default(), limit }))
}

/// The sagas that the query selects, without their steps, or their number.
async fn list(sagas: &Sagas, query: &Query) -> Result<Response, Response> {
    permit_any(sagas, Right::Read).await?;
    let (filter, page) = selection(query).map_err(invalid)?;
    if query.has("count") {
        let (summary, next) =
            sagas.count(&filter, &page.after).await.map_err(|error| failed(&error))?;
        let body = SagaList::Counted { count: summary.count(), groups: summary.groups(), next };
        return Ok(json_response(StatusCode::OK, &body));
    }
    let found =
        sagas.list(&filter, &page, SagaSummary::of).await.map_err(|error| failed(&error))?;
    Ok(json_response(StatusCode::OK, &SagaList::Listed { sagas: found.items, next: found.next }))
}

/// Reads the body of an order. `needed` names its fields for an error.
fn fields<T: DeserializeOwned>(body: &[u8], needed: &str) -> Result<T, String> {
    // serde would also read the fields from an array.
    let is_object = body.trim_ascii_start().starts_with(b"{");
    serde_json::from_slice(body)
        .ok()
        .filter(|_| is_object)
        .ok_or_else(|| format!("the body must contain {needed}"))
}

/// What an operator wants, from the name of the operation and the body of the request.
async fn order(sagas: &Sagas, operation: &str, body: &[u8]) -> Result<Order, String> {
    if !body.is_empty() {
        serde_json::from_slice::<Json>(body)
            .map_err(|error| format!("the body is not JSON: {error}"))?;
    }
    Ok(match operation {
        "retry" => Order::Retry,
        "upgrade" => {
            // Another node may have saved the newest version a moment ago.
            sagas.refresh().await;
            Order::Upgrade
        }
        "pause" => Order::Pause,
        "resume" => Order::Resume,
        "cancel" => {
            let CancelBody { reason } =
                fields(body, r#"a "reason", as in {"reason": "sold out"}"#)?;
            Order::Cancel { reason }
        }
        "done" => {
            let DoneBody { step, reason, result } =
                fields(body, r#"a "step" and a "reason", and can contain its "result""#)?;
            Order::Done { step, reason, result }
        }
        "not-done" => {
            let needed =
                r#"a "step" and a "reason", and can contain a list of steps that are "undone""#;
            let NotDoneBody { step, reason, undone } = fields(body, needed)?;
            Order::NotDone { step, reason, undone }
        }
        "edit" => {
            let EditBody { input, reason } = fields(body, r#"an "input" and a "reason""#)?;
            Order::Edit { reason, input }
        }
        _ => {
            let text = "there are these operations: cancel, retry, edit, done, not-done, upgrade, pause, resume";
            return Err(text.to_owned());
        }
    })
}

/// Carries out an order for one saga.
async fn carry_out(
    sagas: &Sagas,
    id: &str,
    order: &Order,
    permit: &Permit,
) -> Result<Response, Response> {
    match sagas.operate(id, &permit.filter, order).await {
        Ok(true) if permit.may_read => {
            Ok(json_response(StatusCode::OK, &ChangedSaga::Whole(get(sagas, id).await?.into())))
        }
        Ok(true) => Ok(json_response(StatusCode::OK, &ChangedSaga::Brief { id: id.to_owned() })),
        Ok(false) => Err(json_error(ErrorCode::SagaNotFound, NO_SAGA)),
        Err(error @ SagaError::Refused(_)) if !permit.may_read => {
            let text = "the request was refused and changed nothing; only users who may read sagas get the reason";
            Err(json_error(code_of(&error), text))
        }
        Err(error) => Err(failed(&error)),
    }
}

/// Carries out an order for a page of the sagas that the query selects.
async fn operate_all(sagas: &Sagas, query: &Query, body: &[u8]) -> Result<Response, Response> {
    // Filters would reveal what the records contain.
    permit_any(sagas, Right::Read).await?;
    permit_any(sagas, Right::Operate).await?;
    let options = ["definition", "step", "status", "because", "search"];
    if let Some(name) = options.iter().find(|name| query.value(name) == Some("")) {
        // Perhaps a variable of a shell script was not set. All sagas are certainly not meant.
        return Err(invalid(format!("`{name}` is empty: give it a value, or leave it out")));
    }
    let (mut filter, page) = selection(query).map_err(invalid)?;
    filter.is_active = true;
    let order =
        order(sagas, query.value("operation").unwrap_or_default(), body).await.map_err(invalid)?;
    let changed =
        sagas.operate_all(&filter, &page, &order).await.map_err(|error| failed(&error))?;
    let refusal =
        |(id, error)| RefusedSaga { id, code: code_of(&error).name(), detail: error.to_string() };
    let refused = changed.refused.into_iter().map(refusal).collect();
    let body = ChangedSagas { changed: changed.count, refused, next: changed.next };
    Ok(json_response(StatusCode::OK, &body))
}

fn failed(error: &SagaError) -> Response {
    match error {
        SagaError::RecordStore(error) => api::failed(error),
        _ => json_error(code_of(error), &error.to_string()),
    }
}

fn code_of(error: &SagaError) -> ErrorCode {
    match error {
        SagaError::Refused(Refusal::UnknownDefinition) => ErrorCode::DefinitionNotFound,
        SagaError::Refused(Refusal::InvalidId | Refusal::NoLock | Refusal::NoValue(_))
        | SagaError::UnknownPage => ErrorCode::InvalidRequest,
        SagaError::Refused(
            Refusal::TooLong { .. } | Refusal::TooLarge | Refusal::TooManyDefinitions,
        ) => ErrorCode::TooLarge,
        SagaError::Refused(Refusal::Store(_)) => ErrorCode::StoreRefused,
        SagaError::Refused(Refusal::Exists) => ErrorCode::KeyReused,
        SagaError::Refused(Refusal::Busy) => ErrorCode::SagaBusy,
        SagaError::Refused(Refusal::Ended) => ErrorCode::SagaEnded,
        SagaError::Refused(Refusal::Locked) => ErrorCode::SagaLocked,
        SagaError::Refused(
            Refusal::PastPivot
            | Refusal::MayBePastPivot
            | Refusal::Restored
            | Refusal::OtherStep
            | Refusal::OtherSteps { .. }
            | Refusal::CannotCompensate(_)
            | Refusal::NoSignal(_),
        ) => ErrorCode::Conflict,
        SagaError::Refused(Refusal::Overloaded) => ErrorCode::Overloaded,
        SagaError::Contended => ErrorCode::Unavailable,
        SagaError::RecordStore(error) => api::code_of(error),
        SagaError::Unknown => ErrorCode::OutcomeUnknown,
    }
}
