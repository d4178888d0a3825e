//! The state machine of a group runs on a thread of the [pool](crate::runtime::pool) while it has
//! work. So a command that takes long delays no other keyspace. Other threads run it within an
//! allowance (ADR 54).

use crate::clock::Clock;
use crate::observe::load_meter::LoadMeter;
use crate::observe::traced::traced;
use crate::runtime::actors::{self, Actor, WakeOnPanic};
use crate::runtime::by_shard::ByShard;
use crate::runtime::inbox::{Event, Inbox};
use crate::runtime::job_queue::JobQueue;
use crate::runtime::membership::MembersChanged;
use crate::runtime::pool::{Pool, Task};
use crate::runtime::run_state::RunState;
use crate::runtime::shared::{GroupShared, NodeShared};
use crate::runtime::tickets::{self, AwaitedTickets};
use crate::runtime::waiters::Completion;
use quorate_consensus::raft::Entry;
use quorate_node::{
    EntryGuard, EntrySummary, Executed, INLINE_STEPS, Input, Machine, MachineEffect, MachineInput,
    RedisRequest, RedisResponse, ToMachine,
};
use quorate_redis_data::ShardResponse;
use quorate_trace::micros;
use quorate_types::{GroupId, Lock, Time, TraceContext};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, TryLockError, Weak};
use std::time::{Duration, Instant};
use tokio::sync::OwnedSemaphorePermit;

/// Maximum number of jobs that are combined into one.
const MAX_JOINED: usize = 1024;
/// A thread with other work takes at most this many steps in a row.
const INLINE_JOBS_MAX: usize = 4;
/// How long a connection waits for another thread's inline step. After that, its request takes the
/// queue.
const LOCK_WAIT_MAX: Duration = Duration::from_micros(200);
/// Inline requests read the wall clock this often.
const WALL_CLOCK_INTERVAL: Duration = Duration::from_millis(1);
/// One of this many inline requests is measured.
const MEASURED_ONE_IN: u32 = 31;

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
    pub fn new(machine: Arc<SharedMachine>) -> ApplySender {
        ApplySender { actor: machine.clone(), machine }
    }

    /// Sends a job. The number of waiting jobs is limited by the Raft cores (committed but
    /// unapplied entries), by the number of watch streams, and by the request limit of each stream.
    pub fn send(&self, job: ApplyJob) {
        // The claim comes before the job, so that the thread that executes the job can release it.
        if must_not_be_overtaken(&job.input) {
            self.machine.claims.fetch_add(1, Ordering::SeqCst);
        }

        // A Redis request is cheaper on this thread, so it does not count towards a wake-up.
        let is_request =
            matches!(job.input, MachineInput::Redis { message: ToMachine::Execute { .. }, .. });
        self.machine.jobs.push(Some(job));
        actors::notify(&self.actor, usize::from(!is_request));
    }

    /// Executes a Redis request on this thread. `None`: nothing was done, and it must be sent as a
    /// job.
    #[inline]
    pub fn execute_inline(&self, now: Time, request: &mut RedisRequest) -> Option<InlineResponse> {
        let _guard = WakeOnPanic(&*self.actor);
        let (response, has_open_work) =
            self.machine.lock_inline()?.as_mut()?.execute_inline(now, request);
        if has_open_work {
            actors::notify(&self.actor, 0);
        }
        response
    }

    /// Publishes what inline reads have counted, unless the machine is busy.
    pub fn update_status(&self) {
        if let Some(applier) = self.machine.lock_inline()
            && let Some(Applier { hosted: Some(hosted), .. }) = &*applier
        {
            hosted.group.update_from_machine(&hosted.machine);
        }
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

/// As [`Executed`], with the outcome of the ticket.
pub enum InlineResponse {
    Ready(RedisResponse),
    Held(ShardResponse, tickets::Outcome),
}

/// A state machine that other threads can run, too.
pub struct SharedMachine {
    pub jobs: Arc<Jobs>,
    group: GroupId,
    pool: Arc<Pool>,
    this: Weak<SharedMachine>,
    state: RunState,
    /// While this is not 0, no request is executed inline: its own thread needs the machine, or a
    /// job waits that [must not be overtaken](must_not_be_overtaken).
    claims: AtomicU32,
    /// When its timer in the pool expires, if it is set.
    timer: Mutex<Option<Time>>,
    /// `None` before it has started, and after it has stopped.
    applier: Mutex<Option<Applier>>,
}

impl SharedMachine {
    pub fn new(group: GroupId, pool: Arc<Pool>) -> Arc<SharedMachine> {
        Arc::new_cyclic(|this| SharedMachine {
            jobs: Arc::default(),
            group,
            pool,
            this: this.clone(),
            state: RunState::idle(),
            claims: AtomicU32::new(0),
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

    /// Locks the machine for a thread with other work. `None` if the machine is claimed, or if the
    /// lock is not free within [`LOCK_WAIT_MAX`].
    #[inline]
    fn lock_inline(&self) -> Option<MutexGuard<'_, Option<Applier>>> {
        let mut since = None;
        while self.claims.load(Ordering::SeqCst) == 0 {
            match self.applier.try_lock() {
                Ok(applier) => return Some(applier),
                Err(TryLockError::WouldBlock)
                    if since.get_or_insert_with(Instant::now).elapsed() < LOCK_WAIT_MAX =>
                {
                    std::thread::yield_now();
                }
                Err(_) => break,
            }
        }
        None
    }

    /// Executes one job. Returns until when the machine has nothing to do unless it gets another
    /// one. `None`: it must stop.
    fn run_on_own_thread(&self) -> Option<Time> {
        let mut applier =
            self.applier.lock().expect("if another thread panics here, so does this one");
        let applier = applier.as_mut()?;

        if let Some(job) = self.jobs.pop() {
            let job = join(job?, &self.jobs);
            let has_claim = must_not_be_overtaken(&job.input);
            applier.step(job);
            let claims = self.claims.fetch_sub(has_claim.into(), Ordering::SeqCst);
            debug_assert!(claims > u32::from(has_claim), "this thread keeps its own claim");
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
            self.state.begin();
            self.claims.fetch_add(1, Ordering::SeqCst);
            let Some(wakes_at) = self.run_on_own_thread() else {
                actors::wake_notified();
                return self.end();
            };
            self.claims.fetch_sub(1, Ordering::SeqCst);

            // This thread has more work of its own, so the other actors run in parallel.
            if self.jobs.len() > 0 || wakes_at == Time(0) {
                actors::wake_notified();
                continue;
            }

            actors::run_notified();
            self.set_timer(wakes_at);
            // The actors that this thread has just run may have sent further jobs.
            if self.jobs.len() == 0 && self.state.try_release() {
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
    fn try_run(&self, may_block_on_disk: bool) -> bool {
        let Some(mut applier) = self.lock_inline() else { return false };
        let Some(applier) = applier.as_mut() else { return false };

        for taken in 0.. {
            let Some(job) = self.jobs.pop() else { break };
            match job.map(|job| join(job, &self.jobs)) {
                Some(job)
                    if taken < INLINE_JOBS_MAX
                        && !must_not_be_overtaken(&job.input)
                        && applier.can_step_inline(&job.input, may_block_on_disk) =>
                {
                    applier.run(job, Some(INLINE_STEPS));
                }
                // The machine's own thread continues with this job, or with the order to stop.
                job => {
                    self.jobs.put_back(job);
                    return false;
                }
            }
        }

        if applier.has_open_work() {
            applier.run(ApplyJob::new(MachineInput::Tick), Some(INLINE_STEPS));
        }

        match applier.next_deadline() {
            // Work that is due now can take long, so it belongs to the machine's own thread.
            Some(deadline) if deadline <= applier.inline.now => return false,
            Some(deadline) if deadline < applier.wakes_at => {
                applier.wakes_at = deadline;
                self.set_timer(deadline);
            }
            _ => {}
        }
        true
    }

    fn wake(&self) {
        if self.state.wake()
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
    pub inline: InlineState,
    /// When its timer wakes it at the latest.
    pub wakes_at: Time,
}

/// What inline requests need beside the machine.
#[derive(Default)]
pub struct InlineState {
    tickets: AwaitedTickets,
    /// The latest time that the machine has seen. A connection reads the clock before it has the
    /// lock.
    now: Time,
    wall_clock_due_at: Time,
    requests: u32,
}

/// Whether later requests must wait for this input. A push that overtakes a cancellation serves a
/// client that has left.
fn must_not_be_overtaken(input: &MachineInput) -> bool {
    matches!(
        input,
        MachineInput::Declare(_) | MachineInput::Redis { message: ToMachine::Cancel { .. }, .. }
    )
}

/// Whether this input can replace all data. That can take seconds.
fn replaces_tables(input: &MachineInput) -> bool {
    matches!(
        input,
        MachineInput::StoreSnapshot { .. }
            | MachineInput::Recover(_)
            | MachineInput::Redis {
                message: ToMachine::DeleteData { .. } | ToMachine::AcceptOffer,
                ..
            }
    )
}

impl Applier {
    /// Whether inline requests have left work for the next step of the machine.
    fn has_open_work(&self) -> bool {
        let machine = self.hosted.as_ref().map(|hosted| &hosted.machine);
        matches!(machine, Some(Machine::Redis(machine)) if machine.has_open_work())
    }

    fn can_step_inline(&self, input: &MachineInput, may_block_on_disk: bool) -> bool {
        let Some(HostedMachine { machine, guard, .. }) = &self.hosted else { return false };
        let is_guarded = matches!(input, MachineInput::Apply { .. }) && guard.is_active();
        !is_guarded && machine.can_step_inline(input, INLINE_STEPS, may_block_on_disk)
    }

    /// Also returns whether the machine needs a step before this thread sleeps.
    #[inline]
    fn execute_inline(
        &mut self,
        now: Time,
        request: &mut RedisRequest,
    ) -> (Option<InlineResponse>, bool) {
        let Some(HostedMachine { machine: Machine::Redis(machine), group, .. }) = &mut self.hosted
        else {
            return (None, false);
        };

        // Another thread may have run the machine since this one has read the clock.
        let now = now.max(self.inline.now);
        self.inline.now = now;
        if now >= self.inline.wall_clock_due_at {
            self.inline.wall_clock_due_at = now + WALL_CLOCK_INTERVAL;
            machine.set_unix_time(now, self.shared.monitor.wall_time(&self.clock));
        }

        self.inline.requests = (self.inline.requests + 1) % MEASURED_ONE_IN;
        let begun_at = (self.inline.requests == 0).then(Instant::now);
        let steps = machine.steps();
        let executed = machine.execute_inline(now, request, INLINE_STEPS, &mut self.effects);
        crate::runtime::turns::note_steps(machine.steps() - steps);
        if let Some(begun_at) = begun_at {
            group.activity.load.note(
                MEASURED_ONE_IN * begun_at.elapsed(),
                LoadMeter::sample_of(now, std::slice::from_ref(request)),
            );
        }

        let has_open_work = machine.has_open_work();
        if !self.effects.is_empty() {
            let group = group.clone();
            self.execute(&group);
        }

        let response = executed.map(|executed| match executed {
            Executed::Ready(response) => InlineResponse::Ready(response),
            Executed::Held(body, ticket) => InlineResponse::Held(
                body,
                self.inline.tickets.outcome(ticket, self.clock, request.deadline),
            ),
        });
        (response, has_open_work)
    }

    fn next_deadline(&self) -> Option<Time> {
        self.hosted.as_ref().and_then(|hosted| hosted.machine.next_deadline())
    }

    fn step(&mut self, job: ApplyJob) {
        match job.input {
            MachineInput::Apply { entries }
                if self.guard().is_some_and(|guard| guard.is_active()) =>
            {
                self.apply_guarded(entries, job.sent_at);
            }
            _ => self.run(job, None),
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
                applier.run(
                    ApplyJob { input: MachineInput::Apply { entries }, sent_at, permit: None },
                    None,
                );
            }
        };

        let mut unwatched = Vec::new();
        for mut entry in entries {
            let Some((id, command)) = self.guard().and_then(|guard| guard.screen(&mut entry))
            else {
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

    /// Executes one job and its effects. Without an `allowance`, this can take any time.
    fn run(&mut self, job: ApplyJob, allowance: Option<u64>) {
        let now = self.clock.now();
        self.inline.now = now;
        let traced = self.traced(&job);
        let Some(hosted) = &mut self.hosted else { return };

        // An idle leader writes entries, too, and they need the time.
        if let (MachineInput::Tick, Machine::Redis(machine)) = (&job.input, &mut hosted.machine) {
            machine.set_unix_time(now, self.shared.monitor.wall_time(&self.clock));
        }

        let effects = &mut self.effects;
        let applies = matches!(job.input, MachineInput::Apply { .. });
        let sample = LoadMeter::sample(now, &job.input);
        let replaces = replaces_tables(&job.input);
        if replaces {
            hosted.group.set_reloading(true);
        }

        if let Err(failure) = hosted.machine.step_within(now, job.input, allowance, effects) {
            self.shared.fail_tables(&hosted.group.name(), &failure.to_string(), failure.is_full());
            let group = hosted.group.id;
            self.hosted = None;
            // The connections that wait for tickets get an unknown outcome.
            self.inline.tickets = AwaitedTickets::default();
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
        } else if took >= Duration::from_millis(10) {
            // Other requests have waited for this step.
            self.shared.meters.pressure.apply.note(took);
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
        let Some(tracer) = self.shared.tracer.as_ref().filter(|_| !parents.is_empty()) else {
            return;
        };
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
                MachineEffect::Publish { view, clock_offset_ns } => {
                    group.publish(view, clock_offset_ns);
                }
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
                MachineEffect::EndTicket { ticket, outcome } => {
                    self.inline.tickets.end(ticket, outcome);
                }
                MachineEffect::PublishMessages { messages } => {
                    self.shared.pubsub.publish_later(messages);
                }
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

        // The new view is published by now, so a client can read its own write.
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
                // `join` returns an input that it cannot add.
                if let Some(input) = job.input.join(input) {
                    jobs.put_back(Some(ApplyJob { input, sent_at, permit }));
                    break;
                }
            }
            // The order to stop stays in the queue.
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
