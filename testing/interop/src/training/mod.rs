//! `cargo xtask bench training`: the load whose profile optimizes a released program. `train.py`
//! has it.

use crate::cluster::empty_dir;
use crate::launcher;
use crate::libraries::Libraries;
use crate::redis_cluster::Target;
use std::path::Path;
use xtask::steps;

/// # Errors
/// What has failed, or an invalid argument.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let (target, others) = Target::take(arguments);
    if !others.is_empty() {
        return Err("options: --binary FILE   run this program instead of building one".to_owned());
    }

    let dir = root.join("target/training");
    let work = dir.join("work");
    empty_dir(&work)?;
    let libraries = Libraries::install(&dir, &["redis==8.2.1"], &[])?;

    let mut python = launcher::python(root, libraries.python());
    python.arg(root.join("testing/interop/src/training/train.py")).arg(target.binary(root)?);
    steps::run(python.current_dir(work))
}
