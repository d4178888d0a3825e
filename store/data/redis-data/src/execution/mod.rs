//! Executes commands, scripts and functions, and turns them into effects. The implementation of
//! each command is in `commands`.
//!
//! - Commands and transactions: start in `evaluate`. `prefetch` reads their data ahead.
//! - Checks: `permit` for the rights of a user, `reserve` and `growth` for what a write may add.
//! - Scripts: `script` for `EVAL`, `functions` for `FCALL`, and `stored_scripts`.
//! - Blocking commands: `wait`, and `requeue` for a client that has disconnected.
//! - Keyspace notifications: `notify`.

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
