//! All commands of `cargo xtask`.

use crate::interop::{self, INTEROP_TESTS};
use crate::{ci, deny, fuzz, release, sim, site, steps, tidy};
use std::path::Path;

/// A command that this program runs itself.
struct Command {
    name: &'static str,
    about: &'static str,
    run: fn(&Path, &[String]) -> Result<(), String>,
}

/// In the order of `cargo xtask help`.
const COMMANDS: [Command; 8] = [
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
    Command { name: "fix", about: "format, and apply clippy's suggestions", run: |root, _| steps::fix(root) },
    Command {
        name: "sim",
        about: "simulate clusters under faults; `--smoke`: as in CI, `--inject-bug NAME`: find a known bug, `--all-bugs`: find all",
        run: sim::run,
    },
    Command {
        name: "fuzz",
        about: "search for inputs that break a parser, five minutes for each target; needs a C++ compiler",
        run: fuzz::run,
    },
    Command {
        name: "release",
        about: "build the files of a release: a Debian package, a container image and others; `--binary FILE` packages that program",
        run: release::run,
    },
];

/// The names of all commands with a line about each.
pub fn all() -> impl Iterator<Item = (&'static str, &'static str)> {
    let own = COMMANDS.iter().map(|command| (command.name, command.about));
    own.chain(INTEROP_TESTS.iter().map(|test| (test.name, test.about)))
}

/// Whether to print help instead of running the command. `sim` and `fuzz` handle `--help` themselves.
fn asks_for_help(name: &str, arguments: &[String]) -> bool {
    !["sim", "fuzz"].contains(&name)
        && arguments.iter().any(|argument| argument == "--help" || argument == "-h")
}

/// Runs a command; `None` if it does not exist.
pub fn run(root: &Path, name: &str, arguments: &[String]) -> Option<Result<(), String>> {
    if asks_for_help(name, arguments) {
        let (_, about) = all().find(|(known, _)| *known == name)?;
        println!("cargo xtask {name}: {about}");
        return Some(Ok(()));
    }
    if let Some(command) = COMMANDS.iter().find(|command| command.name == name) {
        return Some((command.run)(root, arguments));
    }
    let test = INTEROP_TESTS.iter().find(|test| test.name == name)?;
    Some(interop::run(root, test.name, arguments))
}
