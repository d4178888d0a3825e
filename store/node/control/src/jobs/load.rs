//! Restores, undoes or imports: runs a job whose data comes from a command.
//!
//! ```text
//! check ─ stage ─ (the command sends and compares) ─ count ─┬─ publish a new keyspace
//!                                                           └─ preview ─ (approval) ─┬─ add present Redis keys, switch
//!                                                                                    └─ write etcd keys as new writes
//! ```
//!
//! **Invariant:** clients see nothing of the data until all of it is in the cluster, and was
//! compared.
//!
//! Source: ADR 51.

use super::fences::{Round, load_quorum};
use super::holders::Holders;
use super::merge::{KeysMerge, check_empty};
use super::overlap::Overlap;
use super::replaced::Replaced;
use super::runner::{Context, Runner};
use super::stop::Stop;
use super::transfer::{
    Transfer, check_counts, check_limit, check_members, check_room, size_of_keyspace,
    without_overshoot,
};
use crate::interface::{Cluster, Outcome, Survey, Work};
use quorate_membership::{JobId, KeyChanges, Load, MergeMode, Phase, Task};
use quorate_node::declaration::{Data, JobStep, Keyspace};
use quorate_redis_data::transfer::Counts;
use quorate_types::Time;
use std::time::Duration;

/// The job is undone if its command has sent nothing for this long, or if nobody approves it.
const SILENCE_MAX: Duration = Duration::from_secs(30);
const APPROVAL_MAX: Duration = Duration::from_secs(900);

#[derive(Default)]
pub(super) struct LoadRunner {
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
    Stage,
    /// The record has had this time of its last progress since then.
    Receive {
        advanced_s: u64,
        since: Time,
    },
    Count,
    Publish,
    PreviewRedis(Overlap),
    PreviewKeys(Box<KeysMerge>),
    /// Waits for the approval, and continues with `then`.
    Ask {
        then: Box<Step>,
        since: Time,
    },
    Switch(Box<Transfer>),
    Merge(Box<KeysMerge>),
    Finish,
}

/// The step that adds the hidden keyspace of a load.
pub(super) fn receiving(id: JobId, load: &Load, wanted: Keyspace) -> JobStep {
    if load.into.is_some() && wanted.data == Data::Keys {
        // It never serves: its keys are written into the other one.
        let keyspace = Keyspace::plain(&format!("staged-for-job-{id}"), Data::Keys);
        return JobStep::Receive { keyspace, replaces: None };
    }
    JobStep::Receive { keyspace: wanted, replaces: load.into.as_ref().map(|(id, _)| *id) }
}

fn load_of<'a>(context: &Context<'a>) -> &'a Load {
    let Task::Load(load) = &context.job.task else { unreachable!("it is this kind of job") };
    load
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
    /// Returns the next step, or the same one if it must wait.
    fn take_step(
        &mut self,
        context: &mut Context<'_>,
        step: Step,
        wanted: &Keyspace,
    ) -> Result<Step, Stop> {
        Ok(match step {
            Step::Begin | Step::Inspect | Step::Survey | Step::Stage
                if context.job.phase != Phase::Checking =>
            {
                // An earlier runner may have been faster.
                context.attempt.calls = Default::default();
                *self = LoadRunner::default();
                Step::Receive { advanced_s: context.job.advanced_s, since: context.now }
            }

            Step::Begin | Step::Inspect | Step::Survey => self.check(context, step, wanted)?,
            Step::Stage => {
                let receive = receiving(context.id, load_of(context), wanted.clone());
                context.enter(Phase::Loading, Some(&receive))?;
                step
            }

            Step::Receive { advanced_s, since } => receive(context, advanced_s, since)?,
            Step::Count if wanted.data == Data::Keys => count_keys(context)?,
            Step::Count => self.count_redis(context, wanted)?,
            Step::Publish => {
                if self.holders.check(context, wanted)? {
                    let publish =
                        JobStep::Publish { hidden: context.hidden(), keyspace: wanted.clone() };
                    context.enter(Phase::Done, Some(&publish))?;
                }
                step
            }

            Step::PreviewRedis(mut overlap) => {
                match overlap.advance(context, expected(context).total()) {
                    Some(changes)
                        if load_of(context).overwrites_nothing
                            && changes.created < expected(context).total() =>
                    {
                        let reason = "clients have written some of these keys meanwhile. Nothing was changed; --replace overwrites them";
                        return Err(Stop::Fail(reason.to_owned()));
                    }
                    Some(changes) => {
                        let then = switch(context, wanted, overlap.replaced)?;
                        ask(context, changes, then)
                    }
                    None => Step::PreviewRedis(overlap),
                }
            }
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
                true => *then,
                false => Step::Ask { then, since },
            },

            Step::Switch(mut transfer) => {
                transfer.advance(context)?;
                Step::Switch(transfer)
            }
            Step::Merge(keys) => merge(context, keys)?,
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
                        "waits until a split of keyspace {:?} is complete",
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
                Some((_, Outcome::Survey(survey))) => {
                    return check_fits(context.cluster, &survey, load, wanted)
                        .map(|()| Step::Stage);
                }
                _ => return Ok(step),
            }
        }
        context.call(0, Work::Survey);
        Ok(Step::Survey)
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
        Ok(Step::PreviewRedis(Overlap::new(&context.cluster.serving(*id)?, wanted, merge.clone())))
    }
}

fn check_fits(
    cluster: &Cluster<'_>,
    survey: &Survey,
    load: &Load,
    wanted: &Keyspace,
) -> Result<(), Stop> {
    let Some((id, merge)) = &load.into else {
        // Nothing is fenced, and majorities suffice. The data has fit in its own limits before.
        let linearizable = Keyspace::plain(&wanted.name, wanted.data);
        check_members(cluster, &linearizable, &linearizable).map_err(Stop::Fail)?;
        return check_room(cluster, survey, load.len_bytes, wanted).map_err(Stop::Fail);
    };
    let source = cluster.serving(*id)?;
    check_members(cluster, &source, wanted).map_err(Stop::Fail)?;
    let present_bytes = size_of_keyspace(survey, &source);
    let total_bytes = match (wanted.data, merge.mode) {
        // They are stored in both keyspaces.
        (Data::Keys, _) => load.len_bytes.saturating_mul(2),
        (Data::Redis, MergeMode::Import) => load.len_bytes.saturating_add(present_bytes),
        (Data::Redis, MergeMode::Undo) if merge.selection.has_all() => load.len_bytes,
        (Data::Redis, MergeMode::Undo | MergeMode::Missing) => load.len_bytes.max(present_bytes),
    };
    let counted_bytes = if merge.mode == MergeMode::Import {
        load.len_bytes
    } else {
        without_overshoot(load.len_bytes)
    };
    check_limit(counted_bytes, wanted).map_err(Stop::Fail)?;
    check_room(cluster, survey, total_bytes, wanted).map_err(Stop::Fail)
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

fn count_keys(context: &mut Context<'_>) -> Result<Step, Stop> {
    if context.attempt.calls.is_idle() {
        context.call(0, Work::View { keyspace: context.hidden() });
    }
    let Some((_, Outcome::View(loaded))) = context.attempt.calls.take() else {
        return Ok(Step::Count);
    };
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

fn switch(context: &Context<'_>, wanted: &Keyspace, replaced: Replaced) -> Result<Step, Stop> {
    let (id, _) = load_of(context).into.as_ref().expect("only a merge has a preview");
    Ok(Step::Switch(Box::new(Transfer::onto_loaded(
        context.cluster.serving(*id)?,
        wanted.clone(),
        replaced,
    ))))
}

fn ask(context: &mut Context<'_>, changes: KeyChanges, then: Step) -> Step {
    context.attempt.progress.changes = changes;
    Step::Ask { then: Box::new(then), since: context.now }
}

fn is_approved(context: &mut Context<'_>, since: Time) -> Result<bool, Stop> {
    let is_approved = load_of(context).is_approved;
    context.attempt.progress.needs_operator = !is_approved;
    context.note(
        if is_approved { "" } else { "waits for the answer to the question of its command" }
            .to_owned(),
    );
    if !is_approved && context.now.since(since) >= APPROVAL_MAX {
        return Err(Stop::Fail("nobody has confirmed it. Nothing was changed".to_owned()));
    }
    Ok(is_approved)
}

fn merge(context: &mut Context<'_>, mut keys: Box<KeysMerge>) -> Result<Step, Stop> {
    if context.job.phase != Phase::Finishing {
        // The commit point. The step tells the nodes that they should repeat the writes which the
        // merge holds.
        let (from, _) = load_of(context).into.as_ref().expect("a merge has a serving keyspace");
        context.enter(
            Phase::Finishing,
            Some(&JobStep::Export { from: *from, hidden: context.hidden() }),
        )?;
        return Ok(Step::Merge(keys));
    }
    let Some(changes) = keys.advance(context)? else { return Ok(Step::Merge(keys)) };
    context.attempt.progress.changes = changes;
    Ok(Step::Finish)
}
