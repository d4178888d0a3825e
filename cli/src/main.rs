//! The `quorate` binary: parses the command line, runs one command, and reports how it ended.

#![forbid(unsafe_code)]

mod commands;

use quorate_command::output;
use std::process::ExitCode;

fn main() -> ExitCode {
    quorate_allocator::configure();
    output::end_with_reader();
    commands::Cli::read().run().unwrap_or_else(|failure| failure.report())
}
