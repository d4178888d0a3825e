//! `cargo xtask compat etcd-suite`: runs the tests of an etcd client library, unmodified, against a
//! Quorate cluster.
//!
//! The source of the library comes from the package registry, through a temporary package that
//! depends on it. Its tests expect etcd on the standard port, so a Quorate cluster uses that port.
//! `cases` lists for each test what it needs of a server; a test without an entry fails the suite,
//! so the table stays complete. A second pass runs the same tests with TLS, with certificates on
//! both sides.

mod cases;
mod scene;
mod secure;
mod source;

use cases::{CASES, Case, FILES};
use scene::{Scene, Stage};
use secure::Certificates;
use std::fs;
use std::path::Path;
use std::process::Command;
use xtask::{binary, packages, steps};

const PACKAGE: &str = "etcd-client";
pub const VERSION: &str = "0.21.1";
/// The name of the member that one of the tests adds.
const FOURTH: &str = "node4";

/// Runs the suite against the binary given with `--binary`, or against one that it builds.
///
/// # Errors
/// If something could not be prepared, or a test failed.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let binary = match arguments {
        [] => binary::build(root)?,
        [option, binary] if option == "--binary" => binary.into(),
        _ => {
            return Err(
                "options: --binary FILE   test this binary instead of building one".to_owned()
            );
        }
    };
    let dir = root.join("target/etcd-suite");
    fs::create_dir_all(&dir)
        .map_err(|source| format!("cannot make {}: {source}", dir.display()))?;
    // The library compiles protocol files with `protoc` and its standard includes; Quorate does
    // not.
    packages::need(&["protobuf-compiler", "libprotobuf-dev", "etcd-client"])?;
    let suite = source::fetch(&dir)?;
    cases::need_complete_table(&suite)?;
    let hosts = scene::hosts_file(&dir)?;
    let plain = Stage {
        binary: &binary,
        hosts: hosts.as_deref(),
        data: dir.join("data"),
        certificates: None,
    };
    perform(&plain, &suite, &dir)?;
    println!("the same with TLS");
    let certificates = Certificates::make(&dir.join("certificates"))?;
    let package = dir.join("secure");
    secure::package(&package, &suite, &certificates)?;
    let secure = Stage { certificates: Some(&certificates), ..plain };
    perform(&secure, &package, &dir)?;
    println!("{PACKAGE} {VERSION}:\n{}", cases::table());
    Ok(())
}

/// Runs the tests of the package at `suite`, with one cluster for each scene.
fn perform(stage: &Stage<'_>, suite: &Path, dir: &Path) -> Result<(), String> {
    steps::run(&mut cargo_test(suite, dir, &["--no-run"]))?;
    for scene in Scene::ALL {
        if scene == Scene::FourthComes && stage.hosts.is_none() {
            quorate_processes::skip(format!(
                "{scene:?} needs a mount namespace with host names for its nodes"
            ));
            continue;
        }
        let _cluster = stage.set(scene)?;
        let is_fit = |case: &Case| stage.certificates.is_none() || !case.plain_only;
        test(suite, dir, |case| case.scene == scene && is_fit(case))?;
    }
    Ok(())
}

/// Runs the selected tests of the package at `suite`.
fn test(suite: &Path, dir: &Path, chosen: impl Fn(&Case) -> bool) -> Result<(), String> {
    let mut failed = Vec::new();
    for file in FILES {
        let names: Vec<_> = CASES
            .iter()
            .filter(|case| case.file == file && chosen(case))
            .map(|case| case.name)
            .collect();
        if names.is_empty() {
            continue;
        }
        let mut command = cargo_test(suite, dir, &["--test", file]);
        command.args(["--", "--exact", "--include-ignored"]).args(&names);
        failed.extend(steps::run(&mut command).err());
    }
    if failed.is_empty() { Ok(()) } else { Err(failed.join("; ")) }
}

/// Runs `cargo test` for the package at `suite`. It is compiled before a cluster runs, so that the
/// compiler takes no time from the nodes.
fn cargo_test(suite: &Path, dir: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new("cargo");
    command.arg("test").args(arguments).arg("--manifest-path").arg(suite.join("Cargo.toml"));
    command.arg("--target-dir").arg(dir.join("build"));
    command
}
