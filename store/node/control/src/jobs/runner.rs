//! What all runners share: their attempt, and the only way to change the metadata.

use super::calls::Calls;
use super::stop::Stop;
use crate::coverage_points;
use crate::interface::{CallId, Cluster, Effect, Notice, Outcome, Work};
use quorate_membership::{CatalogChange, Job, JobId, MemberCommand, MemberStep, Phase, Progress};
use quorate_node::Quorum;
use quorate_node::declaration::{ChangeRefusal, JobStep};
use quorate_redis_data::transfer::{TransferRequest, TransferResponse};
use quorate_types::{GroupId, Time};
use std::time::Duration;

/// A job fails when this many attempts were undone.
const ATTEMPTS_MAX: u32 = 8;
/// How often a runner checks its timers.
const TICK: Duration = Duration::from_millis(50);
/// A proposal that has had no effect is repeated after this time.
const PROPOSAL_PAUSE: Duration = Duration::from_millis(250);
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum length of a note in the record of a job.
const NOTE_LEN_MAX_CHARS: usize = 1_000;

/// The steps of one kind of job.
pub(super) trait Runner: Send {
    /// Takes all steps that are possible now. It is called again after each input.
    ///
    /// # Errors
    /// [`Stop`]. Then it is not called again.
    fn advance(&mut self, context: &mut Context<'_>) -> Result<(), Stop>;

    /// Whether it can continue the attempt of another runner, because nothing that this one still
    /// sends does harm.
    fn can_take_over(&self, _: &Context<'_>) -> bool {
        false
    }
}

/// What a controller knows about the current attempt of a job, beside its record.
pub(super) struct Attempt {
    pub epoch: u32,
    /// As [`Job::runner`].
    pub runner: u64,
    pub calls: Calls,
    pub progress: Progress,
    /// The version of the catalog that the last proposal has named, and its time.
    proposed: Option<(u64, Time)>,
    reported_at: Time,
    tick_at: Time,
}

impl Attempt {
    pub fn new(now: Time, job: &Job, runner: u64) -> Attempt {
        Attempt {
            epoch: job.epoch,
            runner,
            calls: Calls::default(),
            progress: job.progress.clone(),
            proposed: None,
            reported_at: Time(0),
            tick_at: now,
        }
    }

    pub fn next_deadline(&self) -> Time {
        self.calls.next_deadline().map_or(self.tick_at, |at| at.min(self.tick_at))
    }

    pub fn on_advanced(&mut self, now: Time) {
        self.tick_at = now + TICK;
    }
}

/// What a runner can use during one step.
pub(super) struct Context<'a> {
    pub now: Time,
    pub cluster: &'a Cluster<'a>,
    pub id: JobId,
    pub job: &'a Job,
    pub attempt: &'a mut Attempt,
    pub last_call: &'a mut CallId,
    pub out: &'a mut Vec<Effect>,
}

/// One change of a job's record, and of what the job works on.
pub(super) fn change_of(
    cluster: &Cluster<'_>,
    id: JobId,
    mut job: Job,
    step: Option<&JobStep>,
) -> Result<CatalogChange, ChangeRefusal> {
    let entries = step.map_or(Ok(Vec::new()), |step| step.plan(&cluster.metadata))?;
    match step {
        Some(JobStep::Reserve { .. } | JobStep::Receive { .. } | JobStep::Stage { .. }) => {
            job.hidden = Some(entries[0].0);
        }
        Some(JobStep::Publish { .. } | JobStep::Replace { .. } | JobStep::Abandon { .. }) => {
            job.hidden = None;
        }
        Some(JobStep::Export { .. } | JobStep::Merge { .. } | JobStep::Fence { .. }) | None => {}
    }
    assert!(
        job.hidden.is_none() || !job.phase.has_ended(),
        "an ended job leaves no hidden keyspace"
    );
    job.advanced_s = cluster.unix_s();
    job.progress.note = job.progress.note.chars().take(NOTE_LEN_MAX_CHARS).collect();
    Ok(CatalogChange {
        version: cluster.metadata.catalog.version,
        keyspaces: entries.into_iter().collect(),
        first_candidate: cluster.first_candidate(),
        silent: cluster.absent().collect(),
        job: Some((id, job)),
        members: None,
    })
}

/// The change that ends the current attempt of a job.
pub(super) fn undoing(
    cluster: &Cluster<'_>,
    id: JobId,
    job: &Job,
    stop: &Stop,
) -> Result<CatalogChange, ChangeRefusal> {
    let attempts = job.epoch + 1;
    let (phase, note) = match stop {
        Stop::Fail(reason) => (Phase::Failed, reason.clone()),
        // After its commit point, a job never gives up because of a fault.
        Stop::Again(reason) if job.phase == Phase::Finishing => (Phase::Finishing, reason.clone()),
        Stop::Again(reason) if attempts < ATTEMPTS_MAX => {
            (Phase::Checking, format!("began again: {reason}"))
        }
        Stop::Again(reason) => {
            (Phase::Failed, format!("gave up after {attempts} attempts: {reason}"))
        }
    };
    let epoch = if phase == Phase::Failed { job.epoch } else { attempts };
    let mut progress = Progress { note, keys: job.progress.keys, ..Progress::default() };
    let mut step = job.hidden.map(|hidden| JobStep::Abandon { hidden });
    if phase == Phase::Finishing && step.take().is_some() {
        // A merge continues with the keys that were loaded.
        progress = Progress { note: progress.note, ..job.progress.clone() };
    }
    change_of(cluster, id, Job { phase, epoch, progress, ..job.clone() }, step.as_ref())
}

impl Context<'_> {
    pub fn hidden(&self) -> GroupId {
        self.job.hidden.expect("an attempt keeps its hidden keyspace until it ends")
    }

    /// Whether all members that take part have this version of the catalog in force.
    pub fn is_known(&self, version: u64) -> bool {
        !self.cluster.metadata.unconfirmed(version).any(|id| self.cluster.takes_part(id))
    }

    /// Whether the keyspace with this id exports its keys to the hidden one, or gets those of it.
    pub fn is_exporting(&self, from: GroupId) -> bool {
        let entry = self.cluster.metadata.catalog.keyspaces.get(&from);
        entry.is_some_and(|entry| entry.restrictions.stage.destination().is_some())
    }

    pub fn call(&mut self, tag: usize, work: Work) {
        self.last_call.0 += 1;
        self.attempt.calls.send(self.now, *self.last_call, tag, work, self.out);
    }

    pub fn transfer(
        &mut self,
        tag: usize,
        shard: GroupId,
        request: TransferRequest,
        quorum: Quorum,
    ) {
        self.call(tag, Work::Transfer { shard, request, quorum });
    }

    pub fn poll_calls(&mut self) -> Result<(), Stop> {
        self.attempt.calls.poll(self.now, self.out)
    }

    /// The next response of a shard, with the tag of its call.
    pub fn take_response(&mut self) -> Option<(usize, TransferResponse)> {
        match self.attempt.calls.take()? {
            (tag, Outcome::Transfer(response)) => Some((tag, response)),
            _ => unreachable!("a runner waits for one kind of call at a time"),
        }
    }

    /// Says what the job waits for, or clears that.
    pub fn note(&mut self, mut note: String) {
        note.truncate(note.char_indices().nth(NOTE_LEN_MAX_CHARS).map_or(note.len(), |(at, _)| at));
        self.attempt.progress.note = note;
    }

    fn may_propose(&mut self) -> bool {
        let version = self.cluster.metadata.catalog.version;
        let is_pending =
            |(last, at): (u64, Time)| last == version && self.now.since(at) < PROPOSAL_PAUSE;
        if self.attempt.proposed.is_some_and(is_pending) {
            return false;
        }
        self.attempt.proposed = Some((version, self.now));
        true
    }

    /// Proposes that the job enters `phase` with this step. The runner calls it until the record
    /// shows the phase.
    ///
    /// # Errors
    /// If the catalog does not allow the step.
    pub fn enter(&mut self, phase: Phase, step: Option<&JobStep>) -> Result<(), ChangeRefusal> {
        self.enter_with(phase, step, None)
    }

    /// The same, with a change of the members.
    pub fn enter_with(
        &mut self,
        phase: Phase,
        step: Option<&JobStep>,
        members: Option<MemberStep>,
    ) -> Result<(), ChangeRefusal> {
        if !self.may_propose() {
            return Ok(());
        }
        let mut progress = self.attempt.progress.clone();
        if phase == Phase::Done {
            progress.note.clear();
        }
        let job = Job { phase, runner: self.attempt.runner, progress, ..self.job.clone() };
        self.propose(CatalogChange { members, ..change_of(self.cluster, self.id, job, step)? });
        Ok(())
    }

    fn propose(&mut self, change: CatalogChange) {
        let notice = change.job.as_ref().map(|(id, job)| Notice::Job {
            id: *id,
            phase: job.phase,
            note: job.progress.note.clone(),
        });
        self.out.push(Effect::Propose { command: change.into(), notice });
    }

    /// Proposes to undo the attempt, until the record has another epoch or has ended.
    pub fn undo(&mut self, stop: &Stop) {
        // Nobody needs their results, and none of them is sent again.
        self.attempt.calls = Calls::default();
        if !self.may_propose() {
            return;
        }
        coverage_points::JOB_BEGUN_AGAIN.reach();
        // Only a catalog that this release cannot read refuses it. Then another node must lead.
        if let Ok(change) = undoing(self.cluster, self.id, self.job, stop) {
            self.propose(change);
        }
    }

    pub fn report_progress(&mut self) {
        let progress = &self.attempt.progress;
        if *progress == self.job.progress
            || self.now.since(self.attempt.reported_at) < REPORT_INTERVAL
        {
            return;
        }
        self.attempt.reported_at = self.now;
        let work = |progress: &Progress| progress.loaded + progress.compared;
        let has_advanced = work(progress) > work(&self.job.progress);
        let advanced_s = if has_advanced { self.cluster.unix_s() } else { self.job.advanced_s };
        let command = MemberCommand::JobProgress {
            id: self.id,
            epoch: self.job.epoch,
            progress: progress.clone(),
            advanced_s,
        };
        self.out.push(Effect::Propose { command, notice: None });
    }
}
