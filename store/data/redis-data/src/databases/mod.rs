//! The stored data: keys with their values, the effects that change them, and their rows.
//!
//! Every replica runs this code. It executes no commands: `execution` turns those into effects.
//!
//! - Data: `state` has all databases, each a `database` with its `keys`. A key has an `entry`, a
//!   `slot`, and its `usage` for eviction.
//! - Effects: `effect` defines them, and `codec` encodes them for the log. `apply` executes them,
//!   with `change` for parts of values.
//! - Undo: `undo_log` records what effects replace, and `undo` restores it.
//! - Time: `deadlines` orders keys by expiry. See also `taken_expiries` and `wall_clock`.
//! - Storage: `rows` and `pages`.
//! - Coordination: `locks` for transactions across shards, `merge_record` for a job that restores
//!   keys, and `claims` for missing values that clients are computing.

pub(crate) mod apply;
pub(crate) mod change;
pub(crate) mod claims;
pub(crate) mod codec;
pub(crate) mod database;
pub(crate) mod deadlines;
pub(crate) mod effect;
pub(crate) mod entry;
pub(crate) mod keys;
pub(crate) mod locks;
pub(crate) mod merge_record;
pub(crate) mod pages;
pub(crate) mod rows;
pub(crate) mod slot;
pub(crate) mod state;
pub(crate) mod taken_expiries;
pub(crate) mod undo;
pub(crate) mod undo_log;
pub(crate) mod usage;
pub(crate) mod wall_clock;
