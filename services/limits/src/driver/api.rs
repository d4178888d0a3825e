//! Rate limits as JSON: `/v1/limits/DOMAIN`, as described in `docs/using/rate-limits.md`.

#![expect(clippy::result_large_err, reason = "an error is the response for the client")]

mod routes;

pub use routes::{Action, ROUTES};

use crate::driver::limits::{KEYS, Uncounted, Verdict};
use crate::{Entry, Rules};
use http::{HeaderName, HeaderValue, Method, StatusCode, Uri, header};
use percent_encoding::percent_decode_str;
use quorate_http::{
    ErrorCode, JSON, Request, Response, json_error, json_error_with, json_response, method_not_allowed,
    response,
};
use quorate_idempotency::api::failed;
use quorate_record_store::{Commit, RecordStore, Write};
use quorate_types::{BoxFuture, Bytes};
use serde_json::json;
use std::time::Duration;

/// Paths of the API start with this.
pub const PREFIX: &str = "/v1/limits/";
const POLICY: HeaderName = HeaderName::from_static("ratelimit-policy");
const STATE: HeaderName = HeaderName::from_static("ratelimit");

/// What a client wants.
#[derive(Debug)]
pub enum Target {
    /// Read or change the rules of a domain.
    Rules { domain: String },
    /// Count a request.
    Count { domain: String, entries: Vec<Entry>, hits: u32 },
}

/// Reads the path and the query of a request. The path starts with [`PREFIX`].
///
/// # Errors
/// The response, if they are invalid.
pub fn parse(method: &Method, uri: &Uri) -> Result<Target, Response> {
    let (action, arguments) = ROUTES.find(method, uri)?;
    let domain = arguments.text("domain");
    if !matches!(action, Action::CountRequest) {
        return Ok(Target::Rules { domain });
    }
    let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let entry = |segment: &str| {
        // Generated clients encode the whole parameter.
        let (key, value) = ["=", "%3D", "%3d"].iter().find_map(|sign| segment.split_once(sign))?;
        Some(Entry { key: decoded(key), value: decoded(value) })
    };
    let Some(entries) = arguments.raw("entries").split('/').map(entry).collect::<Option<Vec<Entry>>>() else {
        let text = "describe the request as in /v1/limits/api/user=ann";
        return Err(json_error(ErrorCode::InvalidRequest, text));
    };
    let Some(hits) = arguments.query.value("hits").unwrap_or("1").parse().ok().filter(|hits| *hits > 0)
    else {
        return Err(json_error(ErrorCode::InvalidRequest, "`hits` must be a number from 1 on"));
    };
    Ok(Target::Count { domain, entries, hits })
}

/// Reads or changes the rules of a domain. The caller has checked that the client may do so.
pub fn rules<'a>(
    record_store: &'a dyn RecordStore,
    domain: &'a str,
    request: &'a Request,
) -> BoxFuture<'a, Response> {
    Box::pin(async move {
        let key = format!("{KEYS}{domain}");
        let write = match *request.method() {
            Method::GET => {
                return match record_store.get(&key).await {
                    Ok(Some(rules)) => response(StatusCode::OK, JSON, [&*rules.value, b"\n"].concat()),
                    Ok(None) => no_rules(),
                    Err(error) => failed(&error),
                };
            }
            Method::PUT => match Rules::parse(&String::from_utf8_lossy(request.body())) {
                Ok(rules) if rules.domain.as_ref().is_some_and(|name| name != domain) => {
                    return json_error(
                        ErrorCode::InvalidRequest,
                        "the rules name another domain than the path",
                    );
                }
                Ok(rules) => Write::Put { key, value: Bytes::from(json!(rules).to_string()), lease: None },
                Err(error) => return json_error(ErrorCode::InvalidRequest, &error.to_string()),
            },
            Method::DELETE => Write::Delete { key },
            _ => return method_not_allowed(&["DELETE", "GET", "PUT"]),
        };
        match record_store.commit(Commit { conditions: Vec::new(), writes: vec![write] }).await {
            Ok(_) => json_response(StatusCode::OK, &json!({})),
            Err(error) => failed(&error),
        }
    })
}

/// The response if a domain has no rules.
#[must_use]
pub fn no_rules() -> Response {
    json_error(ErrorCode::RulesNotFound, "this domain has no rules")
}

/// The response to a request that was counted, or that no rule limits.
///
/// # Errors
/// [`Uncounted`].
pub fn counted(result: Result<Option<Verdict>, Uncounted>) -> Result<Response, Uncounted> {
    Ok(match result? {
        Some(verdict) => verdict_response(&verdict),
        None => json_response(StatusCode::OK, &json!({ "admitted": true })),
    })
}

/// Rounded up, so that a client that waits this long is not too early.
fn seconds(time: Duration) -> u64 {
    time.as_secs() + u64::from(time.subsec_nanos() > 0)
}

fn verdict_response(verdict: &Verdict) -> Response {
    let Verdict { limit, is_admitted, left, reset, retry } = verdict;
    let name = limit.unit.name();
    let window_s = limit.unit.duration().as_secs();
    let policy = format!("\"{name}\";q={};w={window_s}", limit.requests_per_unit);
    let reset_s = reset.map(seconds);
    // For a refused request, `t` must not promise more than `Retry-After`.
    let until_s = retry.map(seconds).or(reset_s);
    let state =
        until_s.map_or_else(|| format!("\"{name}\";r={left}"), |t| format!("\"{name}\";r={left};t={t}"));
    let mut headers = vec![(POLICY, policy), (STATE, state)];
    let mut body = json!({ "admitted": is_admitted, "left": left, "reset_s": reset_s });
    let mut response = if *is_admitted {
        json_response(StatusCode::OK, &body)
    } else {
        let retry_s = retry.map(|retry| seconds(retry).max(1));
        headers.extend(retry_s.map(|retry_s| (header::RETRY_AFTER, retry_s.to_string())));
        body["violated-policies"] = json!([name]);
        body["retry_s"] = retry_s.into();
        json_error_with(ErrorCode::RateLimited, "too many requests", body)
    };
    let header = |(name, value): (HeaderName, String)| Some((name, HeaderValue::from_str(&value).ok()?));
    response.headers_mut().extend(headers.into_iter().filter_map(header));
    response
}

#[cfg(test)]
mod tests {
    use super::{Target, parse, verdict_response};
    use crate::driver::limits::Verdict;
    use http::Method;
    use std::time::Duration;

    /// A smaller request may still be admitted.
    #[test]
    fn a_refused_request_leaves_the_rest() {
        let limit = serde_json::from_str(r#"{"unit": "minute", "requests_per_unit": 100}"#).expect("valid");
        let verdict =
            Verdict { limit, is_admitted: false, left: 100, reset: Some(Duration::ZERO), retry: None };
        let response = verdict_response(&verdict);
        assert_eq!(response.headers()["ratelimit"], "\"minute\";r=100;t=0");
    }

    #[test]
    fn the_path_is_decoded() {
        for path in ["/v1/limits/my-api/user=a%3Db", "/v1/limits/my%2Dapi/user%3Da%3Db"] {
            let parsed = parse(&Method::POST, &path.parse().expect("a URL"));
            let Ok(Target::Count { domain, entries, .. }) = parsed else { panic!("{path}: {parsed:?}") };
            assert_eq!((&*domain, &*entries[0].key, &*entries[0].value), ("my-api", "user", "a=b"));
        }
    }

    #[test]
    fn a_misspelled_parameter_is_an_error() {
        let hits = |url: &str| match parse(&Method::POST, &url.parse().expect("a URL")) {
            Ok(Target::Count { hits, .. }) => hits,
            _ => 0,
        };
        assert_eq!(
            ["", "?hits=5", "?hits=0", "?hit=5"]
                .map(|query| hits(&format!("/v1/limits/api/user=ann{query}"))),
            [1, 5, 0, 0]
        );
    }
}
