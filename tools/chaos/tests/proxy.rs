//! The API and the proxies with real connections.

use http::Request;
use quorate_chaos::Chaos;
use serde_json::{Value, json};
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// A server that sends back what it gets.
async fn echo() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it listens");
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            tokio::spawn(async move {
                let (mut from, mut to) = socket.split();
                drop(tokio::io::copy(&mut from, &mut to).await);
            });
        }
    });
    address
}

/// Returns the status and the body.
async fn call(api: &Chaos, request: &str, body: Value) -> (u16, Value) {
    let (method, path) = request.split_once(' ').expect("a method and a path");
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let request = Request::builder().method(method).uri(path).body(body.into());
    let response = api.respond(&request.expect("valid")).await;
    let status = response.status().as_u16();
    (status, serde_json::from_slice(response.body()).unwrap_or_default())
}

/// Sends a message through a proxy, and reads until it is closed or comes back.
async fn exchange(proxy: &Value) -> String {
    let mut socket = TcpStream::connect(proxy["listen"].as_str().expect("an address"))
        .await
        .expect("it listens");
    socket.write_all(b"hello").await.expect("open");
    let mut echoed = vec![0; 5];
    match socket.read_exact(&mut echoed).await {
        Ok(_) => String::from_utf8_lossy(&echoed).into_owned(),
        Err(error) => format!("{:?}", error.kind()),
    }
}

#[tokio::test]
async fn toxics_act_on_connections_and_count_them() {
    let api = Chaos::new(1);
    let upstream = echo().await;
    let toxic = json!({ "type": "limit_data", "attributes": { "bytes": 2 } });
    let body = json!({ "name": "p", "upstream": upstream, "toxics": [toxic] });
    let (status, proxy) = call(&api, "POST /proxies", body.clone()).await;
    assert_eq!((status, &proxy["enabled"]), (201, &json!(true)));
    // The first connection already meets the toxic.
    assert_eq!(exchange(&proxy).await, "UnexpectedEof");
    let effects = call(&api, "GET /effects", Value::Null).await.1;
    assert_eq!(effects["p"]["limit_data_downstream"]["connections"], 1, "{effects}");
    assert_eq!(
        call(&api, "DELETE /proxies/p/toxics/limit_data_downstream", Value::Null).await.0,
        204
    );
    assert_eq!(exchange(&proxy).await, "hello");
    let reset = json!({ "type": "reset_peer", "stream": "upstream", "attributes": {} });
    assert_eq!(call(&api, "POST /proxies/p/toxics", reset).await.0, 200);
    assert_eq!(exchange(&proxy).await, "ConnectionReset");
    assert_eq!(call(&api, "POST /proxies", body).await.0, 409);
}

#[tokio::test]
async fn a_disabled_proxy_refuses_connections_until_the_reset() {
    let api = Chaos::new(1);
    let upstream = echo().await;
    let proxy = call(&api, "POST /proxies", json!({ "name": "p", "upstream": upstream })).await.1;
    assert_eq!(
        call(&api, "POST /proxies/p", json!({ "enabled": false })).await.1["enabled"],
        json!(false)
    );
    let address = proxy["listen"].as_str().expect("an address").to_owned();
    assert!(TcpStream::connect(&address).await.is_err());
    assert_eq!(call(&api, "POST /reset", Value::Null).await.0, 204);
    assert_eq!(exchange(&proxy).await, "hello");
    assert_eq!(call(&api, "DELETE /proxies/p", Value::Null).await.0, 204);
    assert_eq!(call(&api, "GET /proxies/p", Value::Null).await.0, 404);
}

#[tokio::test]
async fn populating_again_leaves_equal_proxies_alone() {
    let api = Chaos::new(1);
    let upstream = echo().await;
    let proxy = call(&api, "POST /populate", json!([{ "name": "p", "upstream": upstream }]))
        .await
        .1["proxies"][0]
        .clone();
    let toxic = json!({ "type": "latency", "attributes": { "latency": 1 } });
    assert_eq!(call(&api, "POST /proxies/p/toxics", toxic).await.0, 200);
    let again = json!([{ "name": "p", "listen": proxy["listen"], "upstream": upstream }]);
    assert_eq!(
        call(&api, "POST /populate", again).await.1["proxies"][0]["toxics"]
            .as_array()
            .map(Vec::len),
        Some(1)
    );
    // The client's configuration file has the name of the host, not its address.
    let port =
        proxy["listen"].as_str().and_then(|listen| listen.rsplit(':').next()).expect("an address");
    let named =
        json!([{ "name": "p", "listen": format!("localhost:{port}"), "upstream": upstream }]);
    let again = call(&api, "POST /populate", named.clone()).await.1["proxies"][0].clone();
    assert_eq!(again["toxics"].as_array().map(Vec::len), Some(1));
    let mut open = TcpStream::connect(format!("127.0.0.1:{port}")).await.expect("it listens");
    assert_eq!(call(&api, "POST /proxies/p", named[0].clone()).await.0, 200);
    open.write_all(b"a").await.expect("open");
    assert_eq!(open.read_u8().await.expect("the change has closed no connection"), b'a');
    let other = json!([{ "name": "p", "listen": proxy["listen"], "upstream": "127.0.0.1:1" }]);
    assert_eq!(call(&api, "POST /populate", other).await.1["proxies"][0]["toxics"], json!([]));
}

#[tokio::test]
async fn a_port_without_a_host_means_all_interfaces() {
    let api = Chaos::new(1);
    let upstream = echo().await;
    let (status, proxy) =
        call(&api, "POST /proxies", json!({ "name": "p", "listen": ":0", "upstream": upstream }))
            .await;
    assert_eq!(status, 201, "{proxy}");
    let listen = proxy["listen"].as_str().expect("an address");
    let port = listen.strip_prefix("0.0.0.0:").expect("all interfaces");
    assert_eq!(exchange(&json!({ "listen": format!("127.0.0.1:{port}") })).await, "hello");
    let second = json!({ "name": "q", "listen": listen, "upstream": upstream });
    let (status, error) = call(&api, "POST /proxies", second).await;
    let text = error["error"].as_str().expect("an error");
    assert!(status == 500 && text.contains(listen), "{text}");
}

#[tokio::test]
async fn populating_with_an_invalid_proxy_changes_nothing() {
    let api = Chaos::new(1);
    let upstream = echo().await;
    let proxy = call(&api, "POST /proxies", json!({ "name": "p", "upstream": upstream })).await.1;
    let body = json!([{ "name": "new", "upstream": upstream }, { "name": "p" }]);
    let (status, error) = call(&api, "POST /populate", body).await;
    assert_eq!(
        (status, &error["error"]),
        (400, &json!("missing required field: upstream at proxy 2"))
    );
    assert_eq!(call(&api, "GET /proxies", Value::Null).await.1, json!({ "p": proxy }));
}
