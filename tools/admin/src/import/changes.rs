//! The commands that a Redis server sends to its replicas.
//!
//! Nobody sees the destination before the import ends between two transactions, so these need no
//! care.

use super::translate::Args;
use quorate_resp::{RequestLimits, RequestParser, parse_integer};

pub(super) struct Changes {
    parser: RequestParser,
    /// The offset behind everything that the parser got.
    pub offset: u64,
    database: u64,
    is_in_transaction: bool,
}

impl Changes {
    /// Starts at this offset, with this database selected.
    pub fn new(offset: u64, database: u64) -> Changes {
        Changes {
            parser: RequestParser::new(RequestLimits::default()),
            offset,
            database,
            is_in_transaction: false,
        }
    }

    pub fn feed(&mut self, bytes: &[u8]) {
        self.offset += bytes.len() as u64;
        self.parser.feed(bytes);
    }

    pub fn is_in_transaction(&self) -> bool {
        self.is_in_transaction
    }

    /// The next command that changes data, with its database. `None` if more bytes are needed.
    ///
    /// # Errors
    /// If the bytes are no requests.
    pub fn next(&mut self) -> Result<Option<(u64, Args)>, String> {
        while let Some(request) = self.parser.next_request().map_err(|error| error.to_string())? {
            match (&request[0].to_ascii_lowercase()[..], &request[1..]) {
                (b"ping" | b"replconf" | b"publish" | b"spublish", _) => {}
                (b"multi", _) => self.is_in_transaction = true,
                (b"exec", _) => self.is_in_transaction = false,
                (b"select", [number]) => {
                    self.database =
                        parse_integer(number).ok_or("it has selected no database")?.unsigned_abs();
                }
                _ => return Ok(Some((self.database, request))),
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::Changes;
    use quorate_resp::put_request;

    #[test]
    fn commands_get_their_database_however_the_bytes_arrive() {
        let mut bytes = Vec::new();
        for line in ["INCR a", "PING", "MULTI", "SELECT 0", "INCR b", "EXEC"] {
            put_request(&mut bytes, &line.split(' ').collect::<Vec<_>>());
        }
        let mut changes = Changes::new(100, 3);
        let mut found = Vec::new();
        for byte in &bytes {
            changes.feed(&[*byte]);
            found.extend(
                changes
                    .next()
                    .unwrap()
                    .map(|(database, args)| (database, args[1][0], changes.is_in_transaction())),
            );
        }
        assert_eq!(found, [(3, b'a', false), (0, b'b', true)]);
        assert_eq!(
            (changes.offset, changes.is_in_transaction()),
            (100 + bytes.len() as u64, false)
        );
    }
}
