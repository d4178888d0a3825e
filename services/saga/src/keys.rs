//! Where the records are stored: ordinary keys, readable with any etcd client.
//!
//! ```text
//! sagas/definitions/order/00001   a definition: its name and version
//! sagas/services/payment          the URL of a service; only in the default keyspace
//! sagas/running/ID                a saga that has not ended
//! sagas/driven/ID                 the epoch of its driver, unless it waits
//! sagas/due/order/TIME/ID         empty; it waits until this Unix time in milliseconds
//! sagas/calls/order/CALL/TIME/ID  it waits for its call, from this time on; contains since when
//! sagas/stuck/ID                  it needs an operator
//! sagas/ended/ID                  one that has; deleted after a day
//! sagas/locks/account/7           something that only one saga may change; contains its id
//! sagas/choreographies/order      the events that should follow each other
//! sagas/instances/order/7         the events about the order 7; deleted a month after the last one
//! sagas/expected/order/TIME/7     empty; an event about the order 7 is late after this time
//! sagas/drivers/n1                a node that drives sagas; deleted when it stops renewing its lease
//! sagas/positions/URL/PARTITION   how far the replies in a topic or stream are read
//! sagas/store                     the cluster and the keyspace in which the sagas ran; others pause them
//! ```

/// It exists once a saga has been started.
pub const STORE: &str = "sagas/store";
pub const DEFINITIONS: &str = "sagas/definitions/";
pub const SERVICES: &str = "sagas/services/";
pub const RUNNING: &str = "sagas/running/";
pub const ENDED: &str = "sagas/ended/";
pub const DRIVEN: &str = "sagas/driven/";
pub const DUE: &str = "sagas/due/";
pub const CALLS: &str = "sagas/calls/";
pub const STUCK: &str = "sagas/stuck/";
pub const EXPECTED: &str = "sagas/expected/";
pub const POSITIONS: &str = "sagas/positions/";
pub const DRIVERS: &str = "sagas/drivers/";
pub const LOCKS: &str = "sagas/locks/";
pub const CHOREOGRAPHIES: &str = "sagas/choreographies/";
pub const INSTANCES: &str = "sagas/instances/";

/// Keys have five digits for the version.
pub(crate) const VERSION_MAX: u32 = 99_999;
const ID_LEN_MAX_BYTES: usize = 128;

/// Whether a client may choose this id for a saga.
#[must_use]
pub fn is_valid_id(id: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte);
    // The API has other paths with these names.
    !["", "definitions", "choreographies", "services", ".", ".."].contains(&id)
        && id.len() <= ID_LEN_MAX_BYTES
        && id.bytes().all(is_plain)
}

#[must_use]
pub fn definition_key(name: &str, version: u32) -> String {
    format!("{DEFINITIONS}{name}/{version:05}")
}

#[must_use]
pub fn running_key(id: &str) -> String {
    format!("{RUNNING}{id}")
}

#[must_use]
pub fn ended_key(id: &str) -> String {
    format!("{ENDED}{id}")
}

#[must_use]
pub fn lock_key(lock: &str) -> String {
    format!("{LOCKS}{lock}")
}

#[must_use]
pub fn driver_key(node: &str) -> String {
    format!("{DRIVERS}{node}")
}

/// What a service gets as `Idempotency-Key`, and what an event has as its id.
pub(crate) fn idempotency_key(id: &str, run: &str, step: &str, operation: &str) -> String {
    format!("{id}/{run}/{step}/{operation}")
}
