//! `quorate gateway` with a cluster that counts requests and remembers idempotency keys.

use crate::process::{free_address, start, take_turn};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// A service that responds with this status, and the number of requests that it got.
pub fn counting_service(status: &'static str) -> (String, Arc<AtomicU32>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, count) = (listener.local_addr().unwrap().to_string(), Arc::new(AtomicU32::new(0)));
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

fn send(address: &str, head: &str, headers: &str, body: &str) -> String {
    let length = body.len();
    let request = format!(
        "{head} HTTP/1.1\r\nhost: shop\r\nconnection: close\r\n{headers}content-length: {length}\r\n\r\n{body}"
    );
    let mut socket = TcpStream::connect(address).unwrap();
    socket.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    socket.read_to_string(&mut response).unwrap();
    response
}

#[test]
fn the_gateway_limits_requests_and_repeats_responses() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let [store, clients] = std::array::from_fn(|_| free_address());
    let port = store.split_once(':').unwrap().1;
    let up = ["up", "--ephemeral", "--nodes", "1", "--port", port];
    let mut up = start(&up, &dir.path().join("up.log"));
    up.wait_for("Ctrl-C stops the cluster");
    let rules =
        r#"{"descriptors": [{"key": "user", "rate_limit": {"unit": "day", "requests_per_unit": 2}}]}"#;
    assert!(send(&store, "PUT /v1/limits/api", "", rules).starts_with("HTTP/1.1 200"));

    let (service, count) = counting_service("201 Created");
    let file = dir.path().join("gateway.toml");
    let config = format!(
        r#"
        listen = "{clients}"
        store.endpoints = ["{store}"]
        upstream.shop.hosts = ["{service}"]
        [[route]]
        upstream = "shop"
        idempotency = {{ caller = "user" }}
        rate_limit = {{ domain = "api", by = [{{ key = "user", header = "user" }}], strict = true }}
        "#
    );
    std::fs::write(&file, config).unwrap();
    let mut gateway =
        start(&["gateway", "--config", file.to_str().unwrap()], &dir.path().join("gateway.log"));
    gateway.wait_for("serves clients");

    let pay = |key: &str, body| {
        send(&clients, "POST /payments", &format!("user: ann\r\nidempotency-key: {key}\r\n"), body)
    };
    let first = pay("1", "30");
    assert!(first.starts_with("HTTP/1.1 201") && first.ends_with("\r\n1"), "{first}");
    assert!(first.contains("ratelimit: \"api\";r=1"), "{first}");
    let repeated = pay("1", "30");
    assert!(repeated.ends_with("\r\n1") && repeated.contains("idempotent-replayed: true"), "{repeated}");
    assert!(pay("1", "40").starts_with("HTTP/1.1 422"), "another request with the same key");
    assert!(pay("2", "30").ends_with("\r\n2"), "repetitions do not count");
    let refused = pay("3", "30");
    assert!(refused.starts_with("HTTP/1.1 429") && refused.contains("retry-after: "), "{refused}");
    let nobody = send(&clients, "POST /payments", "idempotency-key: 1\r\n", "30");
    assert!(nobody.starts_with("HTTP/1.1 400"), "{nobody}");
    assert_eq!(count.load(Ordering::SeqCst), 2);
    assert!(gateway.terminate().success() && up.terminate().success());
}
