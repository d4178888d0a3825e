//! The shop: a gateway, six services, and the database that they share.
//!
//! Both shops of the demo run this code. They differ only in their policies, and in whether a
//! deadline is passed on.

use super::query::{DATABASE_CONNECTIONS, Queries};
use super::server::Server;
use super::traces::{Context, Span, Traces};
use crate::pace::Slowdown;
use quorate_resilience::driver::{Caller, NoResponse, Options, Try};
use quorate_resilience::{BreakerPolicy, LimitPolicy, Outcome, Policy, RetryPolicy};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::time::Instant;

/// The services, with their requests per second.
pub(super) const SERVICES: [(&str, u64); 6] = [
    ("catalog", 60),
    ("cart", 60),
    ("orders", 60),
    ("payment", 60),
    ("search", 60),
    ("reports", 30),
];
/// The service with the slow query.
pub(super) const REPORTS: usize = 5;

const GATEWAY_WORKERS: usize = 1_000;
const SERVICE_WORKERS: usize = 100;

/// How a shop deals with slow and failed calls.
#[derive(Clone)]
pub(super) struct Setup {
    /// For calls of the gateway to a service.
    service: Policy,
    /// For calls of a service to the database.
    database: Policy,
    /// Callees learn when their caller stops waiting, and whether a retry makes sense.
    is_informed: bool,
}

impl Setup {
    /// What many services have: timeouts, and three attempts.
    pub(super) fn usual() -> Setup {
        let retry = RetryPolicy { budget_percent: 0, ..RetryPolicy::default() };
        let policy = |timeout_ms, attempt_timeout_ms| Policy {
            timeout_ms,
            attempt_timeout_ms,
            retry: Some(retry.clone()),
            hedge: None,
            breaker: None,
            limit: None,
        };
        Setup { service: policy(3_000, 1_000), database: policy(1_000, 300), is_informed: false }
    }

    /// Timeouts and three attempts, and all policies of the gateway.
    pub(super) fn protected() -> Setup {
        let Setup { service, database, .. } = Setup::usual();
        let retry = Some(RetryPolicy::default());
        let breaker = Some(BreakerPolicy { window_ms: 2_000, ..BreakerPolicy::default() });
        let limit = Some(LimitPolicy::default());
        // Each service may use a part of the connections.
        let share = Some(LimitPolicy { start: 6, min: 1, max: 6 });
        Setup {
            service: Policy { retry: retry.clone(), breaker: breaker.clone(), limit, ..service },
            database: Policy { retry, breaker, limit: share, ..database },
            is_informed: true,
        }
    }
}

fn stretched(mut policy: Policy, slowdown: Slowdown) -> Policy {
    let mut times_ms = vec![&mut policy.timeout_ms, &mut policy.attempt_timeout_ms];
    if let Some(retry) = &mut policy.retry {
        times_ms.extend([&mut retry.pause_ms, &mut retry.pause_max_ms]);
    }
    if let Some(breaker) = &mut policy.breaker {
        times_ms.extend([&mut breaker.window_ms, &mut breaker.open_ms, &mut breaker.open_max_ms]);
    }

    for time_ms in times_ms {
        *time_ms *= u64::from(slowdown.0);
    }
    policy
}

struct Service {
    server: Arc<Server>,
    /// Used by the gateway.
    caller: Caller,
    /// Used by the service.
    database: Caller,
}

pub(super) struct Shop {
    gateway: Arc<Server>,
    services: Vec<Service>,
    pub(super) database: Arc<Server>,
    queries: Arc<Queries>,
    /// Whether the query of the reports has lost its index.
    pub(super) is_slow: AtomicBool,
    pub(super) traces: Arc<Traces>,
    /// It applies to all times, so the shop behaves the same with fewer requests per second.
    pub(super) slowdown: Slowdown,
    is_informed: bool,
}

impl Shop {
    pub(super) fn open(setup: &Setup, queries: Queries, slowdown: Slowdown) -> Arc<Shop> {
        let caller = |policy: &Policy, seed| {
            Caller::new(stretched(policy.clone(), slowdown), &["one".into()], seed)
                .expect("the policies are valid")
        };
        let service = |number: usize| Service {
            server: Server::new(SERVICE_WORKERS),
            caller: caller(&setup.service, number as u64),
            database: caller(&setup.database, (SERVICES.len() + number) as u64),
        };
        Arc::new(Shop {
            gateway: Server::new(GATEWAY_WORKERS),
            services: (0..SERVICES.len()).map(service).collect(),
            database: Server::new(DATABASE_CONNECTIONS),
            queries: Arc::new(queries),
            is_slow: AtomicBool::new(false),
            traces: Traces::new(),
            slowdown,
            is_informed: setup.is_informed,
        })
    }

    /// Handles a request of a user, who waits until `deadline`.
    pub(super) async fn handle(self: Arc<Self>, service: usize, deadline: Instant) -> Outcome {
        let deadline = self.is_informed.then_some(deadline);
        let gateway = self.gateway.clone();
        let work = async move {
            let span = self.traces.begin(None, "gateway", SERVICES[service].0);
            let outcome = self.call_service(service, span.context, deadline).await;
            span.end(outcome);
            outcome
        };
        gateway.serve(deadline, work).await
    }

    async fn call_service(
        self: &Arc<Self>,
        number: usize,
        context: Context,
        deadline: Option<Instant>,
    ) -> Outcome {
        let service = &self.services[number];
        let options = Options { deadline, ..Options::default() };
        let response = service.caller.call(options, |attempt| {
            let span = self.traces.begin(Some(context), SERVICES[number].0, "GET");
            let shop = self.clone();
            let context = span.context;
            let deadline = self.passed_on(&attempt);
            let work = async move { shop.query(number, context, deadline).await };
            served(span, service.server.clone().serve(deadline, work))
        });
        self.outcome(response.await)
    }

    async fn query(
        self: &Arc<Self>,
        number: usize,
        context: Context,
        deadline: Option<Instant>,
    ) -> Outcome {
        let options = Options { deadline, ..Options::default() };
        let response = self.services[number].database.call(options, |attempt| {
            let span = self.traces.begin(Some(context), SERVICES[number].0, "SELECT");
            let shop = self.clone();
            let deadline = self.passed_on(&attempt);
            let work = async move {
                let is_slow = number == REPORTS && shop.is_slow.load(Ordering::Relaxed);
                shop.queries.run(is_slow, shop.slowdown, deadline).await
            };
            served(span, self.database.clone().serve(deadline, work))
        });
        self.outcome(response.await)
    }

    fn passed_on(&self, attempt: &Try) -> Option<Instant> {
        self.is_informed.then_some(attempt.deadline)
    }

    /// What a server reports to its own caller.
    fn outcome(&self, response: Result<Outcome, NoResponse>) -> Outcome {
        match response {
            Ok(Outcome::Succeeded) => Outcome::Succeeded,
            // The retries next to the failure did not help, so others would not either.
            _ if self.is_informed => Outcome::Rejected,
            _ => Outcome::Failed,
        }
    }
}

/// Ends the span with the outcome, and returns the outcome.
async fn served(span: Span, outcome: impl Future<Output = Outcome>) -> (Outcome, Outcome) {
    let outcome = outcome.await;
    span.end(outcome);
    (outcome, outcome)
}
