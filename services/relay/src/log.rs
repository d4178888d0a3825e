//! Reads events from PostgreSQL's write-ahead log, through a replication slot.
//!
//! The slot remembers how far the events were published, and PostgreSQL keeps the log from there
//! on. It moves only after all events up to there were published. **Invariant:** an event that was
//! inserted after the slot was created is in the log until it was published.

use crate::outbox::{self, Exchange, Outbox, SchemaProblem};
use crate::pgoutput::{Lsn, Message, Parser};
use crate::schedule::{Event, Removal};
use quorate_postgres::DatabaseError;
use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

/// The log is read in steps, so that each one ends soon.
const STEP_LEN_BYTES: u64 = 64 << 20;
/// A new slot waits for running transactions, and a large transaction takes long to decode.
const RESPONSE_TIMEOUT: &str = "SET statement_timeout = '10min'";
pub(crate) const TIMEOUT: Duration = Duration::from_secs(11 * 60);
/// The messages around the events of a transaction: relation, begin and commit.
const FRAME: usize = 3;
/// Until the events that were in the table before are published, the slot has this at the end of
/// its name.
const NEW: &str = "_new";

const PEEK: &str = "SELECT number, data FROM pg_logical_slot_peek_binary_changes(
        $1::text::name, $2::text::pg_lsn, $3, 'proto_version', '1', 'publication_names', $1::text
    ) WITH ORDINALITY AS change (lsn, xid, data, number)
    WHERE number > $4 OR get_byte(data, 0) = 82 ORDER BY number LIMIT $5";
const ADVANCE: &str = "SELECT pg_replication_slot_advance($1, $2::text::pg_lsn)";
/// Where the slot is, and where the log ends, in bytes.
const PLACES: &str =
    "SELECT (confirmed_flush_lsn - '0/0')::bigint, (pg_current_wal_flush_lsn() - '0/0')::bigint
    FROM pg_replication_slots WHERE slot_name = $1";
const RETAINED: &str = "SELECT (pg_current_wal_flush_lsn() - restart_lsn)::bigint
    FROM pg_replication_slots WHERE slot_name = $1";
/// Whether there is a slot, whether PostgreSQL has invalidated it, and whether a relay has used one
/// before. A failover or a restore loses the slot, but keeps the publication and its comment.
const SLOTS: &str = "SELECT count(*) > 0, coalesce(bool_or(to_jsonb(slot) ->> 'wal_status' = 'lost'), false),
        EXISTS (SELECT FROM pg_publication WHERE pubname = $1 AND obj_description(oid, 'pg_publication') ~ 'quorate service relay')
    FROM pg_replication_slots AS slot WHERE slot_name IN ($1, $2)";

/// The name of a replication slot, and of the publication that says which table it contains.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Slot(String);

impl FromStr for Slot {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Slot, &'static str> {
        let is_valid =
            |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
        // PostgreSQL's limit is 63.
        if name.is_empty() || name.len() + NEW.len() > 63 || !name.bytes().all(is_valid) {
            return Err("use up to 59 lowercase letters, digits and underscores");
        }
        Ok(Slot(name.to_owned()))
    }
}

impl Slot {
    pub(crate) fn name(&self) -> &str {
        &self.0
    }

    fn unfinished(&self) -> String {
        format!("{}{NEW}", self.0)
    }
}

/// Events from a slot.
pub(crate) struct Log {
    outbox: Arc<Outbox>,
    slot: String,
    position: Mutex<Position>,
}

#[derive(Default)]
struct Position {
    /// Where the slot is.
    at: Lsn,
    /// Messages of the first transaction after `at` whose events were published, if it is so large
    /// that it is read in parts.
    skipped: i64,
    /// The ends of transactions that were read.
    ends: Vec<Lsn>,
    /// Events that were read, by their number, with the ends of their transactions.
    unpublished: BTreeMap<i64, Lsn>,
}

impl Position {
    /// The last transaction up to which everything was published.
    fn published(&self) -> Option<Lsn> {
        let first = self.unpublished.values().min();
        self.ends
            .iter()
            .copied()
            .filter(|end| *end > self.at && first.is_none_or(|first| end < first))
            .max()
    }
}

/// Checks that there is a slot. Creates one with `set_up`, which is not complete until
/// [`complete`].
pub(crate) async fn check(
    outbox: &Outbox,
    slot: &Slot,
    set_up: bool,
) -> Result<Result<(), SchemaProblem>, DatabaseError> {
    let client = outbox.client();
    let level: String =
        client.query_one("SELECT current_setting('wal_level')", &[]).await?.try_get(0)?;
    if level != "logical" {
        return Ok(Err(SchemaProblem::WalLevel(level)));
    }
    let slots = client.query_one(SLOTS, &[&slot.0, &slot.unfinished()]).await?;
    let has_slot: bool = slots.try_get(0)?;
    let is_invalid: bool = slots.try_get(1)?;
    let had_slot: bool = slots.try_get(2)?;
    if is_invalid || (had_slot && !has_slot) {
        return Ok(Err(SchemaProblem::LostSlot(slot.0.clone())));
    }
    if has_slot {
        return Ok(Ok(()));
    }
    if !set_up {
        return Ok(Err(SchemaProblem::NoSlot(slot.0.clone())));
    }
    client.batch_execute(RESPONSE_TIMEOUT).await?;
    let has_publication = "SELECT FROM pg_publication WHERE pubname = $1";
    if client.query_opt(has_publication, &[&slot.0]).await?.is_none() {
        let table = outbox.table_name();
        let create =
            format!("CREATE PUBLICATION {} FOR TABLE {table} WITH (publish = 'insert')", slot.0);
        client.batch_execute(&create).await?;
    }
    client
        .query_one(
            "SELECT pg_create_logical_replication_slot($1, 'pgoutput')",
            &[&slot.unfinished()],
        )
        .await?;
    Ok(Ok(()))
}

async fn exists(outbox: &Outbox, slot: &str) -> Result<bool, DatabaseError> {
    let exists = "SELECT FROM pg_replication_slots WHERE slot_name = $1";
    Ok(outbox.client().query_opt(exists, &[&slot]).await?.is_some())
}

/// Whether events can be in the table that the log does not contain.
pub(crate) async fn is_new(outbox: &Outbox, slot: &Slot) -> Result<bool, DatabaseError> {
    Ok(!exists(outbox, &slot.0).await?)
}

/// All events that were in the table when the slot was created have been published.
pub(crate) async fn complete(outbox: &Outbox, slot: &Slot) -> Result<(), DatabaseError> {
    let copy = "SELECT pg_copy_logical_replication_slot($1, $2)";
    outbox.client().query_one(copy, &[&slot.unfinished(), &slot.0]).await?;
    Ok(())
}

impl Log {
    pub(crate) async fn open(outbox: Arc<Outbox>, slot: &Slot) -> Result<Log, DatabaseError> {
        outbox.client().batch_execute(RESPONSE_TIMEOUT).await?;
        // It is there if the last relay died at the wrong moment.
        if exists(&outbox, &slot.unfinished()).await? {
            outbox
                .client()
                .query_one("SELECT pg_drop_replication_slot($1)", &[&slot.unfinished()])
                .await?;
        }
        let comment = format!(
            "COMMENT ON PUBLICATION \"{}\" IS 'quorate service relay has a slot for this'",
            slot.0
        );
        if let Err(error) = outbox.client().batch_execute(&comment).await {
            tracing::warn!(%error, "--setup may replace a lost slot without an alarm. Please run: {comment}");
        }
        let log = Log { outbox, slot: slot.0.clone(), position: Mutex::default() };
        log.position.lock().await.at = log.places().await?.0;
        Ok(log)
    }

    /// Where the slot is, and where the log ends.
    async fn places(&self) -> Result<(Lsn, Lsn), DatabaseError> {
        let row = self.outbox.client().query_one(PLACES, &[&self.slot]).await?;
        let place = |at| Ok::<_, DatabaseError>(Lsn(row.try_get::<_, i64>(at)?.unsigned_abs()));
        Ok((place(0)?, place(1)?))
    }

    /// How much of the log PostgreSQL keeps for the slot, in bytes.
    pub(crate) async fn retained(&self) -> Result<u64, DatabaseError> {
        let retained = async { self.outbox.client().query_one(RETAINED, &[&self.slot]).await };
        let row = self.outbox.server().in_time(outbox::TIMEOUT, retained).await?;
        Ok(row.try_get::<_, i64>(0)?.unsigned_abs())
    }

    /// Remembers which events were published. If these are all that were read, reads about `limit`
    /// others.
    pub(crate) async fn exchange(
        &self,
        removals: Vec<Removal>,
        limit: usize,
    ) -> Result<Exchange, DatabaseError> {
        let exchange = self.outbox.exchange(removals, "", 0).await?;
        let mut position = self.position.lock().await;
        for removal in &exchange.removed {
            position.unpublished.remove(&removal.event.seq);
        }
        if !position.unpublished.is_empty() && limit > 0 {
            return Ok(exchange);
        }
        let read = self.outbox.server().in_time(TIMEOUT, self.read(&mut position, limit)).await?;
        Ok(Exchange { read, ..exchange })
    }

    async fn read(
        &self,
        position: &mut Position,
        limit: usize,
    ) -> Result<Vec<Event>, DatabaseError> {
        loop {
            if let Some(end) = position.published() {
                self.outbox.client().query_one(ADVANCE, &[&self.slot, &text(end)]).await?;
                position.at = end;
                position.skipped = 0;
            }
            let (_, end) = self.places().await?;
            if limit == 0 || end <= position.at {
                return Ok(Vec::new());
            }
            let (events, has_more) = self.step(position, end, limit).await?;
            if !events.is_empty() || !has_more {
                return Ok(events);
            }
        }
    }

    /// Reads the next part of the log, which ends at `end`. Returns whether there is more.
    async fn step(
        &self,
        position: &mut Position,
        end: Lsn,
        limit: usize,
    ) -> Result<(Vec<Event>, bool), DatabaseError> {
        position.ends.clear();
        let until = end.min(Lsn(position.at.0 + STEP_LEN_BYTES));
        let rows_max = i64::try_from(limit + FRAME).unwrap_or(i64::MAX);
        let changes_max = i32::try_from(position.skipped + rows_max).unwrap_or(i32::MAX);
        let parameters: [&(dyn tokio_postgres::types::ToSql + Sync); 5] =
            [&self.slot, &text(until), &changes_max, &position.skipped, &rows_max];
        let rows = self.outbox.client().query(PEEK, &parameters).await?;

        let invalid =
            || DatabaseError::Refused(format!("the slot {} has an unknown format", self.slot));
        let mut parser = Parser::default();
        let mut events = Vec::new();
        let mut open = Vec::new();
        let mut last = 0;
        for row in &rows {
            last = row.try_get(0)?;
            match parser.read(row.try_get(1)?).ok_or_else(invalid)? {
                Message::Event(event) if self.outbox.selects(&event.kind) => {
                    open.push(Event { format: self.outbox.format(), ..event });
                }
                Message::Commit(end) => {
                    position.ends.push(end);
                    position.unpublished.extend(open.iter().map(|event| (event.seq, end)));
                    events.append(&mut open);
                }
                Message::Event(_) | Message::Other => {}
            }
        }

        // If a limit has cut the result, only the transactions that end in it count as read.
        let is_complete = (rows.len() as i64) < rows_max && last < i64::from(changes_max);
        if is_complete {
            position.ends.push(until);
        } else if position.ends.is_empty() {
            // A large transaction: this is a part of it.
            tracing::debug!(messages = last, "reading a large transaction in parts");
            position.skipped = last;
            position.unpublished.extend(open.iter().map(|event| (event.seq, Lsn(u64::MAX))));
            events = open;
        }
        Ok((events, !is_complete || until < end))
    }
}

fn text(Lsn(place): Lsn) -> String {
    format!("{:X}/{:X}", place >> 32, place & u64::from(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::{Lsn, Position, Slot};

    #[test]
    fn the_slot_moves_up_to_the_first_unpublished_event() {
        let check = |unpublished: &[(i64, u64)], expect: Option<u64>| {
            let position = Position {
                at: Lsn(10),
                skipped: 0,
                ends: vec![Lsn(20), Lsn(30), Lsn(40)],
                unpublished: unpublished.iter().map(|(seq, end)| (*seq, Lsn(*end))).collect(),
            };
            assert_eq!(position.published(), expect.map(Lsn), "{unpublished:?}");
        };
        check(&[], Some(40));
        check(&[(1, 40)], Some(30));
        check(&[(1, 40), (2, 20)], None);
    }

    #[test]
    fn names_are_those_that_postgresql_allows() {
        assert!("outbox_2".parse::<Slot>().is_ok() && "a".repeat(59).parse::<Slot>().is_ok());
        assert!(["", "a-b", "A", "a b"].iter().all(|name| name.parse::<Slot>().is_err()));
        assert!("a".repeat(60).parse::<Slot>().is_err());
    }
}
