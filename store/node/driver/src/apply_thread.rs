//! The state machine of a group runs on a thread of the [pool](crate::pool) while it has work.
//! So a command that takes long delays no other keyspace.

use crate::actors::{self, Actor, InlinePolicy, InlineRuns};
use crate::by_shard::ByShard;
use crate::clock::Clock;
use crate::inbox::{Event, Inbox};
use crate::job_queue::JobQueue;
use crate::load_meter::LoadMeter;
use crate::membership::MembersChanged;
use crate::pool::{Pool, Task};
use crate::runner::Runner;
use crate::shared::{GroupShared, NodeFailure, NodeShared};
use crate::traced::traced;
use crate::waiters::Completion;
use quorate_consensus::raft::Entry;
use quorate_node::{EntryGuard, EntrySummary, Input, Machine, MachineEffect, MachineInput, ToMachine};
use quorate_redis_data::ShardRequest;
use quorate_trace::micros;
use quorate_types::{GroupId, Lock, Time, TraceContext};
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Instant;
use tokio::sync::OwnedSemaphorePermit;

/// Maximum number of jobs that are combined into one.
const MAX_JOINED: usize = 1024;
/// Each command of a pipeline or transaction with a script counts as this many requests. So the machine's own thread
/// runs a long one: another thread would have to undo it after a few milliseconds.
const SCRIPT_WEIGHT: usize = 8;

/// An input for the state machine.
pub struct ApplyJob {
    pub input: MachineInput,
    /// When the job was sent.
    pub sent_at: Instant,
    /// The share of the job in a limited queue. Released after its execution.
    pub permit: Option<OwnedSemaphorePermit>,
}

impl ApplyJob {
    /// A job that is sent now.
    pub fn new(input: MachineInput) -> Self {
        ApplyJob { input, sent_at: Instant::now(), permit: None }
    }
}

/// The jobs of a state machine. `None` stops it.
pub type Jobs = JobQueue<Option<ApplyJob>>;

#[derive(Clone)]
pub struct ApplySender {
    machine: Arc<SharedMachine>,
    actor: Arc<dyn Actor>,
}

impl ApplySender {
    /// With a `runner`, jobs wake that instead of a thread for the machine alone.
    pub fn new(machine: Arc<SharedMachine>, runner: Option<&Arc<Runner>>) -> ApplySender {
        let actor: Arc<dyn Actor> = machine.clone();
        ApplySender {
            machine,
            actor: runner.map_or_else(|| actor.clone(), |runner| runner.wrap(actor.clone())),
        }
    }

    /// Sends a job. The number of waiting jobs is limited by the Raft cores (committed but unapplied entries), by the
    /// number of watch streams, and by the request limit of each stream.
    pub fn send(&self, job: ApplyJob) {
        let requests = match &job.input {
            MachineInput::Redis { message: ToMachine::Execute { requests }, .. } => {
                requests.iter().map(|request| weight(&request.body)).sum()
            }
            _ => 1,
        };
        self.machine.jobs.push(Some(job));
        actors::notify(&self.actor, requests);
    }

    /// Stops the machine after it has executed the earlier jobs.
    pub fn stop(&self) {
        self.machine.jobs.push(None);
        self.machine.wake();
    }

    /// Drops the machine with its data and its jobs. Waits until a running script has noticed that.
    pub fn close(&self) {
        self.machine.jobs.put_back(None);
        self.machine.end();
    }
}

/// The weight of a request, in ordinary requests. A thread uses it to decide whether to wake the machine's own thread.
fn weight(request: &ShardRequest) -> usize {
    match request {
        ShardRequest::Commands(commands) | ShardRequest::Transaction { commands, .. } => match commands.len()
        {
            count @ 2.. if request.runs_scripts() => count * SCRIPT_WEIGHT,
            count => count,
        },
        _ => 1,
    }
}

/// A state machine that other threads can run, too.
pub struct SharedMachine {
    pub jobs: Arc<Jobs>,
    group: GroupId,
    pool: Arc<Pool>,
    this: Weak<SharedMachine>,
    /// [`IDLE`], [`RUNNING`] or [`WOKEN`].
    state: AtomicU8,
    /// When its timer in the pool expires, if it is set.
    timer: Mutex<Option<Time>>,
    /// `None` before it has started, and after it has stopped.
    applier: Mutex<Option<Applier>>,
}

/// The machine has no thread of the pool.
const IDLE: u8 = 0;
const RUNNING: u8 = 1;
/// It has a thread or waits for one, and must look at its jobs again.
const WOKEN: u8 = 2;

impl SharedMachine {
    pub fn new(group: GroupId, pool: Arc<Pool>) -> Arc<SharedMachine> {
        Arc::new_cyclic(|this| SharedMachine {
            jobs: Arc::default(),
            group,
            pool,
            this: this.clone(),
            state: AtomicU8::new(IDLE),
            timer: Mutex::default(),
            applier: Mutex::default(),
        })
    }

    pub fn start(&self, mut applier: Applier) {
        applier.wakes_at = applier.next_deadline().unwrap_or(Time(u64::MAX));
        let wakes_at = applier.wakes_at;
        *self.applier.hold() = Some(applier);
        self.set_timer(wakes_at);
    }

    fn end(&self) {
        // After a panic, the node has failed, and nothing here can be trusted.
        let applier = self.applier.lock().ok().and_then(|mut applier| applier.take());
        self.jobs.close();
        drop(applier);
    }

    /// Wakes the machine at this time or earlier.
    fn set_timer(&self, at: Time) {
        let mut timer = self.timer.hold();
        if at < timer.unwrap_or(Time(u64::MAX)) {
            self.pool.set_timer(self.group, timer.replace(at), at, self.this.clone());
        }
    }

    /// Executes one job. Returns until when the machine has nothing to do unless it gets another one. `None`: it must
    /// stop.
    fn run_on_own_thread(&self) -> Option<Time> {
        let mut applier = self.applier.lock().expect("if another thread panics here, so does this one");
        let applier = applier.as_mut()?;
        if let Some(job) = self.jobs.pop() {
            applier.step(join(job?, &self.jobs));
        }
        // Runs after every job, so that a constantly full queue delays neither watchers nor leases.
        if applier.next_deadline().is_some_and(|deadline| deadline <= applier.clock.now()) {
            // Other actors may be waiting for the results of the previous job.
            actors::wake_notified();
            applier.step(ApplyJob::new(MachineInput::Tick));
        }
        applier.wakes_at = applier.next_deadline().unwrap_or(Time(u64::MAX));
        Some(applier.wakes_at)
    }
}

impl Task for SharedMachine {
    fn run(&self) {
        loop {
            self.state.store(RUNNING, Ordering::SeqCst);
            let Some(wakes_at) = self.run_on_own_thread() else {
                actors::wake_notified();
                return self.end();
            };
            if self.jobs.len() > 0 {
                actors::wake_notified();
                continue;
            }
            actors::run_notified(InlinePolicy::Short);
            self.set_timer(wakes_at);
            if self.jobs.len() == 0
                && self.state.compare_exchange(RUNNING, IDLE, Ordering::SeqCst, Ordering::SeqCst).is_ok()
            {
                return;
            }
        }
    }

    fn on_timer(&self) {
        *self.timer.hold() = None;
        self.wake();
    }
}

impl Actor for SharedMachine {
    fn try_run(&self, help: InlinePolicy) -> bool {
        let Ok(mut applier) = self.applier.try_lock() else { return false };
        let Some(applier) = applier.as_mut() else { return false };
        let begun_at = applier.clock.now();
        if help != InlinePolicy::Short && !applier.inline_runs.may_run(begun_at) {
            return false;
        }
        // A thread that adds more jobs meanwhile wakes the machine's own thread.
        let count = self.jobs.len();
        let mut is_done = true;
        for _ in 0..count {
            let Some(job) = self.jobs.pop() else { break };
            match job {
                Some(job) if applier.can_run_inline(begun_at, &job.input, help) => {
                    applier.step(join(job, &self.jobs));
                }
                job => {
                    self.jobs.put_back(job);
                    is_done = false;
                    break;
                }
            }
        }
        if help != InlinePolicy::Short && count > 0 {
            applier.inline_runs.note(begun_at, applier.clock.now());
        }
        is_done && applier.next_deadline().is_none_or(|deadline| deadline >= applier.wakes_at)
    }

    fn wake(&self) {
        if self.state.swap(WOKEN, Ordering::SeqCst) == IDLE
            && let Some(this) = self.this.upgrade()
        {
            self.pool.push(this);
        }
    }
}

/// A state machine and the group that it reports to.
pub struct HostedMachine {
    pub machine: Machine,
    pub guard: EntryGuard,
    /// The part that other threads can see.
    pub group: Arc<GroupShared>,
}

/// A state machine with its surroundings.
pub struct Applier {
    /// `None` once it has failed.
    pub hosted: Option<HostedMachine>,
    pub inbox: Inbox,
    pub clock: Clock,
    /// The inboxes of all shards of its keyspace.
    pub inboxes: ByShard<Inbox>,
    /// Shared by all threads of the node.
    pub shared: Arc<NodeShared>,
    /// Reports changes of the member list.
    pub members_changed: MembersChanged,
    /// Empty between two steps.
    pub effects: Vec<MachineEffect>,
    pub inline_runs: InlineRuns,
    /// When its timer wakes it at the latest.
    pub wakes_at: Time,
}

/// Whether this input can replace all data. That can take seconds.
fn replaces_tables(input: &MachineInput) -> bool {
    matches!(
        input,
        MachineInput::StoreSnapshot { .. }
            | MachineInput::Redis {
                message: ToMachine::DeleteData { .. } | ToMachine::AcceptOffer | ToMachine::Recover(_),
                ..
            }
    )
}

impl Applier {
    /// Whether a thread with other work can process this input inline.
    fn can_run_inline(&self, now: Time, input: &MachineInput, help: InlinePolicy) -> bool {
        let Some(HostedMachine { machine, .. }) = &self.hosted else { return false };
        let is_short = match (help, input) {
            (InlinePolicy::Short, MachineInput::Apply { .. }) => machine.only_commits(),
            (InlinePolicy::Short, _) => false,
            _ if replaces_tables(input) => false,
            (InlinePolicy::Data | InlinePolicy::All, _) => !machine.has_long_script(),
        };
        is_short && machine.next_deadline().is_none_or(|deadline| deadline > now)
    }

    fn next_deadline(&self) -> Option<Time> {
        self.hosted.as_ref().and_then(|hosted| hosted.machine.next_deadline())
    }

    fn step(&mut self, job: ApplyJob) {
        match job.input {
            MachineInput::Apply { entries } if self.guard().is_some_and(|guard| guard.is_active()) => {
                self.apply_guarded(entries, job.sent_at);
            }
            _ => self.run(job),
        }
    }

    fn guard(&mut self) -> Option<&mut EntryGuard> {
        self.hosted.as_mut().map(|hosted| &mut hosted.guard)
    }

    /// Applies each watched entry alone, so that a crash at any step of it has only one cause.
    #[cold]
    fn apply_guarded(&mut self, entries: Vec<Entry>, sent_at: Instant) {
        let apply = |applier: &mut Applier, entries: Vec<Entry>| {
            if !entries.is_empty() {
                applier.run(ApplyJob { input: MachineInput::Apply { entries }, sent_at, permit: None });
            }
        };
        let mut unwatched = Vec::new();
        for mut entry in entries {
            let Some((id, command)) = self.guard().and_then(|guard| guard.screen(&mut entry)) else {
                unwatched.push(entry);
                continue;
            };
            apply(self, std::mem::take(&mut unwatched));
            let summary = || EntrySummary::of_command(&command);
            let Some(guard) = self.guard().cloned() else { return };
            guard.enter(id, &command, &summary);
            apply(self, vec![entry]);
            // If the tables have failed, the disk is the cause, and not the entry.
            guard.leave(id, self.hosted.is_some());
        }
        apply(self, unwatched);
    }

    fn run(&mut self, job: ApplyJob) {
        let now = self.clock.now();
        let traced = self.traced(&job);
        let Some(hosted) = &mut self.hosted else { return };
        let effects = &mut self.effects;
        let applies = matches!(job.input, MachineInput::Apply { .. });
        let sample = LoadMeter::sample(now, &job.input);
        let replaces = replaces_tables(&job.input);
        if replaces {
            hosted.group.set_reloading(true);
        }
        if let Err(failure) = hosted.machine.step(now, job.input, effects) {
            let failure = NodeFailure::Machine {
                keyspace: hosted.group.name().into(),
                detail: failure.to_string().into(),
            };
            self.shared.fail(failure);
            let group = hosted.group.id;
            self.hosted = None;
            effects.clear();
            self.report(Input::MachineFailed { group });
            return;
        }
        hosted.group.update_from_machine(&hosted.machine);
        let took = self.clock.now().since(now);
        hosted.group.activity.load.note(took, sample);
        if applies {
            let waited = self.clock.instant(now).saturating_duration_since(job.sent_at);
            self.shared.meters.pressure.apply_queue.note(waited);
            self.shared.meters.applied(took);
        }
        if replaces {
            hosted.group.set_reloading(false);
            hosted.group.set_persist_handle(hosted.machine.persist_handle());
        }
        let group = hosted.group.clone();
        self.execute(&group);
        self.record_spans(&traced, job.sent_at, now);
        drop(job.permit);
    }

    /// The spans that proposed the traced entries of a job.
    fn traced(&self, job: &ApplyJob) -> Vec<TraceContext> {
        match &job.input {
            MachineInput::Apply { entries } if self.shared.tracer.is_some() => {
                traced(entries).map(|(_, parent)| parent).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Records the spans of applied entries.
    fn record_spans(&self, parents: &[TraceContext], sent_at: Instant, started_at: Time) {
        let Some(tracer) = self.shared.tracer.as_ref().filter(|_| !parents.is_empty()) else { return };
        let now = Instant::now();
        let started_at = self.clock.instant(started_at).max(sent_at);
        for parent in parents {
            let context = tracer.child(*parent);
            let mut span = tracer.span(context, Some(parent.span), "apply", sent_at, now);
            span.attributes = vec![("quorate.queue_us", micros(started_at - sent_at))];
            tracer.end(span);
        }
    }

    fn execute(&mut self, group: &GroupShared) {
        let mut messages = Vec::new();
        let mut completions = Vec::new();
        let mut effects = std::mem::take(&mut self.effects);
        for effect in effects.drain(..) {
            match effect {
                MachineEffect::Publish { view, clock_offset_ns } => group.publish(view, clock_offset_ns),
                MachineEffect::WriteResult { sequence, response: reply } => {
                    completions.push((sequence, Completion::Write(reply)));
                }
                MachineEffect::Stored(state) => group.set_stored(state),
                MachineEffect::ToNode(input) => self.pass(group, input),
                MachineEffect::Members { list } => self.members_changed.notify(&list),
                MachineEffect::Watch { stream, message } => messages.push((stream, message)),
                MachineEffect::Respond { sequence, response } => {
                    completions.push((sequence, Completion::of_redis(response)));
                }
                MachineEffect::PublishMessages { messages } => self.shared.pubsub.publish_later(messages),
                MachineEffect::ExpiryPostponed { lease, limit_len_bytes } => {
                    log_postponed(&group.name(), lease, limit_len_bytes);
                }
                MachineEffect::Skipped { index, source } => {
                    tracing::error!(keyspace = group.name(), %index, error = %source, "skipped a log entry \
                         that cannot be read");
                }
            }
        }
        self.effects = effects;
        self.shared.waiters.complete_all(completions);
        if !messages.is_empty() {
            group.deliver(messages.into_iter());
        }
    }

    fn report(&self, input: Input) {
        self.inbox.complete(Event::Input(input));
    }

    /// Passes an input to the group that it names, which may belong to another executor.
    fn pass(&self, own: &GroupShared, input: Input) {
        let other = input.group().filter(|group| *group != own.id);
        match other.and_then(|group| self.inboxes.get(group.number())) {
            Some(inbox) => inbox.complete(Event::Input(input)),
            None => self.report(input),
        }
    }
}

/// Combines `job` with the waiting jobs that follow it.
fn join(mut job: ApplyJob, jobs: &Jobs) -> ApplyJob {
    for _ in 0..MAX_JOINED {
        if !job.input.can_grow() {
            break;
        }
        match jobs.pop() {
            Some(Some(ApplyJob { input, sent_at, permit })) => {
                if let Some(input) = job.input.join(input) {
                    jobs.put_back(Some(ApplyJob { input, sent_at, permit }));
                    break;
                }
            }
            Some(None) => {
                jobs.put_back(None);
                break;
            }
            None => break,
        }
    }
    job
}

fn log_postponed(keyspace: &str, lease: quorate_types::LeaseId, limit_len_bytes: u64) {
    tracing::error!(
        keyspace,
        lease = format_args!("{:x}", lease.0),
        limit_len_bytes,
        "a lease cannot expire, because the disk has no space to delete all its keys at once: delete them in smaller \
         steps, or free disk space"
    );
}

#[cfg(test)]
mod tests {
    use quorate_redis_data::{Command, ShardRequest};
    use quorate_types::Bytes;

    #[test]
    fn scripts_weigh_more_only_in_a_pipeline() {
        let weight = |args: &[&'static str], count| {
            let args = args.iter().map(|arg| Bytes::from_static(arg.as_bytes())).collect();
            super::weight(&ShardRequest::Commands(vec![Command::parse(args, 0).unwrap(); count]))
        };
        assert_eq!([1, 8].map(|count| weight(&["GET", "key"], count)), [1, 8]);
        assert_eq!([1, 8].map(|count| weight(&["EVAL", "return 1", "0"], count)), [1, 64]);
    }
}
