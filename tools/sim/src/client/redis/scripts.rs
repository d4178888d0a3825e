//! Calls scripts as Redis clients do: with `EVAL` until that has succeeded, and then with
//! `EVALSHA`.

use super::in_database;
use crate::client::state::ClientMemory;
use quorate_redis_data::{Command, script_name};

/// The command that runs a script. `rest` follows the script.
pub(super) fn call(database: u16, text: &str, rest: &[&str], knows: &ClientMemory) -> Command {
    if knows.stored_scripts.contains(text.as_bytes()) {
        by_name(database, text, rest)
    } else {
        in_database(database, &[&["EVAL", text], rest].concat())
    }
}

pub(super) fn by_name(database: u16, text: &str, rest: &[&str]) -> Command {
    in_database(database, &[&["EVALSHA", &script_name(text.as_bytes())], rest].concat())
}
