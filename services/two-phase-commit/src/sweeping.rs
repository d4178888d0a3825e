//! Finishes transactions whose coordinator was lost: reads the store and the databases, and carries
//! out what a [`Sweeper`] decides.

use crate::database::{InDoubt, TIMEOUT, finish, identify, in_doubt};
use crate::record::{Branch, Database, Decision, RECORDS, Record, forget, save};
use crate::sweep::{Action, Snapshot, Sweeper};
use futures_util::future::join_all;
use quorate_postgres::{DatabaseError, connect, in_time};
use quorate_record_store::{Committed, Freshness, RecordStore, RecordStoreError};
use quorate_tls::TlsOptions;
use quorate_types::Time;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tokio_postgres::{Client, Config};

const PAGE_LEN: usize = 500;
/// The pause between two rounds.
const PAUSE: Duration = Duration::from_secs(1);
/// What to do with a prepared transaction that the cluster does not know.
pub const NO_RECORD: &str = "the cluster has no record of it, for example because the record belongs to another \
                             cluster; use COMMIT PREPARED or ROLLBACK PREPARED yourself";

/// Connections to the databases in which transactions take part.
pub struct Connections {
    tls: TlsOptions,
    databases: Vec<(Config, Option<(Client, Database)>)>,
}

/// What the store and the databases know.
pub struct Findings {
    /// All records with their revisions, by the transaction's id.
    pub records: BTreeMap<String, (Record, i64)>,
    /// The prepared transactions of each database, in the order of [`Connections::new`].
    pub databases: Vec<Result<(Database, Vec<InDoubt>), DatabaseError>>,
}

impl Connections {
    #[must_use]
    pub fn new(databases: Vec<Config>, tls: TlsOptions) -> Connections {
        Connections { tls, databases: databases.into_iter().map(|config| (config, None)).collect() }
    }

    /// Reads all records, and then all databases.
    ///
    /// # Errors
    /// If the store does not respond.
    pub async fn read(
        &mut self,
        record_store: &impl RecordStore,
    ) -> Result<Findings, RecordStoreError> {
        let mut records = BTreeMap::new();
        let mut after = String::new();
        loop {
            let page =
                record_store.scan(RECORDS, &after, PAGE_LEN, Freshness::Linearizable).await?;
            let Some(last) = page.last() else { break };
            after.clone_from(&last.key);
            for entry in page {
                match Record::parse(&entry.value) {
                    Some(record) => {
                        records.insert(
                            entry.key[RECORDS.len()..].to_owned(),
                            (record, entry.revision),
                        );
                    }
                    None => {
                        tracing::warn!(key = entry.key, "cannot read the record of a transaction");
                    }
                }
            }
        }
        let tls = &self.tls;
        let databases = self.databases.iter_mut().map(async |(config, connection)| {
            let listed = in_time(TIMEOUT, list(config, connection, tls)).await;
            if listed.is_err() {
                *connection = None;
            }
            listed
        });
        Ok(Findings { records, databases: join_all(databases).await })
    }

    /// Carries out a decision in a database, unless its connection was lost.
    async fn finish(
        &mut self,
        database: &str,
        branch: &Branch,
        decision: Decision,
    ) -> Option<Result<bool, DatabaseError>> {
        let is_it = |(_, found): &(Client, Database)| found.id == database;
        let mut connections = self.databases.iter_mut().map(|(_, connection)| connection);
        let connection = connections.find(|connection| connection.as_ref().is_some_and(is_it))?;
        let (client, _) = connection.as_ref()?;
        let finished = finish(client, branch, decision).await;
        if matches!(finished, Err(DatabaseError::Unavailable(_))) {
            // Its response may still come. The next round connects again.
            *connection = None;
        }
        Some(finished)
    }
}

async fn list(
    config: &Config,
    connection: &mut Option<(Client, Database)>,
    tls: &TlsOptions,
) -> Result<(Database, Vec<InDoubt>), DatabaseError> {
    if connection.is_none() {
        let client = connect(config, tls).await?;
        let database = identify(&client).await?;
        *connection = Some((client, database));
    }
    let (client, database) = connection.as_ref().expect("it was just connected");
    Ok((database.clone(), in_doubt(client).await?))
}

/// What a round of [`Sweeping`] has changed or found.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// A transaction without a decision was aborted.
    Aborted { id: String },
    /// A decision was carried out in a database.
    Finished { database: String, branch: Branch, decision: Decision },
    /// A prepared transaction has no record, so only people can decide.
    NoRecord { database: String, branch: Branch },
    /// A database did not respond, or it or the store rejected a command.
    Failed(String),
}

/// Finishes transactions whose coordinator was lost. Several processes can do this at once.
pub struct Sweeping<L> {
    record_store: L,
    connections: Connections,
    sweeper: Sweeper,
    started: Instant,
}

impl<L: RecordStore> Sweeping<L> {
    /// Transactions that have no decision after `timeout` are aborted.
    #[must_use]
    pub fn new(record_store: L, connections: Connections, timeout: Duration) -> Sweeping<L> {
        Sweeping {
            record_store,
            connections,
            sweeper: Sweeper::new(timeout),
            started: Instant::now(),
        }
    }

    /// Runs one round, and logs what it does.
    ///
    /// # Errors
    /// The first problem. Other transactions may have been finished.
    pub async fn run_once(&mut self) -> Result<(), String> {
        self.logged_round(&BTreeSet::new()).await.pop_first().map_or(Ok(()), Err)
    }

    /// Runs a round every second, and logs what it does. Returns between two rounds, when `stop` is
    /// ready.
    pub async fn run_until<T>(&mut self, stop: impl Future<Output = T>) -> T {
        let mut stop = pin!(stop);
        let mut problems = BTreeSet::new();
        loop {
            problems = self.logged_round(&problems).await;
            if let Ok(stopped) = timeout(PAUSE, &mut stop).await {
                return stopped;
            }
        }
    }

    /// Returns the problems of a round. Logs only those that are not `known`.
    async fn logged_round(&mut self, known: &BTreeSet<String>) -> BTreeSet<String> {
        let problems = match self.sweep().await {
            Ok(events) => events.iter().filter_map(log).collect(),
            Err(error) => BTreeSet::from([format!("the cluster does not respond: {error}")]),
        };
        problems.difference(known).for_each(|problem| tracing::warn!("{problem}"));
        problems
    }

    /// Finishes what can be finished now.
    ///
    /// # Errors
    /// If the store does not respond.
    pub async fn sweep(&mut self) -> Result<Vec<Event>, RecordStoreError> {
        let mut events = Vec::new();
        // A transaction that was aborted in the first pass is rolled back in the second one.
        for _ in 0..2 {
            let findings = self.connections.read(&self.record_store).await?;
            let failures = findings.databases.iter().filter_map(|database| database.as_ref().err());
            let failures: Vec<Event> =
                failures.map(|error| Event::Failed(error.to_string())).collect();
            let now = Time::default() + self.started.elapsed();
            let actions = self.sweeper.step(now, &findings.into());
            let has_aborted = actions.iter().any(|action| matches!(action, Action::Abort { .. }));
            for action in actions {
                match self.carry_out(action).await {
                    // It holds up no other transaction.
                    Err(error @ RecordStoreError::Refused(_)) => {
                        events.push(Event::Failed(error.to_string()));
                    }
                    event => events.extend(event?),
                }
            }
            if !has_aborted {
                events.extend(failures);
                break;
            }
        }
        Ok(events)
    }

    async fn carry_out(&mut self, action: Action) -> Result<Option<Event>, RecordStoreError> {
        Ok(match action {
            Action::Abort { id, record, revision } => {
                let saved = self.record_store.commit(save(&id, &record, revision)).await?;
                matches!(saved, Committed::At(_)).then_some(Event::Aborted { id })
            }
            Action::Forget { id, revision } => {
                self.record_store.commit(forget(&id, revision)).await?;
                None
            }
            Action::Report { database, branch } => Some(Event::NoRecord { database, branch }),
            Action::Finish { database, branch, decision } => {
                self.connections.finish(&database, &branch, decision).await.map(|finished| {
                    match finished {
                        Ok(_) => Event::Finished { database, branch, decision },
                        Err(error) => Event::Failed(format!("{}: {error}", branch.name())),
                    }
                })
            }
        })
    }
}

/// Logs what was done. Returns what could not be done.
fn log(event: &Event) -> Option<String> {
    match event {
        Event::Aborted { id } => tracing::info!(id, "aborted a transaction that had no decision"),
        Event::Finished { branch, decision: Decision::Commit, .. } => {
            tracing::info!(name = branch.name(), "committed a prepared transaction");
        }
        Event::Finished { branch, decision: Decision::Abort, .. } => {
            tracing::info!(name = branch.name(), "rolled back a prepared transaction");
        }
        Event::NoRecord { branch, .. } => {
            return Some(format!("{}: {NO_RECORD}", branch.name()));
        }
        Event::Failed(why) => return Some(why.clone()),
    }
    None
}

impl From<Findings> for Snapshot {
    fn from(findings: Findings) -> Snapshot {
        let prepared = |found: Vec<InDoubt>| {
            found.into_iter().map(|found| (found.branch, found.age)).collect()
        };
        let databases = findings.databases.into_iter().flatten();
        let databases = databases.map(|(database, found)| (database.id, prepared(found))).collect();
        Snapshot { records: findings.records, databases }
    }
}
