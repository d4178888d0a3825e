//! Verifies the proofs in a report independently.

use super::{Allowance, BadHistory, Share};
use crate::explain::verify::{self, Check, Why};
use crate::history::History;
use crate::level::Level;
use crate::subject::Subject;
use crate::verdict::{Report, VerdictKind};

/// The result of verifying the proof of each level.
///
/// # Errors
/// If an operation does not fit the subject.
pub fn confirm(
    history: &History,
    subject: Subject,
    report: &Report,
    allowance: &dyn Allowance,
) -> Result<Vec<(Level, Check)>, BadHistory> {
    if report.levels.iter().any(|(_, verdict)| verdict.kind() == VerdictKind::Violated) {
        // The time for weaker levels does not reduce the time for verification.
        allowance.settle();
    }
    let budget = allowance.budget("confirming the proofs", Share::Rest);
    match subject {
        Subject::Objects(kind) => {
            Ok(verify::Objects::new(kind.parse(history)?, history).report(report, &budget))
        }
        Subject::Txns(_) => Ok(verify::Txns::new(history).report(report, &budget)),
        Subject::Workload(_) => {
            let unconfirmed = |level: Level| (level, Check::Unconfirmed(Why::NoMethod(level)));
            Ok(report.levels.iter().map(|(level, _)| unconfirmed(*level)).collect())
        }
    }
}
