//! One shard of a keyspace, and the threads that run it.

use crate::runtime::apply_thread::ApplySender;
use crate::runtime::inbox::Inbox;
use crate::runtime::shared::GroupShared;
use std::sync::Arc;

pub struct ShardHandle {
    /// The state that all threads see.
    pub group: Arc<GroupShared>,
    pub inbox: Inbox,
    pub apply: ApplySender,
}
