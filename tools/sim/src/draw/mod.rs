//! Derives a scenario from a seed.
//!
//! **Problem:** if every run had all kinds of faults, faults would hide one another. For example,
//! the disk of an isolated node rarely fails at an interesting moment. **Idea:** swarm testing
//! (Groce et al., ISSTA 2012): each seed draws its own subset of fault classes and workloads, often
//! a single one, and its own rates, limits and speeds.
//! **Invariant:** the same seed and options give the same scenario. Settings, classes of faults and
//! operations have separate random streams. So a restriction changes the rest of the scenario as
//! little as possible.
//!
//! **Fault budget.** Damage to a disk can destroy a node permanently. It affects only a fixed
//! minority of the nodes. The *core* is the set of nodes that are healed for the second phase, and
//! it excludes this minority. So the core is a quorum that has lost nothing. In a run with
//! membership changes, at most one disk is lost and all other nodes are healed, because the run
//! itself determines the final quorum.
//!
//! | module | contents |
//! |---|---|
//! | `classes` | fault classes and workloads |
//! | `features` | which of `healing`, `repair`, `splits`, `jobs`, backups and workers a run combines |
//! | `settings` | the cluster |
//! | `faults`, `partitions`, `timing` | faults, the links that a partition cuts, times and durations |
//! | `operations` | the calls of clients |
//! | `membership` | membership changes |
//! | `exchange` | many membership changes at once, together with faults |
//! | `lost_disk` | a disk that is lost during membership changes |
//! | `detection` | whether nodes notice stalls and failures |
//! | `bad_leaders` | runs in which a leader loses large messages, or the disks stay slow |
//! | `links` | whether nodes route around broken links; runs with one broken link |
//! | `low_disks` | runs in which disks have a capacity, and fill up |
//! | `numbered` | clients that number their writes |
//! | `redis` | Redis keyspaces |
//! | `leaderless` | leaderless keyspaces |
//! | `catalog` | changes of keyspaces |
//! | `jobs` | conversions, copies, replacements of members, and their cancellation |
//! | `protocol` | runs of a single consensus protocol |
//! | `choice` | random choices from tables |

mod bad_leaders;
mod bursts;
mod catalog;
mod choice;
mod classes;
mod detection;
mod exchange;
mod faults;
mod features;
mod healing;
mod jobs;
mod leaderless;
mod links;
mod lost_disk;
mod low_disks;
mod membership;
mod numbered;
mod operations;
mod partitions;
mod protocol;
mod redis;
mod repair;
mod settings;
mod splits;
mod timing;

pub use classes::{FaultClass, Workload};
pub use features::Feature;

use crate::protocols::Protocol;
use crate::scenario::{FORMAT, Fault, Keyspace, Link, MAX_NODES, Operation, Scenario, Shape};
use choice::{Range, banded, some, subset, weighted};
use exchange::Exchange;
use faults::Cluster;
use quorate_node::declaration::Durability;
use quorate_types::Rng;
use settings::Allowed;
use std::collections::BTreeSet;

/// Number of initial members: usually 3, rarely 1 or 7.
const NODES: [(u64, u64); 4] = [(1, 1), (12, 3), (5, 5), (2, 7)];
const FAULTY_MS: [(u64, Range); 2] = [(11, (1_500, 5_000)), (1, (5_000, 15_000))];
/// Enough for the longest request (3 s), the longest lease (3 s) and a few elections. Longer if
/// elections take longer.
const HEALING_MS: u64 = 6_000;
const HEALING_ELECTIONS: u64 = 5;
const USUAL_ELECTION_MS: u64 = 300;
/// 1 of this many runs has no faults.
const CALM_ONE_OF: u64 = 16;
/// 1 of this many runs has a single class of faults, and 1 of this many a single workload.
const ALONE_ONE_OF: u64 = 4;
/// In 1 of this many runs, the healed core is a minimal quorum although more nodes are undamaged.
const BARE_CORE_ONE_OF: u64 = 5;

/// Restricts what a seed draws. By default, nothing is restricted, and the seed decides everything
/// that is absent.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DrawOptions {
    /// Number of initial members.
    pub nodes: Option<u64>,
    /// Number of hosts that can become members.
    pub new_members: Option<u64>,
    /// Whether some new members start as learners.
    pub learners: Option<bool>,
    /// Whether most of the members are replaced at once, with many of the faults at the same time.
    pub exchange: Option<bool>,
    /// Whether some clients number their writes.
    pub numbered: Option<bool>,
    /// Whether the cluster has a Redis keyspace. Then no client numbers its writes.
    pub redis: Option<bool>,
    /// Whether some clients use the default keyspace although there is a Redis keyspace.
    pub etcd_clients: Option<bool>,
    /// Whether there are leaderless keyspaces.
    pub leaderless: Option<bool>,
    /// Whether eventual and linearizable Redis keyspaces are sharded.
    pub sharded: Option<bool>,
    /// Whether an operator changes the keyspaces with Redis data, if there are any.
    pub catalog: Option<bool>,
    /// Whether the nodes route around broken links.
    pub detours: Option<bool>,
    /// Whether the only fault is one broken link, whose clients must be served again soon. Needs
    /// three nodes.
    pub broken_link: Option<bool>,
    /// Exactly these features. None may have an [unmet need](Feature::unmet_need).
    pub features: Option<BTreeSet<Feature>>,
    /// Whether a leader loses large messages, or the disks stay slow. No seed has such a run by
    /// itself.
    pub bad_leaders: bool,
    /// Whether the links of one node drop large packets. No seed has such a run by itself.
    pub small_mtu: bool,
    /// Whether many reads of shards are stale, also on nodes without a replica. No seed has that
    /// many by itself.
    pub stale_reads: bool,
    /// Whether the disks have a capacity and fill up, and at most one node is down. No seed has
    /// such a run by itself.
    pub low_disks: bool,
    /// Only these faults. Faults that need more nodes than the cluster has do not occur.
    pub faults: BTreeSet<FaultClass>,
    /// Only these workloads, if the cluster's keyspaces support them. If empty, clients send no
    /// requests.
    pub workloads: BTreeSet<Workload>,
    /// How long faults begin and clients send requests.
    pub faulty_ms: Option<u64>,
    /// Run only this protocol, instead of the product.
    pub protocol: Option<Protocol>,
    /// The number of Byzantine members. Only with PBFT.
    pub liars: Option<u64>,
}

impl Default for DrawOptions {
    fn default() -> Self {
        DrawOptions {
            nodes: None,
            new_members: None,
            learners: None,
            exchange: None,
            numbered: None,
            redis: None,
            etcd_clients: None,
            leaderless: None,
            sharded: None,
            catalog: None,
            detours: None,
            broken_link: None,
            features: None,
            bad_leaders: false,
            small_mtu: false,
            stale_reads: false,
            low_disks: false,
            faults: FaultClass::ALL.into(),
            workloads: Workload::ALL.into(),
            faulty_ms: None,
            protocol: None,
            liars: None,
        }
    }
}

impl DrawOptions {
    /// The default options, with exactly these features.
    #[must_use]
    pub fn with(features: impl IntoIterator<Item = Feature>) -> DrawOptions {
        DrawOptions { features: Some(features.into_iter().collect()), ..DrawOptions::default() }
    }

    fn has(&self, feature: Feature) -> bool {
        self.features.as_ref().is_some_and(|features| features.contains(&feature))
    }
}

/// The scenario of this seed.
///
/// # Panics
/// If `options` specifies a cluster without nodes or a run of zero duration.
#[must_use]
pub fn draw(seed: u64, options: &DrawOptions) -> Scenario {
    assert!(options.nodes != Some(0), "a cluster needs at least one node");
    assert!(options.faulty_ms != Some(0), "a run needs a duration");
    match options.protocol {
        Some(protocol) => protocol::draw(seed, protocol, options),
        None if options.stale_reads => with_stale_reads(seed, options),
        None => {
            let features = Some(features::of(seed, options));
            features::draw(seed, DrawOptions { features, ..options.clone() })
        }
    }
}

/// The scenario to which the features add their own faults and jobs.
fn draw_plain(seed: u64, options: &DrawOptions) -> Scenario {
    if options.low_disks {
        return low_disks::draw(seed, options);
    }
    if options.small_mtu {
        return bad_leaders::small_mtu(seed, options);
    }
    if options.bad_leaders {
        return bad_leaders::draw(seed, options);
    }
    if let Some(scenario) = links::broken_link(seed, options) {
        return scenario;
    }

    let mut scenario = draw_product(seed, options);
    scenario.settings.detours = links::has_detours(seed, options);
    scenario.settings.early_messages = scenario.settings.detours;
    scenario.settings.inline_steps = inline_steps(seed);
    bursts::add(seed, &mut scenario);
    if options.faults.contains(&FaultClass::Wipe) {
        lost_disk::add(seed, &mut scenario);
    }

    if options.has(Feature::Splits) {
        splits::prepare(seed, &mut scenario);
    }
    catalog::add(seed, options, &mut scenario);
    if options.has(Feature::Splits) {
        splits::add(seed, &mut scenario);
    }

    if options.has(Feature::Backup) {
        add_backup(seed, &mut scenario.settings);
        add_wrong_clock(seed, &mut scenario);
    }
    scenario
}

/// Simulated commands need 10 to 300 steps. So small allowances stop some of them halfway.
fn inline_steps(seed: u64) -> u64 {
    const STREAM: u64 = 0x696e_6c69_6e65_0000;
    let mut rng = Rng::new(Rng::new(seed ^ STREAM).next_u64());
    match rng.below(4) {
        0 => 0,
        1 => 10 + rng.below(100),
        _ => quorate_node::INLINE_STEPS,
    }
}

/// A scenario with shards on some of at least four nodes, and with many stale reads.
fn with_stale_reads(seed: u64, options: &DrawOptions) -> Scenario {
    let nodes = options.nodes.map(|nodes| nodes.max(4));
    let redis = Some(true);
    let sharded = Some(true);
    let options = DrawOptions {
        nodes,
        redis,
        sharded,
        broken_link: Some(false),
        stale_reads: false,
        ..options.clone()
    };
    let mut rng = Rng::new(seed);
    loop {
        let mut scenario = draw(rng.next_u64(), &options);
        if options.has(Feature::Splits)
            || scenario.redis.as_ref().is_some_and(|redis| redis.replicas.is_some())
        {
            redis::add_stale_reads(&mut rng, &mut scenario);
            return scenario;
        }
    }
}

/// In three of four runs, the log has room for everything that the backup lacks.
fn add_backup(seed: u64, settings: &mut crate::scenario::Settings) {
    // A restore uses the limit of production.
    settings.backup = true;
    settings.sessions_max = quorate_kv::SESSIONS_MAX as u64;
    // The read that confirms a leadership for the backup leaves room for one of a client.
    settings.bounds.pending_reads = settings.bounds.pending_reads.max(2);
    let kib = &mut settings.bounds.log_retention_kib;
    *kib = if seed % 4 == 3 { (*kib).max(1) } else { crate::scenario::Bounds::AMPLE_LOG_KIB };
}

/// In one of three runs with Redis data, one clock is two minutes off, and the others are right.
fn add_wrong_clock(seed: u64, scenario: &mut Scenario) {
    const STREAM: u64 = 0x636c_6f63_6b21_2121;
    let mut rng = Rng::new(Rng::new(seed ^ STREAM).next_u64());
    let hosts = scenario.hosts();
    if let Some(redis) = &mut scenario.redis
        && scenario.nodes >= 3
        && scenario.leaderless.is_empty()
        && rng.chance(1, 3)
    {
        let sign = if rng.chance(1, 2) { 1 } else { -1 };
        redis.skews_ms = vec![0; hosts as usize];
        redis.skews_ms[rng.below(scenario.nodes) as usize] =
            sign * crate::scenario::RedisSettings::WRONG_CLOCK_MS;
    }
}

fn draw_product(seed: u64, options: &DrawOptions) -> Scenario {
    let mut rng = Rng::new(seed);
    let drawn_nodes = weighted(&mut rng, &NODES);
    let drawn_ms = banded(&mut rng, &FAULTY_MS);
    let nodes = options.nodes.unwrap_or(drawn_nodes);
    let faulty_ms = options.faulty_ms.unwrap_or(drawn_ms);
    let timing_seed = rng.next_u64() >> 1;
    let new_members = new_member_count(seed, options, nodes);
    let hosts = nodes + new_members;
    let mut redis = redis::draw(seed, wants_redis(options), options.sharded, hosts);
    let ids: Vec<u64> = (1..=hosts).collect();

    let mut classes = classes_of(&mut rng.fork(), nodes, options);
    let from_memory = redis.as_ref().is_some_and(|redis| redis.durability == Durability::Memory);
    classes.retain(|class| {
        !(new_members > 0 && class.harms_disks() || from_memory && class.loses_unsynced())
    });
    let keyspace = if redis.is_some() { Keyspace::Redis } else { Keyspace::Default };
    let workloads = subset(&mut rng.fork(), &possible(&options.workloads, keyspace), ALONE_ONE_OF);
    let has = |class| classes.contains(&class);
    let allowed =
        Allowed { bad_network: has(FaultClass::Degrade), bad_clocks: has(FaultClass::Clock) };
    let mut settings = settings::draw(&mut rng.fork(), hosts, allowed);
    if let Some(redis) = &mut redis {
        let regions = &settings.network.regions;
        redis.leader_region =
            redis::leader_region(seed, regions.get(..nodes as usize).unwrap_or_default());
    }
    let (expendable, core) = budget(&mut rng.fork(), &ids, &classes);
    // Any member can have lost data, so all of them must be healed.
    let core = if new_members > 0 || from_memory { ids.clone() } else { core };
    let lease_reads_ppm = settings.lease_reads_ppm;
    let faulty_us = 1_000 * faulty_ms;
    let cluster = Cluster { ids: &ids, expendable: &expendable, lease_reads_ppm, faulty_us };
    let mut faults = faults_of(&mut rng.fork(), &classes, &cluster);
    let mut operations = operations::draw(&mut rng.fork(), nodes, faulty_us, &workloads);
    redis::crowd(seed, redis.as_ref(), &mut operations);
    let etcd_clients =
        set_up_reads(seed, options, nodes, faulty_us, redis.is_some(), &mut operations);
    if new_members > 0 {
        (faults, operations) =
            change_members(seed, options, nodes, new_members, faulty_us, faults, operations);
    }
    let may_number = if redis.is_some() { Some(false) } else { options.numbered };
    let (numbered, sessions_max) = numbered::draw(seed, may_number, &operations);
    settings.sessions_max = sessions_max.unwrap_or(settings.sessions_max);
    let leaderless =
        leaderless::draw(seed, options, nodes, new_members, faulty_us, &mut operations);
    faults = leaderless::add_old_copies(
        seed,
        nodes,
        new_members,
        faulty_us,
        options,
        &leaderless,
        faults,
    );
    detection::draw(seed, &faults, &leaderless, &mut settings);
    let longer_ms = settings.election_max_ms.saturating_sub(USUAL_ELECTION_MS);
    Scenario {
        format: FORMAT,
        note: note(seed, &classes, &workloads),
        reaches: None,
        bug: None,
        protocol: None,
        liars: Vec::new(),
        nodes,
        new_members,
        numbered,
        timing_seed,
        faulty_ms,
        healing_ms: HEALING_MS + HEALING_ELECTIONS * longer_ms,
        core,
        settings,
        redis,
        etcd_clients,
        faults,
        leaderless,
        catalog: Vec::new(),
        operations,
    }
}

/// Whether the options demand or exclude a Redis keyspace.
fn wants_redis(options: &DrawOptions) -> Option<bool> {
    let for_splits = options.has(Feature::Splits).then_some(true);
    options.redis.or(for_splits).or_else(|| redis::implied(&options.workloads))
}

/// How many members join a cluster that starts with `nodes`.
fn new_member_count(seed: u64, options: &DrawOptions, nodes: u64) -> u64 {
    // Without workloads, no client adds members.
    let drawn = if options.workloads.is_empty() { 0 } else { membership::new_members(seed) };
    options.new_members.unwrap_or(drawn).min(MAX_NODES.saturating_sub(nodes))
}

/// Limits the staleness of some reads. Returns the clients that use the default keyspace beside a
/// Redis keyspace.
fn set_up_reads(
    seed: u64,
    options: &DrawOptions,
    nodes: u64,
    faulty_us: u64,
    has_redis: bool,
    operations: &mut Vec<Operation>,
) -> Vec<u64> {
    operations::bound_staleness(seed, operations);
    if !has_redis {
        return Vec::new();
    }
    redis::read_only_redis(operations);
    redis::add_etcd_clients(
        seed,
        options.etcd_clients,
        nodes,
        faulty_us,
        &options.workloads,
        operations,
    )
}

/// Adds membership changes.
fn change_members(
    seed: u64,
    options: &DrawOptions,
    nodes: u64,
    new_members: u64,
    faulty_us: u64,
    faults: Vec<Fault>,
    operations: Vec<Operation>,
) -> (Vec<Fault>, Vec<Operation>) {
    let (faults, operations) =
        match Exchange::of(seed, options.exchange, nodes, new_members, faulty_us) {
            Some(mut exchange) => {
                let operations = exchange.draw(operations);
                (exchange.gather(faults), operations)
            }
            None => (faults, membership::draw(seed, nodes, new_members, faulty_us, operations)),
        };
    (
        faults,
        membership::without_votes(
            seed,
            options.learners,
            nodes,
            new_members,
            faulty_us,
            operations,
        ),
    )
}

/// The links that a partition of this shape blocks between `ids`, sorted and never empty. The link
/// (a, b) means that messages from `a` to `b` are lost.
///
/// # Panics
/// If there are too few ids for the shape: fewer than 2, or fewer than 3 for a ring or a bridge.
#[must_use]
pub fn partition_links(rng: &mut Rng, shape: Shape, ids: &[u64]) -> Vec<Link> {
    partitions::links(rng, shape, ids)
}

fn classes_of(rng: &mut Rng, nodes: u64, options: &DrawOptions) -> Vec<FaultClass> {
    let possible: Vec<FaultClass> =
        options.faults.iter().copied().filter(|class| nodes >= class.least_nodes()).collect();
    if rng.chance(1, CALM_ONE_OF) {
        return Vec::new();
    }
    subset(rng, &possible, ALONE_ONE_OF)
}

/// The workloads that a keyspace supports.
fn possible(requested: &BTreeSet<Workload>, keyspace: Keyspace) -> Vec<Workload> {
    requested.iter().copied().filter(|workload| workload.is_understood(keyspace)).collect()
}

/// The nodes whose disks may be damaged, and the sorted nodes of the core.
fn budget(rng: &mut Rng, ids: &[u64], classes: &[FaultClass]) -> (Vec<u64>, Vec<u64>) {
    let quorum = ids.len() / 2 + 1;
    let minority = ids.len() - quorum;
    let mut expendable = Vec::new();
    if classes.iter().any(|class| class.harms_disks()) {
        assert!(minority > 0, "disk damage needs a cluster with a minority");
        let count = rng.between(1, minority as u64) as usize;
        expendable = some(rng, ids, count);
    }
    let whole: Vec<u64> = ids.iter().copied().filter(|id| !expendable.contains(id)).collect();
    let count = if rng.chance(1, BARE_CORE_ONE_OF) { quorum } else { whole.len() };
    let mut core = some(rng, &whole, count);
    core.sort_unstable();
    assert!(core.len() >= quorum, "the core is a quorum");
    (expendable, core)
}

/// All faults in order of time. Each class has its own random stream, so it does not depend on the
/// other classes.
fn faults_of(rng: &mut Rng, classes: &[FaultClass], cluster: &Cluster<'_>) -> Vec<Fault> {
    let mut all = Vec::new();
    for class in FaultClass::ALL {
        let mut own = rng.fork();
        if classes.contains(&class) {
            all.extend(faults::draw(&mut own, class, cluster));
        }
    }
    all.sort_by_key(|fault| fault.at_us);
    all
}

fn note(seed: u64, classes: &[FaultClass], workloads: &[Workload]) -> String {
    let listed =
        |names: Vec<&str>| if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    let faults = listed(classes.iter().map(|class| class.name()).collect());
    let work = listed(workloads.iter().map(|workload| workload.name()).collect());
    format!("seed {seed}; faults: {faults}; workloads: {work}")
}
