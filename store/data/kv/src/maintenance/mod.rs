//! What operators and jobs do with a whole store.
//!
//! - Limits: `quota` limits the size, and `alarm_rule` rejects commands during an alarm.
//! - Checks: `hash` compares members, and `verify` checks the consistency of one state.
//! - Backups and restores: `backup_settings`, `revision_floor` for a restored cluster, and `merge`
//!   for keys that a job writes into a keyspace that serves clients.

pub(crate) mod alarm_rule;
pub(crate) mod backup_settings;
pub(crate) mod hash;
pub(crate) mod merge;
pub(crate) mod quota;
pub(crate) mod revision_floor;
pub(crate) mod verify;
