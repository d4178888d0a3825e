//! Connections are closed by their own client, by another one, or with the server.

use crate::server::Server;
use quorate_redis_server::Config;
use std::time::Duration;

#[test]
fn by_clients() {
    let server = Server::open();
    let mut one = server.connect();
    let mut other = server.connect();
    one.check("CLIENT ID\r\n", ":1\r\n");
    other.check("CLIENT KILL ID 1\r\nCLIENT KILL ID 1\r\n", ":1\r\n:0\r\n");
    assert_eq!(one.rest(), "");
    other.send("CLIENT KILL ID 2 SKIPME no\r\nPING\r\n");
    assert_eq!(other.rest(), ":1\r\n");
    let mut one = server.connect();
    let address = one.0.local_addr().unwrap();
    one.send(&format!("CLIENT KILL {address}\r\n"));
    assert_eq!(one.rest(), "+OK\r\n");
    let mut one = server.connect();
    one.send("SET a 1\r\nQUIT\r\nSET a 2\r\n");
    assert_eq!(one.rest(), "+OK\r\n+OK\r\n");
    server.connect().check("GET a\r\n", "$1\r\n1\r\n");
}

/// Blocked clients have nothing left to wait for.
#[test]
fn with_the_server() {
    let never = Duration::from_secs(3_600);
    let server = Server::start(Config { shutdown_grace: never, ..Config::default() }, None);
    let mut silent = server.connect();
    let mut waiter = server.connect();
    let mut other = server.connect();
    silent.check("PING\r\n", "+PONG\r\n");
    waiter.check("CLIENT ID\r\nBLPOP l 0\r\n", ":2\r\n");
    other.send_until("CLIENT UNBLOCK 2\r\n", ":1\r\n");
    waiter.check("BLPOP l 0\r\n", "*-1\r\n");
    server.until_waiting(1);
    server.stop();
    assert_eq!(silent.rest() + &waiter.rest() + &other.rest(), "");
}
