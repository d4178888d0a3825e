//! Receives and parses the bodies of HTTP requests within the memory budgets.

use crate::options::PARSED_LEN_MAX_BYTES;
use crate::request_body::Reservation;
use crate::requests::large_requests::MemoryWaiter;
use crate::server::Server;
use http::Response;
use http::request::Parts;
use quorate_http::{ErrorCode, json_error};
use quorate_types::Bytes;
use std::time::Duration;

/// The approximate maximum size of a page.
pub const PAGE_LEN_BYTES: u64 = 64 << 10;
/// How long a request waits for memory.
pub const CAPACITY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a client may take to send a request.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// The body of a request. Call it only after the client was authorized, because its memory is
/// reserved.
///
/// # Errors
/// The response, if the body has more than `limit` bytes, or does not arrive in time.
pub async fn body_of(
    parts: &mut Parts,
    body: axum::body::Body,
    limit: usize,
) -> Result<Bytes, Response<Bytes>> {
    let body = tokio::time::timeout(BODY_TIMEOUT, Reservation::receive(parts, body, limit)).await;
    body.ok().flatten().ok_or_else(|| {
        let text = format!("the request is incomplete, or longer than {limit} bytes");
        json_error(ErrorCode::TooLarge, &text)
    })
}

/// Waits until there is memory for parsing a body, which needs `parsed_len_bytes`. The returned
/// body keeps it.
///
/// # Errors
/// The response, if it needs too much, or does not get it in time.
pub async fn to_parse(
    server: &Server,
    body: Bytes,
    parsed_len_bytes: usize,
) -> Result<Bytes, Response<Bytes>> {
    if parsed_len_bytes > PARSED_LEN_MAX_BYTES {
        let text = "the request has too many objects and values, and nothing was changed: send fewer at once";
        return Err(json_error(ErrorCode::TooLarge, text));
    }
    if parsed_len_bytes as u64 <= PAGE_LEN_BYTES {
        return Ok(body);
    }
    let permit = MemoryWaiter { server, timeout: CAPACITY_TIMEOUT }
        .capacity(&server.stages.decoded, parsed_len_bytes as u64)
        .await;
    Ok(permit.map_err(|_| json_error(ErrorCode::Overloaded, "too many requests"))?.keep(body))
}
