//! `quorate service sidecar`: the HTTP APIs for sagas, rate limits and idempotency keys, with
//! another store than a Quorate cluster.

use crate::serving::{self, StopSignals};
use crate::traces::TraceArgs;
use axum::Router;
use axum::body::Body;
use axum::routing::post;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use prost::Message;
use quorate_command::connection::InKeyspace;
use quorate_command::failure::Failure;
use quorate_command::logging::LogArgs;
use quorate_http::{
    ErrorCode, JSON, OPENAPI, Request, Routes, Topic, json_error, openapi, response,
};
use quorate_idempotency::{Keys, api as idempotency};
use quorate_limits::driver::{RecordStoreLimits, api as limits, envoy};
use quorate_postgres::PostgresRecordStore;
use quorate_proto::ratelimit::RateLimitRequest;
use quorate_record_store::RecordStore;
use quorate_saga::driver::{HostPattern, Options, Sagas, api as sagas};
use quorate_types::Bytes;
use std::convert::Infallible;
use std::future::ready;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};
use tokio::net::TcpListener;
use tower_service::Service;

/// The longest body of a request.
const BODY_LEN_MAX_BYTES: usize = idempotency::BODY_LEN_MAX_BYTES;
/// The longest request of Envoy.
const GRPC_LEN_MAX_BYTES: usize = 64 << 10;
const GRPC_INVALID_ARGUMENT: u16 = 3;
const GRPC_UNAVAILABLE: u16 = 14;

#[derive(Clone, Copy, Debug)]
enum Action {
    GetDescription,
}

const ROUTES: Routes<Action> = Routes {
    topic: Topic { name: "Description", page: "using/http.md", errors: &[] },
    table: &[(Action::GetDescription, OPENAPI)],
};

static DESCRIPTION: LazyLock<Bytes> = LazyLock::new(|| {
    use ErrorCode::{
        InvalidRequest, MethodNotAllowed, Overloaded, PathNotFound, TooLarge, Unavailable,
        WebPageRefused,
    };
    let errors = [
        InvalidRequest,
        WebPageRefused,
        PathNotFound,
        MethodNotAllowed,
        TooLarge,
        Unavailable,
        Overloaded,
    ];
    let sections = [
        sagas::ROUTES.section(),
        idempotency::ROUTES.section(),
        limits::ROUTES.section(),
        ROUTES.section(),
    ];
    openapi("Quorate sidecar", &errors, &sections).to_string().into()
});

type Page = UnsyncBoxBody<Bytes, Infallible>;

/// Serve sagas, rate limits and idempotency keys from PostgreSQL, or from any etcd cluster
///
/// For teams without a Quorate cluster. The HTTP API is that of a Quorate node: /v1/sagas,
/// /v1/limits and /v1/idempotency. Envoy finds its rate limit service at the same address. Start it
/// on two machines. If one is lost, the other one continues its sagas.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate service sidecar --database-url postgres://shop@db/shop
  quorate service sidecar --endpoints 10.0.0.1:2379,10.0.0.2:2379
  quorate saga start order --endpoints 127.0.0.1:2390")]
pub struct Args {
    /// Store everything in this database [default: in the cluster of --endpoints, which can be any
    /// etcd v3 cluster]
    #[arg(
        long = "database-url",
        value_name = "POSTGRES-URL",
        env = "QUORATE_SIDECAR_DATABASE_URL",
        hide_env_values = true
    )]
    database: Option<String>,
    /// Address for clients. Anybody who reaches it can start sagas and change limits
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:2390")]
    listen: SocketAddr,
    /// Hosts that sagas may call, comma-separated. Without a port, they may call all its ports
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', default_value = "*")]
    saga_hosts: Vec<HostPattern>,
    /// TOML file with the secrets, signing keys and certificates that sagas use for each host; see
    /// docs/using/sagas.md
    #[arg(long, value_name = "FILE")]
    saga_credentials: Option<PathBuf>,
    #[command(flatten)]
    connection: InKeyspace,
    #[command(flatten)]
    logs: LogArgs,
    #[command(flatten)]
    traces: TraceArgs,
}

/// The services that clients can use.
struct Blocks {
    sagas: Sagas,
    limits: RecordStoreLimits,
    keys: Keys,
}

impl Args {
    pub fn run(mut self) -> Result<(), Failure> {
        self.logs.start("info")?;
        // Its callers would get the rights of root.
        self.connection.ignore_client_file();
        serving::run(self.go())
    }

    async fn go(&self) -> Result<(), Failure> {
        let mut signals = StopSignals::of_service()?;
        let Some(url) = &self.database else {
            return self.serve(Arc::new(self.connection.client()?), &mut signals).await;
        };
        let config =
            url.parse().map_err(|error| Failure::Usage(format!("the PostgreSQL URL: {error}")))?;
        let record_store =
            PostgresRecordStore::open(config, self.connection.tls.options().unwrap_or_default())
                .await;
        let record_store = record_store.map_err(|error| Failure::new(error.to_string()))?;
        self.serve(Arc::new(record_store), &mut signals).await
    }

    async fn serve(
        &self,
        record_store: Arc<dyn RecordStore>,
        signals: &mut StopSignals,
    ) -> Result<(), Failure> {
        let listener = TcpListener::bind(self.listen).await;
        let listener = listener
            .map_err(|error| Failure::new(format!("cannot listen on {}: {error}", self.listen)))?;
        // Two processes must not have the same name.
        let random = getrandom::u64().map_err(|error| Failure::new(error.to_string()))?;
        let name = format!("sidecar-{random:016x}");
        let traces = self.traces.start()?;
        let hosts = self.saga_hosts.clone();
        let credentials = self.saga_credentials.clone();
        let options =
            Options { hosts, credentials, tracer: traces.tracer(&name)?, ..Options::default() };
        let sagas = Sagas::start(name, record_store.clone(), options);
        let blocks = Arc::new(Blocks {
            sagas: sagas.map_err(serving::no_sagas)?,
            limits: RecordStoreLimits::new(record_store.clone()),
            keys: Keys::new(record_store),
        });
        println!(
            "Sagas, rate limits and idempotency keys are served at http://{}/v1/.",
            self.listen
        );
        println!("Use `quorate saga --endpoints {}` for sagas.", self.listen);
        let served = blocks.serve(listener);
        tokio::select! {
            () = served => Ok(()),
            stopped = signals.wait(&[]) => stopped,
        }
    }
}

impl Blocks {
    /// Handles a call of Envoy's rate limit service, over gRPC.
    async fn respond_to_envoy(&self, request: &Request) -> http::Response<Page> {
        let body = Some(request.body()).filter(|body| body.len() <= GRPC_LEN_MAX_BYTES);
        let message = body.and_then(|body| body.strip_prefix(&[0])).and_then(|rest| rest.get(4..));
        let request = message.and_then(|message| RateLimitRequest::decode(message).ok());
        let reply = match request {
            Some(request) => self.limits.respond_to_envoy(request).await.map_err(|uncounted| {
                let status =
                    if uncounted.is_unavailable { GRPC_UNAVAILABLE } else { GRPC_INVALID_ARGUMENT };
                (status, uncounted.reason)
            }),
            None => Err((
                GRPC_INVALID_ARGUMENT,
                "the request is invalid, compressed or too long".to_owned(),
            )),
        };
        let (body, trailers) = match reply {
            Ok(response) => {
                let message = response.encode_to_vec();
                let len = u32::try_from(message.len())
                    .expect("a response has some bytes for each descriptor");
                ([&[0], &len.to_be_bytes()[..], &message].concat(), grpc_status(0, ""))
            }
            Err((status, text)) => (Vec::new(), grpc_status(status, &text)),
        };
        let body = Full::new(Bytes::from(body)).with_trailers(ready(Some(Ok(trailers))));
        let mut response = http::Response::new(body.boxed_unsync());
        response
            .headers_mut()
            .insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        response
    }

    /// Serves clients until it is dropped.
    async fn serve(self: Arc<Self>, listener: TcpListener) {
        let router = router();
        let respond = move |mut request: Request| {
            let mut router = router.clone();
            request.extensions_mut().insert(self.clone());
            async move {
                // PostgreSQL cannot store it in a key.
                if request.uri().path_and_query().is_some_and(|url| url.as_str().contains("%00")) {
                    return json_error(
                        ErrorCode::InvalidRequest,
                        "a name cannot contain a zero byte",
                    )
                    .map(Body::from);
                }
                let Ok(response) = router.call(request.map(Body::from)).await;
                response
            }
        };
        quorate_http::serve(listener, BODY_LEN_MAX_BYTES, respond).await;
    }
}

fn router() -> Router {
    let mut paths = sagas::ROUTES.paths(async |route, request| {
        let (blocks, request) = received(request).await;
        sagas::respond(&blocks.sagas, &route, &request).await.map(Body::from)
    });
    paths.extend(idempotency::ROUTES.paths(async |route, request| {
        let (blocks, request) = received(request).await;
        idempotency::respond(&blocks.keys, &route, &request, true).await.map(Body::from)
    }));
    paths.extend(limits::ROUTES.paths(async |route, request| {
        let (blocks, request) = received(request).await;
        blocks.limits.respond(&route, &request).await.map(Body::from)
    }));
    paths.extend(
        ROUTES.paths(async |_, _| {
            response(StatusCode::OK, JSON, DESCRIPTION.clone()).map(Body::from)
        }),
    );
    let to_envoy = async |request| {
        let (blocks, request) = received(request).await;
        blocks.respond_to_envoy(&request).await
    };
    quorate_http::router(paths).route(envoy::PATH, post(to_envoy))
}

/// The services, and the request as the server has received it.
async fn received(request: http::Request<Body>) -> (Arc<Blocks>, Request) {
    let (mut parts, body) = request.into_parts();
    let blocks = parts.extensions.remove().expect("they are inserted before routing");
    let body = axum::body::to_bytes(body, usize::MAX).await.expect("it is in memory");
    (blocks, Request::from_parts(parts, body))
}

fn grpc_status(status: u16, text: &str) -> HeaderMap {
    let text = utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
    let message =
        HeaderValue::from_str(&text).expect("it only has letters, digits and percent signs");
    HeaderMap::from_iter([
        (HeaderName::from_static("grpc-status"), HeaderValue::from(status)),
        (HeaderName::from_static("grpc-message"), message),
    ])
}

#[cfg(test)]
mod tests {
    use super::{Blocks, limits};
    use http::Request;
    use quorate_idempotency::Keys;
    use quorate_limits::driver::RecordStoreLimits;
    use quorate_proto::ratelimit::rate_limit_descriptor::Entry;
    use quorate_proto::ratelimit::rate_limit_response::Code;
    use quorate_proto::ratelimit::rate_limit_service_client::RateLimitServiceClient;
    use quorate_proto::ratelimit::{RateLimitDescriptor, RateLimitRequest};
    use quorate_record_store::MemoryRecordStore;
    use quorate_saga::driver::{Options, Sagas};
    use quorate_types::Bytes;
    use std::sync::Arc;
    use tokio::net::TcpListener;

    const RULES: &str = r#"{"descriptors": [{"key": "user", "rate_limit": {"unit": "day", "requests_per_unit": 3}}]}"#;

    #[test]
    fn the_description_has_only_the_services() {
        let text = String::from_utf8_lossy(&super::DESCRIPTION);
        let paths =
            ["/v1/sagas/{name}", "/v1/limits/{domain}", "/v1/idempotency/{scope}", "/v1/keyspaces"];
        assert_eq!(
            paths.map(|path| text.contains(&format!("\"{path}\""))),
            [true, true, true, false]
        );
    }

    #[tokio::test]
    async fn envoy_finds_its_service() {
        let record_store = Arc::new(MemoryRecordStore::default());
        let blocks = Arc::new(Blocks {
            sagas: Sagas::start("n1".to_owned(), record_store.clone(), Options::default())
                .expect("a thread"),
            limits: RecordStoreLimits::new(record_store.clone()),
            keys: Keys::new(record_store),
        });
        let define = Request::put("/v1/limits/api").body(Bytes::from(RULES)).expect("valid");
        let route = limits::ROUTES.resolve(define.method(), define.uri()).await.expect("it exists");
        let defined = blocks.limits.respond(&route, &define).await;
        assert_eq!(defined.status(), 200, "{defined:?}");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        tokio::spawn(blocks.serve(listener));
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
            let response =
                envoy.should_rate_limit(request("api")).await.expect("a response").into_inner();
            assert_eq!(response.overall_code(), expect);
        }
        let error = envoy.should_rate_limit(request("")).await.expect_err("it has no domain");
        assert_eq!(error.code(), tonic::Code::InvalidArgument);
        assert!(error.message().starts_with("a request needs a domain"), "{error}");
    }
}
