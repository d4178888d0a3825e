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
use quorate_node::declaration::{Data, Keyspace};
use quorate_node::{Growth, Room};
use quorate_types::{GroupId, NodeId};
use std::collections::BTreeSet;
use std::fmt;

/// The log entries and write buffers of a large copy.
const COPY_BUFFER_BYTES: u64 = 96 << 20;

/// A shard cannot grow, because the member with this name is full.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NoRoom {
    Disk(String),
    Memory(String),
}

impl fmt::Display for NoRoom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NoRoom::Disk(name) => {
                write!(f, "the disk of {name} is almost full: free space there, and try again")
            }
            NoRoom::Memory(name) => write!(
                f,
                "the copy does not fit into the memory of {name}: raise its --memory-limit or \
                 delete data, and try again"
            ),
        }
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
        let has_leader = !self.metadata.replicas.contains_key(&shard);
        self.check_replicas(&self.replicas_of(shard), has_leader)
    }

    /// Checks that a job may add data to the keyspace with this id: on disk, and in memory.
    pub(crate) fn check_keyspace_growth(&self, id: GroupId) -> Result<(), NoRoom> {
        // Jobs call this for each page of their data.
        if self.rooms.full_member().is_none() && self.rooms.memory.is_empty() {
            return Ok(());
        }

        let is_in_memory = self
            .declarations
            .hosted()
            .any(|keyspace| keyspace.id == id && keyspace.data == Data::Redis);
        let entry = self.metadata.catalog.keyspaces.get(&id);
        for shard in entry.iter().flat_map(|entry| entry.groups(id)) {
            self.check_growth(shard)?;
            if is_in_memory {
                self.check_memory(&self.replicas_of(shard))?;
            }
        }
        Ok(())
    }

    /// The members on which a shard belongs.
    fn replicas_of(&self, shard: GroupId) -> Configuration {
        match self.metadata.replicas.get(&shard) {
            Some(placement) => Configuration::of_voters(placement.target.iter().copied().collect()),
            None => self.metadata.configuration(shard).unwrap_or_default(),
        }
    }

    /// Unlike the writes of clients, a copy must not make a small node pause. One that pauses
    /// already gets no data.
    fn check_memory(&self, replicas: &Configuration) -> Result<(), NoRoom> {
        let full = self.rooms.memory.iter().find(|(id, room)| {
            **room >= Room::AboveLimit && replicas.contains(**id) && !self.is_paused(**id)
        });
        full.map_or(Ok(()), |(id, _)| Err(NoRoom::Memory(self.name_of(*id))))
    }

    fn check_replicas(&self, replicas: &Configuration, has_leader: bool) -> Result<(), NoRoom> {
        match self.rooms.decide(replicas, has_leader) {
            Growth::Admitted => Ok(()),
            Growth::Refused(full) => Err(NoRoom::Disk(self.name_of(full))),
        }
    }
}

/// The size of a copy that fits in this much free memory and spare disk space. It needs more than
/// its size in both. `None` stands for no limit.
#[must_use]
pub fn room_bytes(free_memory_bytes: Option<u64>, spare_disk_bytes: Option<u64>) -> u64 {
    let without_buffers = |free_bytes: u64| free_bytes - (free_bytes / 2).min(COPY_BUFFER_BYTES);
    let in_memory =
        free_memory_bytes.map(|free_bytes| without_buffers(free_bytes).min(free_bytes / 4 * 3));
    let on_disk = spare_disk_bytes.map(|spare_bytes| spare_bytes / 2);
    in_memory.into_iter().chain(on_disk).min().unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::{Cluster, Keyspace, MemberCommand, NoRoom, NodeId, Room, mark_full};
    use crate::Liveness;
    use quorate_membership::{ClusterMetadata, Member};
    use quorate_node::Rooms;
    use quorate_node::declaration::{Change, Data, Declarations};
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
    fn a_job_stops_when_its_copy_takes_a_follower_beyond_its_memory_limit() {
        let check = |data, memory| {
            let mut cluster = cluster(&[], &[], &[]);
            let (keyspaces, _) = Declarations::default().seed(&Declarations::default(), NodeId(5));
            let bootstrap = MemberCommand::Bootstrap {
                members: cluster.metadata.present.values().cloned().collect(),
                bootstrap_id: 7,
                hash_secret: 1,
                keyspaces: Box::new(keyspaces),
            };
            let list = ClusterMetadata::default().apply(&bootstrap).unwrap();
            let create = Change::Create { keyspace: Keyspace::plain("copy", data) };
            let planned = create.plan(&list, NodeId(5)).unwrap();
            let list = list.apply(&planned.change.unwrap().into()).unwrap();

            let mut rooms = Rooms::default();
            rooms.insert(NodeId(1), Room::Ample, memory);
            cluster.rooms = rooms.into();
            cluster.declarations = Declarations::of_catalog(&list.catalog).unwrap().into();
            cluster.metadata = list.into();
            cluster.check_keyspace_growth(planned.id)
        };

        for memory in [Room::AboveLimit, Room::Low] {
            assert_eq!(check(Data::Redis, memory), Err(NoRoom::Memory("n1".to_owned())));
        }
        assert_eq!(check(Data::Redis, Room::Tight), Ok(()));
        assert_eq!(check(Data::Redis, Room::Full), Ok(()), "it pauses");
        assert_eq!(check(Data::Keys, Room::Low), Ok(()), "etcd keys are on disk");
    }

    #[test]
    fn a_new_keyspace_needs_room_for_a_majority_of_its_replicas() {
        let check = |full, replicas| {
            let wanted = Keyspace { replicas, ..Keyspace::plain("new", Data::Redis) };
            cluster(&vec![Room::Full; full], &[], &[]).check_room_for(&wanted)
        };
        let refused = Err(NoRoom::Disk("n1".to_owned()));
        assert_eq!([check(2, None), check(3, Some(3))], [Ok(()), Ok(())]);
        assert_eq!([check(3, None), check(4, Some(3))], [refused.clone(), refused]);
    }
}
