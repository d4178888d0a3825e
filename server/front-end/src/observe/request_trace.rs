//! A call's part of its trace: the server span, and the steps in the front end.
//!
//! If the client sends a `traceparent`, the span continues its trace. Of the other calls, the
//! node's tracer samples some.

use crate::observe::counters::Method;
use http::HeaderMap;
use quorate_driver::Handle;
use quorate_trace::{SpanKind, SpanValue, Tracer};
use quorate_types::{SpanId, TraceContext};
use std::time::Instant;
use tonic::Code;

const TRACEPARENT: &str = "traceparent";

/// A traced call. Ends its span when it is dropped.
pub(crate) struct RequestTrace {
    tracer: Tracer,
    context: TraceContext,
    parent: Option<SpanId>,
    method: Method,
    started: Instant,
    code: Code,
}

/// Records the steps of a call.
#[derive(Clone)]
pub(crate) struct Steps {
    tracer: Tracer,
    context: TraceContext,
}

impl RequestTrace {
    /// `None` if the call is not traced.
    pub fn begin(handle: &Handle, method: Method, headers: &HeaderMap) -> Option<Self> {
        let tracer = handle.tracer()?;
        let given = headers.get(TRACEPARENT).map(http::HeaderValue::as_bytes);
        let (context, parent) = tracer.begin(given)?;
        let tracer = tracer.clone();
        let started = Instant::now();
        Some(RequestTrace { tracer, context, parent, method, started, code: Code::Cancelled })
    }

    pub fn steps(&self) -> Steps {
        Steps { tracer: self.tracer.clone(), context: self.context }
    }

    /// The result of the call. Without one, the client has disconnected.
    pub(crate) fn set_code(&mut self, code: Code) {
        self.code = code;
    }
}

impl Drop for RequestTrace {
    fn drop(&mut self) {
        let start = self.started;
        let end = Instant::now();
        let mut span = self.tracer.span(self.context, self.parent, self.method.path(), start, end);
        span.kind = SpanKind::Server;
        span.attributes = vec![
            ("rpc.system", SpanValue::String("grpc".to_owned())),
            ("rpc.service", SpanValue::String(self.method.service().to_owned())),
            ("rpc.method", SpanValue::String(self.method.name().to_owned())),
            ("rpc.grpc.status_code", SpanValue::Number(self.code as u64)),
        ];
        span.error = (self.code != Code::Ok).then(|| self.code.description().to_owned());
        self.tracer.end(span);
    }
}

impl Steps {
    /// The context of the call's span.
    pub fn context(&self) -> TraceContext {
        self.context
    }

    /// Records a step that ends now.
    pub fn end(&self, name: &'static str, start: Instant) {
        self.tracer.step(self.context, name, start);
    }
}
