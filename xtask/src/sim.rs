//! Simulations for developers and CI.

use crate::binary;
use crate::steps::{self, SMOKE, SMOKE_SEEDS, cargo, find_bugs};
use std::path::Path;
use std::process::Command;

/// About a night on a small machine.
const NIGHTLY_SEEDS: &str = "0..50000";

/// Runs a simulation. The arguments go to `quorate sim`.
///
/// # Errors
/// If a guarantee was violated, a required coverage point was not reached, or an argument is wrong.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let has = |flag: &str| arguments.iter().any(|argument| argument == flag);
    if has("--smoke") {
        return steps::run(Command::new(binary::build_optimized(root, "release")?).args(SMOKE));
    }
    if has("--all-bugs") {
        return find_bugs(root);
    }
    let mut all: Vec<&str> = vec!["run", "--locked", "--package", "quorate-cli"];
    // Only this build can inject bugs. It has its own target directory.
    if has("--inject-bug") || has("--list") {
        all.extend(["--profile", "injected-bugs", "--features", "injected-bugs"]);
    } else {
        // Link-time optimization pays off in a campaign, not for one run.
        let is_one = has("--seed") || has("--scenario");
        all.extend(["--profile", if is_one { "release" } else { "dist" }]);
    }
    all.extend(["--", "sim"]);
    let chosen = ["--seed", "--seeds", "--duration", "--scenario", "--list", "--help"];
    if has("--inject-bug") && !chosen.iter().any(|flag| has(flag)) {
        all.extend(["--seeds", SMOKE_SEEDS]);
    } else if !chosen.iter().any(|flag| has(flag)) {
        all.extend(["--seeds", NIGHTLY_SEEDS, "--require-coverage=all"]);
    }
    all.extend(arguments.iter().map(String::as_str));
    cargo(root, &all, &[])
}
