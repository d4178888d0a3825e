//! The responses of a starting node to gRPC calls, health checks and other HTTP requests.

use super::{REQUEST_LEN_MAX_BYTES, refusal};
use crate::authority::AuthorityRewriter;
use bytes::Bytes;
use http::{HeaderName, HeaderValue, Request, StatusCode, header};
use http_body_util::Full;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use quorate_health::StartPhase;
use quorate_http::{ErrorCode, JSON, Response, json_error_with, response, text_response};
use serde_json::json;
use std::convert::Infallible;
use std::pin::pin;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;

/// For each connection with HTTP/2. Its client may not read the responses.
const STREAMS_MAX: u32 = 16;
/// The default of HTTP/2, for each stream and for the connection.
const WINDOW_LEN_BYTES: u32 = (64 << 10) - 1;
/// The gRPC status `Unavailable`.
const UNAVAILABLE: &str = "14";

/// etcd's client for Go sends calls to all nodes that accept a connection. It repeats a write on
/// the next node only after an error with exactly this text.
const NEVER_SENT: &str = "there is no connection available";
/// It repeats these calls after any `Unavailable`, so `etcdctl` can show the progress.
const REPEATED_CALLS: [&str; 4] = [
    "/etcdserverpb.KV/Range",
    "/etcdserverpb.Maintenance/Status",
    "/etcdserverpb.Cluster/MemberList",
    "/etcdserverpb.Auth/Authenticate",
];

/// Serves a connection until it ends. Asks the client to leave once `must_close` returns.
pub(super) async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    phase: watch::Receiver<StartPhase>,
    must_close: impl Future<Output = ()>,
) {
    let mut builder = Builder::new(TokioExecutor::new());
    builder.http1().keep_alive(false).max_buf_size(REQUEST_LEN_MAX_BYTES);
    builder
        .http2()
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(REQUEST_LEN_MAX_BYTES as u32)
        .initial_stream_window_size(WINDOW_LEN_BYTES)
        .initial_connection_window_size(WINDOW_LEN_BYTES);

    let service = service_fn(move |request| {
        let response = respond(&request, *phase.borrow()).map(Full::new);
        std::future::ready(Ok::<_, Infallible>(response))
    });
    let stream = TokioIo::new(AuthorityRewriter::new(stream));
    let mut connection = pin!(builder.serve_connection(stream, service));

    tokio::select! {
        _ = connection.as_mut() => return,
        () = must_close => connection.as_mut().graceful_shutdown(),
    }
    drop(connection.await);
}

fn respond<B>(request: &Request<B>, phase: StartPhase) -> Response {
    let path = request.uri().path();
    let begins_with = |name: HeaderName, prefix: &[u8]| {
        request.headers().get(name).is_some_and(|value| value.as_bytes().starts_with(prefix))
    };
    if begins_with(header::CONTENT_TYPE, b"application/grpc") {
        let needs_exact_text =
            begins_with(header::USER_AGENT, b"grpc-go") && !REPEATED_CALLS.contains(&path);
        return unavailable(&if needs_exact_text { NEVER_SENT.to_owned() } else { refusal(phase) });
    }

    match path.split('/').nth(1) {
        // A restart would only repeat the start.
        Some("livez") => text_response(StatusCode::OK, "ok\n"),
        Some("readyz") => text_response(
            StatusCode::SERVICE_UNAVAILABLE,
            format!("[-]started failed: this node {phase}\n"),
        ),
        Some("health") => {
            let body = json!({"health": "false", "reason": format!("this node {phase}")});
            response(StatusCode::SERVICE_UNAVAILABLE, JSON, body.to_string())
        }
        _ => json_error_with(ErrorCode::Unavailable, &refusal(phase), json!({"starting": phase})),
    }
}

/// A gRPC response that has only its status.
fn unavailable(text: &str) -> Response {
    let mut response = response(StatusCode::OK, "application/grpc", Bytes::new());
    let text = HeaderValue::try_from(text.replace('%', "%25")).expect("the text is ASCII");

    let headers = response.headers_mut();
    headers.insert("grpc-status", HeaderValue::from_static(UNAVAILABLE));
    headers.insert("grpc-message", text);
    // Quorate's clients then know that nothing was done, and send a write to another node.
    headers.insert("quorate-error", HeaderValue::from_static("no-majority"));
    response
}

#[cfg(test)]
mod tests {
    use super::{NEVER_SENT, Request, StartPhase, respond};

    #[test]
    fn a_write_of_the_client_for_go_gets_the_text_that_it_repeats() {
        let text = |agent: &str, call: &str| {
            let request = Request::post(format!("/etcdserverpb.KV/{call}"))
                .header("content-type", "application/grpc")
                .header("user-agent", agent);
            let response = respond(&request.body(()).unwrap(), StartPhase::Opening);
            response.headers()["grpc-message"].to_str().unwrap().to_owned()
        };
        assert_eq!(text("grpc-go/1.59.0", "Txn"), NEVER_SENT);
        assert!(text("grpc-go/1.59.0", "Range").contains("is starting"));
        assert!(text("grpc-java-netty/1.60.0", "Txn").contains("is starting"));
    }
}
