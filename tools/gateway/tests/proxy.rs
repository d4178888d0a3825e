//! The gateway between real clients and upstreams.

use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, Version};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use quorate_gateway::{Config, Control, Gateway};
use quorate_tls::{Acceptor, HTTP, TlsOptions};
use quorate_trace::{SpanKind, SpanSender, SpanValue, Tracer};
use quorate_types::Bytes;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// An upstream that responds to each request with its head and body as text, and a trailer.
async fn echo() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it listens");
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(respond(socket));
        }
    });
    address
}

async fn respond(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) {
    let service = service_fn(async |request: Request<Incoming>| {
        let (parts, body) = request.into_parts();
        // Without all of the request, there is no response.
        let body = body.collect().await?.to_bytes();
        let text = format!("{} {} {:?}\n", parts.method, parts.uri.path(), parts.headers);
        let body = Full::new(Bytes::from([text.as_bytes(), &body].concat()));
        let trailers =
            HeaderMap::from_iter([("grpc-status".parse().expect("valid"), HeaderValue::from(0))]);
        let body = body.with_trailers(std::future::ready(Some(Ok(trailers))));
        Ok::<_, hyper::Error>(Response::new(body))
    });
    drop(Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await);
}

/// A port on which nothing listens.
fn nobody() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, quorate_processes::free_port().expect("a free port")).into()
}

fn config(upstream: &str) -> Config {
    let text = format!(
        "listen = \"127.0.0.1:0\"\nadmin = \"127.0.0.1:0\"\n[upstream.a]\n{upstream}\n[[route]]\nupstream = \"a\"\npath = \"/a\"\n"
    );
    Config::parse(&text).expect("valid")
}

async fn start(config: &Config) -> (SocketAddr, SocketAddr, Control) {
    start_with(config, None).await
}

async fn start_with(config: &Config, tracer: Option<Tracer>) -> (SocketAddr, SocketAddr, Control) {
    let gateway = Gateway::bind(config, tracer).await.expect("free ports");
    let (Some(clients), Some(admin)) = gateway.addresses() else { panic!("it listens") };
    let control = gateway.control();
    tokio::spawn(gateway.serve(std::future::pending()));
    (clients, admin, control)
}

/// Sends a request over HTTP/1.1, and returns everything that comes back.
async fn send(address: SocketAddr, head: &str, body: &str) -> String {
    let mut socket = TcpStream::connect(address).await.expect("it listens");
    let length = body.len();
    let request = format!(
        "{head} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
    );
    socket.write_all(request.as_bytes()).await.expect("it reads");
    let mut response = String::new();
    socket.read_to_string(&mut response).await.expect("it responds");
    response
}

#[tokio::test]
async fn requests_reach_their_upstream_without_the_connection_headers() {
    let (clients, ..) = start(&config(&format!("hosts = [\"{}\"]", echo().await))).await;
    let response = send(clients, "POST /a/b?c=d", "hello").await;
    assert!(response.starts_with("HTTP/1.1 200") && response.contains("POST /a/b "), "{response}");
    assert!(
        response.contains("hello") && response.contains("\"x-forwarded-for\": \"127.0.0.1\""),
        "{response}"
    );
    assert!(
        response.contains("request-timeout-ms") && !response.contains("\"connection\""),
        "{response}"
    );
    assert!(send(clients, "GET /b", "").await.starts_with("HTTP/1.1 404"));
    // Only WebSocket gets a tunnel.
    let response = send(clients, "GET /a HTTP/1.1\r\nupgrade: h2c\r\nx-rest:", "").await;
    assert!(response.starts_with("HTTP/1.1 200") && !response.contains("upgrade"), "{response}");
}

#[tokio::test]
async fn dead_hosts_cost_no_request() {
    let large = "x".repeat(100 << 10);
    for http2 in [false, true] {
        let hosts =
            [echo().await, nobody(), nobody(), nobody(), nobody()].map(|host| host.to_string());
        // Nothing was sent to a dead host, so this is safe for a POST, and for a body that is
        // streamed.
        for body in ["x", &large] {
            let (clients, admin, _) =
                start(&config(&format!("hosts = {hosts:?}\nhttp2 = {http2}"))).await;
            let mut requests = tokio::task::JoinSet::new();
            for _ in 0..30 {
                let body = body.to_owned();
                requests.spawn(async move { send(clients, "POST /a", &body).await });
            }
            for response in requests.join_all().await {
                let head = response.lines().next().unwrap_or_default();
                assert!(
                    head == "HTTP/1.1 200 OK" && response.matches('x').count() >= body.len(),
                    "{head}"
                );
            }
            let state = send(admin, "GET /v1/gateway", "").await;
            assert!(state.contains("\"retries\": 0") && state.contains("\"2xx\": 30"), "{state}");
        }
    }
}

#[tokio::test]
async fn a_reload_keeps_what_was_learned() {
    let dead = nobody();
    let policy = "policy.retry = false\npolicy.breaker = { open_ms = 30000 }";
    let (clients, admin, control) =
        start(&config(&format!("hosts = [\"{dead}\"]\n{policy}"))).await;
    for _ in 0..20 {
        assert!(send(clients, "GET /a", "").await.starts_with("HTTP/1.1 502"));
    }
    let state = send(admin, "GET /v1/gateway", "").await;
    assert!(state.contains("\"breaker\": \"open\""), "{state}");
    control
        .reload(&config(&format!("hosts = [\"{dead}\"]\n{policy}\npolicy.limit.max = 500")))
        .expect("valid");
    let refused = send(clients, "GET /a", "").await;
    assert!(refused.starts_with("HTTP/1.1 503") && refused.contains("retry-after: "), "{refused}");
    let metrics = send(admin, "GET /metrics", "").await;
    assert!(metrics.contains("quorate_gateway_breaker_closed{upstream=\"a\""), "{metrics}");
}

/// A gateway whose upstream responds with status 500 to URLs that contain `666`. An open breaker
/// stays open.
async fn start_with_broken_urls() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it listens");
    tokio::spawn(quorate_http::serve(listener, 0, |request| {
        let is_broken = request.uri().to_string().contains("666");
        let status = if is_broken { StatusCode::INTERNAL_SERVER_ERROR } else { StatusCode::OK };
        std::future::ready(quorate_http::text_response(status, "").map(Full::new))
    }));

    let breaker = "{ window_ms = 3600000, open_ms = 3600000, open_max_ms = 3600000 }";
    let upstream =
        format!("hosts = [\"{address}\"]\npolicy.retry = false\npolicy.breaker = {breaker}");
    start(&config(&upstream)).await.0
}

#[tokio::test]
async fn a_broken_url_does_not_block_its_neighbors() {
    for prefix in ["GET /a/", "GET /a?id=", "POST /a/1/items?id="] {
        let clients = start_with_broken_urls().await;
        for expect in ["HTTP/1.1 500"; 20].into_iter().chain(["HTTP/1.1 503"]) {
            let response = send(clients, &format!("{prefix}666"), "").await;
            assert!(response.starts_with(expect), "{prefix}: {response}");
        }

        let response = send(clients, &format!("{prefix}7"), "").await;
        assert!(response.starts_with("HTTP/1.1 200"), "{prefix}: {response}");
    }
}

#[tokio::test]
async fn a_path_that_fails_for_all_ids_is_blocked() {
    let clients = start_with_broken_urls().await;
    for id in 0..20 {
        assert!(send(clients, &format!("GET /a/666{id}"), "").await.starts_with("HTTP/1.1 500"));
    }

    assert!(send(clients, "GET /a/7", "").await.starts_with("HTTP/1.1 503"));
    assert!(send(clients, "GET /a/other", "").await.starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn faults_of_clients_do_not_keep_others_out() {
    let (clients, ..) = start(&config(&format!("hosts = [\"{}\"]", echo().await))).await;
    for _ in 0..40 {
        let mut socket = TcpStream::connect(clients).await.expect("it listens");
        let request =
            b"POST /a HTTP/1.1\r\nhost: localhost\r\ntransfer-encoding: chunked\r\n\r\n2\r\nhi\r\nnonsense\r\n";
        socket.write_all(request).await.expect("open");
        // The gateway closes this connection, and may do so before it has sent its response.
        drop(socket.read_to_end(&mut Vec::new()).await);
    }
    assert!(send(clients, "GET /a", "").await.starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn silent_connections_keep_nobody_out() {
    let mut config = config(&format!("hosts = [\"{}\"]", echo().await));
    config.connections_max = 2;
    let (clients, ..) = start(&config).await;
    let mut silent = Vec::new();
    // The last two could still become HTTP/2.
    for sent in ["", "", "", "P", "PRI"] {
        let mut socket = TcpStream::connect(clients).await.expect("it listens");
        socket.write_all(sent.as_bytes()).await.expect("open");
        silent.push(socket);
    }
    for _ in 0..3 {
        assert!(send(clients, "GET /a", "").await.starts_with("HTTP/1.1 200"));
    }
    // The oldest one was closed.
    drop(silent[0].read_to_end(&mut Vec::new()).await);
}

#[tokio::test]
async fn websocket_bytes_pass_in_both_directions() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it listens");
    tokio::spawn(async move {
        let (mut socket, _) = listener.accept().await.expect("the gateway connects");
        let mut head = vec![0; 4096];
        let len = socket.read(&mut head).await.expect("a request");
        assert!(String::from_utf8_lossy(&head[..len]).contains("upgrade: websocket"));
        let response =
            b"HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n";
        socket.write_all(response).await.expect("open");
        let (mut from, mut to) = socket.split();
        tokio::io::copy(&mut from, &mut to).await.expect("open");
    });
    let (clients, ..) = start(&config(&format!("hosts = [\"{address}\"]"))).await;
    let mut socket = TcpStream::connect(clients).await.expect("it listens");
    let request =
        "GET /a HTTP/1.1\r\nhost: localhost\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n";
    socket.write_all(request.as_bytes()).await.expect("open");
    let mut received = Vec::new();
    while !received.ends_with(b"\r\n\r\n") {
        received.push(socket.read_u8().await.expect("a response"));
    }
    assert!(received.starts_with(b"HTTP/1.1 101"));
    socket.write_all(b"frame").await.expect("open");
    let mut echoed = [0; 5];
    socket.read_exact(&mut echoed).await.expect("open");
    assert_eq!(&echoed, b"frame");
}

#[tokio::test]
async fn a_websocket_keeps_the_place_of_its_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it listens");
    let mut config = config(&format!("hosts = [\"{address}\"]"));
    config.connections_max = 1;
    let (clients, ..) = start(&config).await;
    let mut tunnel = TcpStream::connect(clients).await.expect("it listens");
    let request =
        "GET /a HTTP/1.1\r\nhost: shop\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n";
    tunnel.write_all(request.as_bytes()).await.expect("open");
    let (mut upstream, _) = listener.accept().await.expect("the gateway connects");
    head(&mut upstream).await;
    let response =
        b"HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n";
    upstream.write_all(response).await.expect("open");
    assert!(head(&mut tunnel).await.starts_with("HTTP/1.1 101"));
    let mut other = tokio::spawn(async move { send(clients, "GET /a", "").await });
    assert!(tokio::time::timeout(Duration::from_millis(50), &mut other).await.is_err());
    drop((tunnel, upstream, listener));
    assert!(other.await.expect("no panic").starts_with("HTTP/1.1 502"));
}

#[tokio::test]
async fn web_pages_cannot_read_the_state() {
    let (_, admin, _) = start(&config("hosts = [\"127.0.0.1:1\"]")).await;
    let check = async |headers: &str, expect| {
        let response =
            send(admin, &format!("GET /v1/gateway HTTP/1.1\r\n{headers}\r\nx-rest:"), "").await;
        assert!(response.starts_with(expect), "{headers}: {response}");
    };
    check("accept: */*", "HTTP/1.1 200").await;
    check("origin: http://evil.example", "HTTP/1.1 403").await;
    // The first one counts.
    check("host: evil.example", "HTTP/1.1 403").await;
}

#[tokio::test]
async fn declared_trailers_reach_a_client_that_accepts_them() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it listens");
    let (clients, ..) = start(&config(&format!("hosts = [\"{address}\"]"))).await;
    tokio::spawn(async move {
        let (mut socket, _) = listener.accept().await.expect("the gateway connects");
        head(&mut socket).await;
        let response = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\ntrailer: x\r\n\r\n2\r\nok\r\n0\r\nx: y\r\n\r\n";
        socket.write_all(response.as_bytes()).await.expect("open");
    });
    let response = send(clients, "GET /a HTTP/1.1\r\nte: trailers\r\nx-rest:", "").await;
    assert!(response.ends_with("ok\r\n0\r\nx: y\r\n\r\n"), "{response}");
}

#[tokio::test]
async fn grpc_calls_pass_with_their_trailers() {
    let (clients, ..) =
        start(&config(&format!("http2 = true\nhosts = [\"{}\"]", echo().await))).await;
    let socket = TcpStream::connect(clients).await.expect("it listens");
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(socket))
            .await
            .expect("HTTP/2");
    tokio::spawn(connection);
    let call = async |sender: &mut hyper::client::conn::http2::SendRequest<Full<Bytes>>,
                      path: &str| {
        let request = Request::post(format!("http://shop{path}"))
            .version(Version::HTTP_2)
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .header("grpc-timeout", "800m")
            .body(Full::new(Bytes::from_static(b"message")));
        let response = sender.send_request(request.expect("valid")).await.expect("a response");
        let (parts, body) = response.into_parts();
        let body = body.collect().await.expect("complete");
        let status = body
            .trailers()
            .or(Some(&parts.headers))
            .and_then(|all| all.get("grpc-status"))
            .cloned();
        (status, String::from_utf8_lossy(&body.to_bytes()).into_owned())
    };
    let (status, text) = call(&mut sender, "/a/Method").await;
    assert_eq!(status.expect("a status"), "0");
    assert!(text.contains("message") && text.contains("grpc-timeout"), "{text}");
    // Without a route, the gateway responds with a gRPC status.
    assert_eq!(call(&mut sender, "/none").await.0.expect("a status"), "12");
}

#[tokio::test]
async fn upstreams_can_use_tls() {
    let dir = tempfile::tempdir().expect("a directory");
    let identity =
        quorate_tls::self_signed(dir.path(), &["localhost".to_owned()]).expect("a certificate");
    let ca = identity.cert.display().to_string();
    let acceptor =
        Acceptor::new(&TlsOptions { identity: Some(identity), ..TlsOptions::default() }, HTTP);
    let acceptor = acceptor.expect("valid files");
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let port = listener.local_addr().expect("it listens").port();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            if let Ok(accepted) = acceptor.accept(socket, Duration::from_secs(5)).await {
                tokio::spawn(respond(accepted.stream));
            }
        }
    });
    for http2 in [false, true] {
        let upstream =
            format!("hosts = [\"localhost:{port}\"]\ntls.ca = \"{ca}\"\nhttp2 = {http2}");
        let (clients, ..) = start(&config(&upstream)).await;
        let response = send(clients, "POST /a", "secret").await;
        assert!(response.starts_with("HTTP/1.1 200") && response.contains("secret"), "{response}");
    }
    // The system does not trust this certificate.
    let (clients, ..) =
        start(&config(&format!("hosts = [\"localhost:{port}\"]\ntls = true"))).await;
    assert!(send(clients, "GET /a", "").await.starts_with("HTTP/1.1 502"));
}

#[tokio::test]
async fn a_host_that_fails_its_health_check_gets_no_requests() {
    let good = echo().await;
    let bad = nobody();
    let upstream =
        format!("hosts = [\"{good}\", \"{bad}\"]\nhealth = \"/health\"\npolicy.retry = false");
    let (clients, admin, _) = start(&config(&upstream)).await;
    while !send(admin, "GET /v1/gateway", "").await.contains("\"is_down\": true") {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    for _ in 0..20 {
        assert!(send(clients, "GET /a", "").await.starts_with("HTTP/1.1 200"));
    }
    assert!(send(admin, "GET /v1/gateway", "").await.contains("\"unreached\": 0"));
}

#[tokio::test]
async fn equal_requests_are_sent_once() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it listens");
    let policy = "policy = { timeout_ms = 90000, attempt_timeout_ms = 90000 }";
    let mut config = config(&format!("hosts = [\"{address}\"]\n{policy}"));
    config.routes[0].coalesce = true;
    let (clients, ..) = start(&config).await;
    let requests = tokio::spawn(async move {
        // The response for others must not depend on these headers.
        let own =
            "GET /a HTTP/1.1\r\nrequest-timeout-ms: 80000\r\nconnection: host\r\nx-request-id:";
        tokio::join!(
            send(clients, own, ""),
            send(clients, "GET /a", ""),
            send(clients, "GET /a/b", "")
        )
    });
    // Two connections are open, and a third one does not come.
    let mut sockets = Vec::new();
    while sockets.len() < 2 {
        sockets.push(listener.accept().await.expect("the gateway connects").0);
    }
    assert!(tokio::time::timeout(Duration::from_millis(50), listener.accept()).await.is_err());
    for socket in &mut sockets {
        let head = head(socket).await;
        assert!(
            head.contains("host: localhost\r\n") && head.contains("request-timeout-ms: 90000\r\n"),
            "{head}"
        );
        let reply = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nhi";
        socket.write_all(reply).await.expect("open");
    }
    let (one, other, third) = requests.await.expect("no panic");
    assert!([one, other, third].iter().all(|response| response.ends_with("hi")));
}

/// Reads the head of a request.
async fn head(socket: &mut TcpStream) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(socket.read_u8().await.expect("a request"));
    }
    String::from_utf8(head).expect("text")
}

#[tokio::test]
async fn connections_to_upstreams_are_used_again() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it listens");
    let (clients, ..) = start(&config(&format!("hosts = [\"{address}\"]"))).await;
    let server = async {
        // The first connection is closed without notice after three responses.
        for requests in [3, 1] {
            let (mut socket, _) = listener.accept().await.expect("the gateway connects");
            for _ in 0..requests {
                head(&mut socket).await;
                let reply = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nhi";
                socket.write_all(reply).await.expect("open");
            }
        }
    };
    let requests = async {
        for _ in 0..4 {
            let response = send(clients, "GET /a", "").await;
            assert!(response.ends_with("hi"), "{response}");
        }
    };
    tokio::join!(server, requests);
}

#[tokio::test]
async fn bodies_arrive_in_chunks_and_at_any_length() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it listens");
    let (clients, ..) = start(&config(&format!("hosts = [\"{address}\"]"))).await;
    let (seen, first_part) = tokio::sync::oneshot::channel();
    let server = async {
        let (mut socket, _) = listener.accept().await.expect("the gateway connects");
        head(&mut socket).await;
        socket.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 8\r\n\r\npart").await.expect("open");
        first_part.await.expect("the client receives it before the rest");
        socket.write_all(b"rest").await.expect("open");
    };
    let client = async {
        let mut socket = TcpStream::connect(clients).await.expect("it listens");
        socket.write_all(b"GET /a HTTP/1.1\r\nhost: localhost\r\n\r\n").await.expect("open");
        let mut received = Vec::new();
        while !received.ends_with(b"part") {
            received.push(socket.read_u8().await.expect("open"));
        }
        seen.send(()).expect("the server waits");
        let mut rest = [0; 4];
        socket.read_exact(&mut rest).await.expect("open");
        assert_eq!(&rest, b"rest");
    };
    tokio::join!(server, client);
    // Too large to be read before it is sent.
    let (clients, ..) = start(&config(&format!("hosts = [\"{}\"]", echo().await))).await;
    let body = "0123456789abcdef".repeat(1 << 16);
    assert!(send(clients, "POST /a", &body).await.contains(&body));
}

#[tokio::test]
async fn a_response_without_a_length_shows_whether_it_is_complete() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it listens");
    let (clients, ..) = start(&config(&format!("hosts = [\"{address}\"]"))).await;
    for is_complete in [true, false] {
        let (seen, first_part) = tokio::sync::oneshot::channel();
        let server = async {
            let (mut socket, _) = listener.accept().await.expect("the gateway connects");
            head(&mut socket).await;
            socket.write_all(b"HTTP/1.0 200 OK\r\n\r\npart").await.expect("open");
            first_part.await.expect("the client receives it");
            if !is_complete {
                socket.set_zero_linger().expect("open");
            }
        };
        let client = async {
            let mut socket = TcpStream::connect(clients).await.expect("it listens");
            let request = b"GET /a HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
            socket.write_all(request).await.expect("open");
            let mut received = Vec::new();
            while !received.ends_with(b"4\r\npart\r\n") {
                received.push(socket.read_u8().await.expect("open"));
            }
            seen.send(()).expect("the server waits");
            let mut rest = Vec::new();
            socket.read_to_end(&mut rest).await.expect("the gateway closes it");
            assert_eq!(rest == b"0\r\n\r\n", is_complete, "{rest:?}");
        };
        tokio::join!(server, client);
    }
}

/// A hop-by-hop header such as `TE` changes none of the rules.
#[tokio::test]
async fn every_request_is_read_by_the_same_rules() {
    let (clients, ..) = start(&config(&format!("hosts = [\"{}\"]", echo().await))).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it listens");
    let (old, ..) = start(&config(&format!("hosts = [\"{address}\"]"))).await;
    let server = async {
        for _ in 0..2 {
            let (mut socket, _) = listener.accept().await.expect("the gateway connects");
            head(&mut socket).await;
            let reply =
                b"HTTP/1.1 200 OK\r\ntransfer-encoding: identity\r\ncontent-length: 2\r\n\r\nhi, and more";
            socket.write_all(reply).await.expect("open");
            // The connection stays open, but is not used again.
            drop(socket.read_to_end(&mut Vec::new()).await);
        }
    };
    let requests = async {
        for way in ["x-way: 1", "te: trailers"] {
            let claims = "forwarded: for=a\r\nx-real-ip: 10.0.0.1\r\nx-forwarded-proto: https\r\nX_Forwarded_For: 10.0.0.1";
            let response =
                send(clients, &format!("GET /a HTTP/1.1\r\n{way}\r\n{claims}\r\nx-rest:"), "")
                    .await;
            assert!(response.contains("\"x-forwarded-proto\": \"http\""), "{response}");
            assert!(!response.contains("10.0.0.1") && !response.contains("for=a"), "{response}");
            for hosts in ["", "host: a\r\nhost: a\r\n", "host: a b\r\n"] {
                let mut socket = TcpStream::connect(clients).await.expect("it listens");
                let request =
                    format!("GET /a HTTP/1.1\r\n{hosts}{way}\r\nconnection: close\r\n\r\n");
                socket.write_all(request.as_bytes()).await.expect("it reads");
                let mut response = String::new();
                socket.read_to_string(&mut response).await.expect("it responds");
                assert!(response.starts_with("HTTP/1.1 400"), "{way} {hosts}: {response}");
            }
            let response = send(old, &format!("POST /a HTTP/1.1\r\n{way}\r\nx-rest:"), "").await;
            assert!(response.starts_with("HTTP/1.1 502"), "{way}: {response}");
        }
    };
    tokio::join!(server, requests);
}

#[tokio::test]
async fn a_route_can_be_closed_and_opened_again_and_changes_headers() {
    let dir = tempfile::tempdir().expect("a directory");
    let log = dir.path().join("access.log");
    let host = format!("hosts = [\"{}\"]", echo().await);
    let config = |percent: u8| {
        let text = format!(
            "listen = \"127.0.0.1:0\"\nadmin = \"127.0.0.1:0\"\naccess_log = {log:?}\n[upstream.a]\n{host}\n[[route]]\n\
             upstream = \"a\"\nadmit_percent = {percent}\nrequest_headers = {{ set = {{ x-tenant = \"shop\" }} }}\n\
             response_headers = {{ set = {{ x-frame-options = \"DENY\" }} }}"
        );
        Config::parse(&text).expect("valid")
    };
    let (clients, _, control) = start(&config(0)).await;
    let refused = send(clients, "GET /a", "").await;
    assert!(
        refused.starts_with("HTTP/1.1 503") && refused.contains("retry-after: 30"),
        "{refused}"
    );
    control.reload(&config(100)).expect("valid");
    for head in ["GET /a?b", "GET /a?b HTTP/1.1\r\nte: trailers\r\nx-rest:"] {
        let response = send(clients, head, "").await;
        assert!(
            response.starts_with("HTTP/1.1 200") && response.contains("\"x-tenant\": \"shop\""),
            "{response}"
        );
        assert!(response.contains("x-frame-options: DENY"), "{response}");
    }
    // A line is written after the client has its response.
    let written = async {
        loop {
            let text = std::fs::read_to_string(&log).expect("there");
            if text.lines().count() == 3 {
                break text;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let log = tokio::time::timeout(Duration::from_secs(30), written).await.expect("three lines");
    let count = |request: &str| log.matches(request).count();
    assert_eq!(
        (count("\"GET /a HTTP/1.1\" 503 "), count("\"GET /a?b HTTP/1.1\" 200 ")),
        (1, 2),
        "{log}"
    );
}

#[tokio::test]
async fn a_post_that_a_reused_connection_loses_is_not_sent_again() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it listens");
    let policy = "policy.retry = { budget_percent = 100, pause_ms = 1 }";
    let (clients, ..) = start(&config(&format!("hosts = [\"{address}\"]\n{policy}"))).await;
    let server = tokio::spawn(async move {
        let (mut socket, _) = listener.accept().await.expect("the gateway connects");
        head(&mut socket).await;
        socket.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await.expect("open");
        assert!(head(&mut socket).await.starts_with("POST /a "));
        drop(socket);
        // A repeated request would succeed.
        respond(listener.accept().await.expect("open").0).await;
    });
    assert!(send(clients, "GET /a", "").await.starts_with("HTTP/1.1 200"));
    let response = send(clients, "POST /a", "").await;
    assert!(response.starts_with("HTTP/1.1 502") && !server.is_finished(), "{response}");
}

#[tokio::test]
async fn a_message_with_an_unclear_end_is_not_passed_on() {
    let (clients, ..) = start(&config(&format!("hosts = [\"{}\"]", echo().await))).await;
    for header in [
        "content-length: 5",
        "content-length: +0",
        "transfer-encoding: identity",
        "a : b",
        " folded: x",
    ] {
        let response = send(clients, &format!("POST /a HTTP/1.1\r\n{header}\r\nx-rest:"), "").await;
        assert!(response.starts_with("HTTP/1.1 400"), "{header}: {response}");
    }
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it listens");
    let (clients, ..) = start(&config(&format!("hosts = [\"{address}\"]"))).await;
    for headers in
        ["content-length: 1\r\ncontent-length: 2", "content-length: +2", "transfer-encoding: gzip"]
    {
        let server = async {
            let (mut socket, _) = listener.accept().await.expect("the gateway connects");
            head(&mut socket).await;
            socket
                .write_all(format!("HTTP/1.1 200 OK\r\n{headers}\r\n\r\nhi").as_bytes())
                .await
                .expect("open");
        };
        let ((), response) = tokio::join!(server, send(clients, "POST /a", ""));
        assert!(response.starts_with("HTTP/1.1 502"), "{headers}: {response}");
    }
}

#[tokio::test]
async fn a_length_beside_chunks_is_not_passed_on() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it listens");
    let (clients, ..) = start(&config(&format!("hosts = [\"{address}\"]"))).await;
    let server = async {
        let (mut socket, _) = listener.accept().await.expect("the gateway connects");
        head(&mut socket).await;
        let head = "HTTP/1.1 200 OK\r\ncontent-length: 1\r\ntransfer-encoding: chunked";
        let reply = format!("{head}\r\n\r\n2\r\nhi\r\n0\r\n\r\n");
        socket.write_all(reply.as_bytes()).await.expect("open");
    };

    let ((), response) = tokio::join!(server, send(clients, "GET /a", ""));
    assert!(response.contains("\r\n2\r\nhi\r\n") && !response.contains("length"), "{response}");
}

#[tokio::test]
async fn equal_lengths_become_one() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it listens");
    let (clients, ..) =
        start(&config(&format!("hosts = [\"{address}\"]\npolicy.retry = false"))).await;
    for (method, body) in [("HEAD", ""), ("GET", "hi")] {
        for (lengths, is_valid) in [
            ("2\r\ncontent-length: 2", true),
            ("2, 2", true),
            ("2\r\ncontent-length: 3", false),
            ("2, x", false),
        ] {
            let server = async {
                let (mut socket, _) = listener.accept().await.expect("the gateway connects");
                head(&mut socket).await;
                let reply = format!(
                    "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {lengths}\r\n\r\n{body}"
                );
                socket.write_all(reply.as_bytes()).await.expect("open");
            };
            let request = format!("{method} /a");
            let ((), response) = tokio::join!(server, send(clients, &request, ""));
            let found: Vec<&str> =
                response.lines().filter(|line| line.starts_with("content-length")).collect();
            let is_passed = response.starts_with("HTTP/1.1 200") && found == ["content-length: 2"];
            assert!(
                if is_valid { is_passed } else { response.starts_with("HTTP/1.1 502") },
                "{lengths}: {response}"
            );
        }
    }
}

#[tokio::test]
async fn a_service_may_read_an_upload_slowly() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it listens");
    let upstream = format!("hosts = [\"{address}\"]\npolicy.attempt_timeout_ms = 400");
    let (clients, ..) = start(&config(&upstream)).await;
    let body = "x".repeat(2 << 20);
    let server = async {
        let (mut socket, _) = listener.accept().await.expect("the gateway connects");
        head(&mut socket).await;
        for _ in 0..32 {
            socket.read_exact(&mut vec![0; 64 << 10]).await.expect("open");
            tokio::time::sleep(Duration::from_millis(25)).await;
        }
        socket.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.expect("open");
    };
    let ((), response) = tokio::join!(server, send(clients, "POST /a", &body));
    assert!(response.starts_with("HTTP/1.1 204"), "{response}");
}

#[tokio::test]
async fn a_request_and_each_attempt_have_a_span() {
    const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7";
    let request =
        |flags: &str| format!("GET /a?secret HTTP/1.1\r\ntraceparent: {PARENT}-{flags}\r\nx-rest:");
    let (sender, mut spans) = SpanSender::channel();
    let tracer = Tracer::new("gateway", 0, 1, sender);
    let echo = config(&format!("hosts = [\"{}\"]", echo().await));
    for (tracer, flags) in [(None, "01"), (Some(tracer.clone()), "00")] {
        let response = send(start_with(&echo, tracer).await.0, &request(flags), "").await;
        assert!(response.contains(&format!("{PARENT}-{flags}")) && spans.is_empty(), "{response}");
    }

    let response = send(start_with(&echo, Some(tracer.clone())).await.0, &request("01"), "").await;
    let attempt = spans.recv().await.expect("a span");
    let served = spans.recv().await.expect("a span");
    assert_eq!(
        (served.kind, served.parent.map(|id| id.0)),
        (SpanKind::Server, Some(0x00f0_67aa_0ba9_02b7))
    );
    assert_eq!((attempt.kind, attempt.parent), (SpanKind::Client, Some(served.context.span)));
    assert!(
        response.contains(&attempt.context.to_string()) && response.contains(&PARENT[..35]),
        "{response}"
    );
    assert!(
        served.attributes.contains(&("http.route", SpanValue::String("/a".to_owned()))),
        "{served:?}"
    );
    assert!(served.error.is_none() && !format!("{served:?}{attempt:?}").contains("secret"));

    let silent = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    for (host, expect) in
        [(nobody(), "cannot connect"), (silent.local_addr().expect("it listens"), "in time")]
    {
        let timeout_ms = if expect == "in time" { 20 } else { 5_000 };
        let policy =
            format!("policy = {{ attempt_timeout_ms = {timeout_ms}, retry.pause_ms = 1 }}");
        let failing = config(&format!("hosts = [\"{host}\"]\n{policy}"));
        send(start_with(&failing, Some(tracer.clone())).await.0, &request("01"), "").await;
        for resent in 0..3 {
            let span = spans.recv().await.expect("a span");
            assert!(
                span.attributes.contains(&("http.request.resend_count", SpanValue::Number(resent)))
            );
            assert!(span.error.as_ref().is_some_and(|error| error.contains(expect)), "{span:?}");
        }
        assert!(
            spans
                .recv()
                .await
                .is_some_and(|span| span.kind == SpanKind::Server && span.error.is_some())
        );
    }
}
