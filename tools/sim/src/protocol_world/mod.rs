//! Runs a consensus protocol alone, to compare it with others.
//!
//! **Problem:** the product's node needs Raft, with snapshots, reads and membership changes. The
//! other protocols in [`crate::protocols`] have none of that.
//!
//! **Idea:** a small world drives any [`Core`], with the network, clocks, scenarios, traces and
//! minimizer of the simulator. Its clients use registers, and repeat each request until they get a
//! response. Reads are commands like writes, so all protocols do the same work. The product's Raft
//! core takes part, too.
//!
//! **Invariant:** a response is only given for a command that has its position in the one log that
//! all members agree on.
//!
//! | module | contents |
//! |---|---|
//! | `world` | passes inputs to the cores and carries out their effects |
//! | `clients` | the clients |
//! | `connections` | connections, for protocols that rely on them |
//! | `agreed` | the log that all members must agree on |
//! | `raft` | the product's Raft core behind the common interface |

mod agreed;
mod clients;
mod connections;
mod raft;
mod world;

use crate::outcome::Outcome;
use crate::protocols::{Core, Protocol, paxos, pbft, vr, zab};
use crate::scenario::Scenario;
use crate::trace::Trace;
use crate::violation::{Invariant, Violation};
use quorate_types::coverage_point;
use world::World;

/// Runs a simulation, and returns the message if an assertion in it fails.
type Guard<'a> = &'a dyn Fn(&mut dyn FnMut()) -> Option<String>;

/// Runs a scenario for a single protocol.
pub fn run(scenario: &Scenario, protocol: Protocol, trace: Trace, guard: Guard<'_>) -> Outcome {
    match protocol {
        Protocol::Raft => run_core::<raft::RaftCore>(scenario, protocol, trace, guard),
        Protocol::Paxos => run_core::<paxos::Paxos>(scenario, protocol, trace, guard),
        Protocol::Vr => run_core::<vr::Vr>(scenario, protocol, trace, guard),
        Protocol::Zab => run_core::<zab::Zab>(scenario, protocol, trace, guard),
        Protocol::Pbft => run_core::<pbft::Pbft>(scenario, protocol, trace, guard),
    }
}

fn run_core<C: Core>(
    scenario: &Scenario,
    protocol: Protocol,
    trace: Trace,
    guard: Guard<'_>,
) -> Outcome {
    let mut world = World::<C>::new(scenario, protocol, trace);
    let failed = guard(&mut || world.run());
    let at = world.now();
    let (mut violation, counts, trace) = world.into_parts();
    if let Some(description) = failed {
        violation = Some(Violation { invariant: Invariant::Assertion, description, at });
    }
    let coverage = coverage_point::take_reached();
    Outcome { violation, inconclusive: None, counts, coverage, trace, histories: Vec::new() }
}
