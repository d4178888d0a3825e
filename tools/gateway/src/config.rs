//! The configuration file.

use crate::path::plain;
use http::uri::Authority;
use quorate_resilience::{InvalidPolicy, Policy, Priority, switch};
use quorate_tls::{Identity, TlsOptions};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::PathBuf;

const CONNECTIONS_MAX: usize = 10_000;
const WEBSOCKET_IDLE_S: NonZeroU32 = NonZeroU32::new(600).expect("not zero");

/// What a gateway does, as its file says. [`Config::parse`] checks it.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The address for clients.
    pub listen: SocketAddr,
    /// The address for state and metrics. Anybody who reaches it can read them, so it is not the
    /// one for clients.
    pub admin: Option<SocketAddr>,
    /// Clients use HTTPS. Changed certificates take effect by themselves.
    pub tls: Option<TlsConfig>,
    /// All clients are proxies, such as a load balancer, which say who sends a request and whether
    /// it used TLS (`X-Forwarded-…`). Otherwise, these headers are removed, because anybody can
    /// send them.
    #[serde(default)]
    pub behind_proxy: bool,
    /// How many connections may have requests. As many again may be open without one.
    #[serde(default = "connections_max")]
    pub connections_max: usize,
    /// A WebSocket connection is closed after this time without a message. It counts towards
    /// `connections_max`.
    #[serde(default = "websocket_idle_s")]
    pub websocket_idle_s: NonZeroU32,
    /// Logs a line for each request: `true`, or the path of a file in the format of nginx.
    #[serde(default)]
    pub access_log: AccessLogConfig,
    /// The cluster that counts requests and remembers idempotency keys.
    pub store: Option<StoreConfig>,
    /// The services behind the gateway, by name.
    #[serde(default, rename = "upstream")]
    pub upstreams: BTreeMap<String, UpstreamConfig>,
    #[serde(default, rename = "route")]
    pub routes: Vec<RouteConfig>,
}

/// Where requests are logged.
#[derive(Clone, PartialEq, Eq, Default, Debug, Deserialize)]
#[serde(try_from = "toml::Value")]
pub enum AccessLogConfig {
    #[default]
    Off,
    /// With the other log lines of the process.
    Events,
    /// In a file, in the format `combined` of nginx and Apache.
    Combined(PathBuf),
}

impl TryFrom<toml::Value> for AccessLogConfig {
    type Error = &'static str;

    fn try_from(value: toml::Value) -> Result<AccessLogConfig, Self::Error> {
        match value {
            toml::Value::Boolean(false) => Ok(AccessLogConfig::Off),
            toml::Value::Boolean(true) => Ok(AccessLogConfig::Events),
            toml::Value::String(path) => Ok(AccessLogConfig::Combined(path.into())),
            _ => Err("`access_log` must be true, false or the path of a file"),
        }
    }
}

fn connections_max() -> usize {
    CONNECTIONS_MAX
}

fn websocket_idle_s() -> NonZeroU32 {
    WEBSOCKET_IDLE_S
}

/// A certificate chain and its key, both as PEM files.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsConfig {
    pub cert: PathBuf,
    pub key: PathBuf,
}

/// TLS for outgoing connections. Without `ca`, the system's authorities are trusted.
#[derive(Clone, PartialEq, Eq, Default, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClientTlsConfig {
    pub ca: Option<PathBuf>,
    /// The gateway's own certificate and its key, for upstreams that demand one.
    pub cert: Option<PathBuf>,
    pub key: Option<PathBuf>,
}

impl ClientTlsConfig {
    pub(crate) fn options(&self) -> TlsOptions {
        let identity = self.cert.clone().zip(self.key.clone());
        TlsOptions {
            dialing_identity: identity.map(|(cert, key)| Identity { cert, key }),
            trusted_ca: self.ca.clone(),
            ..TlsOptions::default()
        }
    }
}

/// A cluster of Quorate. Idempotency keys work with any etcd v3 cluster.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoreConfig {
    /// As `host:port`.
    pub endpoints: Vec<String>,
    #[serde(default, deserialize_with = "switch")]
    pub tls: Option<ClientTlsConfig>,
    pub user: Option<String>,
    /// Contains the password of `user`. Errors quote the configuration, so it must contain no
    /// secret.
    pub password_file: Option<PathBuf>,
}

/// A service behind the gateway.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UpstreamConfig {
    /// As `host:port`. All of them do the same work.
    pub hosts: Vec<String>,
    /// The hosts speak HTTP/2, as gRPC servers do. Otherwise, they speak HTTP/1.1.
    #[serde(default)]
    pub http2: bool,
    /// The hosts use TLS: `true`, or a table with files.
    #[serde(default, deserialize_with = "switch")]
    pub tls: Option<ClientTlsConfig>,
    /// A path that is requested from each host every second. A host that does not respond with a
    /// status from 200 to 399 gets no requests, unless most hosts fail.
    pub health: Option<String>,
    #[serde(default)]
    pub policy: Policy,
}

/// Which requests go to which upstream. The most specific route counts: first by host, then by the
/// length of the path.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RouteConfig {
    /// The name in the `Host` header, without a port. Without it, every name.
    pub host: Option<String>,
    /// The path and everything below it.
    #[serde(default = "root")]
    pub path: String,
    pub upstream: String,
    #[serde(default)]
    pub priority: Priority,
    /// All requests may be sent twice, also those whose method does not say so.
    #[serde(default)]
    pub idempotent: bool,
    /// Equal GET requests at the same time are sent once.
    #[serde(default)]
    pub coalesce: bool,
    /// Percentage of clients allowed on this route. Others get status 503.
    #[serde(default = "percent_default")]
    pub admit_percent: u8,
    /// What the upstream gets instead of the client's headers.
    #[serde(default)]
    pub request_headers: HeaderConfig,
    /// What clients get instead of the upstream's headers.
    #[serde(default)]
    pub response_headers: HeaderConfig,
    pub rate_limit: Option<RateLimitConfig>,
    /// POST and PATCH requests with an `Idempotency-Key` take effect once: `true`, or a table.
    #[serde(default, deserialize_with = "switch")]
    pub idempotency: Option<IdempotencyConfig>,
}

/// Headers that a route changes.
#[derive(Clone, PartialEq, Eq, Default, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HeaderConfig {
    /// Headers with these names have these values.
    pub set: BTreeMap<String, String>,
    pub remove: Vec<String>,
}

/// Counts requests under the rate limits of the store.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RateLimitConfig {
    pub domain: String,
    /// What describes a request, in the order of the rules.
    pub by: Vec<DescriptorConfig>,
    /// Refuses requests while the store does not respond. Otherwise, they are not limited then.
    #[serde(default)]
    pub strict: bool,
}

/// The key of a rule, and the header that contains the value. Without a header, the value is the
/// client's address.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DescriptorConfig {
    pub key: String,
    pub header: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct IdempotencyConfig {
    /// The header that identifies the caller. Different callers can use equal keys.
    pub caller: String,
    /// Refuses POST and PATCH requests without a key.
    pub required: bool,
}

impl Default for IdempotencyConfig {
    fn default() -> IdempotencyConfig {
        IdempotencyConfig { caller: "authorization".to_owned(), required: false }
    }
}

fn percent_default() -> u8 {
    100
}

fn root() -> String {
    "/".to_owned()
}

/// Why a configuration is not used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error(transparent)]
    Syntax(#[from] toml::de::Error),
    #[error("there is no `[[route]]`, so every request would be refused")]
    NoRoute,
    #[error("the route for `{path}` names the upstream `{upstream}`, which is not declared")]
    UnknownUpstream { path: String, upstream: String },
    #[error("the path `{0}` must begin with `/`, and have no segment `.` or `..`")]
    Path(String),
    #[error("the route for `{0}`: `admit_percent` must be from 0 to 100")]
    Percent(String),
    #[error("the route for `{path}` cannot set or remove the header `{name}`")]
    Header { path: String, name: String },
    #[error("`access_log`: {path}: {source}", path = path.display())]
    AccessLog { path: PathBuf, source: std::io::Error },
    #[error("two routes have the same host and the path `{0}`")]
    SameRoute(String),
    #[error("upstream `{upstream}`: `{host}` is not `host:port`")]
    Host { upstream: String, host: String },
    #[error("upstream `{0}` has no hosts")]
    NoHost(String),
    #[error("upstream `{upstream}`: {source}")]
    Policy { upstream: String, source: InvalidPolicy },
    #[error("the route for `{0}` needs a `[store]`, for its rate limit or its idempotency keys")]
    NoStore(String),
    #[error("`[store]`: set both `user` and `password_file`, or neither")]
    Login,
    #[error("`[store]`: `password_file`: {path}: {source}", path = path.display())]
    PasswordFile { path: PathBuf, source: std::io::Error },
    #[error("`[store]`: {0}")]
    Store(#[from] quorate_client::Error),
    #[error("upstream `{upstream}`: {source}")]
    Tls { upstream: String, source: Box<quorate_tls::TlsError> },
}

impl Config {
    /// Whether it differs from `started` in something that a running gateway cannot change.
    #[must_use]
    pub fn needs_restart(&self, started: &Config) -> bool {
        let fixed = |config: &Config| {
            (
                config.listen,
                config.admin,
                config.tls.clone(),
                config.connections_max,
                config.behind_proxy,
            )
        };
        fixed(self) != fixed(started)
    }

    /// Reads the text of a configuration file.
    ///
    /// # Errors
    /// The first mistake.
    pub fn parse(text: &str) -> Result<Config, ConfigError> {
        let config: Config = toml::from_str(text)?;
        for (name, upstream) in &config.upstreams {
            upstream.check(name)?;
        }
        if config.routes.is_empty() {
            return Err(ConfigError::NoRoute);
        }
        for (place, route) in config.routes.iter().enumerate() {
            if !route.path.starts_with('/') || plain(&route.path).is_none() {
                return Err(ConfigError::Path(route.path.clone()));
            }
            if !config.upstreams.contains_key(&route.upstream) {
                let path = route.path.clone();
                let upstream = route.upstream.clone();
                return Err(ConfigError::UnknownUpstream { path, upstream });
            }
            if config.store.is_none() && (route.rate_limit.is_some() || route.idempotency.is_some())
            {
                return Err(ConfigError::NoStore(route.path.clone()));
            }
            if route.admit_percent > 100 {
                return Err(ConfigError::Percent(route.path.clone()));
            }
            let is_same =
                |other: &RouteConfig| other.host == route.host && other.path == route.path;
            if config.routes[..place].iter().any(is_same) {
                return Err(ConfigError::SameRoute(route.path.clone()));
            }
        }
        Ok(config)
    }
}

impl UpstreamConfig {
    fn check(&self, name: &str) -> Result<(), ConfigError> {
        let upstream = name.to_owned();
        if self.hosts.is_empty() {
            return Err(ConfigError::NoHost(upstream));
        }
        if let Some(path) = self.health.as_ref().filter(|path| !path.starts_with('/')) {
            return Err(ConfigError::Path(path.clone()));
        }
        let is_address = |host: &str| {
            let authority = host.parse::<Authority>().ok().filter(|_| !host.contains('@'));
            authority.is_some_and(|authority| authority.port_u16().is_some())
        };
        if let Some(host) = self.hosts.iter().find(|host| !is_address(host)) {
            return Err(ConfigError::Host { upstream, host: host.clone() });
        }
        self.policy.check().map_err(|source| ConfigError::Policy { upstream, source })
    }
}

#[cfg(test)]
mod tests {
    use super::Config;

    #[test]
    fn mistakes_are_named() {
        let check = |rest: &str, expect: &str| {
            let text = format!("listen = \"127.0.0.1:0\"\n{rest}");
            let verdict =
                Config::parse(&text).err().map(|error| error.to_string()).unwrap_or_default();
            assert!(
                verdict.contains(expect) && verdict.is_empty() == expect.is_empty(),
                "{rest}: {verdict}"
            );
        };
        let good = "upstream.a.hosts = [\"127.0.0.1:1\"]\n[[route]]\nupstream = \"a\"\n";
        check(good, "");
        check("", "no `[[route]]`");
        check(&format!("{good}[[route]]\nupstream = \"a\""), "two routes");
        check(&good.replace("upstream = \"a\"", "upstream = \"b\""), "`b`, which is not declared");
        check(&good.replace("127.0.0.1:1", "127.0.0.1"), "is not `host:port`");
        check(&good.replace("\"127.0.0.1:1\"", ""), "has no hosts");
        check(
            &good.replace("upstream = \"a\"", "upstream = \"a\"\npath = \"x\""),
            "must begin with `/`",
        );
        check(&format!("upstream.a.health = \"x\"\n{good}"), "must begin with `/`");
        check(
            &format!("upstream.a.policy.attempt_timeout_ms = 0\n{good}"),
            "upstream `a`: `attempt_timeout_ms`",
        );
        check(&format!("{good}admit_percent = 101"), "from 0 to 100");
        check(&format!("access_log = 1\n{good}"), "the path of a file");
        check(&format!("ports = 1\n{good}"), "unknown field");
        check(&format!("{good}idempotency = true"), "needs a `[store]`");
        check(&format!("store.endpoints = [\"127.0.0.1:1\"]\n{good}idempotency = true"), "");
    }
}
