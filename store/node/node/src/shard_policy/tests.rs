//! The policies of all nodes, with a real list of members and a model of the data.

use super::{Load, Observation, Proposal, ShardPolicy, Surroundings};
use crate::declaration::{Change, Data, Declarations, Keyspace};
use crate::{Room, Rooms};
use quorate_membership::{ClusterMetadata, Job, Member, MemberCommand, Phase, Task};
use quorate_types::{GroupId, NodeId, Rng, ShardSet, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const ID: GroupId = GroupId(256);

#[derive(Default)]
struct World {
    now: Time,
    list: Arc<ClusterMetadata>,
    policies: BTreeMap<NodeId, ShardPolicy>,
    /// For each bucket: its MiB, and its ms of work per second.
    buckets: Vec<(u64, u64)>,
    silent: BTreeSet<NodeId>,
    must_stay_whole: bool,
    rooms: Rooms,
    spanning_script_ms: Option<i64>,
}

fn member(id: u64) -> Member {
    Member::new(NodeId(id), &format!("n{id}"), &format!("host{id}:1"))
}

impl World {
    fn new(nodes: u64, bucket: (u64, u64)) -> World {
        let list = Arc::new(ClusterMetadata::of((1..=nodes).map(member), 1));
        let mut world = World { list, buckets: vec![bucket; 256], ..World::default() };
        let keyspace = Keyspace { replicas: Some(3), ..Keyspace::plain("data", Data::Redis) };
        world.change(&Change::Create { keyspace });
        world
    }

    fn apply(&mut self, command: &MemberCommand) {
        self.list = Arc::new(self.list.apply(command).unwrap());
    }

    fn change(&mut self, change: &Change) {
        self.apply(&MemberCommand::from(
            change.plan(&self.list, NodeId(1)).unwrap().change.unwrap(),
        ));
    }

    fn shards(&self) -> ShardSet {
        self.list.catalog.keyspaces[&ID].shard_set()
    }

    fn observe(&self, group: GroupId) -> Observation {
        let buckets = || {
            self.shards().buckets(group.number()).map(|at| (at as u8, self.buckets[at as usize]))
        };
        let samples: BTreeMap<u8, u64> = buckets().map(|(at, (_, ms))| (at, ms)).collect();
        let all: u64 = samples.values().sum();
        let load = Load { busy: Duration::from_millis(all), samples };
        let len_bytes = buckets().map(|(_, (mib, _))| mib << 20).sum();
        Observation {
            group,
            len_bytes,
            load,
            must_stay_whole: self.must_stay_whole,
            spanning_script_ms: self.spanning_script_ms,
        }
    }

    /// Returns the number of proposals.
    fn run(&mut self, seconds: u64) -> usize {
        let mut count = 0;
        for _ in 0..seconds {
            self.now = self.now + ShardPolicy::INTERVAL;
            if let Some((_, child)) = self.list.catalog.keyspaces[&ID].pending_split(ID) {
                self.apply(&MemberCommand::SplitCompleted { child });
            }
            count += self.list.clone().voters().map(|me| self.step(me)).sum::<usize>();
        }
        count
    }

    fn step(&mut self, me: NodeId) -> usize {
        let list = &self.list.clone();
        let silent = self.silent.clone();
        let rooms = &self.rooms.clone();
        let led = list.groups.keys().filter(|group| list.placement(**group).unwrap().leader == me);
        let led: Vec<_> = led.map(|group| self.observe(*group)).collect();
        let declarations = &Declarations::of_catalog(&list.catalog).unwrap();
        let cluster = Surroundings {
            me,
            list,
            declarations,
            leads_list: me.0 == 1,
            unix_s: self.now.0 / 1_000_000_000,
            silent,
            rooms,
        };
        let proposals = self.policies.entry(me).or_default().step(self.now, &cluster, &led);
        for proposal in &proposals {
            match proposal {
                Proposal::Members(command) => self.apply(command),
                Proposal::Split { at, .. } => {
                    self.change(&Change::Split { name: "data".into(), at: *at });
                }
            }
        }
        proposals.len()
    }
}

#[test]
fn data_spreads_over_new_nodes_and_then_nothing_is_logged() {
    let mut world = World::new(3, (0, 0));
    assert_eq!(world.run(100), 0);
    world.buckets = (0..256).map(|at| (10 + at / 3, 0)).collect();
    assert_eq!((world.run(100), world.shards().len()), (1, 1), "each node needs all data anyway");
    (4..=9).for_each(|id| world.apply(&MemberCommand::Add { member: member(id) }));
    world.run(120);
    assert!(world.list.groups.keys().all(|group| world.observe(*group).len_bytes <= 1 << 30));
    let bytes =
        |id| world.list.shards_placed_on(id).map(|group| world.observe(group).len_bytes).sum();
    let bytes: Vec<u64> = world.list.voters().map(bytes).collect();
    assert!(bytes.iter().max().unwrap() * 90 <= bytes.iter().sum::<u64>() * 13, "{bytes:?}");
    assert_eq!(world.run(400), 0);
}

#[test]
fn splits_and_moves_continue_without_a_full_member() {
    let mut world = World::new(6, (20, 0));
    let is_empty = |id: &NodeId| world.list.shards_placed_on(*id).count() == 0;
    let empty: Vec<NodeId> = world.list.voters().filter(is_empty).collect();
    world.rooms.limited = [(empty[0], Room::Full)].into();
    world.apply(&MemberCommand::MarkFull { ids: [empty[0]].into() });

    world.run(200);
    let has_shards = empty.iter().map(|id| world.list.shards_placed_on(*id).count() > 0);
    assert_eq!(has_shards.collect::<Vec<_>>(), [false, true, true]);
}

#[test]
fn splits_and_moves_wait_while_they_could_harm() {
    let mut world = World::new(4, (6, 0));
    for (must_stay_whole, room) in [(true, Room::Tight), (false, Room::Full)] {
        world.must_stay_whole = must_stay_whole;
        world.rooms.limited = (1..=4).map(|id| (NodeId(id), room)).collect();
        world.run(20);
        assert_eq!(world.shards().len(), 1);
    }
    let empty =
        world.list.voters().find(|id| world.list.shards_placed_on(*id).count() == 0).unwrap();
    world.rooms = Rooms::default();
    world.silent = [empty].into();
    world.run(1);
    assert_eq!(
        world.list.usage.values().map(|half| half.len_bytes >> 20).collect::<Vec<_>>(),
        [768; 2]
    );
    // Only a leader moves, to another replica.
    assert_eq!((world.run(100), world.list.shards_placed_on(empty).count()), (1, 0));
    world.silent.clear();
    assert_eq!((world.run(100), world.list.shards_placed_on(empty).count()), (1, 1));
}

#[test]
fn a_new_member_gets_shards_while_another_one_is_silent() {
    let mut world = World::new(5, (24, 0));
    world.run(300);
    let on = |world: &World, id| world.list.shards_placed_on(NodeId(id)).collect::<Vec<_>>();
    let placements = |world: &World| {
        let nodes = |group| world.list.placement(group).unwrap().nodes.clone();
        on(world, 5).into_iter().map(nodes).collect::<Vec<_>>()
    };
    let before = placements(&world);

    world.silent = [NodeId(5)].into();
    world.apply(&MemberCommand::Add { member: member(6) });
    world.run(100);
    assert!(!on(&world, 6).is_empty());
    assert_eq!(placements(&world), before, "its shards keep all their replicas");
}

#[test]
fn load_splits_no_shard() {
    let mut world = World::new(5, (0, 3));
    world.run(200);
    assert_eq!((world.shards().len(), world.list.usage[&ID].is_overloaded()), (1, true));
}

#[test]
fn a_script_across_the_halves_prevents_splits_for_a_day_even_after_restarts() {
    let mut world = World { spanning_script_ms: Some(0), ..World::new(5, (6, 0)) };
    world.run(20);

    // The next leader may or may not have run the script itself.
    for (hours, spanning_script_ms, expect) in [(12, None, 1), (12, Some(0), 1), (1, Some(0), 2)] {
        world.policies.clear();
        world.now = world.now + Duration::from_secs(hours * 3600);
        world.spanning_script_ms = spanning_script_ms;
        world.run(20);
        assert_eq!(world.shards().len(), expect);
    }
}

#[test]
fn data_that_a_job_has_brought_does_not_split_for_a_day() {
    let mut world = World::new(5, (6, 0));
    let job = Job {
        task: Task::Convert { from: GroupId(512), declaration: String::new(), leaves_keys: false },
        keyspaces: vec!["data".to_owned()],
        user: String::new(),
        phase: Phase::Done,
        epoch: 1,
        runner: 0,
        hidden: None,
        progress: Default::default(),
        started_s: 0,
        advanced_s: 0,
    };
    Arc::make_mut(&mut world.list).jobs.insert(1, job);

    for (hours, expect) in [(24, 1), (2, 2)] {
        world.now = world.now + Duration::from_secs(hours * 3600);
        world.run(20);
        assert_eq!(world.shards().len(), expect);
    }
}

/// Five nodes with 16 shards of the same size.
fn settled() -> World {
    let mut world = World::new(5, (48, 0));
    world.run(200);
    assert_eq!(world.shards().len(), 16);
    world
}

#[test]
fn leaders_spread_although_short_commands_execute_for_little_time() {
    for (ms, expect) in [(2, 1), (30, 3), (100, 3)] {
        let mut world = settled();
        let leader = |world: &World, group: &GroupId| world.list.placement(*group).unwrap().leader;
        let led = world.list.groups.keys().filter(|group| leader(&world, group) == NodeId(1));
        let busy: Vec<GroupId> = led.copied().take(3).collect();
        busy.iter().for_each(|group| world.buckets[group.number()].1 = ms);
        world.run(200);
        let leaders: BTreeSet<_> = busy.iter().map(|group| leader(&world, group)).collect();
        assert_eq!((leaders.len(), world.run(400)), (expect, 0), "{ms} ms");
    }
}

#[test]
#[ignore = "slow"]
fn an_even_load_that_swings_moves_nothing() {
    for ms in [2, 10, 30, 200] {
        let mut world = settled();
        let mut rng = Rng::new(ms);
        let mut run = |minutes| {
            for _ in 0..minutes {
                world
                    .buckets
                    .iter_mut()
                    .step_by(16)
                    .for_each(|bucket| bucket.1 = ms + rng.below(ms / 2 + 1));
                world.run(60);
            }
            world.list.groups.clone()
        };
        let placed = run(10);
        assert!((0..60).all(|_| run(1) == placed), "{ms} ms");
    }
}

#[test]
fn a_hot_bucket_is_reported_instead() {
    let mut world = World::new(5, (0, 1));
    world.buckets[7].1 = 600;
    assert_eq!(
        (world.run(200), world.shards().len(), world.list.usage[&ID].hot_bucket),
        (1, 1, Some(7))
    );
    world.buckets.fill((0, 0));
    world.run(500);
    assert_eq!(world.list.usage[&ID], quorate_membership::Usage::default());
}

#[test]
fn a_size_that_swings_is_reported_once() {
    let mut world = World::new(5, (0, 0));
    let mut run = |mib, seconds| {
        world.buckets.fill((mib, 0));
        world.run(seconds)
    };
    assert_eq!((0..8).map(|_| run(3, 30) + run(1, 30)).sum::<usize>(), 1);
    assert_eq!(run(1, 400), 1, "the decline lasts");
}
