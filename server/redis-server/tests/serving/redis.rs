//! Comparisons with Redis 8.8, and tests with its tools. Each runs where Redis is installed, and
//! says so otherwise.

use crate::commands;
use crate::server::Server;
use quorate_redis_oracle::{Script, Server as Redis, compare, compare_clients};
use quorate_redis_server::Config;
use quorate_resp::Protocol;
use std::process::Command;
use std::time::Duration;

fn redis(settings: &[&str]) -> Option<Redis> {
    Redis::reference(settings)
}

fn check(redis: &Redis, server: &Server, script: Script, protocol: Protocol) {
    let differences = compare(script, redis.address(), server.address, protocol);
    assert!(differences.is_empty(), "{script:?}, {protocol:?}:\n{}", differences.join("\n"));
}

#[test]
fn connections_are_served_as_by_redis() {
    let Some(redis) = redis(&[]) else { return };
    let server = Server::open();
    check(&redis, &server, Script::Connection, Protocol::Resp2);
    check(&redis, &server, Script::Connection, Protocol::Resp3);
}

#[test]
fn subscribers_are_served_as_by_redis() {
    let Some(redis) = redis(&[]) else { return };
    for protocol in [Protocol::Resp2, Protocol::Resp3] {
        // A server may notice late that the subscribers of the first round have gone.
        let server = Server::open();
        let differences =
            compare_clients(redis.address(), server.address, protocol, Duration::ZERO);
        assert!(differences.is_empty(), "{protocol:?}:\n{}", differences.join("\n"));
    }
}

#[test]
fn unauthenticated_clients_are_served_as_by_redis() {
    let Some(redis) = redis(&["--requirepass", "secret"]) else { return };
    check(
        &redis,
        &Server::start(Config::default(), Some("secret")),
        Script::Anonymous,
        Protocol::Resp2,
    );
}

#[test]
fn commands_are_described_as_by_redis() {
    let Some(redis) = redis(&[]) else { return };
    let server = Server::open();
    commands::check(redis.address(), server.address);
    commands::check_missing(redis.address(), server.address);
}

/// Runs one of Redis' tools against the server, and returns its output.
fn tool(server: &Server, name: &str, arguments: &[&str]) -> Option<String> {
    let mut command = Command::new(name);
    command.args(["-p", &server.address.port().to_string()]).args(arguments);
    let Ok(output) = command.output() else {
        quorate_processes::skip(format!("no `{name}` is installed"));
        return None;
    };
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert!(
        output.status.success() && output.stderr.is_empty(),
        "{command:?}: {}",
        text(&output.stderr)
    );
    Some(text(&output.stdout))
}

#[test]
fn the_command_line_client_works() {
    let server = Server::open();
    let send_request = |arguments: &[&str]| tool(&server, "redis-cli", arguments);
    let Some(text) = send_request(&["SET", "a", "1"]) else { return };
    assert_eq!(text, "OK\n");
    assert_eq!(send_request(&["-3", "INCR", "a"]).unwrap(), "2\n");
    assert_eq!(send_request(&["--scan"]).unwrap(), "a\n");
    assert_eq!(send_request(&["-n", "1", "DBSIZE"]).unwrap(), "0\n");
    assert!(send_request(&["--bigkeys"]).unwrap().contains("Sampled 1 keys"));
    assert!(send_request(&["INFO", "keyspace"]).unwrap().contains("db0:keys=1,expires=0"));
}

/// All its default tests whose commands exist here.
#[test]
fn the_load_generator_works() {
    let server = Server::open();
    let tests =
        "ping_inline,ping_mbulk,set,get,incr,lpush,rpush,lpop,rpop,sadd,hset,spop,lrange,mset";
    for pipeline in ["1", "16"] {
        let arguments =
            ["-n", "500", "-c", "10", "-P", pipeline, "-r", "100", "--csv", "-t", tests];
        let Some(text) = tool(&server, "redis-benchmark", &arguments) else { return };
        // A heading, and LRANGE four times with LPUSH before.
        assert_eq!(text.lines().count(), 1 + 13 + 1 + 4, "{text}");
    }
}
