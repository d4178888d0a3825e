//! Checks the histories of the clients against the declared consistency levels.
//!
//! **Problem:** the worst case takes exponential time, and a run must have the same result on every
//! machine. **Idea:** `quorate-check` counts its own steps and bytes and stops at a limit; it reads
//! no clock. A history that it cannot decide is inconclusive, not correct.

use crate::client::Guarantee;
use quorate_check::explain;
use quorate_check::history::History;
use quorate_check::judge::{self, Allowance, Settings, Share};
use quorate_check::limits::{Budget, InTurn, Limits};
use quorate_check::verdict::Verdict;

/// Maximum steps in one phase of a decision. Correct histories of a few hundred operations need far
/// fewer.
const STEPS_MAX: u64 = 20_000_000;
/// Maximum memory of one decision.
const MEMORY_MAX_BYTES: u64 = 256 << 20;

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Judged {
    /// The first violation, explained with the fewest operations that show it.
    pub violation: Option<String>,
    /// What could not be decided, and why.
    pub inconclusive: Option<String>,
}

struct Steps;

impl Allowance for Steps {
    fn budget(&self, _: &str, _: Share) -> Budget<'_> {
        Budget::new(Limits {
            steps: STEPS_MAX,
            memory_bytes: MEMORY_MAX_BYTES,
            ..Limits::default()
        })
    }
}

/// Checks each history and stops at the first violation.
///
/// # Panics
/// If a history contains an operation that its model does not support. Clients never record one.
#[must_use]
pub fn judge(histories: &[(Guarantee, History)]) -> Judged {
    let mut judged = Judged::default();
    for (guarantee, history) in histories {
        let level = guarantee.level();
        let settings = Settings { level: Some(level), allowance: &Steps, runner: &InTurn };
        let report = judge::judge(history, guarantee.subject(), settings)
            .expect("clients record only operations that their model supports");
        match report.verdict(level).expect("the report contains the requested level") {
            Verdict::Holds(_) => {}
            Verdict::Violated(violation) => {
                let description = explain::text(history, violation);
                judged.violation = Some(format!(
                    "{} are not {level}: {}",
                    guarantee.name(),
                    description.trim_end()
                ));
                return judged;
            }
            Verdict::Unknown(unknown) if judged.inconclusive.is_none() => {
                judged.inconclusive = Some(format!(
                    "whether {} are {level} was not decided: {unknown}",
                    guarantee.name()
                ));
            }
            Verdict::Unknown(_) => {}
        }
    }
    judged
}
