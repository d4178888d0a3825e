//! Draws what nodes notice about themselves and about others.
//!
//! **Invariant:** this module has its own random streams, so it does not change the rest of a
//! scenario.

use crate::scenario::{Fault, FaultKind, LeaderlessSettings, Settings};
use quorate_types::Rng;

/// In 1 of this many runs with pauses, these are stalls.
const STALLS_ONE_OF: u64 = 6;
/// 1 of this many runs that forward requests to replicas has the failure detector.
const DETECTOR_ONE_OF: u64 = 2;
/// The seeds of this module's random streams.
const STALLS: u64 = 0x7374_616c_6cd6_b000;
const DETECTOR: u64 = 0x7375_7370_6500_5000;

pub fn draw(
    seed: u64,
    faults: &[Fault],
    leaderless: &[LeaderlessSettings],
    settings: &mut Settings,
) {
    let is_drawn =
        |stream: u64, one_of| Rng::new(Rng::new(seed ^ stream).next_u64()).chance(1, one_of);
    let has_pauses = faults.iter().any(|fault| matches!(fault.kind, FaultKind::Pause { .. }));
    settings.stalls = has_pauses && is_drawn(STALLS, STALLS_ONE_OF);
    let forwards = leaderless.iter().any(|keyspace| keyspace.replicas.is_some());
    settings.failure_detector = forwards && is_drawn(DETECTOR, DETECTOR_ONE_OF);
}
