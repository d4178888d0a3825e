//! `cargo xtask compat kafka --tansu`: the relay and the consumer with a real broker. `tansu.py`
//! has the scenario.

use super::LIBRARY;
use crate::cluster::empty_dir;
use crate::launcher;
use crate::libraries::Libraries;
use quorate_processes::{Launcher, postgres_database};
use std::path::Path;
use std::process::Command;
use xtask::{packages, steps};

const VERSION: &str = "0.6.0";

pub(super) fn run(root: &Path, binary: &Path) -> Result<(), String> {
    let dir = root.join("target/kafka");
    let installed = dir.join(format!("tansu-{VERSION}"));
    let tansu = installed.join("bin/tansu");
    if !tansu.exists() {
        let mut install = Command::new("cargo");
        install.args([
            "install",
            "tansu",
            "--debug",
            "--locked",
            "--version",
            VERSION,
            "--features",
            "libsql",
        ]);
        steps::run(install.arg("--root").arg(&installed).env("CARGO_PROFILE_DEV_DEBUG", "false"))?;
    }
    let libraries = Libraries::install(&dir.join("libraries"), &[LIBRARY, "redis==8.2.1"], &[])?;
    packages::need(&["postgresql"])?;
    let data = dir.join("data");
    empty_dir(&data)?;
    let cluster = Launcher::new(binary).without_logins().dir(data.join("nodes")).start();
    let database = postgres_database().ok_or("PostgreSQL is not installed")?;
    let binary = std::path::absolute(binary).map_err(|error| error.to_string())?;
    let mut scenario = launcher::python(root, libraries.python());
    scenario.arg(root.join("testing/interop/src/kafka/tansu.py")).args([binary, tansu, data]);
    steps::run(scenario.args([&database, &cluster[0].addresses.redis_socket().port().to_string()]))
}
