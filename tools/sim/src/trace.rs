//! The events of a run, for comparing and explaining runs.
//!
//! All events go into a digest, so comparing two runs means comparing two numbers. The events
//! themselves are kept only on request. **Invariant:** the same scenario gives the same events and
//! the same text, byte for byte.

use crate::scenario::Scenario;
use quorate_consensus::raft::Role;
use quorate_types::{LogIndex, NodeId, Term, Time};
use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::hash::{Hash, Hasher};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Event {
    /// Simulated time since the start of the run.
    pub at: Time,
    pub actor: Actor,
    pub what: EventKind,
}

/// What an event is about.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Actor {
    Node(NodeId),
    Client(u64),
    /// The cluster as a whole, for example for partitions and phases.
    World,
}

/// What happened. Message numbers are unique in a run: `Sent` and `Delivered` with the same number
/// are about the same message. A message that is delivered twice was duplicated.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum EventKind {
    Sent {
        message: u64,
        to: NodeId,
        /// For example `Append` or `Vote`.
        kind: &'static str,
        term: Term,
        /// A summary of the contents.
        description: String,
    },
    Delivered {
        message: u64,
        from: NodeId,
    },
    Lost {
        message: u64,
        /// `partition`, `loss` or `down`.
        why: &'static str,
    },
    /// The role, the term or the known leader changed.
    Became {
        role: Role,
        term: Term,
        /// The known leader.
        leader: Option<NodeId>,
    },
    /// Writes to the log are durable.
    Persisted {
        /// The last durable entry.
        last: LogIndex,
    },
    Applied {
        /// The last applied entry.
        index: LogIndex,
        term: Term,
    },
    Installed {
        index: LogIndex,
    },
    Started {
        /// What the node found on its disk.
        description: String,
    },
    Crashed {
        how: &'static str,
    },
    Refused {
        /// The node's error message.
        description: String,
    },
    /// A fault began. `fault` is its position in the scenario.
    FaultBegan {
        fault: usize,
        description: String,
    },
    FaultEnded {
        fault: usize,
    },
    /// A client called.
    Invoked {
        /// The position in the scenario.
        operation: usize,
        description: String,
    },
    Returned {
        operation: usize,
        outcome: CallOutcome,
        description: String,
    },
    /// Anything else, for example that a phase begins or an invariant is violated.
    Note {
        description: String,
    },
    /// A Byzantine node deviated from its protocol.
    Lied {
        /// The name for such lies, in the plural.
        kind: &'static str,
        description: String,
    },
}

/// The result of a call for its client.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum CallOutcome {
    Done,
    /// The call had no effect.
    Failed,
    /// The call may have had an effect.
    Unknown,
}

/// A fast hash for events. It need not resist deliberate collisions.
#[derive(Default)]
struct Digest(u64);

impl Hasher for Digest {
    fn write(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(size_of::<u64>()) {
            let word = chunk.iter().fold(0, |word, byte| word << 8 | u64::from(*byte));
            self.write_u64(word);
        }
    }

    fn write_u8(&mut self, byte: u8) {
        self.write_u64(byte.into());
    }

    fn write_isize(&mut self, number: isize) {
        self.write_u64(number as u64);
    }

    fn write_u64(&mut self, word: u64) {
        // Multiplying by the golden ratio spreads each bit to many higher bits. The rotation moves
        // them down again.
        self.0 = (self.0.rotate_left(23) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// The events of one run.
pub struct Trace {
    digest: Digest,
    events: Option<Vec<Event>>,
    count: u64,
}

impl Trace {
    /// An empty trace, which keeps its events if `keep` is set.
    #[must_use]
    pub fn new(keep: bool) -> Self {
        Trace { digest: Digest::default(), events: keep.then(Vec::new), count: 0 }
    }

    /// Whether events are kept. If not, their texts are not needed.
    #[must_use]
    pub fn keeps(&self) -> bool {
        self.events.is_some()
    }

    /// Adds an event. The digest ignores texts, because they exist only if events are kept.
    pub fn push(&mut self, event: Event) {
        self.count += 1;
        event.at.hash(&mut self.digest);
        event.actor.hash(&mut self.digest);
        event.what.hash_without_texts(&mut self.digest);
        if let Some(events) = &mut self.events {
            events.push(event);
        }
    }

    /// Almost certainly differs if two runs differ.
    #[must_use]
    pub fn digest(&self) -> u64 {
        self.digest.finish()
    }

    #[must_use]
    pub fn count(&self) -> u64 {
        self.count
    }

    /// The events. Empty if they were not kept.
    #[must_use]
    pub fn events(&self) -> &[Event] {
        self.events.as_deref().unwrap_or_default()
    }

    /// The events as text, one per line.
    #[must_use]
    pub fn text(&self) -> String {
        let mut text = String::new();
        for event in self.events() {
            writeln!(text, "{event}").expect("a string takes everything");
        }
        text
    }
}

impl EventKind {
    /// Hashes everything except texts.
    fn hash_without_texts(&self, to: &mut impl Hasher) {
        std::mem::discriminant(self).hash(to);
        match self {
            EventKind::Sent { message, to: node, kind, term, .. } => {
                (message, node, kind, term).hash(to);
            }
            EventKind::Delivered { message, from } => (message, from).hash(to),
            EventKind::Lost { message, why } => (message, why).hash(to),
            EventKind::Became { role, term, leader } => (*role as u8, term, leader).hash(to),
            EventKind::Persisted { last } => last.hash(to),
            EventKind::Applied { index, term } => (index, term).hash(to),
            EventKind::Installed { index } => index.hash(to),
            EventKind::Crashed { how } => how.hash(to),
            EventKind::FaultBegan { fault, .. } | EventKind::FaultEnded { fault } => fault.hash(to),
            EventKind::Invoked { operation, .. } => operation.hash(to),
            EventKind::Returned { operation, outcome, .. } => (operation, outcome).hash(to),
            EventKind::Lied { kind, .. } => kind.hash(to),
            EventKind::Started { .. } | EventKind::Refused { .. } | EventKind::Note { .. } => {}
        }
    }
}

impl fmt::Display for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Actor::Node(id) => write!(f, "node {id}"),
            Actor::Client(client) => write!(f, "client {client}"),
            Actor::World => write!(f, "world"),
        }
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>14} {:<9} {}", self.at.to_string(), self.actor.to_string(), self.what)
    }
}

impl fmt::Display for EventKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            EventKind::Sent { message, to, kind, term, description } => {
                write!(f, "sends #{message} to {to}: {kind} in term {term} {description}")
            }
            EventKind::Delivered { message, from } => write!(f, "gets #{message} from {from}"),
            EventKind::Lost { message, why } => write!(f, "#{message} is lost: {why}"),
            EventKind::Became { role, term, leader: Some(leader) } => {
                write!(f, "is {role:?} in term {term}, leader {leader}")
            }
            EventKind::Became { role, term, leader: None } => {
                write!(f, "is {role:?} in term {term}, no leader")
            }
            EventKind::Persisted { last } => write!(f, "has synced its log up to {last}"),
            EventKind::Applied { index, term } => write!(f, "applied up to {index} of term {term}"),
            EventKind::Installed { index } => write!(f, "installed a snapshot at {index}"),
            EventKind::Started { description } => write!(f, "starts: {description}"),
            EventKind::Crashed { how } => write!(f, "crashes: {how}"),
            EventKind::Refused { description } => write!(f, "refuses to start: {description}"),
            EventKind::FaultBegan { fault, description } => {
                write!(f, "fault {fault} begins: {description}")
            }
            EventKind::FaultEnded { fault } => write!(f, "fault {fault} ends"),
            EventKind::Invoked { operation, description } => {
                write!(f, "calls {operation}: {description}")
            }
            EventKind::Returned { operation, outcome, description } => {
                write!(f, "call {operation} ends {outcome:?}: {description}")
            }
            EventKind::Note { description } => f.write_str(description),
            EventKind::Lied { description, .. } => write!(f, "lies: {description}"),
        }
    }
}

/// The data for the page about one run.
pub struct Explanation<'a> {
    pub scenario: &'a Scenario,
    pub violation: Option<&'a crate::Violation>,
    pub events: &'a [Event],
    /// The command that repeats the run.
    pub command: &'a str,
    pub coverage: &'a BTreeMap<&'static str, u64>,
}
