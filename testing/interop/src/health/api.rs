//! Requests to the HTTP and Redis ports of the nodes, with or without TLS and a login.

use crate::network::address;
use http::{Method, StatusCode};
use quorate_client::{Client, Config, TlsOptions};
use quorate_health::Health;
use quorate_http::HttpClient;
use quorate_redis_client::RedisLink;
use quorate_resp::Reply;
use serde_json::{Value, json};
use std::time::Duration;

pub const PASSWORD: &str = quorate_processes::ROOT_PASSWORD;
const TIMEOUT: Duration = Duration::from_secs(20);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
pub const BODY_LEN_MAX_BYTES: usize = 4 << 20;

/// The client address of a node.
pub fn endpoint(at: usize) -> String {
    format!("{}:2379", address(at))
}

/// An etcd client of one node without TLS.
pub fn client(at: usize) -> Client {
    let mut config = Config::new([endpoint(at)]);
    config.timeout = TIMEOUT;
    config.connect_timeout = CONNECT_TIMEOUT;
    Client::connect(config).expect("the endpoint is an address")
}

#[derive(Clone)]
pub struct Api {
    http: HttpClient,
    /// With TLS, Redis connections also log in as root.
    tls: Option<TlsOptions>,
    token: Option<String>,
}

impl Api {
    pub fn new(tls: Option<TlsOptions>) -> Api {
        Api {
            http: HttpClient::new(tls.clone().unwrap_or_default(), CONNECT_TIMEOUT),
            tls,
            token: None,
        }
    }

    pub fn logged_out(&self) -> Api {
        Api { token: None, ..self.clone() }
    }

    pub async fn logged_in(&self, user: &str) -> Result<Api, String> {
        let login = json!({ "name": user, "password": PASSWORD });
        let response = self.logged_out().post(0, "/v3/auth/authenticate", login).await?;
        let token = response["token"].as_str().ok_or("the login has returned no token")?;
        Ok(Api { token: Some(token.to_owned()), ..self.clone() })
    }

    /// Returns the response, whatever its status is.
    pub async fn send(
        &self,
        at: usize,
        method: Method,
        path: &str,
        body: String,
    ) -> Result<(StatusCode, String), String> {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let mut request = http::Request::builder()
            .method(method)
            .uri(format!("{scheme}://{}{path}", endpoint(at)));
        if let Some(token) = &self.token {
            request = request.header("authorization", token);
        }
        let request =
            request.body(body.into()).expect("the address, the path and the token are valid");
        let response = self.http.send(request, TIMEOUT, BODY_LEN_MAX_BYTES).await;
        let response = response.map_err(|error| format!("{path}: {error}"))?;
        Ok((response.status(), String::from_utf8_lossy(response.body()).into_owned()))
    }

    /// Returns the body of a successful response.
    pub async fn call(
        &self,
        at: usize,
        method: Method,
        path: &str,
        body: String,
    ) -> Result<String, String> {
        let (status, body) = self.send(at, method, path, body).await?;
        if status.is_success() {
            Ok(body)
        } else {
            Err(format!("{path}: status {status}: {}", body.trim()))
        }
    }

    pub async fn get(&self, at: usize, path: &str) -> Result<String, String> {
        self.call(at, Method::GET, path, String::new()).await
    }

    pub async fn post(&self, at: usize, path: &str, body: Value) -> Result<Value, String> {
        let response = self.call(at, Method::POST, path, body.to_string()).await?;
        serde_json::from_str(&response).map_err(|error| format!("{path}: {error}"))
    }

    pub async fn health(&self, at: usize) -> Result<Health, String> {
        serde_json::from_str(&self.get(at, "/v1/health").await?)
            .map_err(|error| format!("/v1/health: {error}"))
    }

    /// Opens a connection to the Redis port.
    pub async fn redis(&self, at: usize) -> Result<RedisLink, String> {
        let link = RedisLink::open(&format!("{}:6379", address(at)), self.tls.as_ref()).await;
        let mut link = link.map_err(|error| error.to_string())?;
        if self.tls.is_some() {
            pipeline(&mut link, &[format!("AUTH root {PASSWORD}")]).await?;
        }
        Ok(link)
    }
}

/// Sends Redis commands, whose words are separated by spaces. Fails if any reply is an error.
pub async fn pipeline(link: &mut RedisLink, lines: &[String]) -> Result<(), String> {
    for line in lines {
        link.put(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
    }
    let replies = link.exchange().await.map_err(|error| error.to_string())?;
    replies.iter().try_for_each(|reply| match reply {
        Reply::Error(text) => Err(String::from_utf8_lossy(text).into_owned()),
        _ => Ok(()),
    })
}
