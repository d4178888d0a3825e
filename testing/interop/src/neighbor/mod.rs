//! `cargo xtask trial neighbor`: a hostile client beside a well-behaved tenant. `trial.py`
//! describes the checks. `cargo xtask bench overload` uses the same clients, in `overload.py`.

use crate::cluster::empty_dir;
use crate::launcher;
use std::path::{Path, PathBuf};
use xtask::{binary, steps};

/// # Errors
/// What has failed, or an invalid argument.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    run_script(root, "trial", arguments)
}

/// # Errors
/// The rows that miss their goal, or an invalid argument.
pub fn overload(root: &Path, arguments: &[String]) -> Result<(), String> {
    run_script(root, "overload", arguments)
}

fn run_script(root: &Path, script: &str, arguments: &[String]) -> Result<(), String> {
    let (quorate, options) = match arguments {
        [flag, file, options @ ..] | [options @ .., flag, file] if flag == "--binary" => {
            (PathBuf::from(file), options)
        }
        options => (binary::build_optimized(root, "release")?, options),
    };
    let quorate =
        quorate.canonicalize().map_err(|error| format!("{}: {error}", quorate.display()))?;
    let dir = root.join("target/neighbor");
    empty_dir(&dir)?;
    let mut python = launcher::python(root, "python3");
    python.arg(root.join(format!("testing/interop/src/neighbor/{script}.py")));
    python.arg(quorate).args(options);
    steps::run(python.current_dir(dir))
}
