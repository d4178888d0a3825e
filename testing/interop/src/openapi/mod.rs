//! `cargo xtask compat openapi`: schemathesis sends generated requests to a cluster and to
//! sidecars, and compares the responses with their OpenAPI descriptions. `campaign.py` starts the
//! servers.

use crate::cluster::empty_dir;
use crate::launcher;
use crate::libraries::Libraries;
use quorate_processes::postgres_database;
use std::path::{Path, PathBuf};
use xtask::{binary, steps};

const PACKAGES: [&str; 2] = ["schemathesis==4.32.5", "openapi-spec-validator==0.9.0"];
const USAGE: &str =
    "usage: cargo xtask compat openapi [--binary FILE] [--examples N] [--seed N] [--only PART]";

/// # Errors
/// What has failed, or an invalid argument.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let (quorate, options) = match arguments {
        [flag, file, options @ ..] if flag == "--binary" => (PathBuf::from(file), options),
        options if options.len() % 2 == 0 => (binary::build(root)?, options),
        _ => return Err(USAGE.to_owned()),
    };
    let dir = root.join("target/openapi/run");
    empty_dir(&dir)?;
    let libraries = Libraries::install(&root.join("target/openapi/libraries"), &PACKAGES, &[])?;
    let mut python = launcher::python(root, libraries.python());
    python.arg(root.join("testing/interop/src/openapi/campaign.py"));
    python.arg(quorate.canonicalize().map_err(|error| format!("{}: {error}", quorate.display()))?);
    python.args(postgres_database().map(|url| format!("--database={url}")));
    steps::run(python.args(options).current_dir(dir))
}
