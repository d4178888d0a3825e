//! `cargo xtask gameday`: one realistic cluster meets each fault and each procedure. `main.py` has the runs.
//!
//! This module installs the applications, and creates the namespaces. docs/internals/game-day.md explains the rest.

mod clients;

use crate::launcher;
use crate::libraries::Libraries;
use crate::namespaces::{self, INSIDE};
use crate::network;
use crate::redis_packages::jobs;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use xtask::binary;
use xtask::interop::EXIT_SKIPPED;

const PYTHON: [&str; 2] = ["redis==8.2.1", "django==5.2.*"];
/// Five members, and one that a procedure adds.
const MACHINES: usize = 6;

/// Runs the pairs that the arguments select.
///
/// # Errors
/// If a result differs from the list of known failures, or an argument is invalid. Exits with [`EXIT_SKIPPED`] if this
/// machine has no namespaces.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    match arguments {
        [flag, arguments @ ..] if flag == clients::FLAG => clients::run(arguments),
        [flag, python, arguments @ ..] if flag == INSIDE => inside(root, python, arguments),
        [flag, file, arguments @ ..] if flag == "--binary" => outside(root, &PathBuf::from(file), arguments),
        arguments => outside(root, &binary::build_optimized(root, "release")?, arguments),
    }
}

fn outside(root: &Path, quorate: &Path, arguments: &[String]) -> Result<(), String> {
    if let Some(reason) = namespaces::obstacle() {
        quorate_processes::skip(reason);
        std::process::exit(EXIT_SKIPPED);
    }
    let quorate = quorate.canonicalize().map_err(|error| format!("{}: {error}", quorate.display()))?;
    let libraries = Libraries::install(&root.join("target/gameday/libraries"), &PYTHON, &jobs::PACKAGES)?;

    let mut all = vec![libraries.python().into_os_string(), quorate.into_os_string()];
    all.extend(arguments.iter().map(OsString::from));
    match namespaces::enter("gameday", &all)? {
        0 => Ok(()),
        _ => Err("see the output above".to_owned()),
    }
}

fn inside(root: &Path, python: &str, arguments: &[String]) -> Result<(), String> {
    namespaces::furnish()?;
    network::build(MACHINES)?;

    let dir = root.join("target/gameday");
    let mut python = launcher::python(root, python);
    python.arg(root.join("testing/interop/src/gameday/main.py")).args(arguments);
    python.env(
        "INTEROP",
        std::env::current_exe().map_err(|source| format!("cannot find this program: {source}"))?,
    );
    python.env("NODE_PATH", dir.join("libraries/node_modules")).current_dir(dir);

    // The script has printed its results and errors.
    let ended = python.status().map_err(|source| format!("cannot run Python: {source}"))?;
    std::process::exit(ended.code().unwrap_or(1))
}
