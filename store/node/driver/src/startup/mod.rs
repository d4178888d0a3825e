//! Starts and stops a node.

pub(crate) mod crash_file;
pub(crate) mod crash_loop;
pub(crate) mod node_identity;
pub(crate) mod open;
pub(crate) mod start;
