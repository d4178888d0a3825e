//! A transaction that takes effect once.

use crate::DatabaseError;
use quorate_idempotency::{Begun, Response};
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Transaction};

/// How long a retry waits for an earlier attempt that is still running.
const WAIT: &str = "SET LOCAL lock_timeout = '5s'";

/// The right to carry out a request. Make all changes in its transaction. If it is dropped, nothing has happened.
pub struct Attempt<'a> {
    transaction: Transaction<'a>,
    /// Saves the response in `$1`. The other parameters identify the row.
    save: &'static str,
    row: Vec<String>,
}

impl<'a> Attempt<'a> {
    /// Begins a transaction in which a repetition waits only for a while.
    pub(crate) async fn open(client: &'a mut Client) -> Result<Transaction<'a>, DatabaseError> {
        let transaction = client.transaction().await?;
        transaction.batch_execute(WAIT).await?;
        Ok(transaction)
    }

    pub(crate) fn new(transaction: Transaction<'a>, save: &'static str, row: &[&str]) -> Attempt<'a> {
        Attempt { transaction, save, row: row.iter().map(ToString::to_string).collect() }
    }

    #[must_use]
    pub fn transaction(&self) -> &Transaction<'a> {
        &self.transaction
    }

    /// Commits all changes, with the response.
    ///
    /// # Errors
    /// After [`DatabaseError::Unavailable`], nobody knows whether the changes were committed. The client should repeat
    /// the request, and gets the response if they were. After other errors, nothing has changed.
    pub async fn complete(self, response: &Response) -> Result<(), DatabaseError> {
        let response = serde_json::to_string(response).expect("a response is plain data");
        let parameters: Vec<&str> = std::iter::once(&response).chain(&self.row).map(String::as_str).collect();
        execute(&self.transaction, self.save, &parameters).await?;
        Ok(self.transaction.commit().await?)
    }
}

/// Executes a statement whose parameters are texts, and returns the number of rows. Because the types are known, this
/// takes one round trip instead of two.
pub(crate) async fn execute(
    transaction: &Transaction<'_>,
    statement: &str,
    parameters: &[&str],
) -> Result<u64, tokio_postgres::Error> {
    let typed = parameters.iter().map(|text| (text as &(dyn ToSql + Sync), Type::TEXT));
    transaction.execute_typed(statement, &typed.collect::<Vec<_>>()).await
}

/// Interprets the error of an insert that may have timed out waiting for an earlier attempt.
pub(crate) fn in_progress<'a>(error: tokio_postgres::Error) -> Result<Begun<Attempt<'a>>, DatabaseError> {
    match error.code() {
        Some(&SqlState::LOCK_NOT_AVAILABLE) => Ok(Begun::InProgress),
        _ => Err(error.into()),
    }
}

/// A response that was saved by [`Attempt::complete`].
pub(crate) fn parse(saved: &str) -> Result<Response, DatabaseError> {
    let invalid = |error| DatabaseError::Refused(format!("a saved response cannot be read: {error}"));
    serde_json::from_str(saved).map_err(invalid)
}
