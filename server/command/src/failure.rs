//! Errors of commands: one line that says what happened and what to do, and an exit code for
//! scripts.

use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use quorate_client::Error;
use quorate_client::bench::BenchError;

/// The exit codes, as `--help` shows them.
pub const EXIT_CODES: &str = "Exit codes:
  0  success
  1  the request was rejected, or failed on this machine; nothing was changed
  2  the command line is invalid
  3  no server could be reached; nothing was changed
  4  the response to a write was lost; it may or may not have been applied
  5  the key or lease does not exist";

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error("{0}{advice}", advice = advice(.0))]
    Client(#[from] Error),
    #[error("{0}{cause}; check --endpoints, and that the server is running", cause = cause(.0))]
    Bench(#[from] BenchError),
    #[error("key '{0}' does not exist")]
    NoSuchKey(String),
    #[error("lease {0:x} does not exist")]
    NoSuchLease(i64),
    #[error("{0}")]
    Usage(String),
    #[error("{0}")]
    BadInput(String),
    #[error("{0}")]
    Stopped(String),
    #[error("{0}")]
    Unreachable(String),
    #[error("{0}")]
    OutcomeUnknown(String),
    #[error("{path}: {source}", path = .path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("cannot read or print: {0}")]
    Stdio(#[from] io::Error),
}

impl Failure {
    /// A failure with a line that says what to do.
    pub fn new(reason: impl Into<String>) -> Self {
        Failure::Stopped(reason.into())
    }

    /// Prints the error, and returns the exit code.
    pub fn report(&self) -> ExitCode {
        // The reader of the output may stop early, like `head`.
        if matches!(self, Failure::Stdio(error) if error.kind() == io::ErrorKind::BrokenPipe) {
            return ExitCode::SUCCESS;
        }
        // The terminal may be closed. The exit code is right nevertheless.
        let _ = writeln!(io::stderr(), "quorate: {self}");
        ExitCode::from(self.exit_code())
    }

    fn exit_code(&self) -> u8 {
        match self {
            Failure::Usage(_)
            | Failure::Client(
                Error::NoEndpoint | Error::BadEndpoint { .. } | Error::BadHeader { .. },
            )
            | Failure::Bench(BenchError::BadEndpoint { .. }) => 2,
            Failure::BadInput(_)
            | Failure::Unreachable(_)
            | Failure::Client(Error::Unavailable { .. })
            | Failure::Bench(BenchError::Unreachable { .. }) => 3,
            Failure::NoSuchKey(_)
            | Failure::NoSuchLease(_)
            | Failure::Client(Error::LeaseGone { .. }) => 5,
            Failure::Client(
                Error::Tls(_)
                | Error::Refused { .. }
                | Error::Compacted { .. }
                | Error::WatchEnded { .. }
                | Error::LockLost { .. },
            )
            | Failure::Bench(_)
            | Failure::Stopped(_)
            | Failure::File { .. }
            | Failure::Stdio(_) => 1,
            // The other codes say that nothing was changed, so no error of the client gets one by
            // default.
            Failure::Client(_) | Failure::OutcomeUnknown(_) => 4,
        }
    }
}

fn advice(error: &Error) -> &'static str {
    match error {
        Error::Unavailable { .. } => {
            "; `quorate status` shows which nodes respond, and `quorate up` starts a local cluster"
        }
        Error::OutcomeUnknown { .. } => "; read the key before you try again",
        Error::Compacted { .. } => "; read the keys again, then watch from that revision on",
        Error::NoEndpoint => "; use --endpoints HOST:PORT",
        _ if error.needs_login() => "; use --user NAME:PASSWORD",
        _ => "",
    }
}

fn cause(error: &BenchError) -> String {
    std::error::Error::source(error).map(|source| format!(": {source}")).unwrap_or_default()
}
