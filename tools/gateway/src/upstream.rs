//! A service behind the gateway: the connections to its hosts, and what its policies have learned.

use crate::body::Body;
use crate::config::{ClientTlsConfig, ConfigError, UpstreamConfig};
use http::header::HOST;
use http::uri::{PathAndQuery, Scheme};
use http::{Method, Request, Response, Uri, Version};
use quorate_http::{HttpError, Pool};
use quorate_resilience::driver::Caller;
use quorate_resilience::{Operation, Target};
use quorate_types::Histogram;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// From 1 ms to 8 s.
const LATENCY_BOUNDS: usize = 14;

pub(crate) struct Upstream {
    pub(crate) caller: Caller,
    pub(crate) config: UpstreamConfig,
    pool: Pool<Body>,
    /// From the request to the head of the response, with all attempts.
    pub(crate) latency: Histogram,
    /// For operations and targets. Nobody else knows which paths are counted together.
    hashes: RandomState,
}

impl Upstream {
    /// Creates an upstream. If `old` has the same connections, it keeps them, and all that its
    /// policies have learned.
    pub(crate) fn new(
        name: &str,
        new: &UpstreamConfig,
        old: Option<&Arc<Upstream>>,
    ) -> Result<Arc<Upstream>, ConfigError> {
        let hosts: Vec<Arc<str>> = new.hosts.iter().map(|host| Arc::from(host.as_str())).collect();
        let harmful = |source| ConfigError::Policy { upstream: name.to_owned(), source };
        let has_same_connections =
            |old: &&Arc<Upstream>| (old.config.http2, &old.config.tls) == (new.http2, &new.tls);
        if let Some(old) = old.filter(has_same_connections) {
            old.caller.upstream().set(new.policy.clone(), &hosts).map_err(harmful)?;
            return Ok(old.clone());
        }
        let tls = new.tls.as_ref().map(ClientTlsConfig::options);
        let invalid =
            |source| ConfigError::Tls { upstream: name.to_owned(), source: Box::new(source) };
        let pool = Pool::new(tls.as_ref(), new.http2, CONNECT_TIMEOUT).map_err(invalid)?;
        Ok(Arc::new(Upstream {
            caller: Caller::new(new.policy.clone(), &hosts, seed()).map_err(harmful)?,
            config: new.clone(),
            pool,
            latency: Histogram::new(Duration::from_millis(1), LATENCY_BOUNDS),
            hashes: RandomState::new(),
        }))
    }

    /// Which requests fail together: those with the same method and path, where all ids are equal.
    pub(crate) fn operation(&self, method: &Method, path: &str) -> Operation {
        let mut hasher = self.hashes.build_hasher();
        hasher.write(method.as_str().as_bytes());
        for segment in path.split('/') {
            hasher.write(if is_id(segment) { b"*" } else { segment.as_bytes() });
            hasher.write_u8(b'/');
        }
        Operation(hasher.finish())
    }

    /// Which requests repeat each other: those with the same method and the same URL, including its
    /// host and query.
    pub(crate) fn target<B>(&self, request: &Request<B>) -> Target {
        Target(self.hashes.hash_one((request.method(), request.headers().get(HOST), request.uri())))
    }

    /// Sends a request to one of the hosts.
    ///
    /// # Errors
    /// If there is no response.
    pub(crate) fn request(
        &self,
        host: &str,
        mut request: Request<Body>,
    ) -> impl Future<Output = Result<Response<Body>, HttpError>> + use<> {
        let scheme = if self.config.tls.is_some() { Scheme::HTTPS } else { Scheme::HTTP };
        let path = request
            .uri()
            .path_and_query()
            .cloned()
            .unwrap_or_else(|| PathAndQuery::from_static("/"));
        let uri = Uri::builder().scheme(scheme).authority(host).path_and_query(path).build();
        *request.uri_mut() = uri.expect("hosts and paths were checked");
        *request.version_mut() = if self.config.http2 { Version::HTTP_2 } else { Version::HTTP_11 };
        let response = self.pool.request(request);
        async { Ok(response.await?.map(Body::streamed)) }
    }
}

/// Whether a segment of a path is the id of something: at least every fourth character is a digit.
/// So `42`, `order-17` and UUIDs are ids, and `shop.v1.Orders` is none.
fn is_id(segment: &str) -> bool {
    let digits = segment.bytes().filter(u8::is_ascii_digit).count();
    digits > 0 && digits * 4 >= segment.len()
}

/// Gateways in front of the same upstreams must not make the same random choices.
fn seed() -> u64 {
    getrandom::u64().unwrap_or_else(|_| u64::from(std::process::id()))
}

#[cfg(test)]
mod tests {
    use super::Upstream;
    use crate::config::UpstreamConfig;
    use http::Method;

    #[test]
    fn requests_that_differ_only_in_ids_are_one_operation() {
        let config: UpstreamConfig = toml::from_str("hosts = [\"127.0.0.1:1\"]").expect("valid");
        let upstream = Upstream::new("a", &config, None).expect("valid");
        let check = |left: &str, right: &str, expect: bool| {
            let of = |path| upstream.operation(&Method::GET, path);
            assert_eq!(of(left) == of(right), expect, "{left} {right}");
        };
        check("/users/123", "/users/7", true);
        check("/users/f47ac10b-58cc-4372-a567-0e02b2c3d479/cart", "/users/7/cart", true);
        check("/users/123", "/orders/123", false);
        check("/users/123", "/users", false);
        check("/shop.v1.Orders/Get", "/shop.v1.Reports/Get", false);
        check("/a/bc", "/ab/c", false);
        assert_ne!(upstream.operation(&Method::POST, "/a"), upstream.operation(&Method::GET, "/a"));
    }
}
