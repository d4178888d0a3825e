//! Response bodies.

use super::{CallError, Code, Status};
use crate::client::Open;
use crate::observe::counters::{Counters, Method};
use crate::observe::request_trace::RequestTrace;
use crate::outcome::{self, Outcome, Request};
use http::{HeaderMap, HeaderValue};
use http_body::{Frame, SizeHint};
use quorate_driver::{Handle, Keyspace, UserMeter};
use quorate_types::Bytes;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Instant;
use tokio::sync::mpsc;

/// A response body.
pub enum Body {
    /// A body with at most one frame.
    Whole(Option<Bytes>),
    /// The message of a unary call, followed by its status.
    Unary {
        /// The message with its prefix, until it was sent.
        frame: Option<Bytes>,
        /// The status, until it was sent.
        trailers: Option<HeaderMap>,
    },
    /// The messages of a stream from its task, followed by its status.
    Stream {
        /// Messages with their prefixes; an error is the status.
        frames: mpsc::Receiver<Result<Bytes, CallError>>,
        revoked: Revoked,
        /// Counts the end of the call. Taken when the status was sent.
        handled: Option<Handled>,
    },
    /// A converted body.
    Generated(Generated),
}

/// Completes with the status that ends a stream whose client has lost a right.
pub type Revoked = Pin<Box<dyn Future<Output = CallError> + Send>>;

pub type Generated = Pin<Box<dyn http_body::Body<Data = Bytes, Error = Infallible> + Send>>;

/// Counts a call when it ends. If it is dropped without a status, the client has canceled the call.
pub struct Handled {
    counters: Arc<Counters>,
    method: Method,
    code: Code,
    started: Instant,
    /// The call's span, if it is traced.
    trace: Option<RequestTrace>,
    /// Counts the call for its client.
    _open: Open,
    /// The node and the keyspace of a stream.
    stream: Option<(Handle, Keyspace)>,
    /// That of the user of a stream.
    meter: Option<Arc<UserMeter>>,
}

impl Handled {
    pub(crate) fn new(counters: Arc<Counters>, method: Method, open: Open) -> Self {
        counters.started(method);
        Handled {
            counters,
            method,
            code: Code::Cancelled,
            started: Instant::now(),
            trace: None,
            _open: open,
            stream: None,
            meter: None,
        }
    }

    /// Also ends the call's span.
    pub(crate) fn traced(mut self, trace: Option<RequestTrace>) -> Self {
        self.trace = trace;
        self
    }

    pub(crate) fn within(
        mut self,
        handle: &Handle,
        keyspace: Option<Keyspace>,
        user: Option<&str>,
    ) -> Self {
        self.meter = keyspace.is_some().then(|| handle.meters().users.of(user));
        self.stream = keyspace.map(|keyspace| (handle.clone(), keyspace));
        self
    }

    /// Ends a stream. Most errors of streams come from their clients, so only one with a declared
    /// cause is recorded.
    fn end_stream(self, result: &Result<(), CallError>) {
        if let (Some((handle, keyspace)), Err(error)) = (&self.stream, result)
            && error.has_declared_cause()
        {
            let request = Request::new(handle, self.method.name(), Some(keyspace));
            outcome::record(request, Outcome::Failed(&error.failure()));
        }
        self.with(result.as_ref().map_or_else(CallError::code, |()| Code::Ok));
    }

    pub fn with(mut self, code: Code) {
        self.code = code;
        if let Some(trace) = &mut self.trace {
            trace.set_code(code);
        }
    }

    pub fn sent(&self, len_bytes: usize) {
        self.counters.sent(len_bytes);
        if let Some(meter) = &self.meter {
            meter.sent_message();
        }
    }
}

impl Drop for Handled {
    fn drop(&mut self) {
        self.counters.handled(self.method, self.code, self.started.elapsed());
    }
}

/// The trailers of a successful call.
pub(crate) fn ok_trailers() -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    trailers
}

fn trailers(status: Result<(), CallError>) -> HeaderMap {
    let Err(status) = status else { return ok_trailers() };
    let mut trailers = HeaderMap::new();
    write_status(&status.into(), &mut trailers);
    trailers
}

/// Writes a status into headers or trailers.
pub(crate) fn write_status(status: &Status, headers: &mut HeaderMap) {
    if status.add_header(headers).is_err() {
        // If the text is not valid in a header, only the code is sent.
        headers.insert("grpc-status", HeaderValue::from(status.code() as i32));
    }
}

fn poll_next(
    frames: &mut mpsc::Receiver<Result<Bytes, CallError>>,
    revoked: &mut Revoked,
    context: &mut Context<'_>,
) -> Poll<Option<Result<Bytes, CallError>>> {
    match revoked.as_mut().poll(context) {
        Poll::Ready(status) => Poll::Ready(Some(Err(status))),
        Poll::Pending => frames.poll_recv(context),
    }
}

impl http_body::Body for Body {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let frame = match self.get_mut() {
            Body::Generated(body) => return body.as_mut().poll_frame(context),
            Body::Whole(bytes) => bytes.take().map(Frame::data),
            Body::Unary { frame, trailers, .. } => {
                frame.take().map(Frame::data).or_else(|| trailers.take().map(Frame::trailers))
            }
            Body::Stream { handled: None, .. } => None,
            Body::Stream { frames, revoked, handled } => {
                match ready!(poll_next(frames, revoked, context)) {
                    Some(Ok(bytes)) => {
                        if let Some(handled) = handled {
                            handled.sent(bytes.len());
                        }
                        Some(Frame::data(bytes))
                    }
                    end => {
                        let status = end.map_or(Ok(()), |end| end.map(drop));
                        if let Some(handled) = handled.take() {
                            handled.end_stream(&status);
                        }
                        Some(Frame::trailers(trailers(status)))
                    }
                }
            }
        };
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Body::Whole(bytes) => bytes.is_none(),
            Body::Unary { frame, trailers, .. } => frame.is_none() && trailers.is_none(),
            Body::Stream { handled, .. } => handled.is_none(),
            Body::Generated(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Body::Whole(bytes) => {
                SizeHint::with_exact(bytes.as_ref().map_or(0, |bytes| bytes.len() as u64))
            }
            Body::Unary { frame, trailers: None, .. } => {
                SizeHint::with_exact(frame.as_ref().map_or(0, |frame| frame.len() as u64))
            }
            _ => SizeHint::default(),
        }
    }
}
