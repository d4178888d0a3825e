//! The routes of the pages that describe the cluster.

use crate::console::STREAM;
use quorate_http::{ErrorCode, OPENAPI, Operation, Routes, Topic};

#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    GetHealth,
    GetStatus,
    ListStatuses,
    GetOverview,
    StreamOverview,
    ListLocks,
    ListSlowRequests,
    ListAuditEvents,
    GetDescription,
}

const SCHEMAS: &[(&str, &str)] = &[
    ("Severity", "'note' | 'warning' | 'critical'"),
    (
        "Finding",
        "{kind: string, severity: Severity, node: string | null, peer: string | null, keyspace: string | null, \
         shards: [integer], region: string | null, problem: string, since_unix_s: integer | null, \
         key: string | null, affects: [string], impact: string, fix: string, guide: string}",
    ),
    (
        "Health",
        "{unix_s: integer, severity: Severity | null, summary: string, findings: [Finding], nodes: [object], \
         keyspaces: [object]}",
    ),
    (
        "NodeStatus",
        "{name: string, node_id: string, cluster_id: string, version: string, cluster_version: integer, \
         unix_s: integer, uptime_ms: integer, failure: string | null, access_control: boolean, members: [object], \
         keyspaces: [object], disk: object, memory: object, connections: object, certificates: [object], \
         sagas: [object], *: any}",
    ),
    ("LockClient", "{fencing_token: integer, key: string, value: string, expires_in_s: integer | null}"),
    (
        "AuditEvent",
        "{time: string, node: string, kind: 'change' | 'keyspace' | 'refusal' | 'write', user: string | null, \
         from: string, action: string, keyspace?: string, targets?: [string], outcome: string, lost?: integer}",
    ),
];

pub(super) const ROUTES: Routes<Action> = Routes {
    topic: Topic { name: "Cluster", page: "operating/health.md", schemas: SCHEMAS, errors: &[] },
    table: &[
        (Action::GetHealth, Operation::new("GET", "/v1/health", "Get what is wrong").responses(&[(200, "Health")])),
        (
            Action::GetStatus,
            Operation::new("GET", "/v1/status", "Get the facts of this node").responses(&[(200, "NodeStatus")]),
        ),
        (
            Action::ListStatuses,
            Operation::new("GET", "/v1/statuses", "Get the facts of all nodes that respond")
                .responses(&[(200, "[NodeStatus]")]),
        ),
        (
            Action::GetOverview,
            Operation::new("GET", "/v1/overview", "Get everything that the console shows").responses(&[(
                200,
                "{node: string, health: Health, timeline: object, keyspaces: [object], nodes: [object], \
                 events: [object]}",
            )]),
        ),
        (
            Action::StreamOverview,
            Operation::new("GET", STREAM, "Get the overview once per second").responses(&[(200, "events")]),
        ),
        (
            Action::ListLocks,
            Operation::new("GET", "/v1/locks", "List locks and elections; the first client holds each")
                .responses(&[(200, "{locks: [{name: string, count: integer, clients: [LockClient]}]}")])
                .errors(&[ErrorCode::Internal]),
        ),
        (
            Action::ListSlowRequests,
            Operation::new("GET", "/v1/slow-requests", "List the newest slow requests of this node").responses(&[(
                200,
                "{requests: [{at: integer, method: string, took_ms: integer, cause: string, len_bytes: integer}]}",
            )]),
        ),
        (
            Action::ListAuditEvents,
            Operation::new("GET", "/v1/audit", "List the newest events in the audit log of this node")
                .responses(&[(200, "[AuditEvent]")])
                .errors(&[ErrorCode::Internal]),
        ),
        (Action::GetDescription, OPENAPI),
    ],
};
