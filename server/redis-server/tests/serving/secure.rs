//! Clients that speak TLS, and one that does not.

use crate::server::Server;
use quorate_redis_server::Config;
use quorate_tls::{Acceptor, Connector, TlsOptions, self_signed};
use std::net::Shutdown;
use std::path::Path;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

fn start(dir: &Path) -> (Server, Connector) {
    let identity = self_signed(dir, &["localhost".to_owned()]).unwrap();
    let trusted_ca = Some(identity.cert.clone());
    let acceptor =
        Acceptor::new(&TlsOptions { identity: Some(identity), ..TlsOptions::default() }, &[])
            .unwrap();
    let server = Server::start(Config { tls: Some(acceptor), ..Config::default() }, None);
    let connector =
        Connector::new(&TlsOptions { trusted_ca, ..TlsOptions::default() }, &[]).unwrap();
    (server, connector)
}

#[tokio::test]
async fn a_port_speaks_tls_and_nothing_else() {
    let dir = tempfile::tempdir().unwrap();
    let (server, connector) = start(dir.path());
    let stream = tokio::net::TcpStream::connect(server.address).await.unwrap();
    let mut stream = connector.connect("localhost", stream).await.unwrap();
    stream.write_all(b"SET a 1\r\nGET a\r\nQUIT\r\n").await.unwrap();
    let mut got = String::new();
    stream.read_to_string(&mut got).await.unwrap();
    assert_eq!(got, "+OK\r\n$1\r\n1\r\n+OK\r\n");
    let mut plain = server.connect();
    plain.send("PING\r\n");
    assert!(!plain.rest().contains("PONG"));
}

/// Without TLS' closing message, the read after the last request fails. A request that fills the
/// buffer exactly causes that read before it is executed.
#[tokio::test]
async fn a_whole_request_is_executed_although_its_client_ends_abruptly() {
    let dir = tempfile::tempdir().unwrap();
    let (server, connector) = start(dir.path());

    for len_bytes in [2047, 2048, 2049, 6144, 14336].repeat(10) {
        let socket = server.connect().0;
        socket.set_nonblocking(true).unwrap();
        let stream = tokio::net::TcpStream::from_std(socket.try_clone().unwrap()).unwrap();
        let mut stream = connector.connect("localhost", stream).await.unwrap();

        let request = format!("SET a {}\r\n", "x".repeat(len_bytes - "SET a \r\n".len()));
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
        socket.shutdown(Shutdown::Write).unwrap();

        let mut reply = [0; 5];
        let read = stream.read_exact(&mut reply).await;
        assert_eq!(&reply, b"+OK\r\n", "{len_bytes} bytes: {read:?}");
    }
}
