//! PostgreSQL's side: transactions that are prepared, listed and finished.

use crate::coordinator::Prepared;
use crate::record::{Branch, Database, Decision, PREPARED};
use futures_util::FutureExt;
use quorate_postgres::{DatabaseError, in_time};
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::timeout;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, SimpleQueryMessage};

/// A database that takes longer to respond counts as lost.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
const IDENTIFY: &str = "SELECT system_identifier || '/' || (SELECT oid FROM pg_database
        WHERE datname = current_database()) AS id, current_database() AS name
    FROM pg_control_system()";
/// Prepared transactions of this database, the tables that they have changed, and how many sessions
/// wait for them, also behind each other.
const LIST: &str = "WITH RECURSIVE own AS (
        SELECT gid, transaction, greatest(now() - prepared, '0') AS age, virtualtransaction AS holder
        FROM pg_prepared_xacts JOIN pg_locks ON transactionid = transaction AND granted
        WHERE pg_prepared_xacts.database = current_database() AND starts_with(gid, $1)
    ), held AS (
        SELECT gid, relation FROM own JOIN pg_locks ON virtualtransaction = holder AND pid IS NULL
        WHERE relation IS NOT NULL AND mode <> 'AccessShareLock'
    ), waiting (gid, pid) AS (
        SELECT own.gid, wanted.pid FROM own JOIN pg_locks AS wanted ON NOT wanted.granted
            AND (wanted.transactionid = own.transaction
                OR wanted.relation IN (SELECT relation FROM held WHERE held.gid = own.gid))
        UNION
        SELECT waiting.gid, session.pid FROM waiting
            JOIN pg_stat_activity AS session ON waiting.pid = ANY (pg_blocking_pids(session.pid))
    )
    SELECT gid, extract(epoch FROM age)::float8,
        (SELECT coalesce(string_agg(DISTINCT oid::regclass::text, ', '), '') FROM held
            JOIN pg_class ON oid = relation AND relkind IN ('r', 'p') WHERE held.gid = own.gid),
        (SELECT count(DISTINCT pid) FROM waiting WHERE waiting.gid = own.gid)
    FROM own ORDER BY age DESC";

/// A setting that lasts as long as the transaction. So it shows whether a session is still in the
/// same one.
const BEGIN: &str = "BEGIN; SET LOCAL quorate.participant = 'open'";
const IS_OPEN: &str = "SELECT current_setting('quorate.participant', true)";
/// PL/pgSQL refuses all statements that begin or end a transaction, so nobody has to look for them.
const KEEP: &str = "SELECT set_config('quorate.statements', $1, true)";
const EXECUTE: &str = "DO 'BEGIN EXECUTE current_setting(''quorate.statements''); END'";

const ENDED_EARLY: &str =
    "an SQL statement has ended the transaction, and what was committed by it stays";

/// The branch of a transaction in one database. If it is dropped, this branch is rolled back.
pub struct Participant<'a> {
    client: &'a mut Client,
    database: Database,
    is_open: AtomicBool,
}

impl<'a> Participant<'a> {
    /// Begins a transaction. Make all changes through this value, and leave its end to
    /// [`commit`](crate::commit). What an own `COMMIT` has committed cannot be rolled back anymore;
    /// the other databases roll back then.
    ///
    /// # Errors
    /// [`DatabaseError`]; nothing has changed.
    pub async fn begin(client: &'a mut Client) -> Result<Participant<'a>, DatabaseError> {
        let database = in_time(TIMEOUT, identify(client)).await?;
        // If this is interrupted, the transaction has to be rolled back, too.
        let participant = Participant { client, database, is_open: AtomicBool::new(true) };
        in_time(TIMEOUT, participant.client.batch_execute(BEGIN)).await?;
        Ok(participant)
    }

    /// Executes statements that are separated by semicolons. Statements such as `COMMIT`, which
    /// would end the transaction, are refused.
    ///
    /// # Errors
    /// [`DatabaseError`]; then the transaction can only be rolled back.
    pub async fn batch_execute(&self, statements: &str) -> Result<(), DatabaseError> {
        self.client.execute(KEEP, &[&statements]).await?;
        self.client.batch_execute(EXECUTE).await.map_err(|error| {
            let is_unsupported = error.code() == Some(&SqlState::FEATURE_NOT_SUPPORTED);
            match error.into() {
                DatabaseError::Refused(reason) if is_unsupported => DatabaseError::Refused(format!(
                    "{reason}. The transaction begins and ends by itself: leave out BEGIN, COMMIT, ROLLBACK and SAVEPOINT"
                )),
                error => error,
            }
        })
    }

    pub(crate) fn database(&self) -> &Database {
        &self.database
    }

    /// Ends the transaction, and returns the response with the reason of a failure.
    pub(crate) async fn prepare(&self, branch: &Branch) -> (Prepared, Option<String>) {
        let (response, reason) = self.try_prepare(branch).await;
        // Otherwise, there may still be a transaction to roll back.
        self.is_open.store(response != Prepared::Yes, Ordering::Relaxed);
        (response, reason)
    }

    async fn try_prepare(&self, branch: &Branch) -> (Prepared, Option<String>) {
        // If a statement has failed before, PREPARE TRANSACTION rolls back without an error. But
        // then, the first one fails.
        let prepare = format!("{IS_OPEN}; PREPARE TRANSACTION '{}'", branch.name());
        match timeout(TIMEOUT, self.client.simple_query(&prepare)).await {
            Ok(Ok(response)) if first_column(&response) == Some("open") => (Prepared::Yes, None),
            // Another transaction was prepared, with what came after the end of this one.
            Ok(Ok(_)) => (Prepared::Unknown, Some(ENDED_EARLY.to_owned())),
            Ok(Err(error)) if error.code() == Some(&SqlState::IN_FAILED_SQL_TRANSACTION) => {
                (Prepared::No, Some("a statement has failed before".to_owned()))
            }
            Ok(Err(error)) => match DatabaseError::from(error) {
                error @ DatabaseError::Refused(_) => (Prepared::No, Some(error.to_string())),
                error => (Prepared::Unknown, Some(error.to_string())),
            },
            Err(_) => (Prepared::Unknown, Some(format!("no response within {TIMEOUT:?}"))),
        }
    }

    /// Returns whether this database has certainly finished the transaction.
    pub(crate) async fn finish(&self, branch: &Branch, decision: Decision) -> bool {
        finish(self.client, branch, decision).await.unwrap_or(false)
    }
}

impl Deref for Participant<'_> {
    type Target = Client;

    fn deref(&self) -> &Client {
        self.client
    }
}

impl Drop for Participant<'_> {
    fn drop(&mut self) {
        if *self.is_open.get_mut() {
            // The first poll sends the statement. Later ones of this connection come after it.
            let _ = self.client.batch_execute("ROLLBACK").now_or_never();
        }
    }
}

fn first_column(response: &[SimpleQueryMessage]) -> Option<&str> {
    response.iter().find_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.get(0),
        _ => None,
    })
}

/// Which database this connection leads to.
pub(crate) async fn identify(client: &Client) -> Result<Database, DatabaseError> {
    let row = client.query_one(IDENTIFY, &[]).await?;
    Ok(Database { id: row.try_get(0)?, name: row.try_get(1)? })
}

/// Carries out a decision. Returns false if there is no such prepared transaction, although it
/// might still come.
pub(crate) async fn finish(
    client: &Client,
    branch: &Branch,
    decision: Decision,
) -> Result<bool, DatabaseError> {
    let verb = match decision {
        Decision::Commit => "COMMIT",
        Decision::Abort => "ROLLBACK",
    };
    let finish = format!("{verb} PREPARED '{}'", branch.name());
    let finished =
        in_time(TIMEOUT, async { Ok::<_, DatabaseError>(client.batch_execute(&finish).await) });
    match finished.await? {
        Ok(()) => Ok(true),
        // It was prepared before the decision to commit, so somebody else has finished it.
        Err(error) if error.code() == Some(&SqlState::UNDEFINED_OBJECT) => {
            Ok(decision == Decision::Commit)
        }
        Err(error) => Err(error.into()),
    }
}

/// A prepared transaction that waits for its decision.
#[derive(Clone, Debug)]
pub struct InDoubt {
    pub branch: Branch,
    pub age: Duration,
    /// The tables that it has changed, as a text.
    pub tables: String,
    /// How many sessions wait for its locks.
    pub waiting: u64,
}

/// The prepared transactions of a database, the oldest first.
///
/// # Errors
/// [`DatabaseError`].
pub async fn in_doubt(client: &Client) -> Result<Vec<InDoubt>, DatabaseError> {
    let mut found = Vec::new();
    for row in client.query(LIST, &[&PREPARED]).await? {
        let name: String = row.try_get(0)?;
        let age_s: f64 = row.try_get(1)?;
        let waiting: i64 = row.try_get(3)?;
        let Some(branch) = Branch::parse(&name) else { continue };
        let age = Duration::try_from_secs_f64(age_s).unwrap_or_default();
        found.push(InDoubt {
            branch,
            age,
            tables: row.try_get(2)?,
            waiting: waiting.unsigned_abs(),
        });
    }
    Ok(found)
}
