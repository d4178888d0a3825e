//! The keyspace in which the services of an HTTP request keep their records.
//!
//! As for a gRPC call, it is the one in the header `quorate-keyspace`, or else the user's home, or
//! else the default keyspace. So the sagas, idempotency keys, limits and locks of a team have their
//! own names, and count for its quota.

use crate::access::Principal;
use crate::redis::RedisSession;
use crate::requests::call::KEYSPACE;
use crate::requests::gate::{Arrival, Caller};
use crate::server::{Served, Server};
use http::request::Parts;
use quorate_http::{ErrorCode, Response, json_error};
use quorate_kv::{AlarmKind, Need};
use quorate_node::declaration::DEFAULT_KEYSPACE;
use quorate_types::Lock;
use std::sync::Arc;

/// New work leaves this share of a quota free, so that running sagas and attempts can end: a tenth.
const RESERVE_SHARE: u64 = 10;

/// The counters are in the Redis keyspace of the client, so those of another home would not be the
/// team's.
pub const FOREIGN_LIMIT: &str =
    "a user can count requests only under the limits of its own home keyspace";

/// An authenticated client in a keyspace with etcd keys that it may use.
#[derive(Clone)]
pub struct Home {
    pub server: Arc<Server>,
    pub served: Arc<Served>,
    caller: Caller,
    /// Whether the client gets this keyspace without naming it.
    pub is_own: bool,
}

/// The keyspace of a caller who names none. `None` if it has only a home with Redis data.
pub(crate) fn own_keyspace(server: &Server, principal: &Principal) -> Option<String> {
    let users = server.default_keyspace().keyspace.local_view();
    let user = principal.user(users.auth());
    let Some(user) = user.filter(|user| !user.homes.is_empty()) else {
        return Some(DEFAULT_KEYSPACE.to_owned());
    };
    let keyspaces = server.keyspaces();
    user.homes.iter().find(|name| keyspaces.contains_key(*name)).cloned()
}

impl Home {
    /// Selects the keyspace of a request, and counts the request for its quotas.
    ///
    /// # Errors
    /// The response, if the client may not use the keyspace, or is over a quota. Nothing was
    /// changed.
    pub async fn enter(caller: Caller, request: &Parts) -> Result<Home, Response> {
        let server = caller.server.clone();
        let named = request
            .headers
            .get(KEYSPACE)
            .map(|name| String::from_utf8_lossy(name.as_bytes()).into_owned());
        // This comes first, so that the response is the same whether or not the keyspace exists.
        if named.as_ref().is_some_and(|name| !caller.may(name, &[Need::Admitted])) {
            return Err(json_error(
                ErrorCode::PermissionDenied,
                "permission denied: the user may not use this keyspace",
            ));
        }
        let find = || {
            let name = named.clone().or_else(|| own_keyspace(&server, &caller.principal))?;
            server.keyspaces().get(&name).cloned()
        };
        if find().is_none() {
            // The keyspace may be newer than the catalog of this node.
            let synced = Box::pin(server.handle.sync_catalog()).await;
            synced.map_err(|failure| json_error(ErrorCode::Unavailable, &failure.to_string()))?;
        }
        let text = "the keyspace does not exist, or has Redis data. Sagas, idempotency keys, rate limits and locks need etcd keys: \
                    `quorate user show` lists the homes of a user, and `quorate keyspace list` the keyspaces";
        let served = find().ok_or_else(|| json_error(ErrorCode::KeyspaceNotFound, text))?;
        request
            .extensions
            .get()
            .into_iter()
            .for_each(|arrival: &Arrival| arrival.enter(&served.keyspace));
        server.connection.permits.hold().set_user(caller.principal.name());
        let admitted = served.keyspace.admit(&mut server.connection.permits.hold(), 1);
        if let Err(quota) = admitted {
            Box::pin(served.keyspace.pace_refusal(1)).await;
            return Err(json_error(ErrorCode::QuotaExceeded, &quota.to_string()));
        }
        let is_own =
            own_keyspace(&server, &caller.principal).as_deref() == Some(served.keyspace.name());
        Ok(Home { server, served, caller, is_own })
    }

    /// The name of the user, if access control is enabled.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        self.caller.principal.name()
    }

    /// Whether the client has these permissions in the keyspace.
    #[must_use]
    pub fn may(&self, needs: &[Need<'_>]) -> bool {
        self.caller.may(self.served.keyspace.name(), needs)
    }

    /// Checks that the keyspace has space for new work of this size.
    ///
    /// # Errors
    /// The response, if not.
    pub fn check_space(&self, len_bytes: usize) -> Result<(), Response> {
        let keyspace = &self.served.keyspace;
        let view = keyspace.local_view();
        let quota_bytes = keyspace.quota().len_bytes;
        let needed_bytes = view.used_len_bytes() + len_bytes as u64 + quota_bytes / RESERVE_SHARE;
        let is_full =
            (quota_bytes > 0 && needed_bytes > quota_bytes) || view.has_alarm(AlarmKind::NoSpace);
        if !is_full {
            return Ok(());
        }
        let text = format!(
            "the keyspace {} is almost full, and nothing was done: delete keys, keep records for a shorter time, or \
             raise its quota",
            keyspace.name()
        );
        Err(json_error(ErrorCode::OutOfSpace, &text))
    }

    /// A session in which the client's rate limits are counted.
    #[must_use]
    pub fn counter_session(&self) -> RedisSession {
        self.server.redis.service_session(&self.caller.principal, &self.server.connection)
    }
}
