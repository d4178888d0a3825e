//! Checks that every shard can still accept writes after a member is removed.
//!
//! A removed member never comes back. So the check also applies to a member that does not respond: a shard that has
//! lost its majority can only continue if such a member is started again.

use crate::error;
use crate::grpc::Status;
use quorate_consensus::raft::Configuration;
use quorate_driver::{Handle, MemberHealth, MemberState};
use quorate_membership::Members;
use quorate_node::declaration::{DEFAULT_WRITE_QUORUM, Keyspace, Level};
use quorate_types::{GroupId, NodeId};
use std::collections::BTreeSet;
use std::time::Duration;

/// Members that work send something at least once a second.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(3);
/// How many shards of a keyspace an error names.
const SHARDS_SHOWN: usize = 12;

/// The removal of one member.
pub(super) struct Removal<'a> {
    list: &'a Members,
    id: NodeId,
    responding: BTreeSet<NodeId>,
    /// The voters of the cluster afterward.
    remaining: Configuration,
}

impl<'a> Removal<'a> {
    pub(super) fn of(handle: &Handle, list: &'a Members, id: NodeId) -> Self {
        let mut responding = handle.connected_members();
        let health = handle.member_health();
        // The connection to a paused or unreachable machine can stay open.
        let is_dead =
            |health: &MemberHealth| health.state == MemberState::Dead && health.silence >= SILENCE_MAX;
        responding.retain(|node| !health.get(node).is_some_and(is_dead));
        Removal::new(list, id, responding)
    }

    fn new(list: &'a Members, id: NodeId, responding: BTreeSet<NodeId>) -> Self {
        let remaining = Configuration::of_voters(list.voters().filter(|voter| *voter != id).collect());
        Removal { list, id, responding, remaining }
    }

    /// `is_forced` skips the check of shards, but not that of the whole cluster.
    ///
    /// # Errors
    /// The status for the client, if too few replicas would remain.
    pub(super) fn check(&self, handle: &Handle, is_forced: bool) -> Result<(), Status> {
        let is_voter = self.list.voters().any(|voter| voter == self.id);
        if is_voter && !self.remaining.has_quorum(|voter| self.responding.contains(&voter)) {
            return Err(error::not_enough_started());
        }
        if is_forced {
            return Ok(());
        }
        let mut affected = Vec::new();
        let mut silent = BTreeSet::new();
        let mut copying = None;
        let declarations = handle.declarations();
        // A dropped keyspace counts, because it can be restored.
        for declared in declarations.hosted() {
            let Some(keyspace) = handle.hosted_keyspace(declared.id) else { continue };
            let mut numbers = Vec::new();
            for shard in keyspace.shards() {
                let number = shard.number();
                let status = shard.status().borrow().clone();
                let lacking = match declared.level {
                    Level::Causal => None,
                    Level::Eventual => self.lacks_writers(status.group, declared.writes),
                    _ => self.lacks_voters(status.group, &status.members).filter(|_| is_voter),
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
            let state = if declarations.get(&declared.name) == Some(declared) { "" } else { "the dropped " };
            affected
                .extend((!numbers.is_empty()).then(|| format!("{state}{}", describe(declared, &numbers))));
        }
        if !affected.is_empty() {
            let silent: Vec<String> = silent.into_iter().map(|id| self.name(id)).collect();
            return Err(error::too_few_replicas(&self.name(self.id), &affected, &silent));
        }
        copying.map_or(Ok(()), |keyspace| Err(error::still_copying(&keyspace.name)))
    }

    /// If a shard with a leader would have no majority: its other voters that do not respond. There are none if the
    /// shard only waits for new members. They get their vote in a shard when they have copied it.
    fn lacks_voters(&self, group: GroupId, known: &Configuration) -> Option<Vec<NodeId>> {
        let stays = |voter| self.responding.contains(&voter) && self.remaining.is_voter(voter);
        let Some(placement) = self.list.placement(group) else {
            return (!self.remaining.has_quorum(|voter| stays(voter) && known.is_voter(voter)))
                .then(Vec::new);
        };
        if known.voters().is_empty() && self.list.dead.contains(&self.id) {
            // The shard has no leader, so it may not have left the dead members.
            return Some(self.list.dead.iter().copied().collect());
        }
        // A node without a copy learns the voters only from the leader.
        let placed = Configuration::of_voters(placement.nodes.iter().copied().collect());
        let members = if known.voters().is_empty() { &placed } else { known };
        let is_last = matches!(self.remaining.voters(), [last] if members.is_voter(*last));
        // The data moves to other members later. Until then, the members that have it must be enough.
        let is_lacking = members.is_voter(self.id) && !members.has_quorum(stays) && !is_last;
        is_lacking.then(|| self.silent(members.all_voters()))
    }

    /// If a shard of an eventual keyspace would not reach its write quorum: its other replicas that do not respond.
    fn lacks_writers(&self, group: GroupId, writes: Option<u8>) -> Option<Vec<NodeId>> {
        let current = &self.list.replicas.get(&group)?.replicas.current;
        let others =
            current.keys().copied().filter(|id| *id != self.id && self.list.present.contains_key(id));
        let count = others.clone().count();
        let silent = self.silent(others);
        let needed = count.min(writes.unwrap_or(DEFAULT_WRITE_QUORUM).into());
        (current.contains_key(&self.id) && count - silent.len() < needed).then_some(silent)
    }

    fn silent(&self, nodes: impl Iterator<Item = NodeId>) -> Vec<NodeId> {
        nodes.filter(|node| *node != self.id && !self.responding.contains(node)).collect()
    }

    fn name(&self, id: NodeId) -> String {
        let member = self.list.present.get(&id).or_else(|| self.list.removed.get(&id));
        let name = member.map(|member| member.name.clone()).filter(|name| !name.is_empty());
        name.unwrap_or_else(|| format!("{:x}", id.0))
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
    use super::{Configuration, GroupId, Members, NodeId, Removal};
    use quorate_membership::{GroupPlacement, InitialVoters, Member};

    const LED: GroupId = GroupId(256);
    const EVENTUAL: GroupId = GroupId(1 << 20);

    /// The silent replicas that keep `id` from being removed. Nodes 1 to 3 of seven keep the shards.
    fn lacking(id: u64, down: &[u64], known: &[u64], writes: u8) -> [Option<Vec<u64>>; 2] {
        let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
        let mut list = Members::of((1..=7).map(|id| Member::new(NodeId(id), "n", "")), 1);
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
        let responding = (1..=7).filter(|id| !down.contains(id)).map(NodeId).collect();
        let removal = Removal::new(&list, NodeId(id), responding);
        let voters = removal.lacks_voters(LED, &Configuration::of_voters(ids(known)));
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
}
