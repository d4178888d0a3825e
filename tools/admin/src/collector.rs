//! Receives traces as a collector does: OTLP over gRPC or HTTP, and Zipkin's JSON.

use http::{Method, StatusCode, header};
use http_body_util::Full;
use prost::{DecodeError, Message};
use quorate_command::failure::Failure;
use quorate_command::output::grouped;
use quorate_diagnose::{Received, Spans};
use quorate_http::{JSON, Request, Response, json_response, response};
use quorate_proto::traces::any_value::Value as Any;
use quorate_proto::traces::status::StatusCode as SpanStatus;
use quorate_proto::traces::trace_service_server::{TraceService, TraceServiceServer};
use quorate_proto::traces::{
    ExportTraceServiceRequest, ExportTraceServiceResponse, ResourceSpans, Span,
};
use quorate_serve::serving::StopSignals;
use quorate_types::Lock;
use serde_json::json;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::time::sleep;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;

/// The default limit of OpenTelemetry's collector.
const BODY_LEN_MAX_BYTES: usize = 4 << 20;
/// Further requests wait. A request can need 25 times as much memory as its body.
const REQUESTS_MAX: usize = 4;
const GRPC: &str = "application/grpc";
const PROTOBUF: &str = "application/x-protobuf";

type Shared = Arc<Mutex<Spans>>;

/// Receives spans until the time is over, or the user ends it.
///
/// # Errors
/// If the address cannot be used.
pub async fn receive(address: SocketAddr, time: Option<Duration>) -> Result<Spans, Failure> {
    let mut stop = StopSignals::listen()?;
    let listener = TcpListener::bind(address).await;
    let listener =
        listener.map_err(|error| Failure::new(format!("cannot listen on {address}: {error}")))?;
    eprintln!(
        "Send traces to http://{address} over gRPC or HTTP. Press Ctrl-C when the incident is over."
    );
    let shared = Shared::default();
    let over = async {
        match time {
            Some(time) => sleep(time).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        () = collect(listener, shared.clone()) => {}
        () = over => {}
        stopped = stop.wait(&[]) => stopped?,
    }
    let spans = std::mem::take(&mut *shared.hold());
    eprintln!("Received {} spans.", grouped(spans.read_count()));
    Ok(spans)
}

/// Adds everything that arrives to `spans`, until it is dropped.
async fn collect(listener: TcpListener, spans: Shared) {
    let grpc = TraceServiceServer::new(Collector(spans.clone()))
        .max_decoding_message_size(BODY_LEN_MAX_BYTES);
    let capacity = Arc::new(Semaphore::new(REQUESTS_MAX));
    let respond = move |request: Request| {
        let mut grpc = grpc.clone();
        let spans = spans.clone();
        let capacity = capacity.clone();
        async move {
            let _permit = capacity.acquire().await;
            let kind = request.headers().get(header::CONTENT_TYPE);
            if !kind.is_some_and(|kind| kind.as_bytes().starts_with(GRPC.as_bytes())) {
                return respond(&spans, &request).map(|body| Body::new(Full::new(body)));
            }
            let Ok(response) = grpc.call(request.map(Full::new)).await;
            response
        }
    };
    quorate_http::serve(listener, BODY_LEN_MAX_BYTES, respond).await;
}

/// Receives OTLP over gRPC.
struct Collector(Shared);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: tonic::Request<ExportTraceServiceRequest>,
    ) -> Result<tonic::Response<ExportTraceServiceResponse>, Status> {
        let added = add(&mut self.0.hold(), request.get_ref());
        added.map_err(|error| Status::invalid_argument(error.to_string()))?;
        Ok(tonic::Response::new(ExportTraceServiceResponse::default()))
    }
}

fn respond(spans: &Shared, request: &Request) -> Response {
    let refused = |status, text: &str| json_response(status, &json!({ "message": text }));
    if request.method() != Method::POST
        || !["/v1/traces", "/api/v2/spans"].contains(&request.uri().path())
    {
        return refused(
            StatusCode::NOT_FOUND,
            "send OTLP to /v1/traces, or Zipkin's JSON to /api/v2/spans",
        );
    }
    if request.headers().contains_key(header::CONTENT_ENCODING) {
        return refused(StatusCode::UNSUPPORTED_MEDIA_TYPE, "send the traces without compression");
    }
    let kind = request.headers().get(header::CONTENT_TYPE);
    let body = request.body();
    let is_protobuf = kind.is_some_and(|kind| kind.as_bytes().starts_with(PROTOBUF.as_bytes()));
    let mut spans = spans.hold();
    let added = if is_protobuf {
        let request = ExportTraceServiceRequest::decode(body.clone());
        request.and_then(|request| add(&mut spans, &request)).map_err(|error| error.to_string())
    } else {
        spans.read(&body[..]).map_err(|error| error.to_string())
    };
    match added {
        Ok(()) if is_protobuf => response(StatusCode::OK, PROTOBUF, ""),
        Ok(()) => response(StatusCode::OK, JSON, "{}"),
        Err(error) => refused(StatusCode::BAD_REQUEST, &error),
    }
}

/// Adds all spans of a request.
///
/// # Errors
/// If one is malformed. Those before it were added.
fn add(spans: &mut Spans, request: &ExportTraceServiceRequest) -> Result<(), DecodeError> {
    for part in &request.resource_spans {
        let service = service(part).unwrap_or("unknown");
        for bytes in part.scope_spans.iter().flat_map(|scope| &scope.spans) {
            let span = Span::decode(bytes.clone())?;
            spans.receive(Received {
                trace: id(&span.trace_id),
                id: id(&span.span_id) as u64,
                parent: id(&span.parent_span_id) as u64,
                service,
                name: &span.name,
                start_ns: span.start_time_unix_nano,
                duration_ns: span.end_time_unix_nano.saturating_sub(span.start_time_unix_nano),
                is_error: span.status.is_some_and(|status| status.code == SpanStatus::Error as i32),
            });
        }
    }
    Ok(())
}

fn service(part: &ResourceSpans) -> Option<&str> {
    let mut attributes = part.resource.iter().flat_map(|resource| &resource.attributes);
    let named = attributes.find(|attribute| attribute.key == "service.name")?;
    match named.value.as_ref()?.value.as_ref()? {
        Any::StringValue(name) => Some(name),
        Any::IntValue(_) => None,
    }
}

fn id(bytes: &[u8]) -> u128 {
    bytes.iter().fold(0, |id, byte| id << 8 | u128::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::{Shared, collect};
    use prost::Message;
    use quorate_proto::traces::any_value::Value as Any;
    use quorate_proto::traces::trace_service_client::TraceServiceClient;
    use quorate_proto::traces::{
        AnyValue, ExportTraceServiceRequest, KeyValue, Resource, ResourceSpans, ScopeSpans, Span,
    };
    use quorate_types::{Bytes, Lock};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    fn request() -> ExportTraceServiceRequest {
        let value = Some(AnyValue { value: Some(Any::StringValue("shop".to_owned())) });
        let resource =
            Resource { attributes: vec![KeyValue { key: "service.name".to_owned(), value }] };
        let span =
            Span { trace_id: vec![1, 0xab].into(), name: "GET /".to_owned(), ..Span::default() };
        let span = Bytes::from(span.encode_to_vec());
        let scope_spans = vec![ScopeSpans { scope: None, spans: vec![span.clone(), span] }];
        ExportTraceServiceRequest {
            resource_spans: vec![ResourceSpans { resource: Some(resource), scope_spans }],
        }
    }

    #[tokio::test]
    async fn traces_arrive_over_grpc_and_http() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("it listens");
        let spans = Shared::default();
        tokio::spawn(collect(listener, spans.clone()));
        let mut client =
            TraceServiceClient::connect(format!("http://{address}")).await.expect("it listens");
        client.export(request()).await.expect("valid");
        assert_eq!(spans.hold().read_count(), 2);
        let body = request().encode_to_vec();
        let head = format!(
            "POST /v1/traces HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-type: application/x-protobuf\r\ncontent-length: {}\r\n\r\n",
            body.len()
        );
        let mut socket = TcpStream::connect(address).await.expect("it listens");
        socket.write_all(&[head.as_bytes(), &body].concat()).await.expect("open");
        let mut response = String::new();
        socket.read_to_string(&mut response).await.expect("open");
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        assert_eq!(spans.hold().read_count(), 4);
    }
}
