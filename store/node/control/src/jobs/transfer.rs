//! Copies a keyspace, or converts it: replaces it by a copy with another declaration.
//!
//! ```text
//! check ─ stage ─ copy ─ compare ─ follow … ─┬─ fence ─ last changes ─ count ─┬─ commit
//!                                            └───────── requests wait ────────┘
//! ```
//!
//! **Invariant:** the fence refuses reads, too, and it is in force before the commit. So no node
//! serves the old data once the new keyspace accepts writes, whichever catalog it has.

use super::fences::{self, Round};
use super::fit::{check_limit, check_shares, check_size, size_of_keyspace, without_overshoot};
use super::keys::KeysLoader;
use super::loader::{Kept, Loader};
use super::runner::{Context, Runner};
use super::stop::Stop;
use crate::coverage_points;
use crate::interface::{Cluster, Outcome, Work};
use quorate_membership::{Phase, Task};
use quorate_node::declaration::{ChangeRefusal, Data, JobStep, Keyspace};
use quorate_redis_data::transfer::{Counts, Pass};
use quorate_types::{Time, bug};
use std::time::Duration;

/// How long a deleted or converted keyspace keeps its data by default, in seconds.
pub const DELETED_KEPT_S: u64 = 24 * 3600;
/// Data that a load has replaced stays only until the backup has its last entries, in seconds.
const REPLACED_KEPT_S: u64 = 3;
/// The attempt is undone if requests have waited for this long. It is shorter than their timeout.
const FENCE_MAX: Duration = Duration::from_secs(3);
/// The job fails if a member is late for the fence of this attempt, or of a later one.
const ATTEMPTS_WITH_LATE_MEMBER: u32 = 2;
/// How long the runner waits until the members that respond know of the job. Their requests fail at
/// a fence otherwise.
pub(super) const ANNOUNCE_MAX: Duration = Duration::from_secs(2);
/// The fence follows a pass in which one page had all changes of each shard, or this many passes.
const FOLLOW_PASSES_MAX: u32 = 8;

#[derive(Default)]
pub(super) struct Transfer {
    /// The source and the wanted declaration, once they are checked.
    ends: Option<(Keyspace, Keyspace)>,
    step: Step,
    round: Round,
    /// When the fence was first proposed.
    fenced_at: Option<Time>,
    /// What is copied, until the loader has begun.
    kept: Kept,
}

#[derive(Default)]
enum Step {
    #[default]
    Begin,
    Survey,
    Count,
    Stage,
    /// Instead of the steps so far, if a command has filled the hidden keyspace.
    Export,
    Announce {
        version: u64,
        until: Time,
    },
    LoadKeys(KeysLoader),
    Load {
        loader: Loader,
        follow_passes: u32,
    },
    /// Waits for the sizes of the loaded shards.
    Measure(Loader),
    Fence(Loader),
    Drain(Loader),
    /// The source has these keys.
    Verify(Counts),
    Commit,
}

/// Checks that the members which a job needs take part.
pub(super) fn check_members(
    cluster: &Cluster<'_>,
    source: &Keyspace,
    wanted: &Keyspace,
) -> Result<(), String> {
    let needs_all =
        fences::needs_all_members(&cluster.metadata, source) || !wanted.level.has_leader();
    let silent = cluster.names_of(cluster.absent());
    if needs_all && source.data == Data::Redis && !silent.is_empty() {
        let level = if source.fence_needs_all_members() { source.level } else { wanted.level };
        Err(format!(
            "with the level {level}, all members must respond, and these do not: {silent}. Start or remove them, or make \
             room on those that are full, and try again"
        ))
    } else {
        Ok(())
    }
}

/// Each attempt makes requests wait. So a member that is alive but slow gets only a few chances.
fn after_late_fence(context: &Context<'_>, source: &Keyspace) -> Stop {
    let cluster = context.cluster;
    let late = fences::late_members(cluster, source);
    let is_awaited = fences::needs_all_members(&cluster.metadata, source) && !late.is_empty();
    if !is_awaited || context.job.epoch + 1 < ATTEMPTS_WITH_LATE_MEMBER {
        return Stop::Again(fences::describe_delay(context, source));
    }

    Stop::Fail(format!(
        "with the level {}, all members must respond within {} s, and these did not: {late}. \
         `quorate status` shows slow disks and links. Repair or remove them, and try again",
        source.level,
        FENCE_MAX.as_secs()
    ))
}

impl Runner for Transfer {
    fn advance(&mut self, context: &mut Context<'_>) -> Result<(), Stop> {
        let (source, wanted) = match self.ends.take() {
            Some(ends) => ends,
            None => {
                let (Task::Copy { from, declaration, .. }
                | Task::Convert { from, declaration, .. }) = &context.job.task
                else {
                    unreachable!("it is this kind of job")
                };
                let source = context.cluster.serving(*from)?;
                if source.splitting.is_some() {
                    context.note(format!(
                        "waits until a split of keyspace \"{}\" is complete",
                        source.name
                    ));
                    return Ok(());
                }
                (source, Keyspace::decode(declaration)?)
            }
        };
        // The commit needs only the default keyspace, and so does an undo. Waiting longer is no
        // worse.
        let is_late = self.fenced_at.is_some_and(|at| context.now.since(at) >= FENCE_MAX);
        if is_late && !matches!(self.step, Step::Commit) {
            return Err(after_late_fence(context, &source));
        }
        loop {
            let before = std::mem::discriminant(&self.step);
            let step = std::mem::take(&mut self.step);
            self.step = self.take_step(context, step, &source, &wanted)?;
            if std::mem::discriminant(&self.step) == before {
                break;
            }
        }
        self.ends = Some((source, wanted));
        Ok(())
    }
}

impl Transfer {
    /// Adds the keys of `source` that stay to those that a command has loaded, and replaces
    /// `source` by the result.
    pub fn onto_loaded(source: Keyspace, wanted: Keyspace, kept: Kept) -> Transfer {
        Transfer { ends: Some((source, wanted)), step: Step::Export, kept, ..Transfer::default() }
    }

    /// Returns the next step, or the same one if it must wait.
    fn take_step(
        &mut self,
        context: &mut Context<'_>,
        step: Step,
        source: &Keyspace,
        wanted: &Keyspace,
    ) -> Result<Step, Stop> {
        Ok(match step {
            Step::Begin => {
                context.call(0, Work::Survey);
                Step::Survey
            }
            Step::Survey => {
                let Some((_, Outcome::Survey(survey))) = context.attempt.calls.take() else {
                    return Ok(step);
                };
                check_members(context.cluster, source, wanted).map_err(Stop::Fail)?;
                check_size(context.cluster, &survey, source, wanted).map_err(Stop::Fail)?;
                if source.data == Data::Redis { Step::Count } else { Step::Stage }
            }
            Step::Count => {
                let Some(counts) = self.round.count(context, source) else { return Ok(step) };
                context.attempt.progress.keys = counts.total();
                Step::Stage
            }

            Step::Stage if context.job.phase == Phase::Checking => {
                let stage = JobStep::Stage { from: source.id, keyspace: wanted.clone() };
                context.enter(Phase::Loading, Some(&stage))?;
                step
            }
            Step::Export if !context.is_exporting(source.id) => {
                context.enter(
                    Phase::Loading,
                    Some(&JobStep::Export { from: source.id, hidden: context.hidden() }),
                )?;
                step
            }
            Step::Stage | Step::Export => {
                let version = context.cluster.metadata.catalog.version;
                Step::Announce { version, until: context.now + ANNOUNCE_MAX }
            }
            Step::Announce { version, until } => {
                if !context.is_known(version) && context.now < until {
                    return Ok(step);
                }
                begin_load(context, source, wanted, std::mem::take(&mut self.kept))
            }

            Step::LoadKeys(mut loader) => match loader.advance(context)? {
                true => Step::Commit,
                false => Step::LoadKeys(loader),
            },
            Step::Load { loader, follow_passes } => {
                load(context, loader, follow_passes, source, wanted)?
            }
            Step::Measure(loader) => measure(context, loader, wanted)?,

            Step::Fence(loader) => self.fence(context, loader, source)?,
            Step::Drain(mut loader) => match loader.advance(context)? {
                Some(passed) => Step::Verify(passed.counts),
                None => Step::Drain(loader),
            },
            Step::Verify(expected) => self.verify(context, expected, source, wanted)?,
            Step::Commit => {
                self.commit(context, wanted)?;
                step
            }
        })
    }

    fn fence(
        &mut self,
        context: &mut Context<'_>,
        mut loader: Loader,
        source: &Keyspace,
    ) -> Result<Step, Stop> {
        self.fenced_at.get_or_insert(context.now);
        if context.job.phase == Phase::Loading {
            context.enter(Phase::Fencing, Some(&JobStep::Fence { from: source.id }))?;
            return Ok(Step::Fence(loader));
        }
        bug!(SWITCH_WITHOUT_FENCE, return Ok(Step::Commit));
        let needs_all = fences::needs_all_members(&context.cluster.metadata, source);
        if self.round.fence(context, source, needs_all).is_none() {
            return Ok(Step::Fence(loader));
        }
        bug!(LAST_CHANGES_SKIPPED, return Ok(Step::Commit));
        loader.begin(Pass::Final);
        Ok(Step::Drain(loader))
    }

    /// Each key of the source was checked in the destination. Equal numbers show that it has no
    /// others.
    fn verify(
        &mut self,
        context: &mut Context<'_>,
        expected: Counts,
        source: &Keyspace,
        wanted: &Keyspace,
    ) -> Result<Step, Stop> {
        // The fence also marks the point in the log from which a replica has all keys.
        let hidden = Keyspace { id: context.hidden(), ..wanted.clone() };
        let Some(found) = self.round.fence(context, &hidden, false) else {
            return Ok(Step::Verify(expected));
        };
        // A load was counted before the present keys were added.
        if !matches!(context.job.task, Task::Load(_)) {
            check_counts(
                &found,
                &expected,
                source.level.has_leader() && wanted.level.has_leader(),
            )?;
            context.attempt.progress.keys = expected.total();
        }
        Ok(Step::Commit)
    }

    fn commit(&self, context: &mut Context<'_>, wanted: &Keyspace) -> Result<(), ChangeRefusal> {
        let paused = self.fenced_at.map_or(Duration::ZERO, |at| context.now.since(at));
        context.attempt.progress.pause_ms = paused.as_millis() as u64;
        let hidden = context.hidden();
        let keyspace = wanted.clone();
        let step = if matches!(context.job.task, Task::Convert { .. }) {
            coverage_points::KEYSPACE_CONVERTED.reach();
            JobStep::Replace {
                hidden,
                keyspace,
                until_s: context.cluster.unix_s() + DELETED_KEPT_S,
            }
        } else if matches!(context.job.task, Task::Load(_)) {
            coverage_points::KEYSPACE_SWITCHED.reach();
            context.attempt.progress.unchanged_ms.get_or_insert(context.cluster.unix_ms);
            let until_s = context.cluster.unix_s() + REPLACED_KEPT_S;
            JobStep::Replace { hidden, keyspace, until_s }
        } else {
            coverage_points::KEYSPACE_COPIED.reach();
            JobStep::Publish { hidden, keyspace }
        };
        context.enter(Phase::Done, Some(&step))
    }
}

/// Unless the numbers `are_exact`, keys may have expired: without a leader, they do so even in a
/// hidden keyspace.
pub(super) fn check_counts(found: &Counts, expected: &Counts, are_exact: bool) -> Result<(), Stop> {
    if found.lasting().eq(expected.lasting()) && (!are_exact || found == expected) {
        return Ok(());
    }
    Err(Stop::Fail(format!(
        "the copy differs from the source: it has {} keys instead of {}, so it was deleted",
        found.total(),
        expected.total()
    )))
}

fn begin_load(context: &mut Context<'_>, source: &Keyspace, wanted: &Keyspace, kept: Kept) -> Step {
    let hidden = context.hidden();
    let leaves_keys = matches!(
        context.job.task,
        Task::Copy { leaves_keys: true, .. } | Task::Convert { leaves_keys: true, .. }
    );
    match source.data {
        Data::Keys => Step::LoadKeys(KeysLoader::new(context, source.id, hidden)),
        Data::Redis => Step::Load {
            loader: Loader::new(source, hidden, wanted, leaves_keys, kept),
            follow_passes: 0,
        },
    }
}

fn measure(context: &mut Context<'_>, mut loader: Loader, wanted: &Keyspace) -> Result<Step, Stop> {
    let Some((_, Outcome::Survey(survey))) = context.attempt.calls.take() else {
        return Ok(Step::Measure(loader));
    };
    let hidden = Keyspace { id: context.hidden(), ..wanted.clone() };
    if matches!(context.job.task, Task::Load(_)) {
        // Only now is the size of the loaded and the present keys together known.
        check_limit(without_overshoot(size_of_keyspace(&survey, &hidden)), wanted)
            .map_err(Stop::Fail)?;
    }
    check_shares(&survey, &hidden).map_err(Stop::Fail)?;
    loader.begin(Pass::Follow);
    Ok(Step::Load { loader, follow_passes: 0 })
}

/// Runs the passes before the fence.
fn load(
    context: &mut Context<'_>,
    mut loader: Loader,
    mut follow_passes: u32,
    source: &Keyspace,
    wanted: &Keyspace,
) -> Result<Step, Stop> {
    context.cluster.check_keyspace_growth(context.hidden())?;
    while let Some(passed) = loader.advance(context)? {
        follow_passes += u32::from(loader.pass() == Pass::Follow);
        match loader.pass() {
            Pass::Copy => loader.begin(Pass::Compare),
            Pass::Compare
                if wanted.eviction().is_some()
                    && (wanted.may_split() || matches!(context.job.task, Task::Load(_))) =>
            {
                context.call(0, Work::Survey);
                return Ok(Step::Measure(loader));
            }
            Pass::Follow if passed.pages <= 1 || follow_passes == FOLLOW_PASSES_MAX => {
                // No client should wait for a fence that cannot be completed.
                check_members(context.cluster, source, wanted).map_err(Stop::Again)?;
                return Ok(Step::Fence(loader));
            }
            Pass::CopyChecked | Pass::Compare | Pass::Follow | Pass::Final => {
                loader.begin(Pass::Follow);
            }
        }
    }
    Ok(Step::Load { loader, follow_passes })
}
