//! An event travels from an outbox through a cluster with TLS and users to a service that wants
//! credentials.

use crate::harness::cluster::{Cluster, secured};
use crate::harness::process::{Process, quorate, take_turn};
use crate::pki::{Authority, CertificateOptions, side};
use http_body_util::Full;
use prost::Message;
use quorate_http::{Request, Signer};
use quorate_proto::traces::{ExportTraceServiceRequest, Span};
use quorate_tls::{Acceptor, TlsOptions};
use quorate_types::{Bytes, TraceContext};
use std::collections::BTreeMap;
use std::fs::{read_to_string, write};
use std::process::Command;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};

pub const TRACEPARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
pub const SIGNING_KEY: &str = "whsec_AAECAwQFBgcICQoLDA0ODxAREhMUFRYX";
const PASSWORD: &str = "p@ss/word";
pub const AMOUNT: &str = "12345678901234.5678";
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// A node with the user `shop`, who has only the keys of the shop.
fn start_cluster() -> Cluster {
    let cluster = Cluster::start(&secured());
    for line in [
        "role add shop",
        "role grant shop readwrite --keyspace redis --prefix shop:",
        "role grant shop readwrite --keyspace redis --prefix quorate:consumer:shop:",
        &format!("user add shop:{PASSWORD} --role shop"),
    ] {
        cluster.run(line);
    }
    cluster
}

/// A server that accepts all requests. Its response is also an empty message of gRPC.
pub async fn receiver() -> (String, Receiver<Request>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (sender, requests) = channel();
    tokio::spawn(quorate_http::serve(listener, 1 << 20, move |request| {
        drop(sender.send(request));
        std::future::ready(http::Response::new(Full::new(Bytes::from_static(&[0; 5]))))
    }));
    (address, requests)
}

/// Puts TLS in front of a server.
pub async fn with_tls(server: String, options: &TlsOptions) -> String {
    let acceptor = Acceptor::new(options, &["http/1.1"]).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        loop {
            let mut client =
                acceptor.accept(listener.accept().await.unwrap().0, TIMEOUT).await.unwrap().stream;
            let mut server = TcpStream::connect(&server).await.unwrap();
            tokio::spawn(
                async move { tokio::io::copy_bidirectional(&mut client, &mut server).await },
            );
        }
    });
    address
}

/// The exported spans of the event's trace: for each id, the name and the parent.
pub fn spans(exports: &Receiver<Request>) -> BTreeMap<u64, (String, u64)> {
    let trace = TraceContext::parse(TRACEPARENT.as_bytes()).unwrap().trace.0.to_be_bytes();
    let id = |bytes: &[u8]| u64::from_be_bytes(bytes.try_into().unwrap());
    let exports = exports
        .try_iter()
        .map(|request| ExportTraceServiceRequest::decode(&request.body()[5..]).unwrap());
    let scopes =
        exports.flat_map(|export| export.resource_spans).flat_map(|resource| resource.scope_spans);
    let spans = scopes.flat_map(|scope| scope.spans).map(|span| Span::decode(span).unwrap());
    let spans = spans.filter(|span| span.trace_id[..] == trace);
    spans.map(|span| (id(&span.span_id), (span.name, id(&span.parent_span_id)))).collect()
}

#[test]
#[ignore = "slow"]
fn an_event_keeps_its_trace_and_its_numbers_and_all_calls_authenticate() {
    let _turn = take_turn();
    let Some(database) = quorate_processes::postgres_database() else { return };
    let dir = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let dir = dir.path();
    let cluster = start_cluster();
    let authority = Authority::new(dir, "pki");
    let server = side(Some(authority.issue("service", &CertificateOptions::default())), &authority);
    authority
        .issue("me", &CertificateOptions { is_for_clients: true, ..CertificateOptions::default() });
    let trusted =
        [cluster.ca_file(), authority.file].map(|file| read_to_string(file).unwrap()).concat();
    for (name, content) in
        [("trusted.pem", &trusted[..]), ("password", PASSWORD), ("key", SIGNING_KEY)]
    {
        write(dir.join(name), content).unwrap();
    }
    let (collector, exports) = runtime.block_on(receiver());
    let (service, requests) = runtime.block_on(receiver());
    let service = runtime.block_on(with_tls(service, &server));
    let succeed = |line: String| {
        let mut command = quorate();
        command
            .args(line.split(' '))
            .current_dir(dir)
            .env("TOKEN", "t0ken")
            .env("QUORATE_CACERT", "trusted.pem");
        command.env("OTEL_EXPORTER_OTLP_ENDPOINT", &collector);
        let status = Process::start(&mut command, &dir.join("commands")).wait();
        assert!(status.success(), "{line}: {}", read_to_string(dir.join("commands")).unwrap());
    };
    let redis = format!("rediss://shop:{{file:password}}@{}", cluster[0].addresses.redis);
    let relay = |payload: &str, to: &str| {
        let insert = format!(
            "{} INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, traceparent)
             VALUES (md5('{payload}')::uuid, 'order', 'a/7', 'Paid', '{payload}', '{TRACEPARENT}')",
            quorate_relay::OUTBOX_SQL
        );
        assert!(
            Command::new("psql")
                .args([&database, "-qc", &insert])
                .output()
                .unwrap()
                .status
                .success()
        );
        succeed(format!("service relay {database} --retarget --to {to}"));
        succeed(format!("service relay {database} --until-empty --to {to}"));
    };
    let consume = |stream: &str, name: &str, action: &str| {
        succeed(format!(
            "service consume {redis} --to {redis} --until-end --stream shop:{stream} --name shop:{name} {action}"
        ));
    };

    relay(&format!(r#"{{"amount": {AMOUNT}}}"#), &format!("{redis} --stream shop:events"));
    consume(
        "events",
        "copy",
        "XADD shop:paid * amount {value.payload.amount} traceparent {header.traceparent}",
    );
    let credentials = "--header x-token:{env:TOKEN} --signing-key {file:key} --cert pki/me.pem --key pki/me-key.pem";
    consume(
        "paid",
        "post",
        &format!("--post https://{service}/paid/{{value.amount}} {credentials}"),
    );
    let request = requests.try_recv().unwrap();
    assert_eq!(request.uri().path(), format!("/paid/{AMOUNT}"));
    assert_eq!(request.headers()["x-token"], "t0ken");
    check_signature(&request);
    check_trace(&request, &spans(&exports), &["process", "process", "publish"]);

    // The relay logs in over HTTP. It sends the event twice, as after a crash.
    let commands = format!(
        "https://shop:{{file:password}}@{}/v1/keyspaces/redis/commands",
        cluster.endpoint(0)
    );
    (0..2).for_each(|_| relay(r#"[["XADD", "shop:once", "*", "a", "1"]]"#, &commands));
    consume("once", "count", &format!("--post https://{service}/ {credentials}"));
    assert_eq!(requests.try_iter().count(), 1);
    let log = read_to_string(dir.join("commands")).unwrap();
    assert!(
        ["p@ss", "p%40ss", "t0ken", "whsec_"].iter().all(|secret| !log.contains(secret)),
        "{log}"
    );
}

pub fn check_signature(request: &Request) {
    let headers = request.headers();
    let mut expect = Request::new(request.body().clone());
    let unix_s = headers["webhook-timestamp"].to_str().unwrap().parse().unwrap();
    SIGNING_KEY.parse::<Signer>().unwrap().sign(&mut expect, headers["webhook-id"].clone(), unix_s);
    assert_eq!(headers["webhook-signature"], expect.headers()["webhook-signature"]);
}

/// Follows the parents from a request up to the span that wrote the event.
fn check_trace(request: &Request, spans: &BTreeMap<u64, (String, u64)>, expect: &[&str]) {
    let mut at = TraceContext::parse(request.headers()["traceparent"].as_bytes()).unwrap().span.0;
    for name in expect {
        assert_eq!(spans.get(&at).map(|(name, _)| name.as_str()), Some(*name), "{spans:?}");
        at = spans[&at].1;
    }
    assert_eq!(at, TraceContext::parse(TRACEPARENT.as_bytes()).unwrap().span.0);
}
