//! Drives the sagas of one node: it saves each change, makes the next call, and tries again when
//! the outcome is unknown.
//!
//! Every saga has one thing in progress at a time: a change that is being saved, a call, or a
//! pause. All changes that become ready during a commit are saved together by the next one. A saga
//! that waits for a time, a signal or a later attempt is only in the store. So is one whose service
//! has a long queue.

mod backlog;
mod current;
mod live;
mod memory;
mod messages;
mod saves;
mod services;
mod siblings;
#[cfg(test)]
mod tests;
mod versions;
mod waits;

use crate::definition::Definition;
use crate::json::Json;
use crate::keys::{DRIVEN, STUCK, ended_key, is_valid_id, lock_key, running_key};
use crate::record::{Driver, Origin, Saga, Status};
use crate::response::{CallResult, ResponseKind, Unknown};
use crate::signal::NoSignal;
use crate::step::Operation;
use backlog::Backlog;
use current::CurrentSaga;
use live::{ActiveSaga, Phase, unix_ms};
use memory::Memory;
use quorate_resilience::Outcome;
use quorate_types::{Rng, Time, bug};
use saves::Saves;
use services::{Caller, Services, Turn};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use versions::Versions;

pub(crate) use backlog::Room;
pub(crate) use current::SagaRecorder;
pub use messages::{Effect, Input, Order, Refusal, ServiceCall};
pub use versions::StoredDefinition;

/// How long to wait after the store has refused a record.
const REFUSED_PAUSE: Duration = Duration::from_secs(60);
/// A saga is late if a call is overdue for this long.
pub(crate) const LATE_AFTER: Duration = Duration::from_secs(8);
/// A shorter pause before a retry is spent in memory. In the store, it would cost two commits and
/// take longer.
const STORED_PAUSE_MIN: Duration = Duration::from_secs(1);
/// A node takes no further sagas from the store while this many changes wait for a commit. Other
/// nodes would take the same sagas meanwhile.
const QUEUED_MAX: usize = 128;
/// It refuses starts while this many changes wait for a commit, such as when the store is
/// unavailable.
pub(crate) const UNSAVED_MAX: usize = 10_000;

/// The pure state machine that drives the sagas of one node.
pub struct Coordinator {
    node: String,
    epoch: i64,
    /// See [`Coordinator::set_store`].
    store: String,
    definitions: Versions,
    sagas: BTreeMap<String, ActiveSaga>,
    wake_ups: BTreeSet<(Time, String)>,
    memory: Memory,
    saves: Saves,
    services: Services,
    backlog: Backlog,
    /// The leases for the records of ended sagas.
    retention: BTreeMap<Duration, i64>,
    last_call: u64,
    rng: Rng,
    current: CurrentSaga,
}

impl Coordinator {
    /// A coordinator without sagas. `epoch` is the revision at which this node registered itself as
    /// a driver.
    #[must_use]
    pub fn new(node: String, epoch: i64, seed: u64) -> Self {
        Coordinator {
            node,
            epoch,
            store: String::new(),
            definitions: Versions::default(),
            sagas: BTreeMap::new(),
            wake_ups: BTreeSet::new(),
            memory: Memory::default(),
            saves: Saves::default(),
            services: Services::new(seed),
            backlog: Backlog::default(),
            retention: BTreeMap::new(),
            last_call: 0,
            rng: Rng::new(seed),
            current: CurrentSaga::default(),
        }
    }

    /// Sets the recorder that saves the id of the current saga, in case this node crashes.
    pub(crate) fn set_recorder(&mut self, recorder: Arc<dyn SagaRecorder>) {
        self.current = CurrentSaga::new(recorder);
    }

    /// Names the store of the records. A saga that ran in another one is parked before any call.
    pub(crate) fn set_store(&mut self, store: String) {
        self.store = store;
    }

    /// Whether it drives no saga.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.sagas.is_empty()
    }

    /// How many sagas it drives, and how many of them need an operator although the index does not
    /// say so.
    #[must_use]
    pub fn counts(&self) -> (usize, usize) {
        let is_unlisted =
            |live: &&ActiveSaga| live.saga.needs_operator.is_some() && !live.is_listed_below(STUCK);
        (self.sagas.len(), self.sagas.values().filter(is_unlisted).count())
    }

    /// How many sagas are late, but need no operator yet. Must be called regularly, because it
    /// measures their delays.
    pub fn count_late(&mut self, now: Time) -> usize {
        let unaided = self.sagas.values_mut().filter(|live| live.saga.needs_operator.is_none());
        unaided.map(|live| live.overdue_for(now)).filter(|overdue| *overdue >= LATE_AFTER).count()
    }

    /// Whether it drives this saga.
    pub(crate) fn drives(&self, id: &str) -> bool {
        self.sagas.contains_key(id)
    }

    /// Whether it should get a further [`Input::Orphan`].
    pub(crate) fn has_capacity(&self) -> bool {
        self.saves.queued() < QUEUED_MAX
    }

    /// How many of them it should get from each queue.
    pub(crate) fn room(&self, now: Time) -> Room {
        self.backlog.room(now, self.sagas.values().map(ActiveSaga::queue))
    }

    /// How long the records of ended sagas are kept, for all definitions.
    #[must_use]
    pub fn retention(&self) -> BTreeSet<Duration> {
        self.definitions.all().map(Definition::retention).collect()
    }

    /// The topics and streams with replies, each with the names of the definitions that use it.
    pub(crate) fn replies(&self) -> BTreeMap<String, BTreeSet<String>> {
        let mut replies: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for definition in self.definitions.all() {
            for url in definition.replies() {
                replies.entry(url.clone()).or_default().insert(definition.name().to_owned());
            }
        }
        replies
    }

    /// When to call [`Coordinator::step`] at the latest.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Time> {
        self.wake_ups.first().map(|(time, _)| *time)
    }

    /// Handles an input. `now` is the node's Unix time, which must never run backward.
    pub fn step(&mut self, now: Time, input: Input, out: &mut Vec<Effect>) {
        match input {
            Input::Tick => {}
            Input::Definition(stored) => self.definitions.add(stored),
            Input::DefinitionRemoved { key } => self.definitions.remove(&key),
            Input::Retention { time, lease } => drop(self.retention.insert(time, lease)),
            Input::Start { request, id, definition, input, origin } => {
                self.on_start(now, request, id, origin, &definition, input, out);
            }
            Input::Operate { request, saga, revision, order } => {
                let id = saga.id.clone();
                let refusal = self.on_order(now, request, order, saga, revision, out).err();
                out.extend(refusal.map(|refusal| Effect::Saved {
                    request,
                    id,
                    refusal: Some(refusal),
                }));
            }
            Input::Orphan { saga, revision } => self.on_orphan(now, saga, revision, out),
            Input::Responded { saga, call, response } => {
                let host = self.services.end(now, call, Some(&response));
                self.on_response(now, &saga, call, response, out);
                host.into_iter().for_each(|host| self.call_next(now, &host, out));
            }
            Input::Committed { revision } => self.on_committed(now, revision, out),
            Input::Conflict { keys } => self.on_conflict(&keys, out),
            Input::NotCommitted => self.on_not_committed(),
            Input::CommitRefused { why } => self.on_refused(now, &why, out),
            Input::CommitUnknown => {
                for id in self.saves.end() {
                    self.sagas.get_mut(&id).into_iter().for_each(|live| live.may_be_saved = true);
                    self.load(id, out);
                }
            }
            Input::Loaded { id, found } => self.on_loaded(now, &id, found, out),
        }
        self.wake(now, out);
        self.commit(out);
        self.current.clear();
    }

    fn driver(&self, now: Time) -> Driver {
        Driver {
            node: self.node.clone(),
            epoch: self.epoch,
            since_ms: unix_ms(now),
            after_wait: false,
        }
    }

    fn on_start(
        &mut self,
        now: Time,
        request: u64,
        id: Option<String>,
        origin: Origin,
        definition: &str,
        input: Json,
        out: &mut Vec<Effect>,
    ) {
        let id = id
            .unwrap_or_else(|| format!("{:011x}-{:08x}", unix_ms(now), self.rng.next_u64() >> 32));

        // A repeated request waits for the same commit as the first one.
        let is_same = |live: &&mut ActiveSaga| {
            live.is_new()
                && live.saga.user() == origin.user.as_deref()
                && live.saga.is_started_by(definition, &input)
        };
        if let Some(live) = self.sagas.get_mut(&id).filter(is_same) {
            live.requests.push(request);
            return;
        }

        let refusal = match self.definitions.newest(definition) {
            None => Refusal::UnknownDefinition,
            _ if !is_valid_id(&id) => Refusal::InvalidId,
            _ if self.sagas.contains_key(&id) => Refusal::Exists,
            _ if self.saves.queued() >= UNSAVED_MAX => Refusal::Overloaded,
            Some(stored) => {
                let mut saga = Saga::new(
                    id.clone(),
                    &stored.definition,
                    stored.version,
                    input,
                    self.driver(now),
                );
                saga.store.clone_from(&self.store);

                let begun = ActiveSaga::begin(saga.with_origin(origin), stored, request);
                match begun
                    .and_then(|live| self.memory.admit(&live, &self.sagas, true).map(|()| live))
                {
                    Ok(live) => return self.drive(now, live, out),
                    Err(refusal) => refusal,
                }
            }
        };
        out.push(Effect::Saved { request, id, refusal: Some(refusal) });
    }

    /// An operator's order also moves the saga to this node, so that its previous driver cannot
    /// interfere.
    fn on_order(
        &mut self,
        now: Time,
        request: u64,
        order: Order,
        mut saga: Saga,
        revision: i64,
        out: &mut Vec<Effect>,
    ) -> Result<(), Refusal> {
        self.current.set(&saga.id);
        let missing = if saga.has_ended() { Refusal::Ended } else { Refusal::UnknownDefinition };
        let definition = self.definitions.of(&saga).ok_or(missing)?;

        let order = &match order {
            Order::Reply(reply) => {
                // It answers an earlier saga with the same id.
                if reply.run.as_ref().is_some_and(|run| *run != saga.run()) {
                    return Err(NoSignal::Unknown.into());
                }
                let (step, signal) = definition.signal_of(&reply).ok_or(NoSignal::Unknown)?;
                Order::Signal { step, signal }
            }
            order => order,
        };

        // The sender of a repeated signal has missed the response, so it gets a success again.
        if order.has_come_before(&saga, &definition, unix_ms(now)) {
            out.push(Effect::Saved { request, id: saga.id, refusal: None });
            return Ok(());
        }

        match self.sagas.get(&saga.id) {
            _ if saga.has_ended() => return Err(Refusal::Ended),
            // The service may be working on it at this moment.
            Some(live) if live.is_busy_for(order) => return Err(Refusal::Busy),
            _ => {}
        }

        let own =
            self.sagas.get(&saga.id).filter(|live| live.knows_all && live.revision == revision);
        let mut is_unreached = false;
        let listed = saga.index_entries();
        if let Some(live) = own {
            is_unreached = live.is_unreached() && !live.is_called();
            // This node may be further along than the record says.
            saga = live.saga.clone();
            saga.plan_later_steps();
        } else if saga.runs_ahead() {
            // Soon, a call fails or the saga ends, and its record is exact again.
            return Err(Refusal::Busy);
        }

        let mut live = ActiveSaga {
            listed,
            was_queued: false,
            ..self.take(now, saga, revision, definition, false)
        };
        live.may_have_arrived &= !is_unreached;
        if let Some(newest) =
            self.definitions.newest(&live.saga.definition).filter(|_| *order == Order::Upgrade)
        {
            live.upgrade(newest)?;
        }
        live.on_order(order, now)?;
        live.requests.push(request);

        match self.memory.admit(&live, &self.sagas, order.has_values()) {
            // A backlog must not keep an order out. The saga returns to the store with its change.
            Err(Refusal::Overloaded) => live.is_postponed = true,
            admitted => admitted?,
        }
        self.drive(now, live, out);
        Ok(())
    }

    /// Saves a new or changed saga, and continues it then.
    fn drive(&mut self, now: Time, live: ActiveSaga, out: &mut Vec<Effect>) {
        let id = live.saga.id.clone();
        self.sagas.insert(id.clone(), live);
        self.save(now, &id, out);
    }

    /// Makes this node the driver of a stored saga. `is_lost`: it has a driver that no longer works
    /// on it.
    fn take(
        &self,
        now: Time,
        saga: Saga,
        revision: i64,
        definition: Arc<Definition>,
        is_lost: bool,
    ) -> ActiveSaga {
        let mut live = ActiveSaga::new(saga, revision, definition);
        if is_lost || live.saga.driver().is_none_or(|driver| driver.epoch != self.epoch) {
            live.saga.take_over(self.driver(now));
        }
        if live.saga.store != self.store {
            let reason = live.saga.on_restored(&self.store);
            live.saga.add_note(unix_ms(now), reason.clone());
            live.saga.park(reason);
            live.may_have_arrived = true;
        }
        live
    }

    /// Takes a saga, unless it is unknown how to continue it, or memory is short. Then the index
    /// still lists it.
    fn on_orphan(&mut self, now: Time, saga: Saga, revision: i64, out: &mut Vec<Effect>) {
        let Some(definition) = self.definitions.of(&saga) else { return };
        if saga.has_ended() || self.sagas.contains_key(&saga.id) {
            return;
        }
        self.current.set(&saga.id);
        let is_lost = saga.waiting.is_none();
        let live = self.take(now, saga, revision, definition, is_lost);
        if self.memory.admit(&live, &self.sagas, false).is_ok() {
            self.drive(now, live, out);
        }
    }

    fn on_response(
        &mut self,
        now: Time,
        id: &str,
        call: u64,
        response: CallResult,
        out: &mut Vec<Effect>,
    ) {
        let Some(live) = self.sagas.get_mut(id) else { return };
        self.current.set_if_taken_over(&live.saga);
        if live.phase != Phase::Calling(call) {
            // The response may belong to a parallel step. It is kept until the turn of that step.
            return live.siblings.on_response(call, response);
        }

        if !self.backlog.is_empty()
            && response.outcome() == Outcome::Succeeded
            && let Some(queues) = live.call_queues()
        {
            self.backlog.on_success(&queues);
        }

        let (at, operation) =
            live.saga.next(&live.definition).expect("a saga that has ended calls nobody");
        if live.on_accepted(at, operation, &response, now) {
            return self.save(now, id, out);
        }

        let at_ms = unix_ms(now);
        let runs_ahead =
            operation == Operation::Action && live.saga.runs_ahead() && live.saga.is_ready(at + 1);
        match live.meaning(at, operation, response) {
            ResponseKind::Done(result) => {
                live.saga.on_done(&live.definition, at, operation, result, at_ms);
            }
            ResponseKind::Refused(why) => live.saga.on_refused(&live.definition, at, &why, at_ms),
            ResponseKind::Unknown(unknown) => return self.on_unknown(now, id, &unknown, out),
        }

        live.on_outcome();
        // If this node dies, another one repeats the calls since the last record, and gets the same
        // responses.
        if runs_ahead && live.saga.status == Status::Running {
            return self.proceed(now, id, out);
        }
        self.save(now, id, out);
    }

    /// A call had no outcome. It is repeated after a pause.
    fn on_unknown(&mut self, now: Time, id: &str, unknown: &Unknown, out: &mut Vec<Effect>) {
        let Some(live) = self.sagas.get_mut(id) else { return };
        self.current.set_if_taken_over(&live.saga);
        let is_changed = live.on_failure(unknown, now);
        if live.give_up(&unknown.why, now) {
            return self.save(now, id, out);
        }

        let pause = live.pause(unknown, &mut self.rng);
        live.not_before = now + pause;
        live.saga.next_attempt_at_ms = Some(unix_ms(live.not_before));
        live.is_postponed = unknown.is_blocked || pause >= STORED_PAUSE_MIN;
        if unknown.is_blocked {
            self.backlog.on_blocked(live.queue(), now + unknown.retry_after.unwrap_or_default());
        }

        if is_changed || live.is_postponed {
            return self.save(now, id, out);
        }
        self.proceed(now, id, out);
    }

    fn on_committed(&mut self, now: Time, revision: i64, out: &mut Vec<Effect>) {
        for id in self.saves.end() {
            let Some(live) = self.sagas.get_mut(&id) else { continue };
            live.revision = revision;
            live.listed = live.saga.index_entries();
            live.definition_exists = None;
            live.respond(None, out);
            if live.saga.has_ended() {
                out.extend(self.sagas.remove(&id).map(|live| Effect::Ended(live.saga)));
            } else if live.saga.waiting.is_some() {
                self.release(&id, out);
            } else {
                self.proceed(now, &id, out);
            }
        }
    }

    fn on_not_committed(&mut self) {
        let again = self.saves.end();
        match again.len() {
            1 => again.into_iter().for_each(|id| self.saves.add(id)),
            _ => self.saves.split(again),
        }
    }

    /// The store will never accept one of the records. A new saga or an order is refused. Any other
    /// saga stays at its stored record, which then says why.
    fn on_refused(&mut self, now: Time, why: &str, out: &mut Vec<Effect>) {
        let refused = self.saves.end();
        if refused.len() > 1 {
            return self.saves.split(refused);
        }
        for id in refused {
            let Some(live) = self.sagas.get_mut(&id) else { continue };
            let is_order = !live.requests.is_empty();
            if live.is_new() {
                let refusal =
                    if live.may_be_saved { Refusal::Busy } else { Refusal::Store(why.to_owned()) };
                live.respond(Some(&refusal), out);
                self.sagas.remove(&id);
            } else if now < live.refused_until {
                // The store does not even accept the reason.
                self.proceed(now, &id, out);
            } else {
                live.respond(Some(&Refusal::Store(why.to_owned())), out);
                live.refused = (!is_order).then(|| why.to_owned());
                self.load(id, out);
            }
        }
    }

    fn on_conflict(&mut self, keys: &[String], out: &mut Vec<Effect>) {
        for id in self.saves.end() {
            let Some(live) = self.sagas.get_mut(&id) else { continue };
            let is_deleted =
                live.definition_exists.as_ref().is_some_and(|exists| keys.contains(&exists.key));
            let is_locked = live.saga.locks.iter().any(|lock| keys.contains(&lock_key(lock)));
            if keys.contains(&running_key(&id))
                || keys.contains(&ended_key(&id))
                || (is_deleted && !live.is_new())
            {
                self.load(id, out);
            } else if live.is_new() && (is_deleted || is_locked) {
                let refusal = if is_deleted { Refusal::UnknownDefinition } else { Refusal::Locked };
                let refusal = if live.may_be_saved { Refusal::Busy } else { refusal };
                live.respond(Some(&refusal), out);
                self.sagas.remove(&id);
            } else {
                self.saves.add(id);
            }
        }
    }

    /// This saga waits in the store, another node drives it, or it is a different one with the same
    /// id.
    fn release(&mut self, id: &str, out: &mut Vec<Effect>) {
        let Some(mut live) = self.sagas.remove(id) else { return };
        if live.is_new() {
            return live.respond(Some(&Refusal::Exists), out);
        }
        live.respond(Some(&Refusal::Busy), out);
        out.push(Effect::Released { id: id.to_owned() });
    }

    fn load(&mut self, id: String, out: &mut Vec<Effect>) {
        if let Some(live) = self.sagas.get_mut(&id) {
            live.phase = Phase::Loading;
            out.push(Effect::Load { id });
        }
    }

    /// Continues from the record, if this node still drives the saga.
    fn on_loaded(
        &mut self,
        now: Time,
        id: &str,
        found: Option<(Saga, i64)>,
        out: &mut Vec<Effect>,
    ) {
        let Some(live) = self.sagas.get_mut(id).filter(|live| live.phase == Phase::Loading) else {
            return;
        };
        self.current.set_if_taken_over(&live.saga);

        let is_own = |saga: &Saga| live.is_saved_as(saga, self.epoch);
        match found {
            // The commit that should create it did not take effect.
            None if live.is_new() => self.save(now, id, out),
            Some((saga, revision)) if is_own(&saga) => {
                // It is unknown whether the record includes an operator's order.
                let refusal = (!live.is_new()).then_some(&Refusal::Busy);
                live.respond(refusal, out);
                if saga.has_ended() {
                    self.sagas.remove(id);
                    return out.push(Effect::Ended(saga));
                }

                let refused = live.refused.take();
                // If a commit that continues it takes effect late, the index lists it with this
                // driver.
                let is_driven = saga.waiting.is_none() || refused.is_some();
                let Some(definition) = self.definitions.of(&saga).filter(|_| is_driven) else {
                    self.sagas.remove(id);
                    return out.push(Effect::Released { id: id.to_owned() });
                };

                *live = ActiveSaga::new(saga, revision, definition);
                if let Some(why) = &refused {
                    live.on_refused_record(why, now + REFUSED_PAUSE);
                }
                // The commit may still take effect, and replace this record. Then it must not fall
                // behind what was called, so another one comes first.
                self.save(now, id, out);
            }
            _ => self.release(id, out),
        }
    }

    /// Makes the next call, or waits until it is time for it.
    fn proceed(&mut self, now: Time, id: &str, out: &mut Vec<Effect>) {
        let Some(live) = self.sagas.get_mut(id) else { return };
        self.current.set_if_taken_over(&live.saga);

        if live.saga.paused {
            return self.release(id, out);
        }

        if now >= live.refused_until && live.deadline().is_some_and(|deadline| deadline <= now) {
            live.abandon("the deadline has passed", now);
            return self.save(now, id, out);
        }

        if let Some(until) = live.pauses_until(now) {
            live.phase = Phase::Pausing(until);
            self.wake_ups.insert((until, id.to_owned()));
            return;
        }

        // After a refused commit, the stored record can still wait. It may say that its service was
        // never reached.
        if live.on_time(now) || !live.is_listed_below(DRIVEN) {
            return self.save(now, id, out);
        }

        // A parallel step was called before its turn. Its response may have arrived already.
        if let Some((number, response)) = live.take_sibling() {
            live.phase = Phase::Calling(number);
            if let Some(response) = response {
                self.on_response(now, id, number, response, out);
            }
            return;
        }

        self.last_call += 1;
        let number = self.last_call;
        let was_queued = live.was_queued;
        let caller =
            Caller { saga: id, number, url: live.url(), failed_at: live.failed_at(), was_queued };
        match self.services.begin(now, &caller) {
            Turn::Now => self.call(now, id, number, out),
            Turn::Later => {
                live.phase = Phase::Waiting(number);
                if let Some(deadline) = live.deadline() {
                    self.wake_ups.insert((deadline, id.to_owned()));
                }
            }
            Turn::Full => {
                live.is_postponed = true;
                self.save(now, id, out);
            }
            Turn::Blocked(unknown) => self.on_unknown(now, id, &unknown, out),
        }
    }

    fn call(&mut self, now: Time, id: &str, number: u64, out: &mut Vec<Effect>) {
        let Some(live) = self.sagas.get_mut(id) else { return };
        self.current.set_if_taken_over(&live.saga);
        live.phase = Phase::Calling(number);
        match live.call(number) {
            Ok(call) => out.push(Effect::Call(call)),
            Err(why) => {
                self.services.end(now, number, None);
                return self.on_unknown(now, id, &Unknown::impossible(why), out);
            }
        }
        // The steps that run at the same time. A service that has too much to do is called later.
        for at in live.uncalled_siblings() {
            self.last_call += 1;
            let number = self.last_call;
            let url = &live.definition.steps[at].call;
            let caller = Caller { saga: id, number, url, failed_at: None, was_queued: false };
            if let Turn::Now = self.services.begin(now, &caller) {
                match live.call_step(at, Operation::Action, number) {
                    Ok(call) => {
                        live.siblings.on_called(at, number);
                        out.push(Effect::Call(call));
                    }
                    Err(_) => drop(self.services.end(now, number, None)),
                }
            }
        }
    }

    /// Starts the calls of sagas that have waited for this service, as far as it has capacity.
    fn call_next(&mut self, now: Time, host: &str, out: &mut Vec<Effect>) {
        while let Some((number, id, turn)) = self.services.next(now, host, |number, id| {
            self.sagas.get(id).is_some_and(|live| live.phase == Phase::Waiting(number))
        }) {
            match turn {
                Turn::Blocked(unknown) => self.on_unknown(now, &id, &unknown, out),
                _ => self.call(now, &id, number, out),
            }
        }
    }

    fn wake(&mut self, now: Time, out: &mut Vec<Effect>) {
        while self.next_deadline().is_some_and(|deadline| deadline <= now) {
            let Some((until, id)) = self.wake_ups.pop_first() else { return };
            if self.sagas.get(&id).is_some_and(|live| live.is_woken_at(until)) {
                self.proceed(now, &id, out);
            }
        }
    }

    /// Saves a changed record with the next commit.
    fn save(&mut self, now: Time, id: &str, out: &mut Vec<Effect>) {
        let Some(live) = self.sagas.get_mut(id) else { return };
        live.plan_wait(now);
        live.phase = Phase::Saving;
        self.saves.add(id.to_owned());
        bug!(CALL_BEFORE_RECORD, {
            if now >= live.not_before && !live.saga.has_ended() && live.saga.waiting.is_none() {
                out.extend(live.call(0).ok().map(Effect::Call));
            }
        });
    }

    fn commit(&mut self, out: &mut Vec<Effect>) {
        out.extend(
            self.saves.begin(&self.sagas, &self.retention, &mut self.current).map(Effect::Commit),
        );
    }

    /// Checks what must hold after every step.
    ///
    /// # Panics
    /// If it does not hold.
    pub fn check_invariants(&self) {
        let mut saving: Vec<&String> = self.saves.unsaved().collect();
        saving.sort_unstable();
        let expected: Vec<&String> = self
            .sagas
            .iter()
            .filter(|(_, live)| live.phase == Phase::Saving)
            .map(|(id, _)| id)
            .collect();
        assert_eq!(saving, expected, "every changed saga is saved exactly once");
        self.services.check_invariants();
        for (id, live) in &self.sagas {
            if let Phase::Pausing(until) = live.phase {
                assert!(self.wake_ups.contains(&(until, id.clone())), "{id} is never woken up");
            }
        }
    }
}
