//! Converts a call's response from gRPC to JSON.

use super::json;
use super::lines::Lines;
use super::routes::Route;
use crate::grpc::{Body, PREFIX_LEN_BYTES, Status};
use http::response::Parts;
use http_body::Body as _;
use quorate_types::Bytes;
use std::future::poll_fn;
use std::pin::Pin;

/// A response that has started.
pub(super) struct StartedResponse {
    pub(super) body: Body,
}

/// Waits for the first message, so that a call that fails before it gets the right HTTP status.
///
/// # Errors
/// The status of the call.
pub(super) async fn answered(route: &Route, (parts, body): (Parts, Body)) -> Result<StartedResponse, Status> {
    if let Some(status) = Status::from_header_map(&parts.headers) {
        return Err(status);
    }
    match body {
        Body::Unary { frame: Some(frame), .. } if !route.gives_stream => {
            let mut text = Vec::new();
            json::write(&route.output, frame.slice(PREFIX_LEN_BYTES..), &mut text)?;
            let body = Body::Unary { frame: Some(Bytes::from(text)), trailers: None, _source: Some(frame) };
            Ok(StartedResponse { body })
        }
        mut body => {
            let first = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await;
            let first = first.map(|frame| frame.unwrap_or_else(|never| match never {}));
            if let Some(status) =
                first.as_ref().and_then(|frame| Status::from_header_map(frame.trailers_ref()?))
                && status.code() != crate::grpc::Code::Ok
            {
                return Err(status);
            }
            let lines = Lines::new(body, route.output.clone(), first);
            Ok(StartedResponse { body: Body::Made(Box::pin(lines)) })
        }
    }
}
