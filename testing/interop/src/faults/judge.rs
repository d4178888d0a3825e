//! Checks histories with `quorate analyze history`, and keeps those with violations.

use super::system::Programs;
use super::workload::Workload;
use quorate_check::format;
use quorate_check::history::History;
use serde_json::Value;
use std::fs::File;
use std::io::BufWriter;
use std::path::Path;
use std::process::{Command, Stdio};

/// Limits for the check of one history.
const TIME: &str = "60s";
const MEMORY: &str = "2G";

/// The result of one cell.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// All guarantees held.
    Holds,
    /// A guarantee was violated.
    Violated(String),
    /// The checker did not decide within its limits.
    Undecided(String),
    /// Something failed that must succeed after the fault.
    NotRecovered(String),
    /// It was skipped, for this reason.
    LeftOut(&'static str),
}

impl Verdict {
    /// One word for the table.
    pub fn word(&self) -> &'static str {
        match self {
            Verdict::Holds => "holds",
            Verdict::Violated(_) => "VIOLATED",
            Verdict::Undecided(_) => "undecided",
            Verdict::NotRecovered(_) => "NOT RECOVERED",
            Verdict::LeftOut(_) => "–",
        }
    }

    /// The reason, if there is one.
    pub fn reason(&self) -> Option<&str> {
        match self {
            Verdict::Holds => None,
            Verdict::Violated(why) | Verdict::Undecided(why) | Verdict::NotRecovered(why) => Some(why),
            Verdict::LeftOut(why) => Some(why),
        }
    }

    /// Whether it makes the run fail.
    pub fn is_failure(&self) -> bool {
        !matches!(self, Verdict::Holds | Verdict::LeftOut(_))
    }
}

/// Writes the history to `path` and checks it.
///
/// # Errors
/// If the file could not be written, or the checker could not read it.
pub fn judge(
    history: &History,
    workload: Workload,
    programs: &Programs,
    path: &Path,
) -> Result<Verdict, String> {
    let lost = |source: std::io::Error| format!("cannot write {}: {source}", path.display());
    let file = File::create(path).map_err(lost)?;
    format::write_jsonl(history, BufWriter::new(file)).map_err(lost)?;
    let (model, level) = workload.demand();
    let mut command = Command::new(&programs.quorate);
    command.args([
        "analyze",
        "history",
        "--json",
        "--model",
        model,
        "--level",
        level,
        "--timeout",
        TIME,
        "--memory-limit",
        MEMORY,
    ]);
    let output = command.arg(path).stdin(Stdio::null()).output();
    let output = output.map_err(|source| format!("cannot run the checker: {source}"))?;
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let why = || {
        format!(
            "{level} as {model}: see `quorate analyze history --model {model} --level {level} {}`",
            path.display()
        )
    };
    match output.status.code() {
        Some(0) => Ok(Verdict::Holds),
        Some(1) => Ok(Verdict::Violated(why())),
        Some(2) => Ok(Verdict::Undecided(format!("{} {}", report["levels"][0]["why"], why()))),
        _ => Err(format!("the checker failed: {}", String::from_utf8_lossy(&output.stderr).trim())),
    }
}
