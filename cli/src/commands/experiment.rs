//! `quorate chaos experiment`: chaos experiments in the format of Chaos Toolkit.

mod probe;

use quorate_chaos::experiment::{Experiment, Journal, Run, Status, TEMPLATES, run};
use quorate_command::failure::Failure;
use quorate_command::output::print_json;
use quorate_serve::serving::{self, StopSignals};
use std::io::Write;
use std::path::{Path, PathBuf};

/// Run a chaos experiment, and see whether your system survives it
///
/// The file has the format of Chaos Toolkit: a hypothesis with probes, a method that causes a
/// failure, and rollbacks. The hypothesis is checked before and after the method, and also during
/// it if the file says so. The rollbacks run whenever the method has begun, even after Ctrl-C or if
/// the terminal is closed. If an action fails, or a fault of `quorate chaos` reached no connection,
/// the experiment does not pass.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate chaos experiment init                       # lists ready-made experiments
  quorate chaos experiment init slow-dependency > slow.yaml
  URL=http://127.0.0.1:8080/ quorate chaos experiment slow.yaml
  quorate chaos experiment slow.yaml --journal journal.json

See docs/using/chaos.md for an experiment that you can try now.

Exit codes: 0 if the hypothesis held, 1 if not or if a rollback failed")]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(super) struct Args {
    #[command(subcommand)]
    command: Option<Command>,
    /// The experiment, as YAML or JSON
    #[arg(value_name = "FILE", required = true)]
    file: Option<PathBuf>,
    /// JSON file for everything that happened [default: not saved]
    #[arg(long, value_name = "FILE")]
    journal: Option<PathBuf>,
    /// Print the journal instead of a report
    #[arg(long)]
    json: bool,
}

#[derive(clap::Subcommand, Debug)]
enum Command {
    /// Print a ready-made experiment for a failure that is often forgotten
    #[command(after_help = "Examples:
  quorate chaos experiment init
  quorate chaos experiment init slow-dependency > slow.yaml")]
    Init {
        /// Which one [default: list all]
        #[arg(value_parser = TEMPLATES.map(|(name, _)| name))]
        name: Option<String>,
    },
    /// Check the latency and the errors of a page, as a probe of an experiment
    ///
    /// The exit code is 1 if the page misses one of the goals.
    #[command(after_help = "Examples:
  quorate chaos experiment probe http://127.0.0.1:8080/ --p99 200ms --errors 1

In an experiment:
  tolerance: 0
  provider: { type: process, path: quorate, arguments: \"chaos experiment probe http://127.0.0.1:8080/ --p99 200ms\" }")]
    Probe(probe::Args),
}

/// Prints a template, or the names of all.
fn init(name: Option<&str>) {
    for (known, text) in TEMPLATES {
        match name {
            Some(name) if name == known => print!("{text}"),
            Some(_) => {}
            None => {
                let title = text.lines().next().and_then(|line| line.strip_prefix("title: "));
                println!("{known:<22} {}", title.unwrap_or_default());
            }
        }
    }
}

impl Args {
    pub(super) fn run(self) -> Result<(), Failure> {
        match self.command {
            Some(Command::Init { name }) => {
                init(name.as_deref());
                Ok(())
            }
            Some(Command::Probe(probe)) => serving::run(probe.go()),
            None => serving::run(self.go()),
        }
    }

    async fn go(self) -> Result<(), Failure> {
        let file = self.file.clone().unwrap_or_default();
        let file_error = |path: &Path, source| Failure::File { path: path.to_owned(), source };
        let text = std::fs::read_to_string(&file).map_err(|source| file_error(&file, source))?;
        let experiment = Experiment::parse(&text, |name| std::env::var(name).ok())
            .map_err(|error| Failure::new(format!("{}: {error}", file.display())))?;
        let mut stop = StopSignals::listen()?;
        if !self.json {
            println!("{}\n{}\n", experiment.title, experiment.description);
        }
        let is_shown = !self.json;
        let report = move |phase: &str, run: &Run| {
            if is_shown {
                // The terminal may be closed. The rollbacks must run nevertheless.
                let _ = writeln!(std::io::stdout(), "{}", line(phase, run));
            }
        };
        // The signal is the only thing that ends this wait.
        let interrupt = async { drop(stop.wait(&[]).await) };
        let journal = run(&experiment, interrupt, &report).await;
        let value =
            serde_json::to_value(&journal).map_err(|error| Failure::new(error.to_string()))?;
        if let Some(path) = &self.journal {
            std::fs::write(path, format!("{value:#}\n"))
                .map_err(|source| file_error(path, source))?;
        }
        if self.json {
            print_json(&value)?;
        }
        match verdict(&journal) {
            None => {
                if is_shown {
                    println!("\nThe hypothesis held.");
                }
                Ok(())
            }
            Some(why) => Err(Failure::new(why)),
        }
    }
}

/// An activity in the timeline of the report.
fn line(phase: &str, run: &Run) -> String {
    let result = match (&run.exception, run.tolerance_met) {
        (Some(error), _) => format!("failed: {error}"),
        (None, Some(false)) => format!("not as expected: {}", short(&run.output.to_string())),
        (None, Some(true)) => "as expected".to_owned(),
        (None, None) => "done".to_owned(),
    };
    format!("{:>7.1} s  {phase:<9} {}: {result}", run.started_after, run.name)
}

fn short(text: &str) -> String {
    const MAX: usize = 100;
    if text.chars().count() <= MAX {
        text.to_owned()
    } else {
        text.chars().take(MAX).chain(['…']).collect()
    }
}

/// Why the experiment did not pass. A fault that may still be there comes first.
fn verdict(journal: &Journal) -> Option<String> {
    let failed = &journal.failed_rollbacks;
    if failed.is_empty() {
        return result(journal);
    }
    let rest = result(journal).map(|why| format!("\nAlso, {why}")).unwrap_or_default();
    Some(format!(
        "a rollback failed, so the fault may still be there: {}\nUndo it by hand.{rest}",
        failed.join("; ")
    ))
}

/// Why the hypothesis is not confirmed.
fn result(journal: &Journal) -> Option<String> {
    match journal.status {
        Status::Failed => {
            Some("the hypothesis did not hold at the start, so nothing was done".to_owned())
        }
        Status::Interrupted => Some("interrupted; the rollbacks have run".to_owned()),
        Status::Completed if !journal.idle_faults.is_empty() => {
            Some(format!("nothing was tested: {}", journal.idle_faults.join("; ")))
        }
        Status::Completed => journal
            .deviated
            .then(|| "the hypothesis did not hold during or after the failure".to_owned()),
    }
}
