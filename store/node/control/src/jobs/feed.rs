//! The requests of the command that sends the data of a load. Any node can plan them.
//!
//! **Invariant:** a request names its command and its attempt. One that is late reaches at most a
//! hidden keyspace that nobody will see, because a command seals no attempt in which a request has
//! had an unknown outcome.

use super::delivery::Delivery;
use super::fences::load_quorum;
use super::load::is_staged;
use super::restore::rows_of;
use super::runner::{change_of, undoing};
use super::stop::Stop;
use crate::interface::{Cluster, Work};
use quorate_kv::{Command, Copied, KeyValue};
use quorate_membership::{
    CatalogChange, Job, JobId, Load, MemberCommand, Phase, Progress, Sealed, Task,
};
use quorate_node::Quorum;
use quorate_node::declaration::{DATABASES_MAX, Data, Keyspace};
use quorate_redis_data::transfer::{Counts, TransferRequest, Values};
use quorate_types::{GroupId, layout};

#[derive(Clone, PartialEq, Debug)]
pub struct FeedRequest {
    /// As [`Load::token`] and [`Job::epoch`].
    pub token: u64,
    pub epoch: u32,
    pub feed: Feed,
}

/// All but `Values` with effects and `Pairs` can be repeated.
#[derive(Clone, PartialEq, Debug)]
pub enum Feed {
    /// Loads Redis data, or compares it.
    Values(Values),
    /// Loads etcd keys.
    Pairs(Copied),
    /// Compares etcd keys.
    Check(Vec<KeyValue>),
    /// Says that the command still runs, and how many keys it has.
    Progress { keys: u64, loaded: u64, compared: u64 },
    /// All keys are loaded and compared. The source has this many.
    Seal(Counts),
    /// The operator agrees to the changes.
    Approve,
    /// Ends the attempt, unless it is sealed.
    Stop(Stop),
}

layout! {
    struct FeedRequest { token, epoch, feed }
    enum Feed: "request of a load" {
        1 = Values(values),
        2 = Pairs(pairs),
        3 = Check(pairs),
        4 = Progress { keys, loaded, compared },
        5 = Seal(counts),
        6 = Approve,
        7 = Stop(stop),
    }
}

/// What a node does for a [`FeedRequest`].
pub enum FeedPlan {
    Nothing,
    Deliver(Delivery),
    /// Propose it once.
    Report(MemberCommand),
    /// Propose it, and plan again if the catalog has changed.
    Change(CatalogChange),
}

impl Feed {
    /// Whether its plan can be [`FeedPlan::Change`].
    #[must_use]
    pub fn changes_record(&self) -> bool {
        matches!(self, Feed::Seal(_) | Feed::Approve | Feed::Stop(_))
    }
}

/// # Errors
/// Why the attempt of the request is over, or must end.
pub fn plan_feed(cluster: &Cluster<'_>, id: JobId, request: FeedRequest) -> Result<FeedPlan, Stop> {
    let Some(job @ Job { task: Task::Load(load), .. }) = cluster.metadata.jobs.get(&id) else {
        return Err(Stop::Fail(format!("there is no job {id} that loads data")));
    };
    if load.token != request.token {
        return Err(Stop::Fail(format!("job {id} belongs to another command")));
    }
    let is_current = job.epoch == request.epoch && job.phase == Phase::Loading;
    let hidden = job
        .hidden
        .filter(|_| is_current)
        .ok_or_else(|| Stop::Again("the attempt has ended".to_owned()))?;

    let is_sealed = load.sealed.as_ref().is_some_and(|sealed| sealed.epoch == job.epoch);
    let progress = job.progress.clone();
    let changed = |load: Load, progress: Progress| {
        let job = Job { task: Task::Load(Box::new(load)), progress, ..job.clone() };
        Ok(FeedPlan::Change(change_of(cluster, id, job, None)?))
    };

    match request.feed {
        Feed::Approve => {
            let answered = Progress { needs_operator: false, note: String::new(), ..progress };
            changed(Load { is_approved: true, ..*load.clone() }, answered)
        }
        // After its seal, an attempt accepts only the approval.
        _ if is_sealed => Ok(FeedPlan::Nothing),
        Feed::Seal(counts) => {
            let keys = counts.keys.iter().try_fold(0, |sum: u64, keys| sum.checked_add(*keys));
            let keys = keys
                .filter(|_| counts.keys.len().max(counts.expiring.len()) <= DATABASES_MAX.into());
            let keys = keys.ok_or_else(invalid)?;
            let sealed =
                Some(Sealed { epoch: job.epoch, keys: counts.keys, expiring: counts.expiring });
            changed(
                Load { sealed, ..*load.clone() },
                Progress { keys, loaded: keys, compared: keys, ..progress },
            )
        }
        Feed::Stop(stop) => Ok(FeedPlan::Change(undoing(cluster, id, job, &stop)?)),
        Feed::Progress { keys, loaded, compared } => {
            let progress = Progress { keys, loaded, compared, ..progress };
            Ok(FeedPlan::Report(MemberCommand::JobProgress {
                id,
                epoch: job.epoch,
                progress,
                advanced_s: cluster.unix_s(),
            }))
        }
        data => {
            cluster.check_keyspace_growth(hidden)?;
            let wanted = Keyspace::decode(&load.declaration)?;
            let data = match data {
                Feed::Values(page) if wanted.data == Data::Redis && is_staged(cluster, hidden)? => {
                    return stage(hidden, page).map(FeedPlan::Deliver);
                }
                data => data,
            };
            delivery(hidden, &wanted, load_quorum(cluster, load, &wanted), data)
                .map(FeedPlan::Deliver)
        }
    }
}

fn invalid() -> Stop {
    Stop::Fail("the data is invalid: use the command of the same release".to_owned())
}

/// Stores a page of Redis data as it is.
fn stage(hidden: GroupId, page: Values) -> Result<Delivery, Stop> {
    let has_keys = page.effects.iter().all(|effect| effect.change.key().is_some());
    if !has_keys || !page.is_absolute || page.checks.iter().any(|check| check.summary.is_none()) {
        return Err(invalid());
    }
    let command = Box::new(Command::Copy(rows_of(page)));
    Ok(Delivery::new(vec![Work::Write { keyspace: hidden, command }], Vec::new()))
}

fn delivery(
    hidden: GroupId,
    wanted: &Keyspace,
    quorum: Quorum,
    data: Feed,
) -> Result<Delivery, Stop> {
    match (wanted.data, data) {
        (Data::Redis, Feed::Values(values))
            if values.effects.iter().all(|effect| effect.change.key().is_some()) =>
        {
            let load = |(to, values)| Work::Transfer {
                shard: hidden.shard(to),
                request: TransferRequest::Load(values),
                quorum,
            };
            let parts = wanted.shard_map().distribute(values, true);
            Ok(Delivery::new(parts.into_iter().map(load).collect(), Vec::new()))
        }
        (Data::Keys, Feed::Pairs(pairs)) => {
            let command = Box::new(Command::Copy(pairs));
            Ok(Delivery::new(vec![Work::Write { keyspace: hidden, command }], Vec::new()))
        }
        (Data::Keys, Feed::Check(pairs)) => {
            Ok(Delivery::new(vec![Work::View { keyspace: hidden }], pairs))
        }
        _ => Err(invalid()),
    }
}
