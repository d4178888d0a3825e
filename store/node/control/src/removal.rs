//! Checks that every shard can still accept writes after a member is removed.
//!
//! A removed member never comes back. So the check also applies to a member that does not respond:
//! a shard that has lost its majority can only continue if such a member is started again.

use crate::interface::{Cluster, Survey};
use crate::need::{Disk, Need, may_have_only_copy, need_for};
use quorate_consensus::raft::Configuration;
use quorate_node::declaration::{DEFAULT_WRITE_QUORUM, Keyspace, Level};
use quorate_types::{GroupId, NodeId};
use std::collections::BTreeSet;

/// How many shards of a keyspace an error names.
const SHARDS_SHOWN: usize = 12;

/// The removal of one member.
pub struct Removal<'a> {
    cluster: &'a Cluster<'a>,
    id: NodeId,
    /// The other voters of the default keyspace. A new one counts only after they have committed
    /// its vote.
    remaining: Configuration,
}

/// Why a member is not removed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RemovalRefusal {
    #[error("the other members that respond would be no majority of the cluster")]
    NoMajority,
    #[error(
        "without member {member}, too few replicas would respond to accept writes in {shards}. The member was not \
         removed. First start the replicas that do not respond: {silent}. If they are lost, use `quorate member recover`; \
         --force only removes the member, and these shards then accept no writes"
    )]
    TooFewReplicas { member: String, shards: String, silent: String },
    #[error(
        "other members are still copying the keyspace {keyspace:?}; try again later. `quorate status` shows the progress"
    )]
    StillCopying { keyspace: String },
    #[error(
        "the old disk of {member} may still be needed, so the member was not removed. Wait until its successor has copied \
         the data. If a shard has no leader, start the node with the old disk, or use `quorate member recover`"
    )]
    DiskNeeded { member: String },
    #[error(
        "member {member:?} does not respond, and may have accepted writes in the keyspace {keyspace:?} that no other \
         member has. Connect it again first, so that it can hand them over. If it is lost, run `quorate member remove \
         {member} --accept-lost-data`"
    )]
    MayHaveWrites { member: String, keyspace: String },
}

impl<'a> Removal<'a> {
    #[must_use]
    pub fn new(cluster: &'a Cluster<'a>, id: NodeId) -> Self {
        let remaining = cluster.metadata.default_voters().filter(|voter| *voter != id).collect();
        Removal { cluster, id, remaining: Configuration::of_voters(remaining) }
    }

    fn responds(&self, id: NodeId) -> bool {
        self.cluster.liveness.responds(id)
    }

    /// `is_forced` skips the check of shards, but not that of the whole cluster. Only a replaced
    /// member needs a `survey`.
    ///
    /// # Errors
    /// [`RemovalRefusal`] if too few replicas would remain.
    pub fn check(&self, survey: &Survey, is_forced: bool) -> Result<(), RemovalRefusal> {
        let is_voter = self.cluster.metadata.voters().any(|voter| voter == self.id);
        if is_voter && !self.remaining.has_quorum(|voter| self.responds(voter)) {
            return Err(RemovalRefusal::NoMajority);
        }
        if is_forced {
            return Ok(());
        }

        // A replaced member is listed as a learner, but shards can still have it as a voter. An
        // operator gives up writes without a leader separately: see `risk_of_lost_writes`.
        if self.cluster.metadata.is_replaced(self.id)
            && need_for(self.cluster, survey, Disk::Of(self.id))
                .is_some_and(|need| !matches!(need, Need::Writes(_)))
        {
            return Err(RemovalRefusal::DiskNeeded { member: self.cluster.name_of(self.id) });
        }

        let mut affected = Vec::new();
        let mut silent = BTreeSet::new();
        let mut copying = None;
        let declarations = &self.cluster.declarations;
        // A deleted keyspace counts, because it can be restored.
        for declared in declarations.hosted() {
            let mut numbers = Vec::new();
            for number in declared.shard_map().numbers.iter() {
                let group = declared.id.shard(number);
                let lacking = match declared.level {
                    Level::Eventual => self.lacks_writers(group, declared.writes),
                    Level::Linearizable | Level::Sequential if is_voter => self.lacks_voters(group),
                    Level::Causal | Level::Linearizable | Level::Sequential => None,
                };
                match lacking {
                    Some(nodes) if nodes.is_empty() => copying = Some(declared),
                    Some(nodes) => {
                        numbers.push(number);
                        silent.extend(nodes);
                    }
                    None => {}
                }
            }

            if !numbers.is_empty() {
                let is_deleted = declarations.get(&declared.name) != Some(declared);
                let state = if is_deleted { "the deleted " } else { "" };
                affected.push(format!("{state}{}", describe(declared, &numbers)));
            }
        }

        if !affected.is_empty() {
            return Err(RemovalRefusal::TooFewReplicas {
                member: self.cluster.name_of(self.id),
                shards: affected.join(", "),
                silent: self.cluster.names_of(silent),
            });
        }
        match copying {
            Some(keyspace) => Err(RemovalRefusal::StillCopying { keyspace: keyspace.name.clone() }),
            None => Ok(()),
        }
    }

    /// The refusal for a member that does not respond, if it can have acknowledged a write alone,
    /// or only with replaced members.
    #[must_use]
    pub fn risk_of_lost_writes(&self) -> Option<RemovalRefusal> {
        let metadata = &self.cluster.metadata;
        let is_intact = |other| !metadata.is_replaced(other);
        let writes_alone = |keyspace: &&Keyspace| {
            let is_at_risk =
                |shard| may_have_only_copy(metadata, keyspace, shard, self.id, &is_intact);
            keyspace.shards().into_iter().any(is_at_risk)
        };
        let keyspace = self.cluster.declarations.hosted().find(writes_alone)?.name.clone();
        Some(RemovalRefusal::MayHaveWrites { member: self.cluster.name_of(self.id), keyspace })
    }

    /// If a shard with a leader would have no majority: its other voters that do not respond. There
    /// are none if the shard only waits for new members. They get their vote in a shard when they
    /// have copied it.
    fn lacks_voters(&self, group: GroupId) -> Option<Vec<NodeId>> {
        let list = &self.cluster.metadata;
        let known = &(self.cluster.configuration)(group);
        let stays = |voter| {
            self.responds(voter)
                && voter != self.id
                && list.present.get(&voter).is_some_and(|member| !member.is_learner)
        };
        let Some(placement) = list.placement(group) else {
            return (!self.remaining.has_quorum(|voter| stays(voter) && known.is_voter(voter)))
                .then(Vec::new);
        };
        if known.voters().is_empty() && list.dead.contains(&self.id) {
            // The shard has no leader, so it may not have left the dead members.
            return Some(list.dead.iter().copied().collect());
        }
        // A node without a copy learns the voters only from the leader.
        let placed = Configuration::of_voters(placement.nodes.iter().copied().collect());
        let members = if known.voters().is_empty() { &placed } else { known };
        let is_last = matches!(self.remaining.voters(), [last] if members.is_voter(*last));
        // The data moves to other members later. Until then, the members that have it must be
        // enough.
        let is_lacking = members.is_voter(self.id) && !members.has_quorum(stays) && !is_last;
        is_lacking.then(|| self.silent(members.all_voters()))
    }

    /// If a shard of an eventual keyspace would not reach its write quorum: its other replicas that
    /// do not respond.
    fn lacks_writers(&self, group: GroupId, writes: Option<u8>) -> Option<Vec<NodeId>> {
        let list = &self.cluster.metadata;
        let current = &list.replicas.get(&group)?.replicas.current;
        let others =
            current.keys().copied().filter(|id| *id != self.id && list.present.contains_key(id));
        let count = others.clone().count();
        let silent = self.silent(others);
        let needed = count.min(writes.unwrap_or(DEFAULT_WRITE_QUORUM).into());
        (current.contains_key(&self.id) && count - silent.len() < needed).then_some(silent)
    }

    fn silent(&self, nodes: impl Iterator<Item = NodeId>) -> Vec<NodeId> {
        nodes.filter(|node| *node != self.id && !self.responds(*node)).collect()
    }
}

/// Names these shards of a keyspace.
fn describe(keyspace: &Keyspace, numbers: &[usize]) -> String {
    let name = &keyspace.name;
    let shown: Vec<String> = numbers.iter().take(SHARDS_SHOWN).map(usize::to_string).collect();
    let shown = shown.join(", ");
    match numbers.len() {
        _ if !keyspace.is_sharded() => format!("keyspace {name:?}"),
        1 => format!("keyspace {name:?} (shard {shown})"),
        ..=SHARDS_SHOWN => format!("keyspace {name:?} (shards {shown})"),
        count => format!("keyspace {name:?} (shards {shown} and {} more)", count - SHARDS_SHOWN),
    }
}

#[cfg(test)]
mod tests {
    use super::{Cluster, Configuration, GroupId, NodeId, Removal};
    use crate::Liveness;
    use quorate_membership::{ClusterMetadata, GroupPlacement, InitialVoters, Member};
    use quorate_node::declaration::Declarations;

    const LED: GroupId = GroupId(256);
    const EVENTUAL: GroupId = GroupId(1 << 20);

    fn cluster<'a>(
        list: ClusterMetadata,
        down: &[u64],
        configuration: &'a dyn Fn(GroupId) -> Configuration,
    ) -> Cluster<'a> {
        let connected = (1..=7).filter(|id| !down.contains(id)).map(NodeId).collect();
        Cluster {
            me: NodeId(7),
            metadata: list.into(),
            declarations: Default::default(),
            in_force: 0,
            leads: true,
            liveness: Liveness::new(NodeId(7), &connected, &[].into()),
            unix_ms: 0,
            rooms: Default::default(),
            has_backup: false,
            configuration,
        }
    }

    /// The silent replicas that keep `id` from being removed. Nodes 1 to 3 of seven keep the
    /// shards.
    fn lacking(id: u64, down: &[u64], known: &[u64], writes: u8) -> [Option<Vec<u64>>; 2] {
        let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
        let mut list = ClusterMetadata::of((1..=7).map(|id| Member::new(NodeId(id), "n", "")), 1);
        let voters = ids(&[1, 2, 3]);
        let leader = NodeId(1);
        list.start_replicas(&[EVENTUAL], &voters, Some(3));
        let placement = Some(GroupPlacement {
            replication_factor: 3,
            nodes: voters.iter().copied().collect(),
            learners: [].into(),
            leader,
        });
        list.groups.insert(LED, InitialVoters { first_candidate: leader, voters, placement });
        let configuration = |_| Configuration::of_voters(ids(known));
        let cluster = cluster(list, down, &configuration);
        let removal = Removal::new(&cluster, NodeId(id));
        let voters = removal.lacks_voters(LED);
        [voters, removal.lacks_writers(EVENTUAL, Some(writes))]
            .map(|nodes| nodes.map(|nodes| nodes.iter().map(|node| node.0).collect()))
    }

    #[test]
    fn each_shard_keeps_enough_replicas_that_respond() {
        let fine = [None, None];
        let needs_two = [Some(vec![2]), Some(vec![2])];
        for known in [&[1, 2, 3][..], &[]] {
            assert_eq!(lacking(1, &[], known, 2), fine);
            assert_eq!(lacking(1, &[1, 4], known, 2), fine);
            assert_eq!(lacking(4, &[1, 2], known, 2), fine, "it has no copy");
            assert_eq!(lacking(1, &[2], known, 2), needs_two);
            assert_eq!(lacking(1, &[1, 2], known, 2), needs_two, "it could never be started again");
            assert_eq!(lacking(1, &[2], known, 1), [Some(vec![2]), None]);
            assert_eq!(lacking(1, &[], known, 3), fine, "two replicas are all that is left");
        }
        assert_eq!(lacking(1, &[], &[1, 2], 2), [Some(vec![]), None], "3 is still copying");
    }

    #[test]
    fn a_replica_that_joins_or_leaves_may_have_the_only_copy_of_a_write() {
        let file =
            r#"keyspace = [{ name = "carts", level = "causal", data = "redis", select = 1 }]"#;
        let declarations = Declarations::parse(file).unwrap();
        let shard = declarations.get("carts").unwrap().id.shard(0);
        let mut list = ClusterMetadata::of((1..=7).map(|id| Member::new(NodeId(id), "n", "")), 1);
        list.start_replicas(&[shard], &[1, 2, 3].map(NodeId), Some(3));
        list.replicas.get_mut(&shard).unwrap().move_to(&[2, 3, 4].map(NodeId).into(), |_| false);
        let configuration = |_| Configuration::of_voters(vec![NodeId(7)]);
        let cluster =
            Cluster { declarations: declarations.into(), ..cluster(list, &[], &configuration) };
        let is_at_risk =
            |id: &u64| Removal::new(&cluster, NodeId(*id)).risk_of_lost_writes().is_some();
        assert_eq!((1..=7).filter(is_at_risk).collect::<Vec<_>>(), [1, 2, 3, 4]);
    }
}
