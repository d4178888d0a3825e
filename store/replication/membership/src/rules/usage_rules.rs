//! Records the usage of shards in the list.
//!
//! A report moves nothing, because the other leaders may not have reported the same growth yet.
//! [`MemberCommand::Rebalance`](crate::MemberCommand::Rebalance) follows when they have.

use crate::list::ClusterMetadata;
use crate::usage::Usage;
use quorate_types::GroupId;
use std::collections::BTreeMap;

impl ClusterMetadata {
    /// Whether each shard in the keyspace of `group` has been reported. Otherwise, placement only
    /// counts them.
    pub(crate) fn is_measured(&self, group: GroupId) -> bool {
        let shards = self.groups.range(group.keyspace()..);
        let mut shards = shards.take_while(|(other, _)| other.keyspace() == group.keyspace());
        self.usage.contains_key(&group) && shards.all(|(shard, _)| self.usage.contains_key(shard))
    }

    pub(crate) fn record_usage(&mut self, shards: &BTreeMap<GroupId, Usage>) {
        for (group, usage) in shards {
            if self.placement(*group).is_some() {
                self.usage.insert(*group, *usage);
            }
        }
    }

    /// Forgets the shards that were purged since `before`, and halves those that were split.
    pub(crate) fn follow_usage(&mut self, before: &ClusterMetadata) {
        self.usage.retain(|group, _| self.groups.contains_key(group));
        for child in self.groups.keys().filter(|group| !before.groups.contains_key(group)) {
            let parent = before.groups.range(..child).next_back().map(|(parent, _)| *parent);
            if let Some(parent) = parent.filter(|parent| parent.keyspace() == child.keyspace())
                && let Some(whole) = self.usage.get(&parent)
            {
                let len_bytes = whole.len_bytes / 2;
                let busy_permille = whole.busy_permille / 2;
                let half = Usage { len_bytes, busy_permille, hot_bucket: None, ..*whole };
                self.usage.extend([(parent, half), (*child, half)]);
            }
        }
    }
}
