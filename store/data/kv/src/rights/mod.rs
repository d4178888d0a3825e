//! Permission checks.
//!
//! **Problem:** a permission can be removed between the arrival of a write and its execution.
//!
//! **Idea:** users and roles are rows of the same state machine as the keys, and commands in the
//! same log change them. A write contains its user, and the machine checks the permissions again
//! when it applies the write. Front ends check reads against the view that they read from. Only the
//! default keyspace has users. For other keyspaces, front ends check reads and writes against their
//! copy of it.
//!
//! **Invariants:**
//! - [`Auth::decide`] is the only place that grants access. It rejects everything that has no rule.
//!   While access control is enabled, it also rejects commands without a user.
//! - The permission to write a key does not include reading it.
//! - The permission to read one key gives access to only that key, also in ranges, watches and
//!   nested transactions.
//!
//! **Source:** etcd's `auth` package: its users, roles, permissions, errors and root role. Each of
//! its advisories of 2026 is a test of `decide`.
//! `docs/adr/0011-users-live-in-the-default-keyspace.md` describes deviations.

mod decide;
mod need;

pub use decide::KeySpan;
pub use need::{Need, needs, txn_needs};
