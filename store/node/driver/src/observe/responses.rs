//! Counts the responses to the clients of one keyspace, by command and outcome.
//!
//! **Invariant:** a success takes no lock. At most [`COMMANDS_MAX`] commands have their own
//! counters, which bounds the number of time series.

use quorate_node::RefusalCause;
use quorate_types::{Histogram, Lock};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

const COMMANDS_MAX: usize = 64;
/// The name of all further commands.
const OTHER: &str = "other";
const ERROR_LEN_MAX_CHARS: usize = 240;

quorate_types::named! {
    /// How a request has ended.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
    pub enum ResponseOutcome (name) {
        Ok = "ok",
        ClientError = "client_error",
        Timeout = "timeout",
        ServerError = "server_error",
    }
}

type Counts = [AtomicU64; ResponseOutcome::ALL.len()];

/// The responses of this node in one keyspace, since its start.
pub struct Responses {
    /// A hash table whose keys are the addresses of the names.
    commands: [OnceLock<(&'static str, Counts)>; COMMANDS_MAX],
    other: Counts,
    /// Without requests that wait on purpose.
    pub durations: Histogram,
    /// Successful requests, until the monitor takes them.
    pub reads: AtomicU64,
    pub writes: AtomicU64,
    /// Logins with a wrong name or password. Only the default keyspace has users.
    failed_logins: AtomicU64,
    /// The default keyspace counts these for the whole node.
    refused_connections: AtomicU64,
    refusals: Mutex<BTreeMap<RefusalCause, (u64, String)>>,
}

/// An error as findings quote it.
pub(crate) fn printable_error(error: &str) -> String {
    error.chars().filter(|char| !char.is_control()).take(ERROR_LEN_MAX_CHARS).collect()
}

impl Default for Responses {
    fn default() -> Responses {
        Responses {
            commands: [const { OnceLock::new() }; COMMANDS_MAX],
            other: Counts::default(),
            durations: Histogram::new(Duration::from_micros(250), 16),
            reads: AtomicU64::new(0),
            writes: AtomicU64::new(0),
            failed_logins: AtomicU64::new(0),
            refused_connections: AtomicU64::new(0),
            refusals: Mutex::default(),
        }
    }
}

impl Responses {
    /// Returns the count before.
    #[inline]
    pub(crate) fn add(&self, command: &'static str, outcome: ResponseOutcome, count: u64) -> u64 {
        self.counts_of(command)[outcome as usize].fetch_add(count, Relaxed)
    }

    #[inline]
    fn counts_of(&self, command: &'static str) -> &Counts {
        let first = command.as_ptr().addr();
        for probe in 0..COMMANDS_MAX {
            let (name, counts) = self.commands[(first + probe) % COMMANDS_MAX]
                .get_or_init(|| (command, Counts::default()));
            if std::ptr::eq(*name, command) {
                return counts;
            }
        }
        &self.other
    }

    pub(crate) fn add_refusals(&self, cause: RefusalCause, count: u64, error: &str) {
        self.refusals.hold().entry(cause).or_insert_with(|| (0, printable_error(error))).0 += count;
    }

    pub fn add_failed_login(&self) {
        self.failed_logins.fetch_add(1, Relaxed);
    }

    /// The number of logins with a wrong name or password, over all protocols.
    pub fn failed_logins(&self) -> u64 {
        self.failed_logins.load(Relaxed)
    }

    pub fn add_refused_connection(&self) {
        self.refused_connections.fetch_add(1, Relaxed);
    }

    /// The number of connections that were refused because too many were open, over all protocols.
    pub fn refused_connections(&self) -> u64 {
        self.refused_connections.load(Relaxed)
    }

    /// The errors since the last call: their number, and the text of the first one.
    pub fn take_refusals(&self) -> BTreeMap<RefusalCause, (u64, String)> {
        std::mem::take(&mut self.refusals.hold())
    }

    /// The counts that are not zero.
    pub fn counts(&self) -> BTreeMap<(&'static str, ResponseOutcome), u64> {
        let named =
            self.commands.iter().filter_map(OnceLock::get).map(|(name, counts)| (*name, counts));
        let mut all = BTreeMap::new();
        for (name, counts) in named.chain([(OTHER, &self.other)]) {
            for (outcome, count) in ResponseOutcome::ALL.into_iter().zip(counts) {
                *all.entry((name, outcome)).or_default() += count.load(Relaxed);
            }
        }
        all.retain(|_, count| *count > 0);
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_counters_is_bounded_and_no_response_is_lost() {
        let responses = Responses::default();
        let commands = quorate_redis_data::commands();
        commands
            .iter()
            .chain(commands)
            .for_each(|spec| _ = responses.add(spec.name, ResponseOutcome::Ok, 1));
        let counts = responses.counts();
        assert_eq!(counts.len(), COMMANDS_MAX + 1);
        assert_eq!(counts[&(commands[0].name, ResponseOutcome::Ok)], 2);
        assert_eq!(counts.values().sum::<u64>(), 2 * commands.len() as u64);
    }
}
