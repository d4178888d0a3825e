//! Keeps each response charged to its client until the socket has it.
//!
//! **Problem.** The HTTP/2 library queues whatever a handler returns, even a refusal, and does not
//! say when it has sent it. **Idea.** It drops bytes only after it has written them. So each frame
//! owns its charge. A response without a whole body also puts the charge of its request into the
//! value of a header.
//!
//! **Invariant.** Every response of a port passes [`charged`], so a route cannot forget it.

use http::{HeaderMap, HeaderValue, Response, header};
use http_body::{Frame, SizeHint};
use quorate_front_end::grpc::Body;
use quorate_redis_server::{Charge, Purpose};
use quorate_types::Bytes;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// The charge for a request includes a whole body of this length.
const INCLUDED_LEN_BYTES: usize = 1 << 10;
/// The memory of a queued frame besides its bytes.
const FRAME_OVERHEAD_BYTES: usize = 512;

/// A body whose frames are charged.
pub(crate) struct ChargedBody {
    body: Body,
    request: Arc<Charge>,
    /// Whether it has exactly one data frame, which is sent after the headers.
    is_whole: bool,
}

struct Queued {
    bytes: Bytes,
    _request: Arc<Charge>,
    _frame: Option<Charge>,
}

impl AsRef<[u8]> for Queued {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Makes `response` keep the charge of its `request`.
pub(crate) fn charged(mut response: Response<Body>, request: Charge) -> Response<ChargedBody> {
    let request = Arc::new(request);
    let is_whole = match response.body() {
        Body::Whole(Some(bytes)) | Body::Unary { frame: Some(bytes), .. } => !bytes.is_empty(),
        _ => false,
    };
    if !is_whole {
        keep_in_header(response.headers_mut(), request.clone());
    }
    response.map(|body| ChargedBody { body, request, is_whole })
}

fn keep_in_header(headers: &mut HeaderMap, request: Arc<Charge>) {
    if headers.is_empty() {
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    }
    let value = headers.values_mut().next().expect("there is one");

    let bytes = Bytes::copy_from_slice(value.as_bytes());
    let owner = Bytes::from_owner(Queued { bytes, _request: request, _frame: None });
    *value = HeaderValue::from_maybe_shared(owner).expect("it was a valid value before");
    // Otherwise, the table for header compression would keep it.
    value.set_sensitive(true);
}

impl ChargedBody {
    fn queued(&self, bytes: Bytes) -> Bytes {
        let is_included = self.is_whole && bytes.len() <= INCLUDED_LEN_BYTES;
        let len_bytes = bytes.len() + FRAME_OVERHEAD_BYTES;
        let frame =
            (!is_included).then(|| self.request.holder().charge_for(Purpose::Messages, len_bytes));
        Bytes::from_owner(Queued { bytes, _request: self.request.clone(), _frame: frame })
    }
}

impl http_body::Body for ChargedBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        Poll::Ready(frame.map(|Ok(frame)| Ok(frame.map_data(|bytes| self.queued(bytes)))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::{Body, Bytes, Purpose, Response, charged};
    use http_body::Body as _;
    use quorate_redis_server::{Accounts, PortKind};
    use std::pin::Pin;
    use std::task::{Context, Poll, Waker};

    #[test]
    fn whatever_the_library_queues_keeps_its_charge() {
        let accounts = Accounts::new(1 << 30);
        let holder = accounts.open(PortKind::Http, false, || {});
        let held = || {
            [Purpose::Requests, Purpose::Messages]
                .map(|purpose| accounts.pool().held_bytes(purpose))
        };
        let respond =
            |body| charged(Response::new(Body::Whole(body)), holder.charge(7)).into_parts();

        let (head, body) = respond(None);
        drop(body);
        assert_eq!(held(), [7, 0]);
        drop(head);

        let (head, mut body) = respond(Some(Bytes::from(vec![0; 100_000])));
        let polled = Pin::new(&mut body).poll_frame(&mut Context::from_waker(Waker::noop()));
        let Poll::Ready(Some(Ok(frame))) = polled else { panic!("the body is in memory") };
        let last_byte = frame.into_data().unwrap().slice(99_999..);
        drop((head, body));
        assert_eq!(held(), [7, 100_512]);

        drop(last_byte);
        assert_eq!(held(), [0, 0]);
    }
}
