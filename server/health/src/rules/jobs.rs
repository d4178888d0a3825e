//! Jobs that make no progress, or that load keys for a serving keyspace.

use crate::cluster::Cluster;
use crate::finding::{Finding, Kind, Severity};
use crate::keyspace::Keyspace;
use crate::status::JobStatus;
use std::collections::BTreeMap;

/// A job counts as stuck after this many seconds without progress.
const JOB_STUCK_S: u64 = 60;

pub fn check(cluster: &Cluster<'_>, _: &[Keyspace<'_>], out: &mut Vec<Finding>) {
    // A node that is behind may still have a job that has ended.
    let statuses = cluster.statuses.iter().map(|(_, status)| status);
    let newest = statuses.clone().map(|status| status.catalog_version).max();
    let mut jobs: BTreeMap<u64, &JobStatus> = BTreeMap::new();
    for job in statuses
        .filter(|status| Some(status.catalog_version) == newest)
        .flat_map(|status| &status.jobs)
    {
        let known = jobs.entry(job.id).or_insert(job);
        if job.advanced_s > known.advanced_s {
            *known = job;
        }
    }
    out.extend(jobs.values().copied().filter(|job| job.is_load).map(loading));
    let is_stuck =
        |job: &&JobStatus| job.needs_operator || cluster.unix_s >= job.advanced_s + JOB_STUCK_S;
    let stuck: Vec<&JobStatus> = jobs.into_values().filter(is_stuck).collect();
    let Some(first) = stuck.first() else { return };
    let describe = |job: &&JobStatus| {
        let note = job.note.as_ref().map(|note| format!(": {note}")).unwrap_or_default();
        format!("Job {} ({}) makes no progress{note}.", job.id, job.summary)
    };
    let problem = stuck.iter().map(describe).collect::<Vec<_>>().join(" ");
    let finding = Finding::new(Kind::JobStuck, Severity::Warning, problem)
        .since(first.advanced_s)
        .impact("Its keyspaces or members stay as they are, and no other job can change them.")
        .fix(
            format!("quorate job show {}", first.id),
            "shows what it waits for; `quorate job cancel` undoes it",
        );
    out.push(finding);
}

fn loading(job: &JobStatus) -> Finding {
    let problem = format!("Job {} ({}) has not ended.", job.id, job.summary);
    let impact = if job.is_partial {
        "Clients see partial results. Writes to the selected keys wait, unless the job only adds missing keys."
    } else {
        "Clients do not see the loaded keys yet. The job can overwrite what clients write."
    };
    Finding::new(Kind::LoadRunning, Severity::Warning, problem)
        .impact(impact)
        .fix(format!("quorate job show {} --follow", job.id), "waits for its end")
}
