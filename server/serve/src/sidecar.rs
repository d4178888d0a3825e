//! `quorate sidecar`: the HTTP APIs for sagas, rate limits and idempotency keys, with another store than a Quorate
//! cluster.

use crate::serving::{self, StopSignals};
use http::{HeaderMap, HeaderName, HeaderValue, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use prost::Message;
use quorate_command::connection::ConnectionArgs;
use quorate_command::failure::Failure;
use quorate_command::logging::LogArgs;
use quorate_http::{ErrorCode, Request, json_error};
use quorate_idempotency::{Keys, api as idempotency};
use quorate_limits::driver::{RecordStoreLimits, api as limits, envoy};
use quorate_postgres::PostgresRecordStore;
use quorate_proto::ratelimit::RateLimitRequest;
use quorate_record_store::RecordStore;
use quorate_saga::driver::{Sagas, api as sagas};
use quorate_types::Bytes;
use std::convert::Infallible;
use std::future::ready;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpListener;

/// The longest body of a request.
const BODY_LEN_MAX_BYTES: usize = idempotency::BODY_LEN_MAX_BYTES;
/// The longest request of Envoy.
const GRPC_LEN_MAX_BYTES: usize = 64 << 10;
const GRPC_INVALID_ARGUMENT: u16 = 3;
const GRPC_UNAVAILABLE: u16 = 14;

type Page = UnsyncBoxBody<Bytes, Infallible>;

/// Serve sagas, rate limits and idempotency keys from PostgreSQL, or from any etcd cluster
///
/// For teams without a Quorate cluster. The HTTP API is that of a Quorate node: /v1/sagas, /v1/limits and
/// /v1/idempotency. Envoy finds its rate limit service at the same address. Start it on two machines. If one is lost,
/// the other one continues its sagas.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate sidecar --database postgres://shop@db/shop
  quorate sidecar --endpoints 10.0.0.1:2379,10.0.0.2:2379
  quorate saga start order --endpoints 127.0.0.1:2390")]
pub struct Args {
    /// Store everything in this database [default: in the cluster of --endpoints, which can be any etcd v3 cluster]
    #[arg(long, value_name = "POSTGRES-URL", env = "QUORATE_SIDECAR_DATABASE", hide_env_values = true)]
    database: Option<String>,
    /// Address for clients. Anybody who reaches it can start sagas and change limits
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:2390")]
    listen: SocketAddr,
    /// Hosts that sagas may call, comma-separated
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', default_value = "*")]
    hosts: Vec<String>,
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    logs: LogArgs,
}

/// The services that clients can use.
struct Blocks<L> {
    sagas: Sagas<L>,
    limits: RecordStoreLimits<L>,
    keys: Keys<L>,
}

impl Args {
    pub fn run(self) -> Result<(), Failure> {
        self.logs.start("info")?;
        serving::run(self.go())
    }

    async fn go(&self) -> Result<(), Failure> {
        let mut signals = StopSignals::listen()?;
        let Some(url) = &self.database else {
            return self.serve(self.connection.client()?, &mut signals).await;
        };
        let config = url.parse().map_err(|error| Failure::Usage(format!("the PostgreSQL URL: {error}")))?;
        let record_store =
            PostgresRecordStore::open(config, self.connection.tls.options().unwrap_or_default()).await;
        self.serve(record_store.map_err(|error| Failure::new(error.to_string()))?, &mut signals).await
    }

    async fn serve(&self, record_store: impl RecordStore, signals: &mut StopSignals) -> Result<(), Failure> {
        let listener = TcpListener::bind(self.listen).await;
        let listener =
            listener.map_err(|error| Failure::new(format!("cannot listen on {}: {error}", self.listen)))?;
        // Two processes must not have the same name.
        let random = getrandom::u64().map_err(|error| Failure::new(error.to_string()))?;
        let record_store = Arc::new(record_store);
        let sagas =
            Sagas::start(format!("sidecar-{random:016x}"), record_store.clone(), self.hosts.clone(), None);
        let blocks = Arc::new(Blocks {
            sagas: sagas.map_err(serving::no_threads)?,
            limits: RecordStoreLimits::new(record_store.clone()),
            keys: Keys::new(record_store),
        });
        println!("Sagas, rate limits and idempotency keys are served at http://{}/v1/.", self.listen);
        println!("Use `quorate saga --endpoints {}` for sagas.", self.listen);
        let served = quorate_http::serve(listener, BODY_LEN_MAX_BYTES, move |request| {
            let blocks = blocks.clone();
            async move { blocks.respond(&request).await }
        });
        tokio::select! {
            () = served => Ok(()),
            stopped = signals.wait(&[]) => stopped,
        }
    }
}

impl<L: RecordStore> Blocks<L> {
    /// Handles a call of Envoy's rate limit service, over gRPC.
    async fn respond_to_envoy(&self, request: &Request) -> http::Response<Page> {
        let body = Some(request.body()).filter(|body| body.len() <= GRPC_LEN_MAX_BYTES);
        let message = body.and_then(|body| body.strip_prefix(&[0])).and_then(|rest| rest.get(4..));
        let request = message.and_then(|message| RateLimitRequest::decode(message).ok());
        let reply = match request {
            Some(request) => self.limits.respond_to_envoy(request).await.map_err(|uncounted| {
                let status = if uncounted.is_unavailable { GRPC_UNAVAILABLE } else { GRPC_INVALID_ARGUMENT };
                (status, uncounted.reason)
            }),
            None => Err((GRPC_INVALID_ARGUMENT, "the request is invalid, compressed or too long".to_owned())),
        };
        let (body, trailers) = match reply {
            Ok(response) => {
                let message = response.encode_to_vec();
                let len =
                    u32::try_from(message.len()).expect("a response has some bytes for each descriptor");
                ([&[0], &len.to_be_bytes()[..], &message].concat(), grpc_status(0, ""))
            }
            Err((status, text)) => (Vec::new(), grpc_status(status, &text)),
        };
        let body = Full::new(Bytes::from(body)).with_trailers(ready(Some(Ok(trailers))));
        let mut response = http::Response::new(body.boxed_unsync());
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        response
    }

    async fn respond(&self, request: &Request) -> http::Response<Page> {
        let path = request.uri().path();
        let response = if path == envoy::PATH {
            return self.respond_to_envoy(request).await;
        } else if path.starts_with(limits::PREFIX) {
            self.limits.respond(request).await
        } else if path.starts_with(idempotency::PREFIX) {
            idempotency::respond(&self.keys, request, true).await
        } else if path.starts_with(sagas::PATH) {
            sagas::respond(&self.sagas, request).await
        } else {
            let text = "this sidecar serves /v1/sagas, /v1/limits and /v1/idempotency";
            json_error(ErrorCode::PathNotFound, text)
        };
        response.map(|body| Full::new(body).boxed_unsync())
    }
}

fn grpc_status(status: u16, text: &str) -> HeaderMap {
    let text = utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
    let message = HeaderValue::from_str(&text).expect("it only has letters, digits and percent signs");
    HeaderMap::from_iter([
        (HeaderName::from_static("grpc-status"), HeaderValue::from(status)),
        (HeaderName::from_static("grpc-message"), message),
    ])
}

#[cfg(test)]
mod tests {
    use super::{BODY_LEN_MAX_BYTES, Blocks};
    use http::Request;
    use quorate_idempotency::Keys;
    use quorate_limits::driver::RecordStoreLimits;
    use quorate_proto::ratelimit::rate_limit_descriptor::Entry;
    use quorate_proto::ratelimit::rate_limit_response::Code;
    use quorate_proto::ratelimit::rate_limit_service_client::RateLimitServiceClient;
    use quorate_proto::ratelimit::{RateLimitDescriptor, RateLimitRequest};
    use quorate_record_store::MemoryRecordStore;
    use quorate_saga::driver::Sagas;
    use quorate_types::Bytes;
    use std::sync::Arc;
    use tokio::net::TcpListener;

    const RULES: &str =
        r#"{"descriptors": [{"key": "user", "rate_limit": {"unit": "day", "requests_per_unit": 3}}]}"#;

    #[tokio::test]
    async fn envoy_finds_its_service() {
        let record_store = Arc::new(MemoryRecordStore::default());
        let blocks = Arc::new(Blocks {
            sagas: Sagas::start("n1".to_owned(), record_store.clone(), Vec::new(), None).expect("a thread"),
            limits: RecordStoreLimits::new(record_store.clone()),
            keys: Keys::new(record_store),
        });
        let define = Request::put("/v1/limits/api").body(Bytes::from(RULES)).expect("valid");
        let defined = blocks.limits.respond(&define).await;
        assert_eq!(defined.status(), 200, "{defined:?}");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        tokio::spawn(quorate_http::serve(listener, BODY_LEN_MAX_BYTES, move |request| {
            let blocks = blocks.clone();
            async move { blocks.respond(&request).await }
        }));
        let mut envoy =
            RateLimitServiceClient::connect(format!("http://{address}")).await.expect("it listens");
        let request = |domain: &str| RateLimitRequest {
            domain: domain.to_owned(),
            descriptors: vec![RateLimitDescriptor {
                entries: vec![Entry { key: "user".to_owned(), value: "ann".to_owned() }],
                ..RateLimitDescriptor::default()
            }],
            hits_addend: 2,
        };
        for expect in [Code::Ok, Code::OverLimit] {
            let response = envoy.should_rate_limit(request("api")).await.expect("a response").into_inner();
            assert_eq!(response.overall_code(), expect);
        }
        let error = envoy.should_rate_limit(request("")).await.expect_err("it has no domain");
        assert_eq!(error.code(), tonic::Code::InvalidArgument);
        assert!(error.message().starts_with("a request needs a domain"), "{error}");
    }
}
