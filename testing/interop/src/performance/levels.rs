//! `cargo xtask bench levels`: the latency and the CPU time of each consistency level. `levels.py`
//! measures them.

use crate::cluster::empty_dir;
use crate::launcher;
use std::path::{Path, PathBuf};
use xtask::{binary, packages, steps};

/// # Errors
/// If a request has failed, or an argument is invalid. A slow result is no error.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let quorate = match arguments {
        [] => binary::build_optimized(root, "release")?,
        [flag, file] if flag == "--binary" => PathBuf::from(file),
        _ => return Err("options: --binary FILE   measure this program".to_owned()),
    };
    let quorate =
        quorate.canonicalize().map_err(|error| format!("{}: {error}", quorate.display()))?;

    packages::need(&["python3-venv"])?;
    let dir = root.join("target/levels");
    empty_dir(&dir)?;
    let script = root.join("testing/interop/src/performance/levels.py");
    steps::run(launcher::python(root, "python3").arg(script).arg(quorate).current_dir(dir))
}
