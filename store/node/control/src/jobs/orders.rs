//! Starts and cancels jobs. Any node can plan that, because the result is a compare-and-set.

use super::load::{may_switch, receiving};
use super::runner::change_of;
use super::transfer::check_members;
use crate::coverage_points;
use crate::interface::{Cluster, Survey};
use crate::removal::{Removal, RemovalRefusal};
use quorate_membership::{
    CatalogChange, Job, JobId, Load, Member, MemberCommand, MemberRefusal, MemberStep, MergeMode,
    Phase, Progress, RUNNING_JOBS_MAX, Task,
};
use quorate_node::declaration::{ChangeRefusal, Declarations, JobStep, Keyspace};

/// A job that runs, once `change` is committed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Started {
    pub id: JobId,
    /// `None` if the same job is running already.
    pub change: Option<CatalogChange>,
}

/// Why a job is not started or canceled. Nothing was changed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum JobRefusal {
    #[error(transparent)]
    Catalog(#[from] ChangeRefusal),
    #[error("the members cannot be changed like this: {0}")]
    Members(MemberRefusal),
    #[error("the new member cannot be removed again: {0}")]
    Removal(#[from] RemovalRefusal),
    /// The cluster lacks something that the job needs.
    #[error("{0}")]
    NotReady(String),
    #[error(
        "{RUNNING_JOBS_MAX} jobs are running: wait until one has ended, or cancel one with `quorate job cancel`"
    )]
    TooMany,
    #[error(
        "job {0} replaces a member already: wait until it has ended, or cancel it with `quorate job cancel {0}`"
    )]
    Replacing(JobId),
    #[error("there is no job {0}: `quorate job list` shows the recent ones")]
    NotFound(JobId),
    #[error("job {0} has ended, so it cannot be canceled")]
    Ended(JobId),
    #[error("job {0} has passed its commit point, so it cannot be canceled")]
    Committed(JobId),
}

/// Plans the start of a job for this user. The same task again finds the job that is running.
///
/// # Errors
/// [`JobRefusal`].
pub fn start(cluster: &Cluster<'_>, task: Task, user: &str) -> Result<Started, JobRefusal> {
    let metadata = &cluster.metadata;
    if let Some((id, _)) = metadata.running_jobs().find(|(_, job)| job.task == task) {
        return Ok(Started { id, change: None });
    }
    let id = metadata.catalog.version + 1;
    let job = Job {
        keyspaces: keyspaces_of(cluster, &task)?,
        task,
        user: user.to_owned(),
        phase: Phase::Checking,
        epoch: 0,
        runner: 0,
        hidden: None,
        progress: Progress::default(),
        started_s: cluster.unix_s(),
        advanced_s: cluster.unix_s(),
    };
    let (id, job, members) = match job.task {
        Task::Create { .. } | Task::Copy { .. } | Task::Convert { .. } | Task::Load(_) => {
            (id, job, None)
        }
        Task::Replace { .. } => replacement(cluster, id, job)?,
        Task::Recover { .. } => recovery(cluster, id, job),
    };
    // A recovery must be possible although other jobs wait for the lost nodes.
    let is_limited = !metadata.jobs.contains_key(&id) && !matches!(job.task, Task::Recover { .. });
    if is_limited && metadata.running_jobs().count() >= RUNNING_JOBS_MAX {
        return Err(JobRefusal::TooMany);
    }
    let change = CatalogChange { members, ..change_of(cluster, id, job, None)? };
    check_applies(cluster, &change)?;
    Ok(Started { id, change: Some(change) })
}

fn check_applies(cluster: &Cluster<'_>, change: &CatalogChange) -> Result<(), JobRefusal> {
    let command = MemberCommand::from(change.clone());
    command
        .validate()
        .and_then(|()| cluster.metadata.apply(&command))
        .map(drop)
        .map_err(JobRefusal::Members)
}

/// Checks what can be checked at once. Returns the keyspaces that the job holds.
fn keyspaces_of(cluster: &Cluster<'_>, task: &Task) -> Result<Vec<String>, JobRefusal> {
    if let Task::Load(load) = task {
        return keyspaces_of_load(cluster, load);
    }
    let (Task::Create { declaration }
    | Task::Copy { declaration, .. }
    | Task::Convert { declaration, .. }) = task
    else {
        return Ok(Vec::new());
    };

    let metadata = &cluster.metadata;
    let declared = Declarations::of_catalog(&metadata.catalog).map_err(ChangeRefusal::from)?;
    let keyspace = Keyspace::decode(declaration).map_err(ChangeRefusal::from)?;
    let source = match task {
        Task::Copy { from, .. } | Task::Convert { from, .. } => Some(
            declared.iter().find(|source| source.id == *from).ok_or(ChangeRefusal::Overtaken)?,
        ),
        _ => None,
    };

    let others: Vec<&Keyspace> =
        source.map_or_else(|| declared.holders_of(&keyspace).collect(), |source| vec![source]);
    let names = idle_names(cluster, &keyspace, &others)?;
    let Some(source) = source else {
        check_holders(cluster, &others)?;
        JobStep::Reserve { keyspace }.plan(metadata)?;
        return Ok(names);
    };

    let is_copy = matches!(task, Task::Copy { .. });
    if is_copy && declared.get(&keyspace.name).is_some() {
        return Err(JobRefusal::NotReady(format!(
            "keyspace \"{}\" exists, and a copy is a new keyspace: choose another name. `quorate job list` shows earlier copies",
            keyspace.name
        )));
    } else if is_copy && keyspace.has_numbers() {
        return Err(JobRefusal::NotReady(
            "a copy has no database number: leave out `select` and `other_databases`".to_owned(),
        ));
    } else if keyspace.data != source.data {
        return Err(JobRefusal::NotReady(
            "a copy has the same kind of data as its source".to_owned(),
        ));
    }

    check_members(cluster, source, &keyspace).map_err(JobRefusal::NotReady)?;
    cluster
        .check_room_for(&keyspace)
        .map_err(|refusal| JobRefusal::NotReady(refusal.to_string()))?;
    match (JobStep::Stage { from: source.id, keyspace }).plan(metadata) {
        // The job waits for it.
        Ok(_) | Err(ChangeRefusal::Splitting { .. }) => Ok(names),
        Err(refusal) => Err(refusal.into()),
    }
}

/// The names of the keyspaces of a job, if no other job holds one of them.
fn idle_names(
    cluster: &Cluster<'_>,
    subject: &Keyspace,
    others: &[&Keyspace],
) -> Result<Vec<String>, ChangeRefusal> {
    let mut names = Vec::new();
    for Keyspace { name, .. } in [subject].iter().chain(others) {
        if let Some((job, _)) = cluster.metadata.job_of(name) {
            return Err(ChangeRefusal::Busy { name: name.clone(), job });
        } else if !names.contains(name) {
            names.push(name.clone());
        }
    }
    Ok(names)
}

fn keyspaces_of_load(cluster: &Cluster<'_>, load: &Load) -> Result<Vec<String>, JobRefusal> {
    let metadata = &cluster.metadata;
    let declared = Declarations::of_catalog(&metadata.catalog).map_err(ChangeRefusal::from)?;
    let wanted = Keyspace::decode(&load.declaration).map_err(ChangeRefusal::from)?;
    let holders: Vec<&Keyspace> =
        declared.holders_of(&wanted).filter(|_| load.into.is_none()).collect();
    let names = idle_names(cluster, &wanted, &holders)?;
    check_holders(cluster, &holders)?;
    if let Some((id, merge)) = &load.into {
        // A change since the command has read the declaration must not be lost.
        if cluster.serving(*id)?.for_new_shards().encoded() != load.declaration {
            return Err(ChangeRefusal::Overtaken.into());
        } else if merge.mode == MergeMode::Missing && !wanted.level.has_leader() {
            let text = "--missing needs a keyspace with a leader: without one, another node may have the key already";
            return Err(JobRefusal::NotReady(text.to_owned()));
        } else if merge.mode == MergeMode::Import && wanted.read_only {
            return Err(JobRefusal::NotReady(format!("keyspace \"{}\" is read-only", wanted.name)));
        }
    }
    let is_staged = load.into.as_ref().is_some_and(|(_, merge)| !may_switch(merge, &wanted));
    receiving(metadata.catalog.version + 1, load, wanted, is_staged).plan(metadata)?;
    Ok(names)
}

/// Checks that the keyspaces which lose a database can be fenced.
fn check_holders(cluster: &Cluster<'_>, holders: &[&Keyspace]) -> Result<(), ChangeRefusal> {
    let silent = cluster.absent();
    let members: Vec<String> = silent.map(|id| cluster.name_of(id)).collect();
    for holder in holders {
        let name = holder.name.clone();
        if holder.splitting.is_some() {
            return Err(ChangeRefusal::Splitting { name });
        } else if !holder.level.has_leader() && !members.is_empty() {
            return Err(ChangeRefusal::Unconfirmed { name, members });
        }
    }
    Ok(())
}

type Planned = (JobId, Job, Option<MemberStep>);

/// The start adds the new member. A job for the same members gets the new options instead.
fn replacement(cluster: &Cluster<'_>, id: JobId, job: Job) -> Result<Planned, JobRefusal> {
    let Task::Replace { old, new, peer_urls, .. } = &job.task else { unreachable!("it replaces") };
    for (other, running) in cluster.metadata.running_jobs() {
        match &running.task {
            Task::Replace { old: same_old, new: same_new, .. }
                if (same_old, same_new) == (old, new) =>
            {
                // With another epoch, the report that asked for these options is void.
                let again = Job {
                    task: job.task,
                    epoch: running.epoch + 1,
                    progress: job.progress,
                    ..running.clone()
                };
                return Ok((other, again, None));
            }
            Task::Replace { old: same_old, .. } if same_old == old => {
                return Err(JobRefusal::Replacing(other));
            }
            _ => {}
        }
    }
    let member = Member { id: *new, peer_urls: peer_urls.clone(), ..Member::default() };
    let add = (!cluster.metadata.present.contains_key(new)).then_some(MemberStep::Add { member });
    Ok((id, Job { phase: Phase::Loading, ..job }, add))
}

/// The start gives up the lost members. A running recovery continues with them, too.
fn recovery(cluster: &Cluster<'_>, id: JobId, mut job: Job) -> Planned {
    let Task::Recover { lost, allows_empty } = &job.task else { unreachable!("it recovers") };
    let lose = MemberStep::Lose { ids: lost.clone(), abandons: *allows_empty };
    job.phase = Phase::Finishing;
    let mut running = cluster.metadata.running_jobs();
    match running.find(|(_, other)| matches!(other.task, Task::Recover { .. })) {
        Some((other, running)) => (
            other,
            Job { epoch: running.epoch + 1, started_s: running.started_s, ..job },
            Some(lose),
        ),
        None => (id, job, Some(lose)),
    }
}

/// Plans the change that undoes a job. `None` if it is canceled already.
///
/// # Errors
/// [`JobRefusal`].
pub fn cancel(cluster: &Cluster<'_>, id: JobId) -> Result<Option<CatalogChange>, JobRefusal> {
    let job = cluster.metadata.jobs.get(&id).ok_or(JobRefusal::NotFound(id))?;
    match job.phase {
        Phase::Canceled => return Ok(None),
        Phase::Done | Phase::Failed => return Err(JobRefusal::Ended(id)),
        Phase::Finishing => return Err(JobRefusal::Committed(id)),
        Phase::Checking | Phase::Loading | Phase::Fencing => {}
    }
    let members = match job.task {
        Task::Replace { new, .. } if cluster.metadata.present.contains_key(&new) => {
            let removal = Removal::new(cluster, new);
            removal.check(&Survey::new(), false)?;
            let is_silent = !cluster.liveness.responds(new);
            removal.risk_of_lost_writes().filter(|_| is_silent).map_or(Ok(()), Err)?;
            Some(MemberStep::Remove { id: new, abandons: false })
        }
        _ => None,
    };
    let step = job.hidden.map(|hidden| JobStep::Abandon { hidden });
    if step.is_some() {
        coverage_points::JOB_CANCELED.reach();
    }
    let progress = Progress { note: String::new(), needs_operator: false, ..job.progress.clone() };
    let canceled = Job { phase: Phase::Canceled, progress, ..job.clone() };
    let change = CatalogChange { members, ..change_of(cluster, id, canceled, step.as_ref())? };
    check_applies(cluster, &change)?;
    Ok(Some(change))
}
