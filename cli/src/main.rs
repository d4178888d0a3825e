//! The `quorate` binary: parses the command line, runs one command, and reports how it ended.

#![forbid(unsafe_code)]

mod args;
mod children;
mod client_tls;
mod commands;
mod connection;
mod failure;
mod lab;
mod levels;
mod limits;
mod listening;
mod local_cluster;
mod logging;
mod metrics_page;
mod open_files;
mod otlp;
mod output;
mod ready;
mod redis_port;
mod regions;
mod server_auth;
mod server_tls;
mod serving;
mod svg;
mod traces;
mod upkeep;

use std::process::ExitCode;

fn main() -> ExitCode {
    output::end_with_reader();
    commands::Cli::read().run().unwrap_or_else(|failure| failure.report())
}
