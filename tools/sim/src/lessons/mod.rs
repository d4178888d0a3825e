//! Short lessons about protocols that the product does not use.
//!
//! Each part of a lesson simulates a protocol under one assumption, for many seeds. A checker
//! judges every run. `docs/internals/protocols.md` explains the protocols.

mod commit_wait;
mod three_phase_commit;
mod timeline;

use std::cmp::Reverse;
use std::fmt::Write;
use std::ops::Range;
use timeline::Run;

/// The title of a part, and the function that simulates one seed of it.
type Part = (&'static str, fn(u64) -> Run);

#[derive(Clone, Copy, Debug)]
pub struct Lesson {
    pub name: &'static str,
    guarantee: &'static str,
    parts: &'static [Part],
}

/// The outcome of one part of a lesson.
#[derive(serde::Serialize, Debug)]
pub struct PartResult {
    title: &'static str,
    /// How many seeds violate the guarantee.
    violations: usize,
    /// One of the seeds, with its timeline and its violation.
    seed: u64,
    timeline: Vec<String>,
    violation: Option<String>,
}

impl Lesson {
    pub const ALL: [Lesson; 2] = [
        Lesson {
            name: "three-phase-commit",
            guarantee: "all running nodes decide, and all nodes decide the same",
            parts: &[
                ("The coordinator crashes", three_phase_commit::with_crash),
                ("The network is partitioned", three_phase_commit::with_partition),
            ],
        },
        Lesson {
            name: "commit-wait",
            guarantee: "a transaction that begins after another one has ended gets a higher timestamp",
            parts: &[
                (
                    "No commit wait, and all clocks are within their bound",
                    commit_wait::without_wait,
                ),
                ("Commit wait, and all clocks are within their bound", commit_wait::within_bound),
                ("Commit wait, and one clock leaves its bound", commit_wait::beyond_bound),
            ],
        },
    ];

    /// Simulates each part with these seeds.
    #[must_use]
    pub fn results(&self, seeds: &Range<u64>) -> Vec<PartResult> {
        let mut results = Vec::new();
        for (title, simulate) in self.parts {
            let runs = || seeds.clone().map(|seed| (seed, simulate(seed)));
            let violations = runs().filter(|(_, run)| run.violation.is_some()).count();
            // Without a violation, the longest run shows most of the protocol.
            let longest = || runs().min_by_key(|(_, run)| Reverse(run.lines.len()));
            let shown = runs().find(|(_, run)| run.violation.is_some()).or_else(longest);
            let Some((seed, run)) = shown else { continue };
            results.push(PartResult {
                title,
                violations,
                seed,
                timeline: run.lines,
                violation: run.violation,
            });
        }
        results
    }

    /// The results as text.
    #[must_use]
    pub fn report(&self, seeds: &Range<u64>) -> String {
        let mut text = format!("Guarantee: {}.\n", self.guarantee);
        for PartResult { title, violations, seed, timeline, violation } in self.results(seeds) {
            let verdict = violation.map_or("held".to_owned(), |what| format!("violated: {what}"));
            let count = seeds.end - seeds.start;
            let _ = writeln!(text, "\n{title} (seed {seed})\n{}\n  {verdict}", timeline.join("\n"));
            let _ = writeln!(text, "  {violations} of {count} seeds violate the guarantee");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::Lesson;

    #[test]
    fn the_documentation_shows_what_the_lessons_print() {
        let page = include_str!("../compare/page.txt");
        for lesson in Lesson::ALL {
            let report = lesson.report(&(0..200));
            assert_eq!(report, lesson.report(&(0..200)), "the seeds determine the report");
            let command = format!("quorate sim --lesson {}\n```\n\n```text\n", lesson.name);
            let (_, rest) = page.split_once(&command).expect("the page has the command");
            let (shown, _) = rest.split_once("```").expect("the output ends");
            assert!(shown.split("…\n").all(|excerpt| report.contains(excerpt)), "{report}");
        }
    }
}
