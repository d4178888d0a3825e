//! Runs many seeds.

use super::failing::{Failing, Origin};
use super::summary::{Work, span, table};
use super::{Args, ExitReason, RequiredCoverage, Scenarios};
use indicatif::ProgressBar;
use quorate_command::failure::Failure;
use quorate_command::output::{grouped, print_json, progress_line};
use quorate_sim::Scenario;
use quorate_sim::campaign::{self, FailureKind, Plan, Summary};
use quorate_sim::protocols::Protocol;
use serde_json::{Value, json};
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Stop after this number of failures.
const MAX_FAILURES: usize = 1;
/// List at most this number of situations that did not occur. A short campaign misses most of them,
/// which means nothing.
const NEVER_SHOWN: usize = 20;
/// List at most this number of inconclusive seeds.
const INCONCLUSIVE_SHOWN: usize = 5;

/// Runs the seeds, prints the results, and analyzes the first failure.
pub(super) fn run(args: &Args, scenarios: &Scenarios) -> Result<ExitReason, Failure> {
    let plan =
        Plan { seeds: args.range(), threads: args.thread_count(), max_failures: MAX_FAILURES };
    let job = |seed| quorate_sim::run(&scenarios(seed), false);
    let started = Instant::now();
    let line = progress_line("[{bar:24}] {msg}");
    let stop = || args.duration.is_some_and(|duration| started.elapsed() >= duration);
    line.set_length(
        args.duration.map_or(plan.seeds.end - plan.seeds.start, |time| time.as_millis() as u64),
    );
    let summary = campaign::run(&plan, &job, &stop, &|progress| {
        show_progress(&line, progress, args.duration.is_some());
    });
    drop(line);
    let Scenario { protocol, reaches, .. } = scenarios(0);
    let campaign = Campaign { args, protocol, reaches, plan, summary, took: started.elapsed() };
    let failing = campaign.failing(scenarios)?;
    campaign.print(failing.as_ref())
}

/// The bar counts milliseconds if the campaign has a time limit, and otherwise seeds.
fn show_progress(line: &ProgressBar, progress: &campaign::Progress<'_>, has_time_limit: bool) {
    let elapsed = line.elapsed();
    let seeds = progress.seeds_run;
    let counts = progress.counts;
    line.set_position(if has_time_limit { elapsed.as_millis() as u64 } else { seeds });
    line.set_message(format!(
        "{} seeds, {:.1}/s, {} simulated, {} faults, {} calls",
        grouped(seeds),
        seeds as f64 / elapsed.as_secs_f64(),
        span(Duration::from_nanos(counts.simulated_ns)),
        grouped(counts.fault_count()),
        grouped(counts.done + counts.failed + counts.unknown),
    ));
}

struct Campaign<'a> {
    args: &'a Args,
    protocol: Option<Protocol>,
    /// The coverage point of a saved scenario.
    reaches: Option<String>,
    plan: Plan,
    summary: Summary,
    took: Duration,
}

impl Campaign<'_> {
    /// The first failure that can be analyzed.
    fn failing(&self, scenarios: &Scenarios) -> Result<Option<Failing>, Failure> {
        let Some(failure) = self.summary.failures.first() else { return Ok(None) };
        let FailureKind::Broken(violation) = &failure.how else { return Ok(None) };
        let seed = failure.seed;
        let save = Some(PathBuf::from(format!("quorate-sim-{seed}.toml")));
        let arguments = self.args.again(seed);
        let origin = Origin { arguments: &arguments, save, is_to_shrink: true };
        Failing::pursue(self.args, scenarios(seed), violation.clone(), &origin).map(Some)
    }

    fn print(&self, failing: Option<&Failing>) -> Result<ExitReason, Failure> {
        let exit_reason = self.exit_reason();
        if self.args.json {
            print_json(&self.json(failing))?;
            return Ok(exit_reason);
        }
        let mut out = io::stdout().lock();
        let summary = &self.summary;
        let seeds = self.plan.seeds.start..self.plan.seeds.start + summary.seeds_run;
        let noun = if summary.seeds_run == 1 { "seed" } else { "seeds" };
        writeln!(out, "{} {noun}, {}..{}", grouped(summary.seeds_run), seeds.start, seeds.end)?;
        out.write_all(table(&self.work().rows()).as_bytes())?;
        for (seed, why) in summary.inconclusive.iter().take(INCONCLUSIVE_SHOWN) {
            writeln!(out, "seed {seed} is inconclusive: {why}")?;
        }
        if summary.inconclusive.len() > INCONCLUSIVE_SHOWN {
            writeln!(out, "and {} more", summary.inconclusive.len() - INCONCLUSIVE_SHOWN)?;
        }
        let never = self.never_reached();
        if !never.is_empty() {
            writeln!(out, "rare situations that did not occur: {}", never.len())?;
            never.iter().take(NEVER_SHOWN).try_for_each(|point| writeln!(out, "  {point}"))?;
            if never.len() > NEVER_SHOWN {
                writeln!(out, "  and more; run more seeds, or list all of them with --json")?;
            }
        }
        for failure in &summary.failures {
            writeln!(out, "\nseed {}: {}", failure.seed, self.describe(&failure.how))?;
        }
        if let Some(failing) = failing {
            write!(out, "\n{}", failing.text())?;
        }
        writeln!(out, "{}", exit_reason.name())?;
        Ok(exit_reason)
    }

    fn json(&self, failing: Option<&Failing>) -> Value {
        let summary = &self.summary;
        let failures: Vec<Value> = summary
            .failures
            .iter()
            .map(|failure| json!({ "seed": failure.seed, "how": self.describe(&failure.how) }))
            .collect();
        json!({
            "verdict": self.exit_reason().name(),
            "first_seed": self.plan.seeds.start,
            "run": self.work().json(),
            "failures": failures,
            "failure": failing.map(Failing::json),
            "inconclusive": summary.inconclusive.iter().map(|(seed, why)| json!({ "seed": seed, "why": why })).collect::<Vec<_>>(),
            "coverage": summary.coverage,
            "never_met": self.never_reached(),
        })
    }

    fn describe(&self, failure: &FailureKind) -> String {
        match failure {
            FailureKind::Broken(violation) => violation.text_in(self.protocol),
            other => other.to_string(),
        }
    }

    fn work(&self) -> Work<'_> {
        let Summary { seeds_run, counts, .. } = &self.summary;
        Work {
            seeds: *seeds_run,
            counts,
            took: self.took,
            threads: self.plan.threads,
            protocol: self.protocol,
        }
    }

    /// Situations that could have occurred, but did not.
    fn never_reached(&self) -> Vec<&str> {
        // A scenario or a single protocol reaches few of the rare situations.
        if self.args.scenario.is_some() || self.protocol.is_some() {
            let is_missed = |name: &&str| !self.summary.coverage.contains_key(*name);
            return self.reaches.as_deref().into_iter().filter(is_missed).collect();
        }

        let features = self.args.drawn.features();
        let is_possible = |name: &str| match (&features, quorate_sim::needed_feature(name)) {
            (None, _) => true,
            (Some(features), None) => features.is_empty(),
            (Some(features), Some(needed)) => features.contains(&needed),
        };
        let mut never = self.summary.never_reached(&quorate_sim::COVERAGE_POINTS);
        never.retain(|name| !quorate_sim::BEYOND.contains(name) && is_possible(name));
        never
    }

    /// Whether a required situation did not occur.
    fn lacks_coverage(&self) -> bool {
        let is_demanded = |name: &&str| match self.args.require_coverage {
            None => false,
            Some(RequiredCoverage::Usual) => {
                self.args.scenario.is_some() || !quorate_sim::RARE.contains(name)
            }
            Some(RequiredCoverage::All) => true,
        };
        self.never_reached().iter().any(is_demanded)
    }

    fn exit_reason(&self) -> ExitReason {
        if !self.summary.failures.is_empty() {
            ExitReason::Violated
        } else if self.lacks_coverage() || !self.summary.inconclusive.is_empty() {
            ExitReason::Inconclusive
        } else {
            ExitReason::Held
        }
    }
}
