//! Requests to the HTTP API for keyspaces, and waiting for the members.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Method, Request, header};
use quorate_client::User;
use quorate_command::args::duration;
use quorate_command::connection::{ConnectionArgs, url};
use quorate_command::failure::Failure;
use quorate_http::{HttpClient, HttpError};
use quorate_management::{CopyRequest, CopyResponse, KeyspaceInfo, KeyspaceList};
use quorate_node::declaration::Strength;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::cell::Cell;
use std::time::{Duration, Instant};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// A change consists of several requests of the node, each with a time limit of its own.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// An object of a backup can contain the largest value.
const RESPONSE_LEN_MAX_BYTES: usize = 1 << 30;

/// A client for all endpoints. It sends the password each time, because a token could expire during a long wait.
pub(crate) struct Api {
    client: HttpClient,
    endpoints: Vec<String>,
    /// The endpoint that is tried first.
    first: Cell<usize>,
    has_tls: bool,
    login: Option<String>,
    timeout: Option<Duration>,
}

impl Api {
    pub(crate) fn new(connection: &ConnectionArgs) -> Result<Api, Failure> {
        Api::at(connection, connection.endpoints())
    }

    /// A client for other endpoints.
    pub(crate) fn at(connection: &ConnectionArgs, endpoints: Vec<String>) -> Result<Api, Failure> {
        let tls = connection.tls.options();
        let basic =
            |User { name, password }| format!("Basic {}", STANDARD.encode(format!("{name}:{password}")));
        Ok(Api {
            has_tls: tls.is_some(),
            client: HttpClient::new(tls.unwrap_or_default(), CONNECT_TIMEOUT),
            endpoints,
            first: Cell::new(0),
            login: connection.user()?.map(basic),
            timeout: connection.timeout,
        })
    }

    /// The newest catalog.
    pub(crate) async fn list(&self) -> Result<KeyspaceList, Failure> {
        self.get("/v1/keyspaces?fresh").await
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        self.send(path, None).await
    }

    /// Like [`Api::list`], but without a majority, the catalog of one node.
    pub(super) async fn list_of_any(&self) -> Result<KeyspaceList, Failure> {
        match self.list().await {
            Err(Failure::Unreachable(_)) => {
                let list = self.get("/v1/keyspaces").await?;
                eprintln!("warning: no majority responds; this is from one node, and may be out of date");
                Ok(list)
            }
            list => list,
        }
    }

    /// Sends a change to a path below `/v1/keyspaces`.
    pub(crate) async fn post(&self, path: &str, body: &Value) -> Result<KeyspaceInfo, Failure> {
        self.send(&format!("/v1/keyspaces{path}"), Some(body)).await
    }

    /// One step of a copy into the keyspace `to`.
    pub(super) async fn copy(
        &self,
        to: &KeyspaceInfo,
        request: &CopyRequest,
    ) -> Result<CopyResponse, Failure> {
        self.send(&format!("/v1/keyspaces/{}/copy?id={}", to.name, to.id), Some(&serde_json::json!(request)))
            .await
    }

    /// Changes some settings, unless the name belongs to another keyspace by now.
    pub(super) async fn alter(&self, was: &KeyspaceInfo, settings: &Value) -> Result<KeyspaceInfo, Failure> {
        self.post(&format!("/{}/alter?id={}", was.name, was.id), settings).await
    }

    /// A `GET`, or with a body, a `POST`.
    pub(crate) async fn send<T: DeserializeOwned>(
        &self,
        path: &str,
        body: Option<&Value>,
    ) -> Result<T, Failure> {
        let limit = if body.is_some() { CHANGE_TIMEOUT } else { READ_TIMEOUT };
        let response = self
            .exchange(path, body.map(|body| body.to_string().into()), limit, self.endpoints.len())
            .await?;
        serde_json::from_slice(&response)
            .map_err(|error| Failure::new(format!("this release cannot read the response: {error}")))
    }

    /// The same with bytes. A body goes to only one node.
    pub(crate) async fn send_bytes(&self, path: &str, body: Option<Bytes>) -> Result<Bytes, Failure> {
        let nodes = if body.is_some() { 1 } else { self.endpoints.len() };
        self.exchange(path, body, CHANGE_TIMEOUT, nodes).await
    }

    /// The endpoint that has responded last.
    pub(crate) fn endpoint(&self) -> &String {
        &self.endpoints[self.first.get()]
    }

    /// Tries up to this many nodes, until one responds or may have made the change.
    async fn exchange(
        &self,
        path: &str,
        body: Option<Bytes>,
        limit: Duration,
        nodes: usize,
    ) -> Result<Bytes, Failure> {
        let method = if body.is_some() { Method::POST } else { Method::GET };
        let limit = self.timeout.unwrap_or(limit);
        let mut last = String::new();
        for at in (self.first.get()..self.endpoints.len()).chain(0..self.first.get()).take(nodes) {
            let endpoint = &self.endpoints[at];
            let mut request = Request::builder().method(&method).uri(url(endpoint, path, self.has_tls));
            if let Some(login) = &self.login {
                request = request.header(header::AUTHORIZATION, login);
            }
            let request = request.body(body.clone().unwrap_or_default());
            let request = request.map_err(|error| Failure::Usage(format!("{endpoint}: {error}")))?;
            let client = self.client.for_endpoint(endpoint);
            let (may_be_done, error) = match client.send(request, limit, RESPONSE_LEN_MAX_BYTES).await {
                Ok(response) if matches!(response.status().as_u16(), 503 | 504) => {
                    (response.status() == 504, error_in(&response))
                }
                Ok(response) => {
                    self.first.set(at);
                    return self.read(&response);
                }
                Err(error @ HttpError::NotHttp) => {
                    (false, format!("{error}: use --cacert if the port uses TLS"))
                }
                Err(error) => (matches!(error, HttpError::Lost(_)), error.to_string()),
            };
            last = format!("{endpoint}: {error}");
            self.first.set((at + 1) % self.endpoints.len());
            if may_be_done && body.is_some() {
                let text = format!("{last}; `quorate keyspace list` shows whether the change was made");
                return Err(Failure::OutcomeUnknown(text));
            }
        }
        Err(Failure::Unreachable(format!("{last}; `quorate status` shows which nodes respond")))
    }

    fn read(&self, response: &quorate_http::Response) -> Result<Bytes, Failure> {
        match response.status().as_u16() {
            200..=299 => Ok(response.body().clone()),
            401 if self.login.is_some() => Err(Failure::new("the user name or the password is wrong")),
            401 => Err(Failure::new("authentication is required: use --user")),
            _ => Err(Failure::new(error_in(response))),
        }
    }
}

fn error_in(response: &quorate_http::Response) -> String {
    let json: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    let text =
        || format!("HTTP status {}: {}", response.status(), String::from_utf8_lossy(response.body()).trim());
    json["detail"].as_str().map_or_else(text, str::to_owned)
}

#[derive(clap::Args, Clone, Debug)]
pub(super) struct Wait {
    /// Stop waiting for members after this time, with exit code 4. The change stays [default: no limit]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    wait: Option<Duration>,
}

impl Wait {
    /// Waits until all members have confirmed the last change of a keyspace, and names the missing ones meanwhile.
    pub(super) async fn for_all(&self, api: &Api, changed: KeyspaceInfo) -> Result<KeyspaceInfo, Failure> {
        let started = Instant::now();
        let name = &changed.name;
        let mut named = String::new();
        let mut now = changed.clone();
        while !now.awaited.is_empty() {
            let awaited = now.awaited.join(", ");
            if awaited != named {
                eprintln!(
                    "waiting for {awaited} to confirm the change of keyspace {name}: start or reconnect them, or \
                     remove them with `quorate member remove`"
                );
                named = awaited;
            }
            if self.wait.is_some_and(|limit| started.elapsed() >= limit) {
                return Err(Failure::OutcomeUnknown(format!(
                    "the change of keyspace {name} is not complete: {named} may still act as before it. It completes \
                     when they respond; `quorate keyspace show {name}` shows that"
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            let list = match api.list().await {
                Err(Failure::Unreachable(_)) => continue,
                list => list.map_err(|failure| Failure::OutcomeUnknown(failure.to_string()))?,
            };
            let found = list.keyspaces.into_iter().find(|keyspace| is_kept(&changed, keyspace));
            now = found.ok_or_else(|| {
                Failure::OutcomeUnknown(format!(
                    "someone else has changed keyspace {name} meanwhile: look at `quorate keyspace show {name}`"
                ))
            })?;
        }
        Ok(now)
    }
}

/// Whether `now` is the same keyspace as `was`, and guarantees at least as much.
fn is_kept(was: &KeyspaceInfo, now: &KeyspaceInfo) -> bool {
    (was.id, &was.name) == (now.id, &now.name)
        && was
            .declaration
            .differences(&now.declaration)
            .iter()
            .all(|difference| difference.strength != Strength::Weaker)
}
