//! Tests against other systems, and with real faults: `cargo xtask COMMAND` builds and runs this
//! program.
//!
//! **Problem.** It is hard to know from memory what etcd or Redis does, or what happens when a disk
//! is full. **Idea.** The real programs run beside Quorate, on free ports or in their own
//! namespaces, get the same requests, and the differences are printed.

#![forbid(unsafe_code)]

mod backup;
mod bounds;
mod chaos_clients;
mod chart;
mod cluster;
mod console;
mod doc_commands;
mod etcd;
mod etcd_diff;
mod etcd_programs;
mod etcd_suite;
mod gameday;
mod healing;
mod health;
mod instructions;
mod jobs;
mod kafka;
mod launcher;
mod libraries;
mod namespaces;
mod neighbor;
mod network;
mod openapi;
mod partial_failures;
mod performance;
mod process;
mod redis_cluster;
mod redis_diff;
mod redis_differences;
mod redis_faults;
mod redis_packages;
mod redis_replicas;
mod redis_smoke;
mod redis_suite;
mod shop;
mod splits;
mod teams;
mod training;
mod upgrade;

use std::path::Path;
use std::process::ExitCode;
use xtask::conda;

type Run = fn(&Path, &[String]) -> Result<(), String>;

/// `xtask help` describes each.
const COMMANDS: [(&str, Run); 36] = [
    ("backup", backup::run),
    ("bounds", bounds::run),
    ("chaos-clients", chaos_clients::run),
    ("chart", chart::run),
    ("console", console::run),
    ("etcd-diff", etcd_diff::run),
    ("etcd-programs", etcd_programs::run),
    ("etcd-suite", etcd_suite::run),
    ("gameday", gameday::run),
    ("healing", healing::run),
    ("health", health::run),
    ("instructions", instructions::run),
    ("jobs", jobs::run),
    ("kafka", kafka::run),
    ("levels", performance::levels::run),
    ("neighbor", neighbor::run),
    ("openapi", openapi::run),
    ("overload", neighbor::overload),
    ("partial-failures", partial_failures::run),
    ("performance", performance::run),
    ("redis-diff", redis_diff::run),
    ("redis-memory", performance::redis_memory::run),
    ("snapshot-memory", performance::redis_memory::snapshots),
    ("saga-timers", performance::saga_timers::run),
    ("redis-packages", redis_packages::run),
    ("redis-smoke", redis_smoke::run),
    ("redis-suite", redis_suite::run),
    ("redis-failover", redis_faults::failover::run),
    ("redis-partition", redis_faults::partition::run),
    ("growth", splits::growth),
    ("split-speed", splits::speed),
    ("shop", shop::run),
    ("teams", teams::run),
    ("training", training::run),
    ("upgrade", upgrade::run),
    ("doc-commands", doc_commands::run),
];

fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1);
    let name = arguments.next().unwrap_or_default();
    if name == launcher::SERVE {
        launcher::serve();
        return ExitCode::SUCCESS;
    }
    let Some((_, run)) = COMMANDS.iter().find(|(known, _)| *known == name) else {
        eprintln!("unknown command: `cargo xtask help` lists them");
        return ExitCode::FAILURE;
    };
    match run(&xtask::repository(), &arguments.collect::<Vec<_>>()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            eprintln!("{name}: {reason}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    // It only gives libraries the same features as in other tests. Cargo would call it unused.
    use quorate_testkit as _;
    use std::collections::BTreeSet;

    /// With an integration test, `cargo test` would build this large program twice.
    #[test]
    fn xtask_names_every_test() {
        let named: BTreeSet<&str> = xtask::interop::trials()
            .map(|trial| trial.name)
            .chain([xtask::interop::GAMEDAY])
            .collect();
        assert_eq!(BTreeSet::from(super::COMMANDS.map(|(name, _)| name)), named);
    }
}
