//! Executes a Redis command for an HTTP request, with the permissions of its client.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderValue, StatusCode};
use quorate_front_end::gate::Caller;
use quorate_front_end::redis::RedisSession;
use quorate_front_end::server::Server;
use quorate_front_end::session::{self, Seen};
use quorate_front_end::staleness;
use quorate_http::{ErrorCode, JSON, Parameter, Response, Values, json_error, response};
use quorate_redis_server::{CommandFailure, ReplyCode, Session};
use quorate_resp::Reply;
use quorate_types::RequestFailure;
use schemars::JsonSchema;
use serde::Serialize;
use std::io;

/// A longer body is built only if the node has memory for it.
const SHORT_LEN_BYTES: usize = 256 << 10;
/// A longer body is never built.
const BODY_LEN_MAX_BYTES: usize = 256 << 20;

pub(super) const DATABASE: Parameter = Parameter::query(
    "database",
    Values::Between(0, 65_535),
    "The number of the Redis database; by default the lowest one",
);
pub(super) const SESSION: Parameter = Parameter::header(
    session::HEADER,
    Values::Text,
    "Empty at first, then this header of the last response",
);
pub(super) const STALENESS: Parameter =
    Parameter::header(staleness::HEADER, Values::From(0), "How stale a read may be");
/// The errors that any command can have.
pub(super) const ERRORS: &[ErrorCode] = &[
    ErrorCode::CommandFailed,
    ErrorCode::KeyspaceNotFound,
    ErrorCode::SessionLost,
    ErrorCode::WrongType,
    ErrorCode::QuotaExceeded,
    ErrorCode::OutcomeUnknown,
    ErrorCode::OutOfSpace,
    ErrorCode::ResponseTooLarge,
];

/// Counts what is written, up to [`BODY_LEN_MAX_BYTES`].
struct Counter(usize);

impl io::Write for Counter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len();
        if self.0 <= BODY_LEN_MAX_BYTES {
            Ok(bytes.len())
        } else {
            Err(io::ErrorKind::FileTooLarge.into())
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A response with the results of executed commands. JSON can be six times as long as a value, so
/// its length is counted before the memory is used.
pub(super) fn bounded_json(
    server: &Server,
    status: StatusCode,
    results: &impl Serialize,
) -> Response {
    let mut counter = Counter(1);
    let is_counted = serde_json::to_writer(&mut counter, results).is_ok();
    let build = || {
        let mut body = Vec::with_capacity(counter.0);
        serde_json::to_writer(&mut body, results).expect("it was written before");
        body.push(b'\n');
        response(status, JSON, body)
    };
    let built = match counter.0 {
        ..SHORT_LEN_BYTES => Some(build()),
        len_bytes => {
            server.options.memory.try_reserve(len_bytes).filter(|_| is_counted).map(|_held| build())
        }
    };
    built.unwrap_or_else(|| {
        let text = "the request was executed, but its response needs too much memory as JSON: request less at a time, \
                    or use a Redis client";
        json_error(ErrorCode::ResponseTooLarge, text)
    })
}

/// The page with a token for everything that the session has seen, if the client requests one.
pub(super) async fn with_token(
    mut page: Response,
    session: &mut RedisSession,
    headers: &HeaderMap,
) -> Response {
    if headers.contains_key(session::HEADER)
        && let Ok(token) = session.token().await
        && let Ok(token) = HeaderValue::from_bytes(&token)
    {
        page.headers_mut().insert(session::HEADER, token);
    }
    page
}

/// A session with the permissions of its client. It continues the client's session, if the header
/// has a token.
///
/// # Errors
/// The response, if the client 's session is invalid.
pub(super) fn session(
    Caller { server, principal }: &Caller,
    headers: &HeaderMap,
) -> Result<RedisSession, Response> {
    let mut session = server.redis.session_of(principal, &server.connection);
    if let Some(token) = headers.get(session::HEADER) {
        let seen = Seen::decode(token.as_bytes(), server.handle.cluster_id());
        session.resume_from(
            &seen.map_err(|bad| json_error(ErrorCode::InvalidRequest, &bad.to_string()))?,
        );
    }
    *session.max_staleness() = staleness::requested(headers)
        .map_err(|text| json_error(ErrorCode::InvalidRequest, &text))?;
    Ok(session)
}

/// The response for the text of an error reply.
pub(super) fn failed(text: &[u8]) -> Response {
    // These first words add nothing to the field `code`.
    let detail = text.strip_prefix(b"ERR ").or_else(|| text.strip_prefix(b"NOLEADERBOARD "));
    let mut response = json_error(code_of(text), &String::from_utf8_lossy(detail.unwrap_or(text)));
    // The session records its refusals, with their keys.
    response.extensions_mut().insert(quorate_front_end::audit::Recorded);
    response
}

/// The code for the text of an error reply.
pub(super) fn code_of(text: &[u8]) -> ErrorCode {
    use ReplyCode as Redis;
    let Some(code) = Redis::parse(text) else { return ErrorCode::CommandFailed };
    match code {
        Redis::NoLeaderboard => ErrorCode::LeaderboardNotFound,
        Redis::SessionLost => ErrorCode::SessionLost,
        Redis::WrongType => ErrorCode::WrongType,
        Redis::NoPermission => ErrorCode::PermissionDenied,
        Redis::TryAgain if is_overloaded(text) => ErrorCode::Overloaded,
        Redis::ClusterDown | Redis::Loading | Redis::TryAgain | Redis::Misconfigured => {
            ErrorCode::Unavailable
        }
        Redis::Unknown => ErrorCode::OutcomeUnknown,
        Redis::Quota => ErrorCode::QuotaExceeded,
        Redis::OutOfMemory => ErrorCode::OutOfSpace,
        _ => ErrorCode::CommandFailed,
    }
}

/// Several causes share the code `TRYAGAIN`.
fn is_overloaded(text: &[u8]) -> bool {
    let overloaded = CommandFailure::from(RequestFailure::Overloaded).reply();
    matches!(overloaded, Reply::Error(known) if known == text)
}

/// A string. It is encoded unless it is text.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "Value")]
pub(super) enum StoredValue {
    Value(String),
    ValueBase64(String),
}

impl StoredValue {
    pub fn of(value: &[u8]) -> StoredValue {
        match str::from_utf8(value) {
            Ok(text) => StoredValue::Value(text.to_owned()),
            Err(_) => StoredValue::ValueBase64(STANDARD.encode(value)),
        }
    }
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct Deleted {
    pub deleted: i64,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct Done {
    pub ok: bool,
}

#[cfg(test)]
mod tests {
    use super::StoredValue;
    use serde_json::json;

    #[test]
    fn values_that_are_not_text_are_encoded() {
        assert_eq!(json!(StoredValue::of(b"a")), json!({ "value": "a" }));
        assert_eq!(json!(StoredValue::of(&[0xff])), json!({ "value_base64": "/w==" }));
    }
}
