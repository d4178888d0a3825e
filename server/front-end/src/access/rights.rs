//! The right that a method or a route needs. This is checked before its handler sees the request.

use crate::observe::counters::Method;
use quorate_kv::Need;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Right {
    /// Nothing.
    Open,
    /// An authenticated user. The handler checks further permissions.
    User,
    /// Like [`Right::User`], but the user must have the keyspace as a home, or a permission in it.
    Admitted,
    /// A user without a home, who may see what describes the cluster.
    Operator,
    /// Like [`Right::User`], but a login without a majority is enough.
    Observer,
    /// An owner of the keyspace.
    Owner,
    /// The root role, according to a majority.
    Root,
    /// The root role, according to this node.
    LocalRoot,
    /// The same, also with a password while there is no leader. The handler must make sure that
    /// this node has the newest users that exist.
    UnconfirmedRoot,
}

impl Right {
    pub(crate) fn needs(self) -> &'static [Need<'static>] {
        match self {
            Right::Open => &[],
            Right::User | Right::Operator | Right::Observer => &[Need::Anybody],
            Right::Admitted => &[Need::Admitted],
            Right::Owner => &[Need::Owner],
            Right::Root | Right::LocalRoot | Right::UnconfirmedRoot => &[Need::Root],
        }
    }
}

/// Methods that are not in the table need the root role.
pub fn of(method: Method) -> Right {
    match method {
        // Logging in and health checks: orchestrators have no user.
        Method::Authenticate | Method::HealthCheck | Method::HealthWatch => Right::Open,
        // Permissions depend on the keys, leases or names in the request.
        Method::Put
        | Method::Range
        | Method::RangeStream
        | Method::Txn
        | Method::DeleteRange
        | Method::Watch
        | Method::LeaseGrant
        | Method::LeaseRevoke
        | Method::LeaseKeepAlive
        | Method::LeaseTimeToLive
        | Method::LeaseLeases
        | Method::Lock
        | Method::Unlock
        | Method::Campaign
        | Method::Proclaim
        | Method::Leader
        | Method::Observe
        | Method::Resign => Right::Admitted,
        // Changing an alarm needs the root role, which is checked with the change.
        Method::Status | Method::Alarm => Right::Admitted,
        Method::MemberList | Method::UserGet | Method::RoleGet => Right::User,
        Method::ShouldRateLimit => Right::Admitted,
        Method::Compact | Method::Snapshot | Method::Hash | Method::HashKv => Right::Owner,
        _ => Right::Root,
    }
}

/// The maximum length of a method's messages, if it is less than the node's. Unauthenticated
/// clients can call these methods, and must not use up the memory for requests.
pub fn message_len_max_bytes(method: Method) -> usize {
    // A watch stream is accepted with an invalid token.
    let is_open = of(method) == Right::Open || method == Method::Watch;
    // Their lists need far more memory when they are decoded.
    let has_lists =
        matches!(method, Method::ShouldRateLimit | Method::MemberAdd | Method::MemberUpdate);
    if is_open || has_lists { 64 << 10 } else { usize::MAX }
}

#[cfg(test)]
mod tests {
    use super::{Right, of};
    use crate::observe::counters::Method;

    #[test]
    fn what_manages_the_cluster_needs_root_and_what_shows_a_whole_keyspace_its_owner() {
        let needing = |right| -> Vec<&str> {
            Method::ALL
                .iter()
                .filter(|method| of(**method) == right)
                .map(|method| method.name())
                .collect()
        };
        assert_eq!(needing(Right::Owner), ["Compact", "Hash", "HashKV", "Snapshot"]);
        let expect = [
            "MemberAdd",
            "MemberRemove",
            "MemberUpdate",
            "MemberPromote",
            "Defragment",
            "MoveLeader",
            "Downgrade",
            "AuthStatus",
            "AuthEnable",
            "AuthDisable",
            "UserAdd",
            "UserList",
            "UserDelete",
            "UserChangePassword",
            "UserGrantRole",
            "UserRevokeRole",
            "RoleAdd",
            "RoleList",
            "RoleDelete",
            "RoleGrantPermission",
            "RoleRevokePermission",
            "UserSetHomes",
            "UserAddPassword",
            "UserRemoveOldPassword",
            "RoleGrantKeyspace",
            "RoleRevokeKeyspace",
        ];
        assert_eq!(needing(Right::Root), expect);
    }
}
