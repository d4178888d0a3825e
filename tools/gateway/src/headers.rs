//! Headers that a proxy removes, adds and reads (RFC 9110, section 7.6).
//!
//! **Invariant.** This module alone decides what happens to a header, for all versions of HTTP.

use crate::body::Body;
use http::header::{
    CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, COOKIE, HOST, HeaderName, PROXY_AUTHENTICATE,
    PROXY_AUTHORIZATION, TE, TRAILER, TRANSFER_ENCODING, UPGRADE,
};
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, Version};
use quorate_resilience::{Outcome, Priority};
use std::net::IpAddr;
use std::time::Duration;

/// How long the caller will still wait, in milliseconds. gRPC has its own header.
const REQUEST_TIMEOUT: HeaderName = HeaderName::from_static("request-timeout-ms");
const GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");
pub(crate) const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
pub(crate) const PRIORITY: HeaderName = HeaderName::from_static("priority");

/// These describe one connection, and not the message. The first ones of [`KnownHeader`], in the
/// same order.
static HOP_BY_HOP: [HeaderName; 9] = [
    CONNECTION,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
    PROXY_AUTHENTICATE,
    PROXY_AUTHORIZATION,
    TE,
    TRAILER,
    TRANSFER_ENCODING,
    UPGRADE,
];

/// How many headers a request gets on its way: the time that is left, and those of [`forward`].
const ADDED: usize = 5;

/// The headers that a proxy does something with.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum KnownHeader {
    Connection,
    KeepAlive,
    ProxyConnection,
    ProxyAuthenticate,
    ProxyAuthorization,
    Te,
    Trailer,
    TransferEncoding,
    Upgrade,
    ContentLength,
    ContentType,
    Cookie,
    /// Anything else that says who the client is: see [`is_claim`].
    Claim,
    ForwardedFor,
    ForwardedHost,
    ForwardedProto,
    GrpcStatus,
    Host,
    IdempotencyKey,
    Priority,
    RetryAfter,
    Timeout,
}

/// Which of the known headers a message has. Most have few of them, and looking through all names
/// once costs less than looking for each one.
#[derive(Clone, Copy, Default)]
pub(crate) struct Present(u32);

impl Present {
    pub(crate) fn of(headers: &HeaderMap) -> Present {
        Present(headers.keys().fold(0, |all, name| {
            all | known_lowercase(name.as_str().as_bytes()).map_or(0, KnownHeader::bit)
        }))
    }

    pub(crate) fn has(self, header: KnownHeader) -> bool {
        self.0 & header.bit() != 0
    }
}

impl KnownHeader {
    fn bit(self) -> u32 {
        1 << self as u32
    }

    /// Whether it describes one connection, and not the message.
    pub(crate) fn is_hop_by_hop(self) -> bool {
        (self as usize) < HOP_BY_HOP.len()
    }

    /// Whether it says who the client is, or how it is connected. Only proxies know that.
    fn is_claim(self) -> bool {
        matches!(
            self,
            KnownHeader::Claim
                | KnownHeader::ForwardedFor
                | KnownHeader::ForwardedHost
                | KnownHeader::ForwardedProto
        )
    }
}

/// The name may have capital letters.
pub(crate) fn known(name: &str) -> Option<KnownHeader> {
    known_lowercase(name.to_ascii_lowercase().as_bytes())
}

fn known_lowercase(name: &[u8]) -> Option<KnownHeader> {
    Some(match name {
        b"connection" => KnownHeader::Connection,
        b"keep-alive" => KnownHeader::KeepAlive,
        b"proxy-connection" => KnownHeader::ProxyConnection,
        b"proxy-authenticate" => KnownHeader::ProxyAuthenticate,
        b"proxy-authorization" => KnownHeader::ProxyAuthorization,
        b"te" => KnownHeader::Te,
        b"trailer" => KnownHeader::Trailer,
        b"transfer-encoding" => KnownHeader::TransferEncoding,
        b"upgrade" => KnownHeader::Upgrade,
        b"content-length" => KnownHeader::ContentLength,
        b"content-type" => KnownHeader::ContentType,
        b"cookie" => KnownHeader::Cookie,
        b"host" => KnownHeader::Host,
        b"retry-after" => KnownHeader::RetryAfter,
        b"x-forwarded-host" => KnownHeader::ForwardedHost,
        b"x-forwarded-for" => KnownHeader::ForwardedFor,
        b"x-forwarded-proto" => KnownHeader::ForwardedProto,
        b"grpc-status" => KnownHeader::GrpcStatus,
        b"idempotency-key" => KnownHeader::IdempotencyKey,
        b"priority" => KnownHeader::Priority,
        b"grpc-timeout" | b"request-timeout-ms" => KnownHeader::Timeout,
        _ if is_claim(name) => KnownHeader::Claim,
        _ => return None,
    })
}

/// `Forwarded`, `X-Real-IP` and `X-Forwarded-…`. Many services read `_` in a name like `-`.
fn is_claim(name: &[u8]) -> bool {
    let is = |name: &[u8], claim: &[u8]| {
        let plain = |byte: &u8| if *byte == b'_' { b'-' } else { byte.to_ascii_lowercase() };
        name.len() == claim.len() && name.iter().map(plain).eq(claim.iter().copied())
    };
    const PREFIX: &[u8] = b"x-forwarded";
    match name.first() {
        Some(b'x' | b'X') => {
            is(name, b"x-real-ip")
                || name.get(..PREFIX.len()).is_some_and(|start| is(start, PREFIX))
        }
        Some(b'f' | b'F') => is(name, b"forwarded"),
        _ => false,
    }
}

/// The sender of a request, and how it is connected.
#[derive(Clone, Debug)]
pub(crate) struct Origin {
    pub(crate) address: HeaderValue,
    pub(crate) has_tls: bool,
    /// It is a trusted proxy. Otherwise, what a client claims about itself is removed.
    pub(crate) is_proxy: bool,
}

impl Origin {
    /// Adds the forwarding headers for the upstream. `present` are the claims of a proxy before the
    /// gateway, which stay, and `earlier` the addresses that this proxy has named.
    fn add_forwarding_headers(
        &self,
        host: &[u8],
        present: Present,
        earlier: &[&[u8]],
        mut put: impl FnMut(HeaderName, &[u8]),
    ) {
        if !present.has(KnownHeader::ForwardedHost) && !host.is_empty() {
            put(FORWARDED_HOST, host);
        }
        if !present.has(KnownHeader::ForwardedProto) {
            put(FORWARDED_PROTO, if self.has_tls { b"https" } else { b"http" });
        }
        if earlier.is_empty() {
            put(FORWARDED_FOR, self.address.as_bytes());
        } else {
            put(FORWARDED_FOR, &[earlier, &[self.address.as_bytes()]].concat().join(&b", "[..]));
        }
    }

    /// The address of the client, also if a proxy named it.
    pub(crate) fn client<'a>(&'a self, headers: &'a HeaderMap) -> &'a [u8] {
        let named = headers.get_all(FORWARDED_FOR).iter().next_back().filter(|_| self.is_proxy);
        named.and_then(|named| last_address(named.as_bytes())).unwrap_or(self.address.as_bytes())
    }

    /// Removes what a client claims about itself.
    pub(crate) fn check(&self, headers: &mut HeaderMap) {
        if self.is_proxy {
            return;
        }
        let is_claim = |name: &&HeaderName| {
            known_lowercase(name.as_str().as_bytes()).is_some_and(KnownHeader::is_claim)
        };
        let claims: Vec<HeaderName> = headers.keys().filter(is_claim).cloned().collect();
        claims.iter().for_each(|name| drop(headers.remove(name)));
    }
}

/// The address in `X-Forwarded-For` that the last proxy added. Clients can choose the ones before
/// it.
fn last_address(addresses: &[u8]) -> Option<&[u8]> {
    let last = addresses.rsplit(|byte| *byte == b',').next()?.trim_ascii();
    str::from_utf8(last).ok()?.parse::<IpAddr>().ok().map(|_| last)
}

/// Whether a request says once for which host it is, as HTTP/1.1 demands (RFC 9112, section 3.2).
pub(crate) fn has_host<B>(request: &Request<B>) -> bool {
    let mut hosts = request.headers().get_all(HOST).iter();
    match (hosts.next(), hosts.next()) {
        (Some(host), None) => {
            let host = host.to_str().ok().filter(|host| !host.contains('@'));
            host.is_some_and(|host| host.parse::<Authority>().is_ok())
        }
        (None, None) => match request.version() {
            Version::HTTP_2 => request.uri().authority().is_some(),
            version => version < Version::HTTP_11,
        },
        _ => false,
    }
}

/// Makes sure that everybody sees the same end of a response. Returns whether it is clear. Equal
/// lengths become one (RFC 9110, section 8.6).
pub(crate) fn end(response: &mut Response<Body>, present: Present) -> bool {
    let mut length = None;
    let mut count = 0;
    let values = response.headers().get_all(CONTENT_LENGTH).iter();
    for part in values.flat_map(|value| value.as_bytes().split(|byte| *byte == b',')) {
        let Some(part) = content_length(part.trim_ascii()) else { return false };
        if *length.get_or_insert(part) != part {
            return false;
        }
        count += 1;
    }
    if let (Some(length), 2..) = (length, count) {
        response.headers_mut().insert(CONTENT_LENGTH, length.into());
    }
    if !present.has(KnownHeader::TransferEncoding) {
        return true;
    }

    // The library has removed `Content-Length`. With another coding, it would read until the
    // service closes the connection, which may never happen.
    let mut codings = response.headers().get_all(TRANSFER_ENCODING).iter();
    let (Some(coding), None) = (codings.next(), codings.next()) else { return false };
    coding.as_bytes().eq_ignore_ascii_case(b"chunked")
}

/// The value of `Content-Length`. `None` if it is invalid.
fn content_length(value: &[u8]) -> Option<u64> {
    let text = str::from_utf8(value).ok().filter(|text| text.bytes().all(|it| it.is_ascii_digit()));
    text?.parse().ok()
}

/// Removes what belongs to one connection. Returns what is left.
pub(crate) fn remove_hop_by_hop(headers: &mut HeaderMap, present: Present) -> Present {
    const ALL: u32 = (1 << HOP_BY_HOP.len()) - 1;
    if present.0 & ALL == 0 {
        return present;
    }
    // gRPC clients announce with it that they read trailers.
    let reads_trailers =
        present.has(KnownHeader::Te) && headers.get(TE).is_some_and(|value| value == "trailers");
    let has_named = present.has(KnownHeader::Connection) && remove_named(headers);
    for (_, name) in
        HOP_BY_HOP.iter().enumerate().filter(|(position, _)| present.0 & 1 << position != 0)
    {
        headers.remove(name);
    }
    if reads_trailers {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }
    if has_named { Present::of(headers) } else { Present(present.0 & !ALL) }
}

/// Removes the headers that `Connection` names. Returns whether there are any.
fn remove_named(headers: &mut HeaderMap) -> bool {
    // Some are options, and not headers. `Keep-Alive` is removed anyway. A request without `Host`
    // would be invalid.
    let is_skipped =
        |name: &str| ["keep-alive", "close", "host"].iter().any(|it| name.eq_ignore_ascii_case(it));
    let values = headers.get_all(CONNECTION).iter().filter_map(|value| value.to_str().ok());
    let mut names: Vec<HeaderName> = Vec::new();
    for value in values.filter(|value| !is_skipped(value)) {
        let named = value.split(',').map(str::trim).filter(|name| !is_skipped(name));
        names.extend(named.filter_map(|name| name.parse::<HeaderName>().ok()));
    }
    names.iter().for_each(|name| drop(headers.remove(name)));
    !names.is_empty()
}

/// Prepares the headers of a request for an upstream.
pub(crate) fn forward<B>(request: &mut Request<B>, present: Present, client: &Origin) {
    // A host in the URI decides, as in the choice of the route. In HTTP/2, it is always there.
    let without_user = |host: &str| HeaderValue::from_str(host.rsplit('@').next()?).ok();
    let host = request.uri().authority().and_then(|host| without_user(host.as_str()));
    let headers = request.headers_mut();
    let present = remove_hop_by_hop(headers, present);
    headers.reserve(ADDED);
    host.map(|host| headers.insert(HOST, host));
    let host = headers.get(HOST).cloned();
    let earlier: Vec<HeaderValue> = headers.get_all(FORWARDED_FOR).iter().cloned().collect();
    let earlier: Vec<&[u8]> = earlier.iter().map(HeaderValue::as_bytes).collect();
    client.add_forwarding_headers(
        host.as_ref().map_or(b"", HeaderValue::as_bytes),
        present,
        &earlier,
        |name, value| {
            HeaderValue::from_bytes(value)
                .into_iter()
                .for_each(|value| drop(headers.insert(&name, value)));
        },
    );
    // HTTP/2 may split the cookies, HTTP/1.1 may not (RFC 9113, section 8.2.3).
    if present.has(KnownHeader::Cookie) && headers.get_all(COOKIE).iter().nth(1).is_some() {
        let cookies: Vec<&[u8]> =
            headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
        if let Ok(joined) = HeaderValue::from_bytes(&cookies.join(&b"; "[..])) {
            headers.insert(COOKIE, joined);
        }
    }
}

pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// How long the caller will still wait, if the request says so.
pub(crate) fn time_left(headers: &HeaderMap) -> Option<Duration> {
    if let Some(value) = headers.get(GRPC_TIMEOUT) {
        return grpc_timeout(value.to_str().ok()?);
    }
    headers.get(REQUEST_TIMEOUT)?.to_str().ok()?.parse().ok().map(Duration::from_millis)
}

/// A number of at most eight digits and a unit.
fn grpc_timeout(text: &str) -> Option<Duration> {
    let digits = text.len().checked_sub(1).filter(|digits| (1..=8).contains(digits))?;
    let (number, unit) = text.split_at_checked(digits)?;
    let number: u32 = number.parse().ok()?;
    let unit = match unit {
        "H" => Duration::from_secs(3600),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    Some(unit * number)
}

/// Says how long the gateway will wait.
pub(crate) fn set_time_left(headers: &mut HeaderMap, left: Duration, is_grpc: bool) {
    let ms = left.as_millis().max(1);
    if is_grpc {
        // Larger numbers of milliseconds have too many digits.
        let value = if ms < 100_000_000 { format!("{ms}m") } else { format!("{}S", ms / 1_000) };
        let value = HeaderValue::try_from(value).expect("digits and a letter are valid");
        headers.insert(GRPC_TIMEOUT, value);
    } else {
        headers.insert(REQUEST_TIMEOUT, HeaderValue::from(ms as u64));
    }
}

/// The priority of a request: that of its route, or a lower one if the client does not wait for the
/// response (RFC 9218).
pub(crate) fn priority(value: Option<&str>, route: Priority) -> Priority {
    let urgency = value
        .unwrap_or_default()
        .split(',')
        .find_map(|part| part.trim().strip_prefix("u=")?.parse::<u8>().ok());
    match urgency {
        Some(6..) => Priority::Background,
        _ => route,
    }
}

/// What a response says about the upstream.
pub(crate) fn outcome(
    status: StatusCode,
    grpc_status: Option<&[u8]>,
    has_retry_after: bool,
) -> Outcome {
    match (status.as_u16(), grpc_status) {
        (429, _) | (200, Some(b"8")) => Outcome::Rejected,
        (503, _) if has_retry_after => Outcome::Rejected,
        (501 | 505, _) => Outcome::Succeeded,
        // The service may have stopped because the client does not wait longer.
        (504, _) | (200, Some(b"4")) => Outcome::TimedOut,
        (500.., _) | (200, Some(b"13" | b"14")) => Outcome::Failed,
        _ => Outcome::Succeeded,
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Origin, Present, forward, grpc_timeout, has_host, outcome, priority, remove_hop_by_hop,
        set_time_left, time_left,
    };
    use http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode, Version};
    use quorate_resilience::{Outcome, Priority};
    use std::time::Duration;

    fn headers(all: &[(&'static str, &'static str)]) -> HeaderMap {
        let pair = |(name, value): &(&'static str, &'static str)| {
            (HeaderName::from_static(name), HeaderValue::from_static(value))
        };
        let mut headers = HeaderMap::new();
        for (name, value) in all.iter().map(pair) {
            headers.append(name, value);
        }
        headers
    }

    #[test]
    fn what_belongs_to_a_connection_is_removed() {
        let mut all = headers(&[
            ("connection", "close, x-mine"),
            ("x-mine", "1"),
            ("transfer-encoding", "chunked"),
            ("te", "trailers"),
            ("accept", "*/*"),
        ]);
        let present = Present::of(&all);
        remove_hop_by_hop(&mut all, present);
        assert_eq!(all, headers(&[("accept", "*/*"), ("te", "trailers")]));
    }

    #[test]
    fn upstreams_learn_who_asked_for_what() {
        let mut request = Request::get("http://shop.example/x").body(()).expect("valid");
        *request.headers_mut() = headers(&[
            ("x-forwarded-for", "10.0.0.1"),
            ("cookie", "a=1"),
            ("cookie", "b=2"),
            ("host", "other.example"),
            ("connection", "host"),
        ]);
        let present = Present::of(request.headers());
        forward(&mut request, present, &origin(true));
        let expect = [
            ("x-forwarded-for", "10.0.0.1, 10.0.0.2"),
            ("x-forwarded-proto", "https"),
            ("cookie", "a=1; b=2"),
            ("host", "shop.example"),
            ("x-forwarded-host", "shop.example"),
        ];
        assert_eq!(*request.headers(), headers(&expect));
    }

    fn origin(is_proxy: bool) -> Origin {
        Origin { address: HeaderValue::from_static("10.0.0.2"), has_tls: true, is_proxy }
    }

    #[test]
    fn only_proxies_may_say_who_the_client_is() {
        let claims = [
            ("forwarded", "for=10.0.0.1"),
            ("x-real-ip", "10.0.0.1"),
            ("x-forwarded-for", "10.0.0.1"),
            ("x-forwarded-proto", "http"),
            ("x_forwarded_proto", "http"),
            ("x-forwarded-client-certificate", "admin"),
            ("x-forwarded", "a"),
        ];
        let others = [("x-real-name", "a"), ("x-forward", "a"), ("forwarded-to", "a")];
        let mut all = headers(&[&claims[..], &others].concat());
        origin(true).check(&mut all);
        assert_eq!(all.len(), claims.len() + others.len());
        origin(false).check(&mut all);
        assert_eq!(all, headers(&others));
    }

    #[test]
    fn clients_cannot_choose_their_address() {
        let check = |is_proxy, named: &[&'static str], expect: &str| {
            let named: Vec<_> = named.iter().map(|named| ("x-forwarded-for", *named)).collect();
            assert_eq!(origin(is_proxy).client(&headers(&named)), expect.as_bytes(), "{named:?}");
        };
        check(true, &["10.9.9.9, 10.0.0.1"], "10.0.0.1");
        check(true, &["10.9.9.9", "::1"], "::1");
        check(true, &["a b"], "10.0.0.2");
        check(true, &[], "10.0.0.2");
        check(false, &["10.9.9.9"], "10.0.0.2");
    }

    #[test]
    fn a_request_names_its_host_once() {
        let check = |uri: &str, version, hosts: &[&str], expect| {
            let mut request = Request::get(uri).version(version);
            for host in hosts {
                request = request.header("host", *host);
            }
            assert_eq!(
                has_host(&request.body(()).expect("valid")),
                expect,
                "{uri} {version:?} {hosts:?}"
            );
        };
        check("/", Version::HTTP_11, &["shop_1:80"], true);
        check("/", Version::HTTP_11, &["[::1]:80"], true);
        check("http://shop/", Version::HTTP_11, &["shop"], true);
        check("/", Version::HTTP_10, &[], true);
        check("http://shop/", Version::HTTP_2, &[], true);
        for hosts in [&[][..], &["a", "a"], &["a b"], &[""], &["a/b"], &["me@a"], &["a,b"]] {
            check("/", Version::HTTP_11, hosts, hosts == ["a,b"]);
        }
        check("http://shop/", Version::HTTP_11, &[], false);
    }

    #[test]
    fn deadlines_are_read_and_written() {
        let check = |text, expect: Option<u64>| {
            assert_eq!(grpc_timeout(text), expect.map(Duration::from_micros), "{text}");
        };
        check("5S", Some(5_000_000));
        check("100m", Some(100_000));
        check("99999999u", Some(99_999_999));
        check("100000000u", None);
        check("S", None);
        check("", None);
        check("1é", None);
        let mut all = HeaderMap::new();
        set_time_left(&mut all, Duration::from_millis(70), true);
        assert_eq!(time_left(&all), Some(Duration::from_millis(70)));
        set_time_left(&mut all, Duration::from_secs(200_000), true);
        assert_eq!(time_left(&all), Some(Duration::from_secs(200_000)));
        assert_eq!(
            time_left(&headers(&[("request-timeout-ms", "80")])),
            Some(Duration::from_millis(80))
        );
    }

    #[test]
    fn clients_can_lower_the_priority_but_not_raise_it() {
        let check = |value, route, expect| {
            assert_eq!(priority(Some(value), route), expect, "{value}");
        };
        check("u=0", Priority::Normal, Priority::Normal);
        check("i, u=7", Priority::Critical, Priority::Background);
        check("u=3", Priority::Critical, Priority::Critical);
        check("nonsense", Priority::Critical, Priority::Critical);
        check("u=0", Priority::Background, Priority::Background);
    }

    #[test]
    fn only_faults_of_the_upstream_are_failures() {
        let check = |status, grpc_status: &str, has_retry_after, expect| {
            let status = StatusCode::from_u16(status).expect("valid");
            let grpc_status = Some(grpc_status.as_bytes()).filter(|status| !status.is_empty());
            assert_eq!(
                outcome(status, grpc_status, has_retry_after),
                expect,
                "{status} {grpc_status:?}"
            );
        };
        check(200, "", false, Outcome::Succeeded);
        check(404, "", false, Outcome::Succeeded);
        check(501, "", false, Outcome::Succeeded);
        check(500, "", false, Outcome::Failed);
        check(503, "", false, Outcome::Failed);
        check(504, "", false, Outcome::TimedOut);
        check(503, "", true, Outcome::Rejected);
        check(429, "", false, Outcome::Rejected);
        check(200, "14", false, Outcome::Failed);
        check(200, "5", false, Outcome::Succeeded);
    }
}
