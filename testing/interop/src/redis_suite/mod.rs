//! `cargo xtask compat redis-suite`: runs Valkey's own tests, or those of the client library
//! redis-py, unmodified.
//!
//! **Problem.** These tests show what programs may expect, but many of them need features that
//! Quorate does not have.
//! **Idea.** They run against Valkey or Redis, and against a cluster. What passes there must pass
//! with Quorate, unless a table explains the failure. The examples in the README of redis-py run
//! before its tests.

mod outcomes;
pub mod own_tests;

use crate::redis_cluster::{Endpoint, TARGET_USAGE, Target};
use crate::redis_diff::start_redis;
use outcomes::{ABSENT, Outcomes, judge};
use quorate_redis_oracle::Server;
use std::fs;
use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use xtask::{packages, steps};

const PACKAGE: &str = "redis";
const VERSION: &str = "8.2.1";
/// The packages that its tests need.
const NEEDED: [&str; 4] = ["pytest", "pytest-asyncio", "pytest-timeout", "packaging"];
/// Files with tests for any server.
const FILES: [&str; 5] =
    ["test_commands", "test_pipeline", "test_lock", "test_encoding", "test_connection_pool"];
/// A test that takes longer fails.
const TEST_TIMEOUT_S: &str = "20";
const USAGE: &str = "options:
  --endpoint HOST:PORT   test this server instead of a new cluster; it loses all its data
  --source DIR           the source of Valkey 9.1 (Debian's source package)
  --unit NAME            run only this unit, such as unit/keyspace; can be repeated
  --skip NAME            skip this test; /TEXT is a regular expression; can be repeated
  --redis-py             run the tests of redis-py instead";
const README: &str = include_str!("readme.py");

/// Starts a cluster, and runs a suite against it.
///
/// # Errors
/// If something could not be prepared, or the tests that failed unexpectedly.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let (target, arguments) = Target::take(arguments);
    let mut address = None;
    let mut source = None;
    let mut is_library = false;
    let mut units = Vec::new();
    let mut skipped = Vec::new();
    let mut arguments = arguments.iter().map(String::as_str);
    let usage = || format!("{USAGE}\n{TARGET_USAGE}");
    while let Some(option) = arguments.next() {
        match option {
            "--endpoint" => address = Some(arguments.next().ok_or_else(usage)?),
            "--source" => source = Some(PathBuf::from(arguments.next().ok_or_else(usage)?)),
            "--unit" => units.push(arguments.next().ok_or_else(usage)?),
            "--skip" => skipped.push(arguments.next().ok_or_else(usage)?),
            "--redis-py" => is_library = true,
            _ => return Err(usage()),
        }
    }
    let endpoint = Endpoint::open(root, &target, address, &root.join("target/redis-suite/nodes"))?;
    if is_library {
        return run_library_tests(root, &start_redis()?, &endpoint);
    }
    let source = source.map_or_else(|| own_tests::fetch(root), Ok)?;
    let units = if units.is_empty() { &own_tests::UNITS[..] } else { &units };
    own_tests::run(&source, units, &skipped, &endpoint)
}

fn run_library_tests(root: &Path, redis: &Server, endpoint: &Endpoint) -> Result<(), String> {
    packages::need(&["python3-venv"])?;
    let suite = Suite::fetch(&root.join("target/redis-suite"))?;
    suite.readme(endpoint.address())?;
    let mut wrong = Vec::new();
    for protocol in ["2", "3"] {
        let theirs = suite.test(redis.address(), protocol)?;
        let ours = suite.test(endpoint.address(), protocol)?;
        println!(
            "RESP{protocol}: {} tests pass with Redis, {} with Quorate",
            theirs.passed(),
            ours.passed()
        );
        wrong.extend(judge(&theirs, &ours));
    }
    if wrong.is_empty() {
        Ok(())
    } else {
        Err(format!("these pass only with Redis:\n{}", wrong.join("\n")))
    }
}

/// The library with its tests, and a Python environment for it.
struct Suite {
    source: PathBuf,
    python: PathBuf,
}

impl Suite {
    fn fetch(dir: &Path) -> Result<Suite, String> {
        let environment = dir.join("environment");
        let source = dir.join(format!("{PACKAGE}-{VERSION}"));
        let python = environment.join("bin/python");
        let exact = format!("{PACKAGE}=={VERSION}");
        fs::create_dir_all(dir)
            .map_err(|error| format!("cannot make {}: {error}", dir.display()))?;
        if !python.exists() {
            steps::run(Command::new("python3").args(["-m", "venv"]).arg(&environment))?;
        }
        let pip = |arguments: &[&str]| {
            steps::run(
                Command::new(&python)
                    .args(["-m", "pip", "--quiet"])
                    .args(arguments)
                    .current_dir(dir),
            )
        };
        pip(&[&["install", &format!("{PACKAGE}[jwt]=={VERSION}")][..], &NEEDED].concat())?;
        if !source.exists() {
            pip(&["download", "--no-deps", "--no-binary", ":all:", &exact])?;
            steps::run(
                Command::new("tar")
                    .arg("xzf")
                    .arg(format!("{PACKAGE}-{VERSION}.tar.gz"))
                    .current_dir(dir),
            )?;
        }
        Ok(Suite { source, python })
    }

    /// Runs the examples in the README.
    fn readme(&self, server: SocketAddr) -> Result<(), String> {
        let text = fs::read(self.source.join("README.md"))
            .map_err(|error| format!("no README: {error}"))?;
        let mut command = Command::new(&self.python);
        command.args(["-c", README, &server.port().to_string()]).args(ABSENT).stdin(Stdio::piped());
        let failed = |error| format!("cannot run the README's examples: {error}");
        let mut running = command.spawn().map_err(failed)?;
        running.stdin.take().expect("it was asked for").write_all(&text).map_err(failed)?;
        let status = running.wait().map_err(failed)?;
        if status.success() {
            Ok(())
        } else {
            Err("the examples in the README have unexpected results".to_owned())
        }
    }

    /// Runs the tests against a server.
    fn test(&self, server: SocketAddr, protocol: &str) -> Result<Outcomes, String> {
        let url = format!("redis://{server}/9");
        let mut command = Command::new(&self.python);
        command.args([
            "-m",
            "pytest",
            "-q",
            "-rA",
            "--tb=no",
            "-p",
            "no:cacheprovider",
            "--timeout",
            TEST_TIMEOUT_S,
        ]);
        command.args(["--redis-url", &url, "--protocol", protocol]);
        command.args(FILES.map(|file| format!("tests/{file}.py"))).current_dir(&self.source);
        // By default, reasons are cut to the width of the terminal.
        let output = command.env("COLUMNS", "1000").output();
        let output = output.map_err(|error| format!("cannot run pytest: {error}"))?;
        let text = String::from_utf8_lossy(&output.stdout);
        let outcomes = Outcomes::parse(&text);
        if outcomes.passed() == 0 {
            return Err(format!(
                "no test passes with {server}:\n{text}{}",
                String::from_utf8_lossy(&output.stderr)
            ));
        }
        Ok(outcomes)
    }
}
