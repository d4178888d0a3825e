//! Removes the data of keyspaces that have been deleted for long enough.
//!
//! **Invariant:** in a cluster with a continuous backup, the data from before a conversion stays
//! until the backup has all new shards. A wall clock that jumps ahead purges nothing: the time must
//! also pass on the steady clock of the node.

use crate::interface::{Cluster, Effect, Survey};
use crate::jobs::is_backed_up;
use quorate_node::declaration::{Change, Declarations, KeyspaceState};
use quorate_types::{GroupId, Time};
use std::collections::BTreeMap;
use std::time::Duration;

/// A keyspace that is overdue by more than this when a node first sees it waits for `DOUBT`. The
/// node has been down, or it has started with a wrong clock.
const OVERDUE_S: u64 = 60;
const DOUBT: Duration = Duration::from_secs(3600);
/// A later time makes no difference, and fits in a [`Time`].
const KEPT_MAX_S: u64 = u32::MAX as u64;

#[derive(Default)]
pub(crate) struct Purges {
    /// When each deletion is due by the steady clock. A deletion is named by its keyspace and its
    /// time on the wall clock.
    due_at: BTreeMap<(GroupId, u64), Time>,
}

impl Purges {
    /// Notes new deletions, and returns the keyspaces that are due by both clocks.
    fn due(&mut self, now: Time, cluster: &Cluster<'_>) -> Vec<GroupId> {
        let known = std::mem::take(&mut self.due_at);
        for (id, entry) in &cluster.metadata.catalog.keyspaces {
            let KeyspaceState::Deleted { until_s } = entry.state else { continue };
            let left = match cluster.unix_s().saturating_sub(until_s) {
                ..=OVERDUE_S => Duration::from_secs(
                    until_s.saturating_sub(cluster.unix_s() + 1).min(KEPT_MAX_S),
                ),
                _ => DOUBT,
            };
            self.due_at
                .insert((*id, until_s), known.get(&(*id, until_s)).copied().unwrap_or(now + left));
        }
        let due = self
            .due_at
            .iter()
            .filter(|((_, until_s), at)| *until_s <= cluster.unix_s() && **at <= now);
        due.map(|((id, _), _)| *id).collect()
    }

    /// Proposes the next purge. An undeletion that comes first wins. Returns whether one waits for
    /// reports that `survey` lacks.
    pub fn step(
        &mut self,
        now: Time,
        cluster: &Cluster<'_>,
        survey: &Survey,
        out: &mut Vec<Effect>,
    ) -> bool {
        let catalog = &cluster.metadata.catalog;
        let due = self.due(now, cluster);
        if !cluster.leads || due.is_empty() {
            return false;
        }
        let Ok(declared) = Declarations::of_catalog(catalog) else { return false };
        for deleted in declared.hidden().iter().filter(|hidden| due.contains(&hidden.keyspace.id)) {
            let lineage = deleted.keyspace.lineage();
            let successor = declared.iter().find(|serving| serving.lineage() == lineage);
            if successor.is_none_or(|successor| is_backed_up(cluster, survey, successor)) {
                let planned =
                    Change::Purge { id: deleted.keyspace.id }.plan(&cluster.metadata, cluster.me);
                // A job can hold its name.
                let Some(change) = planned.ok().and_then(|planned| planned.change) else {
                    continue;
                };
                out.push(Effect::Propose { command: change.into(), notice: None });
                return false;
            }
        }
        cluster.has_backup
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Liveness, Report};
    use quorate_membership::{CatalogChange, ClusterMetadata};
    use quorate_node::declaration::{JobStep, Keyspace};
    use quorate_types::NodeId;

    const ME: NodeId = NodeId(1);

    /// The metadata after a conversion to two shards, and these shards. The old data is due at
    /// second 100.
    fn converted() -> (ClusterMetadata, Vec<GroupId>) {
        let file = "[[keyspace]]\nname = 'a'\nlevel = 'linearizable'\ndata = 'redis'";
        let (first, _): (CatalogChange, _) =
            Declarations::default().seed(&Declarations::parse(file).unwrap(), ME);
        let mut metadata = ClusterMetadata::of_backup(&first).unwrap();
        let serving = |metadata: &ClusterMetadata| {
            Declarations::of_catalog(&metadata.catalog).unwrap().get("a").unwrap().clone()
        };
        let source = serving(&metadata);
        let keyspace = Keyspace { shards: Some(2), ..source.clone() }.converting(&source).unwrap();
        let mut take = |step: JobStep| {
            let entries = step.plan(&metadata).unwrap();
            let subject = entries[0].0;
            metadata.catalog.keyspaces.extend(entries);
            subject
        };
        let hidden = take(JobStep::Stage { from: source.id, keyspace: keyspace.clone() });
        take(JobStep::Fence { from: source.id });
        take(JobStep::Replace { hidden, keyspace, until_s: 100 });
        let shards = serving(&metadata).shards();
        (metadata, shards)
    }

    #[test]
    fn replaced_data_stays_until_both_clocks_agree_and_the_backup_has_all_new_shards() {
        let (metadata, shards) = converted();
        let mut purges = Purges::default();
        let mut check =
            |(ran_s, unix_s): (u64, i64), has_backup, archived: &[GroupId], expect: &str| {
                let cluster = Cluster {
                    me: ME,
                    metadata: metadata.clone().into(),
                    declarations: Default::default(),
                    in_force: 0,
                    leads: true,
                    liveness: Liveness::new(ME, &[].into(), &[].into()),
                    unix_ms: 1000 * unix_s,
                    rooms: Default::default(),
                    has_backup,
                    configuration: &|_| Default::default(),
                };
                let archived = archived.iter().map(|shard| (*shard, 99_000)).collect();
                let report = Report { archived, ..Report::default() };
                let mut out = Vec::new();
                let waits = purges.step(
                    Time::from_millis(1000 * ran_s),
                    &cluster,
                    &[(ME, report)].into(),
                    &mut out,
                );
                assert_eq!(
                    (out.len() == 1, waits),
                    (expect == "purges", expect == "waits"),
                    "{expect}"
                );
            };
        check((0, 0), true, &shards, "keeps");
        check((1, 1_000_000), true, &shards, "keeps");
        check((100, 99), true, &shards, "keeps");
        check((100, 100), false, &[], "purges");
        check((100, 100), true, &shards[..1], "waits");
        check((100, 100), true, &shards, "purges");
    }
}
