//! Converts a call's response from gRPC to JSON.

use super::json;
use super::lines::Lines;
use super::routes::Route;
use http::Response;
use http_body::Body as _;
use quorate_front_end::grpc::{Body, Status};
use quorate_front_end::server::Server;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use tokio::task::spawn_blocking;

/// A response that has started.
pub(super) struct StartedResponse {
    pub(super) body: Body,
}

/// Waits for the first message, so that a call that fails before it gets the right HTTP status.
///
/// # Errors
/// The status of the call.
pub(super) async fn start_response(
    server: Arc<Server>,
    route: &Route,
    response: Response<Body>,
) -> Result<StartedResponse, Status> {
    let (parts, body) = response.into_parts();
    if let Some(status) = Status::from_header_map(&parts.headers) {
        return Err(status);
    }
    match body {
        Body::Unary { frame: Some(frame), .. } if !route.gives_stream => {
            let kind = route.output.clone();
            let is_long = frame.len() > json::CONVERTED_AT_ONCE_LEN_BYTES;
            let write = move || json::write(&server, &kind, &frame, b"", b"");
            let failed = |_| Err(Status::internal("the response cannot be converted"));
            let text =
                if is_long { spawn_blocking(write).await.unwrap_or_else(failed) } else { write() };
            let body = Body::Unary { frame: Some(text?), trailers: None };
            Ok(StartedResponse { body })
        }
        mut body => {
            let first = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await;
            let first = first.map(|frame| frame.unwrap_or_else(|never| match never {}));
            if let Some(status) =
                first.as_ref().and_then(|frame| Status::from_header_map(frame.trailers_ref()?))
                && status.code() != quorate_front_end::grpc::Code::Ok
            {
                return Err(status);
            }
            let lines = Lines::new(server, body, route.output.clone(), first);
            Ok(StartedResponse { body: Body::Generated(Box::pin(lines)) })
        }
    }
}
