//! Requests to the HTTP API for sagas.

use http::{Request, header};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_command::connection::{ConnectionArgs, url};
use quorate_command::failure::Failure;
use quorate_http::HttpClient;
use quorate_saga::Json;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(15);
const RESPONSE_LEN_MAX_BYTES: usize = 4 << 20;

/// A connection to the nodes, as a user that has logged in if necessary.
pub(super) struct Api {
    client: HttpClient,
    endpoints: Vec<String>,
    has_tls: bool,
    token: Option<String>,
    keyspace: Option<String>,
}

impl Api {
    pub(super) async fn connect(connection: &ConnectionArgs) -> Result<Api, Failure> {
        let tls = connection.tls.options();
        let token = connection.client()?.login_token().await?;
        let has_tls = tls.is_some();
        let client = HttpClient::new(tls.unwrap_or_default(), TIMEOUT);
        Ok(Api {
            client,
            endpoints: connection.endpoints(),
            has_tls,
            token,
            keyspace: connection.keyspace.clone(),
        })
    }

    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        self.send("GET", path, "", Duration::ZERO).await
    }

    pub(super) async fn post<T: DeserializeOwned>(&self, path: &str, body: &Json) -> Result<T, Failure> {
        self.send("POST", path, &body.to_string(), Duration::ZERO).await
    }

    /// A saga, if possible as the node that drives it knows it.
    pub(super) async fn get_from_driver(&self, path: &str) -> Result<Json, Failure> {
        for endpoint in &self.endpoints {
            if let Ok(Ok(saga)) = self.send_to::<Json>(endpoint, "GET", path, "", Duration::ZERO).await
                && saga.get("has_exact_attempts") == Some(&Json::Bool(true))
            {
                return Ok(saga);
            }
        }
        self.get(path).await
    }

    /// Sends a request to one node after another until one responds. Each request can be repeated safely. A node may
    /// let it wait for `wait`.
    pub(super) async fn send<T: DeserializeOwned>(
        &self,
        method: &str,
        path: &str,
        body: &str,
        wait: Duration,
    ) -> Result<T, Failure> {
        let mut last = "there is no endpoint".to_owned();
        for endpoint in &self.endpoints {
            match self.send_to(endpoint, method, path, body, wait).await? {
                Ok(value) => return Ok(value),
                Err(error) => last = format!("{endpoint}: {error}"),
            }
        }
        Err(Failure::new(format!("no node carries out this request: {last}")))
    }

    /// Sends a request to one node. The inner error means that another node may carry it out.
    async fn send_to<T: DeserializeOwned>(
        &self,
        endpoint: &str,
        method: &str,
        path: &str,
        body: &str,
        wait: Duration,
    ) -> Result<Result<T, String>, Failure> {
        let mut request = Request::builder().method(method).uri(url(endpoint, path, self.has_tls));
        if let Some(token) = &self.token {
            request = request.header(header::AUTHORIZATION, token);
        }
        if let Some(keyspace) = &self.keyspace {
            request = request.header("quorate-keyspace", keyspace);
        }
        let request = request.body(body.to_owned().into());
        let request = request.map_err(|error| Failure::Usage(format!("{endpoint}: {error}")))?;
        let client = self.client.for_endpoint(endpoint);
        let response = match client.send(request, TIMEOUT + wait, RESPONSE_LEN_MAX_BYTES).await {
            Ok(response) => response,
            Err(error) => return Ok(Err(error.to_string())),
        };
        let status = response.status().as_u16();
        let value: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let error = value["detail"].as_str().map_or_else(|| format!("HTTP status {status}"), str::to_owned);
        match status {
            200..=299 => {
                Ok(serde_json::from_slice(response.body())
                    .map_err(|error| format!("invalid response: {error}")))
            }
            503 | 504 => Ok(Err(error)),
            _ => Err(Failure::new(error)),
        }
    }
}

pub(super) fn path_of(id: &str) -> String {
    format!("/v1/sagas/{}", escaped(id))
}

pub(super) fn escaped(text: &str) -> String {
    // Ids contain these characters, and the server compares paths without decoding them.
    const SET: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b':');
    utf8_percent_encode(text, SET).to_string()
}
