//! `quorate analyze traces` with traces in a file, and metrics from each kind of source.

use crate::harness::process::{free_address, run, take_turn};
use http::StatusCode;
use http_body_util::Full;
use quorate_http::text_response;
use serde_json::{Value, json};
use tokio::net::TcpListener;

const START_S: u64 = 1_700_000_000;

/// Half a minute in Zipkin's format. After 10.5 s, the requests are slow.
fn traces() -> Value {
    let span = |number: u64| {
        json!({
            "traceId": format!("{number:032x}"), "id": format!("{number:016x}"), "name": "get",
            "timestamp": START_S * 1_000_000 + (number - 1) * 20_000,
            "duration": if number > 525 { 300_000 } else { 10_000 },
            "localEndpoint": { "serviceName": "orders" },
        })
    };
    (1..=1_500).map(span).collect()
}

/// A response of Prometheus. The pool is full after 9 s.
fn matrix() -> String {
    let row = |name: &str, usual: u32| {
        let sample = |second: u64| {
            json!([START_S + second, if second < 9 { usual } else { 10 }.to_string()])
        };
        json!({ "metric": { "__name__": name, "job": "orders" }, "values": (0..30).map(sample).collect::<Value>() })
    };
    let result = [row("hikaricp_connections_active", 2), row("hikaricp_connections_max", 10)];
    json!({ "status": "success", "data": { "resultType": "matrix", "result": result } }).to_string()
}

#[test]
fn metrics_name_the_saturated_resource() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let write = |name: &str, text: String| {
        std::fs::write(dir.path().join(name), text).unwrap();
        dir.path().join(name).to_str().unwrap().to_owned()
    };
    let traces = write("traces", traces().to_string());
    let metrics = write("metrics", matrix());
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let server = format!("http://{}", listener.local_addr().unwrap());
    runtime.spawn(quorate_http::serve(listener, 0, |request| {
        let response = match request.uri().to_string() {
            url if url.starts_with(&format!("/api/v1/query?time={}&", START_S + 30)) => {
                text_response(StatusCode::OK, matrix())
            }
            _ => text_response(StatusCode::NOT_FOUND, "no"),
        };
        std::future::ready(response.map(Full::new))
    }));
    let check = |options: &[&str], exit_code, expect: &str| {
        let output = run(&[&["analyze", "traces", &traces], options].concat());
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(
            output.status.code() == Some(exit_code) && text.contains(expect),
            "{options:?}: {text}"
        );
    };
    let cause = "likely cause\n  hikaricp_connections_active{job=\"orders\"}, at 9.0 s: usually 20 %, then 100 %";
    check(&["--metrics", &metrics], 0, cause);
    check(&["--prometheus", &server], 0, cause);
    check(&["--prometheus", &format!("{server}/other")], 1, "404");
    check(
        &["--metrics", &write("old", "process_cpu_usage 1 1000".to_owned())],
        0,
        "only traces are used",
    );
    check(
        &["--metrics", &write("page", "process_cpu_usage 1".to_owned())],
        1,
        "line 1 has no timestamp",
    );
    check(
        &[
            "--scrape",
            &server,
            "--listen",
            &free_address(),
            "--duration",
            "100ms",
            "--metrics",
            &metrics,
        ],
        0,
        cause,
    );
}
