//! Calls over WebSocket, because web pages cannot send a request stream and read the response at
//! the same time.
//!
//! Each message of the client is JSON as in a request's body. Each line of the response is a
//! message to the client. The call ends with the connection, and the connection with the call.

use super::call;
use super::input::Chunks;
use super::refusal::refuse;
use super::routes::Route;
use futures_util::{SinkExt, StreamExt};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, header};
use http_body::Body as _;
use hyper_util::rt::TokioIo;
use quorate_front_end::error;
use quorate_front_end::grpc::{Body, Status};
use quorate_front_end::request_body::RequestBody;
use quorate_front_end::server::Server;
use quorate_redis_server::Purpose;
use quorate_types::Bytes;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::{Message, Role, WebSocketConfig};

/// Maximum number of messages between the connection and the call.
const QUEUE_LEN: usize = 4;
/// The longest message. It is short, because each connection can have an unfinished one.
const MESSAGE_LEN_MAX_BYTES: usize = 64 << 10;
const PROTOCOL: HeaderValue = HeaderValue::from_static("websocket");

type Socket = WebSocketStream<TokioIo<hyper::upgrade::Upgraded>>;

/// Whether a request asks for an upgrade to WebSocket.
pub(super) fn is_requested(headers: &HeaderMap) -> bool {
    let upgrade = headers.get(header::UPGRADE).and_then(|protocol| protocol.to_str().ok());
    upgrade.is_some_and(|protocol| protocol.eq_ignore_ascii_case("websocket"))
}

/// Upgrades a connection to WebSocket.
pub(super) fn open(
    server: Arc<Server>,
    route: &'static Route,
    mut request: Request<RequestBody>,
) -> Response<Body> {
    let headers = request.headers();
    let Some(accept) =
        headers.get(header::SEC_WEBSOCKET_KEY).map(|key| derive_accept_key(key.as_bytes()))
    else {
        return refuse(&Status::invalid_argument("the header Sec-WebSocket-Key is missing"));
    };
    let Some(charge) = server.connection.holder.try_charge(QUEUE_LEN * MESSAGE_LEN_MAX_BYTES)
    else {
        return refuse(&error::overloaded().into());
    };

    let headers = headers.clone();
    let upgrading = hyper::upgrade::on(&mut request);
    tokio::spawn(server.clone().fairly(async move {
        let _charge = charge;
        match upgrading.await {
            Ok(upgraded) => {
                let limit = Some(MESSAGE_LEN_MAX_BYTES);
                let config =
                    WebSocketConfig::default().max_message_size(limit).max_frame_size(limit);
                let socket = WebSocketStream::from_raw_socket(
                    TokioIo::new(upgraded),
                    Role::Server,
                    Some(config),
                );
                serve_connection(server, route, &headers, socket.await).await;
            }
            Err(error) => tracing::debug!(%error, "a WebSocket upgrade failed"),
        }
    }));

    let mut response = Response::new(Body::Whole(None));
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.insert(header::UPGRADE, PROTOCOL);
    headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    let accept =
        HeaderValue::try_from(accept).expect("base64 has only characters that a header may have");
    headers.insert(header::SEC_WEBSOCKET_ACCEPT, accept);
    response
}

/// Passes messages in both directions until the client or the call ends.
async fn serve_connection(
    server: Arc<Server>,
    route: &'static Route,
    headers: &HeaderMap,
    socket: Socket,
) {
    let (mut sink, mut stream) = socket.split();
    let (chunks, taken) = mpsc::channel(QUEUE_LEN);

    let receiving = async {
        while let Some(Ok(message)) = stream.next().await {
            match message {
                Message::Text(_) | Message::Binary(_) => {
                    // A call that has ended accepts no more messages, and then its response ends,
                    // too.
                    let _ = chunks.send(message.into_data()).await;
                }
                Message::Close(_) => return,
                _ => {}
            }
        }
    };

    let responding = async {
        let mut body =
            call(server.clone(), route, headers, Chunks::Messages(taken)).await.into_body();
        while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
            let Ok(lines) = frame.unwrap_or_else(|never| match never {}).into_data() else { break };
            // The library copies each line twice.
            let _charge = server.connection.holder.charge_for(Purpose::Messages, 3 * lines.len());
            for line in text(&lines) {
                if sink.send(Message::text(line)).await.is_err() {
                    return;
                }
            }
        }
        let _ = sink.close().await;
    };

    let mut stalled = server.connection.stalled();
    tokio::select! {
        () = receiving => {}
        () = responding => {}
        () = stalled.raised() => {}
    }
}

fn text(lines: &Bytes) -> impl Iterator<Item = String> + '_ {
    let lines = lines.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    lines.map(|line| String::from_utf8_lossy(line).into_owned())
}
