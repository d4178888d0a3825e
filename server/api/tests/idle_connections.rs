//! The memory of an idle connection of each kind. This is a program of its own, because it counts
//! the allocations of the whole process.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic")]

#[expect(dead_code, reason = "other tests use the rest")]
#[path = "../../../base/tls/tests/pki/mod.rs"]
mod pki;

use pki::{Authority, CertificateOptions, side};
use quorate_api::{RedisStore, ServerOptions};
use quorate_driver::{Handle, Quorate};
use quorate_node::declaration::Declarations;
use quorate_tls::{Acceptor, Connector, TlsOptions};
use std::future::pending;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

#[global_allocator]
static ALLOCATOR: peak_alloc::PeakAlloc = peak_alloc::PeakAlloc;

/// The node allocates in the background, so the median of this many connections counts.
const CONNECTIONS: usize = 41;
/// How often the test looks whether buffers are freed, and its pause in between.
const POLLS_MAX: usize = 600;
const PAUSE: Duration = Duration::from_millis(100);

/// A request, and how its response ends.
type Exchange = (&'static [u8], &'static [u8]);

const REDIS: Exchange = (b"PING\r\nEXISTS key\r\n", b":0\r\n");
const HTTP_1: Exchange = (b"GET /version HTTP/1.1\r\nhost: localhost\r\n\r\n", b"}");
const HTTP_2: Exchange = (
    b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\
      \0\0\x17\x01\x05\0\0\0\x01\x82\x86\x04\x08/version\x01\x09localhost",
    b"\"cluster_version\"",
);

async fn exchange(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), (request, end): Exchange) {
    stream.write_all(request).await.unwrap();
    stream.flush().await.unwrap();
    let mut response = Vec::new();
    while !response.windows(end.len()).any(|part| part == end) {
        assert!(
            stream.read_buf(&mut response).await.unwrap() > 0,
            "the node closes the connection"
        );
    }
}

/// Opens a connection, and sends one request. Nothing of the client stays in memory.
async fn connect(
    address: SocketAddr,
    tls: Option<&Connector>,
    sent: Exchange,
) -> std::net::TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.set_nodelay(true).unwrap();
    match tls {
        Some(tls) => {
            exchange(&mut tls.connect("localhost", &mut stream).await.unwrap(), sent).await;
        }
        None => exchange(&mut stream, sent).await,
    }
    stream.into_std().unwrap()
}

/// Returns the addresses for Redis and for HTTP.
async fn serve(handle: &Handle, tls: Option<Acceptor>) -> [SocketAddr; 2] {
    let redis = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let http = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addresses = [&redis, &http].map(|listener| listener.local_addr().unwrap());

    let config = quorate_redis_server::Config { tls: tls.clone(), ..Default::default() };
    tokio::spawn(quorate_redis_server::serve(redis, RedisStore::new(handle, 4), config, pending()));
    let options = ServerOptions { tls, ..ServerOptions::default() };
    tokio::spawn(quorate_api::serve(http, handle.clone(), options, pending()));
    addresses
}

/// Busy connections have buffers, and free them when they become idle.
async fn check_buffers_are_freed(open: &mut Vec<std::net::TcpStream>) {
    let before_bytes = ALLOCATOR.current_usage();
    for _ in 0..CONNECTIONS {
        let mut stream = TcpStream::from_std(open.remove(0)).unwrap();
        for _ in 0..50 {
            exchange(&mut stream, REDIS).await;
        }
        open.push(stream.into_std().unwrap());
    }

    for _ in 0..POLLS_MAX {
        if ALLOCATOR.current_usage() < before_bytes + CONNECTIONS * (2 << 10) {
            return;
        }
        tokio::time::sleep(PAUSE).await;
    }
    panic!("{} more bytes stay", ALLOCATOR.current_usage() - before_bytes);
}

#[tokio::test]
async fn an_idle_connection_has_only_the_buffers_of_libraries() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::new(dir.path(), "authority");
    let identity = Some(authority.issue("server", &CertificateOptions::default()));
    let acceptor = Acceptor::new(&TlsOptions { identity, ..TlsOptions::default() }, &[]).unwrap();
    let connector = Connector::new(&side(None, &authority), &[]).unwrap();

    let node = Quorate::open_with(None, Declarations::default().with_redis().unwrap()).unwrap();
    let [redis, http] = serve(node.handle(), None).await;
    let [secure_redis, secure_http] = serve(node.handle(), Some(acceptor)).await;
    let tls = Some(&connector);

    let mut open = Vec::with_capacity(6 * CONNECTIONS);
    for (name, address, tls, sent, max_bytes) in [
        ("Redis", redis, None, REDIS, 4 << 10),
        ("Redis with TLS", secure_redis, tls, REDIS, 12 << 10),
        ("HTTP/1", http, None, HTTP_1, 34 << 10),
        ("HTTP/1 with TLS", secure_http, tls, HTTP_1, 42 << 10),
        ("HTTP/2", http, None, HTTP_2, 42 << 10),
        ("HTTP/2 with TLS", secure_http, tls, HTTP_2, 50 << 10),
    ] {
        let mut costs_bytes = Vec::with_capacity(CONNECTIONS);
        for _ in 0..CONNECTIONS {
            let before_bytes = ALLOCATOR.current_usage();
            open.push(connect(address, tls, sent).await);
            // The node frees its buffers just after it has sent the response.
            tokio::time::sleep(Duration::from_millis(2)).await;
            costs_bytes.push(ALLOCATOR.current_usage().saturating_sub(before_bytes));
        }

        costs_bytes.sort_unstable();
        let median_bytes = costs_bytes[CONNECTIONS / 2];
        println!("{name}: {median_bytes} bytes");
        assert!(median_bytes <= max_bytes, "{name}: {costs_bytes:?}");
    }

    check_buffers_are_freed(&mut open).await;
}
