//! `cargo xtask trial backup`: continuous backups to Garage, an S3 server. `trial.py` starts the
//! servers.

use crate::cluster::empty_dir;
use crate::launcher;
use crate::libraries::Libraries;
use std::path::{Path, PathBuf};
use xtask::{binary, conda, steps};

/// # Errors
/// What has failed, or an invalid argument.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let (quorate, options) = match arguments {
        [flag, file, options @ ..] if flag == "--binary" => (PathBuf::from(file), options),
        options => (binary::build_optimized(root, "release")?, options),
    };
    let dir = root.join("target/backup/run");
    empty_dir(&dir)?;
    let mut python = launcher::python(
        root,
        Libraries::install(&root.join("target/backup/libraries"), &["redis==8.2.1"], &[])?.python(),
    );
    python.arg(root.join("testing/interop/src/backup/trial.py"));
    python.arg(quorate.canonicalize().map_err(|error| format!("{}: {error}", quorate.display()))?);
    python.arg(conda::install(root, "garage=2.2.0")?.join("garage"));
    python.arg(conda::install(root, conda::VALKEY)?.join("valkey-benchmark"));
    steps::run(python.args(options).current_dir(dir))
}
