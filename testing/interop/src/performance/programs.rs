//! Installs or builds the servers and the load generators.

use super::results::Fact;
use crate::etcd::{self, Binaries};
use crate::etcd_suite;
use crate::process::output;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use xtask::{binary, conda, packages, steps};

/// The paths of all programs.
pub struct Programs {
    /// Quorate and etcd.
    pub binaries: Binaries,
    pub valkey: PathBuf,
    pub redis: PathBuf,
    pub valkey_benchmark: PathBuf,
    /// The program in `etcd_load.rs`.
    pub etcd_load: PathBuf,
}

impl Programs {
    /// Installs what is missing below `target`.
    ///
    /// # Errors
    /// What could not be installed or built.
    pub fn install(
        root: &Path,
        quorate: Option<PathBuf>,
        etcd: Option<PathBuf>,
    ) -> Result<Programs, String> {
        let valkey = conda::install(root, conda::VALKEY)?;
        Ok(Programs {
            valkey: valkey.join("valkey-server"),
            valkey_benchmark: valkey.join("valkey-benchmark"),
            redis: conda::install(root, conda::REDIS)?.join("redis-server"),
            // The etcd of conda-forge is older than this one.
            binaries: Binaries {
                etcd: etcd.map_or_else(|| etcd::fetch(root), Ok)?,
                quorate: quorate.map_or_else(|| binary::build_optimized(root, "release"), Ok)?,
            },
            etcd_load: build_etcd_load(&root.join("target/performance/etcd-load"))?,
        })
    }

    /// The versions that the servers report.
    ///
    /// # Errors
    /// If one of them does not run.
    pub fn versions(&self) -> Result<Vec<Fact>, String> {
        let version = |program: &Path| {
            let text = output(Command::new(program).arg("--version"))?;
            let mut words = text.split([' ', '=', '\n']);
            let found = words.find(|word| word.starts_with(|first: char| first.is_ascii_digit()));
            found
                .map(str::to_owned)
                .ok_or_else(|| format!("{} prints no version", program.display()))
        };
        Ok(vec![
            ("quorate version", version(&self.binaries.quorate)?),
            ("etcd version", version(&self.binaries.etcd)?),
            ("valkey version", version(&self.valkey)?),
            ("redis version", version(&self.redis)?),
            ("etcd-client version", etcd_suite::VERSION.to_owned()),
        ])
    }
}

fn build_etcd_load(dir: &Path) -> Result<PathBuf, String> {
    // The crate compiles its protocol files with `protoc`.
    packages::need(&["protobuf-compiler", "libprotobuf-dev"])?;
    let manifest = format!(
        "[workspace]\n[package]\nname = \"etcd-load\"\nedition = \"2024\"\n\
         [[bin]]\nname = \"etcd-load\"\npath = \"main.rs\"\n\
         [dependencies]\netcd-client = \"={}\"\ntokio = {{ version = \"1\", features = [\"macros\", \"rt\"] }}\n",
        etcd_suite::VERSION
    );
    for (name, text) in
        [("Cargo.toml", manifest.as_str()), ("main.rs", include_str!("etcd_load.rs"))]
    {
        // Cargo compiles a file again after each write.
        if fs::read_to_string(dir.join(name)).ok().as_deref() != Some(text) {
            let written = fs::create_dir_all(dir).and_then(|()| fs::write(dir.join(name), text));
            written.map_err(|source| format!("cannot write below {}: {source}", dir.display()))?;
        }
    }
    steps::run(
        Command::new("cargo")
            .args(["build", "--release", "--target-dir", "build"])
            .current_dir(dir),
    )?;
    Ok(dir.join("build/release/etcd-load"))
}
