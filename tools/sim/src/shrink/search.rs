//! The state of a search: the best scenario so far and the attempts to improve it.

use crate::scenario::Scenario;
use crate::violation::Violation;
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

/// Returns the first violation of a scenario.
pub type Run<'a> = &'a mut dyn FnMut(&Scenario) -> Option<Violation>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Options {
    /// Maximum number of runs after the first one.
    pub max_runs: u64,
}

impl Default for Options {
    fn default() -> Self {
        Options { max_runs: 2_000 }
    }
}

/// The result of minimizing a scenario.
#[derive(Clone, PartialEq, Debug)]
pub struct Shrunk {
    pub scenario: Scenario,
    pub violation: Violation,
    pub before: Size,
    pub after: Size,
    /// Number of runs, without the first one.
    pub runs: u64,
    /// Whether the search stopped at its maximum number of runs.
    pub is_unfinished: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Progress {
    pub runs: u64,
    pub max_runs: u64,
    /// What the search is trying.
    pub stage: &'static str,
    /// The size of the best scenario so far.
    pub size: Size,
}

/// The size of a scenario.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Size {
    pub nodes: u64,
    pub faults: usize,
    pub clients: usize,
    pub operations: usize,
    pub faulty_ms: u64,
}

impl Size {
    #[must_use]
    pub fn of(scenario: &Scenario) -> Self {
        let clients: BTreeSet<u64> =
            scenario.operations.iter().map(|operation| operation.client).collect();
        Size {
            nodes: scenario.hosts(),
            faults: scenario.faults.len(),
            clients: clients.len(),
            operations: scenario.operations.len(),
            faulty_ms: scenario.faulty_ms,
        }
    }
}

pub(super) struct Search<'a> {
    best: Scenario,
    violation: Violation,
    before: Size,
    run: Run<'a>,
    on_run: &'a mut dyn FnMut(&Progress),
    max_runs: u64,
    runs: u64,
    accepted: u64,
    stage: &'static str,
    /// Whether candidates must be able to serve requests. If the original cluster could, a smaller
    /// one that cannot would violate liveness for a different reason.
    must_serve: bool,
    /// Hashes of all scenarios that were run. A collision only skips a candidate.
    tried: BTreeSet<u64>,
}

impl<'a> Search<'a> {
    pub(super) fn new(
        scenario: Scenario,
        violation: Violation,
        run: Run<'a>,
        options: &Options,
        on_run: &'a mut dyn FnMut(&Progress),
    ) -> Self {
        Search {
            before: Size::of(&scenario),
            must_serve: scenario.settings.can_serve(),
            tried: BTreeSet::from([hash(&scenario)]),
            best: scenario,
            violation,
            run,
            on_run,
            max_runs: options.max_runs,
            runs: 0,
            accepted: 0,
            stage: "",
        }
    }

    /// The smallest scenario so far that violates the invariant.
    pub(super) fn best(&self) -> &Scenario {
        &self.best
    }

    /// The violation of the best scenario.
    pub(super) fn violation(&self) -> &Violation {
        &self.violation
    }

    /// Number of successful attempts.
    pub(super) fn accepted(&self) -> u64 {
        self.accepted
    }

    /// Whether the maximum number of runs is reached.
    pub(super) fn is_exhausted(&self) -> bool {
        self.runs >= self.max_runs
    }

    pub(super) fn begin(&mut self, stage: &'static str) {
        self.stage = stage;
    }

    /// Runs a candidate. If it violates the same invariant, it becomes the best scenario.
    pub(super) fn attempt(&mut self, candidate: Scenario) -> bool {
        if self.is_exhausted() {
            return false;
        }
        let is_sound =
            candidate.validate().is_ok() && (candidate.settings.can_serve() || !self.must_serve);
        if !is_sound || !self.tried.insert(hash(&candidate)) {
            return false;
        }
        self.runs += 1;
        let found =
            (self.run)(&candidate).filter(|found| found.invariant == self.violation.invariant);
        let is_accepted = found.is_some();
        if let Some(violation) = found {
            self.violation = violation;
            self.best = candidate;
            self.accepted += 1;
        }
        let size = Size::of(&self.best);
        (self.on_run)(&Progress {
            runs: self.runs,
            max_runs: self.max_runs,
            stage: self.stage,
            size,
        });
        is_accepted
    }

    /// Like [`Search::attempt`], with a modified copy of the best scenario.
    pub(super) fn attempt_with(&mut self, change: impl FnOnce(&mut Scenario)) -> bool {
        let mut candidate = self.best.clone();
        change(&mut candidate);
        self.attempt(candidate)
    }

    pub(super) fn into_shrunk(self) -> Shrunk {
        Shrunk {
            after: Size::of(&self.best),
            is_unfinished: self.is_exhausted(),
            scenario: self.best,
            violation: self.violation,
            before: self.before,
            runs: self.runs,
        }
    }
}

fn hash(scenario: &Scenario) -> u64 {
    let mut hasher = DefaultHasher::new();
    format!("{scenario:?}").hash(&mut hasher);
    hasher.finish()
}
