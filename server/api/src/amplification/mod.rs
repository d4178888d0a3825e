//! Searches for requests that need more memory or work than a node allows.
//!
//! It builds requests from the lists of methods and routes, and sends them to a node with some
//! data. For each one, it counts the most bytes that the process has allocated at once, and the
//! steps of reading tables. Time is not measured.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic")]

mod messages;
mod node;
mod pages;

use crate::http_api::routes;
use messages::ExtremeRequest;
use node::Target;
use prost_reflect::DescriptorPool;
use quorate_front_end::counters::Method;
use quorate_kv::REPEATED_STEPS_MAX;
use quorate_proto::FILE_DESCRIPTOR_SET;
use quorate_table::read_steps;

#[global_allocator]
static ALLOCATOR: peak_alloc::PeakAlloc = peak_alloc::PeakAlloc;

/// The node allows 128 MiB. A response in JSON is a third longer than its pairs.
const LEN_MAX_BYTES: usize = 192 << 20;
/// A write is measured by the node, and measured and executed by the replica.
const STEPS_MAX: u64 = 4 * REPEATED_STEPS_MAX;

/// The most that any request has needed.
#[derive(Default, Debug)]
struct Search {
    requests: usize,
    len_bytes: usize,
    steps: u64,
}

impl Search {
    async fn check(&mut self, name: &str, request: impl Future<Output = ()>) {
        ALLOCATOR.reset_peak_usage();
        let len_before_bytes = ALLOCATOR.current_usage();
        let steps_before = read_steps();
        request.await;
        let len_bytes = ALLOCATOR.peak_usage().saturating_sub(len_before_bytes);
        let steps = read_steps() - steps_before;
        assert!(len_bytes <= LEN_MAX_BYTES, "{name} needs {} MiB", len_bytes >> 20);
        assert!(steps <= STEPS_MAX, "{name} takes {steps} steps");
        *self = Search {
            requests: self.requests + 1,
            len_bytes: len_bytes.max(self.len_bytes),
            steps: steps.max(self.steps),
        };
    }

    async fn method(&mut self, pool: &DescriptorPool, method: Method) {
        let extremes = match pool.get_service_by_name(method.service()) {
            None if method == Method::ShouldRateLimit => messages::rate_limit_extremes(),
            service => {
                let definition =
                    service.unwrap().methods().find(|candidate| candidate.name() == method.name());
                messages::extremes(&definition.unwrap().input())
            }
        };
        let json_path = crate::json_api::PATHS
            .iter()
            .find(|(_, mapped)| *mapped == method)
            .map(|(path, _)| path);
        let copies = if method.kind() == "bidi_stream" { messages::MANY } else { 1 };
        // Candidates wait for their turn, and most streams have no end.
        let is_blocking =
            method.kind() != "unary" || matches!(method, Method::Lock | Method::Campaign);
        let target = Target::start().await;
        for ExtremeRequest { name, encoded, json } in extremes {
            let name = format!("{} with {name}", method.path());
            target.fill().await;
            self.check(&name, target.call(method, &encoded, copies, is_blocking)).await;
            let Some(path) = json_path else { continue };
            target.fill().await;
            let line = format!("POST /v3/{path}");
            let text = json.repeat(copies);
            self.check(
                &format!("{name} as JSON"),
                target.send(&line, text.as_bytes(), is_blocking),
            )
            .await;
        }
        target.close().await;
    }

    async fn routes(&mut self) {
        let target = Target::start().await;
        target.fill().await;
        let bodies = pages::bodies();
        for route in &routes::prefixes() {
            for (line, body) in pages::preparation(route) {
                target.send(&line, body.as_bytes(), false).await;
            }
            for (line, takes_body) in pages::lines(route) {
                for (name, body) in &bodies[..if takes_body { bodies.len() } else { 1 }] {
                    let name = format!("{} with {name}", &line[..line.len().min(100)]);
                    self.check(
                        &name,
                        target.send(&line, body.as_bytes(), route.ends_with("/stream")),
                    )
                    .await;
                }
            }
        }
        target.close().await;
    }
}

/// One test, because the counters are those of the whole process.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn no_request_exceeds_the_budget() {
    let mut search = Search::default();
    let pool = DescriptorPool::decode(FILE_DESCRIPTOR_SET).unwrap();
    for method in Method::ALL {
        search.method(&pool, *method).await;
    }
    search.routes().await;
    // Otherwise, the requests do not reach the data.
    assert!(
        search.len_bytes > node::DATA_LEN_BYTES && search.steps > REPEATED_STEPS_MAX,
        "{search:?}"
    );
}
