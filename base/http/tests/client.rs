//! The HTTP client against a server with scripted responses.

#![expect(clippy::unwrap_used, reason = "the functions here are parts of tests")]

use bytes::Bytes;
use http::Request;
use quorate_http::{HttpClient, HttpError};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

async fn send(client: &HttpClient, url: &str) -> Result<Bytes, HttpError> {
    let request = Request::post(url).body(Bytes::from_static(b"hello")).unwrap();
    client.send(request, Duration::from_secs(20), 8).await.map(http::Response::into_body)
}

/// Reads a request up to its body.
async fn receive(socket: &mut TcpStream) -> String {
    let mut request = Vec::new();
    while !request.ends_with(b"hello") {
        socket.read_buf(&mut request).await.unwrap();
    }
    String::from_utf8(request).unwrap()
}

async fn respond(socket: &mut TcpStream, headers: &str, body: &str) {
    let response =
        format!("HTTP/1.1 200 OK\r\n{headers}content-length: {}\r\n\r\n{body}", body.len());
    socket.write_all(response.as_bytes()).await.unwrap();
}

#[tokio::test]
async fn a_connection_is_used_again_until_the_server_closes_it() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = tokio::spawn(async move {
        let (mut first, _) = listener.accept().await.unwrap();
        let request = receive(&mut first).await;
        respond(&mut first, "", "one").await;
        receive(&mut first).await;
        respond(&mut first, "connection: close\r\n", "two").await;
        let (mut second, _) = listener.accept().await.unwrap();
        receive(&mut second).await;
        respond(&mut second, "", "").await;
        receive(&mut second).await;
        // The rest of this body is never read, so the connection cannot be used again.
        second
            .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 99\r\n\r\nmuch too long")
            .await
            .unwrap();
        let (mut third, _) = listener.accept().await.unwrap();
        receive(&mut third).await;
        drop((second, third));
        request
    });
    let client = HttpClient::default();
    let url = format!("http://{address}?page=2");
    assert_eq!(send(&client, &url).await, Ok(Bytes::from_static(b"one")));
    assert_eq!(send(&client, &url).await, Ok(Bytes::from_static(b"two")));
    assert_eq!(send(&client, &url).await, Ok(Bytes::new()));
    // Each of these requests may have been carried out.
    let too_long = HttpError::Lost("the response is longer than 8 bytes".to_owned());
    assert_eq!(send(&client, &url).await, Err(too_long));
    assert!(matches!(send(&client, &url).await, Err(HttpError::Lost(_))), "there is no response");
    let request = server.await.unwrap();
    assert!(request.starts_with("POST /?page=2 HTTP/1.1\r\n"), "{request}");
    assert!(request.contains(&format!("host: {address}\r\n")), "{request}");
}

#[tokio::test]
async fn a_request_that_was_not_sent_is_not_lost() {
    let closed = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    let client = HttpClient::default();
    for url in [&format!("http://{closed}/"), "ftp://127.0.0.1/", "/no/host"] {
        assert!(matches!(send(&client, url).await, Err(HttpError::Unreached(_))), "{url}");
    }
}

#[tokio::test]
async fn a_port_for_something_else_is_recognized() {
    for greeting in ["SSH-2.0-x\r\n", "\u{15}\u{3}\u{3}\0\u{2}\u{2}\u{16}"] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            let mut socket = listener.accept().await.unwrap().0;
            receive(&mut socket).await;
            socket.write_all(greeting.as_bytes()).await.unwrap();
        });
        assert_eq!(
            send(&HttpClient::default(), &url).await,
            Err(HttpError::NotHttp),
            "{greeting:?}"
        );
    }
}
