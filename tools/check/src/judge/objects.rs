//! Checks operations on objects.

use super::{BadHistory, Decider, Settings, VerdictTable, decide_all, demanded};
use crate::explain::{self, Keep};
use crate::history::{History, OpId, Order, Outcome, Point};
use crate::level::{Level, OBJECT_LEVELS};
use crate::limits::{Budget, InTurn, Runner};
use crate::model::{Calls, Item, Kind};
use crate::subject::Subject;
use crate::verdict::{Cause, Refutation, Report, Unknown, Verdict, Violation};
use crate::{linear, order};
use rustc_hash::FxHashSet;

pub(super) fn judge(
    history: &History,
    kind: Kind,
    settings: Settings<'_>,
) -> Result<Report, BadHistory> {
    let mut table = VerdictTable::new(&OBJECT_LEVELS);
    let demanded = settings.level.unwrap_or_else(|| demanded(Subject::Objects(kind), history));
    let problem = Problem { calls: kind.parse(history)?, history, runner: settings.runner };
    decide_all(&mut table, &plan(settings.level, demanded), demanded, settings.allowance, &problem);
    Ok(Report {
        model: kind.name(),
        levels: table.finish(),
        findings: Vec::new(),
        statistics: Vec::new(),
    })
}

/// The order in which levels are decided. Linearizability comes first even if only a weaker level
/// is requested: it is decided separately for each object, and if it holds, the requested level
/// holds as well.
fn plan(wanted: Option<Level>, demanded: Level) -> Vec<Level> {
    match wanted {
        None => [demanded]
            .into_iter()
            .chain(OBJECT_LEVELS.into_iter().filter(|level| *level != demanded))
            .collect(),
        Some(Level::Linearizable) => vec![Level::Linearizable],
        Some(level) => vec![Level::Linearizable, level],
    }
}

struct Problem<'a> {
    calls: Calls,
    history: &'a History,
    runner: &'a dyn Runner,
}

impl Decider for Problem<'_> {
    fn decide(&self, level: Level, budget: &Budget<'_>) -> Verdict {
        decide(level, &self.calls, self.history, budget, self.runner)
    }

    fn smallest(
        &self,
        level: Level,
        violation: &Violation,
        budget: &Budget<'_>,
    ) -> Option<Violation> {
        if level == Level::Linearizable {
            return self.earliest(violation, budget);
        }
        self.smallest_of(level, violation, self.history, None, budget)
    }
}

fn decide(
    level: Level,
    calls: &Calls,
    history: &History,
    budget: &Budget<'_>,
    runner: &dyn Runner,
) -> Verdict {
    match level {
        Level::Linearizable if history.order == Order::Sessions => {
            Verdict::Unknown(Unknown { cause: Cause::NoRealTime, progress: String::new() })
        }
        Level::Linearizable => linear::decide(calls, budget, runner),
        _ => order::decide(level, calls, history, budget),
    }
}

impl Problem<'_> {
    /// The violation in another history of the same kind, if there is one.
    fn violation_of(&self, level: Level, part: &History, budget: &Budget<'_>) -> Option<Violation> {
        let calls = self.calls.model.parse(part).ok()?;
        match decide(level, &calls, part, budget, &InTurn) {
            Verdict::Violated(found) => Some(*found),
            _ => None,
        }
    }

    /// The violation in the smallest part of a history that shows it. An operation that returns at
    /// `needed` stays in this part.
    fn smallest_of(
        &self,
        level: Level,
        violation: &Violation,
        history: &History,
        needed: Option<Point>,
        budget: &Budget<'_>,
    ) -> Option<Violation> {
        let Calls { model, items } = self.calls.model.parse(history).ok()?;
        let keep = Keep::objects(&*model, &items, history, level);
        let same = |part: &History| {
            let has_needed = needed.is_none_or(|ret| part.ops.iter().any(|op| op.ret == ret));
            let found = if has_needed { self.violation_of(level, part, budget) } else { None };
            found.filter(|found| found.anomaly == violation.anomaly)
        };
        let mut still_violates = |part: &History| same(part).is_some();
        let ids = explain::shrink(history, &violation.ops, &keep, &mut still_violates, budget).ops;
        let found = same(&history.restrict(&ids))?.renumber(&ids);
        Some(Violation { ops: ids, ..found })
    }

    /// The violation at the first return that no order explains, with as few operations as
    /// possible. Later operations are irrelevant.
    fn earliest(&self, violation: &Violation, budget: &Budget<'_>) -> Option<Violation> {
        let scope = self.same_objects(&violation.ops);
        let part = self.history.restrict(&scope);
        let local = |id: &OpId| scope.binary_search(id).ok().map(|at| OpId(at as u32));
        let named: Vec<OpId> = violation.ops.iter().filter_map(local).collect();
        let last = self.first_failure(&part, &named, budget)?;
        let end = part.op(last).ret;
        let seen = part.until(end);
        let found = self.violation_of(Level::Linearizable, &seen, budget)?;
        let smallest = self.smallest_of(Level::Linearizable, &found, &seen, Some(end), budget);
        let mut smallest = smallest.unwrap_or(found).renumber(&scope);
        let operation = explain::operation(self.history, scope[last.at()]);
        let sentence = format!(
            "The history is linearizable until {operation} returns, and no order of the operations gives that result."
        );
        smallest.reason = match smallest.refutation {
            // Other results of the search are reported with its longest order.
            Refutation::Stuck(_) => sentence,
            _ => format!("{sentence} {}", smallest.reason),
        };
        Some(smallest)
    }

    /// The operations on the same objects as `ops`. Others are irrelevant for a violation of
    /// linearizability.
    fn same_objects(&self, ops: &[OpId]) -> Vec<OpId> {
        let Calls { model, items } = &self.calls;
        let named = items.iter().filter(|item| ops.binary_search(&item.id).is_ok());
        let objects: FxHashSet<Option<u32>> = named.map(|item| model.object(item.call)).collect();
        let is_whole = items.iter().any(|item| model.object(item.call).is_none());
        let same = |item: &&Item| is_whole || objects.contains(&model.object(item.call));
        items.iter().filter(same).map(|item| item.id).collect()
    }

    /// The operation whose return makes the history impossible, found by binary search; see
    /// [`History::until`]. `None` if the budget is exhausted.
    fn first_failure(
        &self,
        history: &History,
        named: &[OpId],
        budget: &Budget<'_>,
    ) -> Option<OpId> {
        let ended = |id: &OpId| history.op(*id).outcome == Outcome::Ok;
        let mut returns: Vec<OpId> = history.iter().map(|(id, _)| id).filter(ended).collect();
        returns.sort_by_key(|id| history.op(*id).ret);
        let fails_by = |count: usize| {
            let moment = history.op(returns[count - 1]).ret;
            let fails =
                self.violation_of(Level::Linearizable, &history.until(moment), budget).is_some();
            budget.poll().ok().map(|()| fails)
        };
        let mut passes = 0;
        let mut fails = returns.len();
        // Usually, the operations that the violation names are sufficient.
        let last = returns.iter().rposition(|id| named.contains(id)).map_or(fails, |at| at + 1);
        if last < fails {
            if fails_by(last)? { fails = last } else { passes = last }
        }
        while fails - passes > 1 {
            let middle = usize::midpoint(passes, fails);
            if fails_by(middle)? { fails = middle } else { passes = middle }
        }
        returns.get(fails.checked_sub(1)?).copied()
    }
}
