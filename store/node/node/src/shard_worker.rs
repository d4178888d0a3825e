//! The shards that one thread of a node replicates.

use crate::declaration::{DEFAULT_GROUP, Keyspace};
use crate::forwarded::fail;
use crate::group::{Group, non_members};
use crate::input::{Effect, Input};
use crate::messages::peer::PeerMessage;
use crate::messages::worker::{ReadRound, Topic, WorkerId, WorkerMessage};
use crate::overload::Overload;
use crate::replica::Replica;
use crate::shard::Shard;
use crate::workers::elections::Elections;
use crate::workers::heartbeats::{self, Heartbeats};
use crate::workers::rounds::{Rounds, Share, Work};
use quorate_consensus::raft::{Body, Message};
use quorate_leaderless as leaderless;
use quorate_membership::GroupNeeds;
use quorate_types::{GroupId, NodeId, RequestFailure, Time, bug, reach};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::discriminant;
use std::time::Duration;

/// Replicates the shards that belong to one [`WorkerId`]. Call [`ShardWorker::flush`] after each
/// batch of inputs.
#[derive(Default)]
pub struct ShardWorker {
    id: WorkerId,
    shards: BTreeMap<GroupId, Hosted>,
    shared: Shared,
    /// The newest input of each kind that describes a lasting state of the node. Later shards get
    /// these first.
    lasting: Vec<Input>,
    /// Whether inputs wait until their shard is [offloaded](ShardWorker::offload) to another
    /// thread.
    offloads: bool,
    /// Those inputs with their times, by shard. No queue is empty.
    waiting: BTreeMap<GroupId, Inputs>,
    /// The shards that are offloaded.
    offloaded: BTreeMap<GroupId, Absence>,
}

/// What a worker knows about a shard while another thread has it.
struct Absence {
    /// The members that it needs.
    members: Vec<NodeId>,
    /// The inputs that it has taken along. They count as waiting until it is taken back.
    backlog: Backlog,
}

/// What the shards of a worker have in common.
#[derive(Default)]
struct Shared {
    /// For each [`Topic`], from the first Raft group on.
    heartbeats: Option<[Heartbeats; 2]>,
    /// For each kind of [`Work`].
    rounds: [Rounds; 2],
    elections: Elections,
    /// No shard needs a tick before this time. It is exact after a tick, so other steps need not
    /// look at all shards.
    earliest: Option<Time>,
    /// Whether a shard has taken a step since [`ShardWorker::changed_shards`].
    has_changed: bool,
}

impl Shared {
    fn schedule(&mut self, deadline: Option<Time>) {
        self.earliest = earlier(self.earliest, deadline);
    }
}

fn earlier(one: Option<Time>, other: Option<Time>) -> Option<Time> {
    match (one, other) {
        (Some(one), Some(other)) => Some(one.min(other)),
        _ => one.or(other),
    }
}

/// The inputs for a shard, with the times of their arrival.
#[derive(Default)]
struct Inputs {
    queue: VecDeque<(Time, Input)>,
    /// The sum of their data.
    len_bytes: usize,
}

impl Inputs {
    fn push(&mut self, now: Time, input: Input) {
        self.len_bytes += data_len_bytes(&input);
        self.queue.push_back((now, input));
    }

    fn pop(&mut self) -> Option<(Time, Input)> {
        let (arrived_at, input) = self.queue.pop_front()?;
        self.len_bytes -= data_len_bytes(&input);
        Some((arrived_at, input))
    }

    fn append(&mut self, later: Inputs) {
        self.len_bytes += later.len_bytes;
        self.queue.extend(later.queue);
    }

    fn backlog(&self) -> Backlog {
        let oldest_at = self.queue.front().map(|(arrived_at, _)| *arrived_at);
        Backlog { inputs: self.queue.len(), len_bytes: self.len_bytes, oldest_at }
    }
}

/// How much waits for a shard, and since when.
#[derive(Clone, Copy, Default)]
struct Backlog {
    inputs: usize,
    len_bytes: usize,
    oldest_at: Option<Time>,
}

/// If more inputs wait for a shard, requests are refused, and messages are lost.
const WAITING_MAX: usize = 16_384;
/// If this much data waits for a shard that is blocked, as by tables that hang, requests of this
/// node are refused, and updates and rows are lost. The replica fetches those again.
const WAITING_MAX_BYTES: usize = 16 << 20;
/// A shard is blocked if an input has waited for this long. A burst is served sooner.
const BLOCKED_AFTER: Duration = Duration::from_secs(2);

/// The size of the requests, updates or rows in an input for a replica.
fn data_len_bytes(input: &Input) -> usize {
    match input {
        Input::Redis { requests, .. } => {
            requests.iter().map(|request| request.body.len_bytes()).sum()
        }
        Input::Peer { message: PeerMessage::Leaderless(message), .. } => match &message.body {
            leaderless::Body::Updates { updates, .. } => {
                updates.iter().map(|update| update.body.len()).sum()
            }
            leaderless::Body::Rows(rows) => rows.data.len(),
            _ => 0,
        },
        Input::Peer { message, .. } => message.data_len_bytes(),
        _ => 0,
    }
}

/// Whether a replica may lose this input for its size.
fn is_fetched_again(input: &Input) -> bool {
    let Input::Peer { message: PeerMessage::Leaderless(message), .. } = input else { return false };
    matches!(message.body, leaderless::Body::Updates { .. } | leaderless::Body::Rows(_))
}

/// A shard with its inputs, for another thread. It gets the same inputs in the same order as
/// on the thread of its worker.
pub struct OffloadedShard {
    hosted: Hosted,
    inputs: Inputs,
    effects: Vec<Effect>,
}

impl OffloadedShard {
    #[must_use]
    pub fn shard(&self) -> &Shard {
        &self.hosted.shard
    }

    /// Processes the next input. Returns false if there is none.
    pub fn step(&mut self, now: Time) -> bool {
        let Some((arrived_at, input)) = self.inputs.pop() else { return false };

        // Under overload, only requests of clients are refused. All other inputs are processed.
        let is_overloaded = self.hosted.overload.refuses(now, now.since(arrived_at));
        if !(is_overloaded && refuse(&input, &mut self.effects)) {
            self.hosted.step(arrived_at, input, &mut Shared::default(), &mut self.effects);
        }
        true
    }
}

/// Refuses the requests of clients. Returns false for another input.
fn refuse(input: &Input, out: &mut Vec<Effect>) -> bool {
    let Input::Redis { group, requests, .. } = input else { return false };
    for request in requests {
        fail(*group, request.origin, RequestFailure::Overloaded, out);
    }
    true
}

/// A removed member can have updates that no other node has, until the others have confirmed their
/// new set.
fn moving_members(replica: &Replica) -> impl Iterator<Item = NodeId> {
    let replicas = replica.core().replicas();
    replicas.nodes().filter(|_| replicas.is_moving())
}

struct Hosted {
    shard: Shard,
    /// [`Shard::next_deadline`] changes only with a step. Drivers need it after each round.
    deadline: Option<Time>,
    /// Whether it has taken a step since the last call of [`ShardWorker::changed_shards`].
    has_changed: bool,
    overload: Overload,
    /// For each kind of [`Work`].
    shares: [Share; 2],
}

impl Hosted {
    fn step(&mut self, now: Time, input: Input, shared: &mut Shared, out: &mut Vec<Effect>) {
        if let (Shard::Raft(group), Some(heartbeats)) = (&mut self.shard, &mut shared.heartbeats) {
            group.prepare_step(now, &input, heartbeats);
            group.step(now, input, out);
            group.finish_step(now, heartbeats);

            if group.raft.leader().is_some() {
                shared.elections.on_ended(group.id());
            }
            for work in Work::ALL {
                let share = &mut self.shares[work as usize];
                shared.rounds[work as usize].on_progress(now, share, work.progress(group.raft()));
            }
        } else {
            self.shard.step(now, input, out);
        }

        self.on_changed(shared);
    }

    fn on_changed(&mut self, shared: &mut Shared) {
        self.has_changed = true;
        self.deadline = self.shard.next_deadline();
        shared.has_changed = true;
        shared.schedule(self.deadline);
    }

    /// Call this before a regular tick. If that would start an election, the group may have to wait
    /// for its turn.
    fn queue_election(&mut self, now: Time, shared: &mut Shared) {
        let (Shard::Raft(group), Some(heartbeats)) = (&mut self.shard, &shared.heartbeats) else {
            return;
        };
        if group.id() == DEFAULT_GROUP || group.is_paused() || !group.raft.is_election_due(now) {
            return;
        }

        // The heartbeats of the worker may show that the leader is alive.
        group.hear_partners(now, Topic::Replication, heartbeats);
        let until = now + group.raft.config().election_timeout_max;
        if group.raft.is_election_due(now)
            && !shared.elections.admit(now, group.id(), group.raft.term(), until)
        {
            group.raft.skip_election(now);
        }
    }

    /// The rounds for which this input waits. It never overtakes one of its kind.
    fn round_for(&self, now: Time, input: &Input) -> Option<Work> {
        let raft = self.shard.raft_group()?.raft();
        let work = Work::of(input, raft)?;
        let share = &self.shares[work as usize];
        (share.is_waiting() || share.pace.is_quick(now) && !raft.leads_alone()).then_some(work)
    }

    /// Whether it needs an input for all shards.
    fn needs(&self, now: Time, input: &Input) -> bool {
        match input {
            Input::Tick { .. } => self.deadline.is_some_and(|deadline| deadline <= now),
            Input::Stalled { .. } => {
                self.deadline.is_some()
                    && !self
                        .shard
                        .raft_group()
                        .is_some_and(|group| group.is_quiescent(Topic::Replication))
            }
            _ => true,
        }
    }
}

impl ShardWorker {
    /// The only worker of a node, without shards.
    #[must_use]
    pub fn new() -> Self {
        ShardWorker::default()
    }

    /// One of several workers, without shards.
    #[must_use]
    pub fn with_id(id: WorkerId) -> Self {
        ShardWorker { id, ..ShardWorker::default() }
    }

    /// Adds a shard, at any time. A replica without a leader then needs an [`Input::Tick`] before
    /// its first request.
    ///
    /// # Panics
    /// If this worker already has the shard, or it belongs to another worker.
    pub fn add(&mut self, now: Time, shard: Shard, out: &mut Vec<Effect>) {
        let id = shard.id();
        assert!(self.id.has(id), "shard {id} belongs to another worker");

        if let Some(config) = shard.raft_group().map(|group| group.raft().config()) {
            self.shared.heartbeats.get_or_insert_with(|| {
                [
                    // Followers wake before their election timers can expire, so that they replace
                    // a leader as fast as busy ones.
                    Heartbeats::new(
                        self.id,
                        Topic::Replication,
                        config.heartbeat_interval,
                        config.election_timeout_min,
                    ),
                    Heartbeats::new(
                        self.id,
                        Topic::Leaders,
                        non_members::INTERVAL,
                        non_members::TIMEOUT,
                    ),
                ]
            });
        }

        let mut hosted = Hosted {
            shard,
            deadline: None,
            has_changed: true,
            overload: Overload::default(),
            shares: Default::default(),
        };
        hosted.on_changed(&mut self.shared);
        for input in &self.lasting {
            hosted.step(now, input.clone(), &mut self.shared, out);
        }
        assert!(self.shards.insert(id, hosted).is_none(), "shard {id} was added twice");
    }

    /// The shards of `keyspace` follow this declaration from now on. Their machines need
    /// [`MachineInput::Declare`](crate::MachineInput::Declare).
    pub fn declare(&mut self, now: Time, keyspace: &Keyspace, out: &mut Vec<Effect>) {
        let members = self.lasting.iter().find(|input| matches!(input, Input::Members { .. }));
        for group in keyspace.shards() {
            assert!(
                !self.offloaded.contains_key(&group),
                "a shard is taken back before a declaration"
            );
            let Some(hosted) = self.shards.get_mut(&group) else { continue };

            // Inputs that have arrived earlier are processed with the old declaration.
            for (at, input) in self.waiting.remove(&group).unwrap_or_default().queue {
                hosted.step(at, input, &mut self.shared, out);
            }

            match &mut hosted.shard {
                Shard::Raft(group) => group.declare(now, keyspace),
                Shard::Leaderless(replica) => replica.declare(now, keyspace, out),
            }
            if let Some(members) = members {
                hosted.step(now, members.clone(), &mut self.shared, out);
            }
        }
    }

    /// Removes a shard. Its requests get no response.
    pub fn remove(&mut self, group: GroupId) -> Option<Shard> {
        self.waiting.remove(&group);
        let mut shard = self.shards.remove(&group)?.shard;
        self.shared.has_changed = true;
        if let (Shard::Raft(group), Some(heartbeats)) = (&mut shard, &mut self.shared.heartbeats) {
            for topic in Topic::ALL {
                group.set_claim(topic, None, heartbeats);
            }
        }
        Some(shard)
    }

    /// Processes one input, and appends the effects to `out`. An input for an unknown shard is
    /// ignored, as if the network had lost it.
    pub fn step(&mut self, now: Time, input: Input, out: &mut Vec<Effect>) {
        match (input.group(), input) {
            (Some(group), input) if self.offloads => self.enqueue(now, group, input, out),
            (Some(group), input) => self.step_shard(now, group, input, out),
            (None, Input::Peer { from, message: PeerMessage::Worker { worker, message }, .. }) => {
                self.on_worker_message(now, from, worker, message, out);
            }
            (None, input) => self.step_all(now, &input, out),
        }
    }

    /// Passes an input to its shard, now or with the next round.
    fn step_shard(&mut self, now: Time, group: GroupId, input: Input, out: &mut Vec<Effect>) {
        let Some(hosted) = self.shards.get_mut(&group) else { return };
        if let Some(work) = hosted.round_for(now, &input) {
            self.shared.rounds[work as usize].hold(input, &mut hosted.shares[work as usize]);
            return;
        }

        let first = out.len();
        let is_read = hosted
            .shard
            .raft_group()
            .is_some_and(|group| Work::of(&input, group.raft()) == Some(Work::Reads));
        hosted.step(now, input, &mut self.shared, out);
        if is_read {
            share_confirmations(self.id, first, out);
        }
    }

    fn step_all(&mut self, now: Time, input: &Input, out: &mut Vec<Effect>) {
        let is_tick = matches!(input, Input::Tick { .. });
        match input {
            Input::Tick { .. } => self.tick_heartbeats(now, out),
            Input::Stalled { duration } => {
                for heartbeats in self.shared.heartbeats.iter_mut().flatten() {
                    heartbeats.on_stalled(now, *duration);
                }
            }
            _ => {
                self.lasting.retain(|earlier| discriminant(earlier) != discriminant(input));
                self.lasting.push(input.clone());
            }
        }

        if is_tick && self.shared.earliest.is_none_or(|earliest| now < earliest) {
            return;
        }

        // The loop schedules the deadline of each shard again.
        self.shared.earliest = None;
        for (group, hosted) in &mut self.shards {
            if !hosted.needs(now, input) {
                self.shared.schedule(hosted.deadline);
            } else if self.offloads {
                self.waiting.entry(*group).or_default().push(now, input.clone());
            } else {
                if is_tick {
                    hosted.queue_election(now, &mut self.shared);
                }
                hosted.step(now, input.clone(), &mut self.shared, out);
            }
        }

        // An offloaded shard needs no tick: its deadline is scheduled when it is taken back.
        if !is_tick {
            for group in self.offloaded.keys() {
                self.waiting.entry(*group).or_default().push(now, input.clone());
            }
        }
    }

    /// Begins the rounds and elections that are due. Returns whether any shard has taken a step.
    pub fn flush(&mut self, now: Time, out: &mut Vec<Effect>) -> bool {
        let mut has_stepped = self.begin_elections(now, out);

        for work in Work::ALL {
            let Some(inputs) = self.shared.rounds[work as usize].begin(now) else { continue };
            let first = out.len();
            for input in inputs {
                let Some(hosted) = input.group().and_then(|group| self.shards.get_mut(&group))
                else {
                    continue;
                };
                hosted.step(now, input, &mut self.shared, out);
                let progress =
                    hosted.shard.raft_group().and_then(|group| work.progress(group.raft()));
                self.shared.rounds[work as usize].on_joined(
                    now,
                    &mut hosted.shares[work as usize],
                    progress,
                );
            }

            if work == Work::Reads {
                share_confirmations(self.id, first, out);
            }
            has_stepped = true;
        }
        has_stepped
    }

    fn begin_elections(&mut self, now: Time, out: &mut Vec<Effect>) -> bool {
        let mut has_begun = false;
        while let Some((id, term)) = self.shared.elections.next(now) {
            let Some(hosted) = self.shards.get_mut(&id) else { continue };
            // In a later term, another member has campaigned meanwhile.
            if let Shard::Raft(group) = &mut hosted.shard
                && group.raft.leader().is_none()
                && group.raft.term() == term
            {
                self.shared.elections.on_begun(id, now + group.raft.config().election_timeout_max);
                group.raft.resume_election(now);
                hosted.step(now, Input::Tick { unix: None }, &mut self.shared, out);
                has_begun = true;
            }
        }
        has_begun
    }

    fn tick_heartbeats(&mut self, now: Time, out: &mut Vec<Effect>) {
        for topic in Topic::ALL {
            let Some(heartbeats) = &mut self.shared.heartbeats else { return };
            let affected: BTreeSet<GroupId> =
                heartbeats[topic as usize].tick(now, out).into_iter().collect();
            for group in affected {
                self.review(now, group, topic);
            }
        }
    }

    fn group_mut(&mut self, id: GroupId) -> Option<&mut Group> {
        match &mut self.shards.get_mut(&id)?.shard {
            Shard::Raft(group) => Some(group),
            Shard::Leaderless(_) => None,
        }
    }

    /// A partner of a group has become silent, or claims something else.
    fn review(&mut self, now: Time, id: GroupId, topic: Topic) {
        let hosted = self.shards.get_mut(&id).expect("a removed group has no claims");
        if let (Shard::Raft(group), Some(heartbeats)) = (&mut hosted.shard, &self.shared.heartbeats)
        {
            group.review(now, topic, heartbeats);
        }
        hosted.on_changed(&mut self.shared);
    }

    fn on_worker_message(
        &mut self,
        now: Time,
        from: NodeId,
        worker: WorkerId,
        message: WorkerMessage,
        out: &mut Vec<Effect>,
    ) {
        let Some(heartbeats) = &mut self.shared.heartbeats else { return };

        match message {
            WorkerMessage::Keepalive => {
                heartbeats[Topic::Replication as usize].on_keepalive(now, from, worker);
            }
            WorkerMessage::Heartbeat(heartbeat) => {
                let topic = heartbeat.topic;
                for (id, before) in
                    heartbeats[topic as usize].on_heartbeat(now, from, worker, heartbeat, out)
                {
                    // The group first counts the claim that this heartbeat replaces.
                    if let Some(group) = self.group_mut(id) {
                        group.hear(now, topic, from, before);
                    }
                    self.review(now, id, topic);
                }
            }
            WorkerMessage::Confirm(rounds) => self.confirm_rounds(now, from, rounds, out),
            WorkerMessage::Confirmed(rounds) => {
                for read in rounds {
                    let reply = Body::HeartbeatReply { round: read.round };
                    self.step(now, raft_input(now, from, read, reply), out);
                }
            }
        }
    }

    /// Confirms the rounds of another worker's leaders in one message. A group that would learn
    /// something from its round gets it as a heartbeat instead, and responds itself.
    fn confirm_rounds(
        &mut self,
        now: Time,
        from: NodeId,
        mut rounds: Vec<ReadRound>,
        out: &mut Vec<Effect>,
    ) {
        rounds.retain(|read| {
            let is_confirmed =
                self.group_mut(read.group).is_some_and(|group| group.confirm(now, from, *read));
            if !is_confirmed {
                let heartbeat = Body::Heartbeat { commit: read.commit, round: read.round };
                self.step(now, raft_input(now, from, *read, heartbeat), out);
            }
            is_confirmed
        });

        if !rounds.is_empty() {
            heartbeats::send(self.id, from, WorkerMessage::Confirmed(rounds), out);
        }
    }

    fn enqueue(&mut self, now: Time, group: GroupId, input: Input, out: &mut Vec<Effect>) {
        if !self.shards.contains_key(&group) && !self.offloaded.contains_key(&group) {
            return;
        }

        let taken = self.offloaded.get(&group).map(|absence| absence.backlog).unwrap_or_default();
        let here = self.waiting.get(&group).map(Inputs::backlog).unwrap_or_default();
        let oldest_at = taken.oldest_at.or(here.oldest_at);
        let is_blocked = oldest_at.is_some_and(|at| now.since(at) >= BLOCKED_AFTER);
        let has_much_data = is_blocked && taken.len_bytes + here.len_bytes >= WAITING_MAX_BYTES;
        let is_full = taken.inputs + here.inputs >= WAITING_MAX;

        // Other inputs, such as the completion of a write, must not be lost.
        let is_dropped = if matches!(input, Input::Peer { .. }) {
            is_full || has_much_data && is_fetched_again(&input)
        } else {
            (is_full || has_much_data) && refuse(&input, out)
        };
        if !is_dropped {
            self.waiting.entry(group).or_default().push(now, input);
        }
    }

    /// From now on, shards take steps only in an [`OffloadedShard`]. A replica without a leader
    /// executes commands itself, which must not delay other keyspaces.
    pub fn begin_offloading(&mut self) {
        self.offloads = true;
    }

    /// Offloads the shards for which inputs wait. [Take each back](ShardWorker::take_back) before
    /// it is declared or removed.
    pub fn offload(&mut self) -> Vec<OffloadedShard> {
        let ready: Vec<_> =
            self.waiting.keys().copied().filter(|group| self.shards.contains_key(group)).collect();

        let mut shards = Vec::with_capacity(ready.len());
        for group in ready {
            let inputs = self.waiting.remove(&group).expect("inputs wait for a ready shard");
            let hosted = self.shards.remove(&group).expect("a ready shard is here");
            let members = hosted.shard.replica().into_iter().flat_map(moving_members).collect();
            self.offloaded.insert(group, Absence { members, backlog: inputs.backlog() });
            shards.push(OffloadedShard { hosted, inputs, effects: Vec::new() });
        }
        shards
    }

    /// Takes a shard back, and appends its effects to `out`. The inputs that are left stay the next
    /// ones.
    pub fn take_back(&mut self, offloaded: OffloadedShard, out: &mut Vec<Effect>) {
        let OffloadedShard { mut hosted, mut inputs, effects } = offloaded;
        hosted.on_changed(&mut self.shared);
        let group = hosted.shard.id();
        assert!(self.offloaded.remove(&group).is_some(), "shard {group} was offloaded");

        inputs.append(self.waiting.remove(&group).unwrap_or_default());
        if !inputs.queue.is_empty() {
            self.waiting.insert(group, inputs);
        }
        self.shards.insert(group, hosted);
        out.extend(effects);
    }

    /// When the worker needs the next [`Input::Tick`].
    #[must_use]
    pub fn next_deadline(&self) -> Option<Time> {
        let heartbeats = self.shared.heartbeats.iter().flatten().map(Heartbeats::next_deadline);
        heartbeats
            .chain(self.shared.rounds.iter().map(Rounds::next_deadline))
            .fold(self.shared.earliest, earlier)
    }

    /// Whether a shard was added or removed, or has taken a step, since
    /// [`ShardWorker::changed_shards`].
    #[must_use]
    pub fn has_changed(&self) -> bool {
        self.shared.has_changed
    }

    /// The shards that have taken a step since the last call. The status of the others has not
    /// changed.
    pub fn changed_shards(&mut self) -> impl Iterator<Item = &Shard> + '_ {
        self.shared.has_changed = false;
        let changed = |hosted: &mut Hosted| std::mem::take(&mut hosted.has_changed);
        self.shards.values_mut().filter_map(move |hosted| changed(hosted).then_some(&hosted.shard))
    }

    /// The members and leaders that the shards of this worker need. This determines which nodes can
    /// connect.
    #[must_use]
    pub fn needs(&self) -> GroupNeeds {
        let is_unknown = |group: &Group| group.is_elsewhere() && group.leader().1.is_none();
        let known = self
            .shards
            .iter()
            .filter(|(_, hosted)| !hosted.shard.raft_group().is_some_and(is_unknown));
        let groups = known.map(|(id, _)| *id).chain(self.offloaded.keys().copied()).collect();

        let mut needs =
            GroupNeeds { members: Some(BTreeSet::new()), groups, ..GroupNeeds::default() };
        for group in self.groups() {
            add_needs(group, &mut needs);
        }
        if let Some(members) = &mut needs.members {
            members.extend(self.replicas().flat_map(moving_members));
            members.extend(self.offloaded.values().flat_map(|absence| &absence.members));
        }
        needs
    }

    /// The messages that keep the leaders of all groups in place while this node is
    /// [stalled](crate::StallDetector).
    pub fn keepalives(&self) -> impl Iterator<Item = (NodeId, GroupId, PeerMessage)> + '_ {
        let awake = self.groups().filter(|group| !group.is_quiescent(Topic::Replication));
        let of_groups = awake.flat_map(|group| {
            group
                .raft
                .keepalives()
                .map(|(to, message)| (to, group.id(), PeerMessage::Raft(message)))
        });

        let peers = self
            .shared
            .heartbeats
            .iter()
            .flat_map(|heartbeats| heartbeats[Topic::Replication as usize].peers());
        of_groups.chain(peers.map(|to| {
            (
                to,
                DEFAULT_GROUP,
                PeerMessage::Worker { worker: self.id, message: WorkerMessage::Keepalive },
            )
        }))
    }

    /// The Raft groups of this worker, for observers.
    pub fn groups(&self) -> impl Iterator<Item = &Group> + '_ {
        self.shards.values().filter_map(|hosted| hosted.shard.raft_group())
    }

    pub fn replicas(&self) -> impl Iterator<Item = &Replica> + '_ {
        self.shards.values().filter_map(|hosted| hosted.shard.replica())
    }

    /// Checks the invariants of one shard or of all, in O(log length), for tests and the simulator.
    pub fn check_invariants(&self, of: Option<GroupId>) {
        let shards = self.shards.iter().filter(|(id, _)| of.is_none_or(|group| group == **id));
        shards.for_each(|(_, hosted)| hosted.shard.check_invariants());
    }
}

/// The Raft message that a round in a message of a worker stands for.
fn raft_input(now: Time, from: NodeId, read: ReadRound, body: Body) -> Input {
    let message = PeerMessage::Raft(Message { term: read.term, body });
    Input::Peer { from, group: read.group, message, sent_at: now }
}

/// Adds the members and the leader that `group` needs.
fn add_needs(group: &Group, needs: &mut GroupNeeds) {
    if group.is_elsewhere() {
        reach!(
            "node: a worker needed the members of a shard that it does not keep",
            if group.needed_elsewhere().into_iter().next().is_some()
        );
        bug!(UNNEEDED_ELSEWHERE, return);
        // This node forwards requests to them. And they may have been removed without learning of
        // it.
        if let Some(all) = &mut needs.members {
            all.extend(group.needed_elsewhere());
        }
        return;
    }

    let leader = group.raft.leader();
    let members = group.raft.possible_members();
    let has_contact =
        if group.id() == DEFAULT_GROUP { &mut needs.is_led } else { &mut needs.is_in_shard };
    *has_contact |=
        leader.is_some_and(|leader| leader != group.raft.id() || members != [group.raft.id()]);

    match (leader, &mut needs.members) {
        (Some(leader), Some(all)) if !members.is_empty() => {
            all.extend(members.into_iter().chain([leader]));
        }
        // Without members or a leader, the next leader may be a node that has joined since.
        _ => needs.members = None,
    }
}

/// Replaces the heartbeats among the effects from `first` on by one message for each peer.
fn share_confirmations(worker: WorkerId, first: usize, out: &mut Vec<Effect>) {
    let mut by_peer: BTreeMap<NodeId, Vec<ReadRound>> = BTreeMap::new();
    let take = |effect: &mut Effect| {
        let Effect::Send {
            to,
            group,
            message:
                PeerMessage::Raft(Message {
                    term,
                    body: Body::Heartbeat { commit, round: round @ 1.. },
                }),
        } = *effect
        else {
            return false;
        };
        by_peer.entry(to).or_default().push(ReadRound { group, term, commit, round });
        true
    };
    out.extract_if(first.., take).for_each(drop);

    for (to, rounds) in by_peer {
        heartbeats::send(worker, to, WorkerMessage::Confirm(rounds), out);
    }
}
