//! Rate limits over HTTP, and over Envoy's service.

use super::Fixture;
use super::json_api::send;
use http::Request;
use quorate_client::{Client, Config};
use quorate_limits::driver::RecordStoreLimits;
use quorate_proto::ratelimit::rate_limit_descriptor::Entry;
use quorate_proto::ratelimit::rate_limit_response::Code;
use quorate_proto::ratelimit::rate_limit_service_client::RateLimitServiceClient;
use quorate_proto::ratelimit::{RateLimitDescriptor, RateLimitRequest};
use quorate_types::Bytes;
use std::sync::Arc;

const REDIS: &str = "[[keyspace]]\nname = \"redis\"\nlevel = \"linearizable\"\ndata = \"redis\"";
const RULES: &str = r#"
    [[descriptors]]
    key = "user"
    rate_limit = { unit = "day", requests_per_unit = 2 }
    [[descriptors]]
    key = "path"
    rate_limit = { unit = "day", requests_per_unit = 100, fast = true }
"#;

#[tokio::test]
async fn clients_of_both_protocols_share_a_limit() {
    let fixture = Fixture::with(REDIS).await;
    let address = fixture.front.address;
    assert_eq!(
        send(address, "POST /v1/limits/api/user=ann", "", "").await.status,
        404,
        "no rules yet"
    );
    let bad = send(address, "PUT /v1/limits/api", "", "descriptors = 1").await;
    assert!(bad.status == 400 && bad.body.contains("sequence"), "{}", bad.body);
    assert_eq!(send(address, "PUT /v1/limits/api", "", RULES).await.status, 200);
    let first = send(address, "POST /v1/limits/api/user=ann", "", "").await;
    assert_eq!(first.status, 200);
    assert!(first.head.contains("ratelimit-policy: \"day\";q=2;w=86400"), "{}", first.head);
    assert!(first.head.contains("ratelimit: \"day\";r=1;t="), "{}", first.head);

    let mut envoy = RateLimitServiceClient::new(fixture.channel().await);
    let mut check = async |pairs: &[(&str, &str)], expect: Code| {
        let entry =
            |(key, value): &(&str, &str)| Entry { key: key.to_string(), value: value.to_string() };
        let descriptor = |pair| RateLimitDescriptor {
            entries: vec![entry(pair)],
            ..RateLimitDescriptor::default()
        };
        let descriptors = pairs.iter().map(descriptor).collect();
        let request = RateLimitRequest { domain: "api".to_owned(), descriptors, hits_addend: 0 };
        let response = envoy.should_rate_limit(request).await.unwrap().into_inner();
        assert_eq!(response.overall_code(), expect, "{pairs:?}");
        assert_eq!(response.statuses.len(), pairs.len());
    };
    check(&[("user", "ann")], Code::Ok).await;
    check(&[("path", "/"), ("user", "ann")], Code::OverLimit).await;
    check(&[("user", "bob"), ("unknown", "")], Code::Ok).await;

    let refused = send(address, "POST /v1/limits/api/user=ann", "", "").await;
    assert_eq!(refused.status, 429);
    assert!(
        refused.head.contains("retry-after: ") && refused.body.contains("quota-exceeded"),
        "{}",
        refused.body
    );
    let mut admitted = 0;
    for _ in 0..110 {
        let request = send(address, "POST /v1/limits/api/path=%2Fa", "", "").await;
        admitted += u32::from(request.status == 200);
    }
    // After a long pause, a borrowed token is lost.
    assert!((90..=100).contains(&admitted), "{admitted} were admitted");
    fixture.close().await;
}

#[tokio::test]
async fn any_etcd_cluster_can_count() {
    let fixture = Fixture::with("").await;
    let client = Client::connect(Config::new(&[fixture.front.address.to_string()])).unwrap();
    let client = Arc::new(client);
    let limits = [client.clone(), client].map(|store| RecordStoreLimits::new(store));
    let define = Request::put("/v1/limits/api").body(Bytes::from(RULES)).unwrap();
    assert_eq!(respond(&limits[0], &define).await.status(), 200);
    let mut statuses = Vec::new();
    for limits in limits.iter().cycle().take(4) {
        let request = Request::post("/v1/limits/api/user=ann").body(Bytes::new()).unwrap();
        statuses.push(respond(limits, &request).await.status().as_u16());
    }
    assert_eq!(statuses, [200, 200, 429, 429]);
    fixture.close().await;
}

async fn respond(
    limits: &RecordStoreLimits,
    request: &quorate_http::Request,
) -> quorate_http::Response {
    let route = quorate_limits::driver::api::ROUTES.resolve(request.method(), request.uri()).await;
    limits.respond(&route.unwrap(), request).await
}
