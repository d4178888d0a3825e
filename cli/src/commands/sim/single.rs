//! A single run of a seed or of a saved scenario.

use super::drawn::command;
use super::failing::{Failing, Origin, write};
use super::summary::{Work, table};
use super::{Args, ExitReason};
use quorate_command::failure::Failure;
use quorate_command::output::print_json;
use quorate_command::program;
use quorate_sim::trace::Explanation;
use quorate_sim::{Outcome, Scenario, explain};
use serde_json::json;
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Runs the scenario and shows what happened. `arguments` run it again.
pub(super) fn run(
    args: &Args,
    scenario: &Scenario,
    arguments: &str,
) -> Result<ExitReason, Failure> {
    let started = Instant::now();
    let outcome = quorate_sim::run(scenario, !args.json || args.html.is_some());
    let took = started.elapsed();
    if args.trace {
        io::stdout()
            .lock()
            .write_all(explain::trace(scenario, outcome.trace.events()).as_bytes())?;
    }
    let Some(violation) = outcome.violation.clone() else {
        return held(args, scenario, arguments, &outcome, took);
    };
    let again = quorate_sim::run(scenario, false);
    if again.trace.digest() != outcome.trace.digest() {
        return not_deterministic(args, [&outcome, &again]);
    }
    let save = args.seed.map(|seed| PathBuf::from(format!("quorate-sim-{seed}.toml")));
    let origin =
        Origin { arguments, is_to_shrink: args.seed.is_some() || args.save.is_some(), save };
    let failing = Failing::pursue(args, scenario.clone(), violation, &origin)?;
    if args.json {
        let work = work(scenario, &outcome, took).json();
        print_json(
            &json!({ "verdict": Failing::exit_reason().name(), "run": work, "failure": failing.json() }),
        )?;
    } else {
        io::stdout().lock().write_all(failing.text().as_bytes())?;
    }
    Ok(Failing::exit_reason())
}

fn held(
    args: &Args,
    scenario: &Scenario,
    arguments: &str,
    outcome: &Outcome,
    took: Duration,
) -> Result<ExitReason, Failure> {
    if let Some(path) = &args.save {
        write(path, &scenario.to_toml())?;
    }

    let again =
        command(arguments, scenario).replacen("quorate sim", &format!("{} sim", program()), 1);
    if let Some(path) = &args.html {
        let events = outcome.trace.events();
        let coverage = &outcome.coverage;
        let violation = None;
        let story = Explanation { scenario, violation, events, command: &again, coverage };
        write(path, &explain::html(&story))?;
    }

    let exit_reason =
        if outcome.inconclusive.is_some() { ExitReason::Inconclusive } else { ExitReason::Held };
    let work = work(scenario, outcome, took);
    let digest = format!("{:016x}", outcome.trace.digest());
    if args.json {
        print_json(&json!({
            "verdict": exit_reason.name(), "run": work.json(), "digest": digest, "events": outcome.trace.count(),
            "coverage": outcome.coverage, "inconclusive": outcome.inconclusive,
        }))?;
        return Ok(exit_reason);
    }

    let mut out = io::stdout().lock();
    match &outcome.inconclusive {
        None => writeln!(out, "passed: all guarantees held")?,
        Some(why) => writeln!(out, "inconclusive: no violation was found, but {why}")?,
    }
    if !scenario.note.is_empty() {
        writeln!(out, "{}", scenario.note)?;
    }
    writeln!(out, "\n{}", explain::summary(scenario, outcome))?;

    let mut rows = Vec::new();
    if args.stats {
        rows = work.rows();
        rows.push(("events", format!("{}, digest {digest}", outcome.trace.count())));
    }
    let liars = explain::liars(scenario, outcome.trace.events()).into_iter().enumerate();
    rows.extend(liars.map(|(at, line)| (if at == 0 { "liars" } else { "" }, line)));
    out.write_all(table(&rows).as_bytes())?;

    if args.stats && !outcome.coverage.is_empty() {
        writeln!(out, "rare situations that occurred:")?;
        for (name, count) in &outcome.coverage {
            writeln!(out, "  {count:>6} × {name}")?;
        }
    }

    if let Some(path) = &args.html {
        writeln!(out, "report written to {}", path.display())?;
    } else {
        writeln!(out, "The timeline, as a page:  {again} --html timeline.html")?;
        writeln!(out, "Every event, as text:     {again} --trace")?;
    }
    Ok(exit_reason)
}

fn work<'a>(scenario: &Scenario, outcome: &'a Outcome, took: Duration) -> Work<'a> {
    Work { seeds: 1, counts: &outcome.counts, took, threads: 1, protocol: scenario.protocol }
}

fn not_deterministic(args: &Args, runs: [&Outcome; 2]) -> Result<ExitReason, Failure> {
    let digests = runs.map(|run| format!("{:016x}", run.trace.digest()));
    if args.json {
        print_json(&json!({ "verdict": "not deterministic", "digests": digests }))?;
    } else {
        println!("not deterministic: two runs gave {} and {}", digests[0], digests[1]);
    }
    Ok(ExitReason::Violated)
}
