//! The containers that values and databases are built from. They know no commands.

pub(crate) mod dirty_set;
pub(crate) mod hash_seed;
pub(crate) mod incarnation;
pub(crate) mod name_table;
pub(crate) mod read_counter;
pub(crate) mod tracked;
