//! What the checks of this machine have found, next to the findings of the cluster.

use crate::findings::{details, heading, paragraphs};
use quorate_command::output::{counted, print_columns};
use quorate_health::{Health, Severity};
use serde::Serialize;
use serde_json::{Value, json};

/// The section of the manual that describes the checks.
const GUIDE: &str = "docs/operating/production.md#6-check-everything";

/// The result of a check.
#[derive(Debug)]
pub(super) enum Outcome {
    Problems(Vec<Problem>),
    /// What was found instead.
    Passed(String),
    /// Why there was nothing to check.
    Skipped(String),
}

/// It has the severity of a warning.
#[derive(Serialize, Debug)]
pub(super) struct Problem {
    pub(super) problem: String,
    /// What happens if nobody acts.
    pub(super) impact: String,
    /// A command line. Its comment says where to run it.
    pub(super) fix: String,
}

impl Outcome {
    /// The problems, or else what was found instead.
    pub(super) fn new(problems: Vec<Problem>, passed: impl Into<String>) -> Self {
        if problems.is_empty() {
            Outcome::Passed(passed.into())
        } else {
            Outcome::Problems(problems)
        }
    }
}

/// The results of all checks of this machine.
#[derive(Default, Debug)]
pub(super) struct Report {
    problems: Vec<(&'static str, Problem)>,
    passed: Vec<(&'static str, String)>,
    skipped: Vec<(&'static str, String)>,
}

impl Report {
    pub(super) fn add(&mut self, check: &'static str, outcome: Outcome) {
        match outcome {
            Outcome::Problems(problems) => {
                self.problems.extend(problems.into_iter().map(|problem| (check, problem)));
            }
            Outcome::Passed(text) => self.passed.push((check, text)),
            Outcome::Skipped(text) => self.skipped.push((check, text)),
        }
    }

    /// The highest severity above a note, of the cluster and this machine.
    pub(super) fn severity(&self, health: &Health) -> Option<Severity> {
        health.severity.max(self.problems.first().map(|_| Severity::Warning))
    }

    pub(super) fn print(&self, health: &Health) {
        let of_cluster =
            health.findings.iter().filter(|finding| finding.severity > Severity::Note).count();
        match of_cluster + self.problems.len() {
            0 => println!("no problems"),
            count => println!("{}", counted(count, "problem", "problems")),
        }
        let mut all = paragraphs(health, usize::MAX);
        let notes = all.split_off(of_cluster);
        for (_, Problem { problem, impact, fix }) in &self.problems {
            let heading = heading(all.len() + 1, Severity::Warning, problem);
            all.push(format!(
                "\n{heading}{}",
                details(&[("impact", impact), ("fix", fix), ("guide", GUIDE)])
            ));
        }
        all.iter().chain(&notes).for_each(|paragraph| println!("{paragraph}"));
        let keyspaces = health
            .keyspaces
            .iter()
            .map(|keyspace| (keyspace.name.as_str(), &keyspace.tolerance.summary));
        print_section("checked keyspaces:", keyspaces);
        print_section(
            "checked on this machine:",
            self.passed.iter().map(|(check, text)| (*check, text)),
        );
        print_section("not checked:", self.skipped.iter().map(|(check, text)| (*check, text)));
    }

    pub(super) fn to_json(&self, health: &Health) -> Value {
        let problem = |(check, Problem { problem, impact, fix }): &(&str, Problem)| json!({ "check": check, "problem": problem, "impact": impact, "fix": fix });
        let results = |results: &[(&str, String)]| -> Value {
            results
                .iter()
                .map(|(check, result)| json!({ "check": check, "result": result }))
                .collect()
        };
        json!({
            "severity": self.severity(health),
            "findings": health.findings,
            "machine": {
                "problems": self.problems.iter().map(problem).collect::<Vec<_>>(),
                "passed": results(&self.passed),
                "skipped": results(&self.skipped),
            },
        })
    }
}

fn print_section<'a>(title: &str, results: impl Iterator<Item = (&'a str, &'a String)>) {
    let rows: Vec<_> = results.map(|(name, text)| [format!("  {name}"), text.clone()]).collect();
    if !rows.is_empty() {
        println!("\n{title}");
        print_columns(&rows);
    }
}
