//! Carries out what a coordinator decides.

use crate::coordinator::{Coordinator, Effect, Input, Outcome};
use crate::database::Participant;
use crate::record::{Branch, Record, forget, record_key, save};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use quorate_postgres::{DatabaseError, Server, connect};
use quorate_record_store::{Commit, Committed, RecordStore, RecordStoreError};
use quorate_tls::TlsOptions;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use tokio_postgres::Config;

/// Before a request is sent to the store again.
const PAUSE: Duration = Duration::from_millis(100);
/// Longer than the server's own limit.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(40);

/// The result of [`commit`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Ended {
    /// The transaction's id, in the store and in the databases.
    pub id: String,
    pub outcome: Outcome,
    /// Why it was aborted, if a database gave a reason.
    pub reason: Option<String>,
}

/// Connects to each database, executes its SQL, and [commits](commit) all of that as one
/// transaction.
///
/// # Errors
/// If a connection or a statement fails. Nothing was changed then.
///
/// # Panics
/// If there is no statement.
pub async fn execute<L: RecordStore>(
    record_store: &Arc<L>,
    statements: &[(Config, &str)],
    tls: &TlsOptions,
) -> Result<Ended, DatabaseError> {
    let mut clients = Vec::new();
    for (config, _) in statements {
        clients.push(connect(config, tls).await?);
    }
    let mut participants = Vec::new();
    for (client, (config, sql)) in clients.iter_mut().zip(statements) {
        let participant = Participant::begin(client).await?;
        let server = Server::new(config.clone(), tls.clone());
        server.in_time(STATEMENT_TIMEOUT, participant.batch_execute(sql)).await?;
        participants.push(participant);
    }
    Ok(commit(record_store, participants).await)
}

/// Commits a transaction in all of its databases, or in none. If this future is dropped, or the
/// process stops, a sweeper finishes the transaction ([`Sweeping`](crate::Sweeping)).
///
/// # Panics
/// If there is no participant.
pub async fn commit<L: RecordStore>(
    record_store: &Arc<L>,
    participants: Vec<Participant<'_>>,
) -> Ended {
    assert!(!participants.is_empty(), "a transaction needs a database");
    let id = match getrandom::u64() {
        Ok(random) => format!("{random:016x}"),
        Err(error) => {
            let reason = Some(format!("no random numbers: {error}"));
            return Ended { id: String::new(), outcome: Outcome::Aborted, reason };
        }
    };

    let mut out = Vec::new();
    let databases = participants.iter().map(|participant| participant.database().clone()).collect();
    let mut coordinator = Coordinator::start(databases, &mut out);
    let mut outcome = Outcome::Unknown;
    let mut reason = None;
    let mut running: FuturesUnordered<BoxFuture<'_, (Input, Option<String>)>> =
        FuturesUnordered::new();

    loop {
        for effect in out.drain(..) {
            match effect {
                Effect::End(ended) => outcome = ended,
                Effect::Forget { revision } => {
                    let record_store = record_store.clone();
                    let forget = forget(&id, revision);
                    // If this fails, a sweeper deletes the record.
                    tokio::spawn(async move { drop(record_store.commit(forget).await) });
                }
                effect => {
                    running.push(Box::pin(carry_out(&**record_store, &id, &participants, effect)));
                }
            }
        }

        let Some((input, why)) = running.next().await else { break };
        reason = reason.or(why);
        coordinator.step(input, &mut out);
    }

    // The futures borrow `id`.
    drop(running);
    Ended { id, outcome, reason }
}

/// Returns the coordinator's next input, and the reason if something has failed.
async fn carry_out(
    record_store: &impl RecordStore,
    id: &str,
    participants: &[Participant<'_>],
    effect: Effect,
) -> (Input, Option<String>) {
    let branch = |number| Branch { id: id.to_owned(), number };
    match effect {
        Effect::Save { record, revision } => write(record_store, save(id, &record, revision)).await,
        Effect::Load => {
            sleep(PAUSE).await;
            let found = record_store.get(&record_key(id)).await;
            let read = found.map(|entry| {
                entry.and_then(|entry| Some((Record::parse(&entry.value)?, entry.revision)))
            });
            (Input::Loaded(read.map_err(drop)), None)
        }
        Effect::Prepare { number } => {
            let (response, reason) = participants[number].prepare(&branch(number)).await;
            let name = &participants[number].database().name;
            (Input::Prepared { number, response }, reason.map(|reason| format!("{name}: {reason}")))
        }
        Effect::Finish { number, decision } => {
            let is_certain = participants[number].finish(&branch(number), decision).await;
            (Input::Finished { number, is_certain }, None)
        }
        Effect::Forget { .. } | Effect::End(_) => unreachable!("the caller handles these"),
    }
}

async fn write(record_store: &impl RecordStore, commit: Commit) -> (Input, Option<String>) {
    match record_store.commit(commit).await {
        Ok(Committed::At(revision)) => (Input::Saved(revision), None),
        Ok(Committed::Conflict(_)) => (Input::Conflict, None),
        Err(RecordStoreError::Unknown(why)) => (Input::SaveUnknown, Some(why)),
        Err(error @ RecordStoreError::Refused(_)) => (Input::Refused, Some(error.to_string())),
        Err(RecordStoreError::Unavailable(why)) => {
            sleep(PAUSE).await;
            (Input::NotSaved, Some(why))
        }
    }
}
