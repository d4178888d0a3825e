//! Runs sagas and idempotency keys on the keyspaces of this node.

pub mod command_keys;
pub mod record_store;
pub mod sagas;
