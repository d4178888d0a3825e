//! `cargo xtask trial healing`: damaged, new and copied disks on real processes. The scripts start
//! them.

use crate::cluster::empty_dir;
use crate::libraries::Libraries;
use crate::{etcd, launcher, namespaces};
use std::env;
use std::path::{Path, PathBuf};
use xtask::{binary, steps};

const USAGE: &str = "usage: [--binary FILE] [disks|stuck|manual|scrub [PART OF A CASE]]; without a trial, the first three";

/// # Errors
/// What has failed, or an invalid argument.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let (quorate, options) = match arguments {
        [flag, file, options @ ..] if flag == "--binary" => (PathBuf::from(file), options),
        options => (binary::build_optimized(root, "release")?, options),
    };
    let trials = match options.first().map(String::as_str) {
        None => vec!["disks", "stuck", "manual"],
        Some(trial @ ("disks" | "stuck" | "manual" | "scrub")) => vec![trial],
        Some(_) => return Err(USAGE.to_owned()),
    };
    let quorate =
        quorate.canonicalize().map_err(|error| format!("{}: {error}", quorate.display()))?;
    let dir = root.join("target/healing");
    let libraries = Libraries::install(&dir, &["redis==8.2.1"], &[])?;
    for trial in trials {
        let mut python = launcher::python(root, libraries.python());
        if trial == "manual" {
            if let Some(reason) = namespaces::obstacle() {
                quorate_processes::skip(reason);
                continue;
            }
            let mut path = vec![etcd::client(&etcd::fetch(root)?)?.with_file_name("")];
            path.extend(env::split_paths(&env::var_os("PATH").unwrap_or_default()));
            python.env("PATH", env::join_paths(path).map_err(|error| error.to_string())?);
        }
        empty_dir(&dir.join(trial))?;
        python.arg(root.join(format!("testing/interop/src/healing/{trial}.py"))).arg(&quorate);
        steps::run(
            python.arg(options.get(1).map_or("", String::as_str)).current_dir(dir.join(trial)),
        )?;
    }
    Ok(())
}
