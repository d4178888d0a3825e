//! `cargo xtask gameday`: one realistic cluster meets each fault and each procedure. `main.py` has
//! the runs.
//!
//! This module installs the applications, and creates the namespaces. docs/internals/game-day.md
//! explains the rest.

mod clients;
mod trends;

use crate::etcd_programs::{VAULT, kubernetes};
use crate::launcher;
use crate::libraries::Libraries;
use crate::namespaces::{self, INSIDE};
use crate::network;
use crate::redis_packages::jobs;
use std::env;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use xtask::interop::EXIT_SKIPPED;
use xtask::{binary, conda, packages};

const PYTHON: [&str; 2] = ["redis==8.2.1", "django==5.2.*"];
const PATRONI: [&str; 2] = ["patroni[etcd3]==4.1.6", "psycopg2-binary==2.9.13"];
/// Five members, and one that a procedure adds.
const MACHINES: usize = 6;
/// With this argument, `main.py` starts itself in new namespaces, once for each run.
const NESTED: &str = "--nested";

/// Runs the pairs that the arguments select.
///
/// # Errors
/// If a result differs from the list of known failures, or an argument is invalid. Exits with
/// [`EXIT_SKIPPED`] if this machine has no namespaces.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    match arguments {
        [flag, arguments @ ..] if flag == clients::FLAG => clients::run(arguments),
        [flag, file] if flag == trends::FLAG => trends::run(file),
        [flag, python, path, arguments @ ..] if flag == INSIDE => {
            inside(root, python, path, arguments)
        }
        [flag, arguments @ ..] if flag == NESTED => {
            let arguments = Vec::from_iter(arguments.iter().map(OsString::from));
            std::process::exit(namespaces::enter("gameday", &arguments)?)
        }
        [flag, file, arguments @ ..] if flag == "--binary" => {
            outside(root, &PathBuf::from(file), arguments)
        }
        // A text needs no program, so any file will do.
        [flag] if ["--help", "-h", "--list"].contains(&flag.as_str()) => {
            outside(root, root, arguments)
        }
        arguments => outside(root, &binary::build_optimized(root, "release")?, arguments),
    }
}

fn outside(root: &Path, quorate: &Path, arguments: &[String]) -> Result<(), String> {
    if let Some(reason) = namespaces::obstacle() {
        quorate_processes::skip(reason);
        std::process::exit(EXIT_SKIPPED);
    }
    let quorate =
        quorate.canonicalize().map_err(|error| format!("{}: {error}", quorate.display()))?;
    let dir = root.join("target/gameday/libraries");
    let libraries = Libraries::install(&dir, &PYTHON, &jobs::PACKAGES)?;

    let mut path = Vec::from_iter(env::split_paths(&env::var_os("PATH").unwrap_or_default()));
    if arguments.iter().any(|argument| argument.starts_with("--minutes")) {
        packages::need(&["openssl", "postgresql"])?;
        Libraries::install(&dir, &PATRONI, &[])?;
        path.splice(
            ..0,
            [conda::install(root, kubernetes::PACKAGE)?, conda::install(root, VAULT)?],
        );
    }
    let path = env::join_paths(path).map_err(|error| error.to_string())?;

    let mut all = vec![libraries.python().into_os_string(), path, quorate.into_os_string()];
    all.extend(arguments.iter().map(OsString::from));
    match namespaces::enter("gameday", &all)? {
        0 => Ok(()),
        _ => Err("see the output above".to_owned()),
    }
}

fn inside(root: &Path, python: &str, path: &str, arguments: &[String]) -> Result<(), String> {
    namespaces::furnish()?;
    network::build(MACHINES)?;

    let dir = root.join("target/gameday");
    let mut python = launcher::python(root, python);
    python.arg(root.join("testing/interop/src/gameday/main.py")).args(arguments);
    python.env("PATH", path).env("NODE_PATH", dir.join("libraries/node_modules")).current_dir(dir);

    // The script has printed its results and errors.
    let ended = python.status().map_err(|source| format!("cannot run Python: {source}"))?;
    std::process::exit(ended.code().unwrap_or(1))
}
