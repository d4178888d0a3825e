//! Runs one scenario.

use crate::bugs;
use crate::outcome::Outcome;
use crate::scenario::Scenario;
use crate::trace::Trace;
use crate::violation::{Invariant, Violation};
use crate::world::World;
use quorate_types::{bug, coverage_point};
use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Once;

thread_local! {
    static IS_RUNNING: Cell<bool> = const { Cell::new(false) };
    static PANIC: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Keeps the panic messages of simulated code off the terminal. A failed assertion is a finding.
fn catch_messages() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            if IS_RUNNING.get() {
                PANIC.set(info.to_string());
            } else {
                before(info);
            }
        }));
    });
}

/// Whether this build can run the scenario. A scenario with a bug of the product needs a build with
/// bug injection.
#[must_use]
pub fn can_run(scenario: &Scenario) -> bool {
    let has = |name: &str| bug::ARE_BUILT_IN && bugs::named(name).is_some();
    scenario.bug.as_deref().is_none_or(|name| has(name) || scenario.protocol_bug().is_some())
}

/// Runs a scenario on this thread until it ends or violates an invariant. A failed assertion in a
/// core is also a violation. The trace contains the events only if `keep_events` is set.
///
/// # Panics
/// If [`can_run`] is false, or the scenario is invalid (see
/// [`Scenario::from_toml`](crate::Scenario)).
#[must_use]
pub fn run(scenario: &Scenario, keep_events: bool) -> Outcome {
    assert!(can_run(scenario), "callers check `can_run` first");
    catch_messages();
    coverage_point::take_reached();
    bug::inject(scenario.bug.as_deref().and_then(bugs::named));
    let outcome = match scenario.protocol {
        Some(protocol) => crate::protocol_world::run(
            scenario,
            protocol,
            Trace::new(keep_events),
            &failed_assertion,
        ),
        None => run_product(scenario, keep_events),
    };
    bug::inject(None);
    outcome
}

/// Runs a simulation, and returns the message if an assertion in it fails.
fn failed_assertion(simulation: &mut dyn FnMut()) -> Option<String> {
    IS_RUNNING.set(true);
    let ended = catch_unwind(AssertUnwindSafe(simulation));
    IS_RUNNING.set(false);
    ended.is_err().then(|| PANIC.take().split_whitespace().collect::<Vec<_>>().join(" "))
}

fn run_product(scenario: &Scenario, keep_events: bool) -> Outcome {
    let mut world = World::new(scenario.clone(), keep_events);
    let failed = failed_assertion(&mut || world.run());
    let mut violation = world.violation().cloned();
    if let Some(description) = failed {
        violation =
            Some(Violation { invariant: Invariant::Assertion, description, at: world.now() });
    }
    conclude(world, violation)
}

/// Checks the histories of the clients, unless a violation was already found.
fn conclude(world: World, violation: Option<Violation>) -> Outcome {
    let now = world.now();
    let (clients, trace, mut counts) = world.into_parts();
    let tally = clients.tally();
    counts.done = tally.done;
    counts.failed = tally.failed;
    counts.unknown = tally.unknown;
    let mut outcome = Outcome {
        violation,
        inconclusive: None,
        counts,
        coverage: coverage_point::take_reached(),
        trace,
        histories: Vec::new(),
    };
    if outcome.violation.is_none() {
        let histories = clients.finish();
        let judged = crate::judge::judge(&histories);
        let broken =
            |description| Violation { invariant: Invariant::History, description, at: now };
        outcome.violation = judged.violation.map(broken);
        outcome.inconclusive = judged.inconclusive;
        outcome.histories = histories;
    }
    outcome
}
