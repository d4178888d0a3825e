//! Tidy: checks rules that apply to the text of the repository.
//!
//! These rules cannot be checked by the compiler, clippy or rustfmt: dependencies between layers,
//! what pure crates may use, short functions, valid paths. Each rule is a function from the
//! repository's text to its violations, and is tested with a valid and an invalid example.

mod bodies;
mod counts;
mod cycles;
mod debug_output;
mod docs;
mod features;
mod layers;
mod lines;
mod manifests;
mod names;
mod numbers;
mod purity;
mod size;
mod words;

use crate::tree::Tree;
use std::fmt;
use std::path::Path;

/// One thing that is wrong.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Violation {
    /// The file.
    pub path: String,
    /// The line, from 1; 0 for the whole file.
    pub line: usize,
    /// What is wrong and what to do.
    pub what: String,
}

impl Violation {
    fn new(path: &str, line: usize, what: impl Into<String>) -> Violation {
        Violation { path: path.to_owned(), line, what: what.into() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => write!(f, "{}: {}", self.path, self.what),
            line => write!(f, "{}:{line}: {}", self.path, self.what),
        }
    }
}

type Rule = fn(&Tree) -> Vec<Violation>;

const RULES: [(&str, Rule); 14] = [
    ("layers: crates depend only on lower folders", layers::check),
    ("purity: cores do no input or output", purity::check),
    ("cycles: modules do not depend on each other in cycles", cycles::check),
    ("size: short functions", size::check),
    ("bodies: one `let` for each value, closures name their parameters", bodies::check),
    ("lines: short lines", lines::check),
    ("names: every module and type says what it is", names::check),
    ("manifests: one set of lints, all tests run", manifests::check),
    ("features: all tests use one build of each library", features::check),
    ("counts: one variable scales all random tests", counts::check),
    ("words: no open ends, no private registries", words::check),
    ("debug output: none in texts for operators", debug_output::check),
    ("docs: paths and commands exist", docs::check),
    ("numbers: documents agree with constants, the README is short", numbers::check),
];

/// Checks every rule on the repository at `root` and prints what is wrong.
///
/// # Errors
/// If a rule is violated or the files cannot be read.
pub fn run(root: &Path) -> Result<(), String> {
    let tree =
        Tree::read(root).map_err(|source| format!("cannot read {}: {source}", root.display()))?;
    let mut count = 0;
    for (name, rule) in RULES {
        let mut found = rule(&tree);
        found.sort();
        println!("  {} {name}", if found.is_empty() { "ok  " } else { "FAIL" });
        found.iter().for_each(|violation| println!("       {violation}"));
        count += found.len();
    }
    if count == 0 {
        Ok(())
    } else {
        Err(format!("{count} tidy violations; the rules are listed in docs/internals/testing.md"))
    }
}

/// Whether a comment `tidy: allow(WORD) reason` permits `word`. It applies to its own line and the
/// next one.
fn is_allowed(text: &str, line: usize, word: &str) -> bool {
    let marker = format!("tidy: allow({word}) ");
    let excuses = |number: usize| {
        number > 0 && text.lines().nth(number - 1).is_some_and(|l| l.contains(&marker))
    };
    excuses(line) || excuses(line - 1)
}
