//! The keyspaces that a node runs, as of one version of the catalog. All threads read it.

use crate::runtime::by_shard::ByShard;
use crate::runtime::inbox::Inbox;
use crate::runtime::shard_handle::ShardHandle;
use quorate_node::declaration::{self, Declarations};
use quorate_router::Routing;
use quorate_types::GroupId;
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

/// The part of a [`Keyspace`](crate::Keyspace) that all its copies share. It is replaced when the
/// keyspace begins to serve or gets another name.
pub(crate) struct Hosted {
    pub name: String,
    pub shards: ByShard<Arc<ShardHandle>>,
    /// What its routers share.
    pub routing: Arc<Routing>,
    /// The inboxes of `shards`. State machines reach each other through these, because a
    /// [`ShardHandle`] would let them own each other.
    pub inboxes: ByShard<Inbox>,
    /// Whether the name does not belong to this keyspace, or no longer does. It is never reset.
    is_retired: AtomicBool,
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
        Hosted { name: keyspace.name.clone(), shards, inboxes, routing, is_retired }
    }

    pub fn is_retired(&self) -> bool {
        self.is_retired.load(Ordering::SeqCst)
    }

    /// Refuses all further requests, and ends the watch streams.
    pub fn retire(&self) {
        if !self.is_retired.swap(true, Ordering::SeqCst) {
            for shard in self.shards.iter() {
                shard.group.close_streams();
            }
        }
    }
}
