//! The methods for all calls.

use crate::snapshot::SnapshotOptions;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::mvccpb::KeyValue;
use tonic::Request;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;

use crate::call::{Core, Rpc};
use crate::leaderboard::Leaderboard;
use crate::pb::auth_client::AuthClient;
use crate::pb::cluster_client::ClusterClient;
use crate::pb::kv_client::KvClient;
use crate::pb::lease_client::LeaseClient;
use crate::pb::maintenance_client::MaintenanceClient;
use crate::{
    Config, Counted, Error, Guard, KeepAlive, Keys, Keyspace, SnapshotStream, Txn, WatchOptions,
    Watcher, pb, rate_limit,
};

/// A client of one cluster. Clones share its connections.
///
/// Every method fails with [`Error::Unavailable`] or [`Error::Refused`] when nothing was changed,
/// and a method that writes fails with [`Error::OutcomeUnknown`] when that is not known.
#[derive(Clone)]
pub struct Client {
    core: Arc<Core>,
}

/// A call in progress. Its code is compiled once, here, and not again in every program that makes
/// the call.
pub type CallFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, Error>> + Send + 'a>>;

/// A unary call: the client type and the method that sends it. `member` is an option that etcd
/// ignores.
macro_rules! unary {
    ($self:ident, $call:expr, $client:ident.$method:ident($request:expr), member: $option:expr) => {{
        let option = MetadataValue::try_from($option).expect("it is ASCII");
        Box::pin($self.core.call(
            $call,
            $request,
            move |channel: Channel, mut request: Request<_>| {
                request.metadata_mut().insert("quorate-member", option.clone());
                async { $client::new(channel).$method(request).await }
            },
        ))
    }};
    ($self:ident, $call:expr, $client:ident.$method:ident($request:expr)) => {
        Box::pin($self.core.call($call, $request, async |channel: Channel, request: Request<_>| {
            // A large response must not turn a successful write into an error.
            $client::new(channel).max_decoding_message_size(usize::MAX).$method(request).await
        }))
    };
}

/// The calls of the Auth service, which take etcd's messages.
macro_rules! auth_calls {
    ($($(#[$doc:meta])* $kind:ident $method:ident($request:ident) -> $response:ident;)*) => {
        impl Client {$(
            $(#[$doc])*
            pub fn $method(&self, request: pb::$request) -> CallFuture<'_, pb::$response> {
                unary!(self, Rpc::$kind(stringify!($method)), AuthClient.$method(request))
            }
        )*}
    };
}

auth_calls! {
    /// Enables access control. The user `root` must have the role `root`.
    write_once auth_enable(AuthEnableRequest) -> AuthEnableResponse;
    write_once auth_disable(AuthDisableRequest) -> AuthDisableResponse;
    /// Adds a user without roles. Its password counts once access control is enabled.
    write_once user_add(AuthUserAddRequest) -> AuthUserAddResponse;
    /// Deletes a user.
    write_once user_delete(AuthUserDeleteRequest) -> AuthUserDeleteResponse;
    /// Changes a password, and ends the logins with the old one.
    write_once user_change_password(AuthUserChangePasswordRequest) -> AuthUserChangePasswordResponse;
    /// Gives a user a role.
    write_once user_grant_role(AuthUserGrantRoleRequest) -> AuthUserGrantRoleResponse;
    /// Takes a role from a user.
    write_once user_revoke_role(AuthUserRevokeRoleRequest) -> AuthUserRevokeRoleResponse;
    /// Replaces the home keyspaces of a user. etcd does not have this call.
    write_once user_add_password(AuthUserChangePasswordRequest) -> AuthChangeResponse;
    write_once user_remove_old_password(AuthUserRemoveOldPasswordRequest) -> AuthChangeResponse;
    write_once user_set_homes(AuthUserSetHomesRequest) -> AuthChangeResponse;
    /// The roles and the homes of a user.
    read user_get(AuthUserGetRequest) -> AuthUserGetResponse;
    /// The names of all users.
    read user_list(AuthUserListRequest) -> AuthUserListResponse;
    /// Adds a role without permissions.
    write_once role_add(AuthRoleAddRequest) -> AuthRoleAddResponse;
    /// Deletes a role, and takes it from all users.
    write_once role_delete(AuthRoleDeleteRequest) -> AuthRoleDeleteResponse;
    /// Adds a permission for the home keyspaces of the users of a role.
    write_once role_grant_permission(AuthRoleGrantPermissionRequest) -> AuthRoleGrantPermissionResponse;
    /// Removes such a permission.
    write_once role_revoke_permission(AuthRoleRevokePermissionRequest) -> AuthRoleRevokePermissionResponse;
    /// Adds a permission that names its keyspace. etcd does not have this call.
    write_once role_grant_keyspace(AuthRoleKeyspaceRequest) -> AuthChangeResponse;
    /// Removes such a permission.
    write_once role_revoke_keyspace(AuthRoleKeyspaceRequest) -> AuthChangeResponse;
    /// The permissions of a role.
    read role_get(AuthRoleGetRequest) -> AuthRoleGetResponse;
    /// The names of all roles.
    read role_list(AuthRoleListRequest) -> AuthRoleListResponse;
}

impl Client {
    /// Creates a client. It connects with its first call.
    ///
    /// # Errors
    /// If there is no endpoint, or one of them is invalid.
    pub fn connect(config: Config) -> Result<Self, Error> {
        Ok(Client { core: Arc::new(Core::new(config)?) })
    }

    /// The newest session token, to continue the session in another process.
    #[must_use]
    pub fn session(&self) -> Option<String> {
        self.core.session()
    }

    /// Logs in, if there is a user, and returns the token, for HTTP requests beside gRPC.
    pub async fn login_token(&self) -> Result<Option<String>, Error> {
        self.core.login_token().await
    }

    /// Reads one key; linearizable.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<KeyValue>, Error> {
        let request = pb::RangeRequest { key: key.into(), ..Default::default() };
        Ok(self.range(request).await?.kvs.pop())
    }

    /// Reads keys, with all of the protocol's options.
    pub fn range(&self, request: pb::RangeRequest) -> CallFuture<'_, pb::RangeResponse> {
        unary!(self, Rpc::read("get"), KvClient.range(request))
    }

    /// Writes one key.
    pub async fn put(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
    ) -> Result<pb::PutResponse, Error> {
        self.put_with(pb::PutRequest { key: key.into(), value: value.into(), ..Default::default() })
            .await
    }

    /// Writes one key, with all of the protocol's options.
    pub fn put_with(&self, request: pb::PutRequest) -> CallFuture<'_, pb::PutResponse> {
        unary!(self, Rpc::write("put"), KvClient.put(request))
    }

    pub async fn delete(&self, keys: impl Into<Keys>) -> Result<pb::DeleteRangeResponse, Error> {
        let Keys { key, range_end } = keys.into();
        self.delete_with(pb::DeleteRangeRequest { key, range_end, ..Default::default() }).await
    }

    /// Deletes keys, with all of the protocol's options.
    pub fn delete_with(
        &self,
        request: pb::DeleteRangeRequest,
    ) -> CallFuture<'_, pb::DeleteRangeResponse> {
        unary!(self, Rpc::write("delete"), KvClient.delete_range(request))
    }

    /// Executes a transaction. If it only reads, it is repeated like any read.
    pub fn txn(&self, txn: Txn) -> CallFuture<'_, pb::TxnResponse> {
        let call = if txn.only_reads() { Rpc::read("txn") } else { Rpc::write("txn") };
        unary!(self, call, KvClient.txn(pb::TxnRequest::from(txn)))
    }

    /// Compacts the history before `revision`. With `physical`, waits until the space is free.
    pub fn compact(&self, revision: i64, physical: bool) -> CallFuture<'_, pb::CompactionResponse> {
        unary!(
            self,
            Rpc::write("compact"),
            KvClient.compact(pb::CompactionRequest { revision, physical })
        )
    }

    /// Watches keys. Nothing is sent before you call [`Watcher::next`].
    pub fn watch(&self, keys: impl Into<Keys>, options: WatchOptions) -> Watcher {
        Watcher::new(Arc::clone(&self.core), keys.into(), options)
    }

    /// Grants a lease of `ttl_s` seconds. The server may choose a longer time. With an `id` of 0,
    /// it chooses the id.
    pub fn lease_grant(&self, ttl_s: i64, id: i64) -> CallFuture<'_, pb::LeaseGrantResponse> {
        unary!(
            self,
            Rpc::write("lease grant"),
            LeaseClient.lease_grant(pb::LeaseGrantRequest { ttl: ttl_s, id })
        )
    }

    /// Revokes a lease and deletes its keys.
    pub fn lease_revoke(&self, id: i64) -> CallFuture<'_, pb::LeaseRevokeResponse> {
        unary!(
            self,
            Rpc::write("lease revoke"),
            LeaseClient.lease_revoke(pb::LeaseRevokeRequest { id })
        )
    }

    /// The remaining time of a lease (−1 if it does not exist), and optionally its keys.
    pub fn lease_ttl(&self, id: i64, keys: bool) -> CallFuture<'_, pb::LeaseTimeToLiveResponse> {
        let request = pb::LeaseTimeToLiveRequest { id, keys };
        unary!(self, Rpc::read("lease ttl"), LeaseClient.lease_time_to_live(request))
    }

    /// The ids of all leases.
    pub fn lease_list(&self) -> CallFuture<'_, pb::LeaseLeasesResponse> {
        unary!(self, Rpc::read("lease list"), LeaseClient.lease_leases(pb::LeaseLeasesRequest {}))
    }

    /// Keeps a lease alive as long as the caller renews it.
    #[must_use]
    pub fn keep_alive(&self, id: i64) -> KeepAlive {
        KeepAlive::new(Arc::clone(&self.core), id)
    }

    /// Waits for a lock, and holds it as long as this process renews it. If the process stops, the
    /// lock is free after `ttl`. Elections work in the same way: the holder is the leader.
    ///
    /// # Errors
    /// [`Error::LockLost`] if this process was interrupted for longer than `ttl` while it waited.
    pub async fn lock(&self, name: &str, ttl: Duration) -> Result<Guard, Error> {
        Guard::acquire(self, name, ttl).await
    }

    /// Counts a request under the rate limits of `domain`. `entries` are pairs of a key and a value
    /// that describe it, such as `("user", "ann")`. Only Quorate supports this.
    pub async fn count(&self, domain: &str, entries: &[(&str, &str)]) -> Result<Counted, Error> {
        rate_limit::count(&self.core, domain, entries).await
    }

    /// A leaderboard by its name, whether it exists or not. Only Quorate supports them.
    #[must_use]
    pub fn leaderboard(&self, name: impl Into<String>) -> Leaderboard {
        Leaderboard::new(Arc::clone(&self.core), name.into())
    }

    /// A keyspace with `data = "redis"`, whether it exists or not. Only Quorate supports them.
    #[must_use]
    pub fn keyspace(&self, name: impl Into<String>) -> Keyspace {
        Keyspace::new(Arc::clone(&self.core), name.into())
    }

    /// The status of an endpoint.
    pub fn status(&self) -> CallFuture<'_, pb::StatusResponse> {
        unary!(self, Rpc::read("status"), MaintenanceClient.status(pb::StatusRequest {}))
    }

    /// The active alarms of the keyspace.
    pub fn alarm_list(&self) -> CallFuture<'_, pb::AlarmResponse> {
        unary!(self, Rpc::read("alarm list"), MaintenanceClient.alarm(pb::AlarmRequest::default()))
    }

    /// Ends an alarm. The response lists it if it was active.
    pub fn alarm_disarm(&self, alarm: &pb::AlarmMember) -> CallFuture<'_, pb::AlarmResponse> {
        let request = pb::AlarmRequest {
            action: pb::alarm_request::AlarmAction::Deactivate.into(),
            member_id: alarm.member_id,
            alarm: alarm.alarm,
        };
        unary!(self, Rpc::write_once("alarm disarm"), MaintenanceClient.alarm(request))
    }

    /// Lets the cluster delete the responses that it keeps for [`Config::exactly_once`]. Call it
    /// before a program ends. It does nothing while a write is in progress. A later write opens a
    /// new session.
    ///
    /// # Errors
    /// As for a read. The cluster may then keep the session until newer ones replace it.
    pub fn close_write_session(&self) -> CallFuture<'_, ()> {
        Box::pin(self.core.close_session())
    }

    /// Starts a backup from the first endpoint that responds.
    ///
    /// # Errors
    pub async fn snapshot(&self) -> Result<SnapshotStream, Error> {
        self.snapshot_with(&SnapshotOptions::default()).await
    }

    /// The same with options for a keyspace with Redis data.
    ///
    /// # Errors
    /// As for [`Client::snapshot`].
    pub async fn snapshot_with(&self, options: &SnapshotOptions) -> Result<SnapshotStream, Error> {
        SnapshotStream::open(&self.core, options).await
    }

    /// The cluster's members, according to a quorum.
    pub fn member_list(&self) -> CallFuture<'_, pb::MemberListResponse> {
        let request = pb::MemberListRequest { linearizable: true };
        unary!(self, Rpc::read("member list"), ClusterClient.member_list(request))
    }

    /// The members as the node that responds knows them. This works without a quorum.
    pub fn member_list_local(&self) -> CallFuture<'_, pb::MemberListResponse> {
        let request = pb::MemberListRequest { linearizable: false };
        unary!(self, Rpc::read("member list"), ClusterClient.member_list(request))
    }

    /// The members that were removed. etcd does not keep them, and returns the present ones.
    pub fn member_list_removed(&self) -> CallFuture<'_, pb::MemberListResponse> {
        let request = pb::MemberListRequest { linearizable: true };
        unary!(self, Rpc::read("member list"), ClusterClient.member_list(request), member: "removed")
    }

    /// Removes a member even if some shards are left with too few replicas to accept writes.
    pub fn member_remove_forced(
        &self,
        id: u64,
        accept_lost_data: bool,
    ) -> CallFuture<'_, pb::MemberRemoveResponse> {
        let request = pb::MemberRemoveRequest { id, accept_lost_data };
        unary!(self, Rpc::write_once("member remove"), ClusterClient.member_remove(request), member: "force")
    }

    /// Adds a member with these peer URLs. With `is_learner`, it gets no vote until it is promoted.
    pub fn member_add(
        &self,
        peer_urls: Vec<String>,
        is_learner: bool,
    ) -> CallFuture<'_, pb::MemberAddResponse> {
        let request = pb::MemberAddRequest { peer_ur_ls: peer_urls, is_learner };
        unary!(self, Rpc::write_once("member add"), ClusterClient.member_add(request))
    }

    pub fn member_remove(
        &self,
        id: u64,
        accept_lost_data: bool,
    ) -> CallFuture<'_, pb::MemberRemoveResponse> {
        let request = pb::MemberRemoveRequest { id, accept_lost_data };
        unary!(self, Rpc::write_once("member remove"), ClusterClient.member_remove(request))
    }

    /// Changes the peer URLs of a member.
    pub fn member_update(
        &self,
        id: u64,
        peer_urls: Vec<String>,
    ) -> CallFuture<'_, pb::MemberUpdateResponse> {
        let request = pb::MemberUpdateRequest { id, peer_ur_ls: peer_urls };
        unary!(self, Rpc::write_once("member update"), ClusterClient.member_update(request))
    }

    /// Gives a learner its vote.
    pub fn member_promote(&self, id: u64) -> CallFuture<'_, pb::MemberPromoteResponse> {
        let request = pb::MemberPromoteRequest { id };
        unary!(self, Rpc::write_once("member promote"), ClusterClient.member_promote(request))
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").finish_non_exhaustive()
    }
}
