//! Several processes count requests, while their store loses requests and responses.

use crate::bugs;
use crate::driver::RecordStoreLimits;
use http::Request;
use quorate_record_store::FaultyRecordStore;
use quorate_testkit::seeds;
use quorate_types::bug::missed;
use quorate_types::{Bytes, Rng};
use std::sync::Arc;

const SEEDS: u64 = 100;
const PROCESSES: usize = 3;
const REQUESTS: u64 = 150;
const LIMIT: usize = 100;

async fn respond(limits: &RecordStoreLimits, request: &Request<Bytes>) -> http::Response<Bytes> {
    let route = crate::driver::api::ROUTES.resolve(request.method(), request.uri()).await;
    limits.respond(&route.expect("the API has it"), request).await
}

async fn run(seed: u64) {
    let mut rng = Rng::new(seed);
    let record_store = Arc::new(FaultyRecordStore::new(seed));
    let processes =
        [(); PROCESSES].map(|()| Arc::new(RecordStoreLimits::new(record_store.clone())));
    let fast = rng.chance(1, 2);
    let limit = format!(r#"{{"unit": "day", "requests_per_unit": {LIMIT}, "fast": {fast}}}"#);
    let rules = format!(r#"{{"descriptors": [{{"key": "user", "rate_limit": {limit}}}]}}"#);
    let define = Request::put("/v1/limits/api").body(Bytes::from(rules)).expect("valid");
    while !respond(&processes[0], &define).await.status().is_success() {}
    let mut request = || {
        let process = processes[rng.below(PROCESSES as u64) as usize].clone();
        tokio::spawn(async move {
            let request =
                Request::post("/v1/limits/api/user=ann").body(Bytes::new()).expect("valid");
            respond(&process, &request).await.status() == 200
        })
    };
    let mut admitted = 0;
    for is_healed in [false, true] {
        let requests: Vec<_> = (0..REQUESTS).map(|_| request()).collect();
        for request in requests {
            admitted += usize::from(request.await.expect("no request panics"));
        }
        if !is_healed {
            record_store.heal();
        }
    }
    assert!(
        (1..=LIMIT).contains(&admitted),
        "seed {seed}, fast: {fast}: {admitted} requests were admitted"
    );
}

fn simulate(seed: u64) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    runtime.block_on(run(seed));
}

#[test]
fn no_process_admits_too_much() {
    seeds(SEEDS).for_each(simulate);
}

#[test]
fn every_injected_bug_is_found() {
    assert_eq!(missed(bugs::ALL, SEEDS, simulate), []);
}
