//! Remembers where each type of event goes.
//!
//! **Problem.** A relay deletes what it has published, so two relays with different targets would
//! each get some of the events. A lock does not prevent this, because it ends with its relay.
//! **Idea.** A relay saves its route in a table before it reads anything, and is refused if the
//! route conflicts with a saved one.
//!
//! **Invariant.** Each type has one target, until an operator changes it. A relay never moves a
//! slot past the events of another relay.

use crate::log::Slot;
use crate::outbox::Outbox;
use crate::target::TargetId;
use quorate_postgres::DatabaseError;

/// The type in the route of a relay that publishes all types.
const ALL_TYPES: &str = "";

/// Why a relay may not publish its events. Nothing was changed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RouteConflict {
    #[error(
        "{} go to {saved}, and this relay would take them away to {own}. It has published nothing there. For several \
         receivers, publish to one stream or topic, and run `quorate service consume` for each receiver. To divide the \
         events, give each relay its own --type. To replace the old target, run this command once with --retarget",
        events_of(.kind)
    )]
    Target { kind: String, saved: String, own: String },
    #[error(
        "{} are read through the replication slot {slot}, and this relay would skip them. Give it a slot of its own \
         with --slot NAME --setup",
        events_of(.kind)
    )]
    Slot { kind: String, slot: String },
}

fn events_of(kind: &str) -> String {
    match kind {
        ALL_TYPES => "the events of this outbox".to_owned(),
        kind => format!("events of type {kind}"),
    }
}

/// A row of the table.
struct SavedRoute {
    kind: String,
    slot: String,
    target: String,
}

/// Which events a relay publishes, where it reads them, and where it sends them.
pub(crate) struct Route<'a> {
    /// At least one.
    types: Vec<&'a str>,
    /// Empty if the relay reads the table.
    slot: &'a str,
    target: &'a TargetId,
}

impl<'a> Route<'a> {
    /// Without `types`, the route is for all of them.
    pub(crate) fn new(
        types: &'a [String],
        slot: Option<&'a Slot>,
        target: &'a TargetId,
    ) -> Route<'a> {
        let types = if types.is_empty() {
            vec![ALL_TYPES]
        } else {
            types.iter().map(String::as_str).collect()
        };
        Route { types, slot: slot.map_or("", Slot::name), target }
    }

    /// Saves the route, unless it conflicts with a saved one.
    pub(crate) async fn claim(
        &self,
        outbox: &Outbox,
    ) -> Result<Result<(), RouteConflict>, DatabaseError> {
        begin(outbox).await?;
        self.commit(outbox).await
    }

    /// Saves the route instead of those that its types had.
    pub(crate) async fn replace(
        &self,
        outbox: &Outbox,
    ) -> Result<Result<(), RouteConflict>, DatabaseError> {
        begin(outbox).await?;
        let delete = format!("DELETE FROM {} WHERE $1 OR type = ANY ($2)", outbox.targets_table());
        outbox.client().execute(&delete, &[&self.includes(ALL_TYPES), &self.types]).await?;

        // With rows of their own, these types no longer follow a route for all types.
        self.insert(outbox).await?;
        self.commit(outbox).await
    }

    /// Adds the route and commits, or rolls back after a conflict.
    async fn commit(&self, outbox: &Outbox) -> Result<Result<(), RouteConflict>, DatabaseError> {
        let client = outbox.client();
        if let Some(conflict) = self.conflict(&saved_routes(outbox).await?) {
            client.batch_execute("ROLLBACK").await?;
            return Ok(Err(conflict));
        }

        self.insert(outbox).await?;
        client.batch_execute("COMMIT").await?;
        Ok(Ok(()))
    }

    /// Adds the rows that are missing.
    async fn insert(&self, outbox: &Outbox) -> Result<(), DatabaseError> {
        let insert = format!(
            "INSERT INTO {} (type, slot, target) SELECT unnest($1::text[]), $2, $3 ON CONFLICT DO NOTHING",
            outbox.targets_table()
        );
        outbox
            .client()
            .execute(&insert, &[&self.types, &self.slot, &self.target.to_string()])
            .await?;
        Ok(())
    }

    fn includes(&self, kind: &str) -> bool {
        self.types.contains(&ALL_TYPES) || self.types.contains(&kind)
    }

    fn conflict(&self, saved: &[SavedRoute]) -> Option<RouteConflict> {
        // The route for all types applies only to those without a route of their own.
        let has_new_type =
            self.types.iter().any(|kind| saved.iter().all(|route| route.kind != *kind));
        let overlaps = |route: &SavedRoute| {
            self.includes(&route.kind) || (route.kind == ALL_TYPES && has_new_type)
        };
        if let Some(route) =
            saved.iter().find(|route| overlaps(route) && !self.target.matches(&route.target))
        {
            return Some(RouteConflict::Target {
                kind: route.kind.clone(),
                saved: route.target.clone(),
                own: self.target.to_string(),
            });
        }

        // A slot has one position for all types, so a relay also moves it past the events that it
        // does not publish.
        let shares_slot = |route: &SavedRoute| !self.slot.is_empty() && route.slot == self.slot;
        let skipped =
            saved.iter().find(|route| shares_slot(route) && !self.includes(&route.kind))?;
        Some(RouteConflict::Slot { kind: skipped.kind.clone(), slot: skipped.slot.clone() })
    }
}

/// Begins a transaction. Relays that start at the same time take turns, so each one sees the routes
/// of the others.
async fn begin(outbox: &Outbox) -> Result<(), DatabaseError> {
    let begin = format!("BEGIN; LOCK TABLE {} IN EXCLUSIVE MODE", outbox.targets_table());
    Ok(outbox.client().batch_execute(&begin).await?)
}

async fn saved_routes(outbox: &Outbox) -> Result<Vec<SavedRoute>, DatabaseError> {
    let select =
        format!("SELECT type, slot, target FROM {} ORDER BY type, slot", outbox.targets_table());
    let rows = outbox.client().query(&select, &[]).await?;
    rows.iter()
        .map(|row| {
            Ok(SavedRoute { kind: row.try_get(0)?, slot: row.try_get(1)?, target: row.try_get(2)? })
        })
        .collect()
}
