//! Starts servers on this machine: processes, their free ports, and a PostgreSQL for tests.
//!
//! It is only for tests: whatever goes wrong ends the test with a panic.

#![forbid(unsafe_code)]

mod postgres;
mod process;
mod skip;

pub use postgres::postgres_database;
pub use process::Process;
pub use quorate_os::free_port;
pub use skip::skip;

/// Returns a free address on loopback.
///
/// # Panics
/// If there is none.
#[must_use]
pub fn free_address() -> String {
    format!("127.0.0.1:{}", free_port().expect("a free port"))
}
