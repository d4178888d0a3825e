//! The keyspaces that a node runs, as of one version of the catalog. All threads read it.

use crate::by_shard::ByShard;
use crate::inbox::Inbox;
use crate::shard_handle::ShardHandle;
use quorate_node::declaration::{self, Declarations};
use quorate_router::Routing;
use quorate_types::{GroupId, RequestFailure};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Clone, Default)]
pub(crate) struct Registry {
    pub declarations: Arc<Declarations>,
    /// By id, including those that serve no clients.
    pub keyspaces: BTreeMap<GroupId, Arc<Hosted>>,
    pub shards: BTreeMap<GroupId, Arc<ShardHandle>>,
}

/// A keyspace under one name.
pub(crate) struct Hosted {
    pub name: String,
    pub shards: ByShard<Arc<ShardHandle>>,
    /// What its routers share.
    pub routing: Arc<Routing>,
    /// For the machines, which must not own each other.
    pub inboxes: ByShard<Inbox>,
    /// Whether the name does not belong to this keyspace, or no longer does. This never ends.
    is_retired: AtomicBool,
    is_read_only: AtomicBool,
}

impl Hosted {
    pub fn new(
        keyspace: &declaration::Keyspace,
        is_serving: bool,
        shards: ByShard<Arc<ShardHandle>>,
        inboxes: ByShard<Inbox>,
        routing: Arc<Routing>,
    ) -> Hosted {
        let is_retired = AtomicBool::new(!is_serving);
        let is_read_only = AtomicBool::new(keyspace.read_only);
        Hosted { name: keyspace.name.clone(), shards, inboxes, routing, is_retired, is_read_only }
    }

    pub fn is_retired(&self) -> bool {
        self.is_retired.load(Ordering::SeqCst)
    }

    /// Refuses all further requests, and ends the watch streams.
    pub fn retire(&self) {
        if !self.is_retired.swap(true, Ordering::SeqCst) {
            self.shards.iter().for_each(|shard| shard.group.close_streams());
        }
    }

    pub fn set_read_only(&self, is_read_only: bool) {
        self.is_read_only.store(is_read_only, Ordering::SeqCst);
    }

    /// Checks that clients may write. A write is checked again before it is acknowledged. So once a node has confirmed
    /// that a keyspace is read-only, all writes that it ever acknowledges are in the keyspace.
    pub fn check_writable(&self) -> Result<(), RequestFailure> {
        if self.is_retired() {
            Err(RequestFailure::NoKeyspace)
        } else if self.is_read_only.load(Ordering::SeqCst) {
            Err(RequestFailure::ReadOnly)
        } else {
            Ok(())
        }
    }
}
