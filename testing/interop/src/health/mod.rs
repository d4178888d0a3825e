//! `cargo xtask trial health`: causes faults on real processes, and checks what the cluster says
//! about them.
//!
//! **Problem.** The tests of the health model make up their statuses. They cannot show that a real
//! fault leads to such a status, or how soon. **Idea.** Each row of [`table::FAULTS`] gets its own
//! cluster in its own namespaces, so several run at the same time. The game day checks that a
//! cluster without a fault reports none.

mod api;
mod background;
mod disk;
mod nodes;
mod table;
mod trial;

use crate::cluster::empty_dir;
use crate::namespaces::{self, INSIDE};
use disk::SlowDisk;
use quorate_types::Lock as _;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::thread;
use table::{FAULTS, SMOKE};
use xtask::binary;
use xtask::interop::EXIT_SKIPPED;

const USAGE: &str = "options:
  --only NAME             cause only this fault; can be repeated
  --smoke                 cause five faults, without a limit of 15 seconds
  --binary FILE           test this binary instead of building one";
/// The clusters mostly wait, but must not slow each other down while their times are measured.
const CLUSTERS_MAX: usize = 8;

#[derive(Default)]
struct Options {
    only: Vec<String>,
    is_smoke: bool,
    binary: Option<PathBuf>,
    /// Whether this process runs in its own namespaces.
    is_inside: bool,
}

/// Runs the table of faults.
///
/// # Errors
/// If a finding was wrong, late or missing. Exits with [`EXIT_SKIPPED`] if this machine permits no
/// namespaces.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let options = parse(arguments).ok_or(USAGE)?;
    if let Some(name) = options.only.iter().find(|name| table::named(name).is_none()) {
        let names: Vec<&str> = FAULTS.iter().map(|fault| fault.name).collect();
        return Err(format!("there is no fault {name}; the faults are {}", names.join(", ")));
    }
    let dir = root.join("target/health");
    if options.is_inside {
        return inside(&dir, &options);
    }
    if let Some(reason) = namespaces::obstacle() {
        quorate_processes::skip(reason);
        std::process::exit(EXIT_SKIPPED);
    }
    let binary =
        options.binary.clone().map_or_else(|| binary::build_optimized(root, "release"), Ok)?;
    let passes = |more: &[&str]| {
        let mut all: Vec<OsString> = vec!["--binary".into(), binary.clone().into()];
        all.extend(more.iter().map(OsString::from));
        namespaces::enter("health", &all).inspect_err(|reason| eprintln!("{reason}")) == Ok(0)
    };
    let outcome = run_table(&options, passes);
    outcome.map_err(|reason| format!("{reason}\nThe logs of the nodes are in {}", dir.display()))
}

/// Each run prints its own row.
fn run_table(options: &Options, passes: impl Fn(&[&str]) -> bool + Sync) -> Result<(), String> {
    let is_chosen = |name: &&str| match options.only.is_empty() {
        true => !options.is_smoke || SMOKE.contains(name),
        false => options.only.iter().any(|only| only == name),
    };
    let names: Vec<&str> = FAULTS.iter().map(|fault| fault.name).filter(is_chosen).collect();
    let waiting = Mutex::new(names.iter().copied());
    let failed = Mutex::new(Vec::new());
    let next = || waiting.hold().next();
    let mode: &[&str] = if options.is_smoke { &["--smoke"] } else { &[] };
    println!("{}", trial::row("fault", "appears", "ends", "finding"));
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let clusters = if options.is_smoke { SMOKE.len() } else { CLUSTERS_MAX.min(cores + 1) };
    thread::scope(|scope| {
        for _ in 0..clusters {
            scope.spawn(|| {
                while let Some(name) = next() {
                    if !passes(&[&["--only", name][..], mode].concat()) {
                        failed.hold().push(name);
                    }
                }
            });
        }
    });
    SlowDisk::sweep();
    let failed = failed.hold();
    match failed.len() {
        0 => Ok(()),
        count => Err(format!("{count} of {} faults failed: {}", names.len(), failed.join(", "))),
    }
}

fn inside(dir: &Path, options: &Options) -> Result<(), String> {
    namespaces::furnish()?;
    let binary = options.binary.as_deref().ok_or("--binary is missing")?;
    let name = options.only.first().ok_or("--only is missing")?;
    let dir = dir.join(name);
    empty_dir(&dir)?;
    trial::run(
        table::named(name).expect("the caller has checked it"),
        binary,
        &dir,
        !options.is_smoke,
    )
}

fn parse(arguments: &[String]) -> Option<Options> {
    let mut options = Options::default();
    let mut rest = arguments.iter().map(String::as_str);
    while let Some(argument) = rest.next() {
        match argument {
            "--only" => options.only.push(rest.next()?.to_owned()),
            "--smoke" => options.is_smoke = true,
            "--binary" => options.binary = Some(rest.next()?.into()),
            INSIDE => options.is_inside = true,
            _ => return None,
        }
    }
    Some(options)
}
