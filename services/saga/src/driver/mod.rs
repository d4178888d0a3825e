//! Drives sagas: calls the services over HTTP, and saves the records in a
//! [`RecordStore`](quorate_record_store::RecordStore).
//!
//! **Problem.** When the node that drives a saga is lost, another one has to continue, and only
//! one. **Idea.** A node that has work registers itself as a driver, with a lease. When its lease
//! expires, the other drivers share its sagas. They also share those that have waited in the store,
//! and are due. All decisions about sagas are made in the rest of this crate.
//!
//! **Invariants.** While no saga is due and no definition has replies, nothing is written.
//! A driver that lost its lease forgets its sagas, and
//! what it still tries to save is rejected.

pub mod api;
mod brokers;
mod caller;
mod choreographies;
mod counters;
mod crashes;
mod credentials;
mod definitions;

mod restores;
mod rights;
mod sagas;
pub(crate) mod search;
mod services;
pub(crate) mod sweep;

pub use counters::{Counters, Failures};
pub use credentials::{HostPattern, Team};

pub use rights::{Client, Right};
pub use sagas::{Changed, Deleted, Found, Options, Page, SagaError, Sagas, Started};
pub use services::Cluster;
