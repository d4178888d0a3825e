//! `MONITOR`: clients that see every command that this port executes.
//!
//! Without such clients, a batch of commands costs one check of a flag.

use bytes::Bytes;
use quorate_types::Lock;
use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, Weak};
use std::time::{SystemTime, UNIX_EPOCH};

/// How much of an argument is shown.
const SHOWN_LEN_MAX_BYTES: usize = 4 << 10;

/// A client that uses `MONITOR`.
pub(crate) trait Monitor: Send + Sync {
    /// Sends it this line. False if it is gone.
    fn show(&self, line: &Bytes) -> bool;
}

#[derive(Default)]
pub(crate) struct Monitors {
    are_there: AtomicBool,
    clients: Mutex<Vec<Weak<dyn Monitor>>>,
}

impl Monitors {
    pub(crate) fn are_there(&self) -> bool {
        self.are_there.load(Ordering::Relaxed)
    }

    /// Shows all following commands to this client, until it is dropped.
    pub(crate) fn add(&self, client: Weak<dyn Monitor>) {
        self.clients.hold().push(client);
        self.are_there.store(true, Ordering::Relaxed);
    }

    /// Shows a command of this client: its address, or `lua` for a script.
    pub(crate) fn show(&self, client: impl Display, database: u16, arguments: &[Bytes]) {
        let line = line(SystemTime::now(), client, database, arguments).into();
        let mut clients = self.clients.hold();
        clients.retain(|client| client.upgrade().is_some_and(|client| client.show(&line)));
        self.are_there.store(!clients.is_empty(), Ordering::Relaxed);
    }
}

fn line(now: SystemTime, client: impl Display, database: u16, arguments: &[Bytes]) -> Vec<u8> {
    let since = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    let mut line =
        format!("+{}.{:06} [{database} {client}]", since.as_secs(), since.subsec_micros())
            .into_bytes();
    for argument in arguments {
        line.extend_from_slice(b" \"");
        let shown = &argument[..argument.len().min(SHOWN_LEN_MAX_BYTES)];
        shown.iter().for_each(|byte| put_escaped(&mut line, *byte));
        line.push(b'"');
        if shown.len() < argument.len() {
            line.extend(format!("... ({} more bytes)", argument.len() - shown.len()).into_bytes());
        }
    }
    line.extend_from_slice(b"\r\n");
    line
}

/// As Redis prints strings.
fn put_escaped(line: &mut Vec<u8>, byte: u8) {
    let letter = match byte {
        b'"' | b'\\' => byte,
        b'\n' => b'n',
        b'\r' => b'r',
        b'\t' => b't',
        7 => b'a',
        8 => b'b',
        b' '..=b'~' => return line.push(byte),
        _ => return line.extend(format!("\\x{byte:02x}").into_bytes()),
    };
    line.extend([b'\\', letter]);
}

#[cfg(test)]
mod tests {
    use super::{SHOWN_LEN_MAX_BYTES, line};
    use bytes::Bytes;
    use std::time::{Duration, UNIX_EPOCH};

    #[test]
    fn lines_are_those_of_redis() {
        let check = |argument: Vec<u8>, expect: &str| {
            let client = "127.0.0.1:5";
            let line = line(
                UNIX_EPOCH + Duration::from_micros(3_000_007),
                client,
                2,
                &[Bytes::from(argument)],
            );
            assert_eq!(line, format!("+3.000007 [2 127.0.0.1:5] {expect}\r\n").into_bytes());
        };
        check(b"a \"b\" \\ \r\n\t\x07\x08\x00\xff".to_vec(), r#""a \"b\" \\ \r\n\t\a\b\x00\xff""#);
        let long = "x".repeat(SHOWN_LEN_MAX_BYTES);
        check(format!("{long}yz").into_bytes(), &format!("\"{long}\"... (2 more bytes)"));
    }
}
