//! Rate limits as JSON: `/v1/limits/DOMAIN`, as described in `docs/using/rate-limits.md`.

mod routes;

pub use routes::{Action, ROUTES};

use crate::driver::limits::{KEYS, Uncounted, Verdict};
use crate::{Entry, Rules};
use http::{HeaderName, HeaderValue, Method, StatusCode, header};
use percent_encoding::percent_decode_str;
use quorate_http::{
    Empty, ErrorCode, JSON, Request, Response, Route, json_error, json_error_with, json_response,
    method_not_allowed, response,
};
use quorate_idempotency::api::failed;
use quorate_record_store::{Commit, RecordStore, Write};
use quorate_types::{BoxFuture, Bytes};
use schemars::JsonSchema;
use serde::Serialize;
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

/// The result for a request. If no rule limits it, it is admitted, and has no other fields.
#[derive(Serialize, JsonSchema)]
struct Counted {
    admitted: bool,
    #[serde(flatten)]
    allowance: Option<Allowance>,
}

#[derive(Serialize, JsonSchema)]
struct Allowance {
    /// How many further requests would be admitted now.
    left: u64,
    reset_s: Option<u64>,
}

/// The further fields of the error `rate_limited`.
#[derive(Serialize, JsonSchema)]
struct Limited {
    #[serde(flatten)]
    counted: Counted,
    retry_s: Option<u64>,
    #[serde(rename = "violated-policies")]
    violated_policies: Vec<&'static str>,
}

/// Reads the path and the query of a request.
///
/// # Errors
/// The response, if they are invalid.
pub fn parse(Route { action, arguments }: &Route<Action>) -> Result<Target, Response> {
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
    let Some(entries) =
        arguments.raw("entries").split('/').map(entry).collect::<Option<Vec<Entry>>>()
    else {
        let text = "describe the request as in /v1/limits/api/user=ann";
        return Err(json_error(ErrorCode::InvalidRequest, text));
    };
    let Some(hits) =
        arguments.query.value("hits").unwrap_or("1").parse().ok().filter(|hits| *hits > 0)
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
            Method::GET | Method::HEAD => {
                return match record_store.get(&key).await {
                    Ok(Some(rules)) => {
                        response(StatusCode::OK, JSON, [&*rules.value, b"\n"].concat())
                    }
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
                Ok(rules) => {
                    Write::Put { key, value: Bytes::from(json!(rules).to_string()), lease: None }
                }
                Err(error) => return json_error(ErrorCode::InvalidRequest, &error.to_string()),
            },
            Method::DELETE => Write::Delete { key },
            _ => return method_not_allowed(&["DELETE", "GET", "PUT"]),
        };
        match record_store.commit(Commit { conditions: Vec::new(), writes: vec![write] }).await {
            Ok(_) => json_response(StatusCode::OK, &Empty {}),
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
        None => json_response(StatusCode::OK, &Counted { admitted: true, allowance: None }),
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
    let state = until_s
        .map_or_else(|| format!("\"{name}\";r={left}"), |t| format!("\"{name}\";r={left};t={t}"));
    let mut headers = vec![(POLICY, policy), (STATE, state)];
    let counted = Counted {
        admitted: *is_admitted,
        allowance: Some(Allowance { left: (*left).into(), reset_s }),
    };
    let mut response = if *is_admitted {
        json_response(StatusCode::OK, &counted)
    } else {
        let retry_s = retry.map(|retry| seconds(retry).max(1));
        headers.extend(retry_s.map(|retry_s| (header::RETRY_AFTER, retry_s.to_string())));
        let body = json!(Limited { counted, retry_s, violated_policies: vec![name] });
        json_error_with(ErrorCode::RateLimited, "too many requests", body)
    };
    let header =
        |(name, value): (HeaderName, String)| Some((name, HeaderValue::from_str(&value).ok()?));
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
        let limit =
            serde_json::from_str(r#"{"unit": "minute", "requests_per_unit": 100}"#).expect("valid");
        let verdict = Verdict {
            limit,
            is_admitted: false,
            left: 100,
            reset: Some(Duration::ZERO),
            retry: None,
        };
        let response = verdict_response(&verdict);
        assert_eq!(response.headers()["ratelimit"], "\"minute\";r=100;t=0");
    }

    async fn counting(url: &str) -> Option<Target> {
        parse(&super::ROUTES.resolve(&Method::POST, &url.parse().expect("a URL")).await.ok()?).ok()
    }

    #[tokio::test]
    async fn the_path_is_decoded() {
        for path in ["/v1/limits/my-api/user=a%3Db", "/v1/limits/my%2Dapi/user%3Da%3Db"] {
            let Some(Target::Count { domain, entries, .. }) = counting(path).await else {
                panic!("{path}")
            };
            assert_eq!((&*domain, &*entries[0].key, &*entries[0].value), ("my-api", "user", "a=b"));
        }
    }

    #[tokio::test]
    async fn a_misspelled_parameter_is_an_error() {
        for (query, expect) in
            [("", Some(1)), ("?hits=5", Some(5)), ("?hits=0", None), ("?hit=5", None)]
        {
            let target = counting(&format!("/v1/limits/api/user=ann{query}")).await;
            let hits =
                if let Some(Target::Count { hits, .. }) = target { Some(hits) } else { None };
            assert_eq!(hits, expect, "{query}");
        }
    }
}
