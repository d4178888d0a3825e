//! etcd's services, one file each, and those of gRPC and Envoy.

pub mod alarm;
pub mod auth;
mod cluster;
pub mod convert;
mod downgrade;
mod election;
mod hash;
mod health;
mod kv;
mod lease;
mod lock;
mod maintenance;
mod observe;
pub mod queue;
mod range_stream;
mod rate_limit;
mod roles;
mod snapshot;
mod users;
mod watch;

pub use cluster::checked_peer_urls;

use crate::grpc::Incoming;
use crate::observe::counters::Method;
use crate::requests::response::{PendingResponse, streaming, unary};
use crate::server::Server;
use http::Request;
use std::sync::Arc;

/// Handles a call of `method`. Each arm has a separate future, only as large as that method needs.
pub fn dispatch(
    server: Arc<Server>,
    method: Method,
    request: Request<Incoming>,
) -> PendingResponse {
    match method {
        Method::Put => unary(server, method, request, kv::put),
        Method::Range => unary(server, method, request, kv::range),
        Method::Txn => unary(server, method, request, kv::txn),
        Method::DeleteRange => unary(server, method, request, kv::delete_range),
        Method::Compact => unary(server, method, request, kv::compact),
        Method::RangeStream => {
            Box::pin(streaming(server, method, request, range_stream::range_stream))
        }
        Method::Watch => Box::pin(streaming(server, method, request, watch::watch)),

        Method::LeaseGrant => unary(server, method, request, lease::grant),
        Method::LeaseRevoke => unary(server, method, request, lease::revoke),
        Method::LeaseKeepAlive => Box::pin(streaming(server, method, request, lease::keep_alive)),
        Method::LeaseTimeToLive => unary(server, method, request, lease::time_to_live),
        Method::LeaseLeases => unary(server, method, request, lease::leases),

        Method::MemberList => unary(server, method, request, cluster::member_list),
        Method::Status => unary(server, method, request, maintenance::status),
        Method::Alarm => unary(server, method, request, alarm::alarm),
        Method::Defragment => unary(server, method, request, maintenance::defragment),
        Method::MoveLeader => unary(server, method, request, maintenance::move_leader),
        Method::AuthStatus => unary(server, method, request, auth::status),
        Method::Authenticate => unary(server, method, request, auth::authenticate),
        Method::HealthCheck => unary(server, method, request, health::check),
        Method::HealthWatch => Box::pin(streaming(server, method, request, health::watch)),
        Method::ShouldRateLimit => unary(server, method, request, rate_limit::should_rate_limit),

        Method::MemberAdd => unary(server, method, request, cluster::member_add),
        Method::MemberRemove => unary(server, method, request, cluster::member_remove),
        Method::MemberUpdate => unary(server, method, request, cluster::member_update),
        Method::MemberPromote => unary(server, method, request, cluster::member_promote),

        Method::Hash => unary(server, method, request, hash::whole),
        Method::HashKv => unary(server, method, request, hash::history),
        Method::Snapshot => Box::pin(streaming(server, method, request, snapshot::snapshot)),

        Method::Lock => unary(server, method, request, lock::lock),
        Method::Unlock => unary(server, method, request, lock::unlock),
        Method::Campaign => unary(server, method, request, election::campaign),
        Method::Proclaim => unary(server, method, request, election::proclaim),
        Method::Leader => unary(server, method, request, election::leader),
        Method::Observe => Box::pin(streaming(server, method, request, observe::observe)),
        Method::Resign => unary(server, method, request, election::resign),

        Method::AuthEnable => unary(server, method, request, auth::enable),
        Method::AuthDisable => unary(server, method, request, auth::disable),

        Method::UserAdd => unary(server, method, request, users::add),
        Method::UserGet => unary(server, method, request, users::get),
        Method::UserList => unary(server, method, request, users::list),
        Method::UserDelete => unary(server, method, request, users::delete),
        Method::UserChangePassword => unary(server, method, request, users::change_password),
        Method::UserGrantRole => unary(server, method, request, users::grant_role),
        Method::UserRevokeRole => unary(server, method, request, users::revoke_role),

        Method::RoleAdd => unary(server, method, request, roles::add),
        Method::RoleGet => unary(server, method, request, roles::get),
        Method::RoleList => unary(server, method, request, roles::list),
        Method::RoleDelete => unary(server, method, request, roles::delete),
        Method::RoleGrantPermission => unary(server, method, request, roles::grant_permission),
        Method::RoleRevokePermission => unary(server, method, request, roles::revoke_permission),

        Method::UserSetHomes => unary(server, method, request, users::set_homes),
        Method::UserAddPassword => unary(server, method, request, users::add_password),
        Method::UserRemoveOldPassword => unary(server, method, request, users::remove_old_password),
        Method::RoleGrantKeyspace => unary(server, method, request, roles::grant_keyspace),
        Method::RoleRevokeKeyspace => unary(server, method, request, roles::revoke_keyspace),
        Method::Downgrade => unary(server, method, request, downgrade::downgrade),
    }
}
