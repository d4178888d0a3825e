//! Runs many seeds on many threads.
//!
//! **Problem:** threads finish in any order, but a campaign must report the same on every machine.
//! **Idea:** threads take seeds in order, and results are merged in order. A stopped campaign has
//! therefore run a range without gaps. After the last permitted failure, later results are
//! discarded. **Invariant:** the summary depends only on the range of seeds that it reports, not on
//! threads or time.
//!
//! A failing seed runs again at once. If the second run differs in any event, the report says so:
//! the simulator itself has a bug.

use crate::outcome::{Counts, Outcome};
use crate::violation::Violation;
use quorate_types::{CoveragePoint, Lock};
use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Plan {
    pub seeds: Range<u64>,
    /// Number of threads, including the calling one; at least 1.
    pub threads: usize,
    /// The campaign stops after this many failures; at least 1.
    pub max_failures: usize,
}

/// The result of a campaign.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Summary {
    /// How many seeds were run, without gaps, starting with the first one of the plan.
    pub seeds_run: u64,
    /// Sums over all seeds.
    pub counts: Counts,
    pub coverage: BTreeMap<&'static str, u64>,
    /// In order of seeds.
    pub failures: Vec<Failure>,
    /// The seeds without a result and the reason, in order.
    pub inconclusive: Vec<(u64, String)>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Failure {
    pub seed: u64,
    pub how: FailureKind,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FailureKind {
    /// An invariant was violated, and again in the same way in a second run.
    Broken(Violation),
    /// Two runs differed. Either the simulator has a bug, or the code under test depends on
    /// something that is not simulated.
    NotDeterministic {
        /// The violation in each run.
        found: [Option<Violation>; 2],
        /// The digest of each trace.
        digests: [u64; 2],
    },
    /// The simulator itself panicked.
    Panicked { description: String },
}

/// The progress of a campaign, including results that are not merged yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Progress<'a> {
    pub seeds_run: u64,
    pub counts: &'a Counts,
    pub failures: usize,
}

/// The result of one seed.
struct SeedResult {
    counts: Counts,
    coverage: BTreeMap<&'static str, u64>,
    how: Option<FailureKind>,
    inconclusive: Option<String>,
}

/// Merges results in order of seeds.
struct Merge {
    next: u64,
    early: BTreeMap<u64, SeedResult>,
    summary: Summary,
    counts: Counts,
    finished: u64,
    failures: usize,
}

/// Runs a campaign. `job` runs one seed and must depend only on the seed. Each thread calls `stop`
/// between two seeds and ends if it returns true. `on_progress` is called after each seed, by one
/// thread at a time.
pub fn run(
    plan: &Plan,
    job: &(dyn Fn(u64) -> Outcome + Sync),
    stop: &(dyn Fn() -> bool + Sync),
    on_progress: &(dyn Fn(&Progress<'_>) + Sync),
) -> Summary {
    let next = AtomicU64::new(plan.seeds.start);
    let is_over = AtomicBool::new(false);
    let merge = Mutex::new(Merge::new(plan.seeds.start));
    let work = || {
        while !is_over.load(Ordering::Relaxed) && !stop() {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= plan.seeds.end {
                return;
            }
            let ran = run_seed(seed, job);
            let mut merge = merge.hold();
            merge.take(seed, ran, plan.max_failures);
            if merge.failures >= plan.max_failures {
                is_over.store(true, Ordering::Relaxed);
            }
            let seeds_run = merge.finished;
            let failures = merge.failures;
            on_progress(&Progress { seeds_run, counts: &merge.counts, failures });
        }
    };
    std::thread::scope(|scope| {
        for _ in 1..plan.threads {
            scope.spawn(work);
        }
        work();
    });
    merge.into_inner().unwrap_or_else(PoisonError::into_inner).summary
}

impl Merge {
    fn new(first: u64) -> Self {
        Merge {
            next: first,
            early: BTreeMap::new(),
            summary: Summary::default(),
            counts: Counts::default(),
            finished: 0,
            failures: 0,
        }
    }

    fn take(&mut self, seed: u64, ran: SeedResult, max_failures: usize) {
        self.counts.add(&ran.counts);
        self.finished += 1;
        self.failures += usize::from(ran.how.is_some());
        self.early.insert(seed, ran);
        while let Some(ran) = self.early.remove(&self.next) {
            if self.summary.failures.len() < max_failures {
                self.summary.add(self.next, ran);
            }
            self.next += 1;
        }
    }
}

impl Summary {
    fn add(&mut self, seed: u64, ran: SeedResult) {
        self.seeds_run += 1;
        self.counts.add(&ran.counts);
        for (name, count) in ran.coverage {
            *self.coverage.entry(name).or_default() += count;
        }
        self.failures.extend(ran.how.map(|how| Failure { seed, how }));
        self.inconclusive.extend(ran.inconclusive.map(|why| (seed, why)));
    }

    /// The coverage points in these lists that no run has reached, in order.
    #[must_use]
    pub fn never_reached(&self, listed: &[&[CoveragePoint]]) -> Vec<&'static str> {
        let names = listed.iter().flat_map(|coverage| coverage.iter().map(|point| point.0));
        names.filter(|name| !self.coverage.contains_key(name)).collect()
    }
}

/// Runs a seed, and a second time if it fails.
fn run_seed(seed: u64, job: &(dyn Fn(u64) -> Outcome + Sync)) -> SeedResult {
    let outcome = match guarded(seed, job) {
        Ok(outcome) => outcome,
        Err(description) => return SeedResult::panicked(description),
    };
    let digest = outcome.trace.digest();
    let Outcome { violation, inconclusive, counts, coverage, .. } = outcome;
    let how = violation.map(|violation| match guarded(seed, job) {
        Err(description) => FailureKind::Panicked { description },
        Ok(again)
            if again.trace.digest() == digest && again.violation.as_ref() == Some(&violation) =>
        {
            FailureKind::Broken(violation)
        }
        Ok(again) => {
            let digests = [digest, again.trace.digest()];
            FailureKind::NotDeterministic { found: [Some(violation), again.violation], digests }
        }
    });
    SeedResult { counts, coverage, how, inconclusive }
}

/// Runs a seed. A panic fails only this seed, not the campaign.
fn guarded(seed: u64, job: &(dyn Fn(u64) -> Outcome + Sync)) -> Result<Outcome, String> {
    // The state that the panic may have broken is dropped.
    catch_unwind(AssertUnwindSafe(|| job(seed))).map_err(|panic| panic_message(&*panic))
}

fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().copied().map(str::to_owned);
    let text = text.or_else(|| panic.downcast_ref::<String>().cloned());
    text.unwrap_or_else(|| "it panicked without a message".to_owned())
}

impl SeedResult {
    fn panicked(description: String) -> Self {
        let how = Some(FailureKind::Panicked { description });
        SeedResult { counts: Counts::default(), coverage: BTreeMap::new(), how, inconclusive: None }
    }
}

impl fmt::Display for FailureKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FailureKind::Broken(violation) => write!(f, "{violation}"),
            FailureKind::NotDeterministic { digests: [first, second], found } => {
                let found =
                    found.iter().flatten().map(ToString::to_string).collect::<Vec<_>>().join("; ");
                write!(
                    f,
                    "not deterministic: run twice it gave {first:016x} and {second:016x} ({found})"
                )
            }
            FailureKind::Panicked { description } => {
                write!(f, "the simulator panicked: {description}")
            }
        }
    }
}

#[cfg(test)]
mod tests;
