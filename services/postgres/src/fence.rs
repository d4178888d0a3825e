//! Refuses the writes of clients that have lost their lock.

use crate::DatabaseError;
use quorate_types::FenceToken;
use tokio_postgres::Transaction;

/// Creates the table for [`fence`].
pub const FENCE_SQL: &str = include_str!("../sql/fence.sql");

const RAISE: &str = "INSERT INTO fence (resource, token) VALUES ($1, $2)
    ON CONFLICT (resource) DO UPDATE SET token = excluded.token WHERE fence.token <= excluded.token";

/// Call this first in each transaction that changes a resource under a lock. Returns false if a
/// later holder of the lock has been here: then change nothing, and roll back. Until the
/// transaction ends, no other holder can change the resource.
///
/// # Errors
/// [`DatabaseError`]; nothing has changed.
pub async fn fence(
    transaction: &Transaction<'_>,
    resource: &str,
    token: &FenceToken,
) -> Result<bool, DatabaseError> {
    Ok(transaction.execute(RAISE, &[&resource, &token.number()]).await? == 1)
}
