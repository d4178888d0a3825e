//! Writes the changes of all groups to the log with one sync.
//!
//! **Invariant:** a message that promises durability leaves only after the sync of its write.
//! Entries are deleted only after that sync, too.

use crate::log::Log;
use quorate_consensus::raft::{LogWrite, Retention, WriteId};
use quorate_node::PeerMessage;
use quorate_storage::WalError;
use quorate_types::{GroupId, LogIndex, NodeId};
use std::collections::BTreeMap;

/// One change of the log.
#[derive(Clone, Debug)]
pub enum LogChange {
    /// [`quorate_node::Effect::Append`].
    Append { group: GroupId, write: WriteId, log: LogWrite, then: Vec<(NodeId, PeerMessage)> },
    /// [`quorate_node::Effect::RecordCommit`].
    RecordCommit { group: GroupId, index: LogIndex },
    /// [`quorate_node::Effect::CompactLog`].
    Compact { group: GroupId, upto: LogIndex, retention: Retention },
    /// The group is closed, and none of its entries is needed any more.
    Forget { group: GroupId },
}

/// What a batch has made durable for one group.
#[derive(Default, Debug)]
pub struct Durable {
    /// The newest write, for [`quorate_node::Input::Persisted`].
    pub write: WriteId,
    /// The messages that have waited for the writes, without those that a later one replaces.
    pub then: Vec<(NodeId, GroupId, PeerMessage)>,
}

/// Follows the steps of [`Log::write_batch`]. A batch without an append needs no sync, and calls
/// nothing.
pub trait BatchObserver {
    fn on_sync_begun(&mut self) {}

    /// The appends are durable. Deletions follow, so clients do not wait for them.
    fn on_synced(&mut self, groups: BTreeMap<GroupId, Durable>);
}

impl Log {
    /// Makes these changes, and syncs at most once.
    ///
    /// # Errors
    /// [`WalError`]; the log takes no more writes. Only what `observer` has got is known to be
    /// durable.
    pub fn write_batch(
        &mut self,
        changes: Vec<LogChange>,
        observer: &mut dyn BatchObserver,
    ) -> Result<(), WalError> {
        let mut groups: BTreeMap<GroupId, Durable> = BTreeMap::new();
        let mut compactions = Vec::new();
        let mut forgotten = Vec::new();
        for change in changes {
            match change {
                LogChange::Append { group, write, log, then } => {
                    self.append(group, &log)?;
                    let durable = groups.entry(group).or_default();
                    durable.write = write;
                    for (to, message) in then {
                        durable.then.retain(|(other, _, earlier)| {
                            *other != to || !message.replaces(earlier)
                        });
                        durable.then.push((to, group, message));
                    }
                }
                LogChange::RecordCommit { group, index } => self.record_commit(group, index)?,
                LogChange::Compact { group, upto, retention } => {
                    compactions.push((group, upto, retention));
                }
                LogChange::Forget { group } => forgotten.push(group),
            }
        }
        if !groups.is_empty() {
            observer.on_sync_begun();
            self.sync()?;
            observer.on_synced(groups);
        }
        for (group, upto, retention) in compactions {
            self.compact(group, upto, retention)?;
        }
        forgotten.into_iter().try_for_each(|group| self.forget(group))
    }
}
