//! The state of a client between requests, its requests, and the results of calls.

use super::command::SeenList;
use super::request::RedisWork;
use crate::scenario::{Keyspace, Scenario};
use crate::trace::CallOutcome;
use quorate_check::history::{Outcome as Recorded, Value};
use quorate_kv::{Envelope, Refusal};
use quorate_types::{Bytes, LogIndex, RequestFailure, Revision};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

/// The state that a client keeps between calls.
#[derive(Default, Debug)]
pub(super) struct ClientMemory {
    /// The newest known revision.
    pub(super) revision: i64,
    /// The token of each lock that the client may hold.
    pub(super) tokens: BTreeMap<u64, Revision>,
    /// The newest log index in a Redis response.
    pub(super) position: LogIndex,
    /// The maximum length of values:
    /// [`Settings::value_bytes`](crate::scenario::Settings::value_bytes).
    pub(super) value_bytes: u64,
    pub(super) keyspace: Keyspace,
    /// Whether keys can be evicted at any time.
    pub(super) is_cache: bool,
    /// Whether the keyspace has shards with leaders.
    pub(super) is_sharded: bool,
    /// The number of calls that this client has begun.
    pub(super) calls: u64,
    /// The scripts that the keyspace has executed for this client.
    pub(super) stored_scripts: BTreeSet<Bytes>,
    /// The scripts in the pending request.
    pub(super) sent_scripts: Vec<Bytes>,
}

impl ClientMemory {
    pub(super) fn new(client: u64, scenario: &Scenario) -> Self {
        let value_bytes = scenario.settings.value_bytes;
        let keyspace = scenario.keyspace_of(client);
        let is_cache = scenario.redis.as_ref().is_some_and(|redis| redis.maxmemory.is_some());
        let is_sharded = scenario.may_have_shards(keyspace);
        ClientMemory { value_bytes, keyspace, is_cache, is_sharded, ..ClientMemory::default() }
    }

    pub(super) fn learn(&mut self, revision: Revision) {
        self.revision = self.revision.max(revision.0);
    }
}

/// The next request to a node.
#[derive(Debug)]
pub(super) enum Request {
    Write(Envelope),
    /// Returns a view with at most this staleness.
    Read(Duration),
    LocalRead,
    Redis(RedisWork),
}

/// The result of a call.
#[derive(Debug)]
pub(super) struct End {
    /// The result in the trace.
    pub(super) outcome: CallOutcome,
    /// The result in the history. An operation that returned a value is `Ok` there, even if the
    /// client wanted a different one.
    pub(super) recorded: (Recorded, Value),
    /// For reads, the revision that was read.
    pub(super) seen_at: Revision,
    /// The reason if the call did not succeed.
    pub(super) why: Why,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Why {
    Done,
    Message(&'static str),
    Refused(Refusal),
    Failed(RequestFailure),
    SessionLost,
}

impl fmt::Display for Why {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Why::SessionLost => f.write_str("the session has seen writes that are lost"),
            Why::Done => f.write_str("done"),
            Why::Message(description) => f.write_str(description),
            Why::Refused(refusal) => write!(f, "refused: {refusal:?}"),
            Why::Failed(failure) => write!(f, "no response: {failure:?}"),
        }
    }
}

impl End {
    pub(super) fn done(output: Value) -> End {
        let recorded = (Recorded::Ok, output);
        End { outcome: CallOutcome::Done, recorded, seen_at: Revision(0), why: Why::Done }
    }

    pub(super) fn failed(why: Why) -> End {
        let recorded = (Recorded::Fail, Value::Nil);
        End { outcome: CallOutcome::Failed, recorded, seen_at: Revision(0), why }
    }

    /// The response was a different value than expected.
    pub(super) fn mismatch(description: &'static str) -> End {
        End {
            recorded: (Recorded::Ok, Value::Bool(false)),
            ..End::failed(Why::Message(description))
        }
    }

    pub(super) fn unknown(why: Why) -> End {
        End {
            outcome: CallOutcome::Unknown,
            recorded: (Recorded::Info, Value::Nil),
            ..End::failed(why)
        }
    }
}

/// The next action of a call.
#[derive(Debug)]
pub(super) enum Next {
    Send(Request),
    End(End),
}

/// Parses a number. Other text stays text.
pub(super) fn value_of(text: &str) -> Value {
    text.trim_end().parse().map_or_else(|_| Value::text(text), Value::Int)
}

pub(super) fn number(number: u64) -> Value {
    Value::Int(i64::try_from(number).unwrap_or(i64::MAX))
}

/// A transaction in the format of histories: first the reads with their results, then the appends.
pub(super) fn mops(
    reads: &[u64],
    appends: &[(u64, u64)],
    seen: Option<&BTreeMap<u64, SeenList>>,
) -> Value {
    let word = |word: &str| Value::Keyword(word.into());
    let elements = |list: u64| match seen.and_then(|seen| seen.get(&list)) {
        Some(seen) => Value::list(seen.elements.iter().map(|element| value_of(element))),
        None => Value::Nil,
    };
    let reads = reads.iter().map(|list| Value::list([word("r"), number(*list), elements(*list)]));
    let appends = appends
        .iter()
        .map(|(list, element)| Value::list([word("append"), number(*list), number(*element)]));
    Value::list(reads.chain(appends))
}
