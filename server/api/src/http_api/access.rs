//! Protects the HTTP API from web pages: checks the host name that a page uses for this node, and
//! the origin of the page.
//!
//! Pages must be allowed to use this node ([`quorate_http::is_from_web_page`] says why). [`check`]
//! also rejects reads of data with foreign host names on the same machine. With TLS, the
//! certificate does that.

use http::{HeaderMap, HeaderValue, Request, header};
use quorate_front_end::options::ServerOptions;
use quorate_front_end::server::Server;
use quorate_http::{ErrorCode, host_name, is_from_own_page, is_same_origin, may_be_rebound};
use std::net::IpAddr;

const ALL: &str = "*";
const METHODS: HeaderValue = HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE");
const HEADERS: HeaderValue = HeaderValue::from_static("accept, content-type, authorization");

/// Rejects a request with a host name that does not belong to this node, or from a page that may
/// not use it. `client` is the address of the client. `is_advertised` says whether the node has a
/// host name in its own URLs.
///
/// # Errors
/// The code and the text for the client.
pub(super) fn check<B>(
    options: &ServerOptions,
    client: IpAddr,
    request: &Request<B>,
    is_advertised: impl Fn(&str) -> bool,
) -> Result<(), (ErrorCode, String)> {
    let host = host_name(request);
    // No other site can send a page under a name that the operator has given to this node.
    let is_named = || {
        options.host_whitelist.iter().flatten().any(|listed| listed == host) || is_advertised(host)
    };
    let is_own = match &options.host_whitelist {
        Some(listed) => holds(listed, host),
        None => !may_be_rebound(client, request) || is_named(),
    };
    if options.tls.is_none() && !is_own {
        let text = format!(
            "the host name {host:?} is not in this node's --host-whitelist. Add it there, or use TLS. The list prevents DNS \
             rebinding attacks by web pages (CVE-2018-5702)."
        );
        return Err((ErrorCode::UnknownHost, text));
    }
    if request.headers().contains_key(header::ORIGIN)
        && allowed_origin(options, request.headers()).is_none()
        && !is_from_own_page(options.tls.is_some(), request)
        && !(is_same_origin(options.tls.is_some(), request) && is_named())
    {
        let text = "web pages may not use this node: add the page's origin to --cors";
        return Err((ErrorCode::WebPageRefused, text.to_owned()));
    }
    Ok(())
}

/// Whether the node announces this host to its clients or its peers.
pub(super) fn is_advertised(server: &Server, host: &str) -> bool {
    let metadata = server.handle.metadata();
    let Some(me) = metadata.present.get(&server.handle.node_id()) else { return false };
    let mut urls =
        me.client_urls.iter().chain(&me.peer_urls).filter_map(|url| url.parse::<http::Uri>().ok());
    urls.any(|url| url.host().is_some_and(|name| name.eq_ignore_ascii_case(host)))
}

/// The origin that may read the response, if any.
pub(super) fn allowed_origin(options: &ServerOptions, headers: &HeaderMap) -> Option<HeaderValue> {
    let listed = options.cors.as_ref()?;
    if holds(listed, ALL) {
        return Some(HeaderValue::from_static(ALL));
    }
    let origin = headers.get(header::ORIGIN)?;
    let is_allowed = origin.to_str().is_ok_and(|origin| holds(listed, origin));
    is_allowed.then(|| origin.clone())
}

/// Allows pages from `origin` to read the response.
pub(super) fn allow(origin: HeaderValue, headers: &mut HeaderMap) {
    headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, METHODS);
    headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, HEADERS);
}

/// An empty list contains everything, as in etcd.
fn holds(list: &[String], name: &str) -> bool {
    list.is_empty() || list.iter().any(|listed| listed == ALL || listed == name)
}

#[cfg(test)]
mod tests {
    use super::allowed_origin;
    use http::Request;
    use quorate_front_end::options::ServerOptions;

    fn options(cors: Option<&[&str]>, hosts: Option<&[&str]>) -> ServerOptions {
        let owned = |list: &[&str]| list.iter().map(ToString::to_string).collect();
        ServerOptions {
            cors: cors.map(owned),
            host_whitelist: hosts.map(owned),
            ..ServerOptions::default()
        }
    }

    #[test]
    fn a_node_accepts_its_own_host_names() {
        let check = |list: Option<&[&str]>, client: &str, host: &str, expect: bool| {
            let request =
                Request::get("/v1/status").header("host", host).body(()).expect("a request");
            let client = client.parse().expect("an address");
            let checked = super::check(&options(None, list), client, &request, |_| false);
            assert_eq!(checked.is_ok(), expect, "{list:?} {client} {host}");
        };
        check(Some(&["*"]), "::1", "any:1", true);
        check(Some(&[]), "::1", "any:1", true);
        check(Some(&["a", "b"]), "::1", "b:2379", true);
        check(Some(&["a", "b"]), "10.0.0.1", "c:2379", false);
        check(Some(&["a"]), "::1", "", false);
        check(None, "10.0.0.1", "any:1", true);
        let health = Request::get("/health").header("host", "any:1").body(()).expect("a request");
        assert!(
            super::check(&options(None, None), [127, 0, 0, 1].into(), &health, |_| false).is_ok()
        );
        for client in ["127.0.0.1", "::1", "::ffff:127.0.0.1"] {
            check(None, client, "any:1", false);
            for host in ["localhost:1", "LOCALHOST", "127.0.0.1:2379", "[::1]:2379", "10.0.0.1", ""]
            {
                check(None, client, host, true);
            }
        }
    }

    #[test]
    fn only_listed_pages_may_use_a_node() {
        let check = |list: Option<&[&str]>,
                     origin: Option<&str>,
                     expect: Result<Option<&str>, ()>| {
            let mut request = Request::new(());
            origin.map(|origin| {
                request.headers_mut().insert("origin", origin.parse().expect("a value"))
            });
            let options = options(list, None);
            let allowed = allowed_origin(&options, request.headers());
            let allowed = allowed.as_ref().map(|value| value.to_str().expect("text"));
            request.headers_mut().insert("host", "10.0.0.9:2379".parse().expect("a value"));
            let checked = super::check(&options, [10, 0, 0, 1].into(), &request, |_| false);
            assert_eq!(checked.map(|()| allowed).map_err(|_| ()), expect, "{list:?} {origin:?}");
        };
        check(None, None, Ok(None));
        check(None, Some("http://a"), Err(()));
        check(None, Some("null"), Err(()));
        check(None, Some("http://10.0.0.9:2379"), Ok(None));
        check(None, Some("https://10.0.0.9:2379"), Err(()));
        check(None, Some("http://10.0.0.9:8080"), Err(()));
        check(Some(&["*"]), None, Ok(Some("*")));
        check(Some(&["*"]), Some("http://a"), Ok(Some("*")));
        check(Some(&["http://a"]), Some("http://a"), Ok(Some("http://a")));
        check(Some(&["http://a"]), Some("http://b"), Err(()));
        check(Some(&["http://a"]), None, Ok(None));
    }

    #[test]
    fn a_page_of_the_node_may_have_a_name_that_the_operator_has_chosen() {
        let is_allowed = |list: Option<&[&str]>, host: &str, origin: &str| {
            let request =
                Request::post("/v3/kv/put").header("host", host).header("origin", origin).body(());
            super::check(
                &options(None, list),
                [10, 0, 0, 1].into(),
                &request.expect("a request"),
                |host| host == "db",
            )
            .is_ok()
        };
        assert!(
            is_allowed(None, "db:1", "http://db:1")
                && is_allowed(Some(&["alias"]), "alias:1", "http://alias:1")
        );
        assert!(
            !is_allowed(None, "db:1", "http://db:2") && !is_allowed(None, "db:1", "http://other:1")
        );
        assert!(
            !is_allowed(None, "other:1", "http://other:1")
                && !is_allowed(Some(&["*"]), "other:1", "http://other:1")
        );
    }
}
