//! A transaction that takes effect once.

use crate::DatabaseError;
use quorate_idempotency::{Begun, Response};
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Transaction};

/// How long a retry waits for an earlier attempt that is still running.
const WAIT: &str = "SET LOCAL lock_timeout = '5s'";

/// What becomes of an attempt.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Ending {
    /// The response is final. This statement saves it from `$1`; the other parameters identify the row.
    Save(&'static str),
    /// The changes count, but the next request is carried out again. This statement deletes the row.
    Forget(&'static str),
    /// The response is a temporary failure.
    RollBack,
}

/// The right to carry out a request. Make all changes in its transaction. If it is dropped, nothing has happened.
pub struct Attempt<'a> {
    transaction: Transaction<'a>,
    ending: fn(&Response) -> Ending,
    row: Vec<String>,
}

impl<'a> Attempt<'a> {
    /// Begins a transaction in which a repetition waits only for a while.
    pub(crate) async fn open(client: &'a mut Client) -> Result<Transaction<'a>, DatabaseError> {
        let transaction = client.transaction().await?;
        transaction.batch_execute(WAIT).await?;
        Ok(transaction)
    }

    pub(crate) fn new(transaction: Transaction<'a>, ending: fn(&Response) -> Ending, row: &[&str]) -> Self {
        Attempt { transaction, ending, row: row.iter().map(ToString::to_string).collect() }
    }

    #[must_use]
    pub fn transaction(&self) -> &Transaction<'a> {
        &self.transaction
    }

    /// Commits all changes, with the response. A temporary failure, such as status 503, rolls them back instead, and
    /// the next attempt starts from scratch.
    ///
    /// # Errors
    /// After [`DatabaseError::Unavailable`], nobody knows whether the changes were committed. The client should repeat
    /// the request, and gets the response if they were. After other errors, nothing has changed.
    pub async fn complete(self, response: &Response) -> Result<(), DatabaseError> {
        let (statement, saved) = match (self.ending)(response) {
            Ending::Save(save) => (save, Some(serde_json::to_string(response).expect("it is plain data"))),
            Ending::Forget(delete) => (delete, None),
            Ending::RollBack => return Ok(self.transaction.rollback().await?),
        };
        let parameters: Vec<&str> = saved.iter().chain(&self.row).map(String::as_str).collect();
        execute(&self.transaction, statement, &parameters).await?;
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
