//! A client for the HTTP API of a running proxy. It also works with Toxiproxy.

use http::Request;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_http::HttpClient;
use serde_json::{Value, json};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_LEN_MAX_BYTES: usize = 4 << 20;

/// Each method returns the JSON of the response.
#[derive(Debug)]
pub struct ApiClient {
    /// Without a slash at the end.
    url: String,
}

/// Why a request to the API failed.
#[derive(Debug, thiserror::Error)]
pub enum ApiClientError {
    /// Nothing was sent.
    #[error(transparent)]
    BadUrl(#[from] http::Error),
    /// The request may have been executed.
    #[error("{0}")]
    Unreachable(String),
    /// The API responded with this error.
    #[error("{0}")]
    Rejected(String),
}

type Response = Result<Value, ApiClientError>;

impl ApiClient {
    /// `url` is the address of the API, such as `http://127.0.0.1:8474`.
    #[must_use]
    pub fn new(url: &str) -> ApiClient {
        ApiClient { url: url.trim_end_matches('/').to_owned() }
    }

    /// All proxies by name.
    pub async fn proxies(&self) -> Response {
        self.send("GET", "/proxies", None).await
    }

    /// A proxy with its toxics.
    pub async fn proxy(&self, proxy: &str) -> Response {
        self.send("GET", &proxy_path(proxy), None).await
    }

    /// Creates an enabled proxy.
    pub async fn create(&self, proxy: &str, listen: &str, upstream: &str) -> Response {
        let body =
            json!({ "name": proxy, "listen": listen, "upstream": upstream, "enabled": true });
        self.send("POST", "/proxies", Some(body)).await
    }

    /// Disables an enabled proxy, and enables a disabled one.
    pub async fn toggle(&self, proxy: &str) -> Response {
        let is_enabled = self.proxy(proxy).await?["enabled"] == true;
        self.send("POST", &proxy_path(proxy), Some(json!({ "enabled": !is_enabled }))).await
    }

    pub async fn delete(&self, proxy: &str) -> Response {
        self.send("DELETE", &proxy_path(proxy), None).await
    }

    pub async fn add_toxic(&self, proxy: &str, toxic: Value) -> Response {
        self.send("POST", &format!("{}/toxics", proxy_path(proxy)), Some(toxic)).await
    }

    /// Changes the fields of a toxic that are in `changes`.
    pub async fn update_toxic(&self, proxy: &str, toxic: &str, changes: Value) -> Response {
        self.send("POST", &toxic_path(proxy, toxic), Some(changes)).await
    }

    pub async fn remove_toxic(&self, proxy: &str, toxic: &str) -> Response {
        self.send("DELETE", &toxic_path(proxy, toxic), None).await
    }

    /// How many connections and bytes each toxic has reached. Toxiproxy does not support this.
    pub async fn effects(&self) -> Response {
        self.send("GET", "/effects", None).await
    }

    /// Removes all toxics, and enables all proxies.
    pub async fn reset(&self) -> Response {
        self.send("POST", "/reset", None).await
    }

    async fn send(&self, method: &str, path: &str, body: Option<Value>) -> Response {
        let body = body.map(|body| body.to_string()).unwrap_or_default();
        let request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.url))
            .body(body.into())?;
        let response = HttpClient::default().send(request, TIMEOUT, RESPONSE_LEN_MAX_BYTES).await;
        let response = response.map_err(|error| ApiClientError::Unreachable(error.to_string()))?;
        let value: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        if response.status().is_success() {
            return Ok(value);
        }
        Err(ApiClientError::Rejected(
            value["error"].as_str().unwrap_or("the API rejects this").to_owned(),
        ))
    }
}

fn proxy_path(proxy: &str) -> String {
    format!("/proxies/{}", utf8_percent_encode(proxy, NON_ALPHANUMERIC))
}

fn toxic_path(proxy: &str, toxic: &str) -> String {
    format!("{}/toxics/{}", proxy_path(proxy), utf8_percent_encode(toxic, NON_ALPHANUMERIC))
}
