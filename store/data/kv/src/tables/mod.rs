//! The stored data: the layout of the rows, and the indexes over them.
//!
//! - Layout: `row` describes all tables, and `meta` the row with the revision and applied index.
//! - Writes: `store` puts and deletes keys. `staged_rows` holds the changes until their commit.
//! - Reads: `state` is a consistent state, with `key_range` and `old_revisions`.
//! - Counts of keys: `count`, `count_tree` and `count_cache`.
//! - Other data: `lease`, `session_rows`, `auth_rows`, `alarm_rows`, `members` and
//!   `revision_times`.

pub(crate) mod alarm_rows;
pub(crate) mod auth_rows;
pub(crate) mod count;
pub(crate) mod count_cache;
pub(crate) mod count_tree;
pub(crate) mod key_range;
pub(crate) mod lease;
pub(crate) mod members;
pub(crate) mod meta;
pub(crate) mod old_revisions;
pub(crate) mod revision_times;
pub(crate) mod row;
pub(crate) mod session_rows;
pub(crate) mod staged_rows;
pub(crate) mod state;
pub(crate) mod store;
