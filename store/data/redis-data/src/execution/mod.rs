//! Executes commands, scripts and functions on the leader, and turns them into effects.

pub(crate) mod evaluate;
pub(crate) mod functions;
pub(crate) mod growth;
pub(crate) mod notify;
pub(crate) mod permit;
pub(crate) mod prefetch;
pub(crate) mod requeue;
pub(crate) mod reserve;
pub(crate) mod script;
pub(crate) mod stored_scripts;
pub(crate) mod wait;
