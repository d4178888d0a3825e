//! Runs sagas and idempotency keys on the keyspaces of this node.
//!
//! The crates in the folder `services` of the repository know only a record store. These modules
//! connect them to the node:
//!
//! - `record_store` is that store, with a keyspace behind it.
//! - `sagas` starts one driver for each keyspace that has sagas.
//! - `command_keys` lets an HTTP client repeat Redis commands safely.
//!
//! Their HTTP routes are in `quorate-api`.

pub mod command_keys;
pub mod record_store;
pub mod sagas;
