//! Sagas as JSON: `/v1/sagas`, as described in `docs/using/sagas.md`.

use crate::driver::choreographies::now_ms;
use crate::driver::sagas::{Page, SagaError, Sagas};
use crate::{Definition, Filter, Moment, Order, Refusal, Saga, Signal, Status};
use http::StatusCode;
use percent_encoding::percent_decode_str;
use quorate_http::{ErrorCode, Query, Request, Response, json_error, json_response};
use quorate_idempotency::{api, fingerprint, optional_key_of};
use quorate_record_store::RecordStore;
use serde_json::{Value, json};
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
/// The parameters that select sagas, and those of a page.
const FILTER: &[&str] = &[
    "definition",
    "step",
    "status",
    "needs_operator",
    "because",
    "older_than_s",
    "search",
    "after",
    "limit",
];
const NO_SAGA: &str = "there is no such saga; the records of ended ones are deleted after some time";
/// The longest time that a client can wait for the end of a saga.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Handles a request whose path starts with [`PATH`]. The caller has checked that the client may send it.
pub async fn respond(sagas: &Sagas<impl RecordStore>, request: &Request) -> Response {
    let (method, body) = (request.method(), request.body());
    let path = request.uri().path().strip_prefix(PATH).unwrap_or_default().trim_start_matches('/');
    let segments = path.split('/').map(|segment| percent_decode_str(segment).decode_utf8_lossy());
    let segments: Vec<_> = segments.collect();
    let segments: Vec<&str> = segments.iter().map(|segment| &**segment).collect();
    let known = match (method.as_str(), segments.as_slice()) {
        ("GET", ["choreographies", _]) => vec!["late"],
        ("GET", [""]) => [FILTER, &["count"]].concat(),
        ("POST", [""]) => [FILTER, &["operation"]].concat(),
        ("POST", [_]) => vec!["id", "wait"],
        ("POST", [_, "signal", _]) => vec!["refused"],
        _ => Vec::new(),
    };
    let query = match Query::of(request.uri()).only(&known) {
        Ok(query) => query,
        Err(text) => return json_error(ErrorCode::InvalidRequest, &text),
    };
    match (method.as_str(), segments.as_slice()) {
        (_, ["choreographies", path @ ..]) => {
            sagas.choreographies.respond(&*sagas.record_store, path, query.has("late"), request).await
        }
        // Filters would reveal what the records contain.
        ("POST", [""]) if !sagas.may_read => json_error(
            ErrorCode::PermissionDenied,
            "permission denied: only users who may read sagas can select them",
        ),
        ("PUT", ["definitions", name]) => define(sagas, name, body).await,
        ("GET", [""]) => list(sagas, &query).await.unwrap_or_else(|refusal| refusal),
        ("POST", [""]) => operate_all(sagas, &query, body).await.unwrap_or_else(|refusal| refusal),
        ("POST", [id, verb]) => operate(sagas, id, verb, body).await.unwrap_or_else(|refusal| refusal),
        ("POST", [id, "signal", step]) => {
            let signal = match query.value("refused") {
                Some(why) => Signal::Refused(why.to_owned()),
                None if body.is_empty() => Signal::Done(Value::Null),
                // A webhook chooses its format itself.
                None => Signal::Done(
                    serde_json::from_slice(body).unwrap_or_else(|_| String::from_utf8_lossy(body).into()),
                ),
            };
            let order = Order::Signal { step: (*step).to_owned(), signal };
            carry_out(sagas, id, &order).await.unwrap_or_else(|refusal| refusal)
        }
        ("POST", [definition]) if !definition.is_empty() => {
            let id = match optional_key_of(request.headers()) {
                // The id wins: it already says which saga is meant.
                Ok(key) => query.value("id").map(str::to_owned).or(key.map(|key| id_of(definition, &key))),
                Err(problem) => return problem.buffered(),
            };
            begin(sagas, definition, id, &query, body).await
        }
        ("GET", [id]) if !id.is_empty() => get(sagas, id).await,
        _ => json_error(ErrorCode::PathNotFound, "this path does not exist, or does not support this method"),
    }
}

async fn define(sagas: &Sagas<impl RecordStore>, name: &str, body: &[u8]) -> Response {
    let definition = match Definition::parse(&String::from_utf8_lossy(body)) {
        Ok(definition) => definition,
        Err(error) => return json_error(ErrorCode::InvalidRequest, &error.to_string()),
    };
    if definition.name() != name {
        let text = format!("the definition has the name {:?}, but the path has {name:?}", definition.name());
        return json_error(ErrorCode::InvalidRequest, &text);
    }
    match sagas.define(&definition).await {
        Ok(version) => json_response(StatusCode::OK, &json!({ "name": name, "version": version })),
        Err(error) => failed(&error),
    }
}

/// The id of the saga that a request with this idempotency key starts. So the record of the key is the saga itself, and
/// a repetition finds it. The same event can start sagas of several definitions.
fn id_of(definition: &str, key: &str) -> String {
    let mut id = fingerprint(&[definition, key], b"");
    id.truncate(ID_LEN);
    id
}

async fn begin(
    sagas: &Sagas<impl RecordStore>,
    definition: &str,
    id: Option<String>,
    query: &Query,
    body: &[u8],
) -> Response {
    let input: Value = match body {
        [] => json!({}),
        body => match serde_json::from_slice(body) {
            Ok(input) => input,
            Err(error) => {
                return json_error(ErrorCode::InvalidRequest, &format!("the input is not JSON: {error}"));
            }
        },
    };
    let wait = match query.value("wait").map(str::parse) {
        None => None,
        Some(Ok(seconds)) => Some(Duration::from_secs(seconds).min(WAIT_MAX)),
        Some(Err(_)) => return json_error(ErrorCode::InvalidRequest, "`wait` must be a number of seconds"),
    };
    match sagas.begin(definition, id, input, wait).await {
        Ok(started) => match &started.saga {
            Some(saga) if !sagas.may_read => {
                let status = if saga.has_ended() { StatusCode::OK } else { StatusCode::ACCEPTED };
                json_response(status, &json!({ "id": saga.id, "status": saga.status }))
            }
            Some(saga) if saga.has_ended() => json_response(StatusCode::OK, saga),
            Some(saga) => json_response(StatusCode::ACCEPTED, saga),
            None => json_response(StatusCode::ACCEPTED, &json!({ "id": started.id, "status": "running" })),
        },
        Err(error) => failed(&error),
    }
}

async fn get(sagas: &Sagas<impl RecordStore>, id: &str) -> Response {
    match sagas.inspect(id).await {
        Ok(Some((saga, is_exact))) => {
            let mut record = json!(saga);
            record["has_exact_attempts"] = is_exact.into();
            let moment = |moment: Moment| json!({ "after_ms": moment.after_ms, "text": moment.text });
            record["timeline"] = saga.timeline().into_iter().map(moment).collect();
            json_response(StatusCode::OK, &record)
        }
        Ok(None) => json_error(ErrorCode::SagaNotFound, NO_SAGA),
        Err(error) => failed(&error),
    }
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
    let status =
        status.map_err(|_| "`status` must be active, running, compensating, completed or compensated")?;
    let before_ms = |age_s: u64| now_ms().saturating_sub(age_s.saturating_mul(1000));
    let filter = Filter {
        definition: text("definition"),
        step: text("step"),
        status,
        is_active,
        needs_operator: query.has("needs_operator"),
        because: text("because"),
        created_before_ms: number("older_than_s")?.map(before_ms),
        search: text("search"),
    };
    let limit = number("limit")?.map_or(LIST_LEN, |limit| limit.clamp(1, LIST_LEN_MAX as u64) as usize);
    Ok((filter, Page { after: text("after").unwrap_or_default(), limit }))
}

/// The sagas that the query selects, without their steps, or their number.
async fn list(sagas: &Sagas<impl RecordStore>, query: &Query) -> Result<Response, Response> {
    let (filter, page) = selection(query).map_err(invalid)?;
    if query.has("count") {
        let (summary, next) = sagas.count(&filter, &page.after).await.map_err(|error| failed(&error))?;
        let body = json!({ "count": summary.count(), "groups": summary.groups(), "next": next });
        return Ok(json_response(StatusCode::OK, &body));
    }
    let line = |saga: Saga| {
        json!({
            "step": saga.current_step().map(|step| &step.name),
            "id": saga.id,
            "definition": saga.definition,
            "version": saga.version,
            "status": saga.status,
            "reason": saga.reason,
            "repeated_because": saga.repeated_because,
            "needs_operator": saga.needs_operator,
            "paused": saga.paused,
            "created_at_ms": saga.created_at_ms,
            "ended_at_ms": saga.ended_at_ms,
        })
    };
    let found = sagas.list(&filter, &page, line).await.map_err(|error| failed(&error))?;
    Ok(json_response(StatusCode::OK, &json!({ "sagas": found.items, "next": found.next })))
}

/// What an operator wants, from the name of the operation and the body of the request.
async fn order(sagas: &Sagas<impl RecordStore>, operation: &str, body: &[u8]) -> Result<Order, String> {
    let refuse = |text: &str| Err(text.to_owned());
    let body: Value = match body {
        [] => json!({}),
        body => match serde_json::from_slice(body) {
            Ok(body) => body,
            Err(error) => return refuse(&format!("the body is not JSON: {error}")),
        },
    };
    let text = |name: &str| body.get(name).and_then(Value::as_str).map(str::to_owned);
    let order = match (operation, text("reason"), text("step")) {
        ("retry", ..) => Order::Retry,
        ("upgrade", ..) => {
            // Another node may have saved the newest version a moment ago.
            sagas.refresh().await;
            Order::Upgrade
        }
        ("pause", ..) => Order::Pause,
        ("resume", ..) => Order::Resume,
        ("cancel", Some(reason), _) => Order::Cancel { reason },
        ("done", Some(reason), Some(step)) => {
            Order::Done { step, reason, result: body.get("result").cloned().unwrap_or_default() }
        }
        ("not-done", Some(reason), Some(step)) => {
            let undone = serde_json::from_value(body.get("undone").cloned().unwrap_or_else(|| json!([])));
            let Ok(undone) = undone else { return refuse(r#""undone" must be a list of steps"#) };
            Order::NotDone { step, reason, undone }
        }
        ("edit", Some(reason), _) if body.get("input").is_some() => {
            Order::Edit { reason, input: body.get("input").cloned().unwrap_or_default() }
        }
        ("edit", ..) => return refuse(r#"the body must contain an "input" and a "reason""#),
        ("cancel", ..) => return refuse(r#"the body must contain a "reason", as in {"reason": "sold out"}"#),
        ("not-done", ..) => {
            let text =
                r#"the body must contain a "step" and a "reason", and can contain steps that are "undone""#;
            return refuse(text);
        }
        ("done", ..) => {
            return refuse(r#"the body must contain a "step" and a "reason", and can contain its "result""#);
        }
        _ => {
            let text =
                "there are these operations: cancel, retry, edit, done, not-done, upgrade, pause, resume";
            return refuse(text);
        }
    };
    Ok(order)
}

/// Carries out an operator's order for one saga.
async fn operate(
    sagas: &Sagas<impl RecordStore>,
    id: &str,
    operation: &str,
    body: &[u8],
) -> Result<Response, Response> {
    carry_out(sagas, id, &order(sagas, operation, body).await.map_err(invalid)?).await
}

async fn carry_out(sagas: &Sagas<impl RecordStore>, id: &str, order: &Order) -> Result<Response, Response> {
    match sagas.operate(id, &Filter::default(), order).await {
        Ok(true) if sagas.may_read => Ok(get(sagas, id).await),
        Ok(true) => Ok(json_response(StatusCode::OK, &json!({ "id": id }))),
        Ok(false) => Err(json_error(ErrorCode::SagaNotFound, NO_SAGA)),
        Err(error @ SagaError::Refused(_)) if !sagas.may_read => {
            let text =
                "the request was refused and changed nothing; only users who may read sagas get the reason";
            Err(json_error(code_of(&error), text))
        }
        Err(error) => Err(failed(&error)),
    }
}

/// Carries out an order for a page of the sagas that the query selects.
async fn operate_all(
    sagas: &Sagas<impl RecordStore>,
    query: &Query,
    body: &[u8],
) -> Result<Response, Response> {
    let options = ["definition", "step", "status", "because", "search"];
    if let Some(name) = options.iter().find(|name| query.value(name) == Some("")) {
        // Perhaps a variable of a shell script was not set. All sagas are certainly not meant.
        return Err(invalid(format!("`{name}` is empty: give it a value, or leave it out")));
    }
    let (mut filter, page) = selection(query).map_err(invalid)?;
    filter.is_active = true;
    let order = order(sagas, query.value("operation").unwrap_or_default(), body).await.map_err(invalid)?;
    let changed = sagas.operate_all(&filter, &page, &order).await.map_err(|error| failed(&error))?;
    let refused = |(id, error): &(String, SagaError)| json!({ "id": id, "code": code_of(error).name(), "detail": error.to_string() });
    let refused: Vec<Value> = changed.refused.iter().map(refused).collect();
    let body = json!({ "changed": changed.count, "refused": refused, "next": changed.next });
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
        SagaError::Refused(Refusal::TooLong { .. } | Refusal::TooLarge | Refusal::TooManyDefinitions) => {
            ErrorCode::TooLarge
        }
        SagaError::Refused(Refusal::Store(_)) => ErrorCode::StoreRefused,
        SagaError::Refused(Refusal::Exists) => ErrorCode::KeyReused,
        SagaError::Refused(Refusal::Busy) => ErrorCode::SagaBusy,
        SagaError::Refused(Refusal::Ended) => ErrorCode::SagaEnded,
        SagaError::Refused(Refusal::Locked) => ErrorCode::SagaLocked,
        SagaError::Refused(
            Refusal::PastPivot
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
