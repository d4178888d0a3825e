//! The settings of a client.

use std::time::Duration;

use quorate_tls::TlsOptions;
use tonic::transport::Endpoint;

use crate::Error;

/// How to distribute calls among the endpoints.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Routing {
    /// Use one endpoint until it fails.
    #[default]
    Sticky,
    /// Start each call with the next endpoint.
    RoundRobin,
}

/// A name and a password to log in with.
#[derive(Clone)]
pub struct User {
    pub name: String,
    pub password: String,
}

impl std::fmt::Debug for User {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("User").field("name", &self.name).finish_non_exhaustive()
    }
}

/// Change the public fields before [`crate::Client::connect`].
#[derive(Clone, Debug)]
pub struct Config {
    /// `host:port`, `http://host:port`, `https://host:port`, `unix://path` or `unixs://path` each;
    /// at least one.
    pub endpoints: Vec<String>,
    pub routing: Routing,
    /// The time limit for a call, including retries.
    pub timeout: Duration,
    /// The time limit for connecting to one endpoint.
    pub connect_timeout: Duration,
    /// The keyspace of all calls; `None` is the default one.
    pub keyspace: Option<String>,
    /// A token of an earlier session, so that reads are never older than what that session saw.
    pub session: Option<String>,
    /// Whether to repeat a write without a response. Servers with numbered writes apply it once.
    /// With other servers, it is sent only once.
    pub exactly_once: bool,
    /// Whether to repeat a call if the only endpoint responds that it cannot reach a majority.
    pub waits_for_majority: bool,
    /// TLS options. With them, endpoints without a scheme mean `https://`. Without them, `https://`
    /// endpoints are verified with the system's authorities.
    pub tls: Option<TlsOptions>,
    /// The user to log in with, if access control is enabled.
    pub user: Option<User>,
}

impl Config {
    /// The default settings for these endpoints.
    pub fn new<E: Into<String>>(endpoints: impl IntoIterator<Item = E>) -> Self {
        Config {
            endpoints: endpoints.into_iter().map(Into::into).collect(),
            routing: Routing::default(),
            timeout: Duration::from_secs(5),
            connect_timeout: Duration::from_secs(2),
            keyspace: None,
            session: None,
            exactly_once: true,
            waits_for_majority: true,
            tls: None,
            user: None,
        }
    }
}

/// The interval of pings on a connection with open calls. etcd disconnects clients that ping more
/// often than every 5 s.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Parses an endpoint. `scheme` is for those without one.
pub(crate) fn endpoint(
    text: &str,
    scheme: &str,
    connect_timeout: Duration,
) -> Result<Endpoint, Error> {
    let bad = || Error::BadEndpoint { endpoint: text.to_owned() };
    // A channel opens a Unix socket by itself only without TLS.
    let text = quorate_tls::socket_url(text).filter(|url| url.starts_with("https")).unwrap_or(text);
    let uri = if text.contains("://") { text.to_owned() } else { format!("{scheme}://{text}") };
    let endpoint = Endpoint::from_shared(uri).map_err(|_| bad())?;
    let is_known = matches!(endpoint.uri().scheme_str(), Some("http" | "https"));
    if quorate_tls::unix_path(text).is_none() && (!is_known || endpoint.uri().port().is_none()) {
        return Err(bad());
    }
    Ok(endpoint
        .connect_timeout(connect_timeout)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    fn check(text: &str, expect: Option<&str>) {
        let found =
            super::endpoint(text, "http", Duration::from_secs(1)).ok().map(|e| e.uri().to_string());
        assert_eq!(found.as_deref(), expect, "{text}");
    }

    #[test]
    fn endpoints_are_host_and_port() {
        check("127.0.0.1:2379", Some("http://127.0.0.1:2379/"));
        check("http://db.example:1", Some("http://db.example:1/"));
        check("https://db.example:1", Some("https://db.example:1/"));
        check("[::1]:2379", Some("http://[::1]:2379/"));
        check("localhost", None);
        check("ftp://x:1", None);
        check("", None);
        check("a b:1", None);
    }
}
