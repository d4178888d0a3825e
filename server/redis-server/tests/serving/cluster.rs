//! Followers that send their clients to the leader.

use crate::in_memory::InMemory;
use crate::server::Server;
use bytes::Bytes;
use quorate_redis_oracle::Connection;
use quorate_redis_server::{Address, Config};
use quorate_resp::{Protocol, Reply};

/// A leader, and a follower that redirects to it.
fn pair() -> (Server, Server) {
    let config = || Config { redirects: true, ..Config::default() };
    let leader = Server::start(config(), None);
    let mut follower = InMemory::new(None);
    follower.leader = Address::parse(&leader.address.to_string());
    (leader, Server::with(config(), follower))
}

#[test]
fn a_follower_names_the_leader() {
    let (leader, follower) = pair();
    let moved = format!("-MOVED 12182 {}\r\n", leader.address);
    let mut client = follower.connect();
    client.check("SET foo 1\r\n", &moved);
    client.check("GET {foo}bar\r\n", &moved);
    client.check("WATCH foo\r\n", &moved);
    client.check("MULTI\r\nGET foo\r\nEXEC\r\n", &{
        let aborted = "-EXECABORT Transaction discarded because of previous errors.\r\n";
        format!("+OK\r\n{moved}{aborted}")
    });
    client.check("DBSIZE\r\n", ":0\r\n");
    client.check("READONLY\r\nGET foo\r\nSET foo 1\r\n", &format!("+OK\r\n$-1\r\n{moved}"));
    client.check("READWRITE\r\nGET foo\r\n", &format!("+OK\r\n{moved}"));
    client.check("ASKING\r\nGET foo\r\nGET foo\r\n", "+OK\r\n$-1\r\n$-1\r\n");
    leader.connect().check("SET foo 1\r\nGET foo\r\n", "+OK\r\n$1\r\n1\r\n");
}

#[test]
fn the_first_key_of_a_transaction_chooses_the_node() {
    let (leader, follower) = pair();
    let mut client = follower.connect();
    client.check(
        "MULTI\r\nINCR led-here\r\nINCR foo\r\nEXEC\r\n",
        "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:1\r\n:1\r\n",
    );
    client.check("WATCH led-here\r\nWATCH foo\r\nGET foo\r\n", "+OK\r\n+OK\r\n$1\r\n1\r\n");
    client.check("MULTI\r\nINCR foo\r\nEXEC\r\n", "+OK\r\n+QUEUED\r\n*1\r\n:2\r\n");
    client.check(
        "MULTI\r\nDBSIZE\r\nGET foo\r\n",
        &format!("+OK\r\n+QUEUED\r\n-MOVED 12182 {}\r\n", leader.address),
    );
}

#[test]
fn exec_fails_after_a_refused_watch() {
    let (leader, follower) = pair();
    let moved = format!("-MOVED 12182 {}\r\n", leader.address);
    let aborted = "-EXECABORT Transaction discarded because of previous errors.\r\n";
    let transaction = "MULTI\r\nINCR led-here\r\nEXEC\r\n";
    let mut client = follower.connect();

    // More input follows `EXEC`, so the transaction could join a batch.
    client.check(
        &format!("WATCH foo\r\n{transaction}PING\r\n"),
        &format!("{moved}+OK\r\n+QUEUED\r\n{aborted}+PONG\r\n"),
    );
    client.check(transaction, "+OK\r\n+QUEUED\r\n*1\r\n:1\r\n");

    client.check("WATCH foo\r\nUNWATCH\r\n", &format!("{moved}+OK\r\n"));
    client.check(transaction, "+OK\r\n+QUEUED\r\n*1\r\n:2\r\n");
}

#[test]
fn clients_learn_who_leads() {
    let (leader, follower) = pair();
    let port = leader.address.port();
    let id = format!("{:040x}", 10);
    let mut client = follower.connect();
    let slots = format!(
        "*1\r\n*3\r\n:0\r\n:16383\r\n*4\r\n$9\r\n127.0.0.1\r\n:{port}\r\n$40\r\n{id}\r\n*0\r\n"
    );
    client.check("CLUSTER SLOTS\r\n", &slots);
    let line = format!("{id} 127.0.0.1:{port}@0 master - 0 0 0 connected 0-16383\n");
    client.check("CLUSTER NODES\r\n", &format!("${}\r\n{line}\r\n", line.len()));
    client.check("CLUSTER KEYSLOT foo\r\n", ":12182\r\n");
    client.check("CLUSTER REPLICAS x\r\n", "-ERR Unknown node x\r\n");
    client.check(&format!("CLUSTER REPLICAS {id}\r\n"), "*0\r\n");
}

/// Each connection stands for another primary of the same keyspace.
#[test]
fn every_primary_accepts_the_same_change_of_a_library() {
    let server = Server::start(Config { redirects: true, ..Config::default() }, None);
    let connect = || Connection::open(server.address, Protocol::Resp2);
    let mut first = connect();
    let mut second = connect();
    let mut plain = connect();
    let function = |client: &mut Connection, name: &'static str, argument: &Bytes| {
        client.send_request(&["FUNCTION".into(), name.into(), argument.clone()])
    };
    let code = |result| {
        Bytes::from(format!(
            "#!lua name=l\nredis.register_function('f', function() return {result} end)"
        ))
    };
    let name = Bytes::from("l");
    let exists = Reply::error("ERR Library 'l' already exists");
    assert_eq!(plain.send_request(&["ASKING".into()]), Reply::OK);
    assert_eq!(function(&mut first, "LOAD", &code(1)), Reply::text("l"));
    assert_eq!(function(&mut second, "LOAD", &code(1)), Reply::text("l"));
    assert_eq!(function(&mut second, "LOAD", &code(2)), exists);
    assert_eq!(function(&mut plain, "LOAD", &code(1)), exists);
    let Reply::Bulk(dump) = first.send_request(&["FUNCTION".into(), "DUMP".into()]) else {
        panic!("a dump")
    };
    assert_eq!(function(&mut first, "DELETE", &name), Reply::OK);
    assert_eq!(function(&mut second, "DELETE", &name), Reply::OK);
    assert_eq!(function(&mut plain, "DELETE", &name), Reply::error("ERR Library not found"));
    assert_eq!(function(&mut first, "RESTORE", &dump), Reply::OK);
    assert_eq!(function(&mut second, "RESTORE", &dump), Reply::OK);
    assert!(function(&mut plain, "RESTORE", &dump).is_error());
    assert_eq!(function(&mut first, "DELETE", &name), Reply::OK);
    assert_eq!(function(&mut first, "LOAD", &code(2)), Reply::text("l"));
    assert_eq!(
        function(&mut second, "RESTORE", &dump),
        Reply::error("ERR Library l already exists")
    );
    let pipeline = "PING\r\nGET a\r\nFUNCTION DELETE x\r\nFUNCTION DELETE y\r\nGET a\r\n";
    server.connect().check(pipeline, "+PONG\r\n$-1\r\n+OK\r\n+OK\r\n$-1\r\n");
}
