//! `cargo xtask deny`: checks the licenses, duplicates and sources of dependencies against
//! `deny.toml`.

use crate::{conda, steps};
use std::path::Path;
use std::process::Command;

const CARGO_DENY_VERSION: &str = "0.19.0";

/// With `--advisories`, it checks the RustSec database instead. That result can change without a
/// commit, so it is not part of `cargo xtask ci`.
///
/// # Errors
/// If a dependency violates a rule, or an exception is no longer needed.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let checks: &[&str] = match arguments {
        [] => &["licenses", "bans", "sources"],
        [flag] if flag == "--advisories" => &["advisories"],
        _ => return Err("the only option is --advisories".to_owned()),
    };
    let mut deny = Command::new(conda::install_or_build(root, "cargo-deny", CARGO_DENY_VERSION)?);
    deny.args(["--locked", "check", "--deny", "unmatched-skip", "--deny", "unnecessary-skip"]);
    steps::run(deny.args(checks).current_dir(root))
}
