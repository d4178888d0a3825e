//! Tests that this machine cannot run.

use std::fmt::Display;
use std::fs::{self, File};
use std::io::Write;
use std::path::Path;

/// One line for each skipped test. `cargo xtask` empties the file before the tests, and counts its lines afterwards.
const SKIPPED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/skipped-tests.txt");

/// Reports that the current test checks nothing, because a program or a permission is missing. The caller returns
/// afterwards.
///
/// # Panics
/// If the environment has `CI=true`: there, all tests must run.
pub fn skip(reason: impl Display) {
    let is_required = std::env::var_os("CI").is_some_and(|value| value == "true");
    assert!(!is_required, "with CI=true, no test may be skipped, but {reason}");
    println!("skipped: {reason}");
    let line = format!("{}: {reason}\n", std::thread::current().name().unwrap_or("a test"));
    let _ = Path::new(SKIPPED).parent().map(fs::create_dir_all);
    let _ = File::options()
        .create(true)
        .append(true)
        .open(SKIPPED)
        .map(|mut file| file.write_all(line.as_bytes()));
}
