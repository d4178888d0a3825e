//! Code that all commands of the binary share: errors with exit codes, parsers for flags, options for connections and
//! logs, and output.

#![forbid(unsafe_code)]

pub mod args;
pub mod client_tls;
pub mod connection;
pub mod failure;
pub mod logging;
pub mod output;
