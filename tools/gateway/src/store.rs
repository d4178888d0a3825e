//! What the gateway keeps in a cluster: counted requests, and idempotency keys.

use crate::config::{ConfigError, RateLimitConfig, StoreConfig};
use http::{HeaderMap, HeaderName, HeaderValue};
use quorate_client::{Client, Config, Counted, User};
use quorate_types::Lock;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Longer than any healthy cluster needs. Clients wait for it.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The keys of gateways start with this. So their user needs no permission for the idempotency keys
/// of services.
pub(crate) const RECORDS: &str = "idempotency/gateway/";
/// The state of a limit, for clients.
pub(crate) const RATE_LIMIT: HeaderName = HeaderName::from_static("ratelimit");
/// Stands for a header that the request does not have, so that leaving it out evades no limit.
const MISSING: &str = "-";
/// How often the log says that requests are not counted.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// When it last said so.
static WARNED_AT: Mutex<Option<Instant>> = Mutex::new(None);

/// Connects with the first request.
pub(crate) fn connect(config: &StoreConfig) -> Result<Client, ConfigError> {
    let user = match (&config.user, &config.password_file) {
        (Some(name), Some(path)) => {
            let text = std::fs::read_to_string(path);
            let text =
                text.map_err(|source| ConfigError::PasswordFile { path: path.clone(), source })?;
            Some(User {
                name: name.clone(),
                password: text.trim_end_matches(['\r', '\n']).to_owned(),
            })
        }
        (None, None) => None,
        _ => return Err(ConfigError::Login),
    };
    let config = Config {
        timeout: TIMEOUT,
        tls: config.tls.as_ref().map(crate::config::ClientTlsConfig::options),
        user,
        ..Config::new(&config.endpoints)
    };
    Ok(Client::connect(config)?)
}

/// Counts a request. Returns `None` if it is not limited.
pub(crate) async fn count(
    store: &Client,
    limit: &RateLimitConfig,
    headers: &HeaderMap,
    client: &HeaderValue,
) -> Option<Counted> {
    let address = client.to_str().unwrap_or_default();
    let value = |header: &Option<String>| match header {
        None => address.to_owned(),
        Some(name) => headers.get(name).map_or_else(
            || MISSING.to_owned(),
            |value| String::from_utf8_lossy(value.as_bytes()).into_owned(),
        ),
    };
    let values: Vec<String> = limit.by.iter().map(|by| value(&by.header)).collect();
    let entries: Vec<(&str, &str)> =
        limit.by.iter().zip(&values).map(|(by, value)| (by.key.as_str(), value.as_str())).collect();
    match store.count(&limit.domain, &entries).await {
        Ok(counted) => Some(counted),
        Err(error) => {
            let mut warned_at = WARNED_AT.hold();
            if warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
                *warned_at = Some(Instant::now());
                let effect = if limit.strict { "refused" } else { "not limited" };
                tracing::warn!(%error, domain = limit.domain, "cannot count requests; they are {effect}");
            }
            let refused = Counted { admitted: false, left: None, reset_s: None, retry_s: Some(1) };
            limit.strict.then_some(refused)
        }
    }
}

/// The state of a limit as a header (draft-ietf-httpapi-ratelimit-headers).
pub(crate) fn header(limit: &RateLimitConfig, counted: &Counted) -> Option<HeaderValue> {
    let time =
        counted.retry_s.or(counted.reset_s).map(|time| format!(";t={time}")).unwrap_or_default();
    HeaderValue::try_from(format!("\"{}\";r={}{time}", limit.domain, counted.left?)).ok()
}
