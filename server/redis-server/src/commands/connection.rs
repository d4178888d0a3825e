//! Commands that concern only the connection.

use crate::state::ConnectionState;
use bytes::Bytes;
use quorate_resp::{Protocol, Reply};

/// In version 2 of the protocol, a subscriber gets the reply in the format of a message.
pub(crate) fn ping(state: &mut ConnectionState, arguments: &[Bytes]) -> Reply {
    let is_subscriber = state.is_subscriber() && state.protocol == Protocol::Resp2;
    match arguments {
        [_, texts @ ..] if is_subscriber && texts.len() <= 1 => {
            let text = texts.first().cloned().unwrap_or_default();
            Reply::Array(vec![Reply::text("pong"), Reply::Bulk(text)])
        }
        [_] => Reply::Status(Bytes::from_static(b"PONG")),
        [_, text] => Reply::Bulk(text.clone()),
        _ => Reply::error("ERR wrong number of arguments for 'ping' command"),
    }
}

pub(crate) fn echo(_: &mut ConnectionState, arguments: &[Bytes]) -> Reply {
    Reply::Bulk(arguments[1].clone())
}

pub(crate) fn quit(state: &mut ConnectionState, _: &[Bytes]) -> Reply {
    state.is_closing = true;
    Reply::OK
}

pub(crate) fn select(state: &mut ConnectionState, arguments: &[Bytes]) -> Reply {
    match database(state, arguments) {
        Ok(database) => {
            state.select(database);
            Reply::OK
        }
        Err(refusal) => refusal,
    }
}

/// The database in a `SELECT` command.
pub(crate) fn database(state: &ConnectionState, arguments: &[Bytes]) -> Result<u16, Reply> {
    let number = quorate_resp::parse_integer(&arguments[1])
        .ok_or_else(|| Reply::error("ERR value is not an integer or out of range"))?;
    let number = u16::try_from(number).ok().filter(|number| *number < state.databases);
    let number = number.map(|number| if number == 0 { state.first_database } else { number });
    number.ok_or_else(|| Reply::error("ERR DB index is out of range"))
}
