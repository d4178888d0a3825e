//! Commands are executed and replied to in order of arrival, however they are split and batched.

use crate::in_memory::InMemory;
use crate::server::Server;
use quorate_redis_server::{CommandFailure, Config};
use std::sync::atomic::Ordering;

/// Every kind of request that ends a batch, with its reply.
const REQUESTS: [(&str, &str); 32] = [
    ("*3\r\n$3\r\nSET\r\n$1\r\na\r\n$4\r\n\r\n\r\n\r\n", "+OK\r\n"),
    ("GET a\r\n", "$4\r\n\r\n\r\n\r\n"),
    ("*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n", ":1\r\n"),
    ("INCR n\r\n", ":2\r\n"),
    ("PING\r\n", "+PONG\r\n"),
    ("GET\r\n", "-ERR wrong number of arguments for 'get' command\r\n"),
    ("SELECT 1\r\n", "+OK\r\n"),
    ("GET n\r\n", "$-1\r\n"),
    ("MULTI\r\n", "+OK\r\n"),
    ("SELECT 0\r\n", "+QUEUED\r\n"),
    ("INCR n\r\n", "+QUEUED\r\n"),
    ("EXEC\r\n", "*2\r\n+OK\r\n:3\r\n"),
    ("BLPOP nothing 0.001\r\n", "*-1\r\n"),
    ("RPUSH l x\r\n", ":1\r\n"),
    ("BLPOP l 0\r\n", "*2\r\n$1\r\nl\r\n$1\r\nx\r\n"),
    ("INCR n\r\n", ":4\r\n"),
    ("MULTI\r\n", "+OK\r\n"),
    ("MULTI\r\n", "-ERR MULTI calls can not be nested\r\n"),
    ("INCR n\r\n", "+QUEUED\r\n"),
    ("INCR a\r\n", "+QUEUED\r\n"),
    ("EXEC\r\n", "*2\r\n:5\r\n-ERR value is not an integer or out of range\r\n"),
    ("PUBLISH c m\r\n", ":0\r\n"),
    ("INCR n\r\n", ":6\r\n"),
    ("ECHO e\r\n", "$1\r\ne\r\n"),
    ("MULTI\r\n", "+OK\r\n"),
    ("INCR n\r\n", "+QUEUED\r\n"),
    ("EXEC\r\n", "*1\r\n:7\r\n"),
    ("DBSIZE\r\n", ":2\r\n"),
    ("PING\r\n", "+PONG\r\n"),
    ("KEYS n\r\n", "*1\r\n$1\r\nn\r\n"),
    ("PING\r\n", "+PONG\r\n"),
    ("DEL a n\r\n", ":2\r\n"),
];

#[test]
fn where_input_is_split_changes_nothing() {
    // With one thread, a reply on another connection proves that all earlier input was read.
    let server = Server::start(Config { threads: 1, ..Config::default() }, None);
    let mut client = server.connect();
    let mut other = server.connect();
    let input: String = REQUESTS.iter().map(|(request, _)| *request).collect();
    let expect: String = REQUESTS.iter().map(|(_, response)| *response).collect();
    for at in 0..input.len() {
        client.send(&input[..at]);
        // The first reply may be sent in the same round as the read.
        other.check("PING\r\n", "+PONG\r\n");
        other.check("PING\r\n", "+PONG\r\n");
        client.send(&input[at..]);
        assert_eq!(client.read(expect.len()), expect, "split at {at}");
    }
}

/// More than one batch holds, in count and in bytes.
#[test]
fn long_pipelines_are_executed_in_batches() {
    let server = Server::open();
    let mut client = server.connect();
    client.check(
        &"INCR n\r\n".repeat(3_000),
        &(1..=3_000).map(|number| format!(":{number}\r\n")).collect::<String>(),
    );
    let value = "v".repeat(700_000);
    let set = format!("*3\r\n$3\r\nSET\r\n$1\r\na\r\n${}\r\n{value}\r\n", value.len());
    client.check(&format!("{set}{set}{set}GET n\r\n"), "+OK\r\n+OK\r\n+OK\r\n$4\r\n3000\r\n");
}

/// The pipeline is one packet, but several times as long as the buffer of an idle connection.
#[test]
fn a_pipeline_after_a_pause_is_one_batch() {
    let store = InMemory::new(None);
    let server = Server::with(Config::default(), store.clone());
    let set = format!("SET a {}\r\n", "v".repeat(100));

    server.connect().check(&set.repeat(100), &"+OK\r\n".repeat(100));
    assert_eq!(store.batches.load(Ordering::SeqCst), 1);
}

/// A client that reads nothing until it has sent everything is served nevertheless.
#[test]
fn a_client_that_sends_much_before_reading_is_served() {
    let server = Server::open();
    let mut client = server.connect();
    let value = "v".repeat(100_000);
    let set = format!("*3\r\n$3\r\nSET\r\n$1\r\na\r\n${}\r\n{value}\r\n", value.len());
    client.check(&set, "+OK\r\n");
    let rounds = 150;
    client.send(&format!("{set}GET a\r\n").repeat(rounds));
    let expect = format!("+OK\r\n${}\r\n{value}\r\n", value.len());
    for _ in 0..rounds {
        assert!(client.read(expect.len()) == expect);
    }
}

#[test]
fn unwanted_replies_are_not_sent() {
    let server = Server::open();
    let mut client = server.connect();
    let input = "CLIENT REPLY SKIP\r\nPING\r\nPING\r\nCLIENT REPLY SKIP\r\nSET a 1\r\nGET a\r\nCLIENT REPLY OFF\r\nINCR a\r\n\
                 CLIENT REPLY SKIP\r\nMULTI\r\nGET a\r\nEXEC\r\nFOO\r\nCLIENT REPLY ON\r\nGET a\r\nQUIT\r\nPING\r\n";
    client.send(input);
    assert_eq!(client.rest(), "+PONG\r\n$1\r\n1\r\n+OK\r\n$1\r\n2\r\n+OK\r\n");
}

#[test]
fn a_blocked_client_is_served_between_two_transactions_of_a_pipeline() {
    let server = Server::open();
    let mut blocked = server.connect();
    blocked.send("BLPOP l 0\r\n");
    server.until_waiting(1);
    server.connect().check(
        "MULTI\r\nRPUSH l x\r\nEXEC\r\nMULTI\r\nLPOP l\r\nEXEC\r\n",
        "+OK\r\n+QUEUED\r\n*1\r\n:1\r\n+OK\r\n+QUEUED\r\n*1\r\n$-1\r\n",
    );
    blocked.check("", "*2\r\n$1\r\nl\r\n$1\r\nx\r\n");
}

/// Two transactions between other commands. The test's store knows the keys `refused` and
/// `unknown`.
fn pipeline_with(key: &str) -> String {
    format!(
        "INCR n\r\nMULTI\r\nINCR n\r\nGET {key}\r\nEXEC\r\nPING\r\nMULTI\r\nINCR n\r\nEXEC\r\nINCR n\r\n"
    )
}

#[test]
fn a_refused_transaction_does_not_fail_the_rest_of_its_pipeline() {
    let server = Server::open();
    server.connect().check(
        &pipeline_with("refused"),
        ":1\r\n+OK\r\n+QUEUED\r\n+QUEUED\r\n-NOPERM\r\n+PONG\r\n+OK\r\n+QUEUED\r\n*1\r\n:2\r\n:3\r\n",
    );
}

#[test]
fn a_pipeline_with_transactions_is_one_request_and_is_not_repeated_after_an_unknown_outcome() {
    let server = Server::open();
    let mut client = server.connect();
    let quorate_resp::Reply::Error(text) =
        CommandFailure::from(quorate_types::RequestFailure::TimedOut).reply()
    else {
        panic!()
    };
    let error = format!("-{}\r\n", str::from_utf8(&text).unwrap());
    client.check(
        &pipeline_with("unknown"),
        &format!(
            "{error}+OK\r\n+QUEUED\r\n+QUEUED\r\n{error}+PONG\r\n+OK\r\n+QUEUED\r\n{error}{error}"
        ),
    );
    client.check("GET n\r\n", "$1\r\n4\r\n");
}

#[test]
fn a_script_cannot_announce_a_leader() {
    let server = Server::open();
    server.connect().check(
        "EVAL \"return redis.pcall('publish', '+switch-master', 'm')\" 0\r\n",
        "-ERR only nodes publish to this channel\r\n",
    );
}

#[test]
fn a_transaction_with_publish_or_ping_shares_the_request_of_its_pipeline() {
    let server = Server::open();
    let mut client = server.connect();
    let pipeline = |key| {
        format!(
            "MULTI\r\nPING\r\nINCR n\r\nPUBLISH c x\r\nGET n\r\nECHO e\r\nEXEC\r\nMULTI\r\nGET {key}\r\nEXEC\r\n"
        )
    };
    let queued = format!("+OK\r\n{}", "+QUEUED\r\n".repeat(5));
    let first = |n| {
        format!("{queued}*5\r\n+PONG\r\n:{n}\r\n:0\r\n$1\r\n{n}\r\n$1\r\ne\r\n+OK\r\n+QUEUED\r\n")
    };
    client.check(&pipeline("missing"), &format!("{}*1\r\n$-1\r\n", first(1)));
    client.check(&pipeline("refused"), &format!("{}-NOPERM\r\n", first(2)));
    client.check(&pipeline("unknown"), &format!("{queued}-UNKNOWN"));
}
