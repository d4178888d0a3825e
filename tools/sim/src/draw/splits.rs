//! Draws splits of the shards of the Redis keyspace.
//!
//! A split takes a few milliseconds, so calls and faults that are spread over seconds would rarely
//! meet one. Splits are therefore requested just before faults, and the calls after a split follow
//! each other faster.

use super::choice::{Range, banded, within};
use crate::scenario::{Alteration, ChangeKind, Keyspace, KeyspaceChange, Scenario};
use quorate_node::declaration::Level;
use quorate_types::Rng;

const SPLITS: Range = (1, 5);
/// How long before a fault a split is requested.
const LEAD_US: [(u64, Range); 2] = [(2, (0, 30_000)), (1, (30_000, 300_000))];
/// The calls of up to this time after the request begin within `DENSE_US`.
const GATHERED_US: u64 = 2_000_000;
const DENSE_US: [(u64, Range); 2] = [(2, (10_000, 100_000)), (1, (100_000, 1_500_000))];
/// 1 of this many keyspaces gets its `replicas` during the run.
const ALTERED_ONE_OF: u64 = 4;
/// Of the others, 1 of this many has each shard on all nodes.
const ON_ALL_NODES_ONE_OF: u64 = 4;
/// The seed of this module's random stream.
const OWN: u64 = 0x7370_6c69_7473_2121;

/// Makes the Redis keyspace one that can split. Call this before other changes of the catalog are
/// drawn.
pub fn prepare(seed: u64, scenario: &mut Scenario) {
    let Some(redis) = &mut scenario.redis else { return };
    let shards = Rng::new(seed ^ OWN).fork().between(0, 3).max(1) as u16;
    redis.level = Level::Linearizable;
    redis.max_staleness_ms = None;
    redis.shards = Some(shards);
    redis.replicas = Some(3);
}

pub fn add(seed: u64, scenario: &mut Scenario) {
    let Scenario { redis: Some(redis), faults, operations, catalog, faulty_ms, nodes, .. } =
        scenario
    else {
        return;
    };

    let rng = &mut Rng::new(seed ^ OWN);
    let faulty_us = 1_000 * *faulty_ms;
    let is_altered = rng.chance(1, ALTERED_ONE_OF);
    if Rng::new(!seed).chance(1, ON_ALL_NODES_ONE_OF) && !is_altered {
        redis.replicas = None;
    }
    if is_altered {
        redis.shards = redis.shards.filter(|count| *count > 1);
        redis.replicas = None;
    }

    let count = within(rng, SPLITS) + u64::from(is_altered);
    let time = |_| match faults.get(rng.below(2 * faults.len() as u64 + 1) as usize) {
        Some(fault) => fault.at_us.saturating_sub(banded(rng, &LEAD_US)),
        None => rng.below(faulty_us),
    };
    let mut times: Vec<u64> = (0..count).map(time).collect();
    times.sort_unstable();

    for (position, &at_us) in times.iter().enumerate() {
        let gathered_us = (times.get(position + 1).unwrap_or(&faulty_us) - at_us).min(GATHERED_US);
        let dense_us = banded(rng, &DENSE_US).min(gathered_us);
        for call in
            operations.iter_mut().filter(|call| (at_us..at_us + gathered_us).contains(&call.at_us))
        {
            call.at_us = at_us + (call.at_us - at_us) * dense_us / gathered_us;
        }

        let change = match position {
            0 if is_altered => {
                ChangeKind::Alter(Alteration { replicas: Some(3), ..Alteration::default() })
            }
            _ => ChangeKind::Split { at: rng.between(1, u8::MAX.into()) as u8 },
        };
        catalog.push(KeyspaceChange {
            at_us,
            node: rng.between(1, *nodes),
            keyspace: Keyspace::Redis,
            change,
        });
    }

    catalog.sort_by_key(|change| change.at_us);
}
