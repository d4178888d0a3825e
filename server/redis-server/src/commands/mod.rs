//! The implementation of the connection and server commands.

pub(crate) mod client;
pub(crate) mod cluster;
pub(crate) mod command;
pub(crate) mod config;
pub(crate) mod connection;
pub(crate) mod info;
mod manual;
pub(crate) mod pubsub;
pub(crate) mod sentinel;
pub(crate) mod server;
pub(crate) mod unsupported;

use bytes::Bytes;
use quorate_resp::Reply;

/// Compares without regard to case.
pub(crate) fn is(text: &Bytes, arg: &str) -> bool {
    text.eq_ignore_ascii_case(arg.as_bytes())
}

/// The reply to invalid options.
pub(crate) fn syntax_error() -> Reply {
    Reply::error("ERR syntax error")
}
