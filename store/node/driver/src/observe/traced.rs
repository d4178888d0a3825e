//! Records the traced requests of an executor, from the inbox through the log to the state machine.
//!
//! The trace context is part of each entry, so a member records its steps for all traced entries,
//! whichever member proposed them. The stored state between two steps is limited. With more traced
//! requests at a time, some spans are missing.

use crate::clock::Clock;
use quorate_consensus::raft::{Entry, LogWrite, Payload};
use quorate_kv::envelope;
use quorate_trace::{SpanValue, Tracer};
use quorate_types::{GroupId, LogIndex, SpanId, Time, TraceContext};
use std::collections::BTreeMap;
use std::time::Instant;

/// Maximum number of traced requests, and of traced entries, that are tracked at a time.
const FOLLOWED_MAX: usize = 4096;

/// The traced entries of one append, for the log thread.
#[derive(Clone, Debug)]
pub struct TracedAppend {
    /// When the append was sent.
    pub sent_at: Instant,
    /// The contexts of the entries, which are the parents of the log's spans.
    pub contexts: Vec<TraceContext>,
}

struct Appended {
    /// The span that proposed the entry.
    parent: TraceContext,
    /// The span from append to commit.
    context: TraceContext,
    at: Time,
}

pub struct TracedRequests {
    tracer: Tracer,
    clock: Clock,
    /// The clients' requests that are in no log yet, by the span that proposed them.
    waiting: BTreeMap<SpanId, Time>,
    entries: BTreeMap<(GroupId, LogIndex), Appended>,
}

impl TracedRequests {
    pub fn new(tracer: Tracer, clock: Clock) -> Self {
        TracedRequests { tracer, clock, waiting: BTreeMap::new(), entries: BTreeMap::new() }
    }

    /// A client's write was taken from the inbox.
    pub fn on_taken(&mut self, now: Time, requested_at: Time, parent: TraceContext) {
        self.end_step(parent, "queue", requested_at, now);
        // Some of these requests never reach a log, so it does not matter which one is removed.
        while self.waiting.len() >= FOLLOWED_MAX {
            self.waiting.pop_first();
        }
        self.waiting.insert(parent.span, now);
    }

    /// Entries are appended to the log of this member. The ones from its own clients have waited
    /// for a leader until now.
    pub fn on_append(&mut self, now: Time, group: GroupId, log: &LogWrite) -> Option<TracedAppend> {
        let mut contexts = Vec::new();
        for (entry, parent) in traced(&log.entries) {
            if let Some(taken_at) = self.waiting.remove(&parent.span) {
                self.end_step(parent, "wait for leader", taken_at, now);
            }
            let context = self.tracer.child(parent);
            contexts.push(context);
            while self.entries.len() >= FOLLOWED_MAX {
                self.entries.pop_first();
            }
            self.entries.insert((group, entry.index), Appended { parent, context, at: now });
        }
        if contexts.is_empty() {
            return None;
        }
        Some(TracedAppend { sent_at: self.clock.instant(now), contexts })
    }

    /// Committed entries are passed to the state machine.
    pub fn on_commit(&mut self, now: Time, group: GroupId, entries: &[Entry], leads: bool) {
        let role = SpanValue::String(if leads { "leader" } else { "follower" }.to_owned());
        for (entry, _) in traced(entries) {
            let Some(Appended { parent, context, at }) = self.entries.remove(&(group, entry.index))
            else {
                continue;
            };
            let start = self.clock.instant(at);
            let end = self.clock.instant(now);
            let mut span = self.tracer.span(context, Some(parent.span), "replicate", start, end);
            span.attributes = vec![
                ("quorate.log.index", SpanValue::Number(entry.index.0)),
                ("quorate.log.term", SpanValue::Number(entry.term.0)),
                ("quorate.role", role.clone()),
            ];
            self.tracer.end(span);
        }
    }

    fn end_step(&self, parent: TraceContext, name: &'static str, start: Time, end: Time) {
        let start = self.clock.instant(start);
        let end = self.clock.instant(end);
        self.tracer.end(self.tracer.span(
            self.tracer.child(parent),
            Some(parent.span),
            name,
            start,
            end,
        ));
    }
}

/// The traced entries in `entries`, with the spans that proposed them.
pub fn traced(entries: &[Entry]) -> impl Iterator<Item = (&Entry, TraceContext)> {
    entries.iter().filter_map(|entry| match &entry.payload {
        Payload::Command(bytes) => Some((entry, envelope::trace_context(bytes)?)),
        Payload::NoOp | Payload::Configuration(_) | Payload::Damaged => None,
    })
}
