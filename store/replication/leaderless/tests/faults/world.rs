//! A whole set of replicas in one thread: a bad network, slow disks, crashes, wrong clocks, and
//! clients.
//!
//! After each step, the state of the replica that took it must equal the merge of all updates in
//! its version.

mod checks;

use super::member::Member;
use super::options::Options;
use super::state::{KEYS, body};
use quorate_leaderless::{
    Config, Durability, Effect, Epoch, Input, Leaderless, Message, NewUpdate, Placement, ReadId,
    Recovered, Replicas, Update,
};
use quorate_types::codec::{Codec, decode_whole};
use quorate_types::{Dot, NodeId, ReplicaId, Rng, Time, VersionVector};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Every clock shows at least this.
const EPOCH_MS: u64 = 1000;
/// Maximum number of rounds without faults until all replicas converge.
const MAX_QUIET_ROUNDS: usize = 30;
/// Longer than an announcement interval, shorter than the time after which a replica counts as
/// unreachable.
const QUIET_ROUND: Duration = Duration::from_millis(600);
/// Maximum number of message rounds while no time passes.
const MAX_STEPS_AT_ONCE: usize = 10_000;
/// Replacing a disk by an old copy takes longer than clocks differ.
const REVERT_TIME: Duration = Duration::from_secs(4);

#[derive(Clone)]
pub struct Packet {
    pub from: NodeId,
    pub to: NodeId,
    pub message: Message,
}

/// Counts the events of a run, to show that the simulation has enough faults.
#[derive(Clone, Copy, Default, Debug)]
pub struct Counts {
    pub steps: u64,
    pub writes: u64,
    pub replicated: u64,
    pub reads: u64,
    pub crashes: u64,
    pub forgotten: u64,
    pub moves: u64,
    pub lost: u64,
    pub reverted: u64,
}

impl Counts {
    pub fn add(&mut self, other: &Counts) {
        self.steps += other.steps;
        self.writes += other.writes;
        self.replicated += other.replicated;
        self.reads += other.reads;
        self.crashes += other.crashes;
        self.forgotten += other.forgotten;
        self.moves += other.moves;
        self.lost += other.lost;
        self.reverted += other.reverted;
    }
}

pub struct World {
    pub options: Options,
    pub rng: Rng,
    pub now: Time,
    pub members: BTreeMap<NodeId, Member>,
    pub network: Vec<Packet>,
    /// Messages that come very late.
    pub held: Vec<Packet>,
    pub blocked: BTreeSet<(NodeId, NodeId)>,
    /// Every update ever made, with all its causes.
    history: BTreeMap<Dot, (Update, VersionVector)>,
    /// All sets of replicas so far, by epoch.
    sets: Vec<Replicas>,
    /// The list that all nodes agree on. It has the last of these sets.
    placement: Placement,
    /// A node that has left the cluster for good, with its disk.
    lost: Option<NodeId>,
    /// Nodes that store no data now: the newest epoch that they know, and their last incarnation.
    outside: BTreeMap<NodeId, (Epoch, Option<ReplicaId>)>,
    /// The updates that were reported to clients as replicated.
    replicated: VersionVector,
    next_value: u64,
    next_read: u64,
    /// Grows with each start.
    starts: u32,
    /// Whether a disk was replaced by an old copy. Then copies of updates are lost that others
    /// count.
    has_reverted: bool,
    pub counts: Counts,
    /// Whether every input and effect is printed.
    is_traced: bool,
    /// The replicas that are [hurried](Leaderless::set_hurried).
    pub hurried: Vec<NodeId>,
}

impl World {
    pub fn new(options: Options, mut rng: Rng) -> World {
        let nodes = options.nodes();
        let (first, others) = nodes.split_at(options.replicas);
        let placement = Placement::new(first.iter().copied());
        let mut members = BTreeMap::new();
        for node in first {
            let config = Config { node: *node, ..options.config.clone() };
            let core = Leaderless::new(config, Recovered::default(), Time(0), rng.next_u64());
            members.insert(*node, Member::new(core));
        }
        let mut world = World {
            options,
            rng,
            now: Time(0),
            members,
            network: Vec::new(),
            held: Vec::new(),
            blocked: BTreeSet::new(),
            history: BTreeMap::new(),
            sets: vec![placement.replicas.clone()],
            placement,
            lost: None,
            outside: others.iter().map(|node| (*node, (Epoch(0), None))).collect(),
            replicated: VersionVector::new(),
            next_value: 1,
            next_read: 1,
            starts: 1,
            has_reverted: false,
            counts: Counts::default(),
            hurried: Vec::new(),
            is_traced: std::env::var_os("LEADERLESS_TRACE").is_some(),
        };
        for node in world.nodes() {
            world.learn(node, Epoch(0));
            world.tick(node);
        }
        world
    }

    /// The nodes that store data now.
    pub fn nodes(&self) -> Vec<NodeId> {
        self.members.keys().copied().collect()
    }

    pub fn member(&mut self, node: NodeId) -> &mut Member {
        self.members.get_mut(&node).expect("members never leave")
    }

    pub fn step(&mut self, node: NodeId, input: Input) {
        if self.is_traced {
            eprintln!("{} {node} <- {input:?}", self.now);
        }
        let mut effects = Vec::new();
        let now = self.now;
        let is_hurried = self.hurried.contains(&node);
        let core = &mut self.member(node).core;
        core.set_hurried(is_hurried);
        core.step(now, input, &mut effects);
        core.check_invariants();
        self.counts.steps += 1;
        for effect in effects {
            if self.is_traced {
                eprintln!("  {node} -> {effect:?}");
            }
            self.execute(node, effect);
        }
        self.check(node);
    }

    fn execute(&mut self, node: NodeId, effect: Effect) {
        match effect {
            Effect::Append { position, records, then } => {
                self.member(node).append(position, records, then);
            }
            Effect::Send { to, message } => self.send(node, to, message),
            Effect::Deliver { updates } => {
                let member = self.member(node);
                for update in updates {
                    member.clock.observe(update.time);
                    member.state.apply(&update);
                }
            }
            Effect::Replicated { sequence } => self.on_replicated(node, sequence),
            Effect::ReadReady { id } => {
                let member = self.member(node);
                let floor = member.reads.remove(&id).expect("a read gets one response");
                assert!(
                    member.core.version().includes(&floor),
                    "{node} serves a read without {floor}"
                );
                self.counts.reads += 1;
            }
            Effect::ReadUnavailable { id } => {
                self.member(node).reads.remove(&id).expect("a read gets one response");
            }
            Effect::Stable { version, .. } => {
                let state = &mut self.member(node).state;
                let before = state.tombstones();
                state.forget_tombstones(&version);
                let forgotten = before - state.tombstones();
                self.counts.forgotten += forgotten as u64;
            }
            Effect::ReadRows { to, fetch } => self.member(node).to_read.push_back((to, fetch)),
            Effect::StoreRows { rows } => self.member(node).to_store = Some(rows),
            Effect::Arrived { epoch } => {
                self.placement.on_arrived(node, epoch);
                self.counts.moves += u64::from(self.note_set());
            }
            Effect::DataLost => panic!("{node} has lost durable data"),
        }
    }

    fn send(&mut self, from: NodeId, to: NodeId, message: Message) {
        assert_ne!(from, to, "replicas do not write to themselves");
        if self.blocked.contains(&(from, to)) || self.rng.chance(self.options.loss, 100) {
            return;
        }
        let message = if self.rng.chance(1, 64) { through_the_wire(&message) } else { message };
        self.network.push(Packet { from, to, message });
    }

    /// Enough disks hold what counts as replicated.
    fn on_replicated(&mut self, node: NodeId, sequence: u64) {
        self.counts.replicated += 1;
        let replica = self.members[&node].core.replica();
        let Config { durability, is_strict, write_quorum, .. } = self.options.config;
        let dot = Dot { replica, sequence };
        if durability == Durability::Disk {
            let copies =
                self.members.values().filter(|member| member.on_disk().contains(dot)).count();
            let needed = if is_strict { write_quorum.min(self.members.len()) } else { 1 };
            // Where data moves, a replica may have left since it acknowledged the update.
            assert!(
                copies >= needed || self.sets.len() > 1 || self.has_reverted,
                "{dot} counts as replicated with {copies} copies"
            );
            // A partitioned replica may leave for good with updates that only it had.
            if is_strict || self.options.replicas == self.options.nodes().len() {
                self.replicated.raise(replica, sequence);
            }
        }
    }

    pub fn write(&mut self, node: NodeId, key: u64, removes: bool) {
        let core = &self.members[&node].core;
        if !core.has_data() || core.is_starting() {
            return;
        }
        let value = (!removes).then_some(self.next_value);
        self.next_value += 1;
        let unix_ms = self.unix_ms(node);
        let member = self.member(node);
        let dot = member.core.next_dot();
        let causes = member.core.version().clone();
        let time = member.clock.next(unix_ms);
        let body = body(key % KEYS, value);
        let update = Update { dot, time, dependencies: VersionVector::new(), body: body.clone() };
        member.state.apply(&update);
        assert!(self.history.insert(dot, (update, causes)).is_none(), "{dot} names two updates");
        self.counts.writes += 1;
        self.step(node, Input::Write { updates: vec![NewUpdate { time, body }] });
    }

    pub fn read(&mut self, node: NodeId) {
        let id = ReadId(self.next_read);
        self.next_read += 1;
        let config = &self.options.config;
        // While data moves, R and W also apply to the old set.
        let most =
            self.sets.iter().map(|set| set.current.len()).max().expect("there is always a set");
        let overlaps = !self.has_reverted
            && config.is_strict
            && config.write_quorum + config.read_quorum > most;
        let floor = if overlaps { self.replicated.clone() } else { VersionVector::new() };
        self.member(node).reads.insert(id, floor);
        let quorum = self.options.config.read_quorum;
        self.step(node, Input::Read { id, quorum });
    }

    fn unix_ms(&self, node: NodeId) -> i64 {
        let ahead_ms = self.options.clocks_ahead_ms[&node];
        i64::try_from(EPOCH_MS + ahead_ms + self.now.0 / 1_000_000).expect("tests are short")
    }

    /// Sends a tick to `node`.
    pub fn tick(&mut self, node: NodeId) {
        let unix_ms = self.unix_ms(node);
        self.step(node, Input::Tick { unix_ms });
        let deadline = self.members[&node].core.next_deadline();
        assert!(deadline.is_some_and(|at| at > self.now), "a tick leaves nothing to do at once");
    }

    pub fn pass(&mut self, time: Duration) {
        self.now = self.now + time;
    }

    /// Makes one write of `node` durable. Returns whether there was one.
    pub fn sync(&mut self, node: NodeId) -> bool {
        let Some((position, then)) = self.member(node).sync() else { return false };
        for (to, message) in then {
            self.send(node, to, message);
        }
        self.step(node, Input::Persisted { position });
        true
    }

    /// Does the pending work on rows at `node`. Returns whether there was any.
    pub fn work_on_rows(&mut self, node: NodeId) -> bool {
        if self.member(node).store_rows() {
            self.step(node, Input::RowsStored);
            return true;
        }
        let has_work = !self.member(node).to_read.is_empty();
        if let Some((to, rows)) = self.member(node).read_rows() {
            self.step(node, Input::RowsRead { to, rows });
        }
        has_work
    }

    pub fn deliver(&mut self, packet: Packet) {
        let Packet { from, to, message } = packet;
        if self.members.contains_key(&to) {
            self.step(to, Input::Message { from, message });
        }
    }

    /// Restarts `node`. After a crash, only `survivors` of the writes in progress are in the log.
    pub fn restart(&mut self, node: NodeId, survivors: Option<usize>) {
        let config = Config { node, ..self.options.config.clone() };
        let now = self.now;
        let (min_incarnation, seed) = self.next_start();
        let mut member = self.members.remove(&node).expect("members never leave");
        if survivors.is_none() && self.rng.chance(1, 2) {
            member.copy_disk(true);
        }
        let before = member.core.replica();
        let since = member.core.replicas().since(node).expect("it keeps the data");
        let member = member.restart(config, survivors, now, min_incarnation, seed);
        if survivors.is_some() && member.core.replica() == before {
            // The log has no record of this incarnation, so no other replica may know it.
            let is_known = |other: &Member| other.core.version().get(before).is_some();
            assert!(!self.members.values().any(is_known), "{before} begins twice");
            self.history.retain(|dot, _| dot.replica != before);
        }
        self.members.insert(node, member);
        self.counts.crashes += u64::from(survivors.is_some());
        // It may have forgotten the set of replicas.
        self.learn(node, since);
        self.tick(node);
    }

    /// The number of the next start, and its seed. Where no disk is replaced, the clock stands
    /// still.
    fn next_start(&mut self) -> (u32, u64) {
        self.starts += u32::from(self.options.reverts);
        (self.starts, self.rng.next_u64())
    }

    /// Stops `node`, replaces its disk by an old copy, and starts it again. That takes longer than
    /// the clocks differ, than messages travel, and than other disks need.
    pub fn revert(&mut self, node: NodeId) {
        let Some(is_clean) = self.member(node).revert_disk() else { return };
        self.counts.reverted += 1;
        self.has_reverted = true;
        for packets in [&mut self.network, &mut self.held] {
            packets.retain(|packet| packet.from != node);
        }
        for other in self.nodes().into_iter().filter(|other| *other != node) {
            while self.sync(other) {}
        }
        let mut left = VersionVector::new();
        for member in self.members.values() {
            left.merge(&member.on_disk());
        }
        self.replicated.intersect(&left);
        self.pass(REVERT_TIME);
        self.restart(node, (!is_clean).then_some(0));
    }

    fn newest_set(&self) -> &Replicas {
        self.sets.last().expect("there is always a set")
    }

    /// The epoch of any set.
    pub fn draw_epoch(&mut self) -> Epoch {
        Epoch(self.rng.below(self.sets.len() as u64))
    }

    /// Starts moving the data to these nodes.
    pub fn move_to(&mut self, nodes: &BTreeSet<NodeId>) {
        let lost = self.lost;
        self.placement.move_to(nodes, |node| lost == Some(node));
        self.note_set();
    }

    /// Adds the newest set to the history of sets. Returns whether it completes a move.
    fn note_set(&mut self) -> bool {
        let newest = &self.placement.replicas;
        let is_new = newest.epoch > self.newest_set().epoch;
        if is_new {
            self.sets.push(newest.clone());
        }
        is_new && !newest.is_moving()
    }

    /// A replica leaves the cluster for good, with its disk. The data moves to `next`.
    pub fn lose(&mut self, node: NodeId, next: &BTreeSet<NodeId>) {
        self.members.remove(&node);
        self.lost = Some(node);
        self.counts.lost += 1;
        let mut left = VersionVector::new();
        for member in self.members.values() {
            left.merge(&member.on_disk());
        }
        let has_two_copies = self.options.config.write_quorum > 1 && self.sets.len() == 1;
        assert!(
            !has_two_copies || left.includes(&self.replicated),
            "{node} had the only copy of an update"
        );
        self.replicated.intersect(&left);
        self.move_to(next);
    }

    /// Whether `node` may get lost: another replica has the data.
    pub fn may_lose(&self, node: NodeId) -> bool {
        let set = self.newest_set();
        self.lost.is_none()
            && !set.is_moving()
            && set.current.len() > 1
            && set.current.contains_key(&node)
    }

    pub fn is_lost(&self, node: NodeId) -> bool {
        self.lost == Some(node)
    }

    /// `node` learns which nodes store the data since `epoch`.
    pub fn learn(&mut self, node: NodeId, epoch: Epoch) {
        let set = self.sets[epoch.0 as usize].clone();
        if let Some(member) = self.members.get(&node) {
            let replica = member.core.replica();
            let known = member.core.replicas().clone();
            if known.is_known() && epoch <= known.epoch {
                return;
            }
            self.step(node, Input::Replicas(set.clone()));
            if !known.is_known() || set.since(node) == known.since(node) {
                return;
            }
            self.members.remove(&node);
            self.outside.insert(node, (known.epoch, Some(replica)));
        }
        let Some((known, last)) = self.outside.get(&node).copied() else { return };
        if epoch <= known {
            return;
        }
        self.outside.insert(node, (epoch, last));
        if set.since(node).is_some() {
            let config = Config { node, ..self.options.config.clone() };
            let (min_incarnation, seed) = self.next_start();
            let member = Member::without_data(config, last, self.now, min_incarnation, seed);
            self.members.insert(node, member);
            self.outside.remove(&node);
            self.step(node, Input::Replicas(set));
            self.tick(node);
        }
    }

    /// `node` learns which nodes store the data now.
    pub fn learn_newest(&mut self, node: NodeId) {
        self.learn(node, self.newest_set().epoch);
    }

    /// Runs `nodes` without faults for some time. Messages that are held come later.
    pub fn run_quietly(&mut self, nodes: &BTreeSet<NodeId>, rounds: usize) {
        for _ in 0..rounds {
            self.pass(QUIET_ROUND);
            for node in self.nodes().into_iter().filter(|node| nodes.contains(node)) {
                self.tick(node);
            }
            self.settle(nodes);
        }
    }

    /// Does everything that can be done without time passing.
    fn settle(&mut self, nodes: &BTreeSet<NodeId>) {
        for _ in 0..MAX_STEPS_AT_ONCE {
            let is_inside =
                |packet: &Packet| nodes.contains(&packet.from) && nodes.contains(&packet.to);
            let (inside, outside) =
                std::mem::take(&mut self.network).into_iter().partition(is_inside);
            self.network = outside;
            let inside: Vec<Packet> = inside;
            let mut has_worked = !inside.is_empty();
            for packet in inside {
                self.deliver(packet);
            }
            for node in self.nodes().into_iter().filter(|node| nodes.contains(node)) {
                while self.sync(node) || self.work_on_rows(node) {
                    has_worked = true;
                }
            }
            if !has_worked {
                return;
            }
        }
        panic!("replicas send messages for ever, without time passing");
    }

    /// Ends all faults. Afterwards, all replicas have all updates, show the same data, and have
    /// deleted all tombstones.
    pub fn heal(&mut self) {
        self.blocked.clear();
        self.options.loss = 0;
        let nodes: BTreeSet<NodeId> = self.options.nodes().into_iter().collect();
        let is_done = |world: &World| {
            let first = world.members.values().next().expect("there are replicas").core.version();
            let set = world.newest_set();
            !set.is_moving()
                && world.members.values().all(|member| {
                    member.core.version() == first
                        && member.reads.is_empty()
                        && member.state.tombstones() == 0
                })
        };
        for _ in 0..MAX_QUIET_ROUNDS {
            nodes.iter().for_each(|node| self.learn_newest(*node));
            self.run_quietly(&nodes, 1);
            if is_done(self) {
                break;
            }
        }
        for (node, member) in &self.members {
            let version = member.core.version();
            let tombstones = member.state.tombstones();
            assert!(
                is_done(self),
                "healed replicas do not agree: {node} has {version}, {tombstones} tombstones"
            );
            assert!(
                version.includes(&self.replicated),
                "{node} lacks replicated updates: {version}"
            );
        }
    }
}

fn through_the_wire(message: &Message) -> Message {
    let decoded = decode_whole(message.encoded().into()).expect("what was encoded can be decoded");
    assert_eq!(&decoded, message, "a message survives the wire");
    decoded
}
