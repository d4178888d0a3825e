//! Transactions over several PostgreSQL databases: all of them commit, or none.
//!
//! **Problem.** In two-phase commit, each database first prepares, and then waits for the
//! coordinator's decision. If the coordinator is lost in between, the databases keep their locks
//! until it returns. **Idea.** The decision is a record in a replicated store. Any process that
//! finds a prepared transaction can read it there, or record the decision to abort.
//!
//! **Invariant.** No database finishes a prepared transaction before the decision is recorded, and
//! a recorded decision never changes. **Source.** Two-phase commit with presumed abort (Mohan,
//! Lindsay and Obermarck, 1986), except that a missing record never means "abort".
//!
//! ```no_run
//! # async fn transfer(
//! #     store: &std::sync::Arc<impl quorate_record_store::RecordStore>,
//! #     mut bank: tokio_postgres::Client,
//! #     mut shop: tokio_postgres::Client,
//! # ) -> Result<(), Box<dyn std::error::Error>> {
//! use quorate_two_phase_commit::{Participant, commit};
//!
//! let (bank, shop) = (Participant::begin(&mut bank).await?, Participant::begin(&mut shop).await?);
//! bank.execute("UPDATE account SET balance = balance - 30 WHERE owner = 'ann'", &[]).await?;
//! shop.execute("INSERT INTO orders VALUES (7, 'ann', 30)", &[]).await?;
//! let outcome = commit(store, vec![bank, shop]).await;
//! # Ok(()) }
//! ```

#![forbid(unsafe_code)]

pub mod bugs;
mod coordinator;
mod database;
mod driver;
mod record;
mod simulation;
mod sweep;
mod sweeping;

pub use coordinator::Outcome;
pub use database::{InDoubt, Participant, in_doubt};
pub use driver::{Ended, commit, execute};
pub use record::{Branch, Database, Decision, RECORDS, Record};
pub use simulation::{Blocking, blocking};
pub use sweeping::{Connections, Event, Findings, NO_RECORD, Sweeping};
