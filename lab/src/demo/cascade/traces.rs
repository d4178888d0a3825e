//! Records what a shop does, as traces in the JSON of OpenTelemetry.

use quorate_resilience::Outcome;
use quorate_types::Lock;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::Instant;

/// All spans of a shop.
pub(super) struct Traces {
    start: Instant,
    next_id: AtomicU64,
    ended: Mutex<Vec<Ended>>,
}

/// What spans below another one need to know about it.
#[derive(Clone, Copy)]
pub(super) struct Context {
    trace: u64,
    id: u64,
}

/// A span that has not ended. If it is dropped, its caller has left, which is an error.
pub(super) struct Span {
    traces: Arc<Traces>,
    pub(super) context: Context,
    parent: u64,
    service: &'static str,
    name: &'static str,
    began: Instant,
    has_succeeded: bool,
}

struct Ended {
    context: Context,
    parent: u64,
    service: &'static str,
    name: &'static str,
    began: Duration,
    ended: Duration,
    has_succeeded: bool,
}

impl Traces {
    pub(super) fn new() -> Arc<Traces> {
        Arc::new(Traces {
            start: Instant::now(),
            next_id: AtomicU64::new(1),
            ended: Mutex::default(),
        })
    }

    /// Begins a span. Without a parent, it begins a trace, too.
    pub(super) fn begin(
        self: &Arc<Self>,
        parent: Option<Context>,
        service: &'static str,
        name: &'static str,
    ) -> Span {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let context = Context { trace: parent.map_or(id, |parent| parent.trace), id };
        let parent = parent.map_or(0, |parent| parent.id);
        let traces = self.clone();
        Span { traces, context, parent, service, name, began: Instant::now(), has_succeeded: false }
    }

    /// One line for each service.
    pub(super) fn json_lines(&self) -> String {
        let epoch =
            SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default() - self.start.elapsed();
        let time = |at: Duration| (epoch + at).as_nanos().to_string();
        let mut services: BTreeMap<&str, Vec<Value>> = BTreeMap::new();
        for span in self.ended.hold().iter() {
            services.entry(span.service).or_default().push(json!({
                "traceId": format!("{:032x}", span.context.trace),
                "spanId": format!("{:016x}", span.context.id),
                "parentSpanId": if span.parent == 0 { String::new() } else { format!("{:016x}", span.parent) },
                "name": span.name,
                "startTimeUnixNano": time(span.began),
                "endTimeUnixNano": time(span.ended),
                "status": { "code": if span.has_succeeded { 0 } else { 2 } },
            }));
        }
        let line = |(service, spans): (&str, Vec<Value>)| {
            let attribute = json!({ "key": "service.name", "value": { "stringValue": service } });
            let resource = json!({ "attributes": [attribute] });
            let part = json!({ "resource": resource, "scopeSpans": [{ "spans": spans }] });
            format!("{}\n", json!({ "resourceSpans": [part] }))
        };
        services.into_iter().map(line).collect()
    }
}

impl Span {
    pub(super) fn end(mut self, outcome: Outcome) {
        self.has_succeeded = outcome == Outcome::Succeeded;
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        let Span { context, parent, service, name, has_succeeded, .. } = *self;
        let began = self.began - self.traces.start;
        let ended = self.traces.start.elapsed();
        let span = Ended { context, parent, service, name, began, ended, has_succeeded };
        self.traces.ended.hold().push(span);
    }
}
