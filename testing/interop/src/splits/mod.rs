//! `cargo xtask trial growth` and `cargo xtask bench split-speed`: shards that split, with real
//! processes. The scripts start them.

use crate::cluster::empty_dir;
use crate::launcher;
use crate::libraries::Libraries;
use std::path::{Path, PathBuf};
use xtask::{binary, packages, steps};

const PYTHON: [&str; 2] = ["redis==8.2.1", "valkey-glide-sync==2.7.0"];
const JAVASCRIPT: [&str; 2] = ["ioredis@6.2.0", "redis@6.4.0"];

/// # Errors
/// What has failed, or an invalid argument.
pub fn growth(root: &Path, arguments: &[String]) -> Result<(), String> {
    run(root, "growth", arguments)
}

/// # Errors
/// What has failed, or an invalid argument. A slow result is no error.
pub fn speed(root: &Path, arguments: &[String]) -> Result<(), String> {
    packages::need(&["redis-tools"])?;
    run(root, "speed", arguments)
}

fn run(root: &Path, script: &str, arguments: &[String]) -> Result<(), String> {
    let (quorate, options) = match arguments {
        [flag, file, options @ ..] if flag == "--binary" => (PathBuf::from(file), options),
        options => (binary::build_optimized(root, "release")?, options),
    };
    let dir = root.join("target/splits");
    empty_dir(&dir.join(script))?;
    let mut python =
        launcher::python(root, Libraries::install(&dir, &PYTHON, &JAVASCRIPT)?.python());
    python.arg(root.join(format!("testing/interop/src/splits/{script}.py")));
    python.arg(quorate.canonicalize().map_err(|error| format!("{}: {error}", quorate.display()))?);
    steps::run(
        python
            .args(options)
            .env("NODE_PATH", dir.join("node_modules"))
            .current_dir(dir.join(script)),
    )
}
