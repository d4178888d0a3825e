//! Runs all checks for a history: the result for each level, the strongest level that holds, and
//! the violations of the others.
//!
//! **Idea.** The requested level is decided first, then the others, the strongest first. Each
//! result is entered together with everything that it implies. So a linearizable history needs one
//! decision instead of ten. Violations are reduced to their smallest form. After the requested
//! level is known to be violated, the others get little time ([`Allowance::settle`]).
//!
//! **Invariant:** the results in a report never contradict the lattice of [`Level::implies`].

mod confirm;
mod objects;
mod project;
mod transactions;
mod verdict_table;

use crate::history::{History, OpId};
use crate::level::{Level, OBJECT_LEVELS, TXN_LEVELS};
use crate::limits::{Budget, Exhausted, Runner};
use crate::model::BadOperation;
use crate::subject::Subject;
use crate::txn::BadTxn;
use crate::verdict::{Cause, Report, Unknown, Verdict, VerdictKind, Violation};
use crate::workload;
pub use confirm::confirm;
use verdict_table::VerdictTable;

/// Provides budgets for decisions and receives progress.
pub trait Allowance {
    /// The budget for one phase. It ends when the next phase starts.
    fn budget(&self, phase: &str, share: Share) -> Budget<'_>;

    /// Reports that the requested level is decided. The remaining work may take about as long as
    /// that decision, but no longer.
    fn settle(&self) {}
}

/// How much of the remaining resources a phase can use.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Share {
    /// Only a fraction, because other phases follow.
    Part,
    Rest,
}

/// No limits, for tests and small histories.
pub struct Unlimited;

impl Allowance for Unlimited {
    fn budget(&self, _: &str, _: Share) -> Budget<'_> {
        Budget::unlimited()
    }
}

/// The settings of a check.
#[derive(Clone, Copy)]
pub struct Settings<'a> {
    /// The requested level. The report contains it and everything that its decision implies. If
    /// `None`, all levels are checked, starting with the [`demanded`] one.
    pub level: Option<Level>,
    pub allowance: &'a dyn Allowance,
    pub runner: &'a dyn Runner,
}

/// A history or a level that does not fit the subject.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BadHistory {
    #[error(transparent)]
    Operation(#[from] BadOperation),
    #[error(transparent)]
    Txn(#[from] BadTxn),
    /// The level does not apply to the model.
    #[error("a {model} has no level {level}; its levels are {}", list(.levels))]
    Level {
        level: Level,
        model: &'static str,
        /// The levels that apply.
        levels: Vec<Level>,
    },
}

fn list(levels: &[Level]) -> String {
    levels.iter().map(|level| level.name()).collect::<Vec<_>>().join(", ")
}

impl BadHistory {
    /// The operation that does not fit.
    pub fn op(&self) -> Option<OpId> {
        match self {
            BadHistory::Operation(bad) => Some(bad.op),
            BadHistory::Txn(bad) => Some(bad.op),
            BadHistory::Level { .. } => None,
        }
    }
}

/// The levels that apply to a subject, the strongest first.
pub fn levels(subject: Subject) -> &'static [Level] {
    match subject {
        Subject::Objects(_) => &OBJECT_LEVELS,
        Subject::Txns(_) => &TXN_LEVELS,
        Subject::Workload(_) => &[Level::Invariant],
    }
}

/// The default level for a history with this subject: the strongest one that the history can show.
pub fn demanded(subject: Subject, history: &History) -> Level {
    let knows = |level: &&Level| {
        history.order == crate::history::Order::RealTime || !level.needs_real_time()
    };
    *levels(subject).iter().find(knows).expect("each subject has a level without real time")
}

/// Checks a history as the given subject.
///
/// # Errors
/// If an operation or the level does not fit the subject.
///
/// # Panics
/// If two methods contradict each other. Then a checker has a bug.
pub fn judge(
    history: &History,
    subject: Subject,
    settings: Settings<'_>,
) -> Result<Report, BadHistory> {
    let fitting = levels(subject);
    if let Some(level) = settings.level.filter(|level| !fitting.contains(level)) {
        return Err(BadHistory::Level { level, model: subject.name(), levels: fitting.to_vec() });
    }
    match subject {
        Subject::Objects(kind) => objects::judge(history, kind, settings),
        Subject::Txns(kind) => transactions::judge(history, kind, settings),
        Subject::Workload(workload) => {
            let budget = settings.allowance.budget(subject.name(), Share::Rest);
            Ok(workload::check(workload, history, &budget)?)
        }
    }
}

/// Decides the levels of a subject.
trait Decider {
    fn decide(&self, level: Level, budget: &Budget<'_>) -> Verdict;

    /// The violation in the smallest part of the history that shows it. `None` if no such part was
    /// found.
    fn smallest(
        &self,
        level: Level,
        violation: &Violation,
        budget: &Budget<'_>,
    ) -> Option<Violation>;
}

/// Decides the levels in `plan` that do not have a result yet. A violation of the demanded level is
/// reduced before the weaker levels are decided.
fn decide_all(
    table: &mut VerdictTable,
    plan: &[Level],
    demanded: Level,
    allowance: &dyn Allowance,
    decider: &dyn Decider,
) {
    let reduce = |table: &mut VerdictTable| {
        let budget = allowance.budget("reducing the violations", Share::Part);
        table.reduce(&mut |level, violation| decider.smallest(level, violation, &budget));
    };
    let mut is_settled = false;
    for (at, level) in plan.iter().copied().enumerate() {
        if !table.knows(level) {
            let is_last = at + 1 == plan.len() && !is_settled;
            let budget =
                allowance.budget(level.name(), if is_last { Share::Rest } else { Share::Part });
            let mut verdict = decider.decide(level, &budget);
            if let Verdict::Unknown(unknown) = &mut verdict
                && is_settled
                && unknown.cause == Cause::Exhausted(Exhausted::Time)
            {
                *unknown = Unknown { cause: Cause::NotPursued, progress: String::new() };
            }
            table.enter(level, verdict);
        }
        if !is_settled && table.verdict_kind(demanded) == Some(VerdictKind::Violated) {
            is_settled = true;
            allowance.settle();
            reduce(table);
        }
    }
    reduce(table);
}

impl Report {
    pub fn verdict(&self, level: Level) -> Option<&Verdict> {
        self.levels.iter().find(|(at, _)| *at == level).map(|(_, verdict)| verdict)
    }

    /// Makes each level unknown that is not violated, because no operation succeeded. Such a
    /// history satisfies every level, but a test of a system that was down must not pass. [`judge`]
    /// leaves this to its caller: a part of a test, such as one keyspace, may well have no success.
    pub fn mark_no_success(&mut self) {
        for (_, verdict) in &mut self.levels {
            if verdict.kind() != VerdictKind::Violated {
                *verdict =
                    Verdict::Unknown(Unknown { cause: Cause::NoSuccess, progress: String::new() });
            }
        }
    }

    /// The levels that hold and are not implied by another level that holds. Usually there is one.
    pub fn strongest(&self) -> Vec<Level> {
        let holding = || {
            let holds = |verdict: &Verdict| matches!(verdict, Verdict::Holds(_));
            self.levels.iter().filter(move |(_, verdict)| holds(verdict)).map(|(level, _)| *level)
        };
        let is_weaker =
            |level: Level| holding().any(|other| other != level && other.is_at_least(level));
        holding().filter(|level| !is_weaker(*level)).collect()
    }
}
