//! A blocking client for HTTP without TLS.

use crate::harness::process::TIMEOUT;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderMap;
use quorate_http::HttpClient;
use quorate_processes::ROOT_PASSWORD;
use quorate_tls::TlsOptions;
use std::rc::Rc;
use tokio::runtime::{Builder, Runtime};

const RESPONSE_LEN_MAX_BYTES: usize = 16 << 20;

#[derive(Clone)]
pub struct Web {
    runtime: Rc<Runtime>,
    endpoint: String,
    headers: HeaderMap,
}

#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: String,
}

impl Web {
    pub fn new(endpoint: &str) -> Web {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        Web { runtime: Rc::new(runtime), endpoint: endpoint.to_owned(), headers: HeaderMap::new() }
    }

    /// A client that has logged in as `root`.
    pub fn as_root(endpoint: &str) -> Web {
        Web::as_user(endpoint, "root")
    }

    /// A client of a user that has the same password as `root`.
    pub fn as_user(endpoint: &str, user: &str) -> Web {
        Web::new(endpoint).with(
            "authorization",
            &format!("Basic {}", STANDARD.encode(format!("{user}:{ROOT_PASSWORD}"))),
        )
    }

    /// A client that also sends this header.
    pub fn with(&self, name: &'static str, value: &str) -> Web {
        let mut web = self.clone();
        web.headers.insert(name, value.parse().unwrap());
        web
    }

    /// Sends a request, such as `POST /v3/kv/put`.
    pub fn send(&self, line: &str, body: &str) -> Reply {
        self.send_bytes(line, body.into())
    }

    pub fn send_bytes(&self, line: &str, body: Vec<u8>) -> Reply {
        let (method, path) = line.split_once(' ').unwrap();
        let request =
            http::Request::builder().method(method).uri(format!("http://{}{path}", self.endpoint));
        let mut request = request.body(body.into()).unwrap();
        request.headers_mut().extend(self.headers.clone());
        // A new connection, because the node may have restarted.
        let client = HttpClient::new(TlsOptions::default(), TIMEOUT);
        let response =
            self.runtime.block_on(client.send(request, TIMEOUT, RESPONSE_LEN_MAX_BYTES)).unwrap();
        let body = String::from_utf8_lossy(response.body()).into_owned();
        Reply { status: response.status().as_u16(), headers: response.headers().clone(), body }
    }
}
