//! Clients that speak TLS, and one that does not.

use crate::server::Server;
use quorate_redis_server::Config;
use quorate_tls::{Acceptor, Connector, TlsOptions, self_signed};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

#[tokio::test]
async fn a_port_speaks_tls_and_nothing_else() {
    let dir = tempfile::tempdir().unwrap();
    let identity = self_signed(dir.path(), &["localhost".to_owned()]).unwrap();
    let trusted_ca = Some(identity.cert.clone());
    let acceptor =
        Acceptor::new(&TlsOptions { identity: Some(identity), ..TlsOptions::default() }, &[])
            .unwrap();
    let server = Server::start(Config { tls: Some(acceptor), ..Config::default() }, None);
    let connector =
        Connector::new(&TlsOptions { trusted_ca, ..TlsOptions::default() }, &[]).unwrap();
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
