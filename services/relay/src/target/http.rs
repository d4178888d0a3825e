//! Sends events as POST requests, in the format of CloudEvents 1.0 ("binary content mode" of its HTTP binding).

use super::{KIND, escaped};
use crate::schedule::{Event, Format, Outcome};
use http::{Request, StatusCode, Uri, header};
use quorate_http::{HttpClient, HttpError, retry_after};
use quorate_types::Bytes;
use serde::de::IgnoredAny;
use std::time::Duration;

/// Responses are only read for their text in errors.
const RESPONSE_LEN_MAX_BYTES: usize = 64 << 10;
const REASON_LEN_MAX_CHARS: usize = 200;
/// The longest `Retry-After` that is honored.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);

pub(super) struct HttpTarget {
    client: HttpClient,
    url: String,
    timeout: Duration,
}

impl HttpTarget {
    pub(super) fn new(url: &str, timeout: Duration) -> Result<HttpTarget, &'static str> {
        let uri: Uri = url.replace(KIND, "x").parse().map_err(|_| "this is not a URL")?;
        if uri.host().is_none_or(str::is_empty) {
            return Err("the URL has no host");
        }
        Ok(HttpTarget { client: HttpClient::default(), url: url.to_owned(), timeout })
    }

    pub(super) async fn publish(&self, event: &Event) -> Outcome {
        let request = match self.request(event) {
            Ok(request) => request,
            Err(error) => return Outcome::Rejected { reason: error.to_string() },
        };
        let response = match self.client.send(request, self.timeout, RESPONSE_LEN_MAX_BYTES).await {
            Ok(response) => response,
            Err(HttpError::Unreached(reason)) => return Outcome::Unreached { reason },
            Err(error) => return Outcome::Unavailable { reason: error.to_string(), retry_after: None },
        };
        let status = response.status();
        let body = String::from_utf8_lossy(response.body());
        let reason = format!("{status}: {}", body.chars().take(REASON_LEN_MAX_CHARS).collect::<String>());
        match status {
            status if status.is_success() => Outcome::Published,
            // The receiver may accept the event later.
            StatusCode::REQUEST_TIMEOUT
            | StatusCode::CONFLICT
            | StatusCode::TOO_EARLY
            | StatusCode::TOO_MANY_REQUESTS => self.unavailable(reason, response.headers()),
            status if status.is_client_error() => Outcome::Rejected { reason },
            _ => self.unavailable(reason, response.headers()),
        }
    }

    fn unavailable(&self, reason: String, headers: &http::HeaderMap) -> Outcome {
        let retry_after = retry_after(headers).map(|pause| pause.min(RETRY_AFTER_MAX));
        Outcome::Unavailable { reason, retry_after }
    }

    fn request(&self, event: &Event) -> http::Result<Request<Bytes>> {
        let kind = escaped(&event.aggregate.kind);
        let mut request = Request::post(self.url.replace(KIND, &kind))
            .header("ce-specversion", "1.0")
            .header("ce-id", escaped(&event.id))
            .header("ce-source", kind)
            .header("ce-subject", escaped(&event.aggregate.id))
            .header("ce-type", escaped(&event.kind))
            .header("idempotency-key", format!("\"{}\"", escaped(&event.id)));
        if let Some(trace) = &event.traceparent {
            request = request.header("traceparent", escaped(trace));
        }
        for (name, value) in &event.headers {
            request = request.header(header_name(name), escaped(value));
        }
        let Some(payload) = &event.payload else { return request.body(Bytes::new()) };
        let (kind, body) = content(payload, event.format);
        request.header(header::CONTENT_TYPE, kind).body(body)
    }
}

/// The header for a further column. The names of CloudEvents have lowercase letters and digits only.
fn header_name(column: &str) -> String {
    let name = column.to_ascii_lowercase().replace(|character: char| !character.is_ascii_alphanumeric(), "");
    let is_taken = ["specversion", "id", "source", "subject", "type"].contains(&name.as_str());
    format!("ce-{}{name}", if is_taken { "x" } else { "" })
}

/// The type of a payload, and its bytes.
pub(super) fn content(payload: &str, format: Format) -> (&'static str, Bytes) {
    let is_json = || payload.starts_with(['{', '[']) && serde_json::from_str::<IgnoredAny>(payload).is_ok();
    match format {
        Format::Bytes => match payload.strip_prefix("\\x").and_then(decoded) {
            Some(bytes) => ("application/octet-stream", bytes.into()),
            None => ("text/plain; charset=utf-8", payload.to_owned().into()),
        },
        Format::Text if !is_json() => ("text/plain; charset=utf-8", payload.to_owned().into()),
        Format::Json | Format::Text => ("application/json", payload.to_owned().into()),
    }
}

fn decoded(digits: &str) -> Option<Vec<u8>> {
    let digit = |byte: u8| char::from(byte).to_digit(16).map(|digit| digit as u8);
    digits.as_bytes().chunks(2).map(|pair| Some(digit(pair[0])? << 4 | digit(*pair.get(1)?)?)).collect()
}

#[cfg(test)]
mod tests {
    use super::{Format, content, header_name};

    #[test]
    fn payloads_have_their_real_type() {
        let check = |payload, format, kind: &str, body: &[u8]| {
            let (found, bytes) = content(payload, format);
            assert!(found.starts_with(kind) && *bytes == *body, "{payload}: {found}");
        };
        check("7", Format::Json, "application/json", b"7");
        check("{\"a\": 1}", Format::Text, "application/json", b"{\"a\": 1}");
        check("<a/>", Format::Text, "text/plain", b"<a/>");
        check("7", Format::Text, "text/plain", b"7");
        check("\\x00ff", Format::Bytes, "application/octet-stream", &[0, 255]);
        check("\\x0", Format::Bytes, "text/plain", b"\\x0");
    }

    #[test]
    fn columns_become_headers() {
        for (column, expect) in [("tenant_id", "ce-tenantid"), ("Source", "ce-xsource")] {
            assert_eq!(header_name(column), expect);
        }
    }
}
