//! Followers that send their clients to the leader.

use crate::in_memory::InMemory;
use crate::server::Server;
use quorate_redis_server::{Address, Config};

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
fn clients_learn_who_leads() {
    let (leader, follower) = pair();
    let (port, id) = (leader.address.port(), format!("{:040x}", 10));
    let mut client = follower.connect();
    let slots =
        format!("*1\r\n*3\r\n:0\r\n:16383\r\n*4\r\n$9\r\n127.0.0.1\r\n:{port}\r\n$40\r\n{id}\r\n*0\r\n");
    client.check("CLUSTER SLOTS\r\n", &slots);
    let line = format!("{id} 127.0.0.1:{port}@0 master - 0 0 0 connected 0-16383\n");
    client.check("CLUSTER NODES\r\n", &format!("${}\r\n{line}\r\n", line.len()));
    client.check("CLUSTER KEYSLOT foo\r\n", ":12182\r\n");
    client.check("CLUSTER REPLICAS x\r\n", "-ERR Unknown node x\r\n");
    client.check(&format!("CLUSTER REPLICAS {id}\r\n"), "*0\r\n");
}
