//! What a controller sees, and what it asks its driver to do.

use crate::liveness::Liveness;
use quorate_consensus::raft::Configuration;
use quorate_kv::{Command, View};
use quorate_membership::{Capacity, ClusterMetadata, JobId, Member, MemberCommand, Phase, Usage};
use quorate_node::declaration::{ChangeRefusal, DEFAULT_GROUP, Declarations, Keyspace};
use quorate_node::forced_recovery::{GroupReport, Order};
use quorate_node::shard_policy::Observation;
use quorate_node::{Quorum, Room, Rooms};
use quorate_redis_data::transfer::{TransferRequest, TransferResponse};
use quorate_types::{GroupId, NodeId, RequestFailure, bug};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What one node knows of the cluster. All of it can be old.
pub struct Cluster<'a> {
    pub me: NodeId,
    /// As of the last entry of the default keyspace that this node has applied.
    pub metadata: Arc<ClusterMetadata>,
    /// The declarations that this node serves, and the version of the catalog that it has in force.
    pub declarations: Arc<Declarations>,
    pub in_force: u64,
    /// Whether this node leads the default keyspace.
    pub leads: bool,
    pub liveness: Liveness,
    /// The time on which most members agree, in milliseconds since 1970.
    pub unix_ms: i64,
    /// The room of the members.
    pub rooms: Arc<Rooms>,
    /// Whether a continuous backup is enabled.
    pub has_backup: bool,
    /// The members of a Raft group. Empty if this node does not know them.
    pub configuration: &'a dyn Fn(GroupId) -> Configuration,
}

/// What has happened. A controller also needs an input whenever the metadata or the catalog in
/// force has changed.
#[derive(Debug)]
pub enum Input {
    Tick,
    /// This node has this name, these addresses and this version. They may have changed while it
    /// was down.
    Announce(Box<Member>),
    /// The shards that this node leads, in the order of their groups, after [`Effect::Observe`].
    Observed(Vec<Observation>),
    /// The result of [`Effect::Call`].
    Done {
        call: CallId,
        outcome: Result<Outcome, RequestFailure>,
    },
}

/// What the driver must do. None of it needs to succeed.
#[derive(Debug)]
pub enum Effect {
    /// Propose this in the default keyspace. If it is accepted, log the notice.
    Propose { command: MemberCommand, notice: Option<Notice> },
    /// Respond with [`Input::Observed`].
    Observe,
    /// Respond with [`Input::Done`].
    Call { call: CallId, work: Work },
    /// Send this to its node.
    Recover(Box<Order>),
}

/// Identifies a call among those of one controller.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct CallId(pub u64);

/// A request to other parts of the cluster. It reaches keyspaces that serve no clients, too.
#[derive(Clone, Debug)]
pub enum Work {
    /// Ask all members for a new [`Report`].
    Survey,
    /// Send a request to a shard with Redis data. Only a keyspace without a leader uses `quorum`.
    Transfer { shard: GroupId, request: TransferRequest, quorum: Quorum },
    /// Make a linearizable read of a keyspace with etcd keys.
    View { keyspace: GroupId },
    /// Write to such a keyspace.
    Write { keyspace: GroupId, command: Box<Command> },
}

/// The result of each kind of [`Work`].
#[derive(Debug)]
pub enum Outcome {
    Survey(Survey),
    Transfer(TransferResponse),
    View(Arc<View>),
    /// With the reason if the keyspace has refused the command.
    Written(Result<(), String>),
}

/// The reports of the members that have responded.
pub type Survey = BTreeMap<NodeId, Report>;

/// The state of one member.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Report {
    pub capacity: Capacity,
    pub groups: BTreeMap<GroupId, GroupReport>,
    /// The shards that it backs up, each with the newest moment that the backup can restore, in
    /// milliseconds since 1970.
    pub archived: BTreeMap<GroupId, i64>,
    /// The [keyspaces](GroupId::keyspace) in which it has damage, or lacks writes because of
    /// damage.
    pub damaged: BTreeSet<GroupId>,
    /// The shards without a leader in which it has made writes that no other replica has on disk.
    pub lone_writes: BTreeSet<GroupId>,
}

/// A decision that operators should find in the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Notice {
    Marked { member: String, is_dead: bool },
    Split { keyspace: String, at: u8, usage: Usage },
    Job { id: JobId, phase: Phase, note: String },
}

impl Cluster<'_> {
    #[must_use]
    pub fn unix_s(&self) -> u64 {
        self.unix_ms.max(0).unsigned_abs() / 1000
    }

    /// Whether this member responds, and does not pause its replica of the default keyspace.
    /// Repair and changes of the catalog treat all others as down.
    #[must_use]
    pub fn takes_part(&self, id: NodeId) -> bool {
        bug!(PAUSED_MEMBER_AWAITED, return self.liveness.responds(id));
        self.liveness.responds(id) && !self.is_paused(id)
    }

    pub(crate) fn is_paused(&self, id: NodeId) -> bool {
        let would_pause = match self.rooms.of(id) {
            Room::Ample | Room::Tight | Room::AboveLimit | Room::Low => false,
            Room::Recovering | Room::Full | Room::Exhausted => true,
        };
        let can_do_without = |replicas| self.rooms.has_ample_quorum(&replicas);
        would_pause && self.metadata.configuration(DEFAULT_GROUP).is_some_and(can_do_without)
    }

    /// The members that have been started, and do not [take part](Cluster::takes_part).
    pub(crate) fn absent(&self) -> impl Iterator<Item = NodeId> {
        let started = self.metadata.present.values().filter(|member| member.has_started());
        started.map(|member| member.id).filter(|id| !self.takes_part(*id))
    }

    /// The voter that campaigns at once in new groups. Those that take part take turns.
    #[must_use]
    pub fn first_candidate(&self) -> NodeId {
        let voters: Vec<NodeId> =
            self.metadata.default_voters().filter(|id| self.takes_part(*id)).collect();
        let turn = self.metadata.catalog.keyspaces.len().checked_rem(voters.len());
        turn.map_or(self.me, |turn| voters[turn])
    }

    /// The keyspace with this id, if it serves clients according to the metadata.
    pub(crate) fn serving(&self, id: GroupId) -> Result<Keyspace, ChangeRefusal> {
        let declared = Declarations::of_catalog(&self.metadata.catalog)?;
        declared.iter().find(|keyspace| keyspace.id == id).cloned().ok_or(ChangeRefusal::Overtaken)
    }

    pub(crate) fn name_of(&self, id: NodeId) -> String {
        self.metadata.name_of(id)
    }

    pub(crate) fn names_of(&self, ids: impl IntoIterator<Item = NodeId>) -> String {
        ids.into_iter().map(|id| self.name_of(id)).collect::<Vec<_>>().join(", ")
    }
}
