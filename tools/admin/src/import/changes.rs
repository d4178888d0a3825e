//! The changes that a Redis server sends to its replicas, grouped into transactions for the destination.
//!
//! **Problem.** Commands must take effect once and in order, although nodes fail. **Idea.** Several commands become one
//! transaction, which the [destination](super::destination) executes exactly once. **Invariant.** A transaction of the
//! source is never split, unless it uses several databases.

use super::translate::Args;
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

/// Commands for one database that take effect together.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Batch {
    pub database: u64,
    /// Single commands, and the commands of each transaction of the source.
    pub transactions: Vec<Vec<Args>>,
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
    /// As in [`Batch`]. The last one is empty after `MULTI`.
    transactions: Vec<Vec<Args>>,
    /// The number of their commands.
    count: usize,
    /// The offset where they start.
    start: u64,
    ready: VecDeque<Batch>,
}

impl Changes {
    /// Starts at this offset, with this database selected.
    pub(super) fn new(offset: u64, database: u64) -> Changes {
        Changes {
            parser: RequestParser::new(RequestLimits::default()),
            fed: offset,
            offset,
            database,
            is_in_transaction: false,
            transactions: Vec::new(),
            count: 0,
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
        if self.count == 0 { self.offset } else { self.start }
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
            let is_full = self.count >= COMMANDS_MAX || self.offset - self.start >= LEN_MAX_BYTES;
            if is_full && !self.is_in_transaction {
                self.close();
            }
            let is_too_large =
                self.count > TRANSACTION_COMMANDS_MAX || self.offset - self.start > TRANSACTION_LEN_MAX_BYTES;
            if is_too_large && self.is_in_transaction {
                return Err("it sent a transaction that is too large".to_owned());
            }
        }
        Ok(self.ready.pop_front())
    }

    fn take(&mut self, start: u64, request: Args) {
        match (&request[0].to_ascii_lowercase()[..], &request[1..]) {
            // The server checks whether this replica is alive.
            (b"ping" | b"replconf", _) => {}
            (b"multi", _) => {
                self.is_in_transaction = true;
                self.transactions.push(Vec::new());
            }
            (b"exec", _) => self.is_in_transaction = false,
            (b"select", [number]) => {
                self.close();
                self.database = str::from_utf8(number).ok().and_then(|text| text.parse().ok()).unwrap_or(0);
            }
            // At the destination, it becomes a command for each database.
            (b"flushall", _) => {
                self.close();
                self.ready.push_back(Batch { database: self.database, transactions: vec![vec![request]] });
            }
            _ => {
                if self.count == 0 {
                    self.start = start;
                }
                self.count += 1;
                match self.transactions.last_mut() {
                    Some(open) if self.is_in_transaction => open.push(request),
                    _ => self.transactions.push(vec![request]),
                }
            }
        }
    }

    /// Makes a batch of the collected commands.
    fn close(&mut self) {
        let transactions = std::mem::take(&mut self.transactions);
        if std::mem::take(&mut self.count) > 0 {
            self.ready.push_back(Batch { database: self.database, transactions });
        }
        self.start = self.offset;
    }
}

#[cfg(test)]
mod tests {
    use super::{Batch, COMMANDS_MAX, Changes, TRANSACTION_COMMANDS_MAX};
    use crate::import::translate::tests;
    use quorate_resp::put_request;

    fn sent(lines: &[&str]) -> Vec<u8> {
        let mut out = Vec::new();
        lines.iter().for_each(|line| put_request(&mut out, &line.split(' ').collect::<Vec<_>>()));
        out
    }

    fn text(batch: &Batch) -> String {
        let transactions: Vec<_> = batch.transactions.iter().map(|commands| tests::text(commands)).collect();
        format!("{}: {}", batch.database, transactions.join("; "))
    }

    fn all(changes: &mut Changes) -> Vec<String> {
        std::iter::from_fn(|| changes.next().unwrap()).map(|batch| text(&batch)).collect()
    }

    #[test]
    fn commands_are_grouped_by_database() {
        let bytes = sent(&[
            "SELECT 0", "SET a 1", "PING", "SET b 2", "SELECT 3", "MULTI", "INCR a", "INCR a", "EXEC",
        ]);
        let mut changes = Changes::new(100, 0);
        changes.feed(&bytes);
        assert_eq!(all(&mut changes), ["0: SET a 1; SET b 2", "3: INCR a, INCR a"]);
        assert_eq!(changes.taken(), 100 + bytes.len() as u64);
    }

    #[test]
    fn a_transaction_waits_until_it_is_complete() {
        let mut changes = Changes::new(0, 0);
        let begin = sent(&["SELECT 0", "SET x y", "MULTI", "INCR a"]);
        changes.feed(&begin);
        assert_eq!(changes.next(), Ok(None));
        let select = sent(&["SELECT 0"]).len() as u64;
        assert_eq!(changes.taken(), select, "the rest would be sent again");
        let end = sent(&["INCR b", "EXEC"]);
        changes.feed(&end[..end.len() - 1]);
        assert_eq!(changes.next(), Ok(None));
        changes.feed(&end[end.len() - 1..]);
        assert_eq!(all(&mut changes), ["0: SET x y; INCR a, INCR b"]);
        assert_eq!(changes.taken(), (begin.len() + end.len()) as u64);
    }

    #[test]
    fn many_commands_are_several_batches() {
        let mut changes = Changes::new(0, 0);
        changes.feed(&sent(&vec!["INCR a"; COMMANDS_MAX + 1]));
        let counts = std::iter::from_fn(|| changes.next().unwrap()).map(|batch| batch.transactions.len());
        assert_eq!(counts.collect::<Vec<_>>(), [COMMANDS_MAX, 1]);
    }

    #[test]
    fn a_transaction_that_does_not_end_is_an_error() {
        let mut changes = Changes::new(0, 0);
        changes.feed(&sent(&["MULTI"]));
        let some = sent(&vec!["DEL a"; TRANSACTION_COMMANDS_MAX / 10]);
        let outcomes = (0..11).map(|_| {
            changes.feed(&some);
            changes.next()
        });
        assert_eq!(outcomes.filter(Result::is_err).count(), 1);
    }

    #[test]
    fn flushall_is_a_batch_of_its_own() {
        let mut changes = Changes::new(0, 0);
        changes.feed(&sent(&["SET a 1", "FLUSHALL", "SET b 1"]));
        assert_eq!(all(&mut changes), ["0: SET a 1", "0: FLUSHALL", "0: SET b 1"]);
    }
}
