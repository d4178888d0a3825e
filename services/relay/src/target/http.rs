//! Sends events as POST requests, in the format of CloudEvents 1.0 ("binary content mode" of its
//! HTTP binding).

use super::login::Login;
use super::{Credentials, KIND, TargetId, escaped};
use crate::schedule::{Event, Format, Outcome};
use crate::server_url::{ServerUrl, user_and_password};
use http::{HeaderName, HeaderValue, Request, StatusCode, Uri, header};
use quorate_http::{HttpClient, HttpError, Response, retry_after};
use quorate_tls::{Connector, TlsOptions};
use quorate_types::Bytes;
use serde::de::IgnoredAny;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Responses are only read for their text in errors.
const RESPONSE_LEN_MAX_BYTES: usize = 64 << 10;
const REASON_LEN_MAX_CHARS: usize = 200;
/// The longest `Retry-After` that is honored.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);
/// A shorter word of a header, such as `Bearer`, is no secret.
const SECRET_LEN_MIN_BYTES: usize = 8;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const UNAUTHORIZED: &str = "401 Unauthorized: put a valid USER:PASSWORD@ into the URL, or check --header and --signing-key";

/// Where the path of a URL contains the id of the aggregate, or the type of the event.
const AGGREGATE_ID: &str = "{aggregateid}";
const EVENT_TYPE: &str = "{type}";

pub(crate) struct HttpTarget {
    id: TargetId,
    client: HttpClient,
    /// At least one. All of them accept the same requests.
    hosts: Vec<Host>,
    /// The index of the host that gets the next request.
    current: AtomicUsize,
    /// With the query, and with placeholders.
    path: String,
    timeout: Duration,
    credentials: Option<Credentials>,
}

struct Host {
    /// The scheme, the host and the port.
    origin: String,
    login: Option<Login>,
}

/// The URL for an event.
///
/// # Errors
/// Why the event does not fit.
fn url_of(origin: &str, path: &str, event: &Event) -> Result<String, String> {
    let mut url = format!("{origin}{path}");
    let values = [
        (KIND, &event.aggregate.kind),
        (AGGREGATE_ID, &event.aggregate.id),
        (EVENT_TYPE, &event.kind),
    ];
    for (placeholder, value) in values {
        // Such a value would select another path.
        if url.contains(placeholder) && matches!(value.as_str(), "" | "." | "..") {
            return Err(format!("{value:?} cannot be {placeholder} in a URL"));
        }
        url = url.replace(placeholder, &escaped(value));
    }
    Ok(url)
}

/// The path and the query of a webhook often contain its secret, so the id has only their checksum.
fn id_of(scheme: &str, hosts: &str, path: &str) -> Result<TargetId, &'static str> {
    let usual_port = if scheme == "https" { 443 } else { 80 };
    let addresses = ServerUrl::parse(&format!("{scheme}://{hosts}"), usual_port)?.addresses;
    let checksum = crc32c::crc32c(path.strip_prefix('/').unwrap_or(path).as_bytes());
    Ok(TargetId::new(scheme, &addresses, &format!("(path with checksum {checksum:08x})")))
}

impl HttpTarget {
    pub(super) fn new(
        url: &str,
        tls: &TlsOptions,
        timeout: Duration,
    ) -> Result<HttpTarget, &'static str> {
        let (scheme, rest) = url.split_once("://").ok_or("this is not a URL")?;
        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let (login, hosts) = match authority.rsplit_once('@') {
            Some((login, _)) if !login.contains(':') => {
                return Err("a login needs a user and a password: https://USER:PASSWORD@HOST:PORT");
            }
            Some((login, hosts)) => (Some(user_and_password(login)), hosts),
            None => (None, authority),
        };

        let host = |host: &str| {
            let origin = format!("{scheme}://{host}");
            // A URI cannot contain placeholders, so an example is checked instead.
            let example = origin.replace(KIND, "x") + &path.replace(['{', '}'], "x");
            let uri: Uri = example.parse().map_err(|_| "this is not a URL")?;
            if uri.host().is_none_or(str::is_empty) {
                return Err("the URL has no host");
            }
            let login = login.as_ref().map(|(user, password)| Login::new(&origin, user, password));
            Ok(Host { login: login.transpose()?, origin })
        };
        let id = id_of(scheme, hosts, path)?;
        let hosts = hosts.split(',').map(host).collect::<Result<_, _>>()?;

        if scheme == "https" && Connector::new(tls, &[]).is_err() {
            return Err(
                "the certificates for TLS cannot be read: check --cacert, --cert and --key",
            );
        }

        Ok(HttpTarget {
            id,
            client: HttpClient::new(tls.clone(), CONNECT_TIMEOUT),
            hosts,
            current: AtomicUsize::new(0),
            path: path.to_owned(),
            timeout,
            credentials: None,
        })
    }

    pub(super) fn id(&self) -> &TargetId {
        &self.id
    }

    pub(super) fn set_credentials(&mut self, credentials: Credentials) {
        self.credentials = Some(credentials);
    }

    /// What follows the hosts in its URL, with placeholders.
    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    /// Sends an event to a form of [`HttpTarget::path`]. Also returns the status, if there is a
    /// response.
    ///
    /// A host that is down or silent gets no further events until the others have failed, too.
    pub(crate) async fn post(&self, path: &str, event: &Event) -> (Outcome, Option<StatusCode>) {
        let first = self.current.load(Ordering::Relaxed);
        let mut tried = 0;
        loop {
            let index = (first + tried) % self.hosts.len();
            let (outcome, status) =
                match self.send_with_login(&self.hosts[index], path, event).await {
                    Ok(response) => (outcome(&response), Some(response.status())),
                    Err(outcome) => (outcome, None),
                };
            tried += 1;
            let is_unreached = matches!(outcome, Outcome::Unreached { .. });
            let is_down = matches!(outcome, Outcome::Unavailable { .. })
                && status.is_none_or(|status| matches!(status.as_u16(), 502..=504));
            if is_unreached || is_down {
                // If it fails, another request has chosen a host already.
                let next = (index + 1) % self.hosts.len();
                let _ = self.current.compare_exchange(
                    index,
                    next,
                    Ordering::Relaxed,
                    Ordering::Relaxed,
                );
            }
            if !is_unreached || tried == self.hosts.len() {
                return (outcome, status);
            }
        }
    }

    async fn send_with_login(
        &self,
        host: &Host,
        path: &str,
        event: &Event,
    ) -> Result<Response, Outcome> {
        let url =
            &url_of(&host.origin, path, event).map_err(|reason| Outcome::Rejected { reason })?;
        let Some(login) = &host.login else { return self.send(url, event, None).await };
        let authorization = login.authorization().await;
        let response = self.send(url, event, Some(&authorization)).await?;
        if ![StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&response.status()) {
            return Ok(response);
        }
        match login.renew(&authorization, &self.client, self.timeout).await {
            Ok(Some(authorization)) => self.send(url, event, Some(&authorization)).await,
            Ok(None) => Ok(response),
            Err(reason) => Err(Outcome::Unreached { reason }),
        }
    }

    async fn send(
        &self,
        url: &str,
        event: &Event,
        authorization: Option<&HeaderValue>,
    ) -> Result<Response, Outcome> {
        let mut request = Self::request(url, event)
            .map_err(|error| Outcome::Rejected { reason: error.to_string() })?;
        request
            .headers_mut()
            .extend(authorization.map(|value| (header::AUTHORIZATION, value.clone())));
        if let Some(credentials) = &self.credentials {
            // Periods separate the signed parts.
            let id = escaped(&event.id).replace('.', "%2E").parse().expect("it is percent-encoded");
            credentials
                .add_to(&mut request, id)
                .map_err(|error| Outcome::Unreached { reason: error.to_string() })?;
        }
        let secrets: Vec<_> =
            request.headers().values().filter(|value| value.is_sensitive()).cloned().collect();
        match self.client.send(request, self.timeout, RESPONSE_LEN_MAX_BYTES).await {
            Ok(response) => Ok(response.map(|body| without_secrets(body, &secrets))),
            Err(HttpError::Unreached(reason)) => Err(Outcome::Unreached { reason }),
            Err(error) => {
                Err(Outcome::Unavailable { reason: error.to_string(), retry_after: None })
            }
        }
    }

    fn request(url: &str, event: &Event) -> http::Result<Request<Bytes>> {
        let kind = escaped(&event.aggregate.kind);
        let mut request = Request::post(url)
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
            request = match saga_header(name) {
                Some(name) => request.header(name, value),
                None => request.header(header_name(name), escaped(value)),
            };
        }
        let Some(payload) = &event.payload else { return request.body(Bytes::new()) };
        let (kind, body) = content(payload, event.format);
        request.header(header::CONTENT_TYPE, kind).body(body)
    }
}

/// A response can repeat the headers of its request, and its text goes to logs, spans and dead
/// letters.
fn without_secrets(body: Bytes, secrets: &[HeaderValue]) -> Bytes {
    let words = secrets.iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b' '));
    let mut words = words.filter(|word| word.len() >= SECRET_LEN_MIN_BYTES);
    if words.any(|word| body.windows(word.len()).any(|part| part == word)) {
        return Bytes::from_static(b"(not shown, because it contains a secret)");
    }
    body
}

fn outcome(response: &Response) -> Outcome {
    let status = response.status();
    let body = String::from_utf8_lossy(response.body());
    let reason =
        format!("{status}: {}", body.chars().take(REASON_LEN_MAX_CHARS).collect::<String>());
    let retry_after = retry_after(response.headers()).map(|pause| pause.min(RETRY_AFTER_MAX));
    match status {
        status if status.is_success() => Outcome::Published,
        // An expired secret must not turn all events into dead letters.
        StatusCode::UNAUTHORIZED => Outcome::Unreached { reason: UNAUTHORIZED.to_owned() },
        // The receiver may accept the event later.
        StatusCode::REQUEST_TIMEOUT
        | StatusCode::CONFLICT
        | StatusCode::TOO_EARLY
        | StatusCode::TOO_MANY_REQUESTS => Outcome::Unavailable { reason, retry_after },
        status if status.is_client_error() => Outcome::Rejected { reason },
        _ => Outcome::Unavailable { reason, retry_after },
    }
}

/// The HTTP header for a field of a saga's call, such as `saga-id`. It keeps its name and its
/// value, so that a service handles a call from a broker like one that the saga has sent directly.
pub(crate) fn saga_header(name: &str) -> Option<HeaderName> {
    HeaderName::try_from(name).ok().filter(|name| name.as_str().starts_with("saga-"))
}

/// The header for a further column. The names of CloudEvents have lowercase letters and digits
/// only.
fn header_name(column: &str) -> String {
    let name = column
        .to_ascii_lowercase()
        .replace(|character: char| !character.is_ascii_alphanumeric(), "");
    let is_taken = ["specversion", "id", "source", "subject", "type"].contains(&name.as_str());
    format!("ce-{}{name}", if is_taken { "x" } else { "" })
}

/// The type of a payload, and its bytes.
pub(super) fn content(payload: &str, format: Format) -> (&'static str, Bytes) {
    let is_json =
        || payload.starts_with(['{', '[']) && serde_json::from_str::<IgnoredAny>(payload).is_ok();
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
    digits
        .as_bytes()
        .chunks(2)
        .map(|pair| Some(digit(pair[0])? << 4 | digit(*pair.get(1)?)?))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{Event, Format, HeaderValue, content, header_name, url_of, without_secrets};
    use crate::Aggregate;

    #[test]
    fn an_event_fills_the_url_but_selects_no_other_path() {
        let url = |id: &str| {
            let event = Event {
                seq: 0,
                id: "e1".to_owned(),
                aggregate: Aggregate { kind: "order".to_owned(), id: id.to_owned() },
                kind: "Placed".to_owned(),
                payload: None,
                format: Format::Json,
                traceparent: None,
                headers: Vec::new(),
            };
            url_of("http://a", "/{aggregatetype}/{aggregateid}?as={type}", &event)
        };
        assert_eq!(url("7&{type}").unwrap(), "http://a/order/7%26%7Btype%7D?as=Placed");
        assert!(url("..").is_err() && url("").is_err());
    }

    #[test]
    fn a_response_that_repeats_a_secret_is_not_shown() {
        let shown = |body: &'static str| {
            without_secrets(body.into(), &[HeaderValue::from_static("Bearer hunter234")]) == body
        };
        assert!(shown("send a Bearer token") && !shown("the token 'hunter234' has expired"));
    }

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
