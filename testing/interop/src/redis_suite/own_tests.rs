//! Runs Valkey's own tests, unmodified.
//!
//! They control a server of their own, or test an external one with fewer tests. Each unit runs by
//! itself, because one that ends early would end the others.

use crate::cluster::empty_dir;
use crate::process::output;
use crate::redis_cluster::Endpoint;
use crate::redis_diff::start_redis;
use crate::redis_differences::Differences;
use quorate_processes::free_port;
use quorate_redis_oracle::{Connection, Server};
use quorate_resp::Protocol;
use quorate_types::Bytes;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use xtask::{conda, packages};

/// The units that have tests for an external server.
pub const UNITS: [&str; 34] = [
    "unit/type/string",
    "unit/type/incr",
    "unit/type/list",
    "unit/type/list-2",
    "unit/type/list-3",
    "unit/type/set",
    "unit/type/zset",
    "unit/type/hash",
    "unit/type/stream",
    "unit/type/stream-cgroups",
    "unit/keyspace",
    "unit/scan",
    "unit/sort",
    "unit/expire",
    "unit/hashexpire",
    "unit/multi",
    "unit/quit",
    "unit/scripting",
    "unit/functions",
    "unit/bitops",
    "unit/bitfield",
    "unit/geo",
    "unit/hyperloglog",
    "unit/dump",
    "unit/pubsub",
    "unit/protocol",
    "unit/other",
    "unit/introspection",
    "unit/introspection-2",
    "unit/info",
    "unit/violations",
    "unit/lazyfree",
    "unit/slowlog",
    "unit/tracking",
];
/// Excludes the tests that an external server cannot run, and those that take minutes.
const TAGS: &str = "-needs:debug -slow -cluster -needs:repl -ipv6";
/// Valkey accepts the length that this test sends, and waits for the arguments.
const WAITS_FOREVER: &str = "Out of range multibulk payload length";
/// The units of the short form. They are fast, and do not depend on timing.
pub const SMOKE_UNITS: [&str; 2] = ["unit/keyspace", "unit/type/incr"];
/// A test that takes longer ends its unit. The tests that passed until then count.
const TEST_TIMEOUT_S: &str = "300";
/// Nodes are restarted after so many units.
const UNITS_PER_RESTART: usize = 6;
/// Debian 14 has Valkey 9.1. conda-forge has only its programs.
const SOURCES: &str = "deb-src [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian forky main\n";

/// Downloads Debian's source package of Valkey, unless it is there. Returns the directory of the
/// source. This changes no setting of the system, and needs no permissions.
///
/// # Errors
/// If `apt-get` fails.
pub fn fetch(root: &Path) -> Result<PathBuf, String> {
    let source = root.join("target/redis-suite/valkey");
    let dir = root.join("target/redis-suite/download");
    if source.exists() {
        return Ok(source);
    }
    let failed =
        |error| format!("cannot download the source of Valkey to {}: {error}", dir.display());
    empty_dir(&dir)?;
    ["lists/partial", "source"]
        .iter()
        .try_for_each(|name| fs::create_dir_all(dir.join(name)))
        .map_err(failed)?;
    fs::write(dir.join("sources.list"), SOURCES).map_err(failed)?;
    let places = [
        ("Etc::sourcelist", "sources.list"),
        ("Etc::sourceparts", "none"),
        ("State::lists", "lists"),
        ("Cache", ""),
    ];
    let places =
        places.map(|(setting, name)| format!("-oDir::{setting}={}", dir.join(name).display()));
    for arguments in [&["update"][..], &["source", "--download-only", "valkey"]] {
        let mut apt = Command::new("apt-get");
        output(apt.arg("-oAcquire::Retries=3").args(&places).args(arguments).current_dir(&dir))?;
    }
    let unpack = "tar xf valkey_*.orig.tar.* --strip-components 1 -C source";
    output(Command::new("sh").args(["-c", unpack]).current_dir(&dir))?;
    fs::rename(dir.join("source"), &source)
        .and_then(|()| fs::remove_dir_all(&dir))
        .map_err(failed)?;
    Ok(source)
}

/// Runs units against Valkey and an endpoint, and prints how many tests pass. `skipped` are names
/// of tests, or regular expressions after a slash.
///
/// # Errors
/// The tests that pass with Valkey and not with the endpoint, unless that is documented.
pub fn run(
    source: &Path,
    units: &[&str],
    skipped: &[&str],
    endpoint: &Endpoint,
) -> Result<(), String> {
    packages::need(&["tcl"])?;
    xtask::conda::install(&xtask::repository(), xtask::conda::VALKEY)?;
    let valkey = Server::valkey().ok_or("Valkey cannot be installed")?;
    let redis = start_redis()?;
    let source = &source
        .canonicalize()
        .map_err(|error| format!("cannot find {}: {error}", source.display()))?;
    println!("| unit | Valkey | Quorate |\n|---|---:|---:|");
    let mut all = [0; 2];
    let mut differences = Differences::new(endpoint.kind());
    for (number, unit) in units.iter().enumerate() {
        if number > 0 && number.is_multiple_of(UNITS_PER_RESTART) {
            endpoint.restart(number / UNITS_PER_RESTART)?;
        }
        let theirs = run_unit(source, unit, valkey.address(), skipped)?;
        let skipped = [skipped, &differences.skipped_tests()].concat();
        let ours = match skipped.contains(unit) {
            true => format!("[exception]: {unit} is skipped"),
            false => run_unit(source, unit, endpoint.address(), &skipped)?,
        };
        let counts = [passed(&theirs).count(), passed(&ours).count()];
        println!("| {unit} | {} | {} |", counts[0], counts[1]);
        all = [all[0] + counts[0], all[1] + counts[1]];
        let mut unexplained = lost(&theirs, &ours);
        if unexplained.iter().any(|test| !differences.is_known(test)) {
            let of_redis = run_unit(source, unit, redis.address(), &skipped)?;
            unexplained.iter_mut().for_each(|test| mark_if_failed(test, &of_redis));
        }
        unexplained.iter().for_each(|test| differences.note(test, &format!("{unit}: ")));
    }
    println!("| all | {} | {} |", all[0], all[1]);
    if all[0] == 0 {
        return Err(format!("no test passes with Valkey: is its source in {}?", source.display()));
    }
    endpoint.check_logs().and(differences.report())
}

/// Adds a line to a lost test if Redis has run it, and fails it too. `known.txt` looks for this
/// line.
fn mark_if_failed(test: &mut String, of_redis: &str) {
    let start = format!("[err]: {} in tests/", test.lines().next().unwrap_or_default());
    if of_redis.lines().any(|line| line.starts_with(&start)) {
        test.push_str("\nRedis fails this test too");
    }
}

/// Returns what the unit prints.
fn run_unit(
    source: &Path,
    unit: &str,
    server: SocketAddr,
    skipped: &[&str],
) -> Result<String, String> {
    // A test that fails can leave this limit behind, and all later ones would fail.
    let args = ["CONFIG", "SET", "maxmemory", "0"].map(Bytes::from);
    Connection::open(server, Protocol::Resp2).send_request(&args);
    let host = server.ip().to_string();
    let port = server.port().to_string();
    let mut command = Command::new(source.join("runtest"));
    command.args(["--host", &host, "--port", &port, "--single", unit, "--timeout", TEST_TIMEOUT_S]);
    // It listens 32 ports below this one. With the default, two runs on one machine would collide.
    let base_port =
        free_port().map_err(|error| format!("no free port: {error}"))?.saturating_add(32);
    command.args(["--baseport", &base_port.to_string()]);
    command.args(skipped.iter().chain([&WAITS_FOREVER]).flat_map(|name| ["--skiptest", name]));
    command.env("VALKEY_BIN_DIR", conda::install(&xtask::repository(), conda::VALKEY)?);
    // It checks an encoding outside of a test, which would end it before it has sorted anything.
    command.args((unit == "unit/sort").then_some("--ignore-encoding"));
    // One error would end the unit without `--durable`.
    command.args(["--singledb", "--durable", "--clients", "1", "--tags", TAGS]).current_dir(source);
    let output = command.output().map_err(|error| format!("cannot run {unit}: {error}"))?;
    Ok(plain(&String::from_utf8_lossy(&output.stdout)))
}

/// The names of the tests that passed.
fn passed(printed: &str) -> impl Iterator<Item = &str> {
    let tests = printed.lines().filter_map(|line| line.strip_prefix("[ok]: "));
    tests.map(|test| test.rsplit_once(" (").map_or(test, |(name, _time)| name))
}

/// The tests that passed only with Valkey: each with its name, and the reason in the next line.
fn lost(theirs: &str, ours: &str) -> Vec<String> {
    let lines: Vec<&str> = ours.lines().collect();
    // An error outside of a test ends its block, so the later tests of the block do not run.
    let is_fatal = |line: &&str| {
        line.starts_with("[exception]")
            || line.contains("(IN PROGRESS)")
            || (line.starts_with("[err]") && !line.contains(" in tests/"))
    };
    let fatal = lines.iter().copied().filter(is_fatal).collect::<Vec<_>>().join(" ");
    let mut left: Vec<&str> = passed(ours).collect();
    let describe = |name: &str| {
        if let Some(position) = left.iter().position(|other| *other == name) {
            left.swap_remove(position);
            return None;
        }
        let start = format!("[err]: {name} in tests/");
        Some(match lines.windows(2).find(|pair| pair[0].starts_with(&start)) {
            Some(pair) => format!("{name}\n{}", pair[1]),
            None => format!("{name}\nit did not run: {fatal}"),
        })
    };
    passed(theirs).filter_map(describe).collect()
}

/// The text without the colors of a terminal.
fn plain(text: &str) -> String {
    let mut parts = text.split('\u{1b}');
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |plain, part| plain + part.split_once('m').map_or(part, |(_, rest)| rest))
}

#[cfg(test)]
mod tests {
    #[test]
    fn colors_are_removed() {
        assert_eq!(super::plain("[\u{1b}[0;32mok\u{1b}[0m]: some"), "[ok]: some");
    }

    #[test]
    fn tests_that_pass_only_with_redis_are_found_with_their_reasons() {
        let theirs = "[ok]: a (x) (1 ms)\n[ok]: b (2 ms)\n[ok]: b (2 ms)\n[ok]: c (0 ms)\n[err]: d in tests/x.tcl\nno";
        let ours = "[ok]: a (x) (7 ms)\n[ok]: b (9 ms)\n[err]: b in tests/x.tcl\nExpected 1\n[err]: broken";
        assert_eq!(
            super::lost(theirs, ours),
            ["b\nExpected 1", "c\nit did not run: [err]: broken"]
        );
    }
}
