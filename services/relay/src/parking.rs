//! Keeps blocked aggregates in a temporary table, so that the relay's memory does not limit their
//! number.
//!
//! The table belongs to the connection, like the relay's lock and its schedule. It contains no
//! events, so nothing is lost with it: the next relay tries each aggregate again. It exists only
//! while aggregates are parked, because autovacuum does not clean up temporary tables.

use crate::schedule::{Aggregate, History, Parked};
use quorate_postgres::DatabaseError;
use quorate_types::{Lock, Time};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};
use tokio_postgres::{Client, Row};

/// Times are those of the schedule, in nanoseconds. A hash index accepts keys of any length.
const CREATE: &str = "CREATE TEMPORARY TABLE quorate_parked (
        aggregate text, seq bigint, due bigint, since bigint, failures bigint, failing_since bigint,
        rejections bigint, published bigint, published_before_failures bigint
    );
    CREATE INDEX ON pg_temp.quorate_parked USING hash (aggregate)";
const INSERT: &str = "INSERT INTO pg_temp.quorate_parked
    SELECT * FROM json_populate_recordset(NULL::pg_temp.quorate_parked, $1::text::json)";
/// The first retries of an event come first, so one that has failed by chance does not wait behind
/// all hopeless ones.
const TAKE: &str = "DELETE FROM pg_temp.quorate_parked WHERE ctid = ANY (ARRAY(
        SELECT ctid FROM pg_temp.quorate_parked WHERE due <= $1 ORDER BY least(failures, 3), due LIMIT $2
    )) RETURNING *";
const LEFT: &str =
    "SELECT count(*) AS count, coalesce(min(since), 0) AS since FROM pg_temp.quorate_parked";
/// Whether the aggregate of a row in the outbox is not parked.
const IS_NOT_PARKED: &str = "NOT EXISTS (SELECT FROM pg_temp.quorate_parked AS parked
    WHERE parked.aggregate = concat(aggregatetype, '/', aggregateid))";
const VACUUM_EVERY: Duration = Duration::from_secs(60);

/// The parked aggregates of a connection.
#[derive(Default)]
pub(crate) struct Parking {
    /// When the table was created or last vacuumed. `None` while there is no table.
    cleaned_at: Mutex<Option<Instant>>,
}

impl Parking {
    fn has_table(&self) -> bool {
        self.cleaned_at.hold().is_some()
    }

    /// The SQL condition that leaves the events of parked aggregates out of a read.
    pub(crate) fn condition(&self) -> &'static str {
        if self.has_table() { IS_NOT_PARKED } else { "true" }
    }

    pub(crate) async fn add(
        &self,
        client: &Client,
        parked: &[Parked],
    ) -> Result<(), DatabaseError> {
        if !self.has_table() {
            client.batch_execute(CREATE).await?;
            *self.cleaned_at.hold() = Some(Instant::now());
        }

        let rows: Value = parked.iter().map(row_of).collect();
        client.execute(INSERT, &[&rows.to_string()]).await?;
        Ok(())
    }

    /// Removes up to `limit` aggregates that are due. Returns their names and histories, by the
    /// `seq` of their first events.
    pub(crate) async fn take(
        &self,
        client: &Client,
        now: Time,
        limit: usize,
    ) -> Result<BTreeMap<i64, (String, History)>, DatabaseError> {
        assert!(self.has_table(), "no aggregate is parked");
        let limit = i64::try_from(limit).unwrap_or(i64::MAX);
        let rows = client.query(TAKE, &[&now.0.cast_signed(), &limit]).await?;
        rows.iter()
            .map(|row| Ok((row.try_get("seq")?, (row.try_get("aggregate")?, history_of(row)?))))
            .collect()
    }

    /// Frees the space of removed rows. Returns how many aggregates are left, and when their oldest
    /// event was read.
    pub(crate) async fn clean_up(
        &self,
        client: &Client,
    ) -> Result<(usize, Option<Time>), DatabaseError> {
        let left = client.query_one(LEFT, &[]).await?;
        let count = number(&left, "count")? as usize;
        if count == 0 {
            client.batch_execute("DROP TABLE pg_temp.quorate_parked").await?;
            *self.cleaned_at.hold() = None;
            return Ok((0, None));
        }

        let needs_vacuum = self.cleaned_at.hold().is_some_and(|at| at.elapsed() >= VACUUM_EVERY);
        if needs_vacuum {
            client.batch_execute("VACUUM pg_temp.quorate_parked").await?;
            *self.cleaned_at.hold() = Some(Instant::now());
        }
        Ok((count, Some(Time(number(&left, "since")?))))
    }
}

/// The name of an aggregate in the table.
pub(crate) fn name_of(aggregate: &Aggregate) -> String {
    format!("{}/{}", aggregate.kind, aggregate.id)
}

fn row_of(Parked { aggregate, seq, due, history }: &Parked) -> Value {
    json!({
        "aggregate": name_of(aggregate),
        "seq": seq,
        "due": due.0,
        "since": history.since.0,
        "failures": history.failures,
        "failing_since": history.failing_since.0,
        "rejections": history.rejections,
        "published": history.published,
        "published_before_failures": history.published_before_failures,
    })
}

fn history_of(row: &Row) -> Result<History, DatabaseError> {
    Ok(History {
        since: Time(number(row, "since")?),
        failures: number(row, "failures")? as u32,
        failing_since: Time(number(row, "failing_since")?),
        rejections: number(row, "rejections")? as u32,
        published: number(row, "published")?,
        published_before_failures: number(row, "published_before_failures")?,
    })
}

fn number(row: &Row, column: &str) -> Result<u64, DatabaseError> {
    Ok(row.try_get::<_, i64>(column)?.unsigned_abs())
}
