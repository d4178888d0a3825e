//! The features of a run: parts of the product that need their own settings, faults or operator.
//!
//! Faults hide in combinations, so any subset of the features can run together. Each feature first
//! restricts the options for the plain scenario, and then adds its own events to that.

use super::choice::{one, subset};
use super::{DrawOptions, FaultClass, Workload, healing, jobs, repair};
use crate::scenario::Scenario;
use quorate_types::Rng;
use std::collections::BTreeSet;

/// 1 of this many seeds has features other than workers. The rest is cheaper, and has damage that
/// never heals.
const COMBINED_ONE_OF: u64 = 4;
/// 1 of this many of these seeds has a single one.
const ALONE_ONE_OF: u64 = 4;
const WORKERS_ONE_OF: u64 = 2;
const WORKER_COUNTS: [u64; 4] = [1, 2, 4, 8];
/// The seeds of this module's random streams.
const FEATURES: u64 = 0x6665_6174_7572_6573;
const WORKERS: u64 = 0x6c61_6e65_7321_2121;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Feature {
    /// A continuous backup goes to a bucket that fails, and moments are restored from it.
    Backup,
    /// The disks of any nodes are damaged, and must heal.
    Healing,
    /// Jobs convert and copy keyspaces, undo changes, and replace members.
    Jobs,
    /// The nodes have unequal numbers of workers.
    Workers,
    /// Two or three nodes are lost, and their shards are recovered by force.
    Recover,
    /// A member is silent for so long that its shards move.
    Repair,
    /// The shards of a Redis keyspace split.
    Splits,
}

impl Feature {
    pub const ALL: [Feature; 7] = [
        Feature::Backup,
        Feature::Healing,
        Feature::Jobs,
        Feature::Workers,
        Feature::Recover,
        Feature::Repair,
        Feature::Splits,
    ];

    /// Its flag in `quorate sim`, without the dashes.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Feature::Backup => "backup",
            Feature::Healing => "healing",
            Feature::Jobs => "jobs",
            Feature::Workers => "workers",
            Feature::Recover => "recover",
            Feature::Repair => "repair",
            Feature::Splits => "splits",
        }
    }

    /// What the feature needs and the options deny, such as `at least 3 nodes`. `None` if it can
    /// run.
    #[must_use]
    pub fn unmet_need(self, options: &DrawOptions) -> Option<&'static str> {
        let has_fewer_nodes = |least| options.nodes.is_some_and(|nodes| nodes < least);
        let lacks_shards = options.redis == Some(false) || options.sharded == Some(false);

        match self {
            Feature::Healing | Feature::Repair if has_fewer_nodes(3) => Some("at least 3 nodes"),
            Feature::Recover if has_fewer_nodes(5) => Some("at least 5 nodes"),
            Feature::Recover if options.new_members > Some(0) => {
                Some("a cluster without new members")
            }
            // They would lose the writes that only the lost nodes have.
            Feature::Recover if options.leaderless == Some(true) => Some("keyspaces with a leader"),
            Feature::Recover | Feature::Splits if lacks_shards => Some("Redis data with shards"),
            _ => None,
        }
    }
}

/// The features that the options name, or else those that the seed draws.
pub(super) fn of(seed: u64, options: &DrawOptions) -> BTreeSet<Feature> {
    if let Some(features) = &options.features {
        return features.clone();
    }

    let rng = &mut Rng::new(Rng::new(seed ^ FEATURES).next_u64());
    let has_workers = rng.chance(1, WORKERS_ONE_OF);
    // The other features bring faults and calls that the options may exclude.
    let is_restricted = options.faults.len() < FaultClass::ALL.len()
        || options.workloads.len() < Workload::ALL.len();

    let mut features = BTreeSet::new();
    if rng.chance(1, COMBINED_ONE_OF) && !is_restricted {
        let is_possible = |feature: &Feature| {
            *feature != Feature::Workers && feature.unmet_need(options).is_none()
        };
        let possible: Vec<Feature> = Feature::ALL.into_iter().filter(is_possible).collect();
        features.extend(subset(rng, &possible, ALONE_ONE_OF));
    }
    features.extend(has_workers.then_some(Feature::Workers));
    features
}

/// The scenario of this seed, with the features in `options`.
pub(super) fn draw(seed: u64, mut options: DrawOptions) -> Scenario {
    // The first feature that decides an option wins. So those with the narrowest needs come first.
    if options.has(Feature::Recover) {
        options = repair::options_for_loss(seed, &options);
    }
    if options.has(Feature::Jobs) {
        options = jobs::options(seed, &options);
    }
    if options.has(Feature::Repair) {
        options = repair::options(seed, &options);
    }
    if options.has(Feature::Healing) {
        options = healing::options(seed, &options);
    }
    if options.has(Feature::Splits) || options.has(Feature::Backup) {
        options.broken_link.get_or_insert(false);
    }

    let mut scenario = super::draw_plain(seed, &options);

    // Jobs come after all faults, because they are requested just before those.
    type Add = fn(u64, &mut Scenario);
    let additions: [(Feature, Add); 5] = [
        (Feature::Repair, repair::add),
        (Feature::Recover, repair::lose_nodes),
        (Feature::Healing, healing::add),
        (Feature::Jobs, jobs::add),
        (Feature::Workers, add_workers),
    ];
    for (_, add) in additions.into_iter().filter(|(feature, _)| options.has(*feature)) {
        add(seed, &mut scenario);
    }

    let names: Vec<&str> =
        options.features.iter().flatten().map(|feature| feature.name()).collect();
    if !names.is_empty() {
        scenario.note += &format!("; features: {}", names.join(", "));
    }
    scenario
}

fn add_workers(seed: u64, scenario: &mut Scenario) {
    let rng = &mut Rng::new(Rng::new(seed ^ WORKERS).next_u64());
    scenario.settings.workers = (0..scenario.hosts()).map(|_| one(rng, &WORKER_COUNTS)).collect();
}
