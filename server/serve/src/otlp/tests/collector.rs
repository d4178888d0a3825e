//! A collector for tests.

use prost::Message;
use quorate_proto::traces::Span;
use quorate_proto::traces::any_value::Value;
use quorate_proto::traces::trace_service_server::{TraceService, TraceServiceServer};
use quorate_proto::traces::{ExportTraceServiceRequest, ExportTraceServiceResponse};
use std::sync::{Arc, Mutex};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::transport::Server;
use tonic::{Request, Response, Status};

/// Spans in the order of their arrival, with their members.
#[derive(Clone, Default)]
pub struct Collector(Arc<Mutex<Vec<(String, Span)>>>);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        let mut all = self.0.lock().expect("nobody panics inside");
        for of_member in request.into_inner().resource_spans {
            let attributes = of_member.resource.expect("a member").attributes;
            let member =
                attributes.into_iter().find(|attribute| attribute.key == "service.instance.id");
            let Some(Value::StringValue(member)) = member.and_then(|member| member.value?.value)
            else {
                return Err(Status::invalid_argument("spans without a member"));
            };
            let spans = of_member.scope_spans.into_iter().flat_map(|scope| scope.spans);
            all.extend(spans.map(|span| (member.clone(), Span::decode(span).expect("a span"))));
        }
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

/// A port and its address.
pub async fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    (listener, address)
}

impl Collector {
    /// Receives spans on `listener` until the task is aborted.
    pub fn collect(&self, listener: TcpListener) -> JoinHandle<()> {
        let service = TraceServiceServer::new(self.clone());
        let serving = Server::builder()
            .add_service(service)
            .serve_with_incoming(TcpListenerStream::new(listener));
        tokio::spawn(async move { serving.await.expect("the listener is good") })
    }

    /// The received spans.
    pub fn take(&self) -> Vec<(String, Span)> {
        std::mem::take(&mut *self.0.lock().expect("nobody panics inside"))
    }
}
