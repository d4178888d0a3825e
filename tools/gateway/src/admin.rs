//! The state of all policies, as JSON and as metrics.

use crate::routes::Table;
use http::{Method, StatusCode};
use quorate_http::{JSON, MetricsText, Request, Response, response, text_response};
use quorate_resilience::{BreakerState, HostState};
use serde_json::{Value, json};
use std::sync::atomic::Ordering;

/// Handles a request on the port for operators.
pub(crate) fn respond(table: &Table, request: &Request) -> Response {
    match (request.method(), request.uri().path()) {
        (&Method::GET, "/v1/gateway") => {
            response(StatusCode::OK, JSON, format!("{:#}\n", state(table)))
        }
        (&Method::GET, "/metrics") => metrics(table).into_response(),
        (&Method::GET, "/health") => text_response(StatusCode::OK, "ok\n"),
        _ => text_response(
            StatusCode::NOT_FOUND,
            "there are GET /v1/gateway, /metrics and /health\n",
        ),
    }
}

fn state(table: &Table) -> Value {
    let upstreams = table.upstreams.iter().map(|(name, upstream)| {
        let upstream = upstream.caller.upstream();
        let hosts = upstream.hosts().into_iter().map(|host| {
            json!({
                "host": &*host.host,
                "in_flight": host.in_flight,
                "is_down": host.is_down,
                "limit": host.limit,
                "breaker": host.breaker.map(name_of),
                "blocked_paths": host.blocked_operations,
            })
        });
        let value = json!({
            "hosts": hosts.collect::<Vec<_>>(),
            "retries_left": upstream.retries_left(),
            "counts": upstream.counts(),
        });
        (name.clone(), value)
    });
    let routes = table.routes.iter().map(|route| {
        let responses = route.responses.each_ref().map(|count| count.load(Ordering::Relaxed));
        json!({
            "host": route.config.host,
            "path": route.config.path,
            "upstream": route.config.upstream,
            "admit_percent": route.config.admit_percent,
            "responses": { "1xx": responses[0], "2xx": responses[1], "3xx": responses[2], "4xx": responses[3], "5xx": responses[4] },
        })
    });
    let upstreams: serde_json::Map<String, Value> = upstreams.collect();
    json!({ "upstreams": upstreams, "routes": routes.collect::<Vec<_>>() })
}

fn name_of(state: BreakerState) -> &'static str {
    match state {
        BreakerState::Closed => "closed",
        BreakerState::Open { .. } => "open",
        BreakerState::HalfOpen { .. } => "half-open",
    }
}

/// The metrics of a gateway without routes: only names, types and descriptions.
pub fn initial_metrics() -> String {
    metrics(&Table::default()).into_text()
}

fn metrics(table: &Table) -> MetricsText {
    let mut text = MetricsText::default();
    let name = "quorate_gateway_responses_total";
    text.family(name, "counter", "Responses to clients, by route.");
    for route in &table.routes {
        let host = route.config.host.as_deref().unwrap_or("*");
        let path = &*route.config.path;
        for (class, count) in ["1xx", "2xx", "3xx", "4xx", "5xx"].iter().zip(&route.responses) {
            let labels = [("host", host), ("path", path), ("status", class)];
            text.sample(name, &labels, count.load(Ordering::Relaxed));
        }
    }
    let name = "quorate_gateway_upstream_events_total";
    text.family(name, "counter", "Requests to upstreams, and what became of them.");
    for (upstream, state) in &table.upstreams {
        if let Ok(Value::Object(counts)) = serde_json::to_value(state.caller.upstream().counts()) {
            for (event, count) in &counts {
                text.sample(name, &[("upstream", upstream), ("event", event)], count);
            }
        }
    }
    let name = "quorate_gateway_retries_left";
    text.family(name, "gauge", "How many requests may be sent again now.");
    for (upstream, state) in &table.upstreams {
        if let Some(left) = state.caller.upstream().retries_left() {
            text.sample(name, &[("upstream", upstream)], left);
        }
    }
    hosts(&mut text, table);
    let name = "quorate_gateway_latency_seconds";
    text.family(name, "histogram", "Time from a request to the head of its response.");
    for (upstream, state) in &table.upstreams {
        text.histogram(name, &[("upstream", upstream)], &state.latency.counted());
    }
    text
}

/// What the policies know about each host.
fn hosts(text: &mut MetricsText, table: &Table) {
    let mut family = |name: &str, help: &str, value: fn(&HostState) -> Option<u64>| {
        text.family(name, "gauge", help);
        for (upstream, state) in &table.upstreams {
            for host in state.caller.upstream().hosts() {
                if let Some(value) = value(&host) {
                    text.sample(name, &[("upstream", upstream), ("host", &host.host)], value);
                }
            }
        }
    };
    family("quorate_gateway_in_flight", "Requests without a response.", |host| {
        Some(host.in_flight.into())
    });
    family("quorate_gateway_limit", "How many requests may be in flight.", |host| {
        host.limit.map(Into::into)
    });
    family(
        "quorate_gateway_breaker_closed",
        "Whether the circuit breaker lets all requests pass.",
        |host| host.breaker.map(|state| u64::from(state == BreakerState::Closed)),
    );
    family(
        "quorate_gateway_blocked_paths",
        "Paths and URLs that their own circuit breakers block.",
        |host| Some(host.blocked_operations as u64),
    );
}
