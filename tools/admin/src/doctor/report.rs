//! What the checks have found.

use quorate_command::output::{counted, print_columns};
use serde::Serialize;
use serde_json::{Value, json};
use std::process::ExitCode;

/// The result of a check.
#[derive(Debug)]
pub(super) enum Outcome {
    Problems(Vec<Problem>),
    /// What was found instead.
    Passed(String),
    /// Why there was nothing to check.
    Skipped(String),
}

#[derive(Serialize, Debug)]
pub(super) struct Problem {
    pub(super) problem: String,
    /// What happens if nobody acts.
    pub(super) why: String,
    /// A command line. Its comment says where to run it.
    pub(super) fix: String,
}

impl Outcome {
    /// The problems, or else what was found instead.
    pub(super) fn new(problems: Vec<Problem>, passed: impl Into<String>) -> Self {
        if problems.is_empty() { Outcome::Passed(passed.into()) } else { Outcome::Problems(problems) }
    }
}

/// The results of all checks.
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

    pub(super) fn exit_code(&self) -> ExitCode {
        if self.problems.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }

    pub(super) fn print(&self) {
        match self.problems.len() {
            0 => println!("no problems"),
            count => println!("{}", counted(count, "problem", "problems")),
        }
        for (number, (_, Problem { problem, why, fix })) in self.problems.iter().enumerate() {
            println!("\n{}. {problem}\n   {why}", number + 1);
            fix.lines().for_each(|line| println!("     {line}"));
        }
        for (title, results) in
            [("checked without a problem:", &self.passed), ("not checked:", &self.skipped)]
        {
            if !results.is_empty() {
                println!("\n{title}");
                let row = |(check, text): &(&str, String)| [format!("  {check}"), text.clone()];
                print_columns(&results.iter().map(row).collect::<Vec<_>>());
            }
        }
    }

    pub(super) fn to_json(&self) -> Value {
        let problem = |(check, Problem { problem, why, fix }): &(&str, Problem)| json!({ "check": check, "problem": problem, "why": why, "fix": fix });
        let results = |results: &[(&str, String)]| -> Value {
            results.iter().map(|(check, result)| json!({ "check": check, "result": result })).collect()
        };
        json!({
            "problems": self.problems.iter().map(problem).collect::<Vec<_>>(),
            "passed": results(&self.passed),
            "skipped": results(&self.skipped),
        })
    }
}
