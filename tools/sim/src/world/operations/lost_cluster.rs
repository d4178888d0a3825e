//! Loses the whole cluster during its jobs, and restores it as `quorate backup restore-cluster`
//! does.
//!
//! After such a loss, only the bucket is left, as it is at that moment. A restore does not change
//! it, so the run continues, and can lose the cluster again.

use crate::violation::Invariant;
use crate::world::coverage_points as points;
use crate::world::devices::wall_clocks::true_unix_ms;
use crate::world::environment::Environment;
use crate::world::environment::timing_seed::Topic;
use crate::world::operations::restores::{
    Backups, Log, check_moment, clock_error_ms, entry_error_ms, partial_undo, policy,
};
use quorate_archive::{
    CatalogAt, Fallback, Found, Manifest, ReadError, Reader, Restored, Restorer, unfinished_job,
};
use quorate_consensus::raft::Payload;
use quorate_kv::{Command, Envelope};
use quorate_membership::{JobId, KeyspaceState, Task};
use quorate_node::declaration::{DEFAULT_GROUP, Keyspace};
use quorate_types::codec::decode_whole;
use quorate_types::{Bytes, GroupId, Rng, Time};
use std::collections::BTreeMap;
use std::time::Duration;

/// A job is a danger until the backup has its result, so also for a while after its end.
const AFTERMATH: Duration = Duration::from_millis(1_000);
/// Meanwhile, 1 of this many manifests is the last one before a loss.
const LOST_ONE_OF: u64 = 4;
/// Each loss takes about as long as a check of the backup.
const LOSSES_MAX: u64 = 16;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Work {
    Conversion(JobId),
    Copy(JobId),
    Load(JobId),
    Recovery(JobId),
    /// With the new shard.
    Split(GroupId),
    Deletion(GroupId),
}

#[derive(Default)]
pub struct Losses {
    /// When each piece of work was last seen running, or else first seen.
    seen_at: BTreeMap<Work, Time>,
    /// All manifests so far, and the newest moment of each keyspace in them.
    manifest: Manifest,
    shown_ms: BTreeMap<GroupId, i64>,
    count: u64,
}

impl Work {
    fn reach(self) {
        match self {
            Work::Conversion(_) => points::LOST_IN_CONVERSION.reach(),
            Work::Copy(_) => points::LOST_IN_COPY.reach(),
            Work::Load(_) => points::LOST_IN_LOAD.reach(),
            Work::Recovery(_) => points::LOST_IN_RECOVERY.reach(),
            Work::Split(_) => points::LOST_IN_SPLIT.reach(),
            Work::Deletion(_) => points::LOST_IN_DELETION.reach(),
        }
    }
}

impl Losses {
    /// Sometimes loses the cluster. The bucket has just got a manifest.
    pub fn check(&mut self, backups: &Backups, env: &mut Environment) {
        let work = self.recent_work(env);
        let mut rng = env.timeline.timing_seed().of(Topic::Backup, 1, env.now().0);
        if work.is_empty() || self.count == LOSSES_MAX || !rng.chance(1, LOST_ONE_OF) {
            return;
        }
        self.count += 1;
        work.into_iter().for_each(Work::reach);

        let manifest = backups.manifest();
        let restorer = Restorer { source: backups, manifest: &manifest };
        let checked = check_cluster(restorer, None, env).and_then(|()| {
            match moment_in_job(&manifest, env, &mut rng) {
                Some(at_ms) => check_cluster(restorer, Some(at_ms), env),
                None => Ok(()),
            }
        });
        if let Err(text) = checked {
            env.report_violation(
                Invariant::Backup,
                format!("After a loss of the cluster, {text}."),
            );
        }
    }

    fn recent_work(&mut self, env: &Environment) -> Vec<Work> {
        let now = env.now();
        let metadata = env.checks.members();
        let mut note = |work, is_running| {
            let at = self.seen_at.entry(work).or_insert(now);
            if is_running {
                *at = now;
            }
        };

        for (id, job) in &metadata.jobs {
            let work = match job.task {
                Task::Convert { .. } => Work::Conversion(*id),
                Task::Copy { .. } => Work::Copy(*id),
                Task::Load(_) => Work::Load(*id),
                Task::Recover { .. } => Work::Recovery(*id),
                Task::Create { .. } | Task::Replace { .. } => continue,
            };
            note(work, metadata.running_jobs().any(|(running, _)| running == *id));
        }
        for (id, entry) in &metadata.catalog.keyspaces {
            for child in entry.splits.iter() {
                note(Work::Split(id.shard(child)), entry.splitting.map(usize::from) == Some(child));
            }
            // Jobs delete keyspaces, too, but they have closed them before.
            let is_deleted = matches!(entry.state, KeyspaceState::Deleted { .. });
            if is_deleted && !entry.restrictions.stage.is_closed() {
                note(Work::Deletion(*id), false);
            }
        }

        let recent = self.seen_at.iter().filter(|(_, at)| now.since(**at) <= AFTERMATH);
        recent.map(|(work, _)| *work).collect()
    }

    /// A moment that `quorate backup status` has shown stays listed within the retention. The last
    /// manifest of a former leader counts only until the next one continues with a new snapshot, so
    /// this needs nodes that have their whole logs.
    pub fn on_manifest(&mut self, content: Bytes, has_logs: bool, env: &mut Environment) {
        let Some(error_ms) = clock_error_ms(env).filter(|_| has_logs) else { return };
        self.manifest.merge(decode_whole(content).expect("the bucket alters nothing"));
        let kept_ms = true_unix_ms(env.now()) - policy(env).keep_ms + error_ms;

        for keyspace in self.manifest.keyspaces() {
            let id = keyspace.declaration.id;
            let Some(newest_ms) = keyspace.last_moment(i64::MAX) else { continue };
            let shown_ms = self.shown_ms.insert(id, newest_ms).unwrap_or_default();
            if shown_ms >= kept_ms && newest_ms < shown_ms - error_ms {
                let at_ms = shown_ms - true_unix_ms(Time(0));
                let text = format!("The backup of keyspace {id} no longer has {at_ms} ms.");
                env.report_violation(Invariant::Backup, text);
            }
        }
    }
}

/// A listed moment just after a recent step of a job. Steps follow each other within milliseconds,
/// so the newest moment is rarely between two.
fn moment_in_job(manifest: &Manifest, env: &Environment, rng: &mut Rng) -> Option<i64> {
    const RECENT_STEPS: usize = 8;
    let default = manifest.keyspace(DEFAULT_GROUP)?;
    let steps = env.applied.get(&DEFAULT_GROUP)?.iter().rev().filter_map(|(_, entry)| {
        let Payload::Command(command) = &entry.payload else { return None };
        let Envelope { command, unix_ms, .. } = Envelope::decode(command.clone()).ok()?;
        let is_step = matches!(command, Command::Merge { .. } | Command::Members(_));
        default.moment_for(unix_ms.filter(|_| is_step)? + 1)
    });
    let mut moments: Vec<i64> = steps.take(RECENT_STEPS).collect();

    // The steps of an undo of Redis data are in other logs.
    let metadata = env.checks.members();
    if let Some(began_ms) = metadata.jobs.values().rev().find_map(|job| job.progress.unchanged_ms) {
        let later = [1, 4, 16, 64].into_iter();
        moments.extend(later.filter_map(|after_ms| default.moment_for(began_ms + after_ms)));
    }
    (!moments.is_empty()).then(|| moments[rng.below(moments.len() as u64) as usize])
}

fn check_cluster(
    restorer: Restorer<'_>,
    at_ms: Option<i64>,
    env: &Environment,
) -> Result<(), String> {
    let catalog = restorer.catalog(at_ms).map_err(|failure| failure.error.to_string())?;
    let Some(catalog) = catalog else { return Ok(()) };
    catalog.declarations.iter().try_for_each(|serving| {
        check_keyspace(restorer, &catalog, serving, at_ms, env).map_err(|text| {
            let moment = at_ms.map_or("its newest moment".to_owned(), |at_ms| {
                format!("{} ms", at_ms - true_unix_ms(Time(0)))
            });
            format!("the restore of keyspace {} to {moment} {text}", serving.name)
        })
    })
}

fn check_keyspace(
    restorer: Restorer<'_>,
    catalog: &CatalogAt,
    serving: &Keyspace,
    wanted_ms: Option<i64>,
    env: &Environment,
) -> Result<(), String> {
    let Restorer { source, manifest } = restorer;
    let mut has_read = false;
    let candidates = restorer.in_catalog(catalog, serving, wanted_ms);
    let found = restorer.restore(candidates, wanted_ms, true, &mut |keyspace, at_ms| {
        has_read = true;
        Reader::new(source, manifest, keyspace)?
            .whole_shards_at(at_ms)?
            .collect::<Result<Vec<_>, _>>()
    });
    let found = found.map_err(|failure| format!("fails: {}", failure.error))?;

    // The oracle knows the lineages from the log, not from the bucket.
    let listed_ms = |id| manifest.keyspace(id)?.last_moment(wanted_ms.unwrap_or(i64::MAX));
    let mut earlier = env.checks.catalog().shards().map(|(_, declared)| declared.newest());
    let has_moment = earlier.any(|other| {
        other.lineage() == serving.lineage()
            && other.id <= serving.id
            && listed_ms(other.id).is_some()
    });
    let Some(Found { keyspace, at_ms, content, fallbacks }) = found else {
        return if has_moment && !has_read { Err("finds nothing".to_owned()) } else { Ok(()) };
    };

    let keyspace = &keyspace.declaration;
    for fallback in &fallbacks {
        match fallback {
            Fallback::Lost(error) if error.is_damage() => return Err(format!("fails: {error}")),
            Fallback::Replaced { .. } => points::REPLACED_SHARDS_RESTORED.reach(),
            Fallback::Lost(_) | Fallback::Unfinished { .. } => {}
        }
    }
    let has_reason = fallbacks.iter().any(|fallback| {
        matches!(fallback, Fallback::Unfinished { .. } | Fallback::Lost(ReadError::TooEarly))
    });
    let is_older = |newest_ms| (keyspace.id, at_ms) < (serving.id, newest_ms);
    if listed_ms(serving.id).is_some_and(is_older) && !has_reason {
        return Err("has an older state than the backup lists".to_owned());
    }

    for (.., shard) in &content {
        if let Restored::Keys(kv) = shard
            && let Some(job) = unfinished_job(kv).expect("memory")
        {
            return Err(format!("has a part of job {job}"));
        }
    }
    if clock_error_ms(env).is_none() {
        return Ok(());
    }

    let logs = Log::of_keyspace(keyspace, env);
    if let Some(job) = partial_undo(&content, &logs) {
        return Err(format!("has a part of job {job}"));
    }
    check_moment(at_ms, entry_error_ms(keyspace, env), content, &logs)
}
