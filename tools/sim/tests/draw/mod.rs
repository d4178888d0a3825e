//! Tests the scenarios that seeds give: everything occurs, the fault budget holds, and options are
//! respected.

mod calls;
mod faults;

use quorate_consensus::raft::Config;
use quorate_node::CHECKPOINT_INTERVAL;
use quorate_sim::Scenario;
use quorate_sim::draw::{DrawOptions, FaultClass, Workload, draw};
use quorate_sim::scenario::{Fault, FaultKind, Keyspace, Link, Target};
use quorate_testkit::seeds;
use quorate_types::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Enough for every rare choice to occur.
const SEEDS: u64 = 500;

/// Without the seeds with one broken link. These have fixed settings, and `tests/links.rs` tests
/// them.
fn swarm() -> DrawOptions {
    DrawOptions { broken_link: Some(false), ..DrawOptions::with([]) }
}

fn scenarios() -> impl Iterator<Item = Scenario> {
    (0..SEEDS).map(|seed| draw(seed, &swarm()))
}

fn only<const N: usize>(faults: [FaultClass; N]) -> DrawOptions {
    DrawOptions { faults: faults.into(), ..DrawOptions::with([]) }
}

fn classes(scenario: &Scenario) -> BTreeSet<FaultClass> {
    scenario.faults.iter().map(|fault| FaultClass::of(&fault.kind)).collect()
}

fn links(kind: &FaultKind) -> &[Link] {
    match kind {
        FaultKind::Partition { links, .. } | FaultKind::Clog { links } => links,
        _ => &[],
    }
}

fn config(scenario: &Scenario) -> Config {
    let settings = &scenario.settings;
    let bounds = &scenario.settings.bounds;
    Config {
        election_timeout_min: Duration::from_millis(settings.election_min_ms),
        election_timeout_max: Duration::from_millis(settings.election_max_ms),
        heartbeat_interval: Duration::from_millis(settings.heartbeat_ms),
        max_append_bytes: bounds.append_bytes as usize,
        max_inflight_appends: bounds.inflight_appends as usize,
        max_inflight_bytes: bounds.inflight_bytes as usize,
        max_uncommitted_bytes: bounds.uncommitted_bytes as usize,
        max_pending_reads: bounds.pending_reads as usize,
        max_apply_bytes: bounds.apply_bytes as usize,
        max_apply_entries: bounds.apply_entries as usize,
        max_unapplied_bytes: bounds.unapplied_bytes as usize,
        max_log_tail_bytes: bounds.log_tail_bytes as usize,
        max_log_tail_entries: bounds.log_tail_entries as usize,
        snapshot_retry: Duration::from_millis(bounds.snapshot_retry_ms),
        lease_reads: settings.lease_reads_ppm,
        ..Config::new(NodeId(1))
    }
}

#[test]
fn seeds_determine_scenarios() {
    for seed in [0, 1, 17, u64::MAX] {
        let first = draw(seed, &DrawOptions::with([]));
        assert_eq!(first, draw(seed, &DrawOptions::with([])));
        assert_ne!(first, draw(seed ^ 1, &DrawOptions::with([])));
    }
}

#[test]
fn every_configuration_is_valid_and_fits_its_network_and_disk() {
    let mut sizes = BTreeMap::new();
    let mut checkpoints = 0;
    let mut leases = 0;
    for scenario in scenarios() {
        let settings = &scenario.settings;
        assert_eq!(config(&scenario).validate(), Ok(()), "{}", scenario.note);
        let network = &settings.network;
        let far =
            network.regions.iter().max().unwrap_or(&0) - network.regions.iter().min().unwrap_or(&0);
        let slowest_us = network.base_us + network.jitter_us + network.region_us * far * 3 / 2;
        assert!(4 * slowest_us < 1_000 * settings.election_min_ms, "{}", scenario.note);
        assert!(
            [0, scenario.hosts() as usize].contains(&network.regions.len()),
            "{}",
            scenario.note
        );
        assert!(settings.disk.sync_max_us <= 600 * settings.election_min_ms, "{}", scenario.note);
        assert!(
            (8..=128).contains(&settings.disk.segment_kib)
                && (1..=16).contains(&settings.disk.max_batch)
        );
        assert!(settings.snapshot_chunk_bytes >= 100 && settings.watch_window_bytes >= 512);
        let first = settings.first_index;
        assert!(
            first == 0 || (CHECKPOINT_INTERVAL - 60..CHECKPOINT_INTERVAL).contains(&first),
            "{first}"
        );
        assert!(
            scenario.timing_seed < 1 << 63
                && scenario.healing_ms >= 6_000
                && scenario.faulty_ms >= 1_500
        );
        *sizes.entry(scenario.nodes).or_insert(0) += 1;
        checkpoints += u64::from(first > 0);
        leases += u64::from(settings.lease_reads_ppm.is_some());
    }
    assert_eq!(sizes.keys().copied().collect::<Vec<_>>(), [1, 3, 5, 7]);
    assert!(sizes[&3] > SEEDS / 2 && sizes[&5] > SEEDS / 6 && sizes[&1] < SEEDS / 10, "{sizes:?}");
    assert!(
        (SEEDS / 3..SEEDS * 2 / 3).contains(&checkpoints)
            && (SEEDS / 5..SEEDS / 2).contains(&leases)
    );
}

#[test]
fn faults_and_operations_are_sorted_and_refer_to_existing_nodes() {
    let in_order = |times: Vec<u64>, faulty_us| {
        times.is_sorted() && times.iter().all(|at_us| *at_us < faulty_us)
    };
    for scenario in scenarios() {
        let nodes = 1..=scenario.hosts();
        let faulty_us = 1_000 * scenario.faulty_ms;
        assert!(in_order(scenario.faults.iter().map(|fault| fault.at_us).collect(), faulty_us));
        assert!(in_order(
            scenario.operations.iter().map(|operation| operation.at_us).collect(),
            faulty_us
        ));
        assert!(scenario.operations.iter().all(|operation| nodes.contains(&operation.node)));
        let is_client = |client: u64| match scenario.new_members {
            _ if client > 200 => scenario.keyspace_of(client) != Keyspace::Redis,
            0 => (1..=8).contains(&client),
            // With an exchange, each change has its own operator.
            new_members => {
                (1..=8).contains(&client)
                    || (101..=102 + scenario.nodes + new_members).contains(&client)
            }
        };
        assert!(scenario.operations.iter().all(|operation| is_client(operation.client)));
        let count = scenario.operations.len();
        let most = if scenario.etcd_clients.is_empty() && scenario.leaderless.is_empty() {
            400
        } else {
            1_600
        };
        assert!((25..=most).contains(&count), "{}: {count} operations", scenario.note);
        for Fault { kind, .. } in &scenario.faults {
            let heir =
                if let FaultKind::Transfer { to } = kind { Some(Target::Node(*to)) } else { None };
            if let Some(Target::Node(id)) = kind.target().or(heir) {
                assert!(nodes.contains(&id), "{}: {kind:?}", scenario.note);
            }
            let exist = |(a, b): &Link| nodes.contains(a) && nodes.contains(b) && a != b;
            assert!(links(kind).iter().all(exist), "{}: {kind:?}", scenario.note);
            let is_list = matches!(kind, FaultKind::Partition { .. } | FaultKind::Clog { .. });
            assert_eq!(links(kind).is_empty(), !is_list, "{}: {kind:?}", scenario.note);
        }
    }
}

#[test]
fn options_restrict_what_is_drawn() {
    for class in FaultClass::ALL {
        for nodes in [1, 2, 3, 4, 6] {
            let options = DrawOptions { nodes: Some(nodes), faulty_ms: Some(700), ..only([class]) };
            let drawn: Vec<Scenario> = (0..12).map(|seed| draw(seed, &options)).collect();
            let expected = BTreeSet::from_iter((nodes >= class.least_nodes()).then_some(class));
            assert_eq!(
                drawn.iter().flat_map(classes).collect::<BTreeSet<_>>(),
                expected,
                "{class:?} of {nodes}"
            );
            assert!(
                drawn.iter().all(|scenario| (scenario.nodes, scenario.faulty_ms) == (nodes, 700))
            );
        }
    }
    let nothing = DrawOptions {
        faults: BTreeSet::new(),
        workloads: BTreeSet::new(),
        ..DrawOptions::with([])
    };
    for scenario in (0..50).map(|seed| draw(seed, &nothing)) {
        assert!(scenario.faults.is_empty() && scenario.operations.is_empty());
        let network = &scenario.settings.network;
        assert_eq!((network.loss_per_mille, network.duplicate_per_mille), (0, 0));
        assert!(scenario.settings.clocks.iter().all(|clock| clock.drift_ppm == 0));
    }
}

#[test]
fn restricting_faults_does_not_change_operations() {
    for seed in seeds(50) {
        let all = draw(seed, &DrawOptions::with([]));
        let none = draw(seed, &only([]));
        assert_eq!(all.operations, none.operations, "seed {seed}");
        assert_eq!(all.settings.bounds, none.settings.bounds, "seed {seed}");
    }
}

#[test]
fn names_can_be_parsed() {
    for class in FaultClass::ALL {
        assert_eq!(FaultClass::named(class.name()), Some(class));
    }
    for workload in Workload::ALL {
        assert_eq!(Workload::named(workload.name()), Some(workload));
    }
    assert_eq!((FaultClass::named("fire"), Workload::named("")), (None, None));
}

#[test]
fn every_drawn_scenario_survives_a_round_trip() {
    for seed in seeds(300) {
        let scenario = draw(seed, &DrawOptions::with([]));
        let read = Scenario::from_toml(&scenario.to_toml());
        assert_eq!(read.as_ref().map_err(ToString::to_string), Ok(&scenario), "seed {seed}");
        if seed >= 40 {
            continue;
        }
        // Also with the plain serializers.
        let json = serde_json::to_string(&scenario).unwrap();
        assert_eq!(serde_json::from_str::<Scenario>(&json).unwrap(), scenario);
        let text = toml::to_string(&scenario).unwrap();
        assert_eq!(toml::from_str::<Scenario>(&text).unwrap(), scenario);
    }
}
