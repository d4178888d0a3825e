//! Traces: they show how long each step of a request took, on all members and in all services.
//!
//! **Problem:** histograms show that something is slow, but not what a slow write waited for, and
//! on which member.
//!
//! **Idea:** for some requests, every step is recorded as a *span* with a name, a start, an end,
//! and a parent span. The request and its log entry contain the [`TraceContext`], so each member
//! records its own steps with its own clock. The collector of the spans combines them.
//!
//! **Invariant:** a span goes to a queue with a limit, or is dropped and counted. Nothing ever
//! waits for it. Without a tracer, each step costs a single branch.

#![forbid(unsafe_code)]

use quorate_types::{Lock, Rng, SpanId, TraceContext, TraceId};
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::sync::mpsc;

/// The header with the [`TraceContext`].
pub const TRACEPARENT: &str = "traceparent";
/// Maximum number of finished spans that wait to be sent.
const SPANS_LEN: usize = 16_384;
/// The unit of the sampling rate.
const MILLION: u64 = 1_000_000;

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SpanValue {
    Number(u64),
    String(String),
}

/// The role of a span. The numbers are those of the OpenTelemetry protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SpanKind {
    Internal = 1,
    /// It responds to a request.
    Server = 2,
    /// It sends a request.
    Client = 3,
    /// It publishes a message.
    Producer = 4,
    /// It handles a message.
    Consumer = 5,
}

/// A finished step.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Span {
    /// The member that executed it.
    pub member: Arc<str>,
    /// The ids of the trace and of this span.
    pub context: TraceContext,
    /// The parent span; `None` for the first one of a trace.
    pub parent: Option<SpanId>,
    pub name: &'static str,
    pub kind: SpanKind,
    /// The start in nanoseconds since 1970, on the clock of the member.
    pub start_unix_ns: u64,
    pub end_unix_ns: u64,
    pub attributes: Vec<(&'static str, SpanValue)>,
    /// Why the step failed, if it did.
    pub error: Option<String>,
}

pub type Spans = mpsc::Receiver<Span>;

/// Sends finished spans to the exporter. Clones share the queue.
#[derive(Clone)]
pub struct SpanSender {
    spans: mpsc::Sender<Span>,
    dropped: Arc<AtomicU64>,
}

impl SpanSender {
    #[must_use]
    pub fn channel() -> (SpanSender, Spans) {
        let (spans, receiver) = mpsc::channel(SPANS_LEN);
        (SpanSender { spans, dropped: Arc::default() }, receiver)
    }

    /// Counts dropped spans. This does not keep the channel open.
    #[must_use]
    pub fn dropped_count(&self) -> DroppedSpans {
        DroppedSpans(self.dropped.clone())
    }
}

/// Counts the spans that were dropped because the queue was full.
pub struct DroppedSpans(Arc<AtomicU64>);

impl DroppedSpans {
    /// The number of dropped spans since the last call.
    #[must_use]
    pub fn take(&self) -> u64 {
        self.0.swap(0, Ordering::Relaxed)
    }
}

/// The tracer of one member. Clones are the same tracer.
#[derive(Clone)]
pub struct Tracer(Arc<Inner>);

struct Inner {
    member: Arc<str>,
    samples_per_million: u32,
    ids: Mutex<Rng>,
    spans: SpanSender,
}

impl fmt::Debug for Tracer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tracer").field("member", &self.0.member).finish_non_exhaustive()
    }
}

impl Tracer {
    /// The tracer of `member`. It records `samples_per_million` of the requests whose client does
    /// not decide this. Two tracers must never have the same `seed`.
    #[must_use]
    pub fn new(member: &str, samples_per_million: u32, seed: u64, spans: SpanSender) -> Self {
        let ids = Mutex::new(Rng::new(seed));
        Tracer(Arc::new(Inner { member: member.into(), samples_per_million, ids, spans }))
    }

    /// Starts the trace of a request with this `traceparent`. Returns the context for the span of
    /// the request, and its parent; `None` if the request is not recorded. If the client has not
    /// decided this, it is random.
    #[must_use]
    pub fn begin(&self, traceparent: Option<&[u8]>) -> Option<(TraceContext, Option<SpanId>)> {
        if let Some(given) = traceparent.and_then(TraceContext::parse) {
            return given.is_sampled().then(|| (self.child(given), Some(given.span)));
        }
        let mut ids = self.ids();
        let wanted = u64::from(self.0.samples_per_million);
        if wanted == 0 || !ids.chance(wanted.min(MILLION), MILLION) {
            return None;
        }
        let trace = u128::from(ids.next_u64()) << 64 | u128::from(ids.next_u64().max(1));
        let span = SpanId(ids.next_u64().max(1));
        Some((TraceContext { trace: TraceId(trace), span, flags: TraceContext::SAMPLED }, None))
    }

    /// Opens a span under `traceparent`. `None` as for [`Tracer::begin`]: the caller then passes
    /// `traceparent` on as it is.
    #[must_use]
    pub fn open(
        &self,
        name: &'static str,
        kind: SpanKind,
        traceparent: Option<&[u8]>,
    ) -> Option<OpenSpan> {
        let (context, parent) = self.begin(traceparent)?;
        let tracer = self.clone();
        let start = Instant::now();
        Some(OpenSpan {
            tracer,
            context,
            parent,
            name,
            kind,
            start,
            attributes: Vec::new(),
            error: None,
        })
    }

    /// The context of a new child span of `parent`.
    #[must_use]
    pub fn child(&self, parent: TraceContext) -> TraceContext {
        TraceContext { span: SpanId(self.ids().next_u64().max(1)), ..parent }
    }

    /// Records a step of `parent` that lasted from `start` until now.
    pub fn step(&self, parent: TraceContext, name: &'static str, start: Instant) {
        self.end(self.span(self.child(parent), Some(parent.span), name, start, Instant::now()));
    }

    /// A span of this member with these start and end times.
    #[must_use]
    pub fn span(
        &self,
        context: TraceContext,
        parent: Option<SpanId>,
        name: &'static str,
        start: Instant,
        end: Instant,
    ) -> Span {
        // Both times come from a single reading of the wall clock. Otherwise, a span could end
        // before it starts.
        let end_unix_ns = unix_ns(end.max(start));
        let lasted_ns =
            u64::try_from(end.saturating_duration_since(start).as_nanos()).unwrap_or(u64::MAX);
        Span {
            member: self.0.member.clone(),
            context,
            parent,
            name,
            kind: SpanKind::Internal,
            start_unix_ns: end_unix_ns.saturating_sub(lasted_ns),
            end_unix_ns,
            attributes: Vec::new(),
            error: None,
        }
    }

    /// Sends a finished span, or drops it if the queue is full.
    pub fn end(&self, span: Span) {
        if self.0.spans.spans.try_send(span).is_err() {
            self.0.spans.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn ids(&self) -> std::sync::MutexGuard<'_, Rng> {
        self.0.ids.hold()
    }
}

/// A step in progress. It ends when it is dropped.
#[derive(Debug)]
pub struct OpenSpan {
    tracer: Tracer,
    context: TraceContext,
    parent: Option<SpanId>,
    name: &'static str,
    kind: SpanKind,
    start: Instant,
    attributes: Vec<(&'static str, SpanValue)>,
    error: Option<String>,
}

impl OpenSpan {
    /// The `traceparent` for what this step causes.
    #[must_use]
    pub fn context(&self) -> TraceContext {
        self.context
    }

    /// Adds an attribute. It must contain no secret.
    pub fn set_text(&mut self, key: &'static str, value: impl Into<String>) {
        self.attributes.push((key, SpanValue::String(value.into())));
    }

    pub fn set_number(&mut self, key: &'static str, value: u64) {
        self.attributes.push((key, SpanValue::Number(value)));
    }

    /// Marks the step as failed.
    pub fn fail(&mut self, why: impl Into<String>) {
        self.error = Some(why.into());
    }
}

impl Drop for OpenSpan {
    fn drop(&mut self) {
        let span =
            self.tracer.span(self.context, self.parent, self.name, self.start, Instant::now());
        let attributes = std::mem::take(&mut self.attributes);
        let error = self.error.take();
        self.tracer.end(Span { kind: self.kind, attributes, error, ..span });
    }
}

/// A duration as an attribute.
#[must_use]
pub fn micros(duration: Duration) -> SpanValue {
    SpanValue::Number(u64::try_from(duration.as_micros()).unwrap_or(u64::MAX))
}

/// Converts a time to the current wall clock.
fn unix_ns(moment: Instant) -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
    u64::try_from(now.saturating_sub(moment.elapsed()).as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::{SPANS_LEN, SpanSender, Tracer};
    use std::time::Instant;

    const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7";

    #[test]
    fn the_client_or_the_sampling_rate_decides() {
        let tracer = |samples| Tracer::new("a", samples, 1, SpanSender::channel().0);
        let begun = |samples, flags: &str| {
            tracer(samples).begin(Some(format!("{PARENT}-{flags}").as_bytes()))
        };
        let (context, parent) = begun(0, "01").expect("recorded");
        assert_eq!(parent.expect("the client's").0, 0x00f0_67aa_0ba9_02b7);
        assert_ne!(context.span, parent.expect("the client's"));
        assert_eq!(begun(1_000_000, "00"), None);
        assert_eq!(tracer(0).begin(None), None);
        assert!(
            tracer(1_000_000).begin(Some(b"nonsense")).is_some_and(|(_, parent)| parent.is_none())
        );
        let half = tracer(500_000);
        let recorded = (0..1000).filter(|_| half.begin(None).is_some()).count();
        assert!((400..600).contains(&recorded), "{recorded}");
    }

    #[test]
    fn spans_beyond_the_limit_are_dropped_and_counted() {
        let (spans, mut receiver) = SpanSender::channel();
        let tracer = Tracer::new("a", 1_000_000, 1, spans.clone());
        let (context, _) = tracer.begin(None).expect("recorded");
        for _ in 0..SPANS_LEN + 2 {
            tracer.step(context, "step", Instant::now());
        }
        let dropped = spans.dropped_count();
        assert_eq!((dropped.take(), dropped.take()), (2, 0));
        let span = receiver.try_recv().expect("a span was sent");
        assert_eq!((span.parent, span.context.trace), (Some(context.span), context.trace));
        assert!(span.start_unix_ns <= span.end_unix_ns);
        let now = Instant::now();
        for _ in 0..100 {
            let span = tracer.span(context, None, "nothing", now, now);
            assert_eq!(
                span.start_unix_ns, span.end_unix_ns,
                "both times come from one reading of the clock"
            );
        }
    }
}
