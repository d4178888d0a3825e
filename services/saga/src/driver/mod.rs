//! Drives sagas: calls the services over HTTP, and saves the records in a
//! [`RecordStore`](quorate_record_store::RecordStore).
//!
//! **Problem.** When the node that drives a saga is lost, another one has to continue, and only one. **Idea.** A node
//! that has work registers itself as a driver, with a lease. When its lease expires, the other drivers share its sagas.
//! All decisions about sagas are made in the rest of this crate.
//!
//! **Invariants.** While there are no sagas, nothing is written. A driver that lost its lease forgets its sagas, and
//! what it still tries to save is rejected.

pub mod api;
mod caller;
mod choreographies;
mod counters;
mod crashes;
mod engine;
mod sagas;
mod sweep;

pub use counters::Counters;
pub use sagas::{Changed, Found, Page, SagaError, Sagas, Started};
