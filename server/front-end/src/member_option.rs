//! The metadata `quorate-member`: options of the Cluster service that etcd's messages have no fields for.

use quorate_types::NodeId;

pub const HEADER: &str = "quorate-member";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum MemberOption {
    /// `removed`: `MemberList` returns the removed members instead of the present ones.
    Removed,
    /// `force`: `MemberRemove` accepts that shards are left with too few replicas that respond.
    Force,
    /// `id=HEX`: `MemberAdd` gives the new member this id.
    Id(NodeId),
}

impl MemberOption {
    pub fn parse(value: &[u8]) -> Option<MemberOption> {
        match str::from_utf8(value).ok()? {
            "removed" => Some(MemberOption::Removed),
            "force" => Some(MemberOption::Force),
            other => {
                let id = u64::from_str_radix(other.strip_prefix("id=")?, 16).ok()?;
                (1..1 << 63).contains(&id).then_some(MemberOption::Id(NodeId(id)))
            }
        }
    }
}
