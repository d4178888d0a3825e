//! The client of the HTTP API for all commands, and the one way to repeat a request.
//!
//! **Invariant:** a change goes to another node only if the first one has certainly not made it, or
//! if it can be repeated safely.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Method, Request, StatusCode, header};
use quorate_client::User;
use quorate_command::connection::{ConnectionArgs, url};
use quorate_command::failure::Failure;
use quorate_health::StartPhase;
use quorate_http::{HttpClient, HttpError, Response};
use quorate_management::{KeyspaceInfo, KeyspaceList};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// A change consists of several requests of the node, each with a time limit of its own.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
/// A node that takes this long to respond gets a probe, which has the same time.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// The time between two attempts of a request, or two looks at its result.
pub(crate) const PAUSE: Duration = Duration::from_millis(250);
/// How long a request is repeated while nodes fail.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// An object of a backup can contain the largest value.
const RESPONSE_LEN_MAX_BYTES: usize = 1 << 30;

pub(crate) const WRONG_LOGIN: &str = "the user name or the password is wrong";
pub(crate) const NO_LOGIN: &str = "authentication is required: use --user";

/// A client for some endpoints.
pub(crate) struct Api {
    client: HttpClient,
    endpoints: Vec<String>,
    /// The position of the endpoint that is tried first.
    first: AtomicUsize,
    tls: Option<quorate_tls::TlsOptions>,
    /// The value of the header `Authorization`.
    login: Option<String>,
    /// The home that requests use.
    keyspace: Option<String>,
    timeout: Option<Duration>,
}

/// One request.
pub(crate) struct ApiRequest<'a> {
    pub method: Method,
    pub path: &'a str,
    pub body: Bytes,
    /// For each node.
    pub timeout: Duration,
    /// Whether it does no harm if two nodes carry it out.
    pub can_repeat: bool,
}

impl<'a> ApiRequest<'a> {
    pub(crate) fn get(path: &'a str, timeout: Duration) -> ApiRequest<'a> {
        ApiRequest { method: Method::GET, path, body: Bytes::new(), timeout, can_repeat: true }
    }
}

/// Why a node has not carried out a request, although another one may.
pub(crate) struct Unavailable {
    pub reason: String,
    /// How far the node is, if it is starting.
    pub starting: Option<StartPhase>,
    may_be_done: bool,
}

impl Api {
    /// It sends the password each time, because a token could expire during a long wait.
    pub(crate) fn new(connection: &ConnectionArgs) -> Result<Api, Failure> {
        Api::at(connection, connection.endpoints())
    }

    /// The same for other endpoints.
    pub(crate) fn at(connection: &ConnectionArgs, endpoints: Vec<String>) -> Result<Api, Failure> {
        let tls = connection.tls_options();
        let basic = |User { name, password }| {
            format!("Basic {}", STANDARD.encode(format!("{name}:{password}")))
        };
        Ok(Api {
            tls: tls.clone(),
            client: HttpClient::new(tls.unwrap_or_default(), CONNECT_TIMEOUT),
            endpoints: endpoints.into_iter().map(|it| connection.secured(&it).to_owned()).collect(),
            first: AtomicUsize::new(0),
            login: connection.user()?.map(basic),
            keyspace: None,
            timeout: connection.timeout,
        })
    }

    /// A client for the services in the keyspace of `connection`. It logs in once, because a
    /// password costs more time than such a request.
    pub(crate) async fn for_services(connection: &ConnectionArgs) -> Result<Api, Failure> {
        let login = connection.client()?.login_token().await?;
        Ok(Api { login, keyspace: connection.keyspace.clone(), ..Api::new(connection)? })
    }

    /// The same client with connections of its own, for another thread.
    pub(crate) fn another(&self) -> Api {
        Api {
            client: HttpClient::new(self.tls.clone().unwrap_or_default(), CONNECT_TIMEOUT),
            endpoints: self.endpoints.clone(),
            first: AtomicUsize::new(self.first.load(Ordering::Relaxed)),
            tls: self.tls.clone(),
            login: self.login.clone(),
            keyspace: self.keyspace.clone(),
            timeout: self.timeout,
        }
    }

    /// The newest catalog.
    pub(crate) async fn list(&self) -> Result<KeyspaceList, Failure> {
        self.get("/v1/keyspaces?fresh").await
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        self.send(path, None).await
    }

    /// Like [`Api::list`], but without a majority, the catalog of one node.
    pub(crate) async fn list_of_any(&self) -> Result<KeyspaceList, Failure> {
        self.get_of_any("/v1/keyspaces").await
    }

    /// Gets a list from a majority, or else from one node.
    pub(crate) async fn get_of_any<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        match self.get(&format!("{path}?fresh")).await {
            Err(Failure::Unreachable(_)) => {
                let list = self.get(path).await?;
                eprintln!(
                    "warning: no majority responds; this is from one node, and may be out of date"
                );
                Ok(list)
            }
            list => list,
        }
    }

    /// Sends a change to a path below `/v1/keyspaces`.
    pub(crate) async fn post(&self, path: &str, body: &Value) -> Result<KeyspaceInfo, Failure> {
        self.send(&format!("/v1/keyspaces{path}"), Some(body)).await
    }

    /// Changes some settings, unless the name belongs to another keyspace by now.
    pub(crate) async fn alter(
        &self,
        was: &KeyspaceInfo,
        settings: &Value,
    ) -> Result<KeyspaceInfo, Failure> {
        self.post(&format!("/{}/alter?id={}", was.name, was.id), settings).await
    }

    /// A `GET`, or with a body, a `POST`.
    pub(crate) async fn send<T: DeserializeOwned>(
        &self,
        path: &str,
        body: Option<&Value>,
    ) -> Result<T, Failure> {
        let call = match body {
            Some(body) => self.change(path, body.to_string().into()),
            None => ApiRequest::get(path, self.timeout.unwrap_or(READ_TIMEOUT)),
        };
        self.call(&call).await
    }

    /// A `GET` whose response is no JSON.
    pub(crate) async fn get_bytes(&self, path: &str) -> Result<Bytes, Failure> {
        self.exchange(&ApiRequest::get(path, self.timeout.unwrap_or(CHANGE_TIMEOUT))).await
    }

    fn change<'a>(&self, path: &'a str, body: Bytes) -> ApiRequest<'a> {
        ApiRequest {
            method: Method::POST,
            path,
            body,
            timeout: self.timeout.unwrap_or(CHANGE_TIMEOUT),
            can_repeat: false,
        }
    }

    /// Sends a request to one node after the other, and reads the JSON of the first response.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        call: &ApiRequest<'_>,
    ) -> Result<T, Failure> {
        decoded(&self.exchange(call).await?)
    }

    /// The endpoint that has responded last.
    pub(crate) fn endpoint(&self) -> &String {
        &self.endpoints[self.first.load(Ordering::Relaxed)]
    }

    /// Tries one node after the other, until one responds or may have made the change.
    pub(crate) async fn exchange(&self, call: &ApiRequest<'_>) -> Result<Bytes, Failure> {
        let nodes = self.endpoints.len();
        let first = self.first.load(Ordering::Relaxed);
        let mut last = "there is no endpoint".to_owned();
        for (attempt, at) in (first..nodes).chain(0..first).enumerate() {
            let endpoint = &self.endpoints[at];
            // The last node gets all of the timeout, because all nodes may only be slow.
            let has_alternative = call.can_repeat && attempt + 1 < nodes;
            let sent = tokio::select! {
                biased;
                sent = self.send_to(endpoint, call) => sent,
                silent = self.until_silent(endpoint), if has_alternative => Err(silent),
            };

            let failure = match sent {
                Ok(response) => {
                    self.first.store(at, Ordering::Relaxed);
                    return self.body_of(&response);
                }
                Err(failure) => failure,
            };
            last = format!("{endpoint}: {}", failure.reason);
            self.first.store((at + 1) % nodes, Ordering::Relaxed);
            if failure.may_be_done && !call.can_repeat {
                let text = format!(
                    "{last}; `quorate keyspace list` and `quorate job list` show whether the change was made"
                );
                return Err(Failure::OutcomeUnknown(text));
            }
        }
        Err(Failure::Unreachable(format!("{last}; `quorate status` shows which nodes respond")))
    }

    /// Returns when a node has stopped responding. A timeout alone cannot tell that soon, because
    /// some responses take a minute.
    async fn until_silent(&self, endpoint: &str) -> Unavailable {
        let probe = ApiRequest::get("/livez", PROBE_INTERVAL);
        loop {
            tokio::time::sleep(PROBE_INTERVAL).await;

            // Any response counts. A node that shuts down refuses connections, but still completes
            // its requests.
            let started = Instant::now();
            if let Err(silent) = self.send_to(endpoint, &probe).await
                && started.elapsed() >= PROBE_INTERVAL
            {
                return Unavailable { may_be_done: true, ..silent };
            }
        }
    }

    /// Sends a request to one node. Its response can be a refusal.
    pub(crate) async fn send_to(
        &self,
        endpoint: &str,
        call: &ApiRequest<'_>,
    ) -> Result<Response, Unavailable> {
        let unsent = |reason| Unavailable { reason, starting: None, may_be_done: false };
        let mut request = Request::builder().method(&call.method).uri(url(
            endpoint,
            call.path,
            self.tls.is_some(),
        ));
        if let Some(login) = &self.login {
            request = request.header(header::AUTHORIZATION, login);
        }
        if let Some(keyspace) = &self.keyspace {
            request = request.header("quorate-keyspace", keyspace);
        }
        let request = request.body(call.body.clone()).map_err(|error| unsent(error.to_string()))?;
        let client = self.client.for_endpoint(endpoint);
        match client.send(request, call.timeout, RESPONSE_LEN_MAX_BYTES).await {
            Ok(response) if response.status() == StatusCode::SERVICE_UNAVAILABLE => {
                Err(Unavailable { starting: phase_in(&response), ..unsent(error_in(&response)) })
            }
            Ok(response) if response.status() == StatusCode::GATEWAY_TIMEOUT => {
                Err(Unavailable { may_be_done: true, ..unsent(error_in(&response)) })
            }
            Ok(response) => Ok(response),
            Err(error @ HttpError::NotHttp) => Err(unsent(format!(
                "{error}: use https:// or --cacert if the port uses TLS, or another port"
            ))),
            Err(error @ HttpError::Unreached(_)) => Err(unsent(error.to_string())),
            Err(error @ HttpError::Lost(_)) => {
                Err(Unavailable { may_be_done: true, ..unsent(error.to_string()) })
            }
        }
    }

    /// The body of a response, or the reason why the node has refused the request.
    pub(crate) fn body_of(&self, response: &Response) -> Result<Bytes, Failure> {
        match response.status() {
            status if status.is_success() => Ok(response.body().clone()),
            StatusCode::UNAUTHORIZED if self.login.is_some() => Err(Failure::new(WRONG_LOGIN)),
            StatusCode::UNAUTHORIZED => Err(Failure::new(NO_LOGIN)),
            _ => Err(Failure::new(error_in(response))),
        }
    }
}

pub(crate) fn decoded<T: DeserializeOwned>(body: &[u8]) -> Result<T, Failure> {
    serde_json::from_slice(body)
        .map_err(|error| Failure::new(format!("this release cannot read the response: {error}")))
}

fn phase_in(response: &Response) -> Option<StartPhase> {
    let json: Value = serde_json::from_slice(response.body()).ok()?;
    serde_json::from_value(json.get("starting")?.clone()).ok()
}

fn error_in(response: &Response) -> String {
    let json: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    let text = || {
        format!(
            "HTTP status {}: {}",
            response.status(),
            String::from_utf8_lossy(response.body()).trim()
        )
    };
    json["detail"].as_str().map_or_else(text, str::to_owned)
}

/// Sends a request that is safe to repeat, until a node responds or [`RETRY_TIMEOUT`] is over.
pub(crate) async fn repeated<T>(send: impl AsyncFn() -> Result<T, Failure>) -> Result<T, Failure> {
    let started = Instant::now();
    loop {
        match send().await {
            Err(Failure::Unreachable(_) | Failure::OutcomeUnknown(_))
                if started.elapsed() < RETRY_TIMEOUT =>
            {
                tokio::time::sleep(PAUSE).await;
            }
            result => return result,
        }
    }
}
