//! Idempotency keys.

use crate::DatabaseError;
use crate::attempt::{Attempt, Ending, execute, in_progress, parse};
use quorate_idempotency::{Begun, Response, is_kept};
use tokio_postgres::Client;

/// Creates the table for [`begin`].
pub const IDEMPOTENCY_SQL: &str = include_str!("../sql/idempotency.sql");

const INSERT: &str = "INSERT INTO idempotency_key (scope, key, fingerprint) VALUES ($1, $2, $3)
    ON CONFLICT DO NOTHING";
const SELECT: &str =
    "SELECT fingerprint, response FROM idempotency_key WHERE scope = $1 AND key = $2";
const SAVE: &str = "UPDATE idempotency_key SET response = $1 WHERE scope = $2 AND key = $3";

fn ending(response: &Response) -> Ending {
    if is_kept(response.status) { Ending::Save(SAVE.to_owned()) } else { Ending::RollBack }
}

/// Decides what to do with a request that has an idempotency key. `scope` separates callers that
/// must not see each other's responses. A repetition waits up to five seconds for an earlier
/// attempt that is still running.
///
/// # Errors
/// [`DatabaseError`]; nothing has changed.
pub async fn begin<'a>(
    client: &'a mut Client,
    scope: &str,
    key: &str,
    fingerprint: &str,
) -> Result<Begun<Attempt<'a>>, DatabaseError> {
    let transaction = Attempt::open(client).await?;
    match execute(&transaction, INSERT, &[scope, key, fingerprint]).await {
        Ok(1) => return Ok(Begun::Run(Attempt::new(transaction, Box::new(ending), &[scope, key]))),
        Ok(_) => (),
        Err(error) => return in_progress(error),
    }
    // The row can be gone again, if it was old and has just been deleted.
    let Some(row) = transaction.query_opt(SELECT, &[&scope, &key]).await? else {
        return Ok(Begun::InProgress);
    };
    let expected: String = row.try_get(0)?;
    let response: Option<String> = row.try_get(1)?;
    match response {
        _ if expected != fingerprint => Ok(Begun::Mismatch),
        Some(response) => Ok(Begun::Repeated(parse(&response)?)),
        None => Err(DatabaseError::Refused(format!("the row of the key {key:?} has no response"))),
    }
}
