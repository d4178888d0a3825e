//! All commands of `cargo xtask`.

use crate::interop::{self, BENCH, COMPAT, GAMEDAY, TRIAL};
use crate::{ci, deny, fuzz, release, results, sim, site, steps, tidy};
use std::path::Path;

struct Command {
    name: &'static str,
    about: &'static str,
    run: fn(&Path, &[String]) -> Result<(), String>,
}

/// In the order of `cargo xtask help`.
const COMMANDS: [Command; 13] = [
    Command {
        name: "ci",
        about: "run all checks for a change, without changing files; `--full` adds the slow ones",
        run: ci::run,
    },
    Command {
        name: "tidy",
        about: "check rules that the compiler and clippy cannot check",
        run: |root, _| tidy::run(root),
    },
    Command {
        name: "docs",
        about: "build the documentation site in target/site and check its links; `--serve` then serves it",
        run: site::run,
    },
    Command {
        name: "deny",
        about: "check the licenses, duplicates and sources of dependencies; `--advisories` looks for known vulnerabilities",
        run: deny::run,
    },
    Command {
        name: "fix",
        about: "format, and apply clippy's suggestions",
        run: |root, _| steps::fix(root),
    },
    Command {
        name: "sim",
        about: "simulate clusters under faults; `--smoke`: as in CI, `--inject-bug NAME`: find a known bug, `--all-bugs`: find all",
        run: sim::run,
    },
    Command {
        name: "gameday",
        about: "run a procedure on a full cluster with a degraded node: `CONDITION/PROCEDURE`, `--seed N`, `--each`, `--all` or `--list`",
        run: |root, arguments| interop::run(root, GAMEDAY, arguments),
    },
    Command {
        name: "compat",
        about: "test Quorate beside other servers, and with their clients; without a name, list the trials",
        run: |root, arguments| interop::run_named(root, COMPAT, arguments),
    },
    Command {
        name: "bench",
        about: "measure speed and memory; without a name, list the measurements",
        run: |root, arguments| interop::run_named(root, BENCH, arguments),
    },
    Command {
        name: "trial",
        about: "test one feature on real nodes, where the game day cannot; without a name, list the trials",
        run: |root, arguments| interop::run_named(root, TRIAL, arguments),
    },
    Command {
        name: "fuzz",
        about: "search for inputs that break a parser, five minutes for each target; needs a C++ compiler",
        run: fuzz::run,
    },
    Command {
        name: "record",
        about: "run a test, and add its result to the page of test results: `\"WHAT IT TESTS\" COMMAND...`",
        run: results::run,
    },
    Command {
        name: "release",
        about: "build the files of a release: a Debian package, a container image and others; `--binary FILE` packages that program",
        run: release::run,
    },
];

/// The names of all commands with a line about each.
pub fn all() -> impl Iterator<Item = (&'static str, &'static str)> {
    COMMANDS.iter().map(|command| (command.name, command.about))
}

/// Whether to print help instead of running the command. Some commands handle `--help` themselves.
fn asks_for_help(name: &str, arguments: &[String]) -> bool {
    !["sim", "fuzz", "compat", "bench", "trial"].contains(&name)
        && arguments.iter().any(|argument| interop::is_help(argument))
}

/// Runs a command; `None` if it does not exist.
pub fn run(root: &Path, name: &str, arguments: &[String]) -> Option<Result<(), String>> {
    let command = COMMANDS.iter().find(|command| command.name == name)?;
    if asks_for_help(name, arguments) {
        println!("cargo xtask {name}: {}", command.about);
        return Some(Ok(()));
    }
    Some((command.run)(root, arguments))
}
