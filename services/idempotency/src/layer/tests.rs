//! Requests to a service behind the layer.

use super::{IdempotencyLayer, Idempotent, KEPT_LEN_MAX_BYTES, key_of};
use crate::{Attempt, Keys};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Either, Full};
use quorate_record_store::MemoryRecordStore;
use quorate_types::Bytes;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use tokio::sync::Notify;
use tower_layer::Layer;
use tower_service::Service;

/// Charges a card with each request, and responds when it may.
#[derive(Clone, Default)]
struct Payments {
    charged: Arc<AtomicU32>,
    may_respond: Arc<Notify>,
    attempts: Arc<Mutex<Vec<Attempt>>>,
}

type Body = Either<Full<Bytes>, Full<Bytes>>;

impl Service<Request<Body>> for Payments {
    type Response = Response<Full<Bytes>>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let payments = self.clone();
        Box::pin(async move {
            let number = payments.charged.fetch_add(1, Ordering::Relaxed) + 1;
            payments.attempts.lock().expect("no panic").extend(request.extensions().get().cloned());
            payments.may_respond.notified().await;
            let mut response = Response::new(Full::new(Bytes::from(format!("payment {number}"))));
            response.headers_mut().insert("location", HeaderValue::from_static("/payments/1"));
            if request.uri().path() == "/busy" {
                *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
            }
            if request.uri().path() == "/long" {
                *response.body_mut() = Full::new(vec![b'x'; KEPT_LEN_MAX_BYTES + 1].into());
            }
            Ok(response)
        })
    }
}

type Tested = Idempotent<Payments>;

fn service(payments: &Payments) -> Tested {
    let caller = |request: &http::request::Parts| {
        request.headers["caller"].to_str().expect("text").to_owned()
    };
    IdempotencyLayer::new(Keys::new(Arc::new(MemoryRecordStore::default())), caller)
        .layer(payments.clone())
}

/// Sends a request. Returns the status, the body, and whether it was sent before.
async fn send(
    service: &Tested,
    path: &str,
    caller: &str,
    key: &str,
    body: &str,
) -> (u16, String, bool) {
    let mut request = Request::new(Full::new(Bytes::from(body.to_owned())));
    *request.method_mut() = Method::POST;
    *request.uri_mut() = path.parse().expect("a path");
    request.headers_mut().insert("caller", caller.parse().expect("text"));
    if !key.is_empty() {
        request.headers_mut().insert("idempotency-key", key.parse().expect("text"));
    }
    let response = service.clone().call(request).await.expect("it never fails");
    let is_repeated = response.headers().contains_key("idempotent-replayed");
    let status = response.status().as_u16();
    assert!(!is_repeated || status == 410 || response.headers()["location"] == "/payments/1");
    let body = response.into_body().collect().await.expect("a whole body").to_bytes();
    (status, String::from_utf8(body.to_vec()).expect("text"), is_repeated)
}

#[tokio::test]
async fn a_card_is_charged_once() {
    let payments = Payments::default();
    let service = service(&payments);
    let first = tokio::spawn({
        let service = service.clone();
        async move { send(&service, "/", "ann", "k", "30").await }
    });
    while payments.charged.load(Ordering::Relaxed) == 0 {
        tokio::task::yield_now().await;
    }
    assert_eq!(
        send(&service, "/", "ann", "k", "30").await.0,
        409,
        "the first one is still running"
    );
    // The client closes its connection. The request is completed all the same.
    first.abort();
    payments.may_respond.notify_one();
    let repeated = loop {
        let repeated = send(&service, "/", "ann", "k", "30").await;
        if repeated.0 != 409 {
            break repeated;
        }
        tokio::task::yield_now().await;
    };
    assert_eq!(repeated, (200, "payment 1".to_owned(), true));
    assert_eq!(send(&service, "/", "ann", "k", "40").await.0, 422);
    assert_eq!(send(&service, "/other", "ann", "k", "30").await.0, 422);
    assert_eq!(send(&service, "/", "ann", "", "30").await.0, 400);
    payments.may_respond.notify_one();
    let other = send(&service, "/", "bob", "k", "30").await;
    assert_eq!(other, (200, "payment 2".to_owned(), false), "another caller");
    let attempts = payments.attempts.lock().expect("no panic");
    assert!(attempts.iter().all(|attempt| attempt.key == "k" && !attempt.is_recovering));
}

#[tokio::test]
async fn a_response_that_is_not_final_is_not_kept() {
    let payments = Payments::default();
    let service = service(&payments);
    for number in 1..=2 {
        payments.may_respond.notify_one();
        let busy = send(&service, "/busy", "ann", "k", "30").await;
        assert_eq!(busy, (503, format!("payment {number}"), false));
    }
}

#[test]
fn keys_come_with_and_without_quotes() {
    let check = |value: &str, expect: Option<&str>| {
        let value = HeaderValue::from_str(value).expect("a value");
        let headers =
            HeaderMap::from_iter([(http::HeaderName::from_static("idempotency-key"), value)]);
        assert_eq!(key_of(&headers).as_deref(), expect);
    };
    check("\"a b\"", Some("a b"));
    check("a", Some("a"));
    check("", None);
    check("\"\"", None);
    check(&"x".repeat(256), None);
}

#[tokio::test]
async fn a_response_that_is_too_long_is_not_repeated_as_an_empty_one() {
    let payments = Payments::default();
    let service = service(&payments);
    payments.may_respond.notify_one();
    assert_eq!(send(&service, "/long", "ann", "k", "30").await.1.len(), KEPT_LEN_MAX_BYTES + 1);
    let (status, body, _) = send(&service, "/long", "ann", "k", "30").await;
    assert!(status == 410 && body.contains("with status 200"), "{status} {body}");
}

#[tokio::test]
async fn a_repetition_with_a_new_token_neither_runs_nor_gets_the_response() {
    let payments = Payments::default();
    let service = service(&payments).layer.with_changing_callers().layer(payments.clone());
    let check = async |path, token, body, expect: (u16, u32)| {
        payments.may_respond.notify_one();
        let (status, ..) = send(&service, path, token, "k", body).await;
        assert_eq!(
            (status, payments.charged.load(Ordering::Relaxed)),
            expect,
            "{path} {token} {body}"
        );
    };
    // Nothing was done, so the next token may try again.
    check("/busy", "first", "30", (503, 1)).await;
    check("/busy", "second", "30", (503, 2)).await;
    check("/", "first", "30", (200, 3)).await;
    check("/", "second", "30", (422, 3)).await;
    check("/", "first", "30", (200, 3)).await;
    check("/", "of another caller", "40", (200, 4)).await;
}
