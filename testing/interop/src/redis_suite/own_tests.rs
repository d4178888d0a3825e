//! `cargo xtask redis-suite --source DIR`: runs Redis' own tests, unmodified.
//!
//! They control a server of their own, or test an external one with fewer tests. Each unit runs by itself, because one
//! that ends early would end the others.

use quorate_redis_oracle::Connection;
use quorate_resp::Protocol;
use quorate_types::Bytes;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

/// The units that have tests for an external server.
const UNITS: [&str; 33] = [
    "unit/type/string",
    "unit/type/incr",
    "unit/type/list",
    "unit/type/list-2",
    "unit/type/list-3",
    "unit/type/set",
    "unit/type/zset",
    "unit/type/hash",
    "unit/type/stream",
    "unit/type/stream-cgroups",
    "unit/keyspace",
    "unit/scan",
    "unit/sort",
    "unit/expire",
    "unit/multi",
    "unit/quit",
    "unit/scripting",
    "unit/functions",
    "unit/bitops",
    "unit/bitfield",
    "unit/geo",
    "unit/hyperloglog",
    "unit/dump",
    "unit/pubsub",
    "unit/protocol",
    "unit/other",
    "unit/introspection",
    "unit/introspection-2",
    "unit/info",
    "unit/violations",
    "unit/lazyfree",
    "unit/slowlog",
    "unit/tracking",
];
/// Excludes the tests that an external server cannot run, and those that take minutes.
const TAGS: &str = "-needs:debug -slow -cluster -needs:repl";
/// A unit that takes longer is stopped. The tests that passed until then count.
const UNIT_TIMEOUT_S: &str = "120";

/// Runs all units against both servers, and prints how many tests pass.
///
/// # Errors
/// If they cannot be started.
pub fn run(source: &Path, redis: SocketAddr, endpoint: SocketAddr) -> Result<(), String> {
    println!("| unit | Redis 7.0 | Quorate |\n|---|---:|---:|");
    let mut all = [0; 2];
    for unit in UNITS {
        let passed = [passed(source, unit, redis)?, passed(source, unit, endpoint)?];
        println!("| {unit} | {} | {} |", passed[0], passed[1]);
        all = [all[0] + passed[0], all[1] + passed[1]];
    }
    println!("| all | {} | {} |", all[0], all[1]);
    if all[0] == 0 {
        Err("no test passes with Redis: are its source and `tclsh` there?".to_owned())
    } else {
        Ok(())
    }
}

fn passed(source: &Path, unit: &str, server: SocketAddr) -> Result<usize, String> {
    // A test that fails can leave this limit behind, and all later ones would fail.
    let args = ["CONFIG", "SET", "maxmemory", "0"].map(Bytes::from);
    Connection::open(server, Protocol::Resp2).send_request(&args);
    let (host, port) = (server.ip().to_string(), server.port().to_string());
    let mut command = Command::new("timeout");
    command.args([UNIT_TIMEOUT_S, "./runtest", "--host", &host, "--port", &port, "--single", unit]);
    // One error would end the unit without `--durable`.
    command.args(["--singledb", "--durable", "--clients", "1", "--tags", TAGS]).current_dir(source);
    let output = command.output().map_err(|error| format!("cannot run {unit}: {error}"))?;
    let text = plain(&String::from_utf8_lossy(&output.stdout));
    let lines = |status: &'static str| text.lines().filter(move |line| line.starts_with(status));
    ["[err]", "[exception]"]
        .into_iter()
        .flat_map(lines)
        .for_each(|line| eprintln!("{server}, {unit}: {line}"));
    Ok(lines("[ok]").count())
}

/// The text without the colors of a terminal.
fn plain(text: &str) -> String {
    let mut parts = text.split('\u{1b}');
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |plain, part| plain + part.split_once('m').map_or(part, |(_, rest)| rest))
}

#[cfg(test)]
mod tests {
    #[test]
    fn colors_are_removed() {
        assert_eq!(super::plain("[\u{1b}[0;32mok\u{1b}[0m]: some"), "[ok]: some");
    }
}
