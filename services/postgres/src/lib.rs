//! What a service needs in its own PostgreSQL database, so that each request takes effect once.
//!
//! **Problem.** A client or a saga repeats a request whose response was lost. A service that
//! remembers requests anywhere else than in its own database can crash between the effect and the
//! note. **Idea.** One row for each request is inserted in the transaction of its effect. The
//! database makes a repetition wait for the first attempt. If that commits, the repetition finds
//! its response; if not, the repetition takes its place.
//!
//! **Invariant.** The effect and the response are committed together, so at most one attempt has an
//! effect.
//!
//! ```no_run
//! # async fn pay(client: &mut tokio_postgres::Client) -> Result<(), Box<dyn std::error::Error>> {
//! use quorate_idempotency::{Begun, Response, fingerprint};
//!
//! let request = fingerprint(&["POST", "/payments"], br#"{"amount": 30}"#);
//! if let Begun::Run(attempt) = quorate_postgres::begin(client, "ann", "8e03978e", &request).await? {
//!     attempt.transaction().execute("UPDATE account SET balance = balance - 30", &[]).await?;
//!     attempt.complete(&Response::text(201, "charged")).await?;
//! }
//! # Ok(()) }
//! ```

#![forbid(unsafe_code)]

mod attempt;
mod connect;
mod fence;
mod keys;
mod operations;
mod pool;
mod record_store;
mod server;

pub use attempt::Attempt;
pub use connect::{DatabaseError, connect, in_time};
pub use fence::{FENCE_SQL, fence};
pub use keys::{IDEMPOTENCY_SQL, begin};
pub use operations::{OPERATIONS_SQL, begin_operation};
pub use pool::{Pool, Pooled};
pub use record_store::{PostgresRecordStore, RECORD_STORE_SQL};
pub use server::Server;
