//! The results so far, and everything that they imply.

use crate::level::Level;
use crate::verdict::{Refutation, Verdict, VerdictKind, Violation, Witness};

/// The results for all levels, entered in any order. Each result is entered together with those
/// that it implies.
///
/// **Invariant:** if `a` implies `b`, the table never contains `a` as holding and `b` as violated.
pub(super) struct VerdictTable {
    entries: Vec<Entry>,
}

struct Entry {
    level: Level,
    verdict: Option<Verdict>,
    /// Whether the violation has been reduced to its smallest form.
    is_reduced: bool,
}

impl VerdictTable {
    pub(super) fn new(levels: &[Level]) -> Self {
        let entry = |level: &Level| Entry { level: *level, verdict: None, is_reduced: false };
        VerdictTable { entries: levels.iter().map(entry).collect() }
    }

    /// Whether the level has a result, even if it is unknown.
    pub(super) fn knows(&self, level: Level) -> bool {
        self.verdict_kind(level).is_some()
    }

    pub(super) fn verdict_kind(&self, level: Level) -> Option<VerdictKind> {
        self.entries.iter().find(|entry| entry.level == level)?.verdict.as_ref().map(Verdict::kind)
    }

    /// Replaces each new violation by its smallest form, also in the results that it implies.
    pub(super) fn reduce(
        &mut self,
        smallest: &mut dyn FnMut(Level, &Violation) -> Option<Violation>,
    ) {
        for at in 0..self.entries.len() {
            let Entry { level, verdict, is_reduced } = &mut self.entries[at];
            let (level, Some(Verdict::Violated(violation))) = (*level, verdict) else { continue };
            let is_implied = matches!(violation.refutation, Refutation::Implied(_));
            if is_implied || std::mem::replace(is_reduced, true) {
                continue;
            }
            let Some(smaller) = smallest(level, violation) else { continue };
            for entry in &mut self.entries {
                if let Some(Verdict::Violated(violation)) = &mut entry.verdict
                    && violation.refutation == Refutation::Implied(level)
                {
                    **violation = smaller.implied_by(level);
                }
            }
            self.entries[at].verdict = Some(Verdict::Violated(Box::new(smaller)));
        }
    }

    /// Enters a result and everything that it implies. An unknown result can be replaced by a known
    /// one. Known results never change.
    ///
    /// # Panics
    /// If the result contradicts an earlier one. Then a checker has a bug.
    pub(super) fn enter(&mut self, level: Level, verdict: Verdict) {
        for entry in &mut self.entries {
            match &verdict {
                _ if entry.level == level => {}
                Verdict::Holds(_) if level.is_at_least(entry.level) => {
                    entry.put(Verdict::Holds(Witness::Implied(level)));
                }
                Verdict::Violated(violation) if entry.level.is_at_least(level) => {
                    entry.put(Verdict::Violated(Box::new(violation.implied_by(level))));
                }
                _ => {}
            }
        }
        if let Some(entry) = self.entries.iter_mut().find(|entry| entry.level == level) {
            entry.put(verdict);
        }
    }

    /// All results, in the original order of the levels.
    pub(super) fn finish(self) -> Vec<(Level, Verdict)> {
        self.entries.into_iter().filter_map(|entry| Some((entry.level, entry.verdict?))).collect()
    }
}

impl Entry {
    fn put(&mut self, verdict: Verdict) {
        match (&self.verdict, &verdict) {
            (None | Some(Verdict::Unknown(_)), _) => self.verdict = Some(verdict),
            (Some(Verdict::Holds(_)), Verdict::Violated(_))
            | (Some(Verdict::Violated(_)), Verdict::Holds(_)) => {
                let level = self.level;
                let old = &self.verdict;
                panic!("two methods contradict each other about {level}: {old:?} and {verdict:?}")
            }
            (Some(_), _) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::VerdictTable;
    use crate::level::{Level, OBJECT_LEVELS};
    use crate::limits::Exhausted;
    use crate::verdict::{Cause, Refutation, Unknown, Verdict, VerdictKind, Violation, Witness};

    fn holds() -> Verdict {
        Verdict::Holds(Witness::Argument("test"))
    }

    fn violated() -> Verdict {
        let ops = Vec::new();
        let reason = String::new();
        let violation = Violation { anomaly: "test", ops, reason, refutation: Refutation::Direct };
        Verdict::Violated(Box::new(violation))
    }

    fn unknown() -> Verdict {
        let progress = String::new();
        Verdict::Unknown(Unknown { cause: Cause::Exhausted(Exhausted::Time), progress })
    }

    fn check(entered: &[(Level, Verdict)], expect: &[(Level, Option<VerdictKind>)]) {
        let mut table = VerdictTable::new(&OBJECT_LEVELS);
        for (level, verdict) in entered {
            table.enter(*level, verdict.clone());
        }
        let verdicts = table.finish();
        for (level, verdict_kind) in expect {
            let found =
                verdicts.iter().find(|(at, _)| at == level).map(|(_, verdict)| verdict.kind());
            assert_eq!(found, *verdict_kind, "{level}");
        }
    }

    #[test]
    fn implied_results_are_entered() {
        let yes = Some(VerdictKind::Holds);
        let no = Some(VerdictKind::Violated);
        check(
            &[(Level::Pram, violated()), (Level::Causal, holds())],
            &[
                (Level::Linearizable, no),
                (Level::CausalMemory, no),
                (Level::CausalConvergence, None),
                (Level::Causal, yes),
                (Level::MonotonicReads, None),
            ],
        );
        check(
            &[(Level::Sequential, holds())],
            &[(Level::Linearizable, None), (Level::WritesFollowReads, yes)],
        );
    }

    #[test]
    fn unknown_results_can_be_replaced() {
        check(
            &[(Level::Sequential, unknown()), (Level::Linearizable, holds())],
            &[(Level::Sequential, Some(VerdictKind::Holds))],
        );
        check(
            &[(Level::Linearizable, holds()), (Level::Sequential, unknown())],
            &[(Level::Sequential, Some(VerdictKind::Holds))],
        );
    }

    #[test]
    #[should_panic(expected = "contradict")]
    fn contradictions_panic() {
        check(&[(Level::Pram, violated()), (Level::Linearizable, holds())], &[]);
    }
}
