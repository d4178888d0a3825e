//! Saved responses.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderName, StatusCode};
use http_body_util::Full;
use quorate_types::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// The fields of a JSON object, as they were written. A `Value` would round their numbers.
pub(crate) type Fields = BTreeMap<String, Box<RawValue>>;

/// A response that is sent again to everybody who repeats the request.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SavedResponse")]
pub struct Response {
    pub status: u16,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(with = "BTreeMap<String, Value>")]
    pub headers: BTreeMap<String, String>,
    #[serde(default)]
    #[schemars(with = "Value")]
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
        Response {
            status,
            headers: BTreeMap::new(),
            body: body.into(),
            is_base64: false,
            is_json: false,
        }
    }

    #[must_use]
    pub fn new(status: u16, headers: BTreeMap<String, String>, body: &[u8]) -> Response {
        let text = str::from_utf8(body);
        let is_base64 = text.is_err();
        let body = text.map_or_else(|_| STANDARD.encode(body), str::to_owned);
        Response { status, headers, body, is_base64, is_json: false }
    }

    /// Reads the response that a service reports. Its body can be any JSON: after the work is done,
    /// it is too late to refuse it.
    pub(crate) fn from_json(mut fields: Fields) -> serde_json::Result<Response> {
        let body = fields.remove("body");
        let mut value = serde_json::to_value(fields)?;
        let headers = value.get_mut("headers").and_then(Value::as_object_mut);
        let texts = headers.into_iter().flat_map(|headers| headers.values_mut());
        texts.filter(|text| !text.is_string()).for_each(|text| *text = text.to_string().into());
        let mut response: Response = serde_json::from_value(value)?;
        if let Some(body) = body {
            match serde_json::from_str(body.get()) {
                Ok(text) => response.body = text,
                Err(_) => (response.body, response.is_json) = (body.get().to_owned(), true),
            }
        }
        Ok(response)
    }

    /// The response as the service has reported it.
    pub(crate) fn to_json(&self) -> Fields {
        let text = serde_json::to_string(self).expect("a response is plain data");
        let mut fields: Fields = serde_json::from_str(&text).expect("a response has fields");
        if let Some(Ok(body)) = self.is_json.then(|| RawValue::from_string(self.body.clone())) {
            fields.insert("body".to_owned(), body);
            fields.remove("is_json");
        }
        fields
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
    matches!(status, 200..500) && ![401, 403, 408, 425, 429].contains(&status)
}

#[cfg(test)]
mod tests {
    use super::{BTreeMap, Response, is_kept};

    #[test]
    fn only_final_responses_are_kept() {
        let kept = [200, 201, 302, 400, 402, 404, 409, 422];
        let not_kept = [401, 403, 408, 425, 429, 500, 502, 503, 504];
        assert!(kept.into_iter().all(is_kept));
        assert!(!not_kept.into_iter().any(is_kept));
    }

    #[test]
    fn a_service_can_report_any_json() {
        let reported = |text: &str| serde_json::from_str(text).and_then(Response::from_json);
        let exact = "[12345678901234.5678, 1180591620717411303425, 1e400]";
        for body in [r#"{"id": 1}"#, exact, "null", "7", r#""{\"id\": 1}""#] {
            let sent = format!(r#"{{"body":{body},"headers":{{"x-id":"1"}},"status":201}}"#);
            let saved =
                serde_json::to_string(&reported(&sent).expect("valid")).expect("plain data");
            let read: Response = serde_json::from_str(&saved).expect("it was written so");
            assert_eq!(serde_json::to_string(&read.to_json()).expect("plain data"), sent);
        }
        let response = reported(r#"{"status": 204, "headers": {"x-id": 1}}"#).expect("valid");
        assert_eq!((&*response.body, &*response.headers["x-id"]), ("", "1"));
        assert!(reported("[]").is_err() && reported("{}").is_err());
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
