//! How changes of the list are encoded in the log.
//!
//! ```text
//! attributes  =  name | count, peer URL* | count, client URL* | is learner bool | version | region | weight
//!                | count, (first group | last group)*
//! ```

use crate::command::MemberCommand;
use crate::list::GroupPlacement;
use crate::member::{DeclaredGroups, Member};
use crate::version::ClusterVersion;
use quorate_types::codec::{Codec, DecodeError, Reader};
use quorate_types::layout::some;
use quorate_types::{NodeId, layout};
use std::ops::RangeInclusive;

layout! {
    enum MemberCommand: "member command" {
        61 = Add { member },
        62 = Remove { id },
        63 = Update { id, peer_urls },
        64 = Promote { id },
        65 = Publish { member },
        66 = Bootstrap { bootstrap_id, members },
        67 = StartGroups { replication_factor = None, first_candidate, voters, groups },
        68 = StartReplicas { replication_factor = None, nodes, groups },
        69 = Arrived { id, group, epoch },
        70 = StartReplicas { replication_factor as some, nodes, groups },
        71 = Abandon { id },
        72 = StartGroups { replication_factor as some, first_candidate, voters, groups },
    }
    struct ClusterVersion(number)
    struct DeclaredGroups(ranges)
    struct GroupPlacement { replication_factor, leader, nodes }
}

impl MemberCommand {
    /// The range of the first byte of encoded commands.
    pub const KINDS: RangeInclusive<u8> = 61..=72;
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
    member.groups.encode(out);
}

pub(crate) fn attributes(id: NodeId, input: &mut Reader) -> Result<Member, DecodeError> {
    let (name, peer_urls, client_urls) = (input.read()?, input.read()?, input.read()?);
    let (is_learner, version, region) = (input.read()?, input.read()?, input.read()?);
    let (weight, groups) = (input.read()?, input.read()?);
    Ok(Member { id, name, peer_urls, client_urls, is_learner, version, region, weight, groups })
}

#[cfg(test)]
mod tests {
    use crate::{ClusterVersion, Member, MemberCommand};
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
        let (id, urls) = (NodeId(300), vec!["u".to_owned()]);
        let member = Member {
            id,
            name: "n".to_owned(),
            peer_urls: urls.clone(),
            is_learner: true,
            version: ClusterVersion(3),
            ..Member::default()
        };
        let encoded = [0xac, 0x02, 1, b'n', 1, 1, b'u', 0, 1, 3, 0, 0, 0];
        let bootstrap = MemberCommand::Bootstrap { members: vec![member.clone()], bootstrap_id: 7 };
        check(&bootstrap, &[&[66, 7, 1], &encoded]);
        let start = |replication_factor| MemberCommand::StartGroups {
            groups: vec![GroupId(5), GroupId(300)],
            voters: vec![id],
            first_candidate: id,
            replication_factor,
        };
        let groups = [0xac, 0x02, 1, 0xac, 0x02, 2, 5, 0xac, 0x02];
        check(&start(None), &[&[67], &groups]);
        check(&start(Some(3)), &[&[72, 3], &groups]);
        let start = |replication_factor| MemberCommand::StartReplicas {
            groups: vec![GroupId(5)],
            nodes: vec![id],
            replication_factor,
        };
        check(&start(None), &[&[68, 1, 0xac, 0x02, 1, 5]]);
        check(&start(Some(3)), &[&[70, 3, 1, 0xac, 0x02, 1, 5]]);
        let arrived = MemberCommand::Arrived { group: GroupId(5), id, epoch: Epoch(7) };
        check(&arrived, &[&[69, 0xac, 0x02, 5, 7]]);
        check(&MemberCommand::Add { member: member.clone() }, &[&[61], &encoded]);
        check(&MemberCommand::Remove { id }, &[&[62, 0xac, 0x02]]);
        check(&MemberCommand::Abandon { id }, &[&[71, 0xac, 0x02]]);
        check(&MemberCommand::Update { id, peer_urls: urls }, &[&[63, 0xac, 0x02, 1, 1, b'u']]);
        check(&MemberCommand::Promote { id }, &[&[64, 0xac, 0x02]]);
        let groups = [1, 5, 6].map(GroupId).into_iter().collect();
        let member = Member { region: "eu".to_owned(), weight: 2, groups, ..member };
        let place = [2, b'e', b'u', 2, 2, 1, 1, 5, 6];
        check(&MemberCommand::Publish { member }, &[&[65], &encoded[..10], &place]);
    }
}
