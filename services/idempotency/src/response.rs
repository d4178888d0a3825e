//! Saved responses.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderName, StatusCode};
use http_body_util::Full;
use quorate_http::parsed_len_bytes;
use quorate_types::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// A saved body that needs more memory as JSON is returned as text.
const PARSED_LEN_MAX_BYTES: usize = 64 << 20;

/// A response that is sent again to everybody who repeats the request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Response {
    pub status: u16,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
    #[serde(default)]
    pub body: String,
    /// Whether the body is encoded in base64, because it is not text.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_base64: bool,
    /// Whether the body was sent as JSON, and not as text that may contain some.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_json: bool,
}

impl Response {
    #[must_use]
    pub fn text(status: u16, body: impl Into<String>) -> Response {
        Response { status, headers: BTreeMap::new(), body: body.into(), is_base64: false, is_json: false }
    }

    #[must_use]
    pub fn new(status: u16, headers: BTreeMap<String, String>, body: &[u8]) -> Response {
        let text = str::from_utf8(body);
        let (is_base64, body) = (text.is_err(), text.map_or_else(|_| STANDARD.encode(body), str::to_owned));
        Response { status, headers, body, is_base64, is_json: false }
    }

    /// Reads the response that a service reports. Its body can be any JSON: after the work is done, it is too late to
    /// refuse it.
    pub(crate) fn from_json(mut value: Value) -> serde_json::Result<Response> {
        let headers = value.get_mut("headers").and_then(Value::as_object_mut);
        let texts = headers.into_iter().flat_map(|headers| headers.values_mut());
        texts.filter(|text| !text.is_string()).for_each(|text| *text = text.to_string().into());
        if let Some(body) = value.get_mut("body").filter(|body| !body.is_string()) {
            *body = body.to_string().into();
            value["is_json"] = true.into();
        }
        serde_json::from_value(value)
    }

    /// The response as the service has reported it.
    pub(crate) fn to_json(&self) -> Value {
        let mut value = json!(self);
        let is_json = self.is_json && parsed_len_bytes(self.body.as_bytes()) <= PARSED_LEN_MAX_BYTES;
        if let Some(body) = is_json.then(|| serde_json::from_str::<Value>(&self.body).ok()).flatten() {
            value["body"] = body;
            value.as_object_mut().expect("a response has fields").remove("is_json");
        }
        value
    }

    /// The body as it was sent.
    #[must_use]
    pub fn bytes(&self) -> Bytes {
        let decoded = self.is_base64.then(|| STANDARD.decode(&self.body).ok()).flatten();
        decoded.unwrap_or_else(|| self.body.clone().into_bytes()).into()
    }

    /// The response to send.
    #[must_use]
    pub fn to_http(&self) -> http::Response<Full<Bytes>> {
        let mut response = http::Response::new(Full::new(self.bytes()));
        *response.status_mut() =
            StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        for (name, value) in &self.headers {
            if let (Ok(name), Ok(value)) = (name.parse::<HeaderName>(), value.parse()) {
                response.headers_mut().insert(name, value);
            }
        }
        response
    }
}

/// Whether a response is final. Others say nothing about the next attempt, so the key is released.
#[must_use]
pub fn is_kept(status: u16) -> bool {
    matches!(status, 200..=500) && ![401, 403, 408, 425, 429].contains(&status)
}

#[cfg(test)]
mod tests {
    use super::{BTreeMap, Response, is_kept, json};

    #[test]
    fn only_final_responses_are_kept() {
        let kept = [200, 201, 302, 400, 402, 404, 409, 422, 500];
        let not_kept = [401, 403, 408, 425, 429, 502, 503, 504];
        assert!(kept.into_iter().all(is_kept));
        assert!(!not_kept.into_iter().any(is_kept));
    }

    #[test]
    fn a_service_can_report_any_json() {
        for body in [json!({ "id": 1 }), json!([1]), json!(null), json!(7), json!("{\"id\": 1}")] {
            let sent = json!({ "status": 201, "headers": { "x-id": "1" }, "body": body });
            let response = Response::from_json(sent.clone()).expect("valid");
            let saved = serde_json::to_string(&response).expect("plain data");
            let read: Response = serde_json::from_str(&saved).expect("it was written so");
            assert_eq!(read.to_json(), sent);
        }
        let response =
            Response::from_json(json!({ "status": 204, "headers": { "x-id": 1 } })).expect("valid");
        assert_eq!((&*response.body, &*response.headers["x-id"]), ("", "1"));
        assert!(Response::from_json(json!([])).is_err());
    }

    #[test]
    fn any_body_survives() {
        for body in [&b"text"[..], b"", &[0xff, 0]] {
            let saved = Response::new(200, BTreeMap::new(), body);
            let json = serde_json::to_string(&saved).expect("plain data");
            let read: Response = serde_json::from_str(&json).expect("it was written so");
            assert_eq!(read.bytes(), body);
        }
    }
}
