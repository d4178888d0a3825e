//! The containers that values and databases are built from. They know no commands.
//!
//! `name_table` finds values by name, with hashes that depend on `hash_seed`. `dirty_set` and
//! `tracked` record what must be written to disk, and an `incarnation` identifies those rows.
//! `read_counter` lets tests count the elements that are read.

pub(crate) mod dirty_set;
pub(crate) mod hash_seed;
pub(crate) mod incarnation;
pub(crate) mod name_table;
pub(crate) mod read_counter;
pub(crate) mod tracked;
