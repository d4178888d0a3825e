//! A large cluster through the loss of a zone.
//!
//! **Problem:** the simulator of [scenarios](crate::Scenario) checks each byte of a few nodes. It
//! cannot show how costs grow with a hundred nodes and thousands of shards.
//!
//! **Idea:** this runs the production code for workers, Raft groups and placement. Disks and state
//! machines only take time, and processors take none. The monitors of the nodes do not run.

use crate::world::environment::event::EventQueue;
use quorate_consensus::raft::{Config, Raft, Restored, Role, SnapshotMeta};
use quorate_membership::{ClusterMetadata, Member, MemberCommand};
use quorate_node::declaration::{DEFAULT_GROUP, Declarations};
use quorate_node::{
    Effect, Group, Input, PeerMessage, RangeEnd, Shard, ShardWorker, SoleLeader, ToGroup, WorkerId,
};
use quorate_types::{Bytes, GroupId, NodeId, Rng, Term, Time};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const ZONES: u64 = 3;
const SHARDS_PER_KEYSPACE: u64 = 250;
const SYNC: Duration = Duration::from_millis(1);
/// The range of the delay of a message, in microseconds.
const DELAY_US: (u64, u64) = (300, 700);
const POLL: Duration = Duration::from_millis(20);
const RECOVERY_MAX: Duration = Duration::from_secs(5);
/// After this time without requests or faults, all groups must be quiescent.
const SETTLING: Duration = Duration::from_secs(7);

/// A cluster in three zones, with the default timeouts.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    pub nodes: u64,
    /// Each has three replicas. At most 4,000.
    pub shards: u64,
    /// Each node has a random number of workers up to this.
    pub workers_max: u64,
    pub seed: u64,
}

/// What a run has measured.
#[derive(Clone, Copy, Debug)]
pub struct Figures {
    /// What an idle node sends for its groups, on average.
    pub idle_messages_per_s: u64,
    /// The members, the catalog and the placement, which each node stores.
    pub metadata_bytes: u64,
    /// From the loss of the zone until all shards accept writes, and all other nodes know their
    /// leaders.
    pub recovery: Duration,
}

struct RunningWorker {
    worker: WorkerId,
    core: ShardWorker,
    timer: crate::world::environment::event::Timer,
}

struct Cluster {
    now: Time,
    rng: Rng,
    nodes: BTreeMap<NodeId, Vec<RunningWorker>>,
    /// Each input with its node and worker.
    events: EventQueue<(NodeId, usize, Input)>,
    /// The newest leader of each group.
    leaders: BTreeMap<GroupId, (Term, NodeId)>,
    messages: u64,
    /// The part of them that single groups have sent.
    group_messages: u64,
}

/// Starts a cluster, lets it become idle, stops one zone, and writes to each shard.
///
/// # Errors
/// Says what did not recover, or did not become idle.
///
/// # Panics
/// If a term has two leaders, an assertion of a core fails, or the options exceed the limits of a
/// cluster.
pub fn run(options: Options) -> Result<Figures, String> {
    let list = metadata(options);
    let rows = list.rows_unlike(&ClusterMetadata::default());
    let metadata_bytes = rows.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum();
    let mut cluster = Cluster::start(options, &list);
    cluster.wait_for_leaders()?;
    let idle_messages_per_s = cluster.count_idle_messages()? / options.nodes;
    cluster.nodes.retain(|id, _| id.0 % ZONES != options.seed % ZONES);
    let recovery = cluster.wait_for_leaders()?;
    cluster.count_idle_messages()?;
    for (group, (term, id)) in
        cluster.leaders.clone().into_iter().filter(|(group, _)| *group != DEFAULT_GROUP)
    {
        let message = ToGroup::Propose { entry: Bytes::from_static(b"write"), number: 1, term };
        cluster.schedule(Duration::ZERO, id, &Input::FromMachine { group, message });
    }
    cluster.wait_for_leaders()?;
    Ok(Figures { idle_messages_per_s, metadata_bytes, recovery })
}

fn metadata(options: Options) -> Arc<ClusterMetadata> {
    let keyspace = |number: u64| {
        let shards = SHARDS_PER_KEYSPACE.min(options.shards - number * SHARDS_PER_KEYSPACE);
        format!(
            "[[keyspace]]\nname='k{number}'\nlevel='linearizable'\ndata='redis'\nselect={number}\nreplicas=3\nshards={shards}\n"
        )
    };
    let file: String = (0..options.shards.div_ceil(SHARDS_PER_KEYSPACE)).map(keyspace).collect();
    let (keyspaces, _) = Declarations::default()
        .seed(&Declarations::parse(&file).expect("within the limits"), NodeId(1));
    // Real ids are random numbers, which take more room.
    let id = |number| NodeId((1 << 62) + number);
    let member = |number| Member {
        region: format!("zone-{}", id(number).0 % ZONES),
        ..Member::new(id(number), &format!("n{number}"), &format!("n{number}:2380"))
    };
    let members = (1..=options.nodes).map(member).collect();
    let bootstrap = MemberCommand::Bootstrap {
        members,
        bootstrap_id: 1,
        hash_secret: 1,
        keyspaces: Box::new(keyspaces),
    };
    Arc::new(ClusterMetadata::default().apply(&bootstrap).expect("within the limits"))
}

impl Cluster {
    fn start(options: Options, list: &Arc<ClusterMetadata>) -> Cluster {
        let declarations = Declarations::of_catalog(&list.catalog).expect("it was just written");
        let mut cluster = Cluster {
            now: Time::from_millis(1),
            rng: Rng::new(options.seed),
            nodes: BTreeMap::new(),
            events: EventQueue::default(),
            leaders: BTreeMap::new(),
            messages: 0,
            group_messages: 0,
        };
        for id in list.present.keys().copied() {
            let workers = WorkerId::all(cluster.rng.between(1, options.workers_max) as usize);
            let workers = workers
                .map(|worker| cluster.start_worker(id, worker, list, &declarations))
                .collect();
            cluster.nodes.insert(id, workers);
            cluster.schedule(Duration::ZERO, id, &Input::Members { list: list.clone() });
        }
        cluster
    }

    fn start_worker(
        &mut self,
        me: NodeId,
        worker: WorkerId,
        list: &ClusterMetadata,
        declarations: &Declarations,
    ) -> RunningWorker {
        let mut core = ShardWorker::with_id(worker);
        for keyspace in declarations.iter() {
            let config =
                Group::raft_config(Config { aligns_heartbeats: true, ..Config::new(me) }, keyspace);
            for id in keyspace.shards().into_iter().filter(|id| worker.has(*id)) {
                let configuration = (id == DEFAULT_GROUP)
                    .then(|| list.configuration(id))
                    .flatten()
                    .unwrap_or_default();
                let restored = Restored {
                    snapshot: SnapshotMeta { configuration, ..SnapshotMeta::default() },
                    ..Restored::default()
                };
                let mut group = Group::new(
                    id,
                    Raft::new(config.clone(), restored, self.now, self.rng.next_u64()),
                );
                group.set_up(keyspace, Default::default());
                if id != DEFAULT_GROUP {
                    group.serve_redis(
                        self.rng.next_u64(),
                        SoleLeader::default(),
                        RangeEnd::default(),
                    );
                }
                core.add(self.now, Shard::Raft(Box::new(group)), &mut Vec::new());
            }
        }
        RunningWorker { worker, core, timer: Default::default() }
    }

    /// Passes an input to the workers that it concerns, unless their node is down.
    fn schedule(&mut self, delay: Duration, to: NodeId, input: &Input) {
        for (at, running) in self.nodes.get(&to).into_iter().flatten().enumerate() {
            let is_concerned = match input {
                Input::Peer { message: PeerMessage::Worker { worker, .. }, .. } => {
                    running.worker.overlaps(*worker)
                }
                _ => input.group().is_none_or(|group| running.worker.has(group)),
            };
            if is_concerned {
                self.events.put(self.now + delay, (to, at, input.clone()));
            }
        }
    }

    fn run_for(&mut self, duration: Duration) {
        let until = self.now + duration;
        let mut effects = Vec::new();
        while let Some((now, (id, at, input))) = self.events.take(until) {
            self.now = now;
            let Some(RunningWorker { core, timer, .. }) =
                self.nodes.get_mut(&id).map(|workers| &mut workers[at])
            else {
                continue;
            };
            if matches!(input, Input::Tick { .. }) && !timer.expire(now) {
                continue;
            }
            core.step(now, input, &mut effects);
            core.flush(now, &mut effects);
            if let Some(due) =
                core.next_deadline().map(|due| due.max(now)).filter(|due| timer.set(*due))
            {
                self.events.put(due, (id, at, Input::Tick { unix: None }));
            }
            effects.drain(..).for_each(|effect| self.execute(id, effect));
        }
        self.now = until;
    }

    fn execute(&mut self, id: NodeId, effect: Effect) {
        match effect {
            Effect::Send { to, group, message } => {
                self.send(Duration::ZERO, id, to, group, message);
            }
            Effect::Append { group, write, then, .. } => {
                self.schedule(SYNC, id, &Input::Persisted { group, write });
                then.into_iter().for_each(|(to, message)| self.send(SYNC, id, to, group, message));
            }
            Effect::Apply { group, entries } => {
                let last = entries.last().expect("an effect has entries");
                let applied = Input::Applied {
                    group,
                    index: last.index,
                    term: last.term,
                    responded: Vec::new(),
                    clock_offset_ns: 0,
                    steps: 0,
                };
                self.schedule(Duration::ZERO, id, &applied);
            }
            Effect::Became { group, role: Role::Leader, term, .. } => {
                let newest = self.leaders.entry(group).or_default();
                assert!(newest.0 != term, "term {term} of shard {group} has two leaders");
                *newest = (term, id).max(*newest);
            }
            _ => {}
        }
    }

    fn send(
        &mut self,
        after: Duration,
        from: NodeId,
        to: NodeId,
        group: GroupId,
        message: PeerMessage,
    ) {
        self.messages += 1;
        self.group_messages += u64::from(!matches!(message, PeerMessage::Worker { .. }));
        let delay = after + Duration::from_micros(self.rng.between(DELAY_US.0, DELAY_US.1));
        self.schedule(delay, to, &Input::Peer { from, group, message, sent_at: self.now });
    }

    /// Whether the group has a live leader that has applied its whole log, and this node knows it.
    fn is_served(&self, group: &Group) -> bool {
        let Some(&(term, leader)) = self.leaders.get(&group.id()) else { return false };
        let raft = group.raft();
        self.nodes.contains_key(&leader)
            && group.leader() == (term, Some(leader))
            && (raft.id() != leader || raft.applied() == raft.last_index())
    }

    fn wait_for_leaders(&mut self) -> Result<Duration, String> {
        let begun_at = self.now;
        loop {
            self.run_for(POLL);
            let mut groups =
                self.nodes.values().flatten().flat_map(|running| running.core.groups());
            let Some(group) = groups.find(|group| !self.is_served(group)) else {
                return Ok(self.now.since(begun_at));
            };
            if self.now.since(begun_at) > RECOVERY_MAX {
                return Err(format!(
                    "shard {} has no leader at node {} after {RECOVERY_MAX:?}",
                    group.id(),
                    group.raft().id()
                ));
            }
        }
    }

    /// The messages of all nodes in one second.
    fn count_idle_messages(&mut self) -> Result<u64, String> {
        self.run_for(SETTLING);
        self.messages = 0;
        self.group_messages = 0;
        self.run_for(Duration::from_secs(1));
        match self.group_messages {
            0 => Ok(self.messages),
            count => Err(format!(
                "at {}, idle groups send {count} messages of their own in a second",
                self.now
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Options, run};
    use quorate_testkit::seeds;

    #[test]
    fn nodes_with_different_numbers_of_workers_become_idle_and_survive_a_zone() {
        for seed in seeds(3) {
            let figures = run(Options { nodes: 9, shards: 60, workers_max: 8, seed }).unwrap();
            assert!(figures.recovery.as_millis() < 1_000, "{figures:?}");
        }
    }

    #[test]
    fn idle_shards_add_no_messages() {
        let messages = |shards| {
            run(Options { nodes: 3, shards, workers_max: 1, seed: 1 }).unwrap().idle_messages_per_s
        };
        assert_eq!([3, 500].map(messages), [40, 40]);
    }
}
