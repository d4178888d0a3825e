//! The interface for front ends and embedding programs.

mod engine;
mod replies;
mod versions;

pub use versions::Deleted;

use crate::driver::caller::Caller;
use crate::driver::choreographies::Choreographies;
use crate::driver::counters::Counters;
use crate::driver::crashes::Crashes;
use crate::driver::credentials::{CredentialsFile, HostPattern, Team};
use crate::driver::rights::{Client, Right};
use crate::driver::services::{Cluster, Services};
use crate::driver::sweep::record_of;
use crate::index::id_of;
use crate::json::Json;
use crate::keys::STUCK;
use crate::{Filter, Order, Origin, Refusal, Saga, Summary, is_valid_id, running_key};
use engine::{Engine, Pending, Request, Saved, find};
use quorate_record_store::{Entry, Freshness, RecordStore, RecordStoreError};
use quorate_trace::Tracer;
use quorate_types::TraceContext;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};
use tokio::runtime::Builder;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

/// Requests that the engine has not seen yet. Further ones wait.
const REQUESTS_MAX: usize = 1024;
/// How long a client waits until its saga is saved.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// How often to poll for the end of a saga that another node drives.
const POLL: Duration = Duration::from_millis(200);
/// How long to repeat an operator's order while the saga is changing. In this time, a call that
/// other calls can follow without a record has succeeded or failed, and then the record is exact.
const ORDER_TIMEOUT: Duration = Duration::from_secs(4);
/// Number of records in one read from the store.
const PAGE_LEN: usize = 500;
/// Maximum number of records read for one page of a list. So a request ends soon, however many
/// sagas there are.
const READ_MAX: usize = 20_000;
/// A record that the index lists needs a read of its own, which counts for this many.
const LOOKUP_COST: usize = 10;
/// A page also ends when its records have this size.
const READ_LEN_MAX_BYTES: usize = 16 << 20;
/// The memory for the records and orders that one request changes at the same time.
const OPERATED_LEN_MAX_BYTES: usize = 8 << 20;

/// How a node drives sagas. By default, it may call no host.
#[derive(Clone, Default, Debug)]
pub struct Options {
    /// The hosts that it may call.
    pub hosts: Vec<HostPattern>,
    pub cluster: Cluster,
    /// The file with secrets and certificates for these hosts.
    pub credentials: Option<PathBuf>,
    /// The keyspace with the records, in a cluster. Credentials and hosts can belong to it.
    pub team: Option<Team>,
    /// In this file, the node records the saga at which it crashes. Without it, the node parks only
    /// sagas at which it panics.
    pub crash_file: Option<PathBuf>,
    pub tracer: Option<Tracer>,
    /// A name of the record store that a restore or a copy changes. Sagas that ran in another one
    /// are parked.
    pub store: Option<String>,
}

/// Drives sagas on a node. Clones share everything. When the last one is dropped, the node stops
/// driving.
pub struct Sagas {
    pub(crate) record_store: Arc<dyn RecordStore>,
    pub(crate) choreographies: Arc<Choreographies>,
    pub(crate) caller: Arc<Caller>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) client: Client,
    requests: mpsc::WeakSender<Request>,
    /// Keeps the engine running. Its own clones lack it.
    keeper: Option<mpsc::Sender<Request>>,
}

impl Sagas {
    /// A clone for the requests of a client. Sagas record who started them. Lists contain only what
    /// it may read, and the [API](super::api) checks all other rights.
    #[must_use]
    pub fn for_client(&self, client: Client) -> Self {
        let record_store = self.record_store.clone();
        let choreographies = self.choreographies.clone();
        let caller = self.caller.clone();
        let counters = self.counters.clone();
        Sagas {
            record_store,
            choreographies,
            caller,
            counters,
            client,
            requests: self.requests.clone(),
            keeper: self.keeper.clone(),
        }
    }

    /// Returns false if the engine has stopped.
    async fn submit(&self, request: Request) -> bool {
        let Some(requests) = self.requests.upgrade() else { return false };
        requests.send(request).await.is_ok()
    }
}

impl Clone for Sagas {
    fn clone(&self) -> Self {
        self.for_client(self.client.clone())
    }
}

impl std::fmt::Debug for Sagas {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sagas").finish_non_exhaustive()
    }
}

/// The response to a start.
#[derive(Clone, PartialEq, Debug)]
pub struct Started {
    pub id: String,
    /// The saga as it was when the response was sent, if somebody waited for it or it existed
    /// before.
    pub saga: Option<Saga>,
}

/// The engine's response to a start.
struct Sent {
    id: String,
    refusal: Option<Refusal>,
    /// Gets the saga when it has ended.
    end: oneshot::Receiver<Saga>,
}

/// A page of a list: up to `limit` sagas that come after the key `after`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Page {
    pub after: String,
    pub limit: usize,
}

/// What was found on a page.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Found<T> {
    pub items: Vec<T>,
    /// Where the next page begins, if there are more sagas.
    pub next: Option<String>,
}

/// The result of an order for many sagas.
#[derive(Debug, Default)]
pub struct Changed {
    pub count: u64,
    /// Sagas that were not changed, and why.
    pub refused: Vec<(String, SagaError)>,
    /// Where the next page begins, if there are more sagas.
    pub next: Option<String>,
}

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum SagaError {
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error(transparent)]
    RecordStore(#[from] RecordStoreError),
    #[error(
        "the saga may or may not have been started; repeat the request with the same id to find out"
    )]
    Unknown,
    #[error("too many clients change this definition at once; nothing was changed")]
    Contended,
    #[error("`after` must be what an earlier response to the same request contains as `next`")]
    UnknownPage,
}

impl Sagas {
    /// Starts the thread that drives the sagas of `node`.
    ///
    /// # Errors
    /// If the file with the credentials is invalid, or the operating system has no more threads or
    /// files.
    pub fn start(
        node: String,
        record_store: Arc<dyn RecordStore>,
        options: Options,
    ) -> io::Result<Sagas> {
        let (sagas, engine) = Sagas::with_engine(node, record_store, options)?;
        // Between several threads, each step of a saga would wake another one.
        let runtime = Builder::new_current_thread().enable_all().build()?;
        thread::Builder::new().name("sagas".to_owned()).spawn(move || engine.run(&runtime))?;
        Ok(sagas)
    }

    pub(crate) fn with_engine(
        node: String,
        record_store: Arc<dyn RecordStore>,
        options: Options,
    ) -> io::Result<(Sagas, Engine)> {
        let (keeper, requests) = mpsc::channel(REQUESTS_MAX);
        let credentials = CredentialsFile::open(options.credentials).map_err(io::Error::other)?;
        let services = Services::new(options.cluster, &record_store);
        let own = Sagas {
            record_store,
            choreographies: Arc::new(Choreographies::new()),
            caller: Arc::new(Caller::new(
                options.hosts,
                services,
                credentials,
                options.team,
                options.tracer,
            )),
            counters: Arc::default(),
            client: Client::default(),
            requests: keeper.downgrade(),
            keeper: None,
        };
        let crashes = Arc::new(Crashes::open(options.crash_file.as_deref()));
        let engine = Engine { node, store: options.store, sagas: own.clone(), requests, crashes };
        Ok((Sagas { keeper: Some(keeper), ..own }, engine))
    }

    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Makes sure that this node uses the newest definitions. Other nodes see them within a second.
    pub(crate) async fn refresh(&self) {
        let (done, refreshed) = oneshot::channel();
        if self.submit(Request::Refresh(done)).await {
            // If it fails, the node reads them with its next round of maintenance.
            let _ = refreshed.await;
        }
    }

    /// Starts a saga, and waits for its end if `wait` is given. With an `id`, the request can be
    /// repeated: if the saga exists already, it is returned. Its calls belong to `trace`.
    ///
    /// # Errors
    /// [`SagaError`].
    pub async fn begin(
        &self,
        definition: &str,
        id: Option<String>,
        input: Json,
        wait: Option<Duration>,
        trace: Option<TraceContext>,
    ) -> Result<Started, SagaError> {
        let origin = Origin { user: self.client.user.clone(), trace };
        let mut sent = self.send(definition, id, &input, &origin, wait.is_some()).await?;
        if sent.refusal == Some(Refusal::UnknownDefinition) {
            // Another node may have saved it a moment ago.
            tracing::debug!("reading the definitions again for a saga with an unknown definition");
            self.refresh().await;
            sent = self.send(definition, Some(sent.id), &input, &origin, wait.is_some()).await?;
        }

        // A client that waits for the end of its saga also waits for the locks of other sagas.
        let deadline = Instant::now() + wait.unwrap_or_default();
        while sent.refusal == Some(Refusal::Locked) && Instant::now() < deadline {
            sleep(POLL).await;
            sent = self.send(definition, Some(sent.id), &input, &origin, wait.is_some()).await?;
        }

        let Sent { id, refusal, end } = sent;
        match refusal {
            // It may have been started before the definition changed.
            Some(
                refusal @ (Refusal::Exists | Refusal::NoValue(_) | Refusal::UnknownDefinition),
            ) => {
                let saga = self.get(&id).await?;
                // Otherwise, a user could find the input of another one's saga by trying.
                let saga = saga.filter(|saga| {
                    self.client.may(Right::Read, definition)
                        || saga.user() == origin.user.as_deref()
                });
                if !saga.is_some_and(|saga| saga.is_started_by(definition, &input)) {
                    return Err(refusal.into());
                }
            }
            Some(refusal) => return Err(refusal.into()),
            None if wait.is_none() => return Ok(Started { id, saga: None }),
            None => {
                // If the node loses the saga to another one, this ends without a result.
                if let Ok(Ok(saga)) = timeout_at(deadline, end).await {
                    return Ok(Started { id, saga: Some(saga) });
                }
            }
        }

        let saga = self.wait(&id, deadline).await?;
        Ok(Started { id, saga })
    }

    /// Sends a start to the engine, and waits until the saga is saved or refused.
    async fn send(
        &self,
        definition: &str,
        id: Option<String>,
        input: &Json,
        origin: &Origin,
        waits: bool,
    ) -> Result<Sent, SagaError> {
        let (saved, is_saved) = oneshot::channel();
        let (ended, end) = oneshot::channel();
        let definition = definition.to_owned();
        let input = input.clone();
        let pending = Pending { saved, ended: waits.then_some(ended) };
        let (id, refusal) = self
            .exchange(
                Request::Start { definition, id, input, origin: origin.clone(), pending },
                is_saved,
            )
            .await?;
        Ok(Sent { id, refusal, end })
    }

    async fn exchange(
        &self,
        request: Request,
        saved: oneshot::Receiver<Saved>,
    ) -> Result<(String, Option<Refusal>), SagaError> {
        // If the engine has stopped, nobody responds.
        self.submit(request).await;
        match tokio::time::timeout(START_TIMEOUT, saved).await {
            Ok(Ok(saved)) => Ok(saved?),
            _ => Err(SagaError::Unknown),
        }
    }

    /// The saga when it has ended, or as it is at the deadline.
    async fn wait(&self, id: &str, deadline: Instant) -> Result<Option<Saga>, SagaError> {
        loop {
            let saga = self.get(id).await?;
            if saga.as_ref().is_none_or(Saga::has_ended) || Instant::now() >= deadline {
                return Ok(saga);
            }
            sleep(POLL).await;
        }
    }

    /// The current record of a saga; linearizable.
    ///
    /// # Errors
    /// [`SagaError::RecordStore`].
    pub async fn get(&self, id: &str) -> Result<Option<Saga>, SagaError> {
        let entry = find(&*self.record_store, id).await?;
        Ok(entry.as_ref().and_then(record_of))
    }

    /// Carries out an operator's order, if the filter still selects the saga. Returns whether it
    /// does.
    ///
    /// # Errors
    /// [`SagaError`].
    pub async fn operate(
        &self,
        id: &str,
        filter: &Filter,
        order: &Order,
    ) -> Result<bool, SagaError> {
        self.operate_if(id, &|saga| filter.selects(saga), order).await
    }

    async fn operate_if(
        &self,
        id: &str,
        is_selected: &(dyn Fn(&Saga) -> bool + Sync),
        order: &Order,
    ) -> Result<bool, SagaError> {
        let deadline = Instant::now() + ORDER_TIMEOUT;
        let mut is_refreshed = false;
        loop {
            let Some(entry) = find(&*self.record_store, id).await? else { return Ok(false) };
            let Some(saga) = record_of(&entry) else { return Ok(false) };
            if !is_selected(&saga) {
                return Ok(false);
            }
            let (saved, is_saved) = oneshot::channel();
            let pending = Pending { saved, ended: None };
            let request =
                Request::Operate { saga, revision: entry.revision, order: order.clone(), pending };
            match self.exchange(request, is_saved).await? {
                (_, None) => return Ok(true),
                (_, Some(Refusal::Busy)) if Instant::now() < deadline => sleep(POLL / 4).await,
                // Another node may have saved it a moment ago.
                (_, Some(Refusal::UnknownDefinition))
                    if !std::mem::replace(&mut is_refreshed, true) =>
                {
                    self.refresh().await;
                }
                (_, Some(refusal)) => return Err(refusal.into()),
            }
        }
    }

    /// Carries out an operator's order for the sagas of a page.
    ///
    /// # Errors
    /// [`SagaError`], if no saga was changed.
    pub async fn operate_all(
        &self,
        filter: &Filter,
        page: &Page,
        order: &Order,
    ) -> Result<Changed, SagaError> {
        let permitted = |saga: Saga| {
            self.client
                .may(Right::Operate, &saga.definition)
                .then(|| (saga.memory_len_bytes(), saga.id))
        };
        let found = self.list(filter, page, permitted).await?;
        let mut changed = Changed { next: found.next, ..Changed::default() };
        let shared = Arc::new((filter.clone(), order.clone()));
        let mut orders = JoinSet::new();
        let memory = Arc::new(Semaphore::new(OPERATED_LEN_MAX_BYTES));
        let order_len_bytes = order.memory_len_bytes();
        for (len_bytes, id) in found.items.into_iter().flatten() {
            let sagas = self.clone();
            let shared = shared.clone();
            let len_bytes = (len_bytes + order_len_bytes).min(OPERATED_LEN_MAX_BYTES) as u32;
            let capacity = memory.clone().acquire_many_owned(len_bytes).await;
            orders.spawn(async move {
                let _permit = capacity;
                let result = sagas.operate(&id, &shared.0, &shared.1).await;
                (id, result)
            });
        }
        for (id, result) in orders.join_all().await {
            match result {
                Ok(is_changed) => changed.count += u64::from(is_changed),
                Err(error) => changed.refused.push((id, error)),
            }
        }
        Ok(changed)
    }

    /// A page of the selected sagas, first those that have not ended. The list can be slightly old,
    /// and shorter than its limit although there are more. Only [`Found::next`] says whether the
    /// search is complete.
    ///
    /// # Errors
    /// [`SagaError::RecordStore`] and [`SagaError::UnknownPage`].
    pub async fn list<T>(
        &self,
        filter: &Filter,
        page: &Page,
        mut item: impl FnMut(Saga) -> T,
    ) -> Result<Found<T>, SagaError> {
        let prefixes = filter.prefixes();
        let mut last =
            if page.after.is_empty() { prefixes[0].to_owned() } else { page.after.clone() };
        let first = prefixes
            .iter()
            .position(|prefix| last.starts_with(prefix))
            .ok_or(SagaError::UnknownPage)?;

        let mut readable = BTreeMap::new();
        let mut is_listed = |saga: &Saga| {
            let may_read = || self.client.may(Right::Read, &saga.definition);
            *readable.entry(saga.definition.clone()).or_insert_with(may_read)
                && filter.selects(saga)
        };

        // An id is looked up, because a page covers only a part of many sagas.
        let mut items = Vec::new();
        let exact_id = filter.search.as_deref().filter(|text| is_valid_id(text));
        if let Some(id) = exact_id.filter(|_| page.after.is_empty())
            && let Some(saga) = self.get(id).await?.filter(&mut is_listed)
        {
            items.push(item(saga));
        }

        let mut read = 0;
        let mut read_len_bytes = 0;
        for prefix in &prefixes[first..] {
            loop {
                let after = if last.starts_with(prefix) { &last } else { "" };
                let entries =
                    self.record_store.scan(prefix, after, PAGE_LEN, Freshness::Local).await?;
                if entries.is_empty() {
                    break;
                }

                for entry in entries {
                    // `STUCK` is an index, whose entries do not contain the records.
                    let indexed =
                        if *prefix == STUCK { self.running(id_of(&entry)).await? } else { None };
                    let record = indexed.as_ref().unwrap_or(&entry);
                    let saga = record_of(record)
                        .filter(|saga| exact_id != Some(&saga.id) && is_listed(saga));
                    let is_long = read >= READ_MAX || read_len_bytes > READ_LEN_MAX_BYTES;
                    if is_long || (saga.is_some() && items.len() == page.limit) {
                        return Ok(Found { items, next: Some(last) });
                    }

                    read += if *prefix == STUCK { LOOKUP_COST } else { 1 };
                    read_len_bytes += record.value.len();
                    if let Some(saga) = saga {
                        items.push(item(saga));
                    }
                    last = entry.key;
                }
            }
        }
        Ok(Found { items, next: None })
    }

    /// The record of a saga that has not ended, from the node's own data.
    async fn running(&self, id: &str) -> Result<Option<Entry>, RecordStoreError> {
        let key = running_key(id);
        let first = self.record_store.scan(&key, "", 1, Freshness::Local).await?.pop();
        Ok(first.filter(|entry| entry.key == key))
    }

    /// Counts the selected sagas after the key `after`. Returns where to continue, if there are
    /// more.
    ///
    /// # Errors
    /// As for [`Sagas::list`].
    pub async fn count(
        &self,
        filter: &Filter,
        after: &str,
    ) -> Result<(Summary, Option<String>), SagaError> {
        let mut summary = Summary::default();
        let page = Page { after: after.to_owned(), limit: usize::MAX };
        let found = self.list(filter, &page, |saga| summary.add(&saga)).await?;
        Ok((summary, found.next))
    }
}
