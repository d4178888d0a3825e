//! Installs programs from conda-forge with `micromamba`, because distributions package few of them,
//! and old ones.

use crate::steps;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The servers that tests and benchmarks compare with.
pub const REDIS: &str = "redis-server=8.8.0";
pub const VALKEY: &str = "valkey-server=9.1.0";

const DIR: &str = "target/conda";
const MICROMAMBA: &str = "micromamba";
const HOW_TO_GET_IT: &str =
    "https://mamba.readthedocs.io/en/latest/installation/micromamba-installation.html";

/// The directory with the programs of a package, if [`install`] has installed it.
#[must_use]
pub fn installed(root: &Path, package: &str) -> Option<PathBuf> {
    let programs = root.join(DIR).join(package).join("bin");
    programs.exists().then_some(programs)
}

/// Installs a package such as `coredns=1.8.4` below `target/conda`, unless it is there. Returns the
/// directory of its programs. Several threads and processes can call this at the same time.
///
/// # Errors
/// If `micromamba` is missing or fails.
pub fn install(root: &Path, package: &str) -> Result<PathBuf, String> {
    let all = root.join(DIR);
    let dir = all.join(package);
    if !dir.exists() {
        if !has_micromamba() {
            return Err(format!("`{MICROMAMBA}` is missing; see {HOW_TO_GET_IT}"));
        }
        let failed = |source| format!("cannot install {package} in {}: {source}", dir.display());
        fs::create_dir_all(&all).map_err(failed)?;
        let lock = fs::File::create(all.join(format!("{package}.lock"))).map_err(failed)?;
        lock.lock().map_err(failed)?;
        if dir.exists() {
            return Ok(dir.join("bin"));
        }
        let work = all.join(format!("unfinished-{}", package.replace('=', "-")));
        if work.exists() {
            fs::remove_dir_all(&work).map_err(failed)?;
        }
        let prefix = work.join("prefix");
        let cache = work.join("cache");
        fs::create_dir_all(&prefix).map_err(failed)?;
        let mut create = Command::new(MICROMAMBA);
        create.args([
            "create",
            "--quiet",
            "--yes",
            "--override-channels",
            "--channel",
            "conda-forge",
        ]);
        create.arg("--prefix").arg(&prefix).arg(package);
        // It keeps downloads and a list of installations in the home directory.
        create.env("HOME", &cache);
        steps::run(&mut create)?;
        fs::rename(&prefix, &dir).and_then(|()| fs::remove_dir_all(&work)).map_err(failed)?;
    }
    Ok(dir.join("bin"))
}

/// Installs a program that is also a crate, unless it is there, and returns its path. Without
/// `micromamba`, cargo builds it below `target/tools`.
///
/// # Errors
/// If the installation fails.
pub fn install_or_build(root: &Path, name: &str, version: &str) -> Result<PathBuf, String> {
    if has_micromamba() {
        return Ok(install(root, &format!("{name}={version}"))?.join(name));
    }
    let dir = root.join(format!("target/tools/{name}-{version}"));
    let program = dir.join("bin").join(name);
    if !program.exists() {
        println!(
            "building {name} {version}, which takes minutes; `{MICROMAMBA}` would download it instead"
        );
        let install = ["install", "--locked", name, "--version", version, "--root"];
        steps::run(steps::cargo_command(root, &install, &[]).arg(dir))?;
    }
    Ok(program)
}

fn has_micromamba() -> bool {
    Command::new(MICROMAMBA).arg("--version").output().is_ok()
}
