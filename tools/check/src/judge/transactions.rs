//! Checks transactions.

use super::project::project;
use super::{BadHistory, Decider, Settings, Share, VerdictTable, decide_all, demanded};
use crate::explain;
use crate::history::{History, OpId, Order};
use crate::level::{Level, TXN_LEVELS};
use crate::limits::{Budget, InTurn};
use crate::subject::Subject;
use crate::txn::{self, Analysis, Kind, Txns, isolation};
use crate::verdict::{Cause, Report, Unknown, Verdict, Violation};

/// Finds anomalies, and then decides each level that they do not exclude.
pub(super) fn judge(
    history: &History,
    kind: Kind,
    settings: Settings<'_>,
) -> Result<Report, BadHistory> {
    let txns = txn::parse(history, kind)?;
    let budget = settings.allowance.budget("anomalies", Share::Part);
    let analysis = match txn::analyse(&txns, history, &budget, settings.runner) {
        Ok(analysis) => analysis,
        Err(cause) => return Ok(undecided(kind, cause)),
    };
    let mut table = VerdictTable::new(&TXN_LEVELS);
    enter_findings(&mut table, &analysis);
    let demanded = settings.level.unwrap_or_else(|| demanded(Subject::Txns(kind), history));
    let others =
        TXN_LEVELS.into_iter().filter(|level| settings.level.is_none() && *level != demanded);
    let plan: Vec<Level> = [demanded].into_iter().chain(others).collect();
    let scope = Scope { history, kind, txns: &txns, analysis: &analysis };
    decide_all(&mut table, &plan, demanded, settings.allowance, &scope);
    let budget = settings.allowance.budget("reducing the findings", Share::Part);
    let mut findings = analysis.findings.clone();
    for finding in &mut findings {
        if let Some(smaller) = scope.reduced(None, &finding.violation, &budget) {
            finding.violation = smaller;
        }
    }
    let levels = table.finish();
    let statistics = analysis.statistics;
    Ok(Report { model: name(kind), levels, findings, statistics })
}

/// The transactions, and where to search for smaller violations.
struct Scope<'a> {
    history: &'a History,
    kind: Kind,
    txns: &'a Txns,
    analysis: &'a Analysis,
}

impl Decider for Scope<'_> {
    fn decide(&self, level: Level, budget: &Budget<'_>) -> Verdict {
        if level.needs_real_time() && self.history.order == Order::Sessions {
            return Verdict::Unknown(Unknown { cause: Cause::NoRealTime, progress: String::new() });
        }
        if let Some(what) = &self.analysis.ambiguous {
            return Verdict::Unknown(Unknown { cause: Cause::NoMethod, progress: what.clone() });
        }
        isolation::decide(level, self.txns, &self.analysis.versions, self.history, budget)
    }

    fn smallest(
        &self,
        level: Level,
        violation: &Violation,
        budget: &Budget<'_>,
    ) -> Option<Violation> {
        self.reduced(Some(level), violation, budget)
    }
}

impl Scope<'_> {
    /// The violation in the smallest part of the history that shows it. `None` if the named
    /// operations alone do not show it.
    fn reduced(
        &self,
        level: Option<Level>,
        violation: &Violation,
        budget: &Budget<'_>,
    ) -> Option<Violation> {
        let part = project(self.history, &violation.ops);
        let find = |part: &History, quoted: &History| {
            find(level, violation.anomaly, self.kind, part, quoted, budget)
        };
        find(&part, &part)?;
        let all: Vec<OpId> = part.iter().map(|(id, _)| id).collect();
        let mut still_violates = |part: &History| find(part, part).is_some();
        let keep = explain::Keep::txns(&part);
        let shrunk = explain::shrink(&part, &all, &keep, &mut still_violates, budget);
        let ids: Vec<OpId> = shrunk.ops.iter().map(|id| violation.ops[id.at()]).collect();
        let found = find(&part.restrict(&shrunk.ops), &self.history.restrict(&ids))?;
        Some(Violation { ops: ids.clone(), ..found.renumber(&ids) })
    }
}

/// The violation with this name in `part`, if there is one. Its description quotes `quoted`, which
/// contains the same operations with everything that they read.
fn find(
    level: Option<Level>,
    anomaly: &str,
    kind: Kind,
    part: &History,
    quoted: &History,
    budget: &Budget<'_>,
) -> Option<Violation> {
    let txns = txn::parse(part, kind).ok()?;
    let analysis = txn::analyse(&txns, quoted, budget, &InTurn).ok()?;
    let found = analysis
        .findings
        .iter()
        .map(|finding| &finding.violation)
        .find(|found| found.anomaly == anomaly);
    match (found, level) {
        (Some(found), _) => Some(found.clone()),
        (None, Some(level)) => {
            match isolation::decide(level, &txns, &analysis.versions, quoted, budget) {
                Verdict::Violated(found) if found.anomaly == anomaly => Some(*found),
                _ => None,
            }
        }
        (None, None) => None,
    }
}

/// Starts with the weakest levels, so that each level gets its own anomaly instead of an implied
/// one.
fn enter_findings(table: &mut VerdictTable, analysis: &Analysis) {
    for level in TXN_LEVELS.into_iter().rev() {
        let finding = analysis.findings.iter().find(|finding| finding.rules_out.contains(&level));
        if let Some(finding) = finding {
            table.enter(level, Verdict::Violated(Box::new(finding.violation.clone())));
        }
    }
}

fn name(kind: Kind) -> &'static str {
    Subject::Txns(kind).name()
}

fn undecided(kind: Kind, cause: crate::limits::Exhausted) -> Report {
    let progress = "the search for anomalies was not finished".to_owned();
    let verdict = Verdict::Unknown(Unknown { cause: Cause::Exhausted(cause), progress });
    let levels = TXN_LEVELS.into_iter().map(|level| (level, verdict.clone())).collect();
    Report { model: name(kind), levels, findings: Vec::new(), statistics: Vec::new() }
}
