//! etcd's API as JSON over HTTP: `POST /v3/…`.
//!
//! **Problem.** Shell scripts and programs without gRPC need the same calls. **Idea.** This module
//! makes no decisions. It uses the protocol's descriptors to convert a JSON message to the gRPC
//! message, sends the call through the same dispatch as every gRPC call, and converts the response
//! back. So everything that applies to a gRPC call applies here, too. **Invariant.** No route has
//! its own code. A request is received and converted only after its client was authorized, and only
//! when there is memory for it. **Source.** etcd 3.6 with grpc-gateway 2; the JSON mapping of
//! protocol buffers with etcd's options: original field names, default values left out, unknown
//! fields ignored.

mod input;
mod json;
mod lines;
mod output;
mod refusal;
mod response;
pub(crate) mod routes;
mod socket;

#[cfg(test)]
pub(crate) use routes::PATHS;

use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, header};
use input::{Chunks, Input};
use quorate_front_end::grpc::{Body, Incoming, Status};
use quorate_front_end::request_body::RequestBody;
use quorate_front_end::response::PendingResponse;
use quorate_front_end::server::Server;
use refusal::refuse;
use response::{StartedResponse, start_response};
use routes::Route;
use std::sync::Arc;

/// The current prefix and the one of old clients.
const PREFIXES: [&str; 2] = ["/v3/", "/v3beta/"];
/// The prefix of gRPC metadata in HTTP headers.
const METADATA_PREFIX: &str = "grpc-metadata-";
/// The prefix of Quorate's metadata, which keeps its name.
const OWN_PREFIX: &str = "quorate-";
const TOKEN: HeaderName = HeaderName::from_static("token");
const TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
/// etcd adds this header to converted responses.
const TRANSLATED_TYPE: HeaderName = HeaderName::from_static("grpc-metadata-content-type");
const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");
/// JSON is longer than the converted message: 4/3 for keys and values, plus names.
const JSON_FACTOR: usize = 2;

/// The part of `path` after the prefix of the JSON API, if it has one.
pub(crate) fn call_of(path: &str) -> Option<&str> {
    PREFIXES.iter().find_map(|prefix| path.strip_prefix(prefix))
}

/// Handles a request to the JSON API.
pub(crate) fn respond(server: Arc<Server>, request: Request<RequestBody>) -> PendingResponse {
    Box::pin(async move {
        match find(&request) {
            Ok(route) if socket::is_requested(request.headers()) => {
                socket::open(server, route, request)
            }
            Ok(route) => {
                let (parts, body) = request.into_parts();
                call(server, route, &parts.headers, Chunks::Connection(body)).await
            }
            Err(status) => refuse(&status),
        }
    })
}

/// Refuses a call for which its client has no memory.
pub(crate) fn too_many() -> Response<Body> {
    refuse(&quorate_front_end::error::overloaded().into())
}

fn find(request: &Request<RequestBody>) -> Result<&'static Route, Status> {
    let route = call_of(request.uri().path()).and_then(routes::find);
    let route = route.ok_or_else(|| Status::not_found("Not Found"))?;
    if request.method() == Method::POST || socket::is_requested(request.headers()) {
        Ok(route)
    } else {
        Err(Status::unimplemented("Method Not Allowed"))
    }
}

/// Executes a call with JSON messages.
async fn call(
    server: Arc<Server>,
    route: &'static Route,
    headers: &HeaderMap,
    chunks: Chunks,
) -> Response<Body> {
    let input = Input::new(chunks, route, JSON_FACTOR * server.message_len_max_bytes(route.method));
    let mut request = Request::new(Incoming::Converted(Box::pin(input)));
    *request.headers_mut() = metadata(headers);
    let response = quorate_front_end::etcd::dispatch(server.clone(), route.method, request).await;
    let kept: Vec<_> = own_headers(response.headers()).collect();
    let mut response = match start_response(server, route, response).await {
        Ok(StartedResponse { body }) => {
            let mut response = Response::new(body);
            response.headers_mut().insert(header::CONTENT_TYPE, json::CONTENT_TYPE);
            response.headers_mut().insert(TRANSLATED_TYPE, GRPC);
            response
        }
        Err(status) => refuse(&status),
    };
    response.headers_mut().extend(kept);
    response
}

/// Converts HTTP headers to the metadata of a call. The client certificate is not used: JSON
/// clients need a token.
fn metadata(headers: &HeaderMap) -> HeaderMap {
    let mut metadata = HeaderMap::new();
    for (name, value) in headers {
        let own = name.as_str().starts_with(OWN_PREFIX)
            || [header::AUTHORIZATION, TIMEOUT].contains(name);
        let carried = name
            .as_str()
            .strip_prefix(METADATA_PREFIX)
            .and_then(|name| HeaderName::try_from(name).ok());
        if let Some(name) = if own { Some(name.clone()) } else { carried } {
            metadata.append(name, value.clone());
        }
    }
    if let Some(token) = headers.get(header::AUTHORIZATION) {
        metadata.insert(TOKEN, token.clone());
    }
    metadata
}

fn own_headers(headers: &HeaderMap) -> impl Iterator<Item = (HeaderName, HeaderValue)> + '_ {
    let own = headers.iter().filter(|(name, _)| name.as_str().starts_with(OWN_PREFIX));
    own.map(|(name, value)| (name.clone(), value.clone()))
}

/// Converts a whole request body to a gRPC frame; `None` if it or its path is invalid.
pub(crate) fn frame_of(path: &str, body: &[u8]) -> Option<quorate_types::Bytes> {
    json::read(&routes::find(path)?.input, body).ok()
}

#[cfg(test)]
mod tests {
    use super::{call_of, metadata};
    use http::HeaderMap;

    #[test]
    fn paths_of_the_json_api() {
        assert_eq!(call_of("/v3/kv/put"), Some("kv/put"));
        assert_eq!(call_of("/v3beta/kv/put"), Some("kv/put"));
        assert_eq!(call_of("/v3"), None);
        assert_eq!(call_of("/v2/keys"), None);
    }

    #[test]
    fn headers_become_metadata() {
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("authorization", "abc.1"),
            ("grpc-timeout", "5S"),
            ("grpc-metadata-hasleader", "true"),
            ("quorate-keyspace", "orders"),
            ("cookie", "x"),
            ("content-type", "application/json"),
        ] {
            headers.insert(name, value.parse().expect("a value"));
        }
        let metadata = metadata(&headers);
        let check = |name: &str, expect: Option<&str>| {
            assert_eq!(
                metadata.get(name).map(|value| value.to_str().expect("text")),
                expect,
                "{name}"
            );
        };
        check("authorization", Some("abc.1"));
        check("token", Some("abc.1"));
        check("grpc-timeout", Some("5S"));
        check("hasleader", Some("true"));
        check("quorate-keyspace", Some("orders"));
        check("cookie", None);
        check("content-type", None);
    }
}
