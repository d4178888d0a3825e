//! A database as the store behind sagas, idempotency keys and distributed transactions, for teams
//! without a cluster.

use crate::{DatabaseError, Pool, connect, in_time};
use quorate_record_store::{
    Commit, Committed, Entry, Freshness, RecordStore, RecordStoreError, Write,
};
use quorate_tls::TlsOptions;
use quorate_types::BoxFuture;
use std::time::Duration;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Config, Row};

/// Creates the tables of [`PostgresRecordStore`], or updates them.
pub const RECORD_STORE_SQL: &str = include_str!("../sql/record_store.sql");
/// The version of the function in [`RECORD_STORE_SQL`]. Raise both with each change.
const VERSION: i32 = 1;

const CONNECTIONS_MAX: usize = 16;
/// Each statement reads or writes a few rows. The database ends it before its caller gives up: so
/// what is unknown then does not take effect much later.
const TIMEOUT: Duration = Duration::from_secs(10);
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(8);
/// How long creating or updating the tables may take.
const SET_UP_TIMEOUT: Duration = Duration::from_secs(40);
/// No key contains this character, so all keys with a prefix are below the prefix with it.
const LAST: char = char::MAX;

const COMMIT: &str = "SELECT new_revision, conflicts FROM quorate_commit($1, $2, $3, $4, $5, $6)";
/// `now()` is the time just before the rows are read. With a later time, a lease could seem to have
/// expired that was renewed meanwhile, and the keys of one lease could differ.
const SCAN: &str = "SELECT key, value, revision FROM quorate_record_store
    WHERE key >= $1 AND key < $2 AND key > $3 AND (lease IS NULL
        OR EXISTS (SELECT FROM quorate_lease WHERE id = lease AND expires_at > now()))
    ORDER BY key LIMIT $4";
const GRANT: &str = "INSERT INTO quorate_lease (lifetime, expires_at)
    VALUES (make_interval(secs => $1), clock_timestamp() + make_interval(secs => $1)) RETURNING id";
const INSTALLED: &str =
    "SELECT substring(obj_description(to_regproc('quorate_commit'), 'pg_proc') FROM '[0-9]+')::int";
const RENEW: &str = "UPDATE quorate_lease SET expires_at = clock_timestamp() + lifetime
    WHERE id = $1 AND expires_at > clock_timestamp() RETURNING id";

/// Stores records in two tables of a PostgreSQL database. All times are those of the database.
pub struct PostgresRecordStore {
    pool: Pool,
}

impl PostgresRecordStore {
    /// Connects, and creates the tables if they are missing, or updates them if an earlier version
    /// has created them.
    ///
    /// # Errors
    /// [`DatabaseError`].
    pub async fn open(
        config: Config,
        tls: TlsOptions,
    ) -> Result<PostgresRecordStore, DatabaseError> {
        let client = connect(&config, &tls).await?;
        let installed: Option<i32> =
            in_time(TIMEOUT, client.query_one(INSTALLED, &[])).await?.try_get(0)?;
        if installed.is_none_or(|version| version < VERSION) {
            let set_up = in_time(SET_UP_TIMEOUT, client.batch_execute(RECORD_STORE_SQL)).await;
            set_up.map_err(|error| match error {
                DatabaseError::Refused(reason) => DatabaseError::Refused(format!(
                    "{reason}. The tables are missing or older than this version: start it once as their owner"
                )),
                error => error,
            })?;
        }
        let pool =
            Pool::new(config, tls, CONNECTIONS_MAX).with_statement_timeout(STATEMENT_TIMEOUT);
        Ok(PostgresRecordStore { pool })
    }

    async fn query(
        &self,
        statement: &str,
        parameters: &[&(dyn tokio_postgres::types::ToSql + Sync)],
    ) -> Result<Vec<Row>, RecordStoreError> {
        let unavailable = |error: DatabaseError| RecordStoreError::Unavailable(error.to_string());
        let client = in_time(TIMEOUT, self.pool.client()).await.map_err(unavailable)?;
        let mut is_final = false;
        let response = async {
            let response = client.query(statement, parameters).await;
            response.inspect_err(|error| is_final = error.code().is_some_and(is_refusal))
        };
        match in_time(TIMEOUT, response).await {
            Err(error @ DatabaseError::Unavailable(_)) => {
                client.discard();
                Err(RecordStoreError::Unknown(error.to_string()))
            }
            responded => {
                client.release();
                responded.map_err(|error| match is_final {
                    true => RecordStoreError::Refused(error.to_string()),
                    false => unavailable(error),
                })
            }
        }
    }
}

/// Whether the database will return this error again for the same statement.
fn is_refusal(error: &SqlState) -> bool {
    // Unsupported, invalid data, a violated constraint, no permission or no such table, and a limit
    // of the program.
    ["0A", "22", "23", "42", "54"].contains(&&error.code()[..2])
}

#[expect(clippy::needless_pass_by_value, reason = "`map_err` passes it so")]
fn invalid(error: tokio_postgres::Error) -> RecordStoreError {
    RecordStoreError::Unknown(format!("an invalid response: {error}"))
}

fn entry(row: &Row) -> Result<Entry, RecordStoreError> {
    let value: Vec<u8> = row.try_get(1).map_err(invalid)?;
    let key = row.try_get(0).map_err(invalid)?;
    let revision = row.try_get(2).map_err(invalid)?;
    Ok(Entry { key, value: value.into(), revision })
}

impl RecordStore for PostgresRecordStore {
    fn scan<'a>(
        &'a self,
        prefix: &'a str,
        after: &'a str,
        limit: usize,
        _: Freshness,
    ) -> BoxFuture<'a, Result<Vec<Entry>, RecordStoreError>> {
        Box::pin(async move {
            let end = format!("{prefix}{LAST}");
            let limit = i64::try_from(limit).unwrap_or(i64::MAX);
            let rows = self.query(SCAN, &[&prefix, &end, &after, &limit]).await?;
            rows.iter().map(entry).collect()
        })
    }

    fn get<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<Option<Entry>, RecordStoreError>> {
        Box::pin(async move {
            let end = format!("{key}\u{1}");
            let rows = self.query(SCAN, &[&key, &end, &"", &1_i64]).await?;
            rows.first().map(entry).transpose()
        })
    }

    fn commit(&self, commit: Commit) -> BoxFuture<'_, Result<Committed, RecordStoreError>> {
        Box::pin(async move {
            let (keys, revisions): (Vec<String>, Vec<i64>) = commit
                .conditions
                .into_iter()
                .map(|condition| (condition.key, condition.revision))
                .unzip();
            let mut new = Vec::new();
            let mut values = Vec::new();
            let mut leases = Vec::new();
            let mut deleted = Vec::new();
            for write in commit.writes {
                match write {
                    Write::Put { key, value, lease } => {
                        new.push(key);
                        values.push(value.to_vec());
                        leases.push(lease.unwrap_or(0));
                    }
                    Write::Delete { key } => deleted.push(key),
                }
            }
            let rows =
                self.query(COMMIT, &[&keys, &revisions, &new, &values, &leases, &deleted]).await?;
            let row = rows
                .first()
                .ok_or_else(|| RecordStoreError::Unknown("there is no response".to_owned()))?;
            match row.try_get::<_, Option<i64>>(0).map_err(invalid)? {
                Some(revision) => Ok(Committed::At(revision)),
                None => Ok(Committed::Conflict(row.try_get(1).map_err(invalid)?)),
            }
        })
    }

    fn lease(&self, lifetime: Duration) -> BoxFuture<'_, Result<i64, RecordStoreError>> {
        Box::pin(async move {
            let rows = self.query(GRANT, &[&lifetime.as_secs_f64()]).await?;
            let row = rows
                .first()
                .ok_or_else(|| RecordStoreError::Unknown("there is no response".to_owned()))?;
            row.try_get(0).map_err(invalid)
        })
    }

    fn renew(&self, lease: i64) -> BoxFuture<'_, Result<bool, RecordStoreError>> {
        Box::pin(async move { Ok(!self.query(RENEW, &[&lease]).await?.is_empty()) })
    }
}

#[cfg(test)]
mod tests {
    use super::{RECORD_STORE_SQL, VERSION};

    #[test]
    fn the_function_has_its_version() {
        assert!(
            RECORD_STORE_SQL
                .contains(&format!("COMMENT ON FUNCTION quorate_commit IS 'version {VERSION}';"))
        );
    }
}
