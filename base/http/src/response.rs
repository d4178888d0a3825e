//! Fully buffered requests and responses, in the forms that all servers share.

use bytes::Bytes;
use http::{HeaderValue, StatusCode, header};
use serde::Serialize;

pub const JSON: &str = "application/json";
pub const TEXT: &str = "text/plain; charset=utf-8";

/// A request with its whole body.
pub type Request = http::Request<Bytes>;
/// A response with its whole body.
pub type Response = http::Response<Bytes>;

/// A response whose body has the type `kind`.
pub fn response(status: StatusCode, kind: &'static str, body: impl Into<Bytes>) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

pub fn text_response(status: StatusCode, text: impl Into<Bytes>) -> Response {
    response(status, TEXT, text)
}

/// One line of JSON.
///
/// # Panics
/// If `value` is not plain data.
pub fn json_response(status: StatusCode, value: &impl Serialize) -> Response {
    let mut body = serde_json::to_vec(value).expect("it is plain data");
    body.push(b'\n');
    response(status, JSON, body)
}
