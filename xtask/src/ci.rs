//! `cargo xtask ci`: runs named, timed steps.

use crate::background::Background;
use crate::{binary, conda, interop, packages, sim, steps, tidy};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// Without optimization, the simulations would take an hour.
const PROFILE: &str = "ci";
/// These mostly wait, so they run at the same time.
const BESIDE_ETCD_DIFF: [(&str, &[&str]); 4] = [
    ("etcd-programs", &["--smoke"]),
    ("redis-smoke", &[]),
    ("console", &["--smoke"]),
    ("health", &["--smoke"]),
];

type Step<'a> = (&'a str, &'a dyn Fn() -> Result<(), String>);

/// Runs the checks for a change, or all with `--full`. Stops at the first failure.
///
/// # Errors
/// The failed step, or an invalid argument.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let is_full = is_full(arguments)?;
    let programs = binary::dir(root, Some(PROFILE));
    // Clippy checks the code while it compiles it. A check of its own would take as long as half a build.
    let driver = steps::clippy_driver()?;
    let lints = ("CLIPPY_ARGS", "-D__CLIPPY_HACKERY__warnings__CLIPPY_HACKERY__");
    let cargo = |command, rest: &[&str], more: &[(&str, &str)]| {
        let environment = [&[("RUSTC_WORKSPACE_WRAPPER", driver.as_str()), lints], more].concat();
        steps::cargo_command(
            root,
            &[&[command, "--locked", "--profile", PROFILE][..], rest].concat(),
            &environment,
        )
    };
    let installation = RefCell::new(Some(thread::spawn(install_programs)));
    let tests = |more: &[&str]| steps::run(&mut cargo("test", more, &[]));
    let beside_tests = beside_tests(&programs)?;
    let running = RefCell::new(BTreeMap::new());
    let start = |name: &'static str, command: Command| -> Result<(), String> {
        let output = programs.join(name).with_extension("txt");
        running.borrow_mut().insert(name, Background::start(command, output)?);
        Ok(())
    };
    let finish = |name: &str| running.borrow_mut().remove(name).map_or(Ok(()), Background::finish);
    let always: [Step<'_>; 16] = [
        ("tidy", &|| tidy::run(root)),
        ("format", &|| steps::cargo(root, &["fmt", "--all", "--", "--check"], &[])),
        ("build", &|| {
            tests(&["--no-run"])?;
            beside_tests.iter().try_for_each(|(name, command)| start(name, low_priority(command)))?;
            // `cargo doc` would check all dependencies once more.
            let rustdoc = root.join("xtask/rustdoc");
            let rustdoc = [("RUSTDOC", &*rustdoc.to_string_lossy())];
            start("docs", low_priority(&cargo("test", &["--doc"], &rustdoc)))
        }),
        ("tests", &|| {
            installation.take().map(JoinHandle::join);
            tests(&["--no-fail-fast"])
        }),
        ("smoke", &|| steps::SMOKE.iter().try_for_each(|(name, _)| finish(name))),
        ("site", &|| finish("site")),
        ("deny", &|| finish("deny")),
        ("etcd-diff", &|| {
            for (name, arguments) in BESIDE_ETCD_DIFF {
                start(name, interop::built(&programs, name, arguments))?;
            }
            interop::run_built(etcd_diff(&programs, is_full))
        }),
        ("programs", &|| finish("etcd-programs")),
        ("redis", &|| finish("redis-smoke")),
        ("console", &|| finish("console")),
        ("health", &|| finish("health")),
        // It begins when the tests have ended, because both use cargo.
        ("docs", &|| finish("docs")),
        ("soak", &|| interop::run_built(interop::built(&programs, "soak", &["--smoke"]))),
        // The last steps measure times, so nothing runs beside them.
        ("commands", &|| interop::run_built(interop::built(&programs, "doc-commands", &[]))),
        ("faults", &|| interop::run_built(interop::built(&programs, "faults", &["--smoke"]))),
    ];
    let long: [Step<'_>; 4] = [
        ("etcd-suite", &|| interop::run_built(interop::built(&programs, "etcd-suite", &[]))),
        ("kafka", &|| interop::run_built(interop::built(&programs, "kafka", &[]))),
        ("chart", &|| interop::run_built(interop::built(&programs, "chart", &[]))),
        ("bugs", &|| sim::run(root, &["--all-bugs".to_owned()])),
    ];
    run_all(always.iter().chain(long.iter().filter(|_| is_full)))
}

/// Whether to run all checks.
fn is_full(arguments: &[String]) -> Result<bool, String> {
    match arguments {
        [] => Ok(false),
        [flag] if flag == "--full" => Ok(true),
        _ => Err("the only option is --full".to_owned()),
    }
}

fn etcd_diff(programs: &Path, is_full: bool) -> Command {
    // The second client is etcdctl 3.4, which the end-to-end tests use, too.
    let clients: &[&str] = if is_full { &[] } else { &["--etcdctl", "bundled"] };
    interop::built(programs, "etcd-diff", clients)
}

/// The commands that run beside the tests, with their names.
fn beside_tests(programs: &Path) -> Result<Vec<(&'static str, Command)>, String> {
    let named = |name, program: &Path, arguments: &[&str]| {
        let mut command = Command::new(program);
        command.args(arguments);
        (name, command)
    };
    let xtask = std::env::current_exe().map_err(|source| format!("cannot find this program: {source}"))?;
    let mut commands = vec![named("site", &xtask, &["docs"]), named("deny", &xtask, &["deny"])];
    // Use the program that was built for tests. A separate build would use other library features.
    commands.extend(steps::SMOKE.map(|(name, arguments)| named(name, &programs.join("quorate"), arguments)));
    Ok(commands)
}

/// Installs other programs while the build runs. Without them, some tests are skipped, or fail with `CI=true`.
fn install_programs() {
    // Tests use the first four; the others create networks for fault injection.
    packages::offer(&["etcd-client", "redis-server", "postgresql", "curl", "iproute2", "nftables"]);
    for package in ["python3-pip", "python3-venv", "npm", "faketime", "prometheus", "chromium", "tcl"] {
        packages::offer(&[package]);
    }
    for package in [conda::REDIS, conda::VALKEY] {
        if let Err(reason) = conda::install(&crate::repository(), package) {
            println!("some checks are skipped: {reason}");
        }
    }
}

/// The same command at the lowest CPU priority. Tests with real processes mostly wait.
fn low_priority(command: &Command) -> Command {
    let mut nice = Command::new("nice");
    nice.args(["-n", "19"]).arg(command.get_program()).args(command.get_args());
    nice.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    nice.current_dir(command.get_current_dir().unwrap_or(Path::new(".")));
    nice
}

fn run_all<'a>(steps: impl Iterator<Item = &'a Step<'a>>) -> Result<(), String> {
    let start = Instant::now();
    let mut done = Vec::new();
    for (name, run) in steps {
        println!("── {name}");
        let start = Instant::now();
        run()
            .map_err(|reason| format!("step `{name}` failed after {}: {reason}", seconds(start.elapsed())))?;
        done.push((name, start.elapsed()));
    }
    println!("── all passed");
    if std::env::var_os("CI").is_none_or(|value| value != "true") {
        println!(
            "   Tests that lack a program or a permission say \"skipped\" above. With CI=true, they fail."
        );
    }
    done.iter().for_each(|(name, time)| println!("   {name:<10} {:>8}", seconds(*time)));
    println!("   {:<10} {:>8}", "total", seconds(start.elapsed()));
    Ok(())
}

fn seconds(time: Duration) -> String {
    format!("{:.1} s", time.as_secs_f64())
}
