//! Clients have limits, and get an error when they exceed one.

use crate::server::Server;
use quorate_redis_server::{Config, Memory};
use quorate_resp::RequestLimits;
use std::io::Write;
use std::time::Duration;

#[test]
fn clients() {
    let server =
        Server::start(Config { clients_max: 1, open_files_max: 2, ..Config::default() }, None);
    let mut first = server.connect();
    first.check("PING\r\n", "+PONG\r\n");
    assert_eq!(server.connect().rest(), "-ERR max number of clients reached\r\n");
    let refused = "-ERR CONFIG SET failed (possibly related to argument 'maxclients') - ";
    let too_many =
        "The operating system is not able to handle the specified number of clients, try with 2";
    first.check("CONFIG SET maxclients 3\r\n", &format!("{refused}{too_many}\r\n"));
    let none = "argument must be between 1 and 4294967295 inclusive";
    first.check("CONFIG SET maxclients 0\r\n", &format!("{refused}{none}\r\n"));
    first.check("CONFIG SET maxclients 2\r\n", "+OK\r\n");
    let mut second = server.connect();
    second.check("PING\r\n", "+PONG\r\n");
    assert_eq!(server.connect().rest(), "-ERR max number of clients reached\r\n");
}

#[test]
fn only_commands_with_data_can_be_long() {
    let server = Server::open();
    let mut client = server.connect();
    let long = "x".repeat(129 << 10);
    let argument = format!("${}\r\n{long}\r\n", long.len());
    let refusal = |name| {
        format!("-ERR nothing was done: the arguments of '{name}' are longer than 128 KiB\r\n")
    };

    client.check(&format!("*2\r\n$7\r\nSESSION\r\n{argument}"), &refusal("session"));
    let empty = "$0\r\n\r\n".repeat(20_000);
    client
        .check(&format!("*20002\r\n$6\r\nCONFIG\r\n$3\r\nGET\r\n{empty}"), &refusal("config|get"));
    client.check(&format!("*2\r\n$4\r\nECHO\r\n{argument}"), &argument);
}

#[test]
fn requests() {
    let limits = RequestLimits { argument_len_max_bytes: 9, ..RequestLimits::default() };
    let server = Server::start(Config { limits, ..Config::default() }, None);
    let check = |input: &str, expect: &str| {
        let mut client = server.connect();
        client.send(input);
        assert_eq!(client.rest(), expect, "{input:?}");
    };
    let refusal = "-ERR nothing was done: the request is longer than 0 MiB\r\n";
    check("*1\r\n$10\r\n0123456789\r\nPING\r\nQUIT\r\n", &format!("{refusal}+PONG\r\n+OK\r\n"));
    check("PING\r\n*1\r\n$536870913\r\n", "+PONG\r\n-ERR Protocol error: invalid bulk length\r\n");
    check("SET a 1\r\n*x\r\nPING\r\n", "+OK\r\n-ERR Protocol error: invalid multibulk length\r\n");
    check("PING 'a\r\n", "-ERR Protocol error: unbalanced quotes in request\r\n");
}

#[test]
fn a_login_stops_waiting_for_its_turn_when_its_client_disconnects() {
    let server = Server::start(Config::default(), Some("secret"));
    let closed =
        ["AUTH queued x\r\nPING\r\n", "HELLO 2 AUTH queued x\r\n", "AUTH secret\r\nPING\r\n"].map(
            |input| {
                let mut client = server.connect();
                client.send(input);
                client.0.shutdown(std::net::Shutdown::Write).unwrap();
                client
            },
        );
    let [auth, hello, quick] = closed.map(|mut client| client.rest());
    assert!(auth.starts_with("-TRYAGAIN") && hello.starts_with("-TRYAGAIN"), "{auth} {hello}");
    assert_eq!(quick, "+OK\r\n+PONG\r\n", "a client that only closes its side is still served");
}

#[test]
fn clients_must_authenticate_first() {
    let server = Server::start(Config::default(), Some("secret"));
    let mut client = server.connect();
    client.check(
        "GET a\r\nPING\r\n",
        "-NOAUTH Authentication required.\r\n-NOAUTH Authentication required.\r\n",
    );
    client.check(
        "AUTH wrong\r\n",
        "-WRONGPASS invalid username-password pair or user is disabled.\r\n",
    );
    client.check("HELLO 3 AUTH default secret\r\nGET a\r\n", "%7\r\n$6\r\nserver\r\n");
    let mut client = server.connect();
    client.check("AUTH secret\r\nGET a\r\n", "+OK\r\n$-1\r\n");
    // After `RESET`, a client is unauthenticated again, and can send little more than a name and a
    // password.
    client.send("RESET\r\n*11\r\n");
    assert_eq!(
        client.rest(),
        "+RESET\r\n-ERR Protocol error: unauthenticated multibulk length\r\n"
    );
}

#[test]
fn memory() {
    // The test itself takes more than that.
    let server = Server::start(Config { memory: Memory::new(1), ..Config::default() }, None);
    let mut client = server.connect();
    let refusal = "-OOM command not allowed when used memory > 'maxmemory'.\r\n";
    client.send_until("SET a 1\r\n", refusal);
    client.check("GET a\r\nDEL a\r\n", "$-1\r\n:0\r\n");
    client.check("MULTI\r\nINCR a\r\n", &format!("+OK\r\n{refusal}"));
    client.check("EXEC\r\n", "-EXECABORT Transaction discarded because of previous errors.\r\n");
    client.check("CONFIG SET maxmemory lots\r\n", "-ERR CONFIG SET failed (possibly related to argument 'maxmemory') - argument must be a memory value\r\n");
    client.check("CONFIG SET maxmemory 64gb\r\nSET a 1\r\n", "+OK\r\n+OK\r\n");
    client.check("CONFIG GET maxmemory\r\n", "*2\r\n$9\r\nmaxmemory\r\n$11\r\n68719476736\r\n");
    client.check("MULTI\r\nSET a 1\r\n", "+OK\r\n+QUEUED\r\n");
    server.connect().check("CONFIG SET maxmemory 1\r\n", "+OK\r\n");
    client.check("EXEC\r\n", "-EXECABORT Transaction discarded because of: OOM");
}

/// A client that reads nothing can send no more than buffers of the system hold, however short its
/// requests are.
#[test]
fn a_client_that_reads_no_replies_is_not_read_either() {
    let server = Server::start(Config::default(), Some("secret"));
    let mut client = server.connect();
    client.0.set_write_timeout(Some(Duration::from_millis(200))).unwrap();
    let requests = b"a\n".repeat(1 << 15);
    assert!(
        (0..1000).any(|_| client.0.write_all(&requests).is_err()),
        "64 MB of requests were taken"
    );
}

#[test]
fn the_client_with_the_most_memory_is_closed() {
    let memory = Memory::with_pool(16 << 20);
    let server = Server::start(Config { memory, ..Config::default() }, None);
    let mut small = server.connect();
    let mut large = server.connect();
    let echo = |len: usize| format!("*2\r\n$4\r\nECHO\r\n${len}\r\n{}\r\n", "x".repeat(len));
    small.check(&format!("MULTI\r\n{}", echo(100_000)), "+OK\r\n+QUEUED\r\n");
    large.send(&format!("MULTI\r\n{}", echo(14_400_000)));
    large.read("+OK\r\n+QUEUED\r\n".len());
    // The connection may be closed while it still sends.
    let _ = large.0.write_all(echo(14_400_000).as_bytes());
    assert_eq!(large.rest(), "");
    small.check("PING\r\n", "+QUEUED\r\n");
}

/// A web page can have a browser send commands, between lines of HTTP.
#[test]
fn an_http_client_is_closed() {
    let server = Server::open();
    for request in
        ["POST / HTTP/1.1\r\n", "GET / HTTP/1.1\r\nHost: 127.0.0.1:6379\r\n", "host: a\r\n"]
    {
        let mut client = server.connect();
        client.send(&format!("{request}\r\nSET a 1\r\n"));
        let response = client.rest();
        assert!(!response.contains("OK"), "{request}: {response}");
    }
    server.connect().check("EXISTS a\r\n", ":0\r\n");
}
