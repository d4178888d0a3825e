//! The changes that a Redis server sends to its replicas, grouped into transactions for the destination.
//!
//! **Problem.** Commands must take effect once and in order, although nodes fail. **Idea.** Several commands become one
//! transaction, which also stores the offset behind them. If a response is lost, the stored offset shows whether the
//! transaction was executed. **Invariant.** A transaction of the source is never split, unless it uses several
//! databases.

use bytes::Bytes;
use quorate_resp::{RequestLimits, RequestParser};
use std::collections::VecDeque;

/// A batch is complete with this many commands.
const COMMANDS_MAX: usize = 1_000;
/// A batch is complete with this many bytes.
const LEN_MAX_BYTES: u64 = 1 << 20;
/// Maximum number of commands in a transaction of the source, which is kept in memory until it is complete.
const TRANSACTION_COMMANDS_MAX: usize = 1_000_000;
/// Maximum size of a transaction of the source.
const TRANSACTION_LEN_MAX_BYTES: u64 = 256 << 20;
/// The databases of a server, unless it is configured otherwise.
const DATABASES: u64 = 16;

/// Commands for one database that take effect together.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Batch {
    pub database: u64,
    pub commands: Vec<Vec<Bytes>>,
    /// The offset behind them.
    pub end: u64,
}

/// Parses the replication stream into batches.
pub(super) struct Changes {
    parser: RequestParser,
    /// The offset behind everything that the parser got.
    fed: u64,
    /// The offset behind the last parsed request.
    offset: u64,
    database: u64,
    /// Whether the source has begun a transaction.
    is_in_transaction: bool,
    commands: Vec<Vec<Bytes>>,
    /// The offset where they start.
    start: u64,
    ready: VecDeque<Batch>,
}

impl Changes {
    /// Starts at this offset.
    pub(super) fn new(offset: u64) -> Changes {
        Changes {
            parser: RequestParser::new(RequestLimits::default()),
            fed: offset,
            offset,
            database: 0,
            is_in_transaction: false,
            commands: Vec::new(),
            start: offset,
            ready: VecDeque::new(),
        }
    }

    /// Adds the next bytes.
    pub(super) fn feed(&mut self, bytes: &[u8]) {
        self.fed += bytes.len() as u64;
        self.parser.feed(bytes);
    }

    /// The offset up to which everything is in batches that [`Changes::next`] has returned.
    pub(super) fn taken(&self) -> u64 {
        if self.commands.is_empty() { self.offset } else { self.start }
    }

    /// The next batch. `None` if more bytes are needed.
    ///
    /// # Errors
    /// If these are no requests, or a transaction is too large.
    pub(super) fn next(&mut self) -> Result<Option<Batch>, String> {
        while self.ready.is_empty() {
            let Some(request) = self.parser.next_request().map_err(|error| error.to_string())? else {
                if !self.is_in_transaction {
                    self.close();
                }
                break;
            };
            let start = self.offset;
            self.offset = self.fed - self.parser.buffer().len() as u64;
            self.take(start, request);
            let is_full = self.commands.len() >= COMMANDS_MAX || self.offset - self.start >= LEN_MAX_BYTES;
            if is_full && !self.is_in_transaction {
                self.close();
            }
            let is_too_large = self.commands.len() > TRANSACTION_COMMANDS_MAX
                || self.offset - self.start > TRANSACTION_LEN_MAX_BYTES;
            if is_too_large && self.is_in_transaction {
                return Err("it sent a transaction that is too large".to_owned());
            }
        }
        Ok(self.ready.pop_front())
    }

    fn take(&mut self, start: u64, request: Vec<Bytes>) {
        match (&request[0].to_ascii_lowercase()[..], &request[1..]) {
            // The server checks whether this replica is alive.
            (b"ping" | b"replconf", _) => {}
            (b"multi", _) => self.is_in_transaction = true,
            (b"exec", _) => self.is_in_transaction = false,
            (b"select", [number]) => {
                self.close();
                self.database = str::from_utf8(number).ok().and_then(|text| text.parse().ok()).unwrap_or(0);
            }
            // At the destination, databases can be in different keyspaces.
            (b"flushall", _) => {
                self.close();
                let flush = |database| Batch {
                    database,
                    commands: vec![vec![Bytes::from_static(b"FLUSHDB")]],
                    end: self.offset,
                };
                self.ready.extend((0..DATABASES).map(flush));
            }
            _ => {
                if self.commands.is_empty() {
                    self.start = start;
                }
                self.commands.push(request);
            }
        }
    }

    /// Makes a batch of the collected commands.
    fn close(&mut self) {
        if !self.commands.is_empty() {
            let commands = std::mem::take(&mut self.commands);
            self.ready.push_back(Batch { database: self.database, commands, end: self.offset });
        }
        self.start = self.offset;
    }
}

#[cfg(test)]
mod tests {
    use super::{Batch, COMMANDS_MAX, Changes, DATABASES, TRANSACTION_COMMANDS_MAX};
    use bytes::Bytes;
    use quorate_resp::put_request;

    fn sent(lines: &[&str]) -> Vec<u8> {
        let mut out = Vec::new();
        lines.iter().for_each(|line| put_request(&mut out, &line.split(' ').collect::<Vec<_>>()));
        out
    }

    fn text(batch: &Batch) -> String {
        let args = |args: &Vec<Bytes>| String::from_utf8(args.join(&b' ')).unwrap();
        format!("{}: {}", batch.database, batch.commands.iter().map(args).collect::<Vec<_>>().join(", "))
    }

    fn all(changes: &mut Changes) -> Vec<String> {
        std::iter::from_fn(|| changes.next().unwrap()).map(|batch| text(&batch)).collect()
    }

    #[test]
    fn commands_are_grouped_by_database() {
        let bytes = sent(&[
            "SELECT 0", "SET a 1", "PING", "SET b 2", "SELECT 3", "MULTI", "INCR a", "INCR a", "EXEC",
        ]);
        let mut changes = Changes::new(100);
        changes.feed(&bytes);
        assert_eq!(all(&mut changes), ["0: SET a 1, SET b 2", "3: INCR a, INCR a"]);
        assert_eq!(changes.taken(), 100 + bytes.len() as u64);
    }

    #[test]
    fn a_transaction_waits_until_it_is_complete() {
        let mut changes = Changes::new(0);
        let begin = sent(&["SELECT 0", "SET x y", "MULTI", "INCR a"]);
        changes.feed(&begin);
        assert_eq!(changes.next(), Ok(None));
        let select = sent(&["SELECT 0"]).len() as u64;
        assert_eq!(changes.taken(), select, "the rest would be sent again");
        let end = sent(&["INCR b", "EXEC"]);
        changes.feed(&end[..end.len() - 1]);
        assert_eq!(changes.next(), Ok(None));
        changes.feed(&end[end.len() - 1..]);
        assert_eq!(all(&mut changes), ["0: SET x y, INCR a, INCR b"]);
        assert_eq!(changes.taken(), (begin.len() + end.len()) as u64);
    }

    #[test]
    fn many_commands_are_several_batches() {
        let mut changes = Changes::new(0);
        changes.feed(&sent(&vec!["INCR a"; COMMANDS_MAX + 1]));
        let counts = std::iter::from_fn(|| changes.next().unwrap()).map(|batch| batch.commands.len());
        assert_eq!(counts.collect::<Vec<_>>(), [COMMANDS_MAX, 1]);
    }

    #[test]
    fn a_transaction_that_does_not_end_is_an_error() {
        let mut changes = Changes::new(0);
        changes.feed(&sent(&["MULTI"]));
        let some = sent(&vec!["DEL a"; TRANSACTION_COMMANDS_MAX / 10]);
        let outcomes = (0..11).map(|_| {
            changes.feed(&some);
            changes.next()
        });
        assert_eq!(outcomes.filter(Result::is_err).count(), 1);
    }

    #[test]
    fn all_databases_are_cleared() {
        let mut changes = Changes::new(0);
        changes.feed(&sent(&["SET a 1", "FLUSHALL", "SET b 1"]));
        let all = all(&mut changes);
        assert_eq!(all.len() as u64, DATABASES + 2);
        assert_eq!((&*all[0], &*all[1], &*all[17]), ("0: SET a 1", "0: FLUSHDB", "0: SET b 1"));
    }
}
