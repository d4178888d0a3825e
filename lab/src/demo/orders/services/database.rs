//! The books of a service in PostgreSQL. Each effect is in one transaction with the row that makes
//! it happen once.

use super::{Books, Role};
use quorate_command::failure::Failure;
use quorate_idempotency::{Begun, Response};
use quorate_postgres::{DatabaseError, OPERATIONS_SQL, Pool, begin_operation, in_time};
use quorate_saga::Operation;
use quorate_tls::TlsOptions;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio_postgres::Config;
use tokio_postgres::types::{ToSql, Type};

/// For each of the services. A database usually allows 100 connections in all.
const CONNECTIONS_MAX: usize = 12;
/// How long a request waits for a connection. If it waited longer, its caller would give up while
/// the database works for it.
const TIMEOUT: Duration = Duration::from_secs(1);
const EFFECTS: &str = "CREATE TABLE effect (customer_order text NOT NULL, operation text NOT NULL);
    CREATE INDEX ON effect (customer_order)";
/// Only what was done can be undone.
const INSERT: &str = "INSERT INTO effect SELECT $1, $2
    WHERE $2 = 'action' OR EXISTS (SELECT FROM effect WHERE customer_order = $1)";
const COUNT: &str =
    "SELECT customer_order, count(*) FROM effect WHERE operation = $1 GROUP BY customer_order";

pub(super) struct Database {
    pool: Pool,
}

impl Database {
    /// Creates the tables of a service in a schema of its own.
    pub(super) async fn open(config: &Config, role: Role) -> Result<Database, Failure> {
        let schema = format!("quorate_demo_{role:?}").to_lowercase();
        let mut config = config.clone();
        config.options(format!("-c search_path={schema}"));
        let pool = Pool::new(config, TlsOptions::default(), CONNECTIONS_MAX);
        let create = format!(
            "DROP SCHEMA IF EXISTS {schema} CASCADE; CREATE SCHEMA {schema}; {OPERATIONS_SQL}; {EFFECTS}"
        );
        let client = pool.client().await.map_err(|error| Failure::new(error.to_string()))?;
        let created = client.batch_execute(&create).await.map_err(DatabaseError::from);
        drop(client);
        created.map_err(|error| Failure::new(error.to_string()))?;
        Ok(Database { pool })
    }

    /// The response, and whether the request was repeated.
    pub(super) async fn on_request(
        &self,
        role: Role,
        order: &str,
        run: &str,
        operation: &str,
        refusals: &str,
    ) -> ((u16, Value), bool) {
        let operation =
            if operation == "action" { Operation::Action } else { Operation::Compensation };
        let handled = self.handle(role, order, run, operation, refusals).await;
        handled.unwrap_or_else(|error| ((503, json!({ "title": error.to_string() })), false))
    }

    async fn handle(
        &self,
        role: Role,
        order: &str,
        run: &str,
        operation: Operation,
        refusals: &str,
    ) -> Result<((u16, Value), bool), DatabaseError> {
        let mut client = in_time(TIMEOUT, self.pool.client()).await?;
        let attempt =
            match begin_operation(&mut client, order, run, "step", operation, refusals).await? {
                Begun::Run(attempt) => attempt,
                Begun::Repeated(response) => {
                    let body = serde_json::from_str(&response.body).unwrap_or_default();
                    return Ok(((response.status, body), true));
                }
                Begun::InProgress | Begun::Mismatch => return Ok(((409, json!({})), true)),
            };
        let refusal = (operation == Operation::Action).then(|| role.refusal(order)).flatten();
        let (status, body) = match refusal {
            Some(refusal) => refusal,
            None => {
                let parameters: &[(&(dyn ToSql + Sync), Type)] =
                    &[(&order, Type::TEXT), (&operation.name(), Type::TEXT)];
                attempt.transaction().execute_typed(INSERT, parameters).await?;
                (200, json!({ "id": order }))
            }
        };
        attempt.complete(&Response::text(status, body.to_string())).await?;
        Ok(((status, body), false))
    }

    /// What the tables say.
    pub(super) async fn books(&self, counted: Books) -> Result<Books, Failure> {
        let client = self.pool.client().await.map_err(|error| Failure::new(error.to_string()))?;
        let mut effects = [BTreeMap::new(), BTreeMap::new()];
        for (operation, effects) in
            [Operation::Action, Operation::Compensation].iter().zip(&mut effects)
        {
            let rows = client.query(COUNT, &[&operation.name()]).await.map_err(DatabaseError::from);
            let rows = rows.map_err(|error| Failure::new(error.to_string()))?;
            effects.extend(rows.iter().map(|row| (row.get(0), row.get::<_, i64>(1) as u32)));
        }
        let [done, undone] = effects;
        Ok(Books { done, undone, ..counted })
    }
}
