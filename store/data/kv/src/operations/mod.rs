//! Executes requests on the tables, within their budgets.
//!
//! - Before the execution: `envelope` is a command as the log contains it. `fence` stops writes to
//!   a read-only keyspace, and `session` recognizes repeated writes.
//! - Reads: `range`, and `txn` with `compare` for the conditions of transactions.
//! - Writes: `txn_apply` for puts, deletes and transactions, `lease_apply`, `auth_apply`,
//!   `compact`, and `copy` for pairs from another keyspace or cluster.
//! - Budgets: `meter` counts memory and work, and `measure` charges a write before it is executed.

pub(crate) mod auth_apply;
pub(crate) mod compact;
pub(crate) mod compare;
pub(crate) mod copy;
pub mod envelope;
pub(crate) mod fence;
pub(crate) mod lease_apply;
pub(crate) mod measure;
pub(crate) mod meter;
pub(crate) mod range;
pub(crate) mod session;
pub(crate) mod txn;
pub(crate) mod txn_apply;
