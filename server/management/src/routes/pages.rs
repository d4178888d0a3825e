//! The routes of the pages that describe the cluster.

use crate::console::STREAM;
use crate::console::overview::Overview;
use crate::console::trend::Trend;
use crate::locks::LockList;
use crate::status::SlowRequests;
use quorate_driver::AuditRecord;
use quorate_health::{Health, NodeStatus};
use quorate_http::{
    Content, ErrorCode, OPENAPI, Operation, Parameter, Routes, Topic, Values, json_of,
};

#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    GetHealth,
    GetHealthHistory,
    GetStatus,
    ListStatuses,
    GetOverview,
    StreamOverview,
    ListLocks,
    ListSlowRequests,
    ListAuditEvents,
    GetDescription,
}

pub(super) const ROUTES: Routes<Action> = Routes {
    topic: Topic { name: "Cluster", page: "operating/health.md", errors: &[] },
    table: &[
        (
            Action::GetHealth,
            Operation::new("GET", "/v1/health", "Get what is wrong")
                .responses(&[(200, json_of::<Health>())]),
        ),
        (
            Action::GetHealthHistory,
            Operation::new(
                "GET",
                "/v1/health/history",
                "Get requests, errors, latency and memory over time",
            )
            .parameters(&[Parameter::query(
                "period",
                Values::OneOf(&["hour", "day"]),
                "The last hour, which is the default, or the last day",
            )])
            .responses(&[(200, json_of::<Trend>())]),
        ),
        (
            Action::GetStatus,
            Operation::new("GET", "/v1/status", "Get the facts of this node")
                .responses(&[(200, json_of::<NodeStatus>())]),
        ),
        (
            Action::ListStatuses,
            Operation::new("GET", "/v1/statuses", "Get the facts of all nodes that respond")
                .parameters(&[Parameter::query(
                    "fresh",
                    Values::Flag,
                    "For root: ask the other nodes now, instead of using facts of the last second",
                )])
                .responses(&[(200, json_of::<Vec<NodeStatus>>())]),
        ),
        (
            Action::GetOverview,
            Operation::new("GET", "/v1/overview", "Get everything that the console shows")
                .responses(&[(200, json_of::<Overview>())]),
        ),
        (
            Action::StreamOverview,
            Operation::new("GET", STREAM, "Get the overview once per second")
                .responses(&[(200, Content::Events)]),
        ),
        (
            Action::ListLocks,
            Operation::new(
                "GET",
                "/v1/locks",
                "List locks and elections; the first client holds each",
            )
            .responses(&[(200, json_of::<LockList>())])
            .errors(&[ErrorCode::Internal]),
        ),
        (
            Action::ListSlowRequests,
            Operation::new(
                "GET",
                "/v1/slow-requests",
                "List the newest slow requests of this node",
            )
            .responses(&[(200, json_of::<SlowRequests>())]),
        ),
        (
            Action::ListAuditEvents,
            Operation::new(
                "GET",
                "/v1/audit",
                "List the newest events in the audit log of this node",
            )
            .responses(&[(200, json_of::<Vec<AuditRecord>>())])
            .errors(&[ErrorCode::Internal]),
        ),
        (Action::GetDescription, OPENAPI),
    ],
};
