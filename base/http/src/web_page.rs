//! Recognizes the requests of web pages, for servers that no page may use.
//!
//! **Problem.** A page that somebody opens in a browser can send requests to all addresses that the
//! browser reaches, so also to a server on the same machine. The browser keeps the response from
//! the page, but the write has happened. With DNS rebinding, a page can make its own host name
//! point to this machine, so that the browser treats both as the same origin. **Idea.** Browsers
//! name the origin of the page in each request that can change something. They do not name it in
//! reads from the same origin, so reads of data need a host name that no page can have.

use http::uri::Authority;
use http::{Method, Request, header};
use std::net::IpAddr;

/// Whether a web page may have sent the request to a server on the same machine as the browser.
pub fn is_from_web_page<B>(client: IpAddr, request: &Request<B>) -> bool {
    request.headers().contains_key(header::ORIGIN) || may_be_rebound(client, request)
}

/// Whether a page may read data with this request, after DNS rebinding. Browsers do not name the
/// page in such requests.
pub fn may_be_rebound<B>(client: IpAddr, request: &Request<B>) -> bool {
    let path = request.uri().path();
    let reads_data = [Method::GET, Method::HEAD].contains(request.method())
        && path != "/version"
        && !is_for_monitoring(path);
    client.to_canonical().is_loopback() && reads_data && !is_local(host_name(request))
}

/// Whether a page of this server has sent the request. Without TLS, the page must have used an
/// address or `localhost`: the owner of any other name could first send a page, and then let the
/// name point to this server.
pub fn is_from_own_page<B>(has_tls: bool, request: &Request<B>) -> bool {
    is_same_origin(has_tls, request) && (has_tls || is_local(host_name(request)))
}

/// Whether the request comes from a page with the scheme, the host and the port that it is sent to.
#[must_use]
pub fn is_same_origin<B>(has_tls: bool, request: &Request<B>) -> bool {
    let origin = request.headers().get(header::ORIGIN).and_then(|origin| origin.to_str().ok());
    let scheme = if has_tls { "https://" } else { "http://" };
    origin.and_then(|origin| origin.strip_prefix(scheme)) == Some(host(request))
}

/// Whether the page at `path` has metrics or the result of a health check, but no stored data.
#[must_use]
pub fn is_for_monitoring(path: &str) -> bool {
    let first = path.trim_start_matches('/').split('/').next();
    first.is_some_and(|first| ["metrics", "health", "livez", "readyz"].contains(&first))
}

/// The host name in the request, without its port.
pub fn host_name<B>(request: &Request<B>) -> &str {
    without_port(host(request))
}

/// The host name in the request, with its port.
fn host<B>(request: &Request<B>) -> &str {
    let named = request.headers().get(header::HOST).and_then(|host| host.to_str().ok());
    named.or_else(|| request.uri().authority().map(Authority::as_str)).unwrap_or_default()
}

/// Whether a page cannot have this host name.
fn is_local(host: &str) -> bool {
    host.is_empty() || host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok()
}

fn without_port(host: &str) -> &str {
    if let Some((host, _)) = host.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        return host;
    }
    match host.rsplit_once(':') {
        Some((name, port))
            if port.bytes().all(|digit| digit.is_ascii_digit()) && !name.contains(':') =>
        {
            name
        }
        _ => host,
    }
}

#[cfg(test)]
mod tests {
    use super::{is_from_own_page, without_port};
    use http::Request;

    #[test]
    fn hosts_without_their_ports() {
        let check = |host, expect| assert_eq!(without_port(host), expect, "{host}");
        check("a.example:2379", "a.example");
        check("a.example", "a.example");
        check("[::1]:2379", "::1");
        check("::1", "::1");
        check("", "");
    }

    #[test]
    fn own_pages_have_a_name_that_cannot_be_rebound() {
        let check = |has_tls, origin: &str, host: &str, expect| {
            let request = Request::post("/").header("origin", origin).header("host", host);
            let request = request.body(()).expect("a request");
            assert_eq!(is_from_own_page(has_tls, &request), expect, "{origin} {host}");
        };
        check(false, "http://127.0.0.1:2379", "127.0.0.1:2379", true);
        check(false, "http://[::1]:2379", "[::1]:2379", true);
        check(false, "http://127.0.0.1:8080", "127.0.0.1:2379", false);
        check(false, "http://a.example:2379", "a.example:2379", false);
        check(true, "https://a.example:2379", "a.example:2379", true);
        check(true, "http://a.example:2379", "a.example:2379", false);
        check(false, "null", "", false);
    }
}
