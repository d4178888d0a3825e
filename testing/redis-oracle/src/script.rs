//! Connection and server commands: sends the same lines to Redis and to an endpoint.

use crate::server::Connection;
use quorate_resp::{Protocol, Reply, split_inline};
use std::net::SocketAddr;

/// Lines that are sent to both.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Script {
    /// For servers without a password.
    Connection,
    /// For servers that require the password "secret".
    Anonymous,
}

impl Script {
    fn lines(self) -> &'static str {
        match self {
            Script::Connection => include_str!("connection.txt"),
            Script::Anonymous => include_str!("anonymous.txt"),
        }
    }
}

/// Compares the replies to each line. Returns the differences that are not permitted, each with its
/// line first.
#[must_use]
pub fn compare(
    script: Script,
    redis: SocketAddr,
    endpoint: SocketAddr,
    protocol: Protocol,
) -> Vec<String> {
    let mut wrong = Vec::new();
    for block in script.lines().split("\n\n") {
        let mut theirs = Connection::open(redis, protocol);
        let mut ours = Connection::open(endpoint, protocol);
        for line in block.lines().filter(|line| !line.starts_with('#')) {
            let (line, reason) =
                line.split_once(" | ").map_or((line, None), |(line, why)| (line, Some(why)));
            let args = split_inline(line.as_bytes()).unwrap();
            let theirs = theirs.send_request(&args);
            let ours = ours.send_request(&args);
            let is_same_kind = std::mem::discriminant(&theirs) == std::mem::discriminant(&ours);
            match reason {
                _ if theirs == ours => {}
                Some(_) if is_same_kind && !theirs.is_error() => {}
                _ => wrong.push(format!(
                    "{line}\n  redis:    {}\n  endpoint: {}",
                    shown(&theirs),
                    shown(&ours)
                )),
            }
        }
    }
    wrong
}

fn shown(reply: &Reply) -> String {
    let mut out = Vec::new();
    reply.write(Protocol::Resp3, &mut out);
    String::from_utf8_lossy(&out).escape_debug().to_string()
}
