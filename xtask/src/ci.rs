//! `cargo xtask ci`: runs named, timed steps.
//!
//! **Problem.** Checks with real nodes mostly wait. Compilers and simulations never do. **Idea.**
//! The first kind runs in order, and starts as soon as the programs are built. The second kind runs
//! beside it, at a lower priority.

use crate::background::Background;
use crate::tree::Tree;
use crate::{binary, conda, interop, packages, steps, tidy};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::thread;
use std::time::{Duration, Instant};

/// Without optimization, the simulations would take an hour.
const PROFILE: &str = "ci";
/// The niceness of work that a later step needs, and of work that none needs.
const NEEDED_SOON: &str = "10";
const NEEDED_LAST: &str = "19";
/// They take less than five minutes. The scheduled workflow runs all others.
const GAME_DAY_PAIRS: [&str; 2] = ["killed/nothing", "partitioned/nothing"];
/// A test needs one of these to start a server.
const FOR_SERVERS: [&str; 3] = ["tokio", "quorate-processes", "quorate-redis-oracle"];

/// Runs the checks for a change, or all with `--full`. Stops at the first failure.
///
/// # Errors
/// The failed step, or an invalid argument.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let is_full = is_full(arguments)?;
    steps::require_clippy()?;
    packages::need_node()?;
    let ci = Ci { root, programs: binary::dir(root, Some(PROFILE)) };
    let mut report = Report::default();
    let installation = thread::spawn(install_programs);
    report.step("tidy", || tidy::run(root))?;
    report.step("format", || steps::cargo(root, &["fmt", "--all", "--", "--check"], &[]))?;
    report.step("build", || steps::run(&mut ci.cargo("build", "--bins")))?;

    let test_build =
        ci.start("clippy", with_niceness(NEEDED_SOON, &ci.cargo("test", "--no-run")))?;
    let mut background = ci.start_background()?;
    report.step("install", || installation.join().map_err(|_| "it has panicked".to_owned()))?;
    report.step("clients", || ci.check_clients(is_full))?;
    report.step("shop", || ci.trial("shop", &[]))?;
    report.step("bounds", || ci.trial("bounds", &[]))?;
    report.step("clippy", || test_build.finish(ExitStatus::success))?;

    // `cargo doc` would check all dependencies once more.
    let mut docs = ci.cargo("test", "--doc");
    docs.env("RUSTDOC", root.join("xtask/rustdoc"));
    background.push(ci.start("docs", with_niceness(NEEDED_SOON, &docs))?);

    // The README's command runs with its small counts. Then all tests run with their full counts.
    let FullTests { computing, mut scaled, mut slow } = ci.full_tests()?;
    background.push(ci.start("random-tests", with_niceness(NEEDED_SOON, &computing))?);
    report.step("quick-tests", || steps::run(&mut ci.cargo("test", "--no-fail-fast")))?;
    report.step("slow-tests", || steps::run(&mut slow))?;
    report.step("scaled-tests", || steps::run(&mut scaled))?;
    for check in background {
        report.step(check.name(), || check.finish(ExitStatus::success))?;
    }

    // These steps measure times, so nothing runs beside them.
    report.step("commands", || ci.trial("doc-commands", &[]))?;
    report.step("neighbor", || ci.trial("neighbor", &["--smoke"]))?;
    report.step("gameday", || ci.trial(interop::GAMEDAY, &GAME_DAY_PAIRS))?;
    if is_full {
        for name in ["etcd-suite", "kafka", "chart", "healing"] {
            report.step(name, || ci.trial(name, &[]))?;
        }
        report.step("bugs", || steps::find_bugs(root))?;
    }
    report.print();
    Ok(())
}

/// Whether to run all checks.
fn is_full(arguments: &[String]) -> Result<bool, String> {
    match arguments {
        [] => Ok(false),
        [flag] if flag == "--full" => Ok(true),
        _ => Err("the only option is --full".to_owned()),
    }
}

struct Ci<'a> {
    root: &'a Path,
    /// The directory of `quorate` and `interop`.
    programs: PathBuf,
}

struct FullTests {
    /// For the crates whose tests start no server, so that a low priority causes no timeout.
    computing: Command,
    /// For the other crates with seeds or cases.
    scaled: Command,
    /// For the rest. Their quick tests do not depend on the scale, so they need not run again.
    slow: Command,
}

impl Ci<'_> {
    fn cargo(&self, subcommand: &str, flag: &str) -> Command {
        let arguments = [subcommand, flag, "--locked", "--profile", PROFILE];
        let mut command = steps::cargo_command(self.root, &arguments, &[]);
        command.env("RUSTC_WORKSPACE_WRAPPER", self.root.join("xtask/rustc"));
        command
    }

    /// The commands for all tests that the README's command leaves out or scales down.
    fn full_tests(&self) -> Result<FullTests, String> {
        let tree = Tree::read(self.root)
            .map_err(|source| format!("cannot read the manifests: {source}"))?;
        let [mut computing, mut scaled, mut slow] =
            [(); 3].map(|()| self.cargo("test", "--no-fail-fast"));

        for (name, dir) in tree.crates() {
            let manifest =
                &tree.file(&format!("{dir}/Cargo.toml")).expect("each crate has one").text;
            let mut sources =
                tree.ending(".rs").filter(|file| file.path.starts_with(&format!("{dir}/")));
            let command = if manifest.contains("[workspace") {
                continue;
            } else if !FOR_SERVERS.iter().any(|library| manifest.contains(library)) {
                &mut computing
            } else if sources.any(|file| file.text.contains("quorate_testkit")) {
                &mut scaled
            } else {
                &mut slow
            };
            command.args(["--package", &name]);
        }

        let groups = [
            (&mut computing, "--include-ignored"),
            (&mut scaled, "--include-ignored"),
            (&mut slow, "--ignored"),
        ];
        for (command, selection) in groups {
            command
                .args(["--tests", "--", selection])
                .envs([steps::FULL_SCALE])
                .env_remove("TEST_SEED");
        }
        Ok(FullTests { computing, scaled, slow })
    }

    fn trial(&self, name: &str, arguments: &[&str]) -> Result<(), String> {
        interop::run_built(interop::built(&self.programs, name, arguments))
    }

    fn start(&self, name: &'static str, command: Command) -> Result<Background, String> {
        Background::start(name, command, &self.programs)
    }

    /// Starts the checks that need only CPU time.
    fn start_background(&self) -> Result<Vec<Background>, String> {
        let xtask = std::env::current_exe()
            .map_err(|source| format!("cannot find this program: {source}"))?;
        let quorate = self.programs.join("quorate");
        let mut started = Vec::new();
        for (name, task) in [("site", "docs"), ("deny", "deny")] {
            started.push(
                self.start(name, with_niceness(NEEDED_SOON, Command::new(&xtask).arg(task)))?,
            );
        }
        started.push(self.start(
            "smoke",
            with_niceness(NEEDED_LAST, Command::new(&quorate).args(steps::SMOKE)),
        )?);
        Ok(started)
    }

    /// Runs the trials with other programs as clients, all at the same time.
    fn check_clients(&self, is_full: bool) -> Result<(), String> {
        // The second client is etcdctl 3.4, which the end-to-end tests use, too.
        let etcd_clients: &[&str] = if is_full { &[] } else { &["--etcdctl", "bundled"] };
        let trials = [
            ("etcd-diff", etcd_clients),
            ("etcd-programs", &["--smoke"]),
            ("redis-smoke", &[]),
            ("console", &["--smoke"]),
            ("health", &["--smoke"]),
        ];
        let mut started = Vec::new();
        for (name, arguments) in trials {
            started.push(self.start(name, interop::built(&self.programs, name, arguments))?);
        }
        // A trial that is killed leaves its servers running, so all may end before a failure is
        // reported.
        let results = started.into_iter().map(|trial| trial.finish(interop::has_not_failed));
        let failures: Vec<String> = results.filter_map(Result::err).collect();
        if failures.is_empty() { Ok(()) } else { Err(failures.join("; ")) }
    }
}

/// Installs other programs while the build runs. Without them, some tests are skipped, or fail with
/// `CI=true`.
fn install_programs() {
    // Tests use the first four; the others create networks for fault injection.
    packages::offer(&["etcd-client", "redis-server", "postgresql", "curl", "iproute2", "nftables"]);
    for package in ["python3-pip", "python3-venv", "faketime", "prometheus", "chromium", "tcl"] {
        packages::offer(&[package]);
    }
    for package in [conda::REDIS, conda::VALKEY] {
        if let Err(reason) = conda::install(&crate::repository(), package) {
            println!("some checks are skipped: {reason}");
        }
    }
}

/// The same command at a lower CPU priority.
fn with_niceness(niceness: &str, command: &Command) -> Command {
    let mut nice = Command::new("nice");
    nice.args(["-n", niceness]).arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => nice.env(name, value),
            None => nice.env_remove(name),
        };
    }
    nice.current_dir(command.get_current_dir().unwrap_or(Path::new(".")));
    nice
}

/// The steps that have passed, with their times.
#[derive(Default)]
struct Report(Vec<(&'static str, Duration)>);

impl Report {
    fn step(
        &mut self,
        name: &'static str,
        run: impl FnOnce() -> Result<(), String>,
    ) -> Result<(), String> {
        println!("── {name}, after {}", seconds(self.total()));
        let start = Instant::now();
        run().map_err(|reason| {
            format!("step `{name}` failed after {}: {reason}", seconds(start.elapsed()))
        })?;
        self.0.push((name, start.elapsed()));
        Ok(())
    }

    fn total(&self) -> Duration {
        self.0.iter().map(|(_, time)| time).sum()
    }

    fn print(&self) {
        println!("── all passed");
        if std::env::var_os("CI").is_none_or(|value| value != "true") {
            println!(
                "   Tests that lack a program or a permission say \"skipped\" above. With CI=true, they fail."
            );
        }
        for (name, time) in &self.0 {
            println!("   {name:<14} {:>8}", seconds(*time));
        }
        println!("   {:<14} {:>8}", "total", seconds(self.total()));
    }
}

fn seconds(time: Duration) -> String {
    format!("{:.1} s", time.as_secs_f64())
}
