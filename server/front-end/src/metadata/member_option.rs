//! The metadata `quorate-member`: options of the Cluster service that etcd's messages have no
//! fields for.

pub const HEADER: &str = "quorate-member";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum MemberOption {
    /// `removed`: `MemberList` returns the removed members instead of the present ones.
    Removed,
    /// `force`: `MemberRemove` accepts that shards are left with too few replicas that respond.
    Force,
}

impl MemberOption {
    pub fn parse(value: &[u8]) -> Option<MemberOption> {
        match str::from_utf8(value).ok()? {
            "removed" => Some(MemberOption::Removed),
            "force" => Some(MemberOption::Force),
            _ => None,
        }
    }
}
