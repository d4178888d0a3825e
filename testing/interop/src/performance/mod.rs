//! `cargo xtask bench performance`: measures Quorate beside etcd, Valkey and Redis, and writes the
//! page on performance.
//!
//! **Problem.** Figures from different days or machines cannot be compared, and figures that are
//! copied by hand go stale. **Idea.** One run measures everything, in rounds in which the systems
//! take turns. The page, its charts and the figures in README are computed from the saved results.
//! No sentence in `template.txt` depends on a result.

mod chart;
mod etcd_requests;
pub mod levels;
mod machine;
mod page;
mod programs;
mod readme;
mod redis_commands;
pub mod redis_memory;
mod redis_servers;
mod results;
pub mod saga_timers;
mod session;
mod verdict;

pub use redis_servers::{Durability, RedisServers};
pub use results::median;

use crate::cluster::empty_dir;
use programs::Programs;
use results::Results;
use session::{Scale, Session};
use std::fs;
use std::path::{Path, PathBuf};

const USAGE: &str = "options:
  --binary FILE   measure this binary instead of building one
  --etcd FILE     compare with this etcd server instead of downloading one
  --quick         check with little data that all measurements work, and write only to target/performance/quick
  --render        do not measure; write the page again from the results of the last run";

#[derive(Default)]
struct Options {
    binary: Option<PathBuf>,
    etcd: Option<PathBuf>,
    is_quick: bool,
    only_renders: bool,
}

/// Measures, and writes the page.
///
/// # Errors
/// If a program could not be installed or a file could not be written. Also if a measurement
/// failed; the page is written then, and lists it.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let options = parse(arguments)?;
    let dir =
        root.join(if options.is_quick { "target/performance/quick" } else { "target/performance" });
    let saved = dir.join("results.json");
    if !options.only_renders {
        measure(root, &options, &dir, &saved)?;
    }
    let results =
        Results::parse(&read(&saved)?).ok_or_else(|| format!("{} is invalid", saved.display()))?;
    let out = if options.is_quick { &dir } else { root };
    for (path, text) in page::files(&results) {
        write(&out.join(path), &text)?;
    }
    write(
        &out.join("README.md"),
        &readme::with_figures(&read(&root.join("README.md"))?, &results)?,
    )?;
    eprintln!("wrote {}, its charts, and the figures in README.md", out.join(page::PATH).display());
    match results.failures() {
        [] => Ok(()),
        failures => Err(format!("the page lacks these measurements:\n{}", failures.join("\n"))),
    }
}

fn measure(root: &Path, options: &Options, dir: &Path, saved: &Path) -> Result<(), String> {
    let programs = Programs::install(root, options.binary.clone(), options.etcd.clone())?;
    let scale = if options.is_quick { Scale::QUICK } else { Scale::FULL };
    let data = dir.join("data");
    empty_dir(&data)?;
    let facts = [machine::facts(&data)?, programs.versions()?, scale.facts()].concat();
    let board = redis_commands::board(scale.items);
    let save = |results: &Results| write(saved, &results.to_json());
    let mut session = Session::new(&programs, scale, &data, Results::new(facts), &save);
    for _ in 0..scale.rounds {
        etcd_requests::measure(&mut session)?;
        redis_commands::measure(&mut session, &board)?;
        session.next_round();
    }
    empty_dir(&data)
}

fn parse(arguments: &[String]) -> Result<Options, String> {
    let mut options = Options::default();
    let mut arguments = arguments.iter();
    while let Some(argument) = arguments.next() {
        let mut file =
            || arguments.next().ok_or_else(|| format!("{argument} needs a file\n{USAGE}"));
        match argument.as_str() {
            "--binary" => options.binary = Some(file()?.into()),
            "--etcd" => options.etcd = Some(file()?.into()),
            "--quick" => options.is_quick = true,
            "--render" => options.only_renders = true,
            other => return Err(format!("unknown option {other:?}\n{USAGE}")),
        }
    }
    Ok(options)
}

fn read(file: &Path) -> Result<String, String> {
    fs::read_to_string(file).map_err(|source| format!("cannot read {}: {source}", file.display()))
}

fn write(file: &Path, text: &str) -> Result<(), String> {
    let written =
        file.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(file, text));
    written.map_err(|source| format!("cannot write {}: {source}", file.display()))
}
