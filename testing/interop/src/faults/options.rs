//! The options of `cargo xtask faults`.

use super::fault::Fault;
use super::workload::Workload;
use crate::etcd::System;
use std::path::PathBuf;

const USAGE: &str = "options:
  --system quorate|etcd|both   the system to test (quorate)
  --seconds N                  how long clients run in each cell, including the fault (7)
  --only FAULT/WORKLOAD,…      run only these cells; FAULT or /WORKLOAD alone selects a row or a column
  --smoke                      the five cells that `cargo xtask ci` runs
  --release                    build the binary as for a release, with the profile `dist`
  --binary FILE                use this binary instead of building one
  --json FILE                  also write the results to FILE";
/// There must be some time before, during and after the fault.
const MIN_SECONDS: u64 = 4;

/// The parsed options.
#[derive(Debug)]
pub struct Options {
    /// The systems to test, in this order.
    pub systems: Vec<System>,
    /// Duration of each cell.
    pub seconds: u64,
    /// The selected cells; empty for all.
    pub only: Vec<Only>,
    /// Only run the smoke selection.
    pub smoke: bool,
    /// Build the optimized binary.
    pub release: bool,
    /// Quorate's binary.
    pub binary: Option<PathBuf>,
    /// etcd's binary; for the process inside.
    pub etcd: Option<PathBuf>,
    /// Distinguishes runs at the same time; for the process inside.
    pub run_name: String,
    /// The file for the results.
    pub json: Option<PathBuf>,
}

/// A cell, a row or a column.
#[derive(Debug)]
pub struct Only {
    fault: Option<Fault>,
    workload: Option<Workload>,
}

impl Only {
    /// Whether the selection includes this cell.
    pub fn takes(&self, fault: Fault, workload: Workload) -> bool {
        self.fault.is_none_or(|chosen| chosen == fault)
            && self.workload.is_none_or(|chosen| chosen == workload)
    }
}

/// Parses the arguments.
///
/// # Errors
/// The invalid argument.
pub fn parse(arguments: &[String]) -> Result<Options, String> {
    let mut options = Options {
        systems: vec![System::Quorate],
        seconds: 7,
        only: Vec::new(),
        smoke: false,
        release: false,
        binary: None,
        etcd: None,
        run_name: std::process::id().to_string(),
        json: None,
    };
    let mut arguments = arguments.iter();
    while let Some(argument) = arguments.next() {
        let mut value = || arguments.next().ok_or_else(|| format!("{argument} needs a value\n{USAGE}"));
        match argument.as_str() {
            "--system" => {
                options.systems = match value()?.as_str() {
                    "quorate" => vec![System::Quorate],
                    "etcd" => vec![System::Etcd],
                    "both" => vec![System::Quorate, System::Etcd],
                    other => return Err(format!("{other:?} must be quorate, etcd or both")),
                }
            }
            "--seconds" => match value()?.parse() {
                Ok(seconds) if seconds >= MIN_SECONDS => options.seconds = seconds,
                _ => return Err(format!("--seconds must be a number from {MIN_SECONDS}")),
            },
            "--only" => options.only = value()?.split(',').map(only).collect::<Result<_, _>>()?,
            "--smoke" => options.smoke = true,
            "--release" => options.release = true,
            "--binary" => options.binary = Some(absolute(value()?)?),
            "--etcd" => options.etcd = Some(absolute(value()?)?),
            "--run-name" => options.run_name = value()?.clone(),
            "--json" => options.json = Some(absolute(value()?)?),
            other => return Err(format!("unknown option {other:?}\n{USAGE}")),
        }
    }
    Ok(options)
}

fn absolute(path: &str) -> Result<PathBuf, String> {
    std::path::absolute(path).map_err(|source| format!("{path}: {source}"))
}

fn only(text: &str) -> Result<Only, String> {
    let (fault, workload) = text.split_once('/').unwrap_or((text, ""));
    let known_fault = Fault::named(fault);
    let known_workload = Workload::named(workload);
    if known_fault.is_none() && !fault.is_empty() {
        let all = Fault::ALL.map(Fault::name).join(", ");
        return Err(format!("there is no fault named {fault:?}; the faults are {all}"));
    }
    if known_workload.is_none() && !workload.is_empty() {
        let all = Workload::ALL.map(Workload::name).join(", ");
        return Err(format!("there is no workload named {workload:?}; the workloads are {all}"));
    }
    Ok(Only { fault: known_fault, workload: known_workload })
}

#[cfg(test)]
mod tests {
    use super::{Fault, Workload, parse};

    fn options(text: &str) -> Result<super::Options, String> {
        parse(&text.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn cells_rows_and_columns_are_chosen() {
        let check = |text: &str, fault, workload, expect: bool| {
            let options = options(text).expect("well-formed");
            assert_eq!(options.only.iter().any(|only| only.takes(fault, workload)), expect, "{text}");
        };
        check("--only kill-all/locks", Fault::KillAll, Workload::Locks, true);
        check("--only kill-all/locks", Fault::KillAll, Workload::Leases, false);
        check("--only kill-all", Fault::KillAll, Workload::Leases, true);
        check("--only /leases", Fault::Bridge, Workload::Leases, true);
        check("--only bridge/locks,/leases", Fault::KillAll, Workload::Locks, false);
    }

    #[test]
    fn invalid_options_are_reported() {
        let check = |text: &str, expect: &str| {
            let error = options(text).expect_err("it is wrong");
            assert!(error.contains(expect), "{error}");
        };
        check("--only flood", "kill-leader");
        check("--only kill-all/cookies", "register");
        check("--seconds 3", "a number from 4");
        check("--system redis", "must be quorate");
        check("--fast", "--smoke");
        check("--json", "needs a value");
    }
}
