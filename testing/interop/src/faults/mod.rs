//! `cargo xtask faults`: injects faults into real clusters, and checks whether all guarantees hold.
//!
//! **Problem.** The simulator tests the cores; but sockets, disks, processes and clocks only fail realistically in a
//! real system. **Idea.** Each cell of the matrix fault × workload is a new cluster of processes in network namespaces,
//! with clients that record every request, and one fault in the middle. `quorate analyze history` checks the history.
//! The workload itself checks what has no model there (how long a key may outlive its lease, that a watch misses
//! nothing). etcd goes through the same tests, which shows what is usual, and that the tests demand nothing impossible.
//! **Invariant.** A request is recorded as failed only if it certainly had no effect, and otherwise as unknown. So
//! every violation is real.

pub mod broken_link;
mod cell;
mod connection;
pub mod disk;
mod fault;
mod judge;
mod members;
pub mod network;
mod options;
pub mod redis_clients;
pub mod redis_failover;
mod report;
pub mod scaling;
mod scene;
mod system;
mod transfers;
mod witness;
mod workload;

use crate::etcd::{self, System};
use crate::namespaces::{self, INSIDE};
use cell::{Cell, Plan};
use fault::Fault;
use options::Options;
use std::ffi::OsString;
use std::fs;
use std::path::Path;
use workload::Workload;
use xtask::binary;
use xtask::interop::EXIT_SKIPPED;

/// A selection that takes a minute.
const SMOKE: [(Fault, Workload); 5] = [
    (Fault::KillLeader, Workload::Register),
    (Fault::PartitionLeader, Workload::Transactions),
    (Fault::PauseLeader, Workload::Locks),
    (Fault::OneWayIn, Workload::Watches),
    (Fault::PartitionLeader, Workload::Carts),
];

/// Runs the matrix.
///
/// # Errors
/// If a guarantee was violated, or a cell could not be run. Exits with [`EXIT_SKIPPED`] if this machine does not
/// support it.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    if arguments.first().is_some_and(|first| first == INSIDE) {
        return inside(root, &options::parse(&arguments[1..])?);
    }
    let options = options::parse(arguments)?;
    if let Some(reason) = namespaces::obstacle() {
        quorate_processes::skip(reason);
        std::process::exit(EXIT_SKIPPED);
    }
    outside(root, &options, arguments)
}

/// Builds and downloads what is needed, and continues in namespaces.
fn outside(root: &Path, options: &Options, arguments: &[String]) -> Result<(), String> {
    let quorate = match &options.binary {
        Some(binary) => binary.clone(),
        None if options.release => binary::build_optimized(root, "dist")?,
        None => binary::build_optimized(root, "release")?,
    };
    let mut all: Vec<OsString> = arguments.iter().map(OsString::from).collect();
    all.extend(["--binary".into(), quorate.into_os_string()]);
    all.extend(["--run-name".into(), OsString::from(&options.run_name)]);
    if options.systems.contains(&System::Etcd) {
        all.extend(["--etcd".into(), etcd::fetch(root)?.into_os_string()]);
    }
    disk::SlowDisk::sweep();
    let ended = namespaces::enter("faults", &all);
    disk::SlowDisk::sweep();
    match ended? {
        0 => Ok(()),
        code => {
            Err(format!("the run inside the namespaces ended with exit code {code}; see its output above"))
        }
    }
}

fn inside(root: &Path, options: &Options) -> Result<(), String> {
    namespaces::furnish()?;
    let plans = plans(options);
    let members = plans.iter().map(|plan| plan.fault.member_count()).max().unwrap_or_default();
    network::build(members)?;
    let programs = system::Programs {
        quorate: options.binary.clone().ok_or("--binary is missing")?,
        etcd: options.etcd.clone().unwrap_or_default(),
        run_name: options.run_name.clone(),
    };
    let dir = root.join("target/faults");
    fs::create_dir_all(&dir).map_err(|source| format!("cannot make {}: {source}", dir.display()))?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.map_err(|source| format!("cannot start the async runtime: {source}"))?;
    let mut cells: Vec<Cell> = Vec::new();
    let mut failures = Vec::new();
    for (at, plan) in plans.iter().enumerate() {
        match runtime.block_on(plan.run(&programs, &dir)) {
            Ok(cell) => {
                eprintln!("{:>3}/{} {}", at + 1, plans.len(), report::line(&cell));
                if cell.verdict.is_failure() {
                    failures.push(plan.name());
                }
                cells.push(cell);
            }
            Err(reason) => {
                eprintln!("{:>3}/{} {:<45} could not be run: {reason}", at + 1, plans.len(), plan.name());
                failures.push(plan.name());
            }
        }
    }
    // Does not wait for a workload that hangs.
    runtime.shutdown_background();
    print!("{}", report::markdown(&cells));
    if let Some(file) = &options.json {
        fs::write(file, report::json(&cells))
            .map_err(|source| format!("cannot write {}: {source}", file.display()))?;
    }
    match failures.len() {
        0 => Ok(()),
        count => Err(format!("{count} of {} cells failed: {}", plans.len(), failures.join(", "))),
    }
}

/// The selected cells, one system after the other.
fn plans(options: &Options) -> Vec<Plan> {
    let cells = Fault::ALL.into_iter().flat_map(|fault| Workload::ALL.map(|workload| (fault, workload)));
    let chosen = |cell: &(Fault, Workload)| match options.smoke {
        true => SMOKE.contains(cell),
        false => options.only.is_empty() || options.only.iter().any(|only| only.takes(cell.0, cell.1)),
    };
    let cells: Vec<_> = cells.filter(chosen).collect();
    let plan = |system| {
        move |(fault, workload): &(Fault, Workload)| Plan {
            system,
            fault: *fault,
            workload: *workload,
            seconds: options.seconds,
        }
    };
    options.systems.iter().flat_map(|system| cells.iter().map(plan(*system))).collect()
}
