//! Tests that this machine cannot run.

use std::fmt::Display;
use std::io::Write;

/// Reports that the current test checks nothing, because a program or a permission is missing. The
/// caller returns afterwards.
///
/// # Panics
/// If the environment has `CI=true`: there, all tests must run.
pub fn skip(reason: impl Display) {
    let is_required = std::env::var_os("CI").is_some_and(|value| value == "true");
    assert!(!is_required, "with CI=true, no test may be skipped, but {reason}");
    let thread = std::thread::current();
    let line =
        format!("skipped {}: {reason} (see `cargo xtask ci`)\n", thread.name().unwrap_or("a test"));
    // Cargo hides what a passing test prints with `eprintln!`.
    let _ = std::io::stderr().write_all(line.as_bytes());
}
