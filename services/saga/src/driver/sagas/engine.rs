//! What the thread of a node's sagas does.

use super::Sagas;
use crate::driver::crashes::Crashes;
use crate::driver::search::Search;
use crate::driver::{definitions, restores, sweep};
use crate::index::{Turns, id_of};
use crate::{
    Coordinator, Effect, Input, Json, Order, Origin, Refusal, Saga, driver_key, ended_key,
    running_key,
};
use quorate_idempotency::LEASE_KEYS_MAX;
use quorate_record_store::{
    Commit, Committed, Entry, Freshness, RecordStore, RecordStoreError, Write,
};
use quorate_types::{Bytes, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, sleep_until};

/// Other nodes take over the sagas of a node that has not renewed its lease for this time.
const LEASE: Duration = Duration::from_secs(3);
/// How often a driver renews its lease, and polls for changes that others made.
const MAINTENANCE: Duration = Duration::from_secs(1);
/// A driver without sagas gives up its lease after this many rounds of maintenance.
const IDLE_ROUNDS_MAX: u32 = 60;
/// The records of ended sagas share leases, which last this much longer than needed.
const RETENTION_SLACK: Duration = Duration::from_secs(120);
/// How often the leases for ended sagas are replaced.
const RETENTION_RENEWAL: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(100);

pub(crate) enum Request {
    Start {
        definition: String,
        id: Option<String>,
        input: Json,
        origin: Origin,
        pending: Pending,
    },
    Operate {
        saga: Saga,
        revision: i64,
        order: Order,
        pending: Pending,
    },
    /// Read the definitions, then respond.
    Refresh(oneshot::Sender<()>),
}

/// The id of a saga, and why the request was refused, if it was. An error means that nothing was
/// changed.
pub(crate) type Saved = Result<(String, Option<Refusal>), RecordStoreError>;

/// The reply channels of a request.
pub(crate) struct Pending {
    /// Gets the saga's id as soon as the change is saved or refused.
    pub(crate) saved: oneshot::Sender<Saved>,
    /// Gets the saga when it has ended.
    pub(crate) ended: Option<oneshot::Sender<Saga>>,
}

/// What a task of a driver reports.
enum Event {
    Input(Input),
    /// Whether the lease still exists.
    Renewed(bool),
    /// The entries of the sagas that do not wait, if this round has swept them, and the drivers
    /// after that.
    Maintained(Option<Vec<Entry>>, Result<Vec<i64>, RecordStoreError>),
    Due(sweep::Due),
    Census(Option<sweep::Census>),
    /// An entry of the index, and the record that it lists.
    Listed(Entry, Result<Option<(Saga, i64)>, RecordStoreError>),
    /// The definitions, and the callers that sent [`Request::Refresh`] before they were read.
    Definitions(Option<Vec<Entry>>, Vec<oneshot::Sender<()>>),
    /// A lease for the records of ended sagas that are kept for this time.
    Retention(Duration, Result<i64, RecordStoreError>),
}

pub(crate) struct Engine {
    pub(crate) node: String,
    /// See [`Options::store`](super::Options::store).
    pub(crate) store: Option<String>,
    /// For the requests of its own tasks. It does not keep the engine running.
    pub(crate) sagas: Sagas,
    pub(crate) requests: mpsc::Receiver<Request>,
    pub(crate) crashes: Arc<Crashes>,
}

/// This node as a registered driver. When it is dropped, everything that it was doing is forgotten.
struct Driver {
    sagas: Sagas,
    coordinator: Coordinator,
    clock: Clock,
    epoch: i64,
    lease: i64,
    tasks: JoinSet<Event>,
    last_request: u64,
    pending: BTreeMap<u64, Pending>,
    waiting: BTreeMap<String, Vec<oneshot::Sender<Saga>>>,
    drivers: Vec<i64>,
    search: Search,
    /// The revisions of the definitions that it knows, and whether they are deleted, by their keys.
    known: BTreeMap<String, (i64, bool)>,
    /// The tasks that read replies, by their URLs, with the definitions that use them.
    readers: BTreeMap<String, (BTreeSet<String>, AbortHandle)>,
    idle_rounds: u32,
    is_renewing: bool,
    is_maintenance_running: bool,
    /// While the definitions are being read, the callers that wait for the next read. One read at a
    /// time limits memory use.
    refreshing: Option<Vec<oneshot::Sender<()>>>,
    /// When to replace the leases for ended sagas.
    retention_due: Instant,
    /// How many sagas have ended since they were replaced.
    ended: usize,
}

/// Unix time that never runs backward.
struct Clock {
    started: Instant,
    started_at: Duration,
}

impl Clock {
    fn new() -> Clock {
        let started_at = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Clock { started: Instant::now(), started_at }
    }

    fn now(&self) -> Time {
        Time::default() + self.started_at + self.started.elapsed()
    }

    /// Catches up with the wall clock, so that timers are exact after months.
    fn adjust(&mut self) {
        self.started_at += Clock::new().now().since(self.now());
    }

    fn instant(&self, time: Time) -> Instant {
        Instant::now() + time.since(self.now())
    }
}

impl Engine {
    /// Runs until nobody can send requests anymore. After a panic, it forgets its sagas and begins
    /// again.
    pub(crate) fn run(mut self, runtime: &Runtime) {
        while catch_unwind(AssertUnwindSafe(|| runtime.block_on(self.serve()))).is_err() {
            self.crashes.on_panic();
            std::thread::sleep(PAUSE);
        }
    }

    async fn serve(&mut self) {
        while let Some(first) = self.wait_for_work().await {
            match self.register().await {
                Ok(mut driver) => {
                    first.into_iter().for_each(|request| driver.on_request(request));
                    self.drive(&mut driver).await;
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot register as a driver of sagas yet");
                    if let Some(Request::Start { pending, .. } | Request::Operate { pending, .. }) =
                        first
                    {
                        // The client may have left.
                        let _ = pending.saved.send(Err(error));
                    }
                    sleep(PAUSE).await;
                }
            }
        }
    }

    /// Waits for a request, or until there are sagas that may need a driver. Returns `None` at the
    /// end.
    async fn wait_for_work(&mut self) -> Option<Option<Request>> {
        // Reads must not delay the next check: a client may poll a saga that needs a driver.
        let mut check_at = Instant::now() + MAINTENANCE;
        loop {
            tokio::select! {
                request = self.requests.recv() => match request {
                    // Every driver reads the definitions when it registers.
                    Some(Request::Refresh(done)) => drop(done.send(())),
                    request => return request.map(Some),
                },
                () = sleep_until(check_at) => {
                    if self.is_needed().await {
                        return Some(None);
                    }
                    check_at = Instant::now() + MAINTENANCE;
                }
            }
        }
    }

    /// Whether a driver may have something to do. This only reads the node's own data.
    async fn is_needed(&self) -> bool {
        let record_store = &*self.sagas.record_store;
        if let Some(store) = &self.store
            && restores::is_pending(record_store, store).await
        {
            return true;
        }
        sweep::is_needed(record_store).await
    }

    async fn register(&self) -> Result<Driver, RecordStoreError> {
        // Sagas that must not continue are parked before this driver can take them over.
        if let Some(store) = &self.store {
            restores::adopt(&*self.sagas.record_store, store, &self.node).await?;
        }
        self.crashes.park(&*self.sagas.record_store, &self.node).await?;
        self.sagas.caller.services.list().await?;

        let lease = self.sagas.record_store.lease(LEASE).await?;
        let write =
            Write::Put { key: driver_key(&self.node), value: Bytes::new(), lease: Some(lease) };
        let commit = Commit { conditions: Vec::new(), writes: vec![write] };
        let Committed::At(epoch) = self.sagas.record_store.commit(commit).await? else {
            return Err(RecordStoreError::Refused(
                "a commit without conditions was rejected".to_owned(),
            ));
        };

        let mut driver = Driver {
            sagas: self.sagas.clone(),
            coordinator: Coordinator::new(
                self.node.clone(),
                epoch,
                getrandom::u64().unwrap_or_default(),
            ),
            clock: Clock::new(),
            epoch,
            lease,
            tasks: JoinSet::new(),
            last_request: 0,
            pending: BTreeMap::new(),
            waiting: BTreeMap::new(),
            drivers: sweep::drivers(&*self.sagas.record_store).await?,
            search: Search::new(),
            known: BTreeMap::new(),
            readers: BTreeMap::new(),
            idle_rounds: 0,
            is_renewing: false,
            is_maintenance_running: false,
            refreshing: None,
            retention_due: Instant::now() + RETENTION_RENEWAL,
            ended: 0,
        };

        driver.coordinator.set_store(self.store.clone().unwrap_or_default());
        driver.coordinator.set_recorder(self.crashes.clone());
        driver.learn(
            &definitions::read(&*self.sagas.record_store, Freshness::Linearizable).await?.0,
            true,
        );

        for time in driver.coordinator.retention() {
            let lease = self.sagas.record_store.lease(time + RETENTION_SLACK).await?;
            driver.step(Input::Retention { time, lease });
        }
        Ok(driver)
    }

    /// Drives sagas until the lease is lost, or there is nothing left to do.
    async fn drive(&mut self, driver: &mut Driver) {
        let mut rounds = interval(MAINTENANCE);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let deadline =
                driver.coordinator.next_deadline().map(|deadline| driver.clock.instant(deadline));
            let search_at = driver.search.next_at();
            tokio::select! {
                request = self.requests.recv() => match request {
                    Some(request) => driver.on_request(request),
                    None => return,
                },
                Some(event) = driver.tasks.join_next() => match event {
                    Ok(Event::Renewed(false)) => {
                        tracing::warn!("the lease as a driver of sagas has expired; other nodes take over");
                        return;
                    }
                    Ok(event) => driver.on_event(event),
                    Err(error) if error.is_cancelled() => {}
                    // Nothing else would continue what it was doing.
                    Err(error) => return tracing::error!(%error, "a task of the sagas has failed; their driver starts again"),
                },
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {
                    driver.step(Input::Tick);
                }
                () = sleep_until(search_at.unwrap_or_else(Instant::now)), if search_at.is_some() => driver.search_due(),
                _ = rounds.tick() => if driver.on_round() {
                    return;
                }
            }
            driver.read_listed();
        }
    }
}

impl Driver {
    fn on_request(&mut self, request: Request) {
        self.last_request += 1;
        let number = self.last_request;
        match request {
            Request::Start { definition, id, input, origin, pending } => {
                self.pending.insert(number, pending);
                self.step(Input::Start { request: number, id, definition, input, origin });
            }
            Request::Operate { saga, revision, order, pending } => {
                self.pending.insert(number, pending);
                self.step(Input::Operate { request: number, saga, revision, order });
            }
            Request::Refresh(done) => match &mut self.refreshing {
                Some(waiting) => waiting.push(done),
                None => self.refresh(vec![done]),
            },
        }
    }

    /// Reads the definitions and the services. If callers wait for that, it gets the newest ones.
    fn refresh(&mut self, waiting: Vec<oneshot::Sender<()>>) {
        self.refreshing = Some(Vec::new());
        let record_store = self.sagas.record_store.clone();
        let freshness = if waiting.is_empty() { Freshness::Local } else { Freshness::Linearizable };
        let caller = self.sagas.caller.clone();
        self.tasks.spawn(async move {
            let read = definitions::read(&*record_store, freshness).await;
            // After an error, the services of the last round still count.
            drop(caller.services.refresh().await);
            Event::Definitions(read.ok().map(|(entries, _)| entries), waiting)
        });
    }

    fn turns(&self) -> Turns {
        Turns {
            own: self.epoch,
            drivers: self.drivers.clone(),
            now_ms: self.clock.now().0 / 1_000_000,
        }
    }

    fn search_due(&mut self) {
        self.search.begin_search();
        let record_store = self.sagas.record_store.clone();
        let turns = self.turns();
        let room = self.coordinator.room(self.clock.now());
        self.tasks.spawn(async move {
            Event::Due(sweep::due(&*record_store, &turns, &room).await.unwrap_or_default())
        });
    }

    /// Reads the records of further sagas that need a driver, as far as this one can take them.
    fn read_listed(&mut self) {
        while self.coordinator.has_capacity()
            && let Some(entry) = self.search.next_read(|id| self.coordinator.drives(id))
        {
            let record_store = self.sagas.record_store.clone();
            self.tasks.spawn(async move {
                let found = sweep::listed(&*record_store, &entry).await;
                Event::Listed(entry, found)
            });
        }
    }

    /// Each topic or stream with replies is read by one driver.
    fn share_replies(&mut self, mut replies: BTreeMap<String, BTreeSet<String>>) {
        let turns = self.turns();
        replies.retain(|url, _| turns.is_own(url, 0));
        self.readers.retain(|url, (definitions, reader)| {
            let is_current = replies.get(url) == Some(definitions);
            if !is_current {
                reader.abort();
            }
            is_current
        });
        for (url, definitions) in replies {
            self.readers.entry(url.clone()).or_insert_with(|| {
                let reader = self.sagas.clone().read_replies(url, definitions.clone());
                (definitions, self.tasks.spawn(async move { match reader.await {} }))
            });
        }
    }

    fn step(&mut self, input: Input) {
        let mut out = Vec::new();
        self.coordinator.step(self.clock.now(), input, &mut out);

        for effect in out {
            match effect {
                Effect::Commit(commit) => {
                    let record_store = self.sagas.record_store.clone();
                    self.tasks
                        .spawn(async move { Event::Input(save(&*record_store, commit).await) });
                }
                Effect::Call(call) => {
                    self.sagas.counters.calls.fetch_add(1, Ordering::Relaxed);
                    let caller = self.sagas.caller.clone();
                    self.tasks.spawn(async move {
                        let saga = call.saga.clone();
                        let number = call.number;
                        Event::Input(Input::Responded {
                            saga,
                            call: number,
                            response: caller.call(call).await,
                        })
                    });
                }
                Effect::Load { id } => {
                    let record_store = self.sagas.record_store.clone();
                    self.tasks.spawn(async move { Event::Input(load(&*record_store, id).await) });
                }
                Effect::Saved { request, id, refusal } => {
                    let Some(pending) = self.pending.remove(&request) else { continue };
                    if let (Some(ended), None) = (pending.ended, &refusal) {
                        self.waiting.entry(id.clone()).or_default().push(ended);
                    }
                    // The client may have left.
                    let _ = pending.saved.send(Ok((id, refusal)));
                }
                Effect::Ended(saga) => {
                    self.idle_rounds = 0;
                    self.ended += 1;
                    self.sagas.counters.on_end(&saga);
                    for waiting in self.waiting.remove(&saga.id).unwrap_or_default() {
                        let _ = waiting.send(saga.clone());
                    }
                }
                Effect::Released { id } => {
                    self.idle_rounds = 0;
                    // The clients that wait for its end now poll the store.
                    self.waiting.remove(&id);
                }
            }
        }
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Input(input) => self.step(input),
            Event::Retention(time, Ok(lease)) => self.step(Input::Retention { time, lease }),
            // The previous lease is still good for a while.
            Event::Retention(_, Err(error)) => {
                tracing::debug!(%error, "no new lease for ended sagas yet");
                self.retention_due = Instant::now();
            }
            Event::Definitions(definitions, waiting) => {
                let before = self.coordinator.retention();
                if let Some(entries) = &definitions {
                    // A read is linearizable only if a caller waits for it.
                    let is_newest = !waiting.is_empty();
                    self.learn(entries, is_newest);
                }
                for time in self.coordinator.retention().difference(&before) {
                    self.renew_retention(*time);
                }

                for done in waiting {
                    // The caller may have stopped waiting.
                    let _ = done.send(());
                }
                // These callers came during the read, so they need another one.
                if let Some(next) = self.refreshing.take().filter(|next| !next.is_empty()) {
                    self.refresh(next);
                }
            }
            Event::Renewed(_) => self.is_renewing = false,
            Event::Maintained(entries, drivers) => {
                self.is_maintenance_running = false;
                let Ok(drivers) = drivers else { return self.search.sweep_soon() };
                if drivers != self.drivers {
                    tracing::debug!(drivers = drivers.len(), "the drivers of sagas have changed");
                    self.drivers = drivers;
                    self.search.sweep_soon();
                }
                if let Some(entries) = entries {
                    self.search.on_swept(entries, &self.turns(), |id| self.coordinator.drives(id));
                }
            }
            Event::Due(due) => self.search.on_searched(due, self.turns().now_ms),
            Event::Census(census) => {
                self.search.on_census(census);
                self.count();
            }
            Event::Listed(entry, found) => {
                match found {
                    Ok(Some((saga, revision))) => self.step(Input::Orphan { saga, revision }),
                    Ok(None) => {}
                    Err(error) => {
                        tracing::debug!(key = entry.key, %error, "cannot take a saga yet");
                    }
                }
                self.search.on_read(&entry, self.coordinator.drives(id_of(&entry)));
            }
        }
    }

    /// Parses the definitions that have changed. Unless `is_newest`, the entries can be older than
    /// what it knows.
    fn learn(&mut self, entries: &[Entry], is_newest: bool) {
        let keys: BTreeSet<&String> = entries
            .iter()
            .filter(|entry| !definitions::is_removed(entry))
            .map(|entry| &entry.key)
            .collect();
        let is_gone = |(key, (_, is_deleted)): &(&String, &(i64, bool))| {
            !keys.contains(key) && (is_newest || *is_deleted)
        };
        for key in self.known.iter().filter(is_gone).map(|(key, _)| key.clone()).collect::<Vec<_>>()
        {
            self.known.remove(&key);
            self.step(Input::DefinitionRemoved { key });
        }
        for entry in entries {
            if self.known.get(&entry.key).is_none_or(|(revision, _)| *revision < entry.revision) {
                self.known
                    .insert(entry.key.clone(), (entry.revision, definitions::is_deleted(entry)));
                let removed = || Input::DefinitionRemoved { key: entry.key.clone() };
                self.step(definitions::parse(entry).map_or_else(removed, Input::Definition));
            }
        }
    }

    fn renew_retention(&mut self, time: Duration) {
        let record_store = self.sagas.record_store.clone();
        self.tasks.spawn(async move {
            Event::Retention(time, record_store.lease(time + RETENTION_SLACK).await)
        });
    }

    /// Must follow a census at once. Otherwise, a saga that was taken from the store meanwhile
    /// would count twice.
    fn count(&mut self) {
        let late = self.coordinator.count_late(self.clock.now()) + self.search.late();
        let (driven, unlisted) = self.coordinator.counts();
        let census = self.search.census;

        let counters = &self.sagas.counters;
        counters.late.store(late as u64, Ordering::Relaxed);
        counters.driven.store(driven as u64, Ordering::Relaxed);
        counters.stuck.store((census.stuck + unlisted) as u64, Ordering::Relaxed);
        counters.restored.store(census.restored as u64, Ordering::Relaxed);
        counters.late_instances.store(census.late_instances as u64, Ordering::Relaxed);
    }

    /// Starts a round of maintenance. Returns true if this node has had no sagas for a while.
    fn on_round(&mut self) -> bool {
        self.clock.adjust();
        let replies = self.coordinator.replies();
        let is_idle = self.coordinator.is_idle()
            && self.search.census.read + self.search.late() == 0
            && replies.is_empty();
        self.idle_rounds = if is_idle { self.idle_rounds + 1 } else { 0 };
        self.share_replies(replies);

        if self.retention_due <= Instant::now() || self.ended >= LEASE_KEYS_MAX {
            self.ended = 0;
            self.retention_due = Instant::now() + RETENTION_RENEWAL;
            for time in self.coordinator.retention() {
                self.renew_retention(time);
            }
        }

        // Nothing else is in this task, so nothing delays it. After an error, the next round tries
        // again.
        if !std::mem::replace(&mut self.is_renewing, true) {
            let record_store = self.sagas.record_store.clone();
            let lease = self.lease;
            self.tasks.spawn(async move {
                Event::Renewed(record_store.renew(lease).await.unwrap_or(true))
            });
        }

        if self.refreshing.is_none() {
            self.refresh(Vec::new());
        }
        if !std::mem::replace(&mut self.is_maintenance_running, true) {
            let record_store = self.sagas.record_store.clone();
            let is_sweep = self.search.begin_round();
            self.tasks.spawn(async move {
                let entries =
                    if is_sweep { sweep::driven(&*record_store).await.ok() } else { None };
                Event::Maintained(entries, sweep::drivers(&*record_store).await)
            });
        }

        if self.search.begin_census() {
            let record_store = self.sagas.record_store.clone();
            let turns = self.turns();
            self.tasks.spawn(async move {
                Event::Census(sweep::census(&*record_store, &turns).await.ok())
            });
        }

        self.idle_rounds > IDLE_ROUNDS_MAX
    }
}

async fn save(record_store: &dyn RecordStore, commit: Commit) -> Input {
    match record_store.commit(commit).await {
        Ok(Committed::At(revision)) => Input::Committed { revision },
        Ok(Committed::Conflict(keys)) => Input::Conflict { keys },
        Err(RecordStoreError::Unknown(why)) => {
            tracing::debug!(why, "it is unknown whether sagas were saved");
            Input::CommitUnknown
        }
        Err(RecordStoreError::Refused(why)) => {
            tracing::warn!(why, "the store refuses records of sagas");
            Input::CommitRefused { why }
        }
        Err(RecordStoreError::Unavailable(why)) => {
            tracing::debug!(why, "sagas are not saved yet");
            sleep(PAUSE).await;
            Input::NotCommitted
        }
    }
}

async fn load(record_store: &dyn RecordStore, id: String) -> Input {
    loop {
        match find(record_store, &id).await {
            Ok(entry) => {
                let read = |entry: Entry| Some((sweep::record_of(&entry)?, entry.revision));
                return Input::Loaded { id, found: entry.and_then(read) };
            }
            Err(error) => {
                tracing::debug!(%error, "cannot read a saga yet");
                sleep(PAUSE).await;
            }
        }
    }
}

/// The record of a saga. One that is not running had ended before, if it ever existed.
pub(crate) async fn find(
    record_store: &dyn RecordStore,
    id: &str,
) -> Result<Option<Entry>, RecordStoreError> {
    match record_store.get(&running_key(id)).await? {
        Some(entry) => Ok(Some(entry)),
        None => record_store.get(&ended_key(id)).await,
    }
}

#[cfg(test)]
mod tests {
    use super::{Event, Sagas};
    use crate::definition_key;
    use crate::driver::Options;
    use quorate_record_store::{Commit, MemoryRecordStore, Write};
    use std::sync::Arc;
    use tokio::time::Instant;

    const PING: &str = "[saga]\nname = \"ping\"\n[[step]]\nname = \"ping\"\nkind = \"pivot\"\ncall = \"http://a/\"";

    /// Otherwise, the record of the next saga would expire too early, and its start could run it
    /// again.
    #[tokio::test]
    async fn leases_for_ended_sagas_are_replaced_while_none_is_running() {
        let record_store = Arc::new(MemoryRecordStore::default());
        let write = Write::Put { key: definition_key("ping", 1), value: PING.into(), lease: None };
        record_store.apply(Commit { conditions: Vec::new(), writes: vec![write] });
        let (_sagas, engine) =
            Sagas::with_engine("n1".to_owned(), record_store, Options::default()).expect("no file");
        let mut driver = engine.register().await.expect("the store works");
        driver.retention_due = Instant::now();
        assert!(driver.coordinator.is_idle() && !driver.on_round());
        let mut replaced = 0;
        while let Some(event) = driver.tasks.join_next().await {
            let event = event.expect("no task panics");
            replaced += usize::from(matches!(event, Event::Retention(_, Ok(_))));
            driver.on_event(event);
        }
        assert_eq!(replaced, 1);
    }
}
