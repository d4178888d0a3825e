//! Lists dead letters, and puts them back into the outbox.

use crate::outbox::{TIMEOUT, Table};
use quorate_postgres::{DatabaseError, Server};
use quorate_tls::TlsOptions;
use tokio_postgres::{Client, Config};

/// The SQL expression that searches a dead letter for a text.
const SEARCHED: &str =
    "strpos(concat_ws(' ', id, aggregatetype, aggregateid, type, reason), $1) > 0";
/// The columns that both tables have, except those that PostgreSQL computes, and their values for
/// the outbox.
const SHARED: &str = "SELECT coalesce(string_agg(quote_ident(event.attname), ', ' ORDER BY event.attnum), ''),
        coalesce(string_agg(format('%I::text::%s', event.attname, format_type(event.atttypid, -1)), ', '
            ORDER BY event.attnum), '')
    FROM pg_attribute AS event JOIN pg_attribute AS dead ON dead.attname = event.attname
    WHERE event.attrelid = to_regclass($1::text) AND dead.attrelid = to_regclass($2::text)
        AND event.attnum > 0 AND NOT event.attisdropped AND event.attgenerated = '' AND event.attidentity = ''";

/// An event that the receiver did not accept.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeadLetter {
    pub id: String,
    /// Such as `order/7`.
    pub aggregate: String,
    pub kind: String,
    pub reason: String,
    pub died_at: String,
}

/// The dead letters of an outbox.
pub struct DeadLetters {
    client: Client,
    server: Server,
    table: Table,
}

impl DeadLetters {
    /// # Errors
    /// If the database refuses the connection.
    pub async fn open(
        config: &Config,
        tls: &TlsOptions,
        table: &Table,
    ) -> Result<DeadLetters, DatabaseError> {
        let client = quorate_postgres::connect(config, tls).await?;
        Ok(DeadLetters {
            client,
            server: Server::new(config.clone(), tls.clone()),
            table: table.clone(),
        })
    }

    /// How many there are with this text, and the first `limit` of them.
    ///
    /// # Errors
    /// If there is no such table, or the database does not respond.
    pub async fn list(
        &self,
        text: &str,
        limit: usize,
    ) -> Result<(u64, Vec<DeadLetter>), DatabaseError> {
        let list = format!(
            "SELECT id::text, concat(aggregatetype, '/', aggregateid), type::text, reason, died_at::text,
                 count(*) OVER ()
             FROM {} WHERE {SEARCHED} ORDER BY died_at, id LIMIT $2",
            self.table.dead
        );
        let limit = i64::try_from(limit).unwrap_or(i64::MAX);
        let rows = self.server.in_time(TIMEOUT, self.client.query(&list, &[&text, &limit])).await?;
        let count =
            rows.first().map(|row| row.try_get::<_, i64>(5)).transpose()?.unwrap_or_default();
        let letter = |row: &tokio_postgres::Row| {
            Ok(DeadLetter {
                id: row.try_get(0)?,
                aggregate: row.try_get(1)?,
                kind: row.try_get(2)?,
                reason: row.try_get(3)?,
                died_at: row.try_get(4)?,
            })
        };
        Ok((count.unsigned_abs(), rows.iter().map(letter).collect::<Result<_, DatabaseError>>()?))
    }

    /// Moves the dead letters with this text back into the outbox, in the order in which they
    /// failed. Returns their number.
    ///
    /// # Errors
    /// If the database refuses one of them. Nothing was changed then.
    pub async fn resend(&self, text: &str) -> Result<u64, DatabaseError> {
        let Table { name, dead, .. } = &self.table;
        let shared =
            self.server.in_time(TIMEOUT, self.client.query_one(SHARED, &[name, dead])).await?;
        let columns: String = shared.try_get(0)?;
        let values: String = shared.try_get(1)?;
        let resend = format!(
            "WITH dead AS (DELETE FROM {dead} WHERE {SEARCHED} RETURNING *)
             INSERT INTO {name} ({columns}) SELECT {values} FROM dead ORDER BY died_at, id"
        );
        self.server.in_time(TIMEOUT, self.client.execute(&resend, &[&text])).await
    }
}
