//! Builds the programs that steps run, in the same way as `cargo test`, so that nothing is built
//! twice.

use crate::steps;
use std::path::{Path, PathBuf};

/// Builds `quorate` in the profile of tests.
///
/// # Errors
/// If it does not build.
pub fn build(root: &Path) -> Result<PathBuf, String> {
    build_from(root, root, &[])
}

/// Builds `quorate` with an optimizing profile, for trials that measure, or have a heavy load.
///
/// # Errors
/// If it does not build.
pub fn build_optimized(root: &Path, profile: &str) -> Result<PathBuf, String> {
    steps::cargo(
        root,
        &["build", "--locked", "--profile", profile, "--package", "quorate-cli"],
        &[],
    )?;
    Ok(dir(root, Some(profile)).join("quorate"))
}

/// Builds `quorate` from another working copy, with more arguments. This replaces the program that
/// [`build`] has built.
///
/// # Errors
/// If it does not build.
pub fn build_from(root: &Path, source: &Path, more: &[&str]) -> Result<PathBuf, String> {
    let which = ["--locked", "--bin", "quorate"];
    let built = dir(root, None);
    let target = target(root).display().to_string();
    steps::cargo(
        source,
        &[&["build"][..], &which, more].concat(),
        &[("CARGO_TARGET_DIR", &target)],
    )?;
    Ok(built.join("quorate"))
}

/// Where `cargo test` puts programs that it builds in this profile, or in its own one.
pub fn dir(root: &Path, profile: Option<&str>) -> PathBuf {
    target(root).join(profile.unwrap_or("debug"))
}

fn target(root: &Path) -> PathBuf {
    let target =
        std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root.join("target"), PathBuf::from);
    root.join(target)
}
