//! Clients must leave a node that is cut off from the others.

use crate::in_memory::InMemory;
use crate::server::Server;
use quorate_redis_server::{CommandFailure, Config};
use quorate_types::RequestFailure;
use std::sync::atomic::Ordering;
use std::time::Duration;

fn start(outage_timeout: Duration) -> (Server, impl Fn()) {
    let store = InMemory::new(None);
    let is_cut_off = store.is_cut_off.clone();
    let server =
        Server::with(Config { outage_timeout, redirects: true, ..Config::default() }, store);
    (server, move || is_cut_off.store(true, Ordering::Relaxed))
}

#[test]
fn a_connection_ends_after_the_replies_to_commands_that_failed_in_an_outage() {
    let (server, cut_off) = start(Duration::MAX);
    let mut writer = server.connect();
    let mut other = server.connect();
    writer.check("EVAL \"return redis.error_reply('TRYAGAIN x')\" 0\r\n", "-TRYAGAIN x\r\n");
    writer.check("INCR a\r\n", ":1\r\n");
    cut_off();
    other.check("SELECT 99\r\n", "-ERR DB index is out of range\r\n");
    writer.send("INCR a\r\nPING\r\n");
    assert_eq!(
        writer.rest(),
        format!("-{}\r\n+PONG\r\n", CommandFailure::from(RequestFailure::NoLeader))
    );
    other.check("PING\r\n", "+PONG\r\n");
}

#[test]
fn a_long_outage_ends_the_connections_that_cannot_be_served() {
    let (server, cut_off) = start(Duration::ZERO);
    let connect = |request: &str| {
        let mut client = server.connect();
        client.check(&format!("{request}\r\n"), "+OK\r\n");
        client
    };
    let mut served = ["SELECT 1", "SELECT 15", "STALENESS 1000"].map(connect);
    let mut unserved = ["SELECT 0", "SELECT 1", "SELECT 1", "SELECT 1"].map(connect);
    unserved[1].check("SUBSCRIBE c\r\n", "*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n");
    unserved[2].check("CLIENT TRACKING on\r\n", "+OK\r\n");
    unserved[3].send("BLPOP l 0\r\n");
    server.until_waiting(1);
    cut_off();
    for client in &mut unserved {
        client.0.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        assert_eq!(client.rest(), "");
    }
    for client in &mut served {
        client.check("PING\r\n", "+PONG\r\n");
    }
}

#[test]
fn a_node_in_a_minority_does_not_claim_the_slots() {
    let (server, cut_off) = start(Duration::MAX);
    cut_off();
    for request in ["CLUSTER SLOTS\r\n", "CLUSTER SHARDS\r\n"] {
        server.connect().check(request, "-CLUSTERDOWN this node reaches no majority");
    }
}

#[test]
fn a_connection_that_can_still_read_ends_only_if_it_gets_nothing_but_errors() {
    let (server, cut_off) = start(Duration::MAX);
    let mut client = server.connect();
    client.check("SELECT 1\r\n", "+OK\r\n");
    cut_off();
    let refusal = format!("-{}\r\n", CommandFailure::from(RequestFailure::NoLeader));
    for _ in 0..20 {
        client.check("INCR a\r\n", &refusal);
        client.check("GET a\r\n", "$-1\r\n");
    }
    (0..8).for_each(|_| client.check("INCR a\r\n", &refusal));
    assert_eq!(client.rest(), "");
}
