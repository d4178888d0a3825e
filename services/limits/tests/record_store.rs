//! Rate limits whose rules and counters are in a database.

use http::Request;
use quorate_limits::driver::RecordStoreLimits;
use quorate_postgres::PostgresRecordStore;
use quorate_record_store::{MemoryRecordStore, RecordStore};
use quorate_tls::TlsOptions;
use quorate_types::Bytes;
use std::sync::Arc;
use tokio::task::JoinSet;

const RULES: &str = r#"
    [[descriptors]]
    key = "user"
    rate_limit = { unit = "day", requests_per_unit = 20 }
    [[descriptors]]
    key = "path"
    rate_limit = { unit = "day", requests_per_unit = 1000, fast = true }
"#;

async fn check(record_store: impl RecordStore) {
    let record_store = Arc::new(record_store);
    // Two processes.
    let limits = [(); 2].map(|()| Arc::new(RecordStoreLimits::new(record_store.clone())));
    let count = |path: &str| {
        Request::post(format!("/v1/limits/api/{path}")).body(Bytes::new()).expect("valid")
    };
    assert_eq!(respond(&limits[0], &count("user=ann")).await.status(), 404, "no rules yet");
    let define = Request::put("/v1/limits/api").body(Bytes::from(RULES)).expect("valid");
    let saved = respond(&limits[0], &define).await;
    assert_eq!(saved.status(), 200, "{saved:?}");

    for (path, requests_count, expect) in
        [("user=ann", 60, 20..=20), ("path=%2F", 1200, 500..=1000)]
    {
        let mut requests = JoinSet::new();
        for number in 0..requests_count {
            let limits = limits[number % 2].clone();
            let request = count(path);
            requests.spawn(async move { respond(&limits, &request).await.status() });
        }
        let statuses = requests.join_all().await;
        let admitted = statuses.iter().filter(|status| **status == 200).count();
        let refused = statuses.iter().filter(|status| **status == 429).count();
        assert_eq!(admitted + refused, requests_count, "{path}");
        assert!(expect.contains(&admitted), "{path}: {admitted} were admitted");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn processes_share_limits() {
    check(MemoryRecordStore::default()).await;
    let Some(database) = quorate_processes::postgres_database() else { return };
    check(
        PostgresRecordStore::open(database.parse().unwrap(), TlsOptions::default()).await.unwrap(),
    )
    .await;
}

async fn respond(limits: &RecordStoreLimits, request: &Request<Bytes>) -> http::Response<Bytes> {
    let route = quorate_limits::driver::api::ROUTES.resolve(request.method(), request.uri()).await;
    limits.respond(&route.expect("the API has it"), request).await
}
