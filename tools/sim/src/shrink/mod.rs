//! Minimizes a failing scenario.
//!
//! **Problem:** a drawn scenario fails with dozens of faults and hundreds of calls, and nearly all
//! of them are irrelevant. **Idea:** remove something, run again, and keep the change if the same
//! invariant is still violated. Large parts are removed first, because that makes all later runs
//! shorter. The passes repeat until none of them makes progress. **Invariant:** the result was run
//! and violated the same invariant. Violations of other invariants do not count, because they could
//! have a different cause.
//!
//! Lists are reduced by delta debugging (Zeller, Hildebrandt: "Simplifying and isolating
//! failure-inducing input", 2002), first by client, then by call.

mod calls;
mod faults;
mod lists;
mod nodes;
mod search;
mod settings;
mod times;

pub use search::{Options, Progress, Run, Shrunk, Size};

use crate::scenario::Scenario;
use crate::violation::{Invariant, Violation};
use search::Search;

/// Minimizes `scenario`, which violates `invariant`. `run` returns the first violation of a
/// scenario and must be deterministic. `on_run` is called after each run.
///
/// # Errors
/// The scenario does not violate this invariant when it is run again.
pub fn shrink(
    scenario: Scenario,
    invariant: Invariant,
    run: Run<'_>,
    options: &Options,
    on_run: &mut dyn FnMut(&Progress),
) -> Result<Shrunk, NotViolated> {
    let found = run(&scenario);
    let violation = match found {
        Some(violation) if violation.invariant == invariant => violation,
        found => return Err(NotViolated { invariant, found }),
    };
    let mut search = Search::new(scenario, violation, run, options, on_run);
    loop {
        let accepted = search.accepted();
        for (stage, pass) in PASSES {
            if !search.is_exhausted() {
                search.begin(stage);
                pass(&mut search);
            }
        }
        if search.accepted() == accepted || search.is_exhausted() {
            return Ok(search.into_shrunk());
        }
    }
}

/// A way to make a scenario smaller.
type Pass = fn(&mut Search<'_>);

/// The passes, the most effective first.
const PASSES: [(&str, Pass); 10] = [
    ("shortening the run", times::end_earlier),
    ("removing faults", lists::fewer_faults),
    ("removing changes of keyspaces", lists::fewer_changes),
    ("removing clients and calls", lists::fewer_operations),
    ("removing nodes", nodes::fewer),
    ("simplifying faults", faults::simplify),
    ("simplifying calls", calls::simplify),
    ("simplifying settings", settings::simplify),
    ("shortening times", times::shorten),
    ("trying other random choices", settings::smaller_timing_seed),
];

/// The scenario does not violate the invariant, so there is nothing to minimize.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the scenario does not violate the guarantee that {guarantee}{}", other(.found.as_ref()), guarantee = .invariant.guarantee())]
pub struct NotViolated {
    pub invariant: Invariant,
    /// The violation that was found instead.
    pub found: Option<Violation>,
}

fn other(found: Option<&Violation>) -> String {
    found.map(|violation| format!("; it was {violation}")).unwrap_or_default()
}
