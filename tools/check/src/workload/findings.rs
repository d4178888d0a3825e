//! Collects the violations and statistics of a workload check.

use super::{Stop, Workload};
use crate::history::{Op, OpId, Value};
use crate::level::Level;
use crate::limits::Exhausted;
use crate::model::{BadOperation, UnsupportedOp};
use crate::verdict::{Cause, Finding, Refutation, Report, Unknown, Verdict, Violation, Witness};
use std::fmt;

/// Maximum number of reported violations. The statistics count all of them.
const MAX_FINDINGS: usize = 20;

pub(super) struct Findings {
    kind: Workload,
    findings: Vec<Finding>,
    statistics: Vec<(String, String)>,
    /// Why the verdict is unknown if there is no violation.
    doubt: Option<(Cause, String)>,
}

impl Findings {
    pub fn new(kind: Workload) -> Self {
        Findings { kind, findings: Vec::new(), statistics: Vec::new(), doubt: None }
    }

    /// Whether further violations would not be reported.
    pub fn is_full(&self) -> bool {
        self.findings.len() >= MAX_FINDINGS
    }

    /// Adds a violation by these operations, unless the limit is reached.
    pub fn violation(
        &mut self,
        anomaly: &'static str,
        ops: &[OpId],
        reason: impl FnOnce() -> String,
    ) {
        if self.is_full() {
            return;
        }
        let mut ops = ops.to_vec();
        ops.sort_unstable();
        ops.dedup();
        let violation =
            Violation { anomaly, ops, reason: reason(), refutation: Refutation::Direct };
        self.findings.push(Finding { violation, rules_out: vec![Level::Invariant] });
    }

    pub fn statistic(&mut self, name: &str, figure: &dyn fmt::Display) {
        self.statistics.push((name.to_owned(), figure.to_string()));
    }

    /// Makes the verdict unknown unless there is a violation. The first reason is kept.
    pub fn doubt(&mut self, cause: Cause, progress: impl Into<String>) {
        self.doubt.get_or_insert_with(|| (cause, progress.into()));
    }

    /// Creates the report. The verdict contains the violation with the fewest operations.
    pub fn report(self, argument: &'static str) -> Report {
        let smallest = self.findings.iter().min_by_key(|finding| finding.violation.ops.len());
        let verdict = match (smallest, self.doubt) {
            (Some(finding), _) => Verdict::Violated(Box::new(finding.violation.clone())),
            (None, Some((cause, progress))) => Verdict::Unknown(Unknown { cause, progress }),
            (None, None) => Verdict::Holds(Witness::Argument(argument)),
        };
        let levels = vec![(Level::Invariant, verdict)];
        Report {
            model: self.kind.name(),
            levels,
            findings: self.findings,
            statistics: self.statistics,
        }
    }
}

/// The result of a check that ended this way.
pub(super) fn conclude(
    kind: Workload,
    result: Result<Report, Stop>,
) -> Result<Report, BadOperation> {
    match result {
        Ok(report) => Ok(report),
        Err(Stop::Bad(bad)) => Err(bad),
        Err(Stop::Exhausted(exhausted)) => Ok(given_up(kind, exhausted)),
    }
}

fn given_up(kind: Workload, exhausted: Exhausted) -> Report {
    let mut findings = Findings::new(kind);
    findings.doubt(Cause::Exhausted(exhausted), "");
    findings.report("")
}

/// The error for an operation that the workload does not support.
pub(super) fn unknown_function(
    kind: Workload,
    id: OpId,
    op: &Op,
    known: &'static str,
) -> BadOperation {
    let unsupported =
        UnsupportedOp::UnknownFunction { model: kind.name(), f: op.f.to_string(), known };
    BadOperation { op: id, unsupported }
}

/// The error for an invalid value in an operation.
pub(super) fn wrong_value(
    kind: Workload,
    id: OpId,
    op: &Op,
    wanted: &'static str,
    given: &Value,
) -> BadOperation {
    let f = op.f.to_string();
    let given = given.to_string();
    BadOperation {
        op: id,
        unsupported: UnsupportedOp::WrongValue { model: kind.name(), f, wanted, given },
    }
}
