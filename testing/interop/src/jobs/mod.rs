//! `cargo xtask trial jobs`: jobs on real processes, under checked load. The scripts start them.

use crate::cluster::empty_dir;
use crate::etcd_programs::kubernetes;
use crate::libraries::Libraries;
use crate::{etcd, launcher, redis_packages};
use std::env;
use std::path::{Path, PathBuf};
use xtask::{binary, conda, packages, steps};

const PYTHON: [&str; 1] = ["redis==8.2.1"];

/// # Errors
/// What has failed, or an invalid argument. A long pause is no error.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let (quorate, options) = match arguments {
        [flag, file, options @ ..] if flag == "--binary" => (PathBuf::from(file), options),
        options => (binary::build_optimized(root, "release")?, options),
    };
    packages::need(&["openssl"])?;
    let dir = root.join("target/jobs");
    empty_dir(&dir.join("run"))?;
    let libraries = Libraries::install(&dir, &PYTHON, &redis_packages::jobs::PACKAGES)?;
    let mut python = launcher::python(root, libraries.python());
    python.env("NODE_PATH", dir.join("node_modules"));
    let etcdctl = etcd::client(&etcd::fetch(root)?)?;
    let mut path = vec![
        etcdctl.with_file_name(""),
        conda::install(root, conda::VALKEY)?,
        conda::install(root, kubernetes::PACKAGE)?,
    ];
    path.extend(env::split_paths(&env::var_os("PATH").unwrap_or_default()));
    python.env("PATH", env::join_paths(path).map_err(|error| error.to_string())?);
    python.arg(root.join("testing/interop/src/jobs/trial.py"));
    python.arg(quorate.canonicalize().map_err(|error| format!("{}: {error}", quorate.display()))?);
    steps::run(python.args(options).current_dir(dir.join("run")))
}
