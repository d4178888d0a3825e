//! Bursts of requests on fast machines, with pauses in between.
//!
//! Requests share rounds only if commits take a few milliseconds, and groups become quiescent only
//! without requests. Other scenarios rarely have either during their faults.

use crate::scenario::Scenario;
use quorate_types::Rng;

const STREAM: u64 = 0x6275_7273_7473_0000;
const ONE_OF: u64 = 6;
const PERIOD_US: u64 = 1_200_000;

pub(super) fn add(seed: u64, scenario: &mut Scenario) {
    let mut rng = Rng::new(Rng::new(seed ^ STREAM).next_u64());
    if !rng.chance(1, ONE_OF) {
        return;
    }
    let settings = &mut scenario.settings;
    settings.network.base_us = settings.network.base_us.min(200);
    settings.network.jitter_us = settings.network.jitter_us.min(400);
    settings.disk.sync_max_us = settings.disk.sync_max_us.min(1_000);
    settings.apply_max_us = settings.apply_max_us.min(200);
    let speedup = rng.between(4, 60);
    let compress =
        |at_us: &mut u64| *at_us = *at_us - *at_us % PERIOD_US + *at_us % PERIOD_US / speedup;
    scenario
        .operations
        .iter_mut()
        .filter(|operation| operation.at_us > PERIOD_US)
        .for_each(|operation| compress(&mut operation.at_us));
    // Half of the runs also have their faults within the bursts.
    if rng.chance(1, 2) {
        scenario
            .faults
            .iter_mut()
            .filter(|fault| fault.at_us > PERIOD_US)
            .for_each(|fault| compress(&mut fault.at_us));
    }
}
