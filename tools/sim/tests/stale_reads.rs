//! Tests that stale reads of shards keep their bounds, and need no other region.

use quorate_sim::draw::{DrawOptions, Feature, Workload, draw};
use quorate_sim::run;
use quorate_sim::scenario::{
    ApiCall, Fault, FaultKind, Operation, RedisSettings, Scenario, Settings, Shape,
};
use quorate_testkit::seeds;

const KEYS: u64 = 4;

#[test]
fn stale_reads_keep_their_guarantees_under_faults() {
    for seed in seeds(4) {
        let options = DrawOptions {
            stale_reads: true,
            learners: Some(true),
            new_members: Some(2 * (seed % 2)),
            workloads: [Workload::Register, Workload::Deletes].into(),
            ..DrawOptions::with((seed % 4 >= 2).then_some(Feature::Splits))
        };
        assert_eq!(run(&draw(seed, &options), false).violation, None, "seed {seed}");
    }
}

/// The last two hosts are a region, in which each has half of the shards. It is cut off after one
/// stale read.
fn cut_off_region(regions: &[u64], learners: u64, max_staleness_ms: u64) -> Scenario {
    let hosts = regions.len() as u64;
    let nodes = hosts - learners;
    let readers = [hosts - 1, hosts];
    let call =
        |at_ms: u64, client, node, call| Operation { at_us: 1_000 * at_ms, client, node, call };
    let read = |key| ApiCall::GetRecent { key, max_staleness_ms };
    let add = |member| call(800 * (member - nodes), 1, 1, ApiCall::AddLearner { member });
    let mut operations: Vec<Operation> = (nodes + 1..=hosts).map(add).collect();
    operations.push(call(4_000, 1, hosts, read(0)));
    operations.extend(
        (0..KEYS).flat_map(|key| readers.map(|node| call(4_600, 2 * key + node, node, read(key)))),
    );
    let links = (1..hosts - 1)
        .flat_map(|other| readers.map(|node| [(node, other), (other, node)]))
        .flatten();
    let kind = FaultKind::Partition { shape: Shape::Halves, links: links.collect() };
    let mut settings = Settings::plain(hosts);
    settings.network.regions = regions.to_vec();
    settings.network.region_us = 1_000;
    let drawn = draw(0, &DrawOptions { stale_reads: true, ..DrawOptions::with([]) });
    Scenario {
        nodes,
        new_members: learners,
        faulty_ms: 9_000,
        core: (1..=hosts).collect(),
        settings,
        redis: drawn.redis.map(|redis| RedisSettings {
            shards: Some(4),
            leader_region: Some(0),
            tracking: false,
            skews_ms: Vec::new(),
            ..redis
        }),
        etcd_clients: Vec::new(),
        leaderless: Vec::new(),
        catalog: Vec::new(),
        faults: vec![Fault { at_us: 4_500_000, for_us: 4_000_000, kind }],
        operations,
        ..drawn
    }
}

#[test]
fn a_region_that_is_cut_off_serves_reads_until_they_are_too_stale() {
    let refused = |regions: &[u64], learners, max_staleness_ms| {
        let outcome = run(&cut_off_region(regions, learners, max_staleness_ms), false);
        assert_eq!(outcome.violation, None);
        outcome.counts.failed + outcome.counts.unknown
    };
    assert_eq!(refused(&[0, 0, 1, 1, 2, 2], 0, 3_000), 0);
    assert_eq!(refused(&[0, 0, 1, 1, 2, 2], 0, 50), 2 * KEYS);
    assert_eq!(refused(&[0, 0, 0, 0, 0, 0, 1, 1], 2, 3_000), 0, "with read replicas");
}
