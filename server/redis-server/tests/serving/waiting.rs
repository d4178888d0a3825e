//! Commands that wait for other clients.

use crate::server::Server;

#[test]
fn a_blocked_client_is_served_or_unblocked() {
    let server = Server::open();
    let mut waiter = server.connect();
    let mut other = server.connect();
    // Earlier replies are sent first.
    waiter.check("CLIENT ID\r\nSET a 1\r\nBLPOP l 0\r\n", ":1\r\n+OK\r\n");
    other.check("RPUSH l x\r\n", ":1\r\n");
    waiter.check("", "*2\r\n$1\r\nl\r\n$1\r\nx\r\n");
    waiter.check("BLPOP l 0.01\r\n", "*-1\r\n");
    // Later requests wait as well.
    waiter.check("PING\r\nBLPOP l 0\r\nPING\r\n", "+PONG\r\n");
    other.send_until("CLIENT UNBLOCK 1 ERROR\r\n", ":1\r\n");
    waiter.check("", "-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n+PONG\r\n");
    waiter.send("BLMOVE l m LEFT LEFT 0\r\n");
    other.send_until("CLIENT UNBLOCK 1\r\n", ":1\r\n");
    waiter.check("", "*-1\r\n");
}

#[test]
fn a_disconnected_client_takes_nothing() {
    let server = Server::open();
    let mut waiter = server.connect();
    let mut other = server.connect();
    waiter.send("BLPOP l 0\r\n");
    server.until_waiting(1);
    drop(waiter);
    server.until_waiting(0);
    other.check("RPUSH l x\r\nLLEN l\r\n", ":1\r\n:1\r\n");
}

/// The push may be served before the server notices the closed connection.
#[test]
fn a_client_that_left_before_the_push_takes_nothing() {
    let server = Server::open();
    let mut other = server.connect();
    for _ in 0..50 {
        let mut waiter = server.connect();
        waiter.send("BLPOP l 0\r\n");
        server.until_waiting(1);
        let left = waiter.0.local_addr().unwrap();
        drop(waiter);
        server.until_closed_by(left);
        other.check("RPUSH l x\r\n", ":1\r\n");
        server.until_waiting(0);
        other.send_until("LLEN l\r\n", ":1\r\n");
        other.check("DEL l\r\n", ":1\r\n");
    }
}

#[test]
fn the_statistics_leave_out_the_time_of_blocking() {
    let server = Server::open();
    let mut client = server.connect();
    client.check("BLPOP l 0.01\r\n", "*-1\r\n");
    let line = "cmdstat_blpop:calls=1,usec=0,usec_per_call=0.00,rejected_calls=0,failed_calls=0";
    let text = format!("# Commandstats\r\n{line}\r\n");
    client.check("INFO commandstats\r\n", &format!("${}\r\n{text}\r\n", text.len()));
}
