//! Restores, undoes or imports: runs a job whose data comes from a command.
//!
//! ```text
//! check ─ stage ─ (the command sends) ─ count ─┬─ publish a new keyspace
//!                                              └─ preview ─ (approval) ─┬─ write the difference
//!                                                                       └─ switch to new shards
//! ```
//!
//! **Invariant:** clients see nothing of the data until all of it is in the cluster, and was
//! compared.
//!
//! Source: ADR 51 and ADR 80.

use super::fences::{Round, load_quorum};
use super::fit::{
    Addition, check_growth, check_limit, check_room, has_current_backup, size_of_keyspace,
    without_overshoot,
};
use super::holders::Holders;
use super::merge::{KeysMerge, check_empty};
use super::overlap::Overlap;
use super::restore::{Restore, RestoreLimits, Staged};
use super::runner::{Context, Runner};
use super::stop::Stop;
use super::transfer::{Transfer, check_counts, check_members};
use crate::coverage_points;
use crate::interface::{Cluster, Outcome, Survey, Work};
use quorate_kv::View;
use quorate_membership::{JobId, KeyChanges, Load, Merge, MergeMode, Phase, Task};
use quorate_node::declaration::{Data, JobStep, Keyspace};
use quorate_redis_data::transfer::Counts;
use quorate_types::{GroupId, Time};
use std::sync::Arc;
use std::time::Duration;

/// The job is undone if its command has sent nothing for this long, or if nobody approves it.
const SILENCE_MAX: Duration = Duration::from_secs(30);
const APPROVAL_MAX: Duration = Duration::from_secs(900);
/// An undo waits this long for a backup that cannot restore the present keys, and asks this often.
const BACKUP_WAIT_MAX: Duration = Duration::from_secs(60);
const BACKUP_PAUSE: Duration = Duration::from_millis(500);

pub(super) struct LoadRunner {
    limits: RestoreLimits,
    /// Since when the job has waited for the backup.
    waiting_since: Option<Time>,
    step: Step,
    holders: Holders,
    round: Round,
}

#[derive(Default)]
enum Step {
    #[default]
    Begin,
    /// Waits for a view of the keyspace that gets imported etcd keys.
    Inspect,
    Survey,
    /// Waits until this time for the backup.
    AwaitBackup(Time),
    Stage {
        is_staged: bool,
    },
    /// The record has had this time of its last progress since then.
    Receive {
        advanced_s: u64,
        since: Time,
    },
    Count,
    Publish,
    PreviewSwitch(Box<Overlap>),
    PreviewRestore(Box<Restore>),
    /// Waits for a survey. The restore lets the data grow by this many bytes.
    Measure(Box<Restore>, u64),
    PreviewKeys(Box<KeysMerge>),
    /// Waits for the approval, and continues with `then`.
    Ask {
        then: Box<Step>,
        since: Time,
    },
    /// Asks about the backup again from this time on, and continues with `then`.
    CheckBackup {
        then: Box<Step>,
        at: Time,
    },
    Switch(Box<Transfer>),
    Restore(Box<Restore>),
    Merge(Box<KeysMerge>),
    Finish,
}

/// Whether a load into a serving keyspace can replace its shards, instead of changing them.
pub(super) fn may_switch(merge: &Merge, wanted: &Keyspace) -> bool {
    wanted.data == Data::Redis && merge.mode != MergeMode::Missing && merge.selection.has_all()
}

/// The step that adds the hidden keyspace of a load. If it `is_staged`, it never serves: it keeps
/// the data on disk, until that is written into the other one.
pub(super) fn receiving(id: JobId, load: &Load, wanted: Keyspace, is_staged: bool) -> JobStep {
    if is_staged {
        return JobStep::Receive { keyspace: staging(id), replaces: None };
    }
    JobStep::Receive { keyspace: wanted, replaces: load.into.as_ref().map(|(id, _)| *id) }
}

fn staging(id: JobId) -> Keyspace {
    Keyspace::plain(&format!("staged-for-job-{id}"), Data::Keys)
}

/// Whether the hidden keyspace of a load with Redis data is one for staging.
pub(super) fn is_staged(cluster: &Cluster<'_>, hidden: GroupId) -> Result<bool, Stop> {
    let entry = &cluster.metadata.catalog.keyspaces[&hidden];
    Ok(Keyspace::decode(&entry.declaration)?.data == Data::Keys)
}

fn load_of<'a>(context: &Context<'a>) -> &'a Load {
    let Task::Load(load) = &context.job.task else { unreachable!("it is this kind of job") };
    load
}

fn is_undo(context: &Context<'_>) -> bool {
    load_of(context).into.as_ref().is_some_and(|(_, merge)| merge.mode == MergeMode::Undo)
}

impl Runner for LoadRunner {
    fn advance(&mut self, context: &mut Context<'_>) -> Result<(), Stop> {
        let wanted = Keyspace::decode(&load_of(context).declaration)?;
        loop {
            let before = std::mem::discriminant(&self.step);
            let step = std::mem::take(&mut self.step);
            self.step = self.take_step(context, step, &wanted)?;
            if std::mem::discriminant(&self.step) == before {
                return Ok(());
            }
        }
    }

    /// Only the command writes to the hidden keyspace, until present Redis keys are added to it.
    fn can_take_over(&self, context: &Context<'_>) -> bool {
        let is_exporting =
            load_of(context).into.as_ref().is_some_and(|(id, _)| context.is_exporting(*id));
        !is_exporting || context.job.phase == Phase::Finishing
    }
}

impl LoadRunner {
    pub fn new(limits: RestoreLimits) -> LoadRunner {
        let (step, holders, round) = Default::default();
        LoadRunner { limits, waiting_since: None, step, holders, round }
    }

    /// Returns the next step, or the same one if it must wait.
    fn take_step(
        &mut self,
        context: &mut Context<'_>,
        step: Step,
        wanted: &Keyspace,
    ) -> Result<Step, Stop> {
        Ok(match step {
            Step::Begin
            | Step::Inspect
            | Step::Survey
            | Step::AwaitBackup(_)
            | Step::Stage { .. }
                if context.job.phase != Phase::Checking =>
            {
                // An earlier runner may have been faster.
                context.attempt.calls = Default::default();
                *self = LoadRunner::new(self.limits);
                Step::Receive { advanced_s: context.job.advanced_s, since: context.now }
            }

            Step::Begin | Step::Inspect | Step::Survey => self.check(context, step, wanted)?,
            Step::AwaitBackup(until) if context.now < until => step,
            Step::AwaitBackup(_) => Step::Begin,
            Step::Stage { is_staged } => {
                let receive = receiving(context.id, load_of(context), wanted.clone(), is_staged);
                context.enter(Phase::Loading, Some(&receive))?;
                step
            }

            Step::Receive { advanced_s, since } => receive(context, advanced_s, since)?,
            Step::Count if wanted.data == Data::Keys => count_keys(context)?,
            Step::Count if is_staged(context.cluster, context.hidden())? => {
                self.open_staged(context, wanted)?
            }
            Step::Count => self.count_redis(context, wanted)?,
            Step::Publish => {
                if self.holders.check(context, wanted)? {
                    let publish =
                        JobStep::Publish { hidden: context.hidden(), keyspace: wanted.clone() };
                    context.enter(Phase::Done, Some(&publish))?;
                }
                step
            }

            Step::PreviewSwitch(overlap) => preview_switch(context, overlap, wanted)?,
            Step::PreviewRestore(mut restore) => match restore.preview(context)? {
                Some(growth_bytes) => {
                    context.call(0, Work::Survey);
                    Step::Measure(restore, growth_bytes)
                }
                None => Step::PreviewRestore(restore),
            },
            Step::Measure(restore, growth_bytes) => measure(context, restore, growth_bytes)?,
            Step::PreviewKeys(mut merge) => match merge.preview(context)? {
                Some(changes) => {
                    if let Some(len_bytes) = merge.grown_bytes {
                        check_limit(len_bytes, wanted).map_err(Stop::Fail)?;
                    }
                    ask(context, changes, Step::Merge(merge))
                }
                None => Step::PreviewKeys(merge),
            },
            Step::Ask { then, since } => match is_approved(context, since)? {
                true => Step::CheckBackup { then, at: context.now },
                false => Step::Ask { then, since },
            },
            Step::CheckBackup { then, at } => self.check_backup_again(context, then, at)?,

            Step::Switch(mut transfer) => {
                transfer.advance(context)?;
                Step::Switch(transfer)
            }
            Step::Restore(_) | Step::Merge(_) if context.job.phase != Phase::Finishing => {
                commit(context)?;
                step
            }
            Step::Restore(mut restore) => match restore.advance(context)? {
                Some(changes) => finish(context, changes),
                None => Step::Restore(restore),
            },
            Step::Merge(mut keys) => match keys.advance(context)? {
                Some(changes) => finish(context, changes),
                None => Step::Merge(keys),
            },
            Step::Finish => {
                context.enter(Phase::Done, Some(&JobStep::Abandon { hidden: context.hidden() }))?;
                step
            }
        })
    }

    /// The steps before anything is changed.
    fn check(
        &mut self,
        context: &mut Context<'_>,
        step: Step,
        wanted: &Keyspace,
    ) -> Result<Step, Stop> {
        let load = load_of(context);
        if matches!(step, Step::Begin) {
            match &load.into {
                None if !self.holders.check(context, wanted)? => return Ok(step),
                Some((id, _)) if context.cluster.serving(*id)?.splitting.is_some() => {
                    context.note(format!(
                        "waits until a split of keyspace \"{}\" is complete",
                        wanted.name
                    ));
                    return Ok(step);
                }
                Some((id, merge))
                    if merge.mode == MergeMode::Import && wanted.data == Data::Keys =>
                {
                    context.call(0, Work::View { keyspace: *id });
                    return Ok(Step::Inspect);
                }
                _ => {}
            }
        } else {
            match context.attempt.calls.take() {
                Some((_, Outcome::View(present))) => check_empty(&present)?,
                Some((_, Outcome::Survey(survey))) => return self.plan(context, &survey, wanted),
                _ => return Ok(step),
            }
        }
        context.call(0, Work::Survey);
        Ok(Step::Survey)
    }

    /// Checks the backup and the room, and decides where the data of the command goes.
    fn plan(
        &mut self,
        context: &mut Context<'_>,
        survey: &Survey,
        wanted: &Keyspace,
    ) -> Result<Step, Stop> {
        let cluster = context.cluster;
        let load = load_of(context);
        let Some((id, merge)) = &load.into else {
            // Nothing is fenced, and majorities suffice. The data has fit in its own limits before.
            let linearizable = Keyspace::plain(&wanted.name, wanted.data);
            check_members(cluster, &linearizable, &linearizable).map_err(Stop::Fail)?;
            check_room(cluster, survey, Addition::Copy, load.len_bytes, wanted)
                .map_err(Stop::Fail)?;
            return Ok(Step::Stage { is_staged: false });
        };

        let source = cluster.serving(*id)?;
        if let Some(until) = self.await_backup(context, survey)? {
            return Ok(Step::AwaitBackup(until));
        }
        let is_import = merge.mode == MergeMode::Import;
        let counted_bytes =
            if is_import { load.len_bytes } else { without_overshoot(load.len_bytes) };
        check_limit(counted_bytes, wanted).map_err(Stop::Fail)?;

        // A switch stops no writes, but needs a second copy. A small difference needs neither.
        let present_bytes = size_of_keyspace(survey, &source);
        let is_large = load.len_bytes.max(present_bytes) > self.limits.at_once_len_bytes;
        if may_switch(merge, wanted) && (is_import || is_large) {
            let copy_bytes =
                load.len_bytes.saturating_add(if is_import { present_bytes } else { 0 });
            let obstacle = check_members(cluster, &source, wanted)
                .and_then(|()| check_room(cluster, survey, Addition::Copy, copy_bytes, wanted));
            match obstacle {
                Ok(()) => return Ok(Step::Stage { is_staged: false }),
                Err(reason) if is_import => return Err(Stop::Fail(reason)),
                Err(_) if source.level.has_leader() => context.note(format!(
                    "there is no room for a second copy, so all writes to keyspace \"{}\" stop while its keys are compared and restored",
                    source.name
                )),
                Err(_) => {}
            }
        }

        // The keys are stored in both keyspaces.
        let disk_bytes = load.len_bytes.saturating_mul(2);
        check_room(cluster, survey, Addition::OnDisk, disk_bytes, &staging(context.id))
            .map_err(Stop::Fail)?;
        Ok(Step::Stage { is_staged: true })
    }

    /// An undo keeps no copy of what it overwrites, so only the backup can bring that back. Returns
    /// when to ask again, if the job must wait.
    fn await_backup(
        &mut self,
        context: &mut Context<'_>,
        survey: &Survey,
    ) -> Result<Option<Time>, Stop> {
        let source = destination(context)?;
        if !is_undo(context) || has_current_backup(context.cluster, survey, &source) {
            if self.waiting_since.take().is_some() {
                context.note(String::new());
            }
            return Ok(None);
        }

        let name = &source.name;
        if context.now.since(*self.waiting_since.get_or_insert(context.now)) >= BACKUP_WAIT_MAX {
            return Err(Stop::Fail(format!(
                "the backup does not have the present keys of keyspace {name:?}, so this could not be undone. Nothing was \
                 changed: `quorate backup status` says why, and --missing or --as overwrite no key"
            )));
        }
        context.note(format!("waits until the backup has the present keys of keyspace {name:?}"));
        Ok(Some(context.now + BACKUP_PAUSE))
    }

    /// The backup may have failed while the keys were loaded, or while an operator hesitated.
    fn check_backup_again(
        &mut self,
        context: &mut Context<'_>,
        then: Box<Step>,
        at: Time,
    ) -> Result<Step, Stop> {
        if !is_undo(context) || !context.cluster.has_backup {
            return Ok(*then);
        }

        if context.attempt.calls.is_idle() && context.now >= at {
            context.call(0, Work::Survey);
        }
        let Some((_, Outcome::Survey(survey))) = context.attempt.calls.take() else {
            return Ok(Step::CheckBackup { then, at });
        };
        Ok(match self.await_backup(context, &survey)? {
            Some(at) => Step::CheckBackup { then, at },
            None => *then,
        })
    }

    fn open_staged(&self, context: &mut Context<'_>, wanted: &Keyspace) -> Result<Step, Stop> {
        let Some(view) = hidden_view(context) else { return Ok(Step::Count) };
        let load = load_of(context);
        let (id, merge) = load.into.clone().expect("only a merge is staged");
        let staged = Staged::new(view, load.token, expected(context).keys);
        let into = context.cluster.serving(id)?;
        let quota_bytes = wanted.quota_bytes.map(|quota| quota.0);
        let restore = Box::new(Restore::new(into, merge, staged, self.limits, quota_bytes));

        if context.job.phase == Phase::Finishing {
            return Ok(Step::Restore(restore));
        }
        check_databases(context.cluster, wanted, &expected(context))?;
        Ok(Step::PreviewRestore(restore))
    }

    /// The command has checked each of its keys. Equal numbers show that the hidden keyspace has no
    /// others.
    fn count_redis(&mut self, context: &mut Context<'_>, wanted: &Keyspace) -> Result<Step, Stop> {
        let hidden = Keyspace { id: context.hidden(), ..wanted.clone() };
        let into = &load_of(context).into;
        check_databases(context.cluster, wanted, &expected(context))?;
        // A fence marks the point in the log from which a replica has all keys, so it comes after
        // the last one.
        let found = match into {
            None if wanted.level.has_leader() => self.round.fence(context, &hidden, false),
            _ => self.round.count_all(
                context,
                &hidden,
                load_quorum(context.cluster, load_of(context), wanted),
            ),
        };
        let Some(found) = found else { return Ok(Step::Count) };
        check_counts(&found, &expected(context), wanted.level.has_leader())?;
        let Some((id, merge)) = into else { return Ok(Step::Publish) };
        let source = context.cluster.serving(*id)?;
        let overlap = Overlap::new(&source, &hidden, merge.clone(), expected(context).keys);
        Ok(Step::PreviewSwitch(Box::new(overlap)))
    }
}

/// Checks that clients will reach all loaded keys. A backup can be from a time with other database
/// numbers.
fn check_databases(cluster: &Cluster<'_>, wanted: &Keyspace, loaded: &Counts) -> Result<(), Stop> {
    for (number, _) in
        (0..).zip(&loaded.keys).filter(|(_, keys)| **keys > 0 && wanted.has_numbers())
    {
        let is_taken = cluster.declarations.iter().any(|other| other.select == Some(number));
        if wanted.select != Some(number) && (is_taken || !wanted.other_databases) {
            return Err(Stop::Fail(format!(
                "the data has keys in database {number}, which keyspace {} does not have now. Nothing was changed: restore it \
                 under a new name with --as",
                wanted.name
            )));
        }
    }
    Ok(())
}

/// Waits until the command has sealed its data. Until then, it reports the progress.
fn receive(context: &mut Context<'_>, advanced_s: u64, since: Time) -> Result<Step, Stop> {
    let job = context.job;
    context.attempt.progress.clone_from(&job.progress);
    let is_sealed =
        load_of(context).sealed.as_ref().is_some_and(|sealed| sealed.epoch == job.epoch);
    if is_sealed || job.phase == Phase::Finishing {
        context.attempt.progress.keys = expected(context).total();
        Ok(Step::Count)
    } else if job.advanced_s != advanced_s {
        Ok(Step::Receive { advanced_s: job.advanced_s, since: context.now })
    } else if context.now.since(since) < SILENCE_MAX {
        Ok(Step::Receive { advanced_s, since })
    } else {
        Err(Stop::Fail(
            "its command has stopped sending data. Nothing was changed: run the command again"
                .to_owned(),
        ))
    }
}

fn expected(context: &Context<'_>) -> Counts {
    let sealed = load_of(context).sealed.clone().expect("the command has sealed its data");
    Counts { keys: sealed.keys, expiring: sealed.expiring }
}

/// A view of the hidden keyspace. `None` while it is on its way.
fn hidden_view(context: &mut Context<'_>) -> Option<Arc<View>> {
    if context.attempt.calls.is_idle() {
        context.call(0, Work::View { keyspace: context.hidden() });
    }
    let (_, Outcome::View(view)) = context.attempt.calls.take()? else { return None };
    Some(view)
}

fn count_keys(context: &mut Context<'_>) -> Result<Step, Stop> {
    let Some(loaded) = hidden_view(context) else { return Ok(Step::Count) };
    let is_committed = context.job.phase == Phase::Finishing;
    if !is_committed {
        check_counts(
            &Counts { keys: vec![loaded.key_count()], expiring: vec![0] },
            &expected(context),
            true,
        )?;
    }
    let Some((id, merge)) = &load_of(context).into else { return Ok(Step::Publish) };
    let keys = Box::new(KeysMerge::new(*id, merge.clone(), loaded));
    Ok(if is_committed { Step::Merge(keys) } else { Step::PreviewKeys(keys) })
}

/// The keyspace that a merge changes.
fn destination(context: &Context<'_>) -> Result<Keyspace, Stop> {
    let (id, _) = load_of(context).into.as_ref().expect("a merge has a serving keyspace");
    Ok(context.cluster.serving(*id)?)
}

fn preview_switch(
    context: &mut Context<'_>,
    mut overlap: Box<Overlap>,
    wanted: &Keyspace,
) -> Result<Step, Stop> {
    let Some((preview, kept)) = overlap.advance(context) else {
        return Ok(Step::PreviewSwitch(overlap));
    };
    let changes = preview.total();
    if load_of(context).overwrites_nothing && changes.created < expected(context).total() {
        let reason = "clients have written some of these keys meanwhile. Nothing was changed; --replace overwrites them";
        return Err(Stop::Fail(reason.to_owned()));
    }

    context.attempt.progress.preview = preview;
    let transfer = Transfer::onto_loaded(destination(context)?, wanted.clone(), kept);
    Ok(ask(context, changes, Step::Switch(Box::new(transfer))))
}

/// Checks that the keyspace can grow by what a restore adds.
fn measure(
    context: &mut Context<'_>,
    restore: Box<Restore>,
    growth_bytes: u64,
) -> Result<Step, Stop> {
    let Some((_, Outcome::Survey(survey))) = context.attempt.calls.take() else {
        return Ok(Step::Measure(restore, growth_bytes));
    };

    let into = destination(context)?;
    if growth_bytes > 0 {
        let present_bytes = size_of_keyspace(&survey, &into);
        let kept_bytes = check_growth(present_bytes, growth_bytes, &into).map_err(Stop::Fail)?;
        check_room(context.cluster, &survey, Addition::InMemory, kept_bytes, &into)
            .map_err(Stop::Fail)?;
    }

    let changes = context.attempt.progress.preview.total();
    Ok(ask(context, changes, Step::Restore(restore)))
}

fn ask(context: &mut Context<'_>, changes: KeyChanges, then: Step) -> Step {
    context.attempt.progress.changes = changes;
    Step::Ask { then: Box::new(then), since: context.now }
}

fn is_approved(context: &mut Context<'_>, since: Time) -> Result<bool, Stop> {
    let is_approved = load_of(context).is_approved;
    context.attempt.progress.needs_operator = !is_approved;
    if !is_approved && context.now.since(since) >= APPROVAL_MAX {
        return Err(Stop::Fail("nobody has confirmed it. Nothing was changed".to_owned()));
    }
    Ok(is_approved)
}

/// The commit point of a job that changes a serving keyspace.
fn commit(context: &mut Context<'_>) -> Result<(), Stop> {
    let into = destination(context)?;
    if into.splitting.is_some() {
        context.note(format!("waits until a split of keyspace \"{}\" is complete", into.name));
        return Ok(());
    }
    let step = JobStep::Merge { into: into.id, hidden: context.hidden() };
    Ok(context.enter(Phase::Finishing, Some(&step))?)
}

fn finish(context: &mut Context<'_>, changes: KeyChanges) -> Step {
    coverage_points::KEYSPACE_RESTORED.reach();
    context.attempt.progress.changes = changes;
    Step::Finish
}
