//! How the list keeps the records of jobs, and applies their changes.

use crate::catalog::CatalogChange;
use crate::command::MemberRefusal;
use crate::job::{Job, JobId, MemberStep, Progress};
use crate::list::ClusterMetadata;

/// How many ended jobs are kept, and for how many seconds.
const ENDED_JOBS_MAX: usize = 128;
const ENDED_JOB_KEPT_S: u64 = 7 * 24 * 3600;

impl ClusterMetadata {
    /// The jobs that have not ended, oldest first.
    pub fn running_jobs(&self) -> impl Iterator<Item = (JobId, &Job)> {
        self.jobs.iter().filter(|(_, job)| !job.phase.has_ended()).map(|(id, job)| (*id, job))
    }

    /// The running job that holds the keyspace with this name.
    #[must_use]
    pub fn job_of(&self, keyspace: &str) -> Option<(JobId, &Job)> {
        self.running_jobs().find(|(_, job)| job.keyspaces.iter().any(|name| name == keyspace))
    }

    /// The list after a change of the catalog, of its job, and of the members that the job adds or
    /// removes.
    pub(crate) fn changed(&self, change: &CatalogChange) -> Result<ClusterMetadata, MemberRefusal> {
        let mut list = self.clone();
        list.catalog.change(change)?;
        change.job.iter().for_each(|(id, job)| list.put_job(*id, job));
        for command in change.members.iter().flat_map(MemberStep::commands) {
            list = list.apply(&command)?;
        }
        list.start_keyspaces(
            change.keyspaces.keys().copied(),
            change.first_candidate,
            &change.silent,
        );
        list.follow_usage(self);
        Ok(list)
    }

    /// Stores a new state of a job, and forgets the oldest ended ones.
    pub(crate) fn put_job(&mut self, id: JobId, job: &Job) {
        self.jobs.insert(id, job.clone());
        let is_recent =
            |other: &Job| other.advanced_s.saturating_add(ENDED_JOB_KEPT_S) > job.advanced_s;
        self.jobs.retain(|_, other| !other.phase.has_ended() || is_recent(other));
        let ended = self.jobs.iter().filter(|(_, other)| other.phase.has_ended());
        let mut ended: Vec<(u64, JobId)> =
            ended.map(|(id, other)| (other.advanced_s, *id)).collect();
        ended.sort_unstable();
        for (_, oldest) in &ended[..ended.len().saturating_sub(ENDED_JOBS_MAX)] {
            self.jobs.remove(oldest);
        }
    }

    pub(crate) fn record_progress(
        &mut self,
        id: JobId,
        epoch: u32,
        progress: &Progress,
        advanced_s: u64,
    ) {
        if let Some(job) =
            self.jobs.get_mut(&id).filter(|job| job.epoch == epoch && !job.phase.has_ended())
        {
            job.progress.clone_from(progress);
            job.advanced_s = advanced_s;
        }
    }
}
