//! Deletes the data of keyspaces that have been dropped for long enough.
//!
//! **Invariant:** in a cluster with a continuous backup, the data from before a conversion stays until the backup has
//! all new shards.

use crate::interface::{Cluster, Effect, Survey};
use quorate_node::declaration::{Change, Declarations, Hidden, KeyspaceState};
use quorate_types::GroupId;

/// Proposes the next purge. An undrop that comes first wins. Returns whether one waits for reports that `survey` lacks.
pub(crate) fn purge(cluster: &Cluster<'_>, survey: &Survey, out: &mut Vec<Effect>) -> bool {
    let catalog = &cluster.metadata.catalog;
    let is_due = |state| matches!(state, KeyspaceState::Dropped { until_s } if until_s <= cluster.unix_s);
    if !cluster.leads || !catalog.keyspaces.values().any(|entry| is_due(entry.state)) {
        return false;
    }
    let Ok(declared) = Declarations::of_catalog(catalog) else { return false };
    let is_archived = |shard: &GroupId| survey.values().any(|report| report.archived.contains(shard));
    for dropped in declared.hidden().iter().filter(|hidden| is_due(hidden.state)) {
        if !cluster.has_backup || successors(&declared, dropped).iter().all(is_archived) {
            let planned = Change::Purge { id: dropped.keyspace.id }.plan(&cluster.metadata, cluster.me);
            // A job can hold its name.
            let Some(change) = planned.ok().and_then(|planned| planned.change) else { continue };
            out.push(Effect::Propose { command: change.into(), notice: None });
            return false;
        }
    }
    cluster.has_backup
}

/// The shards that have replaced a keyspace, as a backup names them.
fn successors(declared: &Declarations, dropped: &Hidden) -> Vec<GroupId> {
    match declared.iter().find(|serving| serving.lineage() == dropped.keyspace.lineage()) {
        Some(serving) if serving.level.has_leader() => serving.shards(),
        // One snapshot has all of its shards.
        Some(serving) => vec![serving.id],
        None => Vec::new(),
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

    /// The metadata after a conversion to two shards, and these shards. The old data is due at second 100.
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
    fn replaced_data_stays_until_the_backup_has_all_new_shards() {
        let (metadata, shards) = converted();
        let check = |unix_s, has_backup, archived: &[GroupId], expect: &str| {
            let cluster = Cluster {
                me: ME,
                metadata: metadata.clone().into(),
                declarations: Default::default(),
                in_force: 0,
                leads: true,
                liveness: Liveness::new(ME, &[].into(), &[].into()),
                unix_s,
                is_disk_low: false,
                has_backup,
                configuration: &|_| Default::default(),
            };
            let report = Report { archived: archived.iter().copied().collect(), ..Report::default() };
            let mut out = Vec::new();
            let waits = purge(&cluster, &[(ME, report)].into(), &mut out);
            assert_eq!((out.len() == 1, waits), (expect == "purges", expect == "waits"), "{expect}");
        };
        check(99, true, &shards, "keeps");
        check(100, false, &[], "purges");
        check(100, true, &shards[..1], "waits");
        check(100, true, &shards, "purges");
    }
}
