//! When shards split and move.
//!
//! **Problem:** only the leader of a shard knows its load. A split is permanent and a move is
//! expensive, so neither may follow a short peak.
//!
//! **Idea:** each node observes the shards that it leads. It reports their usage to the list of
//! members: growth soon, and a decline late. It proposes a split if that lets other nodes take
//! bytes, and separates no keys that scripts use together. The leader of the list proposes moves
//! once the reports have settled.
//!
//! **Invariant:** while sizes, load and members stay the same, it proposes nothing. No guarantee
//! depends on it, and each proposal may be lost or late.

mod led;
#[cfg(test)]
mod tests;

use crate::declaration::{Declarations, Keyspace};
use crate::room::{Growth, Rooms};
use led::Led;
pub use led::{Load, Observation, SPANNING_SCRIPTS_KEPT_S};
use quorate_membership::{ClusterMetadata, MemberCommand, MergeMode, Phase, Task, Usage};
use quorate_types::{GroupId, NodeId, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// A node reports at most this often.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// Moves begin when the list has not changed for this long.
const SETTLED: Duration = Duration::from_secs(8);
/// They wait no longer than this.
const MOVE_DELAY_MAX: Duration = Duration::from_secs(60);

/// What a node knows about the cluster.
pub struct Surroundings<'a> {
    pub me: NodeId,
    pub list: &'a Arc<ClusterMetadata>,
    pub declarations: &'a Declarations,
    pub leads_list: bool,
    /// The members that do not respond.
    pub silent: BTreeSet<NodeId>,
    /// A split needs room on the replicas of its shard.
    pub rooms: &'a Rooms,
    /// The present time, in seconds since 1970.
    pub unix_s: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Proposal {
    Members(MemberCommand),
    /// The keyspace with this id should get a shard that begins at this bucket.
    Split {
        keyspace: GroupId,
        at: u8,
        usage: Usage,
    },
}

/// The decisions of one node.
#[derive(Default)]
pub struct ShardPolicy {
    led: BTreeMap<GroupId, Led>,
    next_report_at: Time,
    /// The last list that this node has seen as its leader.
    list: Arc<ClusterMetadata>,
    /// The members that did not respond then.
    silent: BTreeSet<NodeId>,
    /// The first and the last change of both since the list was known to be balanced.
    changed_at: Option<(Time, Time)>,
}

impl ShardPolicy {
    /// How often [`ShardPolicy::step`] is due.
    pub const INTERVAL: Duration = Duration::from_secs(1);

    /// `shards` are in the order of their groups.
    pub fn step(
        &mut self,
        now: Time,
        cluster: &Surroundings<'_>,
        shards: &[Observation],
    ) -> Vec<Proposal> {
        let list = cluster.list;
        let mut before = std::mem::take(&mut self.led);
        let mut news = BTreeMap::new();
        let mut proposals = Vec::new();
        let declared: BTreeMap<GroupId, &Keyspace> =
            cluster.declarations.iter().map(|keyspace| (keyspace.id, keyspace)).collect();

        for shards in shards.chunk_by(|left, right| left.group.keyspace() == right.group.keyspace())
        {
            let id = shards[0].group.keyspace();
            let Some((keyspace, entry)) = declared.get(&id).zip(list.catalog.keyspaces.get(&id))
            else {
                continue;
            };
            let is_reported = entry.groups(id).any(|group| list.usage.contains_key(&group));
            let halves = entry.pending_split(id).map(<[GroupId; 2]>::from);

            // Keys without a tag are in all shards, so the scripts of one shard speak for all.
            let is_whole = |usage: &Usage| usage.whole_until_unix_s > cluster.unix_s;
            let mut usages = entry.groups(id).filter_map(|group| list.usage.get(&group));
            let mut has_spanning_scripts = usages.any(is_whole);

            let mut due = Vec::new();
            for shard in shards
                .iter()
                .filter(|shard| !halves.is_some_and(|halves| halves.contains(&shard.group)))
            {
                let buckets = entry.shard_set().buckets(shard.group.number());
                // Measurements of other buckets say nothing about these.
                let led = before.remove(&shard.group).filter(|led| led.buckets() == buckets);
                let led = self
                    .led
                    .entry(shard.group)
                    .or_insert(led.unwrap_or_else(|| Led::new(now, buckets)));

                let recorded = list.usage.get(&shard.group).copied();
                let usage = led.observe(now, shard, recorded.unwrap_or_default());
                if recorded
                    .map_or(is_reported || usage != Usage::default(), |recorded| recorded != usage)
                {
                    news.insert(shard.group, usage);
                }

                has_spanning_scripts |= is_whole(&usage);
                let is_due = shard.len_bytes > keyspace.split_len_bytes()
                    && cluster.has_spare_nodes(keyspace);
                let at = entry.shard_set().middle(shard.group.number());
                if let Some(at) = at
                    && is_due
                    && !shard.must_stay_whole
                    && cluster.may_grow(shard.group)
                {
                    due.push((at, usage));
                }
            }

            // A keyspace splits one shard at a time, the largest first.
            if entry.splitting.is_none()
                && !has_spanning_scripts
                && !cluster.has_new_data(keyspace)
                && cluster.declarations.has_room_for_shard()
                && let Some((at, usage)) = due.into_iter().max_by_key(|(_, usage)| usage.len_bytes)
            {
                proposals.push(Proposal::Split { keyspace: id, at, usage });
            }
        }

        if !news.is_empty() && now >= self.next_report_at {
            self.next_report_at = now + REPORT_INTERVAL;
            // After a split, it would overwrite the size of a half.
            proposals.insert(0, Proposal::Members(MemberCommand::Report { shards: news }));
        }
        proposals.extend(self.rebalance(now, cluster).map(Proposal::Members));
        proposals
    }

    /// The command that moves shards, if moves are due and would help.
    fn rebalance(&mut self, now: Time, cluster: &Surroundings<'_>) -> Option<MemberCommand> {
        let list = cluster.list;
        if !cluster.leads_list || list.usage.is_empty() {
            (self.list, self.silent, self.changed_at) = Default::default();
            return None;
        }

        // The shards of a dead member have left it already.
        let silent = &cluster.silent - &list.dead;
        if self.list != *list || self.silent != silent {
            self.changed_at = Some((self.changed_at.map_or(now, |(first, _)| first), now));
        }
        (self.list, self.silent) = (list.clone(), silent.clone());

        let (first, last) = self.changed_at?;
        if now < (last + SETTLED).min(first + MOVE_DELAY_MAX) {
            return None;
        }
        let command = MemberCommand::Rebalance { silent };
        let moves = list.apply(&command).is_ok_and(|after| after.groups != list.groups);
        self.changed_at = moves.then_some((now, now));
        moves.then_some(command)
    }
}

impl Surroundings<'_> {
    /// The members that get shards.
    fn holders(&self) -> impl Iterator<Item = NodeId> {
        let started = self.list.voters().filter(|id| self.list.present[id].has_started());
        started.filter(|id| !self.list.dead.contains(id) && !self.list.full.contains(id))
    }

    fn may_grow(&self, shard: GroupId) -> bool {
        let replicas = self.list.configuration(shard).unwrap_or_default();
        self.rooms.decide(&replicas, true) == Growth::Admitted
    }

    /// Whether a job has filled the keyspace so recently that its scripts may not have run yet.
    fn has_new_data(&self, keyspace: &Keyspace) -> bool {
        let is_filling = |task: &Task| match task {
            Task::Copy { .. } | Task::Convert { .. } => true,
            Task::Load(load) => {
                load.into.as_ref().is_none_or(|(_, merge)| merge.mode == MergeMode::Import)
            }
            Task::Create { .. } | Task::Replace { .. } | Task::Recover { .. } => false,
        };
        self.list.jobs.values().any(|job| {
            job.keyspaces.first() == Some(&keyspace.name)
                && job.phase == Phase::Done
                && is_filling(&job.task)
                && self.unix_s < job.advanced_s + SPANNING_SCRIPTS_KEPT_S
        })
    }

    fn has_spare_nodes(&self, keyspace: &Keyspace) -> bool {
        keyspace.replicas.is_some_and(|replicas| self.holders().count() > replicas.into())
    }
}
