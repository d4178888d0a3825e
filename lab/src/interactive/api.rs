//! The page of the lab, and what it may do. Only this machine can reach it.

use super::growth::GrowingCluster;
use super::recording::{Action, experiment};
use super::{Lab, placements, shop};
use crate::children::Signal;
use crate::levels::REGIONS;
use bytes::Bytes;
use futures_util::stream;
use http::{HeaderValue, Method, Response, StatusCode, header};
use http_body::Frame;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use quorate_command::failure::Failure;
use quorate_http::{ErrorCode, Request, json_error, json_response, response};
use quorate_types::Lock;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpListener;

const PAGE: &str = "lab.html";
/// Below it are the checker's pages for each keyspace.
const PROOF: &str = "lab/proof/";
/// Below it are the steps of the lesson in which a node joins.
const GROWTH: &str = "lab/growth/";
/// A day.
const CLOCK_AHEAD_MAX_S: u64 = 24 * 60 * 60;
const BODY_LEN_MAX_BYTES: usize = 64 << 10;
/// For a request of the tour. It can wait for a lock, or for the end of a saga.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const RESPONSE_LEN_MAX_BYTES: usize = 1 << 20;
/// In it, a client of a causal keyspace gets the token of its session.
const SESSION: &str = "quorate-session";

type Body = UnsyncBoxBody<Bytes, Infallible>;

/// A request of the tour to a node. The page cannot send it itself, because the node has another
/// address.
#[derive(Deserialize, Debug)]
#[serde(deny_unknown_fields)]
struct NodeRequest {
    node: usize,
    method: String,
    path: String,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    #[serde(default)]
    body: String,
}

pub(super) async fn serve(listener: TcpListener, lab: Arc<Lab>) {
    quorate_http::serve(listener, BODY_LEN_MAX_BYTES, move |request| respond(lab.clone(), request))
        .await;
}

async fn respond(lab: Arc<Lab>, request: Request) -> Response<Body> {
    let path = request.uri().path().trim_start_matches('/');
    let whole = match (request.method(), path) {
        (&Method::GET, "lab/stream") => return stream(&lab),
        (&Method::POST, "lab/actions") => match act(&lab, request.body()).await {
            Ok(()) => json_response(StatusCode::OK, &json!({})),
            Err(error) => json_error(ErrorCode::InvalidRequest, &error),
        },
        (&Method::POST, "lab/requests") => match forward(&lab, request.body()).await {
            Ok(received) => json_response(StatusCode::OK, &received),
            Err(error) => json_error(ErrorCode::InvalidRequest, &error),
        },
        (&Method::POST, path) if path.starts_with(shop::PATH) => {
            shop::respond(path, request.body())
        }
        (&Method::POST, path) if path.starts_with(GROWTH) => {
            match grow(&lab, &path[GROWTH.len()..]).await {
                Ok(health) => json_response(StatusCode::OK, &health),
                Err(error) => json_error(ErrorCode::Unavailable, &error.to_string()),
            }
        }

        (&Method::GET, "lab/placements") => json_response(StatusCode::OK, &placements::compare()),
        (&Method::GET, "lab/verdict") => {
            let is_bad = lab.state.hold().screen.verdict.is_bad();
            let status = if is_bad { StatusCode::INTERNAL_SERVER_ERROR } else { StatusCode::OK };
            json_response(status, &json!({ "holds": !is_bad }))
        }
        (&Method::GET, "lab/experiment.json") => {
            let file = experiment(&lab.state.hold().actions, host_name_and_port(&request));
            json_response(StatusCode::OK, &file)
        }

        (&Method::GET, path) if path.starts_with(PROOF) => {
            match lab.state.hold().proofs.get(&path[PROOF.len()..]) {
                Some(page) => response(StatusCode::OK, "text/html; charset=utf-8", page.clone()),
                None => json_error(ErrorCode::PathNotFound, "nothing was checked yet"),
            }
        }
        (&Method::GET, path) => {
            match quorate_management::console::page(if path.is_empty() { PAGE } else { path }) {
                Some(file) => response(StatusCode::OK, file.content_type, file.text),
                None => json_error(ErrorCode::PathNotFound, "there is no such page"),
            }
        }
        _ => json_error(ErrorCode::MethodNotAllowed, "there is no such action"),
    };

    whole.map(|body| Full::new(body).boxed_unsync())
}

fn host_name_and_port(request: &Request) -> &str {
    request.headers().get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default()
}

fn exists(node: usize) -> Result<usize, String> {
    if node < REGIONS.len() { Ok(node) } else { Err(format!("there is no node {node}")) }
}

/// Sends a request to a node. Returns the response and how long it took.
///
/// # Errors
/// If the request is invalid.
async fn forward(lab: &Lab, request: &[u8]) -> Result<Value, String> {
    let NodeRequest { node, method, path, headers, body } =
        serde_json::from_slice(request).map_err(|error| error.to_string())?;
    let url = format!("{}/{}", lab.urls[exists(node)?], path.trim_start_matches('/'));
    let mut request = http::Request::builder().method(&*method).uri(url);
    for (name, value) in &headers {
        request = request.header(name, value);
    }
    let request = request.body(Bytes::from(body)).map_err(|error| error.to_string())?;
    let begun = Instant::now();
    let sent = lab.http.send(request, REQUEST_TIMEOUT, RESPONSE_LEN_MAX_BYTES).await;
    let took_ms = begun.elapsed().as_millis() as u64;
    Ok(match sent {
        Ok(response) => {
            let session = response.headers().get(SESSION).and_then(|token| token.to_str().ok());
            let body = String::from_utf8_lossy(response.body());
            json!({ "status": response.status().as_u16(), "body": body, "session": session, "took_ms": took_ms })
        }
        Err(error) => json!({ "status": 0, "body": error.to_string(), "took_ms": took_ms }),
    })
}

/// Carries out a step with the second cluster, and returns its health.
async fn grow(lab: &Lab, step: &str) -> Result<Value, Failure> {
    let mut growing = lab.growing.lock().await;
    if let Some(old) = growing.take_if(|_| matches!(step, "start" | "stop")) {
        old.stop().await;
    }
    match (step, &mut *growing) {
        ("start", none) => none.insert(GrowingCluster::start(lab.slowdown).await?).health().await,
        ("join", Some(cluster)) => {
            cluster.join(lab.slowdown).await?;
            cluster.health().await
        }
        ("watch", Some(cluster)) => cluster.health().await,
        ("stop", _) => Ok(json!({})),
        _ => Err(Failure::new("the cluster of this lesson does not run")),
    }
}

/// Carries out an action of the page.
///
/// # Errors
/// If the action is invalid. Then nothing was done.
async fn act(lab: &Arc<Lab>, action: &[u8]) -> Result<(), String> {
    let action: Action = serde_json::from_slice(action).map_err(|error| error.to_string())?;
    lab.state.hold().actions.add(action.clone());
    match action {
        Action::Link { between: [one, other], cut } => {
            lab.set_link([exists(one)?, exists(other)?], cut);
        }
        Action::Delay { ms } => lab.set_round_trip(Duration::from_millis(ms)),
        Action::Pause { node } => lab.signal(exists(node)?, Signal::Pause),
        Action::Resume { node } => lab.signal(exists(node)?, Signal::Resume),
        Action::Kill { node } => lab.signal(exists(node)?, Signal::Kill),
        Action::Clock { node, ahead_s } => {
            lab.signal(
                exists(node)?,
                Signal::ClockAhead(Duration::from_secs(ahead_s.min(CLOCK_AHEAD_MAX_S))),
            );
        }
        Action::Heal => lab.heal(),
        Action::Check => {
            // A page that is closed cancels its request. The check must still end, and start the
            // clients again.
            let lab = lab.clone();
            tokio::spawn(async move { lab.check().await })
                .await
                .map_err(|error| error.to_string())?;
        }
    }
    Ok(())
}

/// What the page shows, each time that it changes, as server-sent events.
fn stream(lab: &Lab) -> Response<Body> {
    let mut shown = lab.shown.subscribe();
    shown.mark_changed();
    let events = stream::unfold(shown, async |mut shown| {
        shown.changed().await.ok()?;
        let event = [b"data: ", &shown.borrow_and_update()[..], b"\n\n"].concat();
        Some((Ok(Frame::data(Bytes::from(event))), shown))
    });
    let mut response = Response::new(StreamBody::new(events).boxed_unsync());
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    response
}
