//! `quorate service gateway` and Envoy's service, with a cluster that has TLS and users.

use crate::applications::events::{TRACEPARENT, receiver, spans};
use crate::harness::cluster::{Cluster, secured};
use crate::harness::process::{free_address, start, take_turn};
use crate::harness::web::Web;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http_body_util::{BodyExt, Full};
use prost::Message;
use quorate_http::Pool;
use quorate_proto::ratelimit::rate_limit_descriptor::Entry;
use quorate_proto::ratelimit::rate_limit_response::RateLimit;
use quorate_proto::ratelimit::rate_limit_response::rate_limit::Unit;
use quorate_proto::ratelimit::{RateLimitDescriptor, RateLimitRequest, RateLimitResponse};
use quorate_tls::TlsOptions;
use quorate_types::Bytes;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// A service that responds with this status, and the number of requests that it got.
pub fn counting_service(status: &'static str) -> (String, Arc<AtomicU32>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let count = Arc::new(AtomicU32::new(0));
    let counter = count.clone();
    std::thread::spawn(move || {
        for mut socket in listener.incoming().map_while(Result::ok) {
            let counter = counter.clone();
            std::thread::spawn(move || {
                read_request(&socket)?;
                let text = (counter.fetch_add(1, Ordering::SeqCst) + 1).to_string();
                let length = text.len();
                let response = format!(
                    "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{text}"
                );
                socket.write_all(response.as_bytes()).ok()
            });
        }
    });
    (address, count)
}

/// Reads a request completely: a socket that is closed before resets the connection.
fn read_request(socket: &TcpStream) -> Option<()> {
    let mut reader = BufReader::new(socket);
    let mut length = 0;
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).ok().filter(|len| *len > 0)?;
        match line.trim_end().to_ascii_lowercase().split_once(": ") {
            Some(("content-length", value)) => length = value.parse().ok()?,
            Some(_) => {}
            None if line.trim_end().is_empty() => break,
            None => {}
        }
    }
    reader.read_exact(&mut vec![0; length]).ok()
}

/// A node with rules for the domain `shop-api`. The user `edge` may only count there, and use
/// idempotency keys.
fn store() -> Cluster {
    let cluster = Cluster::start(&secured());
    for line in [
        r#"kv put limits/shop-api {"descriptors":[{"key":"user","rate_limit":{"unit":"day","requests_per_unit":2}}]}"#,
        "role add edge",
        "role grant edge readwrite --prefix limits/shop-api/",
        "role grant edge readwrite --prefix idempotency/gateway/",
        "user add edge:secret --role edge",
    ] {
        cluster.run(line);
    }
    cluster
}

#[test]
fn the_gateway_limits_requests_repeats_responses_and_exports_spans() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let cluster = store();
    let clients = free_address();
    let (service, count) = counting_service("201 Created");
    let file = dir.path().join("gateway.toml");
    let password = dir.path().join("password");
    let store = cluster.endpoint(0);
    let ca = cluster.ca_file().display().to_string();
    let password_file = password.display();
    let config = format!(
        r#"
        listen = "{clients}"
        store = {{ endpoints = ["{store}"], tls.ca = "{ca}", user = "edge", password_file = "{password_file}" }}
        upstream.shop.hosts = ["{service}"]
        [[route]]
        upstream = "shop"
        idempotency = {{ caller = "user" }}
        rate_limit = {{ domain = "shop-api", by = [{{ key = "user", header = "user" }}], strict = true }}
        [[route]]
        upstream = "shop"
        path = "/other"
        rate_limit = {{ domain = "other", by = [{{ key = "user" }}] }}
        "#
    );
    std::fs::write(&file, config).unwrap();
    std::fs::write(&password, "secret\n").unwrap();
    let (collector, exports) = runtime.block_on(receiver());
    let arguments =
        ["service", "gateway", "--config", file.to_str().unwrap(), "--otlp-endpoint", &collector];
    let mut gateway = start(&arguments, &dir.path().join("gateway.log"));
    gateway.wait_for("serves clients");

    let web = Web::new(&clients).with("connection", "close");
    let pay = |key: &str, body: &str| {
        let ann = web.with("user", "ann").with("idempotency-key", key);
        let ann = if key == "2" { ann.with("traceparent", TRACEPARENT) } else { ann };
        ann.send("POST /payments", body)
    };
    let first = pay("1", "30");
    assert!(first.status == 201 && first.body == "1", "{first:?}");
    let limit = first.headers["ratelimit"].to_str().unwrap();
    assert!(limit.starts_with("\"shop-api\";r=1"), "{first:?}");
    let repeated = pay("1", "30");
    assert_eq!(repeated.body, "1", "{repeated:?}");
    assert_eq!(repeated.headers["idempotent-replayed"], "true");
    assert_eq!(pay("1", "40").status, 422, "another request with the same key");
    assert_eq!(pay("2", "30").body, "2", "repetitions do not count");
    let refused = pay("3", "30");
    assert!(refused.status == 429 && refused.headers.contains_key("retry-after"), "{refused:?}");
    let nobody = web.with("idempotency-key", "1").send("POST /payments", "30");
    assert_eq!(nobody.status, 400, "{nobody:?}");
    assert_eq!(count.load(Ordering::SeqCst), 2);
    assert_eq!(web.send("GET /other", "").status, 201);
    gateway.wait_for("cannot count requests; they are not limited");
    assert!(gateway.terminate().success());

    let spans = spans(&exports);
    let named = |name: &str| {
        spans.iter().find(|(_, span)| span.0 == name).map(|(id, span)| (*id, span.1)).unwrap()
    };
    let (request, client) = named("gateway request");
    let (_, parent) = named("gateway attempt");
    assert!(
        spans.len() == 2 && parent == request && TRACEPARENT.contains(&format!("{client:016x}")),
        "{spans:?}"
    );
}

#[test]
fn envoy_counts_with_a_password_and_its_own_limit() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let cluster = store();
    let tls = TlsOptions { trusted_ca: Some(cluster.ca_file()), ..TlsOptions::default() };
    let envoy = Pool::<Full<Bytes>>::new(Some(&tls), true, Duration::from_secs(30)).unwrap();
    // The code of the response, or else the status of gRPC.
    let call = async |login: &str, domain: &str, limit: Option<u32>| {
        let limit = limit
            .map(|requests_per_unit| RateLimit { requests_per_unit, unit: Unit::Month.into() });
        let entries = vec![Entry { key: "user".to_owned(), value: "ann".to_owned() }];
        let descriptors = vec![RateLimitDescriptor { entries, limit, hits_addend: None }];
        let message = RateLimitRequest { domain: domain.to_owned(), descriptors, hits_addend: 0 }
            .encode_to_vec();
        let body = [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();
        let url = format!(
            "https://{}/envoy.service.ratelimit.v3.RateLimitService/ShouldRateLimit",
            cluster.endpoint(0)
        );
        let mut request = http::Request::post(url).header("content-type", "application/grpc");
        if !login.is_empty() {
            request = request.header("authorization", format!("Basic {}", STANDARD.encode(login)));
        }
        let (head, body) =
            envoy.request(request.body(Full::from(body)).unwrap()).await.unwrap().into_parts();
        match body.collect().await.unwrap().to_bytes().get(5..) {
            Some(message) => {
                format!("{:?}", RateLimitResponse::decode(message).unwrap().overall_code())
            }
            None => head.headers["grpc-status"].to_str().unwrap().to_owned(),
        }
    };
    for (login, domain, limit, expect) in [
        ("", "shop-api", None, &["3"][..]),
        ("edge:wrong", "shop-api", None, &["16"]),
        ("nobody:secret", "shop-api", None, &["16"]),
        ("edge:secret", "other", None, &["7"]),
        ("edge:secret", "shop-api", Some(3), &["Ok", "Ok", "Ok", "OverLimit"]),
        ("edge:secret", "shop-api", None, &["Ok", "Ok", "OverLimit"]),
    ] {
        let found: Vec<String> =
            expect.iter().map(|_| runtime.block_on(call(login, domain, limit))).collect();
        assert_eq!(found, expect, "{login} {domain} {limit:?}");
    }
}
