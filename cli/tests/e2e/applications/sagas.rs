//! An order passes the gateway, a saga, a relay and a consumer, in a cluster with TLS and users.

use crate::applications::events::{
    AMOUNT, SIGNING_KEY, TIMEOUT, TRACEPARENT, check_signature, receiver, spans, with_tls,
};
use crate::harness::cluster::{Cluster, secured};
use crate::harness::process::{Process, free_address, quorate, start, take_turn};
use crate::pki::{Authority, CertificateOptions, side};
use quorate_http::{HttpClient, Request};
use quorate_tls::TlsOptions;
use quorate_types::TraceContext;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs::write;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// The payment service answers through its outbox. A consumer sends the mail.
const ORDER: &str = r#"
    [saga]
    name = "order"
    [[step]]
    name = "think"
    kind = "wait"
    wait_s = "{input.delay_s}"
    [[step]]
    name = "charge"
    kind = "pivot"
    call = "https://SERVICE/charges/{input.amount}"
    method = "PUT"
    headers = { Authorization = "Bearer {secret.token}" }
    replies = "rediss://REDIS?stream=shop:payments"
    reply_types = ["Paid"]
    [[step]]
    name = "mail"
    kind = "retriable"
    call = "rediss://REDIS?stream=shop:mails"
    body = { paid = "{charge.amount}" }
"#;

fn start_cluster(dir: &Path, service: &str, collector: &str) -> Cluster {
    let mut cluster = Cluster::prepare(&secured());
    let redis = cluster[0].addresses.redis.clone();
    let ca = cluster.ca_file();
    let file = dir.join("credentials.toml");
    let credentials = format!(
        "['{service}']\ndefinitions = ['order']\n\
         secrets.token = 'open-sesame'\nsigning_key = '{SIGNING_KEY}'\ncacert = 'trusted.pem'\n\
         cert = 'services/client.pem'\nkey = 'services/client-key.pem'\n\
         ['{redis}']\nkeyspace = 'default'\ncacert = {ca:?}\nuser = 'shop'\npassword = 'p@ss'"
    );
    write(&file, credentials).unwrap();
    let hosts = format!("{service},{redis}");
    cluster[0]
        .flag("--saga-credentials", file)
        .flag("--saga-hosts", hosts)
        .flag("--otlp-endpoint", collector)
        .start();
    write(dir.join("order.toml"), ORDER.replace("SERVICE", service).replace("REDIS", &redis))
        .unwrap();
    for line in [
        "role add shop",
        "role grant shop readwrite --keyspace redis --prefix shop:",
        "role grant shop readwrite --keyspace redis --prefix quorate:consumer:shop:",
        "role grant shop write --prefix sagas/rights/start/order",
        "role grant shop read --prefix sagas/rights/read/order",
        "user add shop:p@ss --role shop",
        &format!("saga definition apply {}", dir.join("order.toml").display()),
    ] {
        cluster.run(line);
    }
    cluster
}

/// The names of the spans from that of a request up to the start of the trace.
fn ancestors(request: &Request, spans: &BTreeMap<u64, (String, u64)>) -> Vec<String> {
    let own = TraceContext::parse(request.headers()["traceparent"].as_bytes()).unwrap().span.0;
    std::iter::successors(spans.get(&own), |(_, parent)| spans.get(parent))
        .map(|(name, _)| name.clone())
        .collect()
}

#[test]
fn an_order_has_one_trace_and_exact_numbers_and_its_calls_authenticate() {
    let _turn = take_turn();
    let Some(database) = quorate_processes::postgres_database() else { return };
    let dir = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let dir = dir.path();
    let authority = Authority::new(dir, "services");
    let server = side(Some(authority.issue("service", &CertificateOptions::default())), &authority);
    authority.issue(
        "client",
        &CertificateOptions { is_for_clients: true, ..CertificateOptions::default() },
    );
    let [(collector, exports), (service, charges), (mailer, mails)] =
        [(); 3].map(|()| runtime.block_on(receiver()));
    std::fs::copy(&authority.file, dir.join("trusted.pem")).unwrap();
    let cluster = start_cluster(dir, &runtime.block_on(with_tls(service, &server)), &collector);
    let front = free_address();
    let config = dir.join("gateway.toml");
    let upstream =
        format!("hosts = ['{}'], tls.ca = '{}'", cluster.endpoint(0), cluster.ca_file().display());
    write(
        &config,
        format!(
            "listen = '{front}'\nupstream.sagas = {{ {upstream} }}\n[[route]]\nupstream = 'sagas'"
        ),
    )
    .unwrap();
    let mut gateway = start(
        &[
            "service",
            "gateway",
            "--config",
            config.to_str().unwrap(),
            "--otlp-endpoint",
            &collector,
        ],
        &dir.join("gateway"),
    );
    gateway.wait_for("serves clients");

    let client = HttpClient::new(TlsOptions::default(), TIMEOUT);
    let send = |request: http::request::Builder, body: String| {
        let response = runtime
            .block_on(client.send(request.body(body.into()).unwrap(), TIMEOUT, 1 << 20))
            .unwrap();
        (response.status().as_u16(), String::from_utf8_lossy(response.body()).into_owned())
    };
    let post = |path: &str| http::Request::post(format!("http://{front}{path}"));
    let (_, login) =
        send(post("/v3/auth/authenticate"), r#"{"name": "shop", "password": "p@ss"}"#.to_owned());
    let token =
        serde_json::from_str::<Value>(&login).unwrap()["token"].as_str().unwrap().to_owned();
    let input = format!(r#"{{"amount":{AMOUNT},"delay_s":0.2,"wei":25000000000000000001}}"#);
    let order = |query: &str| {
        post(&format!("/v1/sagas/order?id=o.1{query}")).header("authorization", &token)
    };
    assert_eq!(send(order("").header("traceparent", TRACEPARENT), input.clone()).0, 202);

    let charge = charges.recv_timeout(TIMEOUT).unwrap();
    assert_eq!(
        (charge.method().as_str(), charge.uri().path()),
        ("PUT", &*format!("/charges/{AMOUNT}"))
    );
    assert!(
        *charge.body() == input && charge.headers()["authorization"] == "Bearer open-sesame",
        "{charge:?}"
    );
    check_signature(&charge);
    let trace = charge.headers()["traceparent"].to_str().unwrap();
    let event = |kind| {
        format!(
            r#"(gen_random_uuid(), 'payment', 'o.1', '{kind}', '{{"amount": {AMOUNT}}}', '{trace}')"#
        )
    };
    let events = ["Seen", "Paid", "Paid"].map(event).join(", ");
    let insert = format!(
        "{} INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, traceparent) VALUES {events}",
        quorate_relay::OUTBOX_SQL
    );
    assert!(
        Command::new("psql").args([&database, "-qc", &insert]).output().unwrap().status.success()
    );
    let succeed = |line: String| {
        let mut command = quorate();
        command
            .args(line.split(' '))
            .env("QUORATE_CACERT", cluster.ca_file())
            .env("OTEL_EXPORTER_OTLP_ENDPOINT", &collector);
        assert!(Process::start(&mut command, &dir.join("commands")).wait().success(), "{line}");
    };
    let redis = format!("rediss://shop:p%40ss@{}", cluster[0].addresses.redis);
    succeed(format!("service relay {database} --until-empty --to {redis} --stream shop:payments"));
    let (status, record) = send(order("&wait=50"), input.clone());
    assert!(
        status == 200 && record.contains(r#""status":"completed""#) && record.contains(&input),
        "{record}"
    );
    succeed(format!(
        "service consume {redis} --to {redis} --until-end --stream shop:mails --name shop:mail --post http://{mailer}/{{value.payload.paid}}"
    ));
    let mail = mails.try_recv().unwrap();
    assert_eq!((mail.uri().path(), charges.try_iter().count()), (&*format!("/{AMOUNT}"), 0));

    assert!(gateway.terminate().success());
    let mut found = BTreeMap::new();
    let until = Instant::now() + TIMEOUT;
    let expect = ["process", "saga step", "saga start", "gateway attempt", "gateway request"];
    let has_reply = |found: &BTreeMap<u64, (String, u64)>| {
        let name = |id: &u64| found.get(id).map(|(name, _)| name.as_str());
        let is_reply = |(span, relay): &(String, u64)| {
            span == "saga reply"
                && name(relay) == Some("publish")
                && name(&found[relay].1) == Some("saga step")
        };
        found.values().any(is_reply)
    };
    while ancestors(&mail, &found) != expect || !has_reply(&found) {
        assert!(Instant::now() < until, "{found:?}");
        std::thread::sleep(Duration::from_millis(50));
        found.extend(spans(&exports));
    }
    assert_eq!(ancestors(&charge, &found), expect[1..]);
    let shown = [record, cluster[0].log()].concat();
    assert!(
        ["sesame", "p@ss", "p%40ss", "whsec_"].iter().all(|secret| !shown.contains(secret)),
        "{shown}"
    );
}

#[test]
#[ignore = "slow"]
fn replies_that_are_lost_or_unreadable_have_metrics_and_findings() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut cluster = Cluster::prepare(&secured());
    let ca = cluster.ca_file();
    let file = dir.path().join("credentials.toml");
    write(
        &file,
        format!("['*']\nkeyspace = 'default'\ncacert = {ca:?}\nuser = 'shop'\npassword = 'pw'"),
    )
    .unwrap();
    cluster[0].flag("--saga-credentials", file).start();
    cluster.run("user add shop:pw --role root");
    let client = HttpClient::new(
        TlsOptions { trusted_ca: Some(cluster.ca_file()), ..TlsOptions::default() },
        TIMEOUT,
    );
    let send_as = |token: &str, line: &str, body: &str| {
        let (method, path) = line.split_once(' ').unwrap();
        let request = http::Request::builder()
            .method(method)
            .uri(format!("https://{}{path}", cluster.endpoint(0)));
        let request = request.header("authorization", token).body(body.to_owned().into()).unwrap();
        let response = runtime.block_on(client.send(request, TIMEOUT, 1 << 20)).unwrap();
        assert!(response.status().is_success(), "{line}: {response:?}");
        String::from_utf8_lossy(response.body()).into_owned()
    };
    let login = send_as("", "POST /v3/auth/authenticate", r#"{"name": "shop", "password": "pw"}"#);
    let login: Value = serde_json::from_str(&login).unwrap();
    let send = |line: &str, body: &str| send_as(login["token"].as_str().unwrap(), line, body);
    let command = |line: &str| {
        send("POST /v1/keyspaces/redis/commands", &line.split(' ').collect::<Value>().to_string())
    };
    let wait_for = |line: &str, part: &str| {
        let until = Instant::now() + TIMEOUT;
        while !send(line, "").contains(part) {
            assert!(Instant::now() < until, "no {part} in {}", send(line, ""));
            std::thread::sleep(Duration::from_millis(50));
        }
    };
    let definition = format!(
        "saga.name = 'trial'\nstep = [{{ name = 'order', kind = 'wait', replies = 'rediss://{}?stream=orders' }},\n\
         {{ name = 'use', kind = 'wait', wait_s = '{{order.trial_s}}' }}]",
        cluster[0].addresses.redis
    );
    send("PUT /v1/sagas/definitions/trial", &definition);
    send("POST /v1/sagas/trial?id=t1", "{}");
    assert!(!send("GET /v1/health", "").contains("saga-replies"));

    // One reply lacks a field, and one is trimmed at once.
    command("XADD orders * saga-id t1 payload {}");
    wait_for("GET /metrics", "\nquorate_sagas_lost_replies_total{keyspace=\"default\"} 1\n");
    command("XADD orders MAXLEN 0 * saga-id t1 payload {}");
    wait_for("GET /metrics", "\nquorate_sagas_lost_replies_total{keyspace=\"default\"} 2\n");
    wait_for("GET /v1/health", "Replies for sagas were deleted");

    command("SET orders text");
    wait_for("GET /v1/health", "with replies for sagas cannot be read");
    assert!(
        !send("GET /metrics", "")
            .contains("\nquorate_sagas_failed_reads_total{keyspace=\"default\"} 0\n")
    );
}
