//! Decides how shards continue whose majority is lost: the rules of `quorate member recover`.
//!
//! **Problem:** a shard must continue from the best copy, and never twice, although the command can
//! be interrupted and the lost nodes can return.
//!
//! **Idea:** [`Recovery::plan`] derives the next step from the list of members and the reports of
//! all survivors. Nobody stores a plan. First, all survivors reject the lost nodes. Then no log of
//! a shard without a majority changes any more, so every caller chooses the same replica.
//!
//! The default keyspace has that list. If it has no majority either, it comes first: its new state
//! records the lost nodes, so whoever gets that state rejects them.
//!
//! **Invariant:** a shard that can elect a leader is left alone.
//!
//! Source: ADR 0047 and 0073.

use crate::declaration::DEFAULT_GROUP;
use quorate_consensus::raft::{Configuration, SnapshotMeta};
use quorate_membership::{ClusterMetadata, MemberCommand, MemberRefusal};
use quorate_types::{GroupId, LogIndex, NodeId, Term, bug, layout};
use std::collections::{BTreeMap, BTreeSet};

/// More entries than the lost nodes can have written without any survivor. Other shards, backups
/// and clients may know their indexes.
pub const INDEX_GAP: u64 = 1 << 36;
/// The same for terms, which are part of the ids of transactions.
const TERM_GAP: u64 = 1 << 20;

/// The state of a Raft group on one node, with or without a replica.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct GroupReport {
    /// The highest term that it has heard of.
    pub term: Term,
    /// The end of its log.
    pub last: (Term, LogIndex),
    /// The newest ones in its log.
    pub members: Configuration,
    /// Whether it knows that `members` are committed.
    pub has_committed_members: bool,
    pub is_redis: bool,
    pub has_copy: bool,
    /// The end of the buckets that splits have left to its copy.
    pub range_end: u16,
    /// Whether it leads, and has applied an entry of its term.
    pub leads: bool,
    /// These three are those of its [Raft core](quorate_consensus::raft::Raft).
    pub has_gap: bool,
    pub can_campaign: bool,
    pub is_stranded: bool,
    /// How many lost nodes it rejects.
    pub rejected: usize,
    /// Whether it ignores its leader, because its node is full.
    pub is_paused: bool,
}

/// The reports of the nodes that have responded.
pub type Reports = BTreeMap<NodeId, BTreeMap<GroupId, GroupReport>>;

/// Lets `node` continue a group alone. It is ignored unless its log still ends at `last`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Order {
    pub node: NodeId,
    pub group: GroupId,
    pub last: (Term, LogIndex),
    /// Where the new log begins.
    pub start: (Term, LogIndex),
    /// Where the next shard begins. A copy that has missed a split gives up the buckets from there
    /// on.
    pub next: Option<u8>,
    /// Whether that shard gets them, because it has no copy.
    pub passes_on: bool,
    /// Only for the default keyspace: the change of its list that records the lost nodes.
    pub loss: Option<MemberCommand>,
}

layout! {
    struct GroupReport {
        term, last, members, has_committed_members, is_redis, has_copy, range_end, leads, has_gap,
        can_campaign, is_stranded, rejected, is_paused
    }
    struct Order { node, group, last, start, next, passes_on, loss }
}

impl Order {
    /// The snapshot with which the new log begins.
    #[must_use]
    pub fn meta(&self) -> SnapshotMeta {
        let (term, index) = self.start;
        SnapshotMeta { index, term, configuration: Configuration::of_voters(vec![self.node]) }
    }
}

/// What the operator has requested.
#[derive(Clone, Debug)]
pub struct Recovery {
    pub lost: BTreeSet<NodeId>,
    /// Whether shards without any copy restart empty.
    pub allows_empty: bool,
    /// [`INDEX_GAP`], except in the simulator.
    pub index_gap: u64,
}

/// What happens to a shard that does not work.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// It elects a leader by itself, and loses nothing.
    Elects,
    ContinuesFrom(NodeId),
    /// This can change while lower shards are recovered, because their logs can contain a split.
    NoCopy,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Plan {
    pub shards: BTreeMap<GroupId, Verdict>,
    /// Whether all survivors reject the lost nodes, also after a restart.
    pub is_fenced: bool,
    /// What to do now.
    pub command: Option<MemberCommand>,
    pub orders: Vec<Order>,
    /// The order for the default keyspace. No job can run before it, and no job sends it: only the
    /// request of an operator does.
    pub default_order: Option<Order>,
}

impl Plan {
    /// Whether the default keyspace continues only by force.
    #[must_use]
    pub fn recovers_default(&self) -> bool {
        self.shards.get(&DEFAULT_GROUP).is_some_and(|verdict| *verdict != Verdict::Elects)
    }
}

/// Why nothing may be done.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Obstacle {
    /// This node is named as lost, but responds.
    Responds(NodeId),
    /// This node has not reported, and is not named as lost. It may have a better copy.
    Silent(NodeId),
    /// This node pauses its replica of the default keyspace, so it cannot confirm the loss.
    Paused(NodeId),
    /// The default keyspace has no majority, and the remaining members are none of the cluster.
    Minority,
    /// It has no majority, and no remaining member has an intact copy of it.
    NoDefault,
    /// It has no majority, and its list cannot record the lost nodes.
    Refused(MemberRefusal),
}

type Replicas<'a> = BTreeMap<NodeId, &'a GroupReport>;

impl Recovery {
    /// The state of the recovery, and its next step. Call this with new reports until the plan is
    /// empty.
    ///
    /// # Errors
    /// [`Obstacle`].
    pub fn plan(&self, list: &ClusterMetadata, reports: &Reports) -> Result<Plan, Obstacle> {
        let lost = &self.lost | &list.lost;
        if let Some(id) = lost.iter().find(|id| reports.contains_key(id)) {
            return Err(Obstacle::Responds(*id));
        }
        let is_silent = |id: &NodeId| !lost.contains(id) && !reports.contains_key(id);
        let started = list.present.values().filter(|member| !member.name.is_empty());
        if let Some(id) = started.map(|member| member.id).find(is_silent) {
            return Err(Obstacle::Silent(id));
        }
        let mut plan = self.fence(list, &lost, reports);
        self.plan_default(list, &lost, reports, &mut plan)?;
        if !plan.is_fenced
            && let Some(id) = paused_member(list, reports)
        {
            return Err(Obstacle::Paused(id));
        }

        // Shards are recovered by rising id. This is the keyspace whose higher shards must wait.
        let mut waiting = None;
        for group in list.groups.keys().copied() {
            let replicas = replicas_of(group, reports);
            if awaits_split(group, list, reports) {
                // The split may wait for a lock that only a higher shard can end.
                continue;
            }
            let Some(verdict) = verdict(&replicas, reports.len()) else { continue };
            plan.shards.insert(group, verdict);
            let order = self.order(group, list, reports).filter(|_| verdict != Verdict::Elects);
            if let Some(chosen) = order.as_ref().map(|order| replicas[&order.node]) {
                if let Some(removed) = chosen.members.all_voters().find(is_silent) {
                    return Err(Obstacle::Silent(removed));
                } else if !chosen.has_copy && !self.allows_empty {
                    continue;
                }
            }
            let mut is_next = waiting.replace(group.keyspace()) != Some(group.keyspace());
            bug!(EMPTY_BEFORE_LOWER_SHARDS, is_next = true);
            if is_next && plan.is_fenced && replicas.values().all(|replica| replica.is_stranded) {
                plan.orders.extend(order);
            }
        }
        Ok(plan)
    }

    /// Adds the default keyspace to `plan`, unless it works.
    fn plan_default(
        &self,
        list: &ClusterMetadata,
        lost: &BTreeSet<NodeId>,
        reports: &Reports,
        plan: &mut Plan,
    ) -> Result<(), Obstacle> {
        let replicas = replicas_of(DEFAULT_GROUP, reports);
        let Some(verdict) = verdict(&replicas, reports.len()) else { return Ok(()) };

        // A copy without a lost voter has been recovered already. The report of its leader can be
        // from before that.
        let has_lost_voter =
            |order: &Order| replicas[&order.node].members.all_voters().any(|id| lost.contains(&id));
        let is_needed = |order: &Order| {
            bug!(DEFAULT_RECOVERED_TWICE, return true);
            verdict == Verdict::NoCopy || has_lost_voter(order)
        };
        let order = self.order(DEFAULT_GROUP, list, reports);
        let Some(order) = order.filter(|order| verdict != Verdict::Elects && is_needed(order))
        else {
            plan.shards.insert(DEFAULT_GROUP, Verdict::Elects);
            return Ok(());
        };

        check_survivors(list, &replicas[&order.node].members, lost, reports)?;
        if verdict == Verdict::NoCopy {
            return Err(Obstacle::NoDefault);
        }
        let loss = MemberCommand::Lose { ids: self.lost.clone(), abandons: self.allows_empty };
        list.apply(&loss).map_err(Obstacle::Refused)?;

        plan.shards.insert(DEFAULT_GROUP, verdict);
        plan.is_fenced = false;
        if replicas.values().all(|replica| replica.is_stranded) {
            plan.default_order = Some(Order { loss: Some(loss), ..order });
        }
        Ok(())
    }

    /// A plan that records the lost nodes. That also restarts the shards without a leader that only
    /// they had.
    fn fence(&self, list: &ClusterMetadata, lost: &BTreeSet<NodeId>, reports: &Reports) -> Plan {
        let is_gone = |id: &NodeId| lost.contains(id) || !list.present.contains_key(id);
        let gone = list
            .replicas
            .iter()
            .filter(|(_, placement)| placement.replicas.current.keys().all(is_gone));
        let command = MemberCommand::Lose { ids: self.lost.clone(), abandons: self.allows_empty };
        let mut is_fenced = *lost == list.lost
            && list.unconfirmed(list.catalog.version).next().is_none()
            && reports
                .values()
                .flat_map(BTreeMap::values)
                .all(|report| report.rejected == lost.len());
        bug!(RECOVERED_BEFORE_FENCE, is_fenced = true);
        Plan {
            shards: gone.map(|(group, _)| (*group, Verdict::NoCopy)).collect(),
            is_fenced,
            // Before the initial members are logged, it would only take their room in the log.
            command: (*lost != list.lost && !list.present.is_empty()).then_some(command),
            orders: Vec::new(),
            default_order: None,
        }
    }

    fn order(&self, group: GroupId, list: &ClusterMetadata, reports: &Reports) -> Option<Order> {
        let replicas = &replicas_of(group, reports);
        let node = best(replicas)?;
        let term = replicas.values().map(|replica| replica.term).max()?;
        let index = replicas.values().map(|replica| replica.last.1).max()?;
        let mut start = (Term(term.0 + TERM_GAP), LogIndex(index.0 + self.index_gap));
        bug!(POSITIONS_REUSED, start = (term.next(), index.next()));
        let mut higher = list
            .groups
            .keys()
            .copied()
            .filter(|other| *other > group && other.keyspace() == group.keyspace());
        let mut next = higher.find(|other| unsplit_parent(*other, list, reports).is_none());
        bug!(MISSED_SPLIT_IGNORED, next = None);
        let lacks_copy =
            |next| replicas_of(next, reports).values().all(|replica| !replica.has_copy);
        let passes_on = replicas[&node].has_copy && next.is_some_and(lacks_copy);
        let next = next.map(|next| next.number() as u8);
        Some(Order { node, group, last: replicas[&node].last, start, next, passes_on, loss: None })
    }
}

/// Checks that all remaining members have reported, and are a majority of the cluster. Then the
/// two sides of a partition cannot both continue. `newest` are the members in the best copy of the
/// default keyspace, which can be newer than `list`.
fn check_survivors(
    list: &ClusterMetadata,
    newest: &Configuration,
    lost: &BTreeSet<NodeId>,
    reports: &Reports,
) -> Result<(), Obstacle> {
    // A machine counts once, also while its former id is listed.
    let counts = |id: &NodeId| match list.present.get(id) {
        Some(member) => member.has_started() && !list.is_replaced(*id),
        None => !list.removed.contains_key(id),
    };
    let members: BTreeSet<NodeId> =
        list.present.keys().copied().chain(newest.members()).filter(counts).collect();

    let mut needed = members.iter().copied().chain(newest.all_voters());
    if let Some(id) = needed.find(|id| !lost.contains(id) && !reports.contains_key(id)) {
        return Err(Obstacle::Silent(id));
    }

    let mut is_majority = 2 * members.difference(lost).count() > members.len();
    bug!(RECOVERED_BY_MINORITY, is_majority = true);
    if is_majority { Ok(()) } else { Err(Obstacle::Minority) }
}

/// Any member that reports, but learns no change of the list.
fn paused_member(list: &ClusterMetadata, reports: &Reports) -> Option<NodeId> {
    let replicas = replicas_of(DEFAULT_GROUP, reports);
    list.present.keys().copied().find(|id| replicas.get(id).is_some_and(|report| report.is_paused))
}

fn replicas_of(group: GroupId, reports: &Reports) -> Replicas<'_> {
    reports.iter().filter_map(|(id, all)| Some((*id, all.get(&group)?))).collect()
}

/// The parent of `group`, if their split is not complete, and no survivor has a log of `group`.
fn unsplit_parent(group: GroupId, list: &ClusterMetadata, reports: &Reports) -> Option<GroupId> {
    let (parent, child) =
        list.catalog.keyspaces.get(&group.keyspace())?.pending_split(group.keyspace())?;
    (child == group
        && replicas_of(child, reports).values().all(|replica| replica.last.1 == LogIndex(0)))
    .then_some(parent)
}

/// Whether the buckets of `group` are still in its parent.
fn awaits_split(group: GroupId, list: &ClusterMetadata, reports: &Reports) -> bool {
    bug!(UNSPLIT_CHILD_EMPTIED, return false);
    let Some(parent) =
        unsplit_parent(group, list, reports).map(|parent| replicas_of(parent, reports))
    else {
        return false;
    };
    best(&parent).is_some_and(|id| usize::from(parent[&id].range_end) > group.number())
}

/// `None` if the group works.
fn verdict(replicas: &Replicas<'_>, survivors: usize) -> Option<Verdict> {
    if replicas
        .values()
        .any(|replica| replica.leads && replica.members.has_quorum(|id| replicas.contains_key(&id)))
    {
        return None;
    }
    let can_win = |candidate: &&GroupReport| {
        bug!(RECOVERED_WITH_MAJORITY, return false);
        let votes =
            |id: NodeId| replicas.get(&id).is_some_and(|voter| voter.last <= candidate.last);
        let is_proved = candidate.members.has_quorum(|id| votes(id) && !replicas[&id].has_gap);
        candidate.can_campaign && (is_proved || candidate.members.all_voters().all(votes))
    };
    // A node that has not opened the group yet will do so.
    if replicas.len() < survivors || replicas.values().any(can_win) {
        return Some(Verdict::Elects);
    }
    Some(
        best(replicas)
            .filter(|id| replicas[id].has_copy)
            .map_or(Verdict::NoCopy, Verdict::ContinuesFrom),
    )
}

/// The copy with the newest log, even that of a learner. Without a copy, any node, but always the
/// same one.
fn best(replicas: &Replicas<'_>) -> Option<NodeId> {
    bug!(
        RECOVERED_FROM_OLDER_LOG,
        return replicas.keys().copied().max_by_key(|id| replicas[id].has_copy)
    );
    bug!(LEARNER_COPY_IGNORED, {
        let rank = |id: &NodeId| (replicas[id].members.is_voter(*id), replicas[id].last);
        return replicas.keys().copied().max_by_key(rank);
    });
    replicas.keys().copied().max_by_key(|id| (replicas[id].has_copy, replicas[id].last))
}
