//! Maps paths to calls.

use prost_reflect::{DescriptorPool, MessageDescriptor};
use quorate_front_end::counters::Method;
use quorate_proto::FILE_DESCRIPTOR_SET;
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// A call that the JSON API supports.
#[derive(Debug)]
pub(super) struct Route {
    pub(super) method: Method,
    pub(super) input: MessageDescriptor,
    pub(super) output: MessageDescriptor,
    /// Whether the request is a stream.
    pub(super) takes_stream: bool,
    /// Whether the response is a stream.
    pub(super) gives_stream: bool,
}

/// The paths after `/v3/`.
pub(crate) const PATHS: &[(&str, Method)] = &[
    ("kv/range", Method::Range),
    ("kv/put", Method::Put),
    ("kv/deleterange", Method::DeleteRange),
    ("kv/txn", Method::Txn),
    ("kv/compaction", Method::Compact),
    ("watch", Method::Watch),
    ("lease/grant", Method::LeaseGrant),
    ("lease/revoke", Method::LeaseRevoke),
    ("lease/keepalive", Method::LeaseKeepAlive),
    ("lease/timetolive", Method::LeaseTimeToLive),
    ("lease/leases", Method::LeaseLeases),
    // Older paths.
    ("kv/lease/revoke", Method::LeaseRevoke),
    ("kv/lease/timetolive", Method::LeaseTimeToLive),
    ("kv/lease/leases", Method::LeaseLeases),
    ("cluster/member/add", Method::MemberAdd),
    ("cluster/member/remove", Method::MemberRemove),
    ("cluster/member/update", Method::MemberUpdate),
    ("cluster/member/list", Method::MemberList),
    ("cluster/member/promote", Method::MemberPromote),
    ("maintenance/alarm", Method::Alarm),
    ("maintenance/status", Method::Status),
    ("maintenance/defragment", Method::Defragment),
    ("maintenance/hash", Method::Hash),
    ("maintenance/hashkv", Method::HashKv),
    ("maintenance/snapshot", Method::Snapshot),
    ("maintenance/transfer-leadership", Method::MoveLeader),
    ("maintenance/downgrade", Method::Downgrade),
    ("auth/enable", Method::AuthEnable),
    ("auth/disable", Method::AuthDisable),
    ("auth/status", Method::AuthStatus),
    ("auth/authenticate", Method::Authenticate),
    ("auth/user/add", Method::UserAdd),
    ("auth/user/get", Method::UserGet),
    ("auth/user/list", Method::UserList),
    ("auth/user/delete", Method::UserDelete),
    ("auth/user/changepw", Method::UserChangePassword),
    ("auth/user/grant", Method::UserGrantRole),
    ("auth/user/revoke", Method::UserRevokeRole),
    ("auth/role/add", Method::RoleAdd),
    ("auth/role/get", Method::RoleGet),
    ("auth/role/list", Method::RoleList),
    ("auth/role/delete", Method::RoleDelete),
    ("auth/role/grant", Method::RoleGrantPermission),
    ("auth/role/revoke", Method::RoleRevokePermission),
    // These are not in etcd.
    ("auth/user/sethomes", Method::UserSetHomes),
    ("auth/user/addpw", Method::UserAddPassword),
    ("auth/user/removeoldpw", Method::UserRemoveOldPassword),
    ("auth/role/grantkeyspace", Method::RoleGrantKeyspace),
    ("auth/role/revokekeyspace", Method::RoleRevokeKeyspace),
    ("lock/lock", Method::Lock),
    ("lock/unlock", Method::Unlock),
    ("election/campaign", Method::Campaign),
    ("election/proclaim", Method::Proclaim),
    ("election/leader", Method::Leader),
    ("election/observe", Method::Observe),
    ("election/resign", Method::Resign),
];

/// Finds the call for a path after `/v3/`.
pub(super) fn find(path: &str) -> Option<&'static Route> {
    static ROUTES: LazyLock<BTreeMap<&'static str, Route>> = LazyLock::new(|| {
        let pool = DescriptorPool::decode(FILE_DESCRIPTOR_SET)
            .expect("the build has checked the definitions");
        PATHS.iter().map(|(path, method)| (*path, route(&pool, *method))).collect()
    });
    ROUTES.get(path)
}

fn route(pool: &DescriptorPool, method: Method) -> Route {
    let service = pool.get_service_by_name(method.service());
    let found = service
        .and_then(|service| service.methods().find(|candidate| candidate.name() == method.name()))
        .expect("a method that is served is defined");
    Route {
        method,
        input: found.input(),
        output: found.output(),
        takes_stream: found.is_client_streaming(),
        gives_stream: found.is_server_streaming(),
    }
}

#[cfg(test)]
mod tests {
    use super::{PATHS, find};
    use quorate_front_end::counters::Method;

    #[test]
    fn every_path_leads_to_its_call() {
        for (path, method) in PATHS {
            let route = find(path).expect("it is there");
            assert_eq!(route.method, *method, "{path}");
        }
        assert!(find("kv/get").is_none() && find("").is_none());
    }

    #[test]
    fn every_call_of_etcd_has_a_path() {
        for method in Method::ALL {
            let is_of_others =
                ["grpc.health.v1", "envoy."].iter().any(|name| method.service().starts_with(name));
            let is_of_etcd = !is_of_others && *method != Method::RangeStream;
            assert_eq!(PATHS.iter().any(|(_, routed)| routed == method), is_of_etcd, "{method:?}");
        }
    }

    #[test]
    fn streams_are_known_as_such() {
        let check = |path, takes_stream, gives_stream| {
            let route = find(path).expect("it is there");
            assert_eq!(
                (route.takes_stream, route.gives_stream),
                (takes_stream, gives_stream),
                "{path}"
            );
        };
        check("watch", true, true);
        check("lease/keepalive", true, true);
        check("maintenance/snapshot", false, true);
        check("election/observe", false, true);
        check("kv/range", false, false);
    }
}
