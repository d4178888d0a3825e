//! `quorate analyze history --streaming`: histories that do not fit into memory.

use super::CheckError;
use quorate_admin::check_limits::Meter;
use quorate_check::format::{self, Event, EventKind, Format};
use quorate_check::history::Outcome;
use quorate_check::judge::{Allowance, Share};
use quorate_check::level::Level;
use quorate_check::stream::{self, StreamError};
use quorate_check::subject::Subject;
use quorate_check::verdict::{Report, Verdict, VerdictKind};
use serde_json::{Value, json};
use std::io::BufRead;

/// The result for one file that was not held in memory.
pub(super) struct Streamed {
    name: String,
    demanded: Level,
    report: Report,
}

/// What `--streaming` supports, for error messages.
const KNOWN: &str = "--streaming supports --model register (also with a session guarantee, such as --level monotonic-reads), counter and set";

/// Checks events while reading them.
pub(super) fn judge(
    name: &str,
    input: impl BufRead,
    format: Option<Format>,
    model: Option<Subject>,
    level: Option<Level>,
    meter: &Meter,
) -> Result<Streamed, CheckError> {
    let budget = meter.budget("reading and checking", Share::Rest);
    let events = format::events(name, input, format)?;
    let mut has_success = false;
    let events = events.inspect(|event| has_success |= event.as_ref().is_ok_and(is_success));
    let (demanded, mut report) =
        stream::check(events, name, model, level, &budget).map_err(|error| match error {
            StreamError::Input(bad) => CheckError::from(bad),
            StreamError::Stopped(stop) => CheckError::Limit(format!("{name}: {stop}")),
            StreamError::Unsupported => CheckError::Input(KNOWN.to_owned()),
            StreamError::KeysInValues => CheckError::Input(format!(
                "{name}: {error}: check the file without --streaming, or put the keys into the field :key"
            )),
        })?;
    // An undecided check may not have read all events, so it keeps its own reason.
    if !has_success && matches!(report.verdict(demanded), Some(Verdict::Holds(_))) {
        report.mark_no_success();
    }
    Ok(Streamed { name: name.to_owned(), demanded, report })
}

fn is_success(event: &Event) -> bool {
    match &event.what {
        EventKind::Return(outcome) => *outcome == Outcome::Ok,
        EventKind::Whole(whole) => whole.outcome == Outcome::Ok,
        _ => false,
    }
}

impl Streamed {
    /// The verdict for the requested level.
    pub(super) fn verdict_kind(&self) -> VerdictKind {
        self.report.verdict(self.demanded).map_or(VerdictKind::Unknown, Verdict::kind)
    }

    /// The full report as text.
    pub(super) fn text(&self) -> String {
        let mut lines =
            vec![format!("{}: checked as {} while reading", self.name, self.report.model)];
        for (level, verdict) in &self.report.levels {
            lines.push(format!("  {level:<36}{:<10}{}", verdict.kind(), remark(verdict)));
        }
        lines.extend(
            self.report.statistics.iter().map(|(name, value)| format!("  {name:<36}{value}")),
        );
        lines.join("\n") + "\n"
    }

    /// The full report as JSON.
    pub(super) fn json(&self) -> Value {
        let levels = self.report.levels.iter().map(|(level, verdict)| {
            json!({ "level": level.name(), "verdict": verdict.kind().to_string(), "why": remark(verdict) })
        });
        json!({
            "file": self.name,
            "model": self.report.model,
            "demanded": self.demanded.name(),
            "verdict": self.verdict_kind().to_string(),
            "levels": levels.collect::<Vec<_>>(),
            "statistics": Value::from_iter(self.report.statistics.iter().cloned()),
        })
    }
}

fn remark(verdict: &Verdict) -> String {
    match verdict {
        Verdict::Holds(_) => String::new(),
        Verdict::Violated(violation) => format!("{}: {}", violation.anomaly, violation.reason),
        Verdict::Unknown(unknown) => unknown.to_string(),
    }
}
