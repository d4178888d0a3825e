//! How changes of the list are encoded in the log.
//!
//! ```text
//! attributes  =  name | count, peer URL* | count, client URL* | is learner bool | version | region | weight | replaces
//! ```

use crate::catalog::{CatalogChange, CatalogEntry, KeyspaceState};
use crate::command::MemberCommand;
use crate::list::GroupPlacement;
use crate::member::Member;
use crate::usage::Usage;
use crate::version::ClusterVersion;
use quorate_types::codec::{Codec, DecodeError, Reader};
use quorate_types::{NodeId, layout};
use std::ops::RangeInclusive;

layout! {
    enum MemberCommand: "member command" {
        59 = Report { shards },
        58 = Rebalance { silent },
        61 = Add { member },
        62 = Remove { id },
        63 = Update { id, peer_urls },
        64 = Promote { id },
        65 = Publish { member },
        66 = Bootstrap { bootstrap_id, hash_secret, members, keyspaces },
        67 = Keyspaces(change),
        68 = Confirm { id, version },
        69 = Arrived { id, group, epoch },
        70 = Mark { id, is_dead },
        60 = SplitCompleted { child },
        71 = Abandon { id },
        72 = JobProgress { id, epoch, progress, advanced_s },
        73 = Lose { ids, abandons },
        74 = Backup(change),
        75 = Retire { id },
        76 = Reinstate { id },
        77 = MarkFull { ids },
    }
    struct ClusterVersion(number)
    struct Usage { len_bytes, busy_permille, hot_bucket, whole_until_unix_s }
    struct CatalogChange { version, first_candidate, keyspaces, job, members, silent }
    struct CatalogEntry {
        declaration, state, shards, splits, splitting, has_leader, is_placeable, leader_region,
        replication_factor, awaited_version, restrictions
    }
    enum KeyspaceState: "keyspace state" {
        1 = Creating,
        2 = Serving,
        3 = Deleted { until_s },
        4 = Purged,
    }
    struct GroupPlacement { replication_factor, leader, nodes, learners }
}

impl MemberCommand {
    /// The range of the first byte of encoded commands.
    pub const KINDS: RangeInclusive<u8> = 58..=77;
}

impl Codec for Member {
    fn encode(&self, out: &mut Vec<u8>) {
        self.id.encode(out);
        put_attributes(out, self);
    }

    fn decode(input: &mut Reader) -> Result<Self, DecodeError> {
        attributes(input.read()?, input)
    }
}

pub(crate) fn put_attributes(out: &mut Vec<u8>, member: &Member) {
    member.name.encode(out);
    member.peer_urls.encode(out);
    member.client_urls.encode(out);
    (member.is_learner, member.version).encode(out);
    member.region.encode(out);
    member.weight.encode(out);
    member.replaces.encode(out);
}

pub(crate) fn attributes(id: NodeId, input: &mut Reader) -> Result<Member, DecodeError> {
    let name = input.read()?;
    let peer_urls = input.read()?;
    let client_urls = input.read()?;
    let is_learner = input.read()?;
    let version = input.read()?;
    let region = input.read()?;
    let weight = input.read()?;
    let replaces = input.read()?;
    Ok(Member { id, name, peer_urls, client_urls, is_learner, version, region, weight, replaces })
}

#[cfg(test)]
mod tests {
    use crate::{
        CatalogChange, CatalogEntry, ClusterVersion, KeyspaceState, Member, MemberCommand,
    };
    use quorate_leaderless::Epoch;
    use quorate_types::codec::{Codec, decode_whole};
    use quorate_types::{GroupId, NodeId};

    fn check(command: &MemberCommand, expect: &[&[u8]]) {
        let bytes = command.encoded();
        assert_eq!(bytes, expect.concat(), "{command:?}");
        assert!(MemberCommand::KINDS.contains(&bytes[0]));
        assert_eq!(decode_whole(bytes.into()).as_ref(), Ok(command));
    }

    #[test]
    fn commands_have_these_bytes() {
        let id = NodeId(300);
        let urls = vec!["u".to_owned()];
        let member = Member {
            id,
            name: "n".to_owned(),
            peer_urls: urls.clone(),
            is_learner: true,
            version: ClusterVersion(3),
            ..Member::default()
        };
        let encoded = [0xac, 0x02, 1, b'n', 1, 1, b'u', 0, 1, 3, 0, 0, 0];
        let entry = CatalogEntry {
            splits: quorate_types::ShardSet::default(),
            splitting: None,
            restrictions: crate::Restrictions::default(),
            declaration: "d".to_owned(),
            state: KeyspaceState::Deleted { until_s: 9 },
            shards: 4,
            has_leader: true,
            is_placeable: false,
            leader_region: None,
            replication_factor: Some(3),
            awaited_version: 2,
        };
        let keyspaces = CatalogChange {
            silent: vec![NodeId(2)],
            version: 1,
            keyspaces: [(GroupId(256), entry)].into(),
            first_candidate: id,
            job: None,
            members: None,
        };
        let change =
            [1, 0xac, 0x02, 1, 0x80, 0x02, 1, b'd', 3, 9, 4, 0, 0, 0, 0, 0, 1, 0, 0, 1, 3, 2];
        // No restrictions, neither a job nor a change of members, and one silent member.
        let change = [&change[..], &[1, 0, 0, 0, 0, 0, 0, 1, 2]].concat();
        check(&MemberCommand::from(keyspaces.clone()), &[&[67], &change]);
        let bootstrap = MemberCommand::Bootstrap {
            members: vec![member.clone()],
            bootstrap_id: 7,
            hash_secret: 9,
            keyspaces: Box::new(keyspaces),
        };
        check(&bootstrap, &[&[66, 7, 9, 1], &encoded, &change]);
        check(&MemberCommand::Confirm { id, version: 5 }, &[&[68, 0xac, 0x02, 5]]);
        let arrived = MemberCommand::Arrived { group: GroupId(5), id, epoch: Epoch(7) };
        check(&arrived, &[&[69, 0xac, 0x02, 5, 7]]);
        check(&MemberCommand::Add { member: member.clone() }, &[&[61], &encoded]);
        check(&MemberCommand::Remove { id }, &[&[62, 0xac, 0x02]]);
        check(&MemberCommand::Retire { id }, &[&[75, 0xac, 0x02]]);
        check(&MemberCommand::Reinstate { id }, &[&[76, 0xac, 0x02]]);
        check(&MemberCommand::MarkFull { ids: [id].into() }, &[&[77, 1, 0xac, 0x02]]);
        check(&MemberCommand::Mark { id, is_dead: true }, &[&[70, 0xac, 0x02, 1]]);
        check(
            &MemberCommand::Lose { ids: [id].into(), abandons: true },
            &[&[73, 1, 0xac, 0x02, 1]],
        );
        check(&MemberCommand::Abandon { id }, &[&[71, 0xac, 0x02]]);
        check(&MemberCommand::Update { id, peer_urls: urls }, &[&[63, 0xac, 0x02, 1, 1, b'u']]);
        check(&MemberCommand::Promote { id }, &[&[64, 0xac, 0x02]]);
        let usage = crate::Usage {
            len_bytes: 9,
            busy_permille: 70,
            hot_bucket: Some(3),
            whole_until_unix_s: 1,
        };
        check(
            &MemberCommand::Report { shards: [(GroupId(5), usage)].into() },
            &[&[59, 1, 5, 9, 70, 1, 3, 1]],
        );
        check(&MemberCommand::Rebalance { silent: [NodeId(3)].into() }, &[&[58, 1, 3]]);
        let member = Member { region: "eu".to_owned(), weight: 2, ..member };
        let place = [2, b'e', b'u', 2];
        check(&MemberCommand::Publish { member }, &[&[65], &encoded[..10], &place, &[0]]);
    }
}
