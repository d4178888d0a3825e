//! A temporary PostgreSQL server, for tests.
//!
//! All tests of a process share one server, because starting it takes a second. It stops with the
//! process, however that ends. Whatever goes wrong here ends the test by a panic.

#![expect(clippy::unwrap_used, reason = "what cannot go on has failed, and the place says why")]

use crate::free_port;
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/postgres.sh");
/// The exit code if there is no PostgreSQL.
const MISSING: i32 = 3;

/// The server runs until the pipe to this process is closed.
struct Server {
    _process: Child,
    port: u16,
}

fn start() -> Option<Server> {
    let port = free_port().unwrap();
    let mut command = Command::new("sh");
    command.args([SCRIPT, &port.to_string()]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut process = command.spawn().unwrap();
    let mut line = String::new();
    BufReader::new(process.stdout.take().unwrap()).read_line(&mut line).unwrap();
    if line.starts_with("ready") {
        return Some(Server { _process: process, port });
    }
    let code = process.wait().unwrap().code();
    assert_eq!(code, Some(MISSING), "PostgreSQL does not start");
    None
}

/// Creates an empty database and returns its URL, or [skips](crate::skip) the test if PostgreSQL is
/// not installed.
#[must_use]
pub fn postgres_database() -> Option<String> {
    static SERVER: OnceLock<Option<Server>> = OnceLock::new();
    static LAST: AtomicU32 = AtomicU32::new(0);
    let Some(Server { port, .. }) = SERVER.get_or_init(start) else {
        crate::skip("PostgreSQL is not installed");
        return None;
    };
    let name = format!("test{}", LAST.fetch_add(1, Ordering::Relaxed));
    let create = format!("CREATE DATABASE {name}");
    let server = format!("postgres://postgres@127.0.0.1:{port}");
    let created = Command::new("psql")
        .args([&format!("{server}/postgres"), "-qc", &create])
        .status()
        .unwrap();
    assert!(created.success(), "cannot create a database");
    Some(format!("{server}/{name}"))
}
