//! `cargo xtask trial shop`: the example shop under faults, on PostgreSQL. `trial.py` has the
//! steps.

use crate::cluster::empty_dir;
use crate::launcher;
use crate::libraries::Libraries;
use std::path::{Path, PathBuf};
use xtask::{binary, packages, steps};

const PSYCOPG: &str = "psycopg[binary]==3.2.10";

/// Runs the shop in both styles.
///
/// # Errors
/// What has failed, or an invalid argument.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let quorate = match arguments {
        [] => binary::build(root)?,
        [flag, file] if flag == "--binary" => PathBuf::from(file),
        _ => return Err("usage: cargo xtask trial shop [--binary FILE]".to_owned()),
    };
    let quorate =
        quorate.canonicalize().map_err(|error| format!("{}: {error}", quorate.display()))?;

    packages::need(&["postgresql"])?;
    let libraries = Libraries::install(&root.join("target/shop/libraries"), &[PSYCOPG], &[])?;
    let dir = root.join("target/shop/run");
    empty_dir(&dir)?;

    let mut python = launcher::python(root, libraries.python());
    python.arg(root.join("testing/interop/src/shop/trial.py")).arg(quorate).arg(root);
    steps::run(python.current_dir(dir))
}
