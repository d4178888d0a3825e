//! Whether a mistake could be undone.

use crate::cluster::Cluster;
use crate::finding::{Finding, Kind, Severity};
use crate::keyspace::Keyspace;
use crate::status::{BackupStatus, KeyspaceBackup, NodeStatus, Restorable};
use crate::text::{list, time};

/// Daily snapshots are missing after this time.
const MISSING_S: u64 = 2 * 86_400;
/// A continuous backup is behind after this time. That leaves room for an election.
const BEHIND_S: u64 = 15;

pub fn check(cluster: &Cluster<'_>, keyspaces: &[Keyspace<'_>], out: &mut Vec<Finding>) {
    if cluster.statuses.iter().all(|(_, status)| status.backup.is_none()) {
        return out.extend(missing(cluster));
    }
    out.extend(
        cluster
            .statuses
            .iter()
            .filter_map(|(name, status)| behind(name, status.unix_s, status.backup.as_ref()?)),
    );
    out.extend(
        cluster
            .statuses
            .iter()
            .find_map(|(_, status)| status.backup.as_ref()?.fork.as_deref())
            .map(forked),
    );
    let with_leader = keyspaces.iter().filter(|keyspace| keyspace.declaration.level.has_leader());
    let gaps: Vec<_> = with_leader
        .filter_map(|keyspace| {
            Some((restorable(cluster, keyspace)?.gap_end_unix_s?, keyspace.name))
        })
        .collect();
    if let Some((end_s, _)) = gaps.iter().max() {
        let problem =
            format!("The backup of {} has a gap.", list(gaps.iter().map(|(_, name)| name)));
        let finding = Finding::new(Kind::BackupGap, Severity::Note, problem)
            .since(*end_s)
            .impact("You cannot restore to a time in the gap. Earlier and later times work.");
        out.push(finding.fix("quorate backup status", "lists them"));
    }
}

/// The moments that the leaders of all shards have stored.
pub fn restorable(cluster: &Cluster<'_>, keyspace: &Keyspace<'_>) -> Option<Restorable> {
    let all = cluster
        .statuses
        .iter()
        .flat_map(|(_, status)| &status.backup)
        .flat_map(|backup| &backup.keyspaces);
    let own: Vec<&KeyspaceBackup> = all.filter(|backup| backup.name == keyspace.name).collect();
    let shards = if keyspace.declaration.level.has_leader() { keyspace.shards.len() } else { 1 };
    let both = |(left, right): (Restorable, Restorable)| Restorable {
        from_unix_s: left.from_unix_s.max(right.from_unix_s),
        until_unix_s: left.until_unix_s.min(right.until_unix_s),
        gap_end_unix_s: left.gap_end_unix_s.max(right.gap_end_unix_s),
    };
    let common = own
        .iter()
        .map(|backup| backup.restorable)
        .reduce(|left, right| left.zip(right).map(both))?;
    common.filter(|_| own.iter().map(|backup| backup.shards).sum::<usize>() >= shards)
}

fn behind(name: &str, now_s: u64, backup: &BackupStatus) -> Option<Finding> {
    let late = || backup.keyspaces.iter().filter(|backup| backup.due_unix_s + BEHIND_S < now_s);
    let last_s = late()
        .map(|backup| backup.restorable.map_or(backup.due_unix_s, |known| known.until_unix_s))
        .min();
    let cause = backup.error.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
    let problem = match last_s {
        Some(last_s) => {
            let names = list(late().map(|backup| &backup.name));
            let lag = time(now_s.saturating_sub(last_s) * 1000);
            format!("The backup of {names} on {name} is {lag} behind{cause}.")
        }
        None => backup.error.as_ref().map(|_| format!("The backup fails on {name}{cause}."))?,
    };
    let finding = Finding::new(Kind::BackupBehind, Severity::Warning, problem)
        .node(name)
        .impact("Clients are served, but the newest changes may not be restorable.");
    Some(finding.fix(
        "quorate backup status",
        format!("then check that {name} can read and write the bucket"),
    ))
}

fn forked(fork: &str) -> Finding {
    Finding::new(Kind::BackupForked, Severity::Critical, format!("The backup has two branches: {fork}."))
.impact("Each cluster restores its own data. No old object is deleted, and `restore-cluster` needs --branch.")
.fix("quorate backup disable", "in the copy; then enable the backup of the original with another path")
}

fn missing(cluster: &Cluster<'_>) -> Option<Finding> {
    let last_s = |status: &NodeStatus| status.last_backup_unix_s.unwrap_or(status.started_unix_s());
    let known: Option<Vec<u64>> =
        cluster.members.values().map(|member| member.status.map(last_s)).collect();
    let due_s = known?
        .into_iter()
        .max()?
        .checked_add(MISSING_S)
        .filter(|due_s| *due_s <= cluster.unix_s)?;
    let problem = "No node has sent a backup in the last two days.".to_owned();
    let finding = Finding::new(Kind::BackupMissing, Severity::Warning, problem)
        .since(due_s)
        .impact("After a mistake, or the loss of a majority, newer data cannot be restored.");
    Some(
        finding
            .fix("quorate backup enable s3://BUCKET/PATH", "or a directory that all nodes share"),
    )
}
