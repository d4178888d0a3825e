//! The stored data: keys with their values, the effects that change them, and their rows.
//!
//! Every replica runs this code. It knows no commands: `execution` turns those into effects.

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
pub(crate) mod pages;
pub(crate) mod rows;
pub(crate) mod slot;
pub(crate) mod state;
pub(crate) mod taken_expiries;
pub(crate) mod undo;
pub(crate) mod undo_log;
pub(crate) mod usage;
pub(crate) mod wall_clock;
