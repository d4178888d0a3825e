//! A transaction that takes effect once.

use crate::DatabaseError;
use quorate_idempotency::{Begun, Response};
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Transaction};

/// How long a retry waits for an earlier attempt that is still running.
const WAIT: &str = "SET LOCAL lock_timeout = '5s'";

/// What becomes of an attempt. A statement saves the response from `$1`; its other parameters
/// identify the row.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Ending {
    /// The changes count, and this statement saves the response.
    Save(String),
    /// The changes since the savepoint `effect` are rolled back, and this statement saves the
    /// response.
    Refuse(String),
    /// Nothing is kept, so the next request is carried out again.
    RollBack,
}

type Decide = Box<dyn Fn(&Response) -> Ending + Send + Sync>;

/// The right to carry out a request. Make all changes in its transaction. If it is dropped, nothing
/// has happened.
pub struct Attempt<'a> {
    transaction: Transaction<'a>,
    ending: Decide,
    row: Vec<String>,
}

impl<'a> Attempt<'a> {
    /// Begins a transaction in which a repetition waits only for a while.
    pub(crate) async fn open(client: &'a mut Client) -> Result<Transaction<'a>, DatabaseError> {
        let transaction = client.transaction().await?;
        transaction.batch_execute(WAIT).await?;
        Ok(transaction)
    }

    pub(crate) fn new(transaction: Transaction<'a>, ending: Decide, row: &[&str]) -> Self {
        Attempt { transaction, ending, row: row.iter().map(ToString::to_string).collect() }
    }

    #[must_use]
    pub fn transaction(&self) -> &Transaction<'a> {
        &self.transaction
    }

    /// Commits all changes, with the response. A temporary failure, such as status 503, rolls them
    /// back instead, and the next attempt starts from scratch. A step of a saga keeps its changes
    /// only with a 2xx response.
    ///
    /// # Errors
    /// After [`DatabaseError::Unavailable`], nobody knows whether the changes were committed. The
    /// client should repeat the request, and gets the response if they were. After other errors,
    /// nothing has changed.
    pub async fn complete(self, response: &Response) -> Result<(), DatabaseError> {
        let statement = match (self.ending)(response) {
            Ending::Save(save) => save,
            Ending::Refuse(save) => {
                self.transaction.batch_execute("ROLLBACK TO SAVEPOINT effect").await?;
                save
            }
            Ending::RollBack => return Ok(self.transaction.rollback().await?),
        };

        let saved = serde_json::to_string(response).expect("it is plain data");
        let parameters: Vec<&str> =
            std::iter::once(&saved).chain(&self.row).map(String::as_str).collect();
        execute(&self.transaction, &statement, &parameters).await?;
        Ok(self.transaction.commit().await?)
    }
}

/// Executes a statement whose parameters are texts, and returns the number of rows. Because the
/// types are known, this takes one round trip instead of two.
pub(crate) async fn execute(
    transaction: &Transaction<'_>,
    statement: &str,
    parameters: &[&str],
) -> Result<u64, tokio_postgres::Error> {
    let typed = parameters.iter().map(|text| (text as &(dyn ToSql + Sync), Type::TEXT));
    transaction.execute_typed(statement, &typed.collect::<Vec<_>>()).await
}

/// Interprets the error of an insert that may have timed out waiting for an earlier attempt.
pub(crate) fn in_progress<'a>(
    error: tokio_postgres::Error,
) -> Result<Begun<Attempt<'a>>, DatabaseError> {
    match error.code() {
        Some(&SqlState::LOCK_NOT_AVAILABLE) => Ok(Begun::InProgress),
        _ => Err(error.into()),
    }
}

/// A response that was saved by [`Attempt::complete`].
pub(crate) fn parse(saved: &str) -> Result<Response, DatabaseError> {
    let invalid =
        |error| DatabaseError::Refused(format!("a saved response cannot be read: {error}"));
    serde_json::from_str(saved).map_err(invalid)
}
