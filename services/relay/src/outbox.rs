//! The outbox table.

use crate::parking::{Parking, name_of};
use crate::schedule::{Aggregate, Event, Format, Parked, Removal, Unparked};
use quorate_postgres::{DatabaseError, Server};
use quorate_tls::TlsOptions;
use quorate_types::Time;
use serde_json::json;
use std::fmt::Write;
use std::str::FromStr;
use std::time::Duration;
use tokio_postgres::{Client, Config, Row};

/// Creates the table for events, and those for dead letters and targets.
pub const OUTBOX_SQL: &str = include_str!("../sql/outbox.sql");
/// Creates the table in which a consumer remembers events.
pub const INBOX_SQL: &str = include_str!("../sql/inbox.sql");

/// The columns that a table must have.
const COLUMNS: [&str; 6] = ["id", "aggregatetype", "aggregateid", "type", "payload", "seq"];
const TRACE: &str = "traceparent";
/// The columns that are copied to a dead letter, besides the extra columns.
const COPIED: [&str; 5] = ["id", "aggregatetype", "aggregateid", "type", "payload"];
/// The columns that only a dead letter has.
const OWN: [&str; 2] = ["reason", "died_at"];
/// The types of columns in the table of dead letters, and whether these take everything that an
/// event can contain.
const TYPES: &str = "SELECT format_type(dead.atttypid, -1),
        (dead.atttypid, dead.atttypmod) IN ((event.atttypid, event.atttypmod), ('text'::regtype, -1))
    FROM unnest($3::text[]) WITH ORDINALITY AS copied (name, place)
    JOIN pg_attribute AS event ON event.attname = name AND event.attrelid = to_regclass($1::text)
    JOIN pg_attribute AS dead ON dead.attname = name AND dead.attrelid = to_regclass($2::text)
    ORDER BY place";
/// A response that takes longer will not come. If the server hangs, [`Server`] notices it earlier.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(40);
/// Counting stops here, because it costs as much as reading.
const WAITING_MAX: i64 = 100_000;

/// Whether a column has no meaning for the relay, so that receivers get it as a header.
pub(crate) fn is_header(column: &str) -> bool {
    column != TRACE && !COLUMNS.contains(&column)
}

fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// The name of a table, with or without its schema.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Table {
    /// As SQL, and the same for the tables of dead letters and targets.
    pub(crate) name: String,
    pub(crate) dead: String,
    targets: String,
}

impl FromStr for Table {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Table, &'static str> {
        let parts: Vec<&str> = name.split('.').collect();
        if parts.len() > 2 || parts.iter().any(|part| part.is_empty() || part.contains('\0')) {
            return Err("use NAME or SCHEMA.NAME");
        }
        let quoted = |name: &str| name.split('.').map(quoted).collect::<Vec<_>>().join(".");
        Ok(Table {
            name: quoted(name),
            dead: quoted(&format!("{name}_dead")),
            targets: quoted(&format!("{name}_targets")),
        })
    }
}

/// What the table still needs.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum SchemaProblem {
    #[error("there is no table {0}: create it, or use --setup")]
    NoTable(String),
    #[error("the table {table} has no column {column}{}", advice(.column))]
    NoColumn { table: String, column: &'static str },
    #[error(
        "the sequence of {0}.seq hands out numbers in blocks, which changes the order of events: set its CACHE to 1"
    )]
    CachedSequence(String),
    #[error("there is no table {0} for dead letters: create it, or use --setup")]
    NoDeadLetters(String),
    #[error("the table {0} has not all columns of an event")]
    IncompleteDeadLetters(String),
    #[error("the user may not delete published events: run GRANT SELECT, DELETE ON {0} TO ...")]
    NoPrivilege(String),
    #[error("there is no table {0}, in which relays save their targets: create it, or use --setup")]
    NoTargets(String),
    #[error(
        "the user may not save the relay's target: run GRANT SELECT, INSERT, DELETE ON {0} TO ..."
    )]
    NoTargetsPrivilege(String),
    #[error(
        "the user may not create the temporary table for blocked aggregates: run GRANT TEMPORARY ON DATABASE ... TO ..."
    )]
    NoTemporaryPrivilege,
    #[error("there is no replication slot {0}: use --setup to create it")]
    NoSlot(String),
    #[error(
        "the replication slot {0} is lost, and with it the unpublished events that the table no longer contains. To \
         continue without them, run SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE \
         slot_name IN ('{0}', '{0}_new'); DROP PUBLICATION {0}; and use --setup"
    )]
    LostSlot(String),
    #[error(
        "a replication slot needs the setting wal_level = logical, and it is {0}: run ALTER SYSTEM SET wal_level = \
         'logical', and restart PostgreSQL"
    )]
    WalLevel(String),
}

fn advice(column: &str) -> &'static str {
    match column {
        "seq" => ", which gives the events their order: use --setup to add it",
        _ => "",
    }
}

/// What [`Outbox::exchange`] did.
pub(crate) struct Exchange {
    pub(crate) removed: Vec<Removal>,
    /// Dead letters that the database refuses.
    pub(crate) unsaved: Vec<Removal>,
    pub(crate) read: Vec<Event>,
}

/// A connection for reading events.
pub(crate) struct Outbox {
    client: Client,
    server: Server,
    table: Table,
    has_trace: bool,
    /// The columns that become headers.
    headers: Vec<String>,
    /// What the payloads contain.
    format: Format,
    /// The SQL that saves a dead letter.
    save_dead: String,
    /// Only events with these types are read. Without any, all are.
    types: Vec<String>,
    /// Later events are not read.
    last: i64,
    parking: Parking,
}

impl Outbox {
    pub(crate) async fn open(
        config: &Config,
        tls: &TlsOptions,
        table: &Table,
        types: &[String],
    ) -> Result<Outbox, DatabaseError> {
        let client = quorate_postgres::connect(config, tls).await?;
        Ok(Outbox {
            client,
            server: Server::new(config.clone(), tls.clone()),
            table: table.clone(),
            has_trace: false,
            headers: Vec::new(),
            format: Format::default(),
            save_dead: String::new(),
            types: types.to_vec(),
            last: i64::MAX,
            parking: Parking::default(),
        })
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    pub(crate) fn server(&self) -> &Server {
        &self.server
    }

    /// As SQL.
    pub(crate) fn table_name(&self) -> &str {
        &self.table.name
    }

    /// As SQL.
    pub(crate) fn targets_table(&self) -> &str {
        &self.table.targets
    }

    pub(crate) fn format(&self) -> Format {
        self.format
    }

    /// Whether this relay publishes events of a type.
    pub(crate) fn selects(&self, kind: &str) -> bool {
        self.types.is_empty() || self.types.iter().any(|selected| selected == kind)
    }

    /// From now on, only the events are read that are in the table already.
    pub(crate) async fn stop_at_last(&mut self) -> Result<(), DatabaseError> {
        let last = format!("SELECT coalesce(max(seq), 0) FROM {}", self.table.name);
        self.last = self.client.query_one(&last, &[]).await?.try_get(0)?;
        Ok(())
    }

    async fn exists(&self, table: &str) -> Result<bool, DatabaseError> {
        Ok(self
            .client
            .query_one("SELECT to_regclass($1::text) IS NOT NULL", &[&table])
            .await?
            .get(0))
    }

    /// Whether the user has all of these privileges for a table.
    async fn may(&self, privileges: &[&str], table: &str) -> Result<bool, DatabaseError> {
        const MAY: &str = "SELECT bool_and(has_table_privilege($1::text, privilege)) FROM unnest($2::text[]) AS privilege";
        Ok(self.client.query_one(MAY, &[&table, &privileges]).await?.try_get(0)?)
    }

    async fn columns(&self) -> Result<Vec<String>, DatabaseError> {
        const COLUMNS: &str = "SELECT attname::text FROM pg_attribute
            WHERE attrelid = to_regclass($1::text) AND attnum > 0 AND NOT attisdropped";
        let rows = self.client.query(COLUMNS, &[&self.table.name]).await?;
        Ok(rows.iter().map(|row| row.get(0)).collect())
    }

    /// Creates missing tables, and adds the column that the order needs.
    pub(crate) async fn set_up(&self) -> Result<(), DatabaseError> {
        let Table { name, dead, targets } = &self.table;
        // Several relays can start at once.
        let tables = format!(
            "SELECT pg_advisory_xact_lock(hashtextextended('quorate service relay', 0)); {OUTBOX_SQL}"
        )
        .replace("EXISTS outbox_targets (", &format!("EXISTS {targets} ("))
        .replace("EXISTS outbox_dead (", &format!("EXISTS {dead} ("))
        .replace("EXISTS outbox (", &format!("EXISTS {name} ("));
        self.client.batch_execute(&tables).await?;
        if !self.columns().await?.iter().any(|column| column == "seq") {
            let add = format!(
                "ALTER TABLE {name} ADD COLUMN IF NOT EXISTS seq bigint GENERATED ALWAYS AS IDENTITY UNIQUE"
            );
            self.client.batch_execute(&add).await?;
        }
        Ok(())
    }

    /// Checks that events can be read in order.
    pub(crate) async fn check(
        &mut self,
        needs_dead_letters: bool,
    ) -> Result<Option<SchemaProblem>, DatabaseError> {
        const CACHE: &str = "SELECT seqcache FROM pg_sequence
            WHERE seqrelid = pg_get_serial_sequence($1::text, 'seq')::regclass AND seqcache > 1";
        let Table { name, dead, targets } = self.table.clone();

        let columns = self.columns().await?;
        if columns.is_empty() {
            return Ok(Some(SchemaProblem::NoTable(name)));
        }
        if let Some(column) =
            COLUMNS.into_iter().find(|column| !columns.iter().any(|found| found == column))
        {
            return Ok(Some(SchemaProblem::NoColumn { table: name, column }));
        }
        // A cached sequence hands out numbers in blocks, which changes the order of events.
        if self.client.query_opt(CACHE, &[&name]).await?.is_some() {
            return Ok(Some(SchemaProblem::CachedSequence(name)));
        }

        if !self.may(&["DELETE"], &name).await? {
            return Ok(Some(SchemaProblem::NoPrivilege(name)));
        }
        let may_park = "SELECT has_database_privilege(current_database(), 'TEMPORARY')";
        if !self.client.query_one(may_park, &[]).await?.try_get::<_, bool>(0)? {
            return Ok(Some(SchemaProblem::NoTemporaryPrivilege));
        }

        if !self.exists(&targets).await? {
            return Ok(Some(SchemaProblem::NoTargets(targets)));
        }
        if !self.may(&["SELECT", "INSERT", "DELETE"], &targets).await? {
            return Ok(Some(SchemaProblem::NoTargetsPrivilege(targets)));
        }

        self.has_trace = columns.iter().any(|column| column == TRACE);
        self.headers = columns.into_iter().filter(|column| is_header(column)).collect();
        self.format = self.payload_format().await?;

        if needs_dead_letters {
            if !self.exists(&dead).await? {
                return Ok(Some(SchemaProblem::NoDeadLetters(dead)));
            }
            match self.fit_dead_letters().await? {
                Some(save) => self.save_dead = save,
                None => return Ok(Some(SchemaProblem::IncompleteDeadLetters(dead))),
            }
        }
        Ok(None)
    }

    async fn payload_format(&self) -> Result<Format, DatabaseError> {
        const TYPE: &str = "SELECT atttypid::regtype::text FROM pg_attribute
            WHERE attrelid = to_regclass($1::text) AND attname = 'payload'";
        let kind: String = self.client.query_one(TYPE, &[&self.table.name]).await?.try_get(0)?;
        Ok(match kind.as_str() {
            "json" | "jsonb" => Format::Json,
            "bytea" => Format::Bytes,
            _ => Format::Text,
        })
    }

    /// The columns that a dead letter keeps. Adds those that its table lacks.
    async fn copied(&self) -> Result<Vec<String>, DatabaseError> {
        let mut copied: Vec<String> = COPIED.map(str::to_owned).into();
        let trace = self.has_trace.then(|| TRACE.to_owned());
        for column in
            trace.iter().chain(&self.headers).filter(|column| !OWN.contains(&column.as_str()))
        {
            let add = format!(
                "ALTER TABLE {} ADD COLUMN IF NOT EXISTS {} text",
                self.table.dead,
                quoted(column)
            );
            let has_column = "SELECT FROM pg_attribute
                WHERE attrelid = to_regclass($1::text) AND attname = $2 AND NOT attisdropped";
            let found = self.client.query_opt(has_column, &[&self.table.dead, column]).await?;
            if found.is_none()
                && let Err(error) = self.client.batch_execute(&add).await
            {
                tracing::warn!(%error, "dead letters lose the column {column}. Please run: {add}");
                continue;
            }
            copied.push(column.clone());
        }
        Ok(copied)
    }

    /// Makes sure that the table of dead letters takes all events, whatever types the service has
    /// chosen for its outbox. Returns the SQL that saves a dead letter, or `None` if columns are
    /// missing.
    async fn fit_dead_letters(&self) -> Result<Option<String>, DatabaseError> {
        let Table { name, dead, .. } = &self.table;
        let copied = self.copied().await?;
        let rows = self.client.query(TYPES, &[name, dead, &copied]).await?;
        if rows.len() < copied.len() {
            return Ok(None);
        }
        let mut columns = String::new();
        let mut values = String::new();
        for (column, row) in copied.iter().zip(&rows) {
            let name = quoted(column);
            let mut kind: String = row.try_get(0)?;
            let fits: bool = row.try_get(1)?;
            if !fits {
                let change = format!("ALTER TABLE {dead} ALTER COLUMN {name} TYPE text");
                match self.client.batch_execute(&change).await {
                    Ok(()) => kind = "text".to_owned(),
                    Err(error) => {
                        tracing::warn!(%error, "some events cannot become dead letters. Please run: {change}");
                    }
                }
            }
            let key = column.replace('\'', "''");
            write!(columns, "{name}, ").expect("a string takes everything");
            write!(values, "($1::text::json ->> '{key}')::{kind}, ")
                .expect("a string takes everything");
        }
        Ok(Some(format!(
            "INSERT INTO {dead} ({columns} reason) VALUES ({values} $2)
             ON CONFLICT (id) DO UPDATE SET reason = excluded.reason, died_at = now()"
        )))
    }

    /// Tries to become the only relay of its events. It stays so until the connection ends. Relays
    /// for different types share the lock of the table, and each has the locks of its types.
    pub(crate) async fn lock(&self) -> Result<bool, DatabaseError> {
        const LOCK: &str = "WITH outbox AS (SELECT to_regclass($1::text)::oid::bigint AS id)
            SELECT CASE WHEN cardinality($2::text[]) = 0 THEN pg_try_advisory_lock(hashtextextended('quorate service relay', id))
            ELSE pg_try_advisory_lock_shared(hashtextextended('quorate service relay', id))
                AND (SELECT bool_and(pg_try_advisory_lock(hashtextextended('quorate service relay of ' || kind, id)))
                     FROM unnest($2::text[]) AS kind) END FROM outbox";
        let is_locked: bool =
            self.client.query_one(LOCK, &[&self.table.name, &self.types]).await?.get(0);
        if !is_locked && !self.types.is_empty() {
            // Otherwise, two relays could each keep a lock that the other one needs.
            self.client.batch_execute("SELECT pg_advisory_unlock_all()").await?;
        }
        Ok(is_locked)
    }

    /// Deletes published events, and moves dead letters. Then reads up to `limit` committed events,
    /// except those of `busy` and parked aggregates.
    pub(crate) async fn exchange(
        &self,
        removals: Vec<Removal>,
        busy: &str,
        limit: usize,
    ) -> Result<Exchange, DatabaseError> {
        let exchange = async {
            let (removed, unsaved) = self.remove(removals).await?;
            let read = if limit == 0 { Vec::new() } else { self.read(busy, limit).await? };
            Ok::<_, DatabaseError>(Exchange { removed, unsaved, read })
        };
        self.server.in_time(TIMEOUT, exchange).await
    }

    /// Returns what has left the table, and the dead letters that could not be saved, so that their
    /// events are still there.
    async fn remove(
        &self,
        removals: Vec<Removal>,
    ) -> Result<(Vec<Removal>, Vec<Removal>), DatabaseError> {
        let mut removed = Vec::with_capacity(removals.len());
        let mut unsaved = Vec::new();
        for removal in removals {
            match self.save_dead(&removal).await {
                Err(DatabaseError::Refused(error)) => {
                    let event = &removal.event.id;
                    tracing::error!(
                        event,
                        error,
                        "a dead letter cannot be saved; its aggregate has to wait"
                    );
                    unsaved.push(removal);
                }
                saved => {
                    saved?;
                    removed.push(removal);
                }
            }
        }
        if !removed.is_empty() {
            let seqs: Vec<i64> = removed.iter().map(|removal| removal.event.seq).collect();
            let delete = format!("DELETE FROM {} WHERE seq = ANY ($1::bigint[])", self.table.name);
            self.client.execute(&delete, &[&seqs]).await?;
        }
        Ok((removed, unsaved))
    }

    /// Does nothing if the event was published.
    async fn save_dead(&self, Removal { event, reason }: &Removal) -> Result<(), DatabaseError> {
        let Some(reason) = reason else { return Ok(()) };
        // Not copied from the outbox: if the relay reads the log, the service may have deleted the
        // event.
        let mut columns = json!({
            "id": event.id,
            "aggregatetype": event.aggregate.kind,
            "aggregateid": event.aggregate.id,
            "type": event.kind,
            "payload": event.payload,
            TRACE: event.traceparent,
        });
        event.headers.iter().for_each(|(name, value)| columns[name] = value.as_str().into());
        let reason = reason.replace('\0', "");
        self.client.execute(&self.save_dead, &[&columns.to_string(), &reason]).await?;
        Ok(())
    }

    /// Leaves the events of these aggregates out of all reads, until [`Outbox::unpark`] returns
    /// them.
    pub(crate) async fn park(&self, parked: &[Parked]) -> Result<(), DatabaseError> {
        if parked.is_empty() {
            return Ok(());
        }
        self.server.in_time(TIMEOUT, self.parking.add(&self.client, parked)).await
    }

    /// Returns up to `limit` parked aggregates that are due. One whose event was deleted is no
    /// longer blocked.
    pub(crate) async fn unpark(&self, now: Time, limit: usize) -> Result<Unparked, DatabaseError> {
        let unpark = async {
            let histories = self.parking.take(&self.client, now, limit).await?;
            let (left, left_since) = self.parking.clean_up(&self.client).await?;

            let seqs: Vec<i64> = histories.keys().copied().collect();
            let read = format!("{} WHERE seq = ANY ($1::bigint[])", self.select());
            let mut events = Vec::new();
            for row in self.client.query(&read, &[&seqs]).await? {
                let event = self.event(&row)?;
                let (name, history) = &histories[&event.seq];
                // An operator may have given it another aggregate. Then the usual reads find it.
                if *name == name_of(&event.aggregate) {
                    events.push((event, *history));
                }
            }
            Ok::<_, DatabaseError>(Unparked { events, left, left_since })
        };
        self.server.in_time(TIMEOUT, unpark).await
    }

    /// The beginning of a query whose rows [`Outbox::event`] understands.
    fn select(&self) -> String {
        let trace = if self.has_trace { "traceparent::text" } else { "NULL::text" };
        let headers: Vec<String> =
            self.headers.iter().map(|name| format!("{}::text", quoted(name))).collect();
        let headers = headers.join(", ");
        format!(
            "SELECT seq, id::text, coalesce(aggregatetype::text, ''), coalesce(aggregateid::text, ''),
                 coalesce(type::text, ''), payload::text, {trace}, ARRAY[{headers}]::text[]
             FROM {}",
            self.table.name
        )
    }

    async fn read(&self, busy: &str, limit: usize) -> Result<Vec<Event>, DatabaseError> {
        // The keys of a JSON object are sorted, so a row costs little, however many aggregates are
        // busy.
        let read = format!(
            "{} WHERE NOT (SELECT $1::text::jsonb) ? concat(aggregatetype, '/', aggregateid) AND {}
             AND seq <= $3 AND (cardinality($4::text[]) = 0 OR type::text = ANY ($4)) ORDER BY seq LIMIT $2",
            self.select(),
            self.parking.condition()
        );
        let limit = i64::try_from(limit).unwrap_or(i64::MAX);
        let rows = self.client.query(&read, &[&busy, &limit, &self.last, &self.types]).await?;
        rows.iter().map(|row| self.event(row)).collect()
    }

    fn event(&self, row: &Row) -> Result<Event, DatabaseError> {
        let values: Vec<Option<String>> = row.try_get(7)?;
        let headers = self
            .headers
            .iter()
            .zip(values)
            .filter_map(|(name, value)| Some((name.clone(), value?)));
        Ok(Event {
            seq: row.try_get(0)?,
            id: row.try_get(1)?,
            aggregate: Aggregate { kind: row.try_get(2)?, id: row.try_get(3)? },
            kind: row.try_get(4)?,
            payload: row.try_get(5)?,
            format: self.format,
            traceparent: row.try_get(6)?,
            headers: headers.collect(),
        })
    }

    /// How many events are in the table, at most [`WAITING_MAX`]. Other types count, too: if no
    /// relay takes them, the table grows.
    pub(crate) async fn waiting(&self) -> Result<u64, DatabaseError> {
        let count = format!(
            "SELECT count(*) FROM (SELECT FROM {} LIMIT {WAITING_MAX}) AS event",
            self.table.name
        );
        Ok(self.client.query_one(&count, &[]).await?.get::<_, i64>(0).unsigned_abs())
    }
}

/// The busy aggregates for [`Outbox::exchange`], as the keys of a JSON object.
pub(crate) fn busy_keys<'a>(aggregates: impl Iterator<Item = &'a Aggregate>) -> String {
    let mut text = "{".to_owned();
    for Aggregate { kind, id } in aggregates {
        let comma = if text.len() > 1 { "," } else { "" };
        let key = serde_json::Value::from(format!("{kind}/{id}"));
        write!(text, "{comma}{key}:0").expect("a string takes everything");
    }
    text + "}"
}

#[cfg(test)]
mod tests {
    use super::{Aggregate, Table, busy_keys};

    #[test]
    fn names_are_quoted() {
        let check = |text: &str, expect: Option<(&str, &str)>| {
            let table = text.parse::<Table>().ok().map(|table| (table.name, table.dead));
            assert_eq!(
                table,
                expect.map(|(name, dead)| (name.to_owned(), dead.to_owned())),
                "{text}"
            );
        };
        check("outbox", Some(("\"outbox\"", "\"outbox_dead\"")));
        check("app.Events", Some(("\"app\".\"Events\"", "\"app\".\"Events_dead\"")));
        check(
            "a\"; DROP TABLE b",
            Some(("\"a\"\"; DROP TABLE b\"", "\"a\"\"; DROP TABLE b_dead\"")),
        );
        check("a.b.c", None);
        check("a.", None);
        check("", None);
    }

    #[test]
    fn busy_aggregates_are_keys() {
        let aggregate = |id: &str| Aggregate { kind: "order".to_owned(), id: id.to_owned() };
        assert_eq!(busy_keys([].iter()), "{}");
        assert_eq!(
            busy_keys([aggregate("1"), aggregate("\"")].iter()),
            r#"{"order/1":0,"order/\"":0}"#
        );
    }
}
