//! A run with a violation: minimizes, saves, explains and draws it.

use super::drawn::command;
use super::{Args, ExitReason};
use quorate_command::failure::Failure;
use quorate_command::output::{counted, grouped, progress_line};
use quorate_sim::shrink::{self, Options, Shrunk, Size, shrink};
use quorate_sim::trace::Explanation;
use quorate_sim::{Scenario, Violation, explain};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// The results.
pub(super) struct Failing {
    scenario: Scenario,
    violation: Violation,
    shrunk: Option<Shrunk>,
    saved: Option<PathBuf>,
    /// The command that runs it again.
    again: String,
    /// The command that runs the original again, before it was minimized.
    before: String,
    html: Option<PathBuf>,
    text: String,
}

/// Where a run comes from.
pub(super) struct Origin<'a> {
    /// The arguments that run it again.
    pub(super) arguments: &'a str,
    /// Where to save it by default; `None` means not at all.
    pub(super) save: Option<PathBuf>,
    /// Whether to minimize it, unless the command line says otherwise.
    pub(super) is_to_shrink: bool,
}

impl Failing {
    /// Does everything that was requested for a scenario with a violation.
    pub(super) fn pursue(
        args: &Args,
        scenario: Scenario,
        violation: Violation,
        origin: &Origin<'_>,
    ) -> Result<Self, Failure> {
        let before = command(origin.arguments, &scenario);
        let wants_shrink = origin.is_to_shrink && !args.no_shrink;
        let (shrunk, mut scenario, violation) = match wants_shrink {
            true => smaller(args, scenario, &violation)?,
            false => (None, scenario, violation),
        };
        if let Some(shrunk) = &shrunk {
            let separator = if scenario.note.is_empty() { "" } else { "; " };
            scenario.note += &format!("{separator}{}", describe_shrunk(shrunk));
        }
        let saved = args.save.clone().or_else(|| origin.save.clone());
        if let Some(path) = &saved {
            write(path, &scenario.to_toml())?;
        }
        let again = saved
            .as_ref()
            .map(|path| command(&format!("--scenario {}", path.display()), &scenario));
        let again = again.unwrap_or_else(|| before.clone());
        let outcome = quorate_sim::run(&scenario, true);
        let story = Explanation {
            scenario: &scenario,
            violation: outcome.violation.as_ref(),
            events: outcome.trace.events(),
            command: &again,
            coverage: &outcome.coverage,
        };
        if let Some(path) = &args.html {
            write(path, &explain::html(&story))?;
        }
        let text = explain::text(&story);
        let html = args.html.clone();
        Ok(Failing { scenario, violation, shrunk, saved, again, before, html, text })
    }

    pub(super) fn text(&self) -> String {
        let mut text = self.text.clone();
        if let Some(shrunk) = &self.shrunk {
            text += &format!("\n{}; before: {}\n", describe_shrunk(shrunk), self.before);
        }
        for (what, path) in [("scenario saved to", &self.saved), ("report written to", &self.html)]
        {
            if let Some(path) = path {
                text += &format!("{what} {}\n", path.display());
            }
        }
        text
    }

    pub(super) fn json(&self) -> Value {
        let size = |size: &Size| {
            json!({
                "nodes": size.nodes, "faults": size.faults, "clients": size.clients,
                "operations": size.operations, "faulty_ms": size.faulty_ms,
            })
        };
        let shrunk = self.shrunk.as_ref().map(|shrunk| {
            json!({
                "runs": shrunk.runs, "before": size(&shrunk.before), "after": size(&shrunk.after),
                "unfinished": shrunk.is_unfinished,
            })
        });
        json!({
            "invariant": self.violation.invariant,
            "guarantee": self.violation.invariant.guarantee_in(self.scenario.protocol),
            "description": self.violation.description,
            "at_ns": self.violation.at.0,
            "size": size(&Size::of(&self.scenario)),
            "shrunk": shrunk,
            "scenario": self.saved,
            "html": self.html,
            "again": self.again,
            "before": self.before,
        })
    }

    /// The exit status of a command that found this.
    pub(super) fn exit_reason() -> ExitReason {
        ExitReason::Violated
    }
}

fn smaller(
    args: &Args,
    scenario: Scenario,
    violation: &Violation,
) -> Result<(Option<Shrunk>, Scenario, Violation), Failure> {
    let line = progress_line("{msg}");
    let mut run = |scenario: &Scenario| quorate_sim::run(scenario, false).violation;
    let mut on_run = |progress: &shrink::Progress| {
        let stage = &progress.stage;
        let runs = grouped(progress.runs);
        let max = grouped(progress.max_runs);
        let Size { nodes, faults, operations, faulty_ms, .. } = progress.size;
        line.set_message(format!(
            "{stage}: run {runs} of at most {max}; {nodes} nodes, {faults} faults, {operations} calls, {faulty_ms} ms"
        ));
    };
    let options = Options { max_runs: args.shrink_runs };
    // It already failed twice with the same result, so it fails a third time.
    let shrunk = shrink(scenario, violation.invariant, &mut run, &options, &mut on_run)
        .map_err(|error| Failure::new(error.to_string()))?;
    let scenario = shrunk.scenario.clone();
    let violation = shrunk.violation.clone();
    Ok((Some(shrunk), scenario, violation))
}

fn describe_shrunk(shrunk: &Shrunk) -> String {
    let size = |size: &Size| {
        [
            counted(size.nodes as usize, "node", "nodes"),
            counted(size.faults, "fault", "faults"),
            counted(size.operations, "call", "calls"),
        ]
        .join(", ")
    };
    let unfinished = if shrunk.is_unfinished { "; more runs may minimize it further" } else { "" };
    format!(
        "minimized in {}, from {} to {}{unfinished}",
        counted(shrunk.runs as usize, "run", "runs"),
        size(&shrunk.before),
        size(&shrunk.after)
    )
}

pub(super) fn write(path: &Path, text: &str) -> Result<(), Failure> {
    std::fs::write(path, text).map_err(|source| Failure::File { path: path.to_owned(), source })
}
