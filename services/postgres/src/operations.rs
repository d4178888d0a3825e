//! Steps of sagas. A step can arrive twice, and even after it was undone.

use crate::DatabaseError;
use crate::attempt::{Attempt, Ending, execute, in_progress, parse};
use quorate_idempotency::Operation;
use quorate_idempotency::{Begun, Response, is_kept};

use tokio_postgres::{Client, Transaction};

/// Creates the table for [`begin_operation`].
pub const OPERATIONS_SQL: &str = include_str!("../../saga/participant/barrier.sql");

const INSERT: &str =
    "INSERT INTO saga_operation (saga, step, operation, requested_by) VALUES ($1, $2, $3, $4)
    ON CONFLICT DO NOTHING";
const SELECT: &str = "SELECT requested_by, response FROM saga_operation
    WHERE saga = $1 AND step = $2 AND operation = $3";
const SAVE: &str = "UPDATE saga_operation SET response = $1 WHERE saga = $2 AND step = $3 AND operation = $4";
const DELETE: &str = "DELETE FROM saga_operation WHERE saga = $1 AND step = $2 AND operation = $3";
/// The response to a step that arrives after it was undone: HTTP status 410, "gone".
const TOO_LATE: (u16, &str) = (410, r#"{"title": "this step was undone before"}"#);

/// A saga repeats its request until the response is a success or a refusal. So any other one must not be saved.
fn ending(response: &Response) -> Ending {
    match response.status {
        202 => Ending::Forget(DELETE),
        // A definition can list it as a refusal, which a late copy of the request must get too.
        status if is_kept(status) || status == 403 => Ending::Save(SAVE),
        _ => Ending::RollBack,
    }
}

/// Decides what to do with a request of a saga, which the headers `Saga-Id`, `Saga-Run`, `Saga-Step` and
/// `Saga-Operation` describe. The response is the one to send again, even if there is nothing to undo, or if the step
/// comes too late.
///
/// # Errors
/// [`DatabaseError`]; nothing has changed.
pub async fn begin_operation<'a>(
    client: &'a mut Client,
    id: &str,
    run: &str,
    step: &str,
    operation: Operation,
) -> Result<Begun<Attempt<'a>>, DatabaseError> {
    let saga = &*format!("{id}/{run}");
    let transaction = Attempt::open(client).await?;
    let name = operation.name();
    let claim = async |row: &str| execute(&transaction, INSERT, &[saga, step, row, name]).await;
    // If this row is new, the action never arrived. Now it can have no effect anymore.
    let never_arrived = match operation {
        Operation::Compensation => claim(Operation::Action.name()).await.map(|rows| rows == 1),
        Operation::Action => Ok(false),
    };
    let (never_arrived, is_new) = match (never_arrived, claim(name).await) {
        (Ok(never_arrived), Ok(rows)) => (never_arrived, rows == 1),
        (Err(error), _) | (_, Err(error)) => return in_progress(error),
    };
    if !is_new {
        return saved(&transaction, saga, step, name).await;
    }
    let attempt = Attempt::new(transaction, ending, &[saga, step, name]);
    if never_arrived {
        let nothing = Response::text(200, "{}");
        attempt.complete(&nothing).await?;
        return Ok(Begun::Repeated(nothing));
    }
    Ok(Begun::Run(attempt))
}

async fn saved<'a>(
    transaction: &Transaction<'_>,
    saga: &str,
    step: &str,
    name: &str,
) -> Result<Begun<Attempt<'a>>, DatabaseError> {
    let row = transaction.query_one(SELECT, &[&saga, &step, &name]).await?;
    let requested_by: String = row.try_get(0)?;
    let response: Option<String> = row.try_get(1)?;
    match response {
        _ if requested_by != name => Ok(Begun::Repeated(Response::text(TOO_LATE.0, TOO_LATE.1))),
        Some(response) => Ok(Begun::Repeated(parse(&response)?)),
        None => Err(DatabaseError::Refused(format!("the row of {saga}/{step} has no response"))),
    }
}
