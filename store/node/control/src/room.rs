//! Which members can take the data of a new keyspace, a copy or a split.
//!
//! **Problem:** all members must calculate the same placement, but each one has other reports of
//! room. **Idea:** the leader of the default keyspace logs which members are full, and the
//! placement reads only these marks.
//!
//! **Invariant:** a full member stops only the work whose shards cannot do without it.
//!
//! Source: ADR 68.

use crate::interface::Cluster;
use quorate_consensus::raft::Configuration;
use quorate_membership::MemberCommand;
use quorate_node::declaration::Keyspace;
use quorate_node::{Growth, Room};
use quorate_redis_data::ProcessMemory;
use quorate_types::{GroupId, NodeId};
use std::collections::BTreeSet;
use std::fmt;

/// A shard cannot grow, because the member with this name is full.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NoRoom(pub String);

impl fmt::Display for NoRoom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the disk of {} is almost full: free space there, and try again", self.0)
    }
}

/// The command that corrects the marks of full members, if this node leads.
pub(crate) fn mark_full(cluster: &Cluster<'_>) -> Option<MemberCommand> {
    let marked = &cluster.metadata.full;
    // Shards move to a member whose mark ends. So it must be known to have clearly more room.
    let is_ample = |id| cluster.rooms.of(id) == Room::Ample && cluster.liveness.responds(id);
    let is_full =
        |id: &NodeId| cluster.rooms.of(*id).is_full() || marked.contains(id) && !is_ample(*id);

    let ids: BTreeSet<NodeId> = cluster.metadata.present.keys().copied().filter(is_full).collect();
    (cluster.leads && ids != *marked).then_some(MemberCommand::MarkFull { ids })
}

impl Cluster<'_> {
    /// The voters that would get shards of this new keyspace. Regions can make a difference.
    pub(crate) fn receivers(&self, wanted: &Keyspace) -> Vec<NodeId> {
        let is_full = |id: &NodeId| self.rooms.of(*id).is_full() || self.metadata.full.contains(id);
        let (full, mut receivers): (Vec<NodeId>, Vec<NodeId>) =
            self.metadata.voters().partition(is_full);

        let replicas = wanted.replicas.map_or(usize::MAX, usize::from);
        let missing = replicas.saturating_sub(receivers.len());
        receivers.extend(full.into_iter().take(missing));
        receivers
    }

    /// Checks that the shards of a new keyspace could grow.
    ///
    /// # Errors
    /// [`NoRoom`].
    pub fn check_room_for(&self, wanted: &Keyspace) -> Result<(), NoRoom> {
        let replicas = Configuration::of_voters(self.receivers(wanted));
        self.check_replicas(&replicas, wanted.level.has_leader())
    }

    /// Checks that a shard may grow on the members where it belongs.
    ///
    /// # Errors
    /// [`NoRoom`].
    pub fn check_growth(&self, shard: GroupId) -> Result<(), NoRoom> {
        match self.metadata.replicas.get(&shard) {
            Some(placement) => {
                let replicas = Configuration::of_voters(placement.target.iter().copied().collect());
                self.check_replicas(&replicas, false)
            }
            None => {
                self.check_replicas(&self.metadata.configuration(shard).unwrap_or_default(), true)
            }
        }
    }

    /// As [`Cluster::check_growth`], for all shards of the keyspace with this id.
    pub(crate) fn check_keyspace_growth(&self, id: GroupId) -> Result<(), NoRoom> {
        // Jobs call this for each page of their data.
        if self.rooms.full_member().is_none() {
            return Ok(());
        }
        let entry = self.metadata.catalog.keyspaces.get(&id);
        entry
            .iter()
            .flat_map(|entry| entry.groups(id))
            .try_for_each(|shard| self.check_growth(shard))
    }

    fn check_replicas(&self, replicas: &Configuration, has_leader: bool) -> Result<(), NoRoom> {
        match self.rooms.decide(replicas, has_leader) {
            Growth::Admitted => Ok(()),
            Growth::Refused(full) => Err(NoRoom(self.name_of(full))),
        }
    }
}

/// The data that fits in 80 % of a node's `maxmemory`, and in half of its spare disk space. Caches
/// give way, so their `evictable_bytes` count as free. `None` stands for no limit.
#[must_use]
pub fn room_bytes(
    memory: Option<ProcessMemory>,
    evictable_bytes: u64,
    spare_disk_bytes: Option<u64>,
) -> u64 {
    let in_memory = memory.map(|memory| {
        (memory.max / 5 * 4).saturating_sub(memory.used.saturating_sub(evictable_bytes))
    });
    let on_disk = spare_disk_bytes.map(|spare_bytes| spare_bytes / 2);
    in_memory.into_iter().chain(on_disk).min().unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::{Cluster, Keyspace, MemberCommand, NoRoom, NodeId, Room, mark_full};
    use crate::Liveness;
    use quorate_membership::{ClusterMetadata, Member};
    use quorate_node::Rooms;
    use quorate_node::declaration::Data;
    use std::collections::BTreeSet;

    fn ids(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    /// Node 5 of five leads. The first nodes have these rooms.
    fn cluster(rooms: &[Room], marked: &[u64], silent: &[u64]) -> Cluster<'static> {
        let member = |id| Member::new(NodeId(id), &format!("n{id}"), &format!("host{id}:1"));
        let mut metadata = ClusterMetadata::of((1..=5).map(member), 7);
        metadata.full = ids(marked);
        let limited = (1..).map(NodeId).zip(rooms.iter().copied()).collect();
        Cluster {
            me: NodeId(5),
            metadata: metadata.into(),
            declarations: Default::default(),
            in_force: 0,
            leads: true,
            liveness: Liveness::new(NodeId(5), &ids(&[1, 2, 3, 4]), &ids(silent)),
            unix_ms: 0,
            rooms: Rooms { limited, ..Rooms::default() }.into(),
            has_backup: false,
            configuration: &|_| Default::default(),
        }
    }

    #[test]
    fn a_mark_ends_only_when_the_room_is_known_to_be_ample() {
        let mark = |full: &[u64]| Some(MemberCommand::MarkFull { ids: ids(full) });
        assert_eq!(mark_full(&cluster(&[Room::Full, Room::Tight], &[], &[3])), mark(&[1]));
        assert_eq!(mark_full(&cluster(&[Room::Tight], &[1, 2], &[2])), None);
        assert_eq!(mark_full(&cluster(&[], &[1], &[])), mark(&[]));
    }

    #[test]
    fn a_full_member_is_absent_while_it_pauses() {
        let absent = |full| cluster(&vec![Room::Full; full], &[], &[]).absent().count();
        assert_eq!([0, 1, 2, 3].map(absent), [0, 1, 2, 0]);
    }

    #[test]
    fn a_mark_does_not_make_a_member_absent() {
        let absent = |room| cluster(&[room], &[1], &[]).absent().count();
        assert_eq!([Room::Low, Room::Tight, Room::Recovering].map(absent), [0, 0, 1]);
    }

    #[test]
    fn a_new_keyspace_needs_room_for_a_majority_of_its_replicas() {
        let check = |full, replicas| {
            let wanted = Keyspace { replicas, ..Keyspace::plain("new", Data::Redis) };
            cluster(&vec![Room::Full; full], &[], &[]).check_room_for(&wanted)
        };
        let refused = Err(NoRoom("n1".to_owned()));
        assert_eq!([check(2, None), check(3, Some(3))], [Ok(()), Ok(())]);
        assert_eq!([check(3, None), check(4, Some(3))], [refused.clone(), refused]);
    }
}
