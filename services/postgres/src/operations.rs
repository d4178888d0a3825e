//! Steps of sagas. A step can arrive twice, and even after it was undone.

use crate::DatabaseError;
use crate::attempt::{Attempt, Ending, execute, in_progress, parse};
use quorate_idempotency::Operation;
use quorate_idempotency::{Begun, Response, is_refusal};

use tokio_postgres::{Client, Transaction};

/// Creates the table for [`begin_operation`].
pub const OPERATIONS_SQL: &str = include_str!("../../saga/participant/barrier.sql");

/// An operation that has responded with 202 runs again, unless it was undone since.
const CLAIM: &str =
    "INSERT INTO saga_operation (saga, step, operation, requested_by) VALUES ($1, $2, $3, $3)
    ON CONFLICT (saga, step, operation) DO UPDATE SET status = NULL
    WHERE saga_operation.status = 202 AND saga_operation.requested_by = excluded.requested_by";
const BAR_UNSEEN: &str = "INSERT INTO saga_operation (saga, step, operation, requested_by)
    VALUES ($1, $2, 'action', 'compensation') ON CONFLICT DO NOTHING";
const BAR_DONE: &str = "UPDATE saga_operation SET requested_by = 'compensation'
    WHERE saga = $1 AND step = $2 AND operation = 'action' AND status < 300";
const SELECT: &str = "SELECT requested_by, response FROM saga_operation
    WHERE saga = $1 AND step = $2 AND operation = $3";
/// The response to a step that arrives after it was undone: HTTP status 410, "gone".
const TOO_LATE: (u16, &str) =
    (410, r#"{"type": "step-undone", "detail": "this step was undone before"}"#);

/// A saga repeats its request until the response is a success or a refusal. So any other one must
/// not be saved.
fn ending(response: &Response, refusals: &[String]) -> Ending {
    let status = response.status;
    let save = format!(
        "UPDATE saga_operation SET status = {status}, response = $1 WHERE saga = $2 AND step = $3 AND operation = $4"
    );
    if (200..300).contains(&status) {
        return Ending::Save(save);
    }

    // Nothing undoes a refused step. Its row stays, so that a late copy of the request is refused,
    // too.
    let body: serde_json::Value = serde_json::from_str(&response.body).unwrap_or_default();
    if is_refusal(status, body["type"].as_str(), refusals) {
        Ending::Refuse(save)
    } else {
        Ending::RollBack
    }
}

/// Decides what to do with a request of a saga, which the headers `Saga-Id`, `Saga-Run`,
/// `Saga-Step`, `Saga-Operation` and `Saga-Refusals` describe. The last one can be missing; then
/// `refusals` is empty. The response is the one to send again, even if there is nothing to undo, or
/// if the step comes too late.
///
/// # Errors
/// [`DatabaseError`]; nothing has changed.
pub async fn begin_operation<'a>(
    client: &'a mut Client,
    id: &str,
    run: &str,
    step: &str,
    operation: Operation,
    refusals: &str,
) -> Result<Begun<Attempt<'a>>, DatabaseError> {
    let saga = &*format!("{id}/{run}");
    let row = [saga, step, operation.name()];
    let transaction = Attempt::open(client).await?;

    let claim = async {
        let has_work =
            operation == Operation::Action || bar_action(&transaction, saga, step).await?;
        Ok((has_work, execute(&transaction, CLAIM, &row).await? == 1))
    };
    let has_work = match claim.await {
        Ok((has_work, true)) => has_work,
        Ok((_, false)) => return saved(&transaction, saga, step, operation.name()).await,
        Err(error) => return in_progress(error),
    };

    let refusals: Vec<String> = refusals.split_whitespace().map(str::to_owned).collect();
    if !refusals.is_empty() {
        transaction.batch_execute("SAVEPOINT effect").await?;
    }
    let attempt =
        Attempt::new(transaction, Box::new(move |response| ending(response, &refusals)), &row);
    if has_work {
        return Ok(Begun::Run(attempt));
    }

    let nothing = Response::text(200, "{}");
    attempt.complete(&nothing).await?;
    Ok(Begun::Repeated(nothing))
}

/// Keeps an action from having any further effect. Returns whether it has had one.
async fn bar_action(
    transaction: &Transaction<'_>,
    saga: &str,
    step: &str,
) -> Result<bool, tokio_postgres::Error> {
    execute(transaction, BAR_UNSEEN, &[saga, step]).await?;
    Ok(execute(transaction, BAR_DONE, &[saga, step]).await? == 1)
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
